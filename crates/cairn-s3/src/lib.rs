//! The S3 API over HTTP. This crate handles S3's requests, XML and signatures, and delegates storage to an
//! [`ObjectStore`](cairn_store::api::ObjectStore).
//!
//! Guarantees:
//!
//! - No operation runs before the request is authenticated and authorized ([`auth`]). Nothing is committed before its body is
//!   verified ([`body`]).
//! - Unsupported S3 features return `NotImplemented` ([`feature`]). Invalid input gets AWS's code and status ([`error`]), changes
//!   nothing and never panics. Every parser of untrusted input has a fuzz target in the module `fuzz`.
//! - Every limit is explicit ([`config::Limits`]), and memory per request is bounded. Bodies are streamed in both directions, and
//!   only XML documents are buffered.
//!
//! [`observe`] provides metrics and the access log.

pub mod auth;
pub mod body;
pub mod checksum;
pub mod config;
pub mod error;
pub mod feature;
pub mod form;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod http;
mod iam;
pub mod observe;
pub mod operation;
pub mod server_log;
pub mod sts;
pub mod xml;

pub use auth::authorizer::{AccessRequest, Action};
pub use cairn_s3_wire::text;
pub use config::{Config, Http2Limits, Limits};
pub use http::client::{Client, TlsSession, TlsVersion, is_forwarding_header, parse_network};
pub use http::health::{Health, Probe};
pub use http::proxy_protocol::{ProxyPort, parse_balancer};
pub use http::server::{Handshake, HandshakeResult, Protocol, Server, serve_connection, serve_http2_connection};
pub use http::service::{GatewayParts, S3Service};
pub use http::sources::{ConnectionCounts, HeldConnection, SourceAddress};
pub use http::transport::Connection;
pub use ipnet::IpNet;
pub use operation::Rewinding;

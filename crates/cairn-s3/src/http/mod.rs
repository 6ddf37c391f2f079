//! The HTTP layer: connections, limits, request parsing and responses.

pub(crate) mod addressing;
pub mod admission;
pub mod client;
pub mod condition;
pub(crate) mod control;
pub mod cors;
pub(crate) mod endpoint;
mod error_page;
pub(crate) mod headers;
pub(crate) mod health;
mod http1;
pub(crate) mod http2;
pub(crate) mod minio;
pub(crate) mod origin;
pub(crate) mod proxy_protocol;
pub mod query;
pub mod range;
pub mod request_id;
pub mod response;
pub mod server;
pub mod service;
pub mod shared;
pub mod slow_client;
pub mod sources;
mod spelling;
pub mod target;
pub(crate) mod transport;

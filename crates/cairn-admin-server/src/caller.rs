//! The identity of an authenticated caller, as the audit log records it.

use std::net::SocketAddr;

/// An authenticated administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A peer of the Unix socket, identified by the kernel.
    Local { uid: u32, pid: Option<i32> },
    /// A client of the network listener.
    Network { from: SocketAddr, credential: Credential },
}

/// Identifies a network caller's credential without revealing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    /// The name of the token.
    Token(String),
    /// The SHA-256 fingerprint of the client certificate, in hexadecimal.
    Certificate(String),
}

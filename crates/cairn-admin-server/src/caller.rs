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

impl Caller {
    /// The user ID of a local caller.
    pub fn uid(&self) -> Option<u32> {
        match self {
            Self::Local { uid, .. } => Some(*uid),
            Self::Network { .. } => None,
        }
    }

    /// The process ID of a local caller.
    pub fn pid(&self) -> Option<i32> {
        match self {
            Self::Local { pid, .. } => *pid,
            Self::Network { .. } => None,
        }
    }

    /// The address of a network caller.
    pub fn from(&self) -> Option<String> {
        match self {
            Self::Local { .. } => None,
            Self::Network { from, .. } => Some(from.to_string()),
        }
    }

    /// The name of a network caller's token.
    pub fn token(&self) -> Option<&str> {
        match self {
            Self::Network { credential: Credential::Token(name), .. } => Some(name),
            _ => None,
        }
    }

    /// The fingerprint of a network caller's certificate.
    pub fn certificate(&self) -> Option<&str> {
        match self {
            Self::Network { credential: Credential::Certificate(fingerprint), .. } => Some(fingerprint),
            _ => None,
        }
    }
}

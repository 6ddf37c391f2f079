//! The identity of an authenticated caller, as the audit log records it.

use std::net::SocketAddr;

use cairn_admin_api::tokens::tenant_of;
use cairn_store::directory::{Actor, Reach};

use crate::authority::Authority;
use crate::certificates::ClientCertificate;

/// An authenticated caller.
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
    /// A client certificate.
    Certificate(ClientCertificate),
    /// A person whom the console has signed in with single sign-on.
    Person { id: String, authority: Authority },
}

impl Caller {
    /// What the caller may do.
    pub fn authority(&self) -> Authority {
        match self {
            Self::Local { .. } => Authority::Store,
            Self::Network { credential, .. } => credential.authority(),
        }
    }

    /// The caller's ID, if they are a person.
    pub fn person(&self) -> Option<&str> {
        if let Self::Network { credential: Credential::Person { id, .. }, .. } = self { Some(id) } else { None }
    }

    /// The name of the caller's token, also if they have used it to sign in to the console.
    pub fn token(&self) -> Option<&str> {
        let Self::Network { credential: Credential::Token(name), .. } = self else { return None };
        let name = name.strip_prefix("console:").unwrap_or(name);
        // A console user who did not sign in with a token has a name such as "uid 1000". Such a name contains a space, and no
        // token's name does.
        if name.contains(' ') { None } else { Some(name) }
    }

    /// Whether the caller uses the console.
    pub fn is_in_console(&self) -> bool {
        self.person().is_some()
            || matches!(self, Self::Network { credential: Credential::Token(name), .. } if name.starts_with("console:"))
    }

    /// The caller as the creator of a key.
    pub fn name(&self) -> String {
        match self {
            Self::Local { uid, .. } => format!("uid {uid}"),
            Self::Network { credential: Credential::Token(name), .. } => format!("token {name}"),
            Self::Network { credential: Credential::Certificate(hash), .. } => format!("certificate {hash}"),
            Self::Network { credential: Credential::Person { id, .. }, .. } => id.clone(),
        }
    }

    /// The address of a caller on the network.
    pub fn address(&self) -> Option<std::net::IpAddr> {
        if let Self::Network { from, .. } = self { Some(from.ip()) } else { None }
    }

    /// The caller as the store's rules see them.
    pub fn actor(&self) -> Actor {
        let reach = match self.authority() {
            Authority::Store => Reach::Store,
            Authority::Tenant(_) => Reach::Tenant,
            Authority::Member { .. } => Reach::OwnKeys,
        };
        Actor { name: self.name(), person: self.person().map(str::to_owned), reach }
    }

    /// Whether the caller is confined to a tenant, so that a response must leave out what belongs to the store.
    pub fn is_confined(&self) -> bool {
        self.authority() != Authority::Store
    }
}

impl Credential {
    /// What its holder may do.
    pub fn authority(&self) -> Authority {
        match self {
            Self::Token(name) => tenant_of(name).map_or(Authority::Store, Authority::Tenant),
            Self::Certificate(_) => Authority::Store,
            Self::Person { authority, .. } => authority.clone(),
        }
    }
}

/// How the administrator who requests a link has authenticated.
#[derive(Debug, Clone)]
pub enum LinkHolder {
    /// Through the admin socket, with this user ID.
    Local(u32),
    /// With the token of this name.
    Token(String),
    /// With a client certificate.
    Certificate(ClientCertificate),
}

//! What the web console needs from the admin server: its routes in process, on behalf of a viewer (K4).

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use http::Request;

pub use crate::caller::LinkHolder;
use crate::caller::{Caller, Credential};
use crate::connections::HttpResponse;
pub use crate::handlers::lifecycle::preview as preview_lifecycle;
pub use crate::views::stored_access;

use crate::{Admin, Authority, router};

/// The owner of a session that the console has verified.
#[derive(Debug, Clone)]
pub enum Viewer {
    /// The holder of a link or a token, by name. A name that ends with `@TENANT` is confined to that tenant.
    Administrator(String),
    /// A person who has used single sign-on.
    Person {
        /// The name in the audit log.
        id: String,
        /// What the person's role allows.
        authority: Authority,
    },
}

impl Viewer {
    /// What the admin API allows this viewer.
    pub fn authority(&self) -> Authority {
        self.credential().authority()
    }

    fn credential(&self) -> Credential {
        match self.clone() {
            // The prefix cannot collide with a real token, because no token's name has a colon.
            Self::Administrator(name) => Credential::Token(format!("console:{name}")),
            Self::Person { id, authority } => Credential::Person { id, authority },
        }
    }
}

/// Responds to a request that the console makes for a viewer.
pub async fn respond(admin: &Arc<Admin>, from: SocketAddr, viewer: &Viewer, request: Request<Body>) -> HttpResponse {
    router::respond(admin, Caller::Network { from, credential: viewer.credential() }, request).await
}

/// Waits until a page of this viewer may run. The page's requests through [`respond`] take no turn of their own.
pub async fn page_turn(admin: &Admin, from: SocketAddr, viewer: &Viewer) -> crate::ApiResult<crate::Turn> {
    admin.page_turn(&Caller::Network { from, credential: viewer.credential() }).await
}

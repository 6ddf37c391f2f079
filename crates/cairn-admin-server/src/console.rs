//! What the web console needs from the admin server: its routes in process, and the route that issues sign-in links (K4).

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use axum::body::Body;
use cairn_admin_api::{FailureCode, endpoints};
use cairn_store::directory::find_tenant;
use http::Request;

use crate::caller::{Caller, Credential};
use crate::connections::HttpResponse;
pub use crate::handlers::keys::stored_access;
pub use crate::handlers::lifecycle::preview as preview_lifecycle;
use crate::network::ClientCertificate;
use crate::router::{self, Routes};
use crate::{Admin, ApiError, Authority, LinkIssuer};

/// Records that the gateway serves the console.
pub fn register(admin: &Admin, issuer: Weak<dyn LinkIssuer>) {
    admin.console.get_or_init(|| issuer);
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
            // No token's name has a colon.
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

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::CreateConsoleLink(scope, _)| {
        let issuer = context.admin.console.get().and_then(Weak::upgrade).ok_or_else(|| {
            ApiError::not_found("this gateway does not serve the console; start it with --console-listen and a free port")
        })?;
        // A confined caller's request always names their own tenant, and their link stays bound to their token.
        let tenant = match scope.tenant.filter(|_| !context.caller.is_confined()) {
            Some(name) => Some(find_tenant(&context.database()?.store, Some(&name)).await?.name.to_string()),
            None => None,
        };
        let holder = match context.caller {
            Caller::Local { uid, .. } => LinkHolder::Local(uid),
            Caller::Network { credential: Credential::Certificate(shown), .. } => LinkHolder::Certificate(shown),
            Caller::Network { credential: Credential::Token(name), .. } => LinkHolder::Token(name),
            Caller::Network { credential: Credential::Person { .. }, .. } => {
                return Err(ApiError::new(FailureCode::Forbidden, "a link would outlast a session of single sign-on"));
            }
        };
        issuer.issue(holder, tenant).await.map_err(ApiError::unavailable)
    })
}

//! What the web console needs from the admin server: its routes in process, and the route that issues sign-in links (K4).

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use axum::body::Body;
use cairn_admin_api::{Empty, FailureCode};
use http::Request;

use crate::call::Call;
use crate::caller::{Caller, Credential};
use crate::connections::HttpResponse;
pub use crate::handlers::lifecycle::preview as preview_lifecycle;
use crate::parameters::NoParameters;
use crate::router::{self, Routes, operation};
use crate::{Admin, ApiError, LinkIssuer};

/// Records that the gateway serves the console.
pub fn register(admin: &Admin, issuer: Weak<dyn LinkIssuer>) {
    admin.console.get_or_init(|| issuer);
}

/// Responds to a request of the administrator `name`, whose session the console has verified.
pub async fn respond(admin: &Arc<Admin>, from: SocketAddr, name: &str, request: Request<Body>) -> HttpResponse {
    // No token's name has a colon.
    router::respond(admin, Caller::Network { from, credential: Credential::Token(format!("console:{name}")) }, request).await
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.post(
        "/v1/console-links",
        operation("createConsoleLink", "Create a one-time link that signs a browser in to the console as an administrator.")
            .fails(&[FailureCode::NotFound]),
        "create a console link",
        async |call: Call<NoParameters, NoParameters, Empty>| {
            let issuer = call.admin.console.get().and_then(Weak::upgrade).ok_or_else(|| {
                ApiError::not_found("this gateway does not serve the console; start it with --console-listen and a free port")
            })?;
            let (name, is_token) = match call.caller {
                Caller::Local { uid, .. } => (format!("uid {uid}"), false),
                Caller::Network { credential: Credential::Certificate(hash), .. } => (format!("certificate {hash}"), false),
                Caller::Network { credential: Credential::Token(name), .. } => (name, true),
            };
            issuer.issue(name, is_token).await.map_err(ApiError::unavailable)
        },
    )
}

//! Issues the console's sign-in links (K4).

use std::sync::Weak;

use cairn_admin_api::{FailureCode, endpoints};
use cairn_store::directory::find_tenant;

use crate::caller::{Caller, Credential, LinkHolder};
use crate::error::ApiError;
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::CreateConsoleLink(scope, _)| {
        let issuer = context.admin.opened()?.console.as_ref().and_then(Weak::upgrade).ok_or_else(|| {
            ApiError::not_found("this gateway does not serve the console; start it with --console-listen and a free port")
        })?;
        // A link for a confined caller needs no tenant: the request always names the caller's own tenant, and the link stays
        // bound to the caller's token.
        let tenant = match scope.tenant {
            Some(name) if !context.caller.is_confined() => {
                Some(find_tenant(&context.services()?.first.store, Some(&name)).await?.name.to_string())
            }
            _ => None,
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

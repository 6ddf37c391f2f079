//! Creates, lists and deletes roles. A role is stored as an access key whose secret is never disclosed (A4).

use cairn_admin_api::{Empty, FailureCode, Key, List, NewRole, Role, RoleFilter, endpoints, role_arn};
use cairn_store::administration::AccessKeyInfo;
use cairn_store::api::Author;
use cairn_store::directory::{KeyFilter, KeyRequest};
use cairn_types::records::RoleRecord;

use super::keys::{self, KeyNames};
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListRoles(query)| list(context.services()?, query).await)
        .on(async |context, endpoints::CreateRole(body)| create(&context.author, &context.admin, body, &context.caller).await)
        .on(async |context, endpoints::DeleteRole(name, query)| {
            Ok(context.directory()?.delete_role(&context.author, query.tenant.as_deref(), &name).await.map(|()| Empty {})?)
        })
}

/// Returns `None` if the key is not a role.
async fn view(services: &Services, names: &mut KeyNames, found: AccessKeyInfo) -> ApiResult<Option<Role>> {
    let Some(RoleRecord { name, issuer, subjects, claims }) = found.details.role.clone() else { return Ok(None) };
    let Key {
        access_key_id: id, tenant, account, account_id, grants, scope, description, managed_by, created, last_used, ..
    } = names.key(services, found).await?;
    let arn = role_arn(&tenant, &name);
    let claims = claims.into_iter().collect();
    Ok(Some(Role {
        name,
        arn,
        id,
        tenant,
        account,
        account_id,
        issuer,
        subjects,
        claims,
        grants,
        scope,
        description,
        managed_by,
        created,
        last_used,
    }))
}

async fn list(services: &Services, filter: RoleFilter) -> ApiResult<List<Role>> {
    let RoleFilter { tenant, bucket, reaches, description, after, limit } = filter;
    let filter = KeyFilter { tenant, bucket, reaches, description, ..KeyFilter::default() };
    let page = services.directory.list_roles(&filter, after.as_deref(), limit.0).await?;
    let mut names = KeyNames::default();
    let mut items = Vec::new();
    names.read(services, &page.keys).await?;
    for found in page.keys {
        items.extend(view(services, &mut names, found).await?);
    }
    Ok(List::new(items, page.next))
}

async fn create(author: &Author, admin: &Admin, request: NewRole, caller: &crate::caller::Caller) -> ApiResult<Role> {
    let services = admin.services()?;
    let NewRole { name, tenant, account, description, managed_by, issuer, subjects, claims, grants, scope } = request;
    let issuer = configured_issuer(&admin.config.oidc_issuers, issuer.as_deref())?;
    let role = RoleRecord { name, issuer, subjects, claims: claims.into_iter().collect() };
    let grants = keys::named_grants(grants)?;
    let scope = keys::stored_scope(scope);
    let description = description.unwrap_or_default();
    let request =
        KeyRequest { tenant, account, grants, scope, description, issuer: managed_by.map(Into::into), ..KeyRequest::default() };
    let created = services.directory.create_role(author, role, request, &caller.actor()).await?;
    let role = view(services, &mut KeyNames::of_new(&created), created.key).await?;
    role.ok_or_else(|| ApiError::new(FailureCode::Internal, "the new key is not a role"))
}

/// Returns the trusted issuer that matches `given`, as its tokens spell it. The two may differ by a trailing slash. `given` may
/// be absent if the gateway trusts exactly one issuer.
fn configured_issuer(configured: &[String], given: Option<&str>) -> ApiResult<String> {
    let is_same = |issuer: &&String| given.is_none_or(|given| given.trim().trim_end_matches('/') == issuer.trim_end_matches('/'));
    match configured.iter().filter(is_same).collect::<Vec<_>>().as_slice() {
        [issuer] => Ok((*issuer).clone()),
        _ if configured.is_empty() => {
            Err(ApiError::invalid("this gateway trusts no OpenID Connect issuer; start it with --oidc-issuer first"))
        }
        _ => Err(ApiError::invalid(format!("the role's issuer must be one that this gateway trusts: {}", configured.join(", ")))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_issuer_must_be_configured_and_defaults_to_the_only_one() {
        let both = ["https://a.example/".to_owned(), "https://b.example".to_owned()];
        assert_eq!(configured_issuer(&both[..1], None).unwrap(), "https://a.example/");
        assert_eq!(configured_issuer(&both, Some("https://a.example")).unwrap(), "https://a.example/");
        for given in [None, Some("https://c.example")] {
            assert!(configured_issuer(&both, given).unwrap_err().message.ends_with("https://a.example/, https://b.example"));
        }
        assert!(configured_issuer(&[], None).unwrap_err().message.contains("--oidc-issuer"));
    }
}

//! Creates, lists and deletes roles. A role is stored as an access key whose secret is never disclosed (A4).

use cairn_admin_api::{Empty, FailureCode, Key, List, NewRole, Role, RoleFilter, Scope, endpoints, role_arn};
use cairn_store::administration::{AccessKeyInfo, AdministrationError, Credentials, NewAccessKey, ROLE_ID_PREFIX, role_id};
use cairn_types::records::{KeyDetails, RoleRecord};

use super::directory::{check_line, find_tenant};
use super::keys::{self, Names, Selection};
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Admin, Database};

/// As on AWS.
const NAME_LENGTH_MAX: usize = 64;
const SUBJECTS_MAX: usize = 100;
const CLAIMS_MAX: usize = 10;
/// The limit of a subject, and of a claim's name and value. A Kubernetes subject has up to 339 characters.
const CLAIM_LENGTH_MAX: usize = 512;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListRoles(query)| list(context.database()?, &query).await)
        .on(async |context, endpoints::CreateRole(body)| create(&context.admin, body, &context.caller).await)
        .on(async |context, endpoints::DeleteRole(name, query)| delete(context.database()?, query.tenant.as_deref(), &name).await)
}

async fn view(database: &Database, names: &mut Names, found: AccessKeyInfo) -> ApiResult<Option<Role>> {
    let Some(RoleRecord { name, issuer, subjects, claims }) = found.details.role.clone() else { return Ok(None) };
    let Key { access_key_id: id, tenant, account, account_id, grants, scope, description, created, last_used, .. } =
        names.key(database, found).await?;
    let (arn, claims) = (role_arn(&tenant, &name), claims.into_iter().collect());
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
        created,
        last_used,
    }))
}

pub async fn list(database: &Database, filter: &RoleFilter) -> ApiResult<List<Role>> {
    let RoleFilter { tenant, bucket, description, after, limit } = filter;
    let selection = Selection::new(&database.store, tenant.as_deref(), None, bucket.as_deref(), description.as_deref()).await?;
    // Keys are ordered by id, so the roles are adjacent.
    let after = after.as_deref().unwrap_or_default().max(ROLE_ID_PREFIX);
    let page = database.store.list_access_keys(None.into(), Some(after.to_owned()), limit.0).await?;
    let last = page.entries.last().map(|last| last.access_key_id.clone());
    let next = last.filter(|last| page.is_truncated && last.starts_with(ROLE_ID_PREFIX));
    let (mut names, mut items) = (Names::default(), Vec::new());
    for found in page.entries.into_iter().filter(|found| selection.contains(found)) {
        items.extend(view(database, &mut names, found).await?);
    }
    Ok(List { items, next })
}

pub async fn create(admin: &Admin, request: NewRole, caller: &crate::caller::Caller) -> ApiResult<Role> {
    let database = admin.database()?;
    let store = &database.store;
    let NewRole { name, tenant, account, description, issuer, subjects, claims, grants, scope } = request;
    check_name(&name)?;
    let description = keys::checked_description(description)?;
    let issuer = configured_issuer(admin.oidc_issuers.get().map_or(&[], Vec::as_slice), issuer.as_deref())?;
    let role = RoleRecord { name: name.clone(), issuer, subjects, claims: claims.into_iter().collect() };
    check_identities(&role)?;
    if grants.iter().any(|grant| grant.scope == Scope::Store) {
        return Err(ApiError::invalid("a role cannot be a root key; give it a grant with the scope `tenant` or `bucket`"));
    }
    let origin = keys::origin(store, caller).await?;
    let details = KeyDetails { scope: keys::stored_scope(scope)?, role: Some(role), origin, ..KeyDetails::default() };
    let tenant = find_tenant(store, tenant.as_deref()).await?;
    let mut names = Names::of_tenant(&tenant);
    let (grants, owner) = keys::stored_grants(store, &tenant, &grants, &mut names).await?;
    let account = keys::owning_account(store, &tenant, account, owner).await?;
    let credentials =
        Credentials { access_key_id: role_id(tenant.name.as_str(), &name), ..Credentials::generate(&*database.random) };
    let new = NewAccessKey { account, grants, expires: None, description, details };
    let made = store.import_access_key(new, &credentials).await.map_err(|error| match error {
        AdministrationError::Exists(_) => ApiError::new(
            FailureCode::Exists,
            format!("the role {name} already exists; to change it, delete it first. Nothing was changed."),
        ),
        other => other.into(),
    })?;
    view(database, &mut names, made).await?.ok_or_else(|| ApiError::new(FailureCode::Internal, "the new key is not a role"))
}

pub async fn delete(database: &Database, tenant: Option<&str>, name: &str) -> ApiResult<Empty> {
    let tenant = find_tenant(&database.store, tenant).await?;
    match database.store.revoke_access_key(&role_id(tenant.name.as_str(), name)).await {
        Err(AdministrationError::NotFound(_)) => Err(ApiError::not_found(format!(
            "there is no role {name:?} in the tenant {}; see `cairn admin role list`",
            tenant.name
        ))),
        outcome => Ok(outcome.map(|()| Empty {})?),
    }
}

fn check_name(name: &str) -> ApiResult<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    if !(1..=NAME_LENGTH_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(ApiError::invalid(format!(
            "a role's name must have 1 to {NAME_LENGTH_MAX} letters, digits or characters of +=,.@_-"
        )));
    }
    // A URL path cannot address the last two.
    if ["self", ".", ".."].contains(&name) {
        return Err(ApiError::invalid(format!("the role name {name:?} is reserved; choose another")));
    }
    Ok(())
}

/// Returns the issuer as its tokens spell it, which may differ from the given one by a trailing slash.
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

fn check_identities(role: &RoleRecord) -> ApiResult<()> {
    if !(1..=SUBJECTS_MAX).contains(&role.subjects.len()) || role.claims.len() > CLAIMS_MAX {
        return Err(ApiError::invalid(format!("a role must have 1 to {SUBJECTS_MAX} subjects, and at most {CLAIMS_MAX} claims")));
    }
    for text in role.subjects.iter().chain(role.claims.iter().flat_map(|(name, value)| [name, value])) {
        check_line("a subject or claim", text, CLAIM_LENGTH_MAX)?;
        if text.is_empty() || text.contains('*') {
            return Err(ApiError::invalid(format!("a subject or claim must be an exact value, without wildcards; got {text:?}")));
        }
    }
    Ok(())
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

    #[test]
    fn names_and_subjects_are_validated() {
        assert!(check_name("photos.web-app_1").is_ok());
        for name in ["", "self", "..", "a/b", "a:b", "é", &"a".repeat(65)] {
            assert!(check_name(name).is_err(), "{name}");
        }
        let check = |subjects: &[&str]| {
            let subjects = subjects.iter().map(ToString::to_string).collect();
            check_identities(&RoleRecord { name: String::new(), issuer: String::new(), subjects, claims: Vec::new() })
        };
        assert!(check(&["system:serviceaccount:shop:web"]).is_ok());
        for subjects in [&[][..], &[""], &["system:serviceaccount:shop:*"], &["a\nb"], &["a"; 101]] {
            assert!(check(subjects).is_err(), "{subjects:?}");
        }
    }
}

//! Explains an access decision. The S3 service runs the checks of a real request (A1).

use std::sync::Arc;

use cairn_admin_api::{AccessExplanation, AccessQuery, endpoints};
use cairn_policy::{Action, ResourceType, Session};
use cairn_s3::Client;
use cairn_s3::error::{S3Error, code};
use cairn_s3::operation::{Cause, Explanation, Question};
use cairn_store::api::{AccessKey, GrantScope};
use cairn_store::directory::find_tenant;
use cairn_types::records::EntityKind;
use cairn_types::{BucketName, ObjectKey, TenantId, VersionId, WallTime};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::{Admin, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ExplainAccess(query)| explain(&context.admin, query, context.caller.is_confined()).await)
}

pub async fn explain(admin: &Admin, query: AccessQuery, is_confined: bool) -> ApiResult<AccessExplanation> {
    let services = admin.services()?;
    let s3 = admin.opened()?.s3.upgrade().ok_or_else(|| ApiError::unavailable("the S3 service is not running"))?;
    let action = action(&query)?;
    let bucket = query.bucket.as_deref().unwrap_or_default();
    if !bucket.is_empty()
        && let Err(error) = bucket.parse::<BucketName>()
    {
        return Err(ApiError::invalid(error.to_string()));
    }
    let client = client(&query)?;
    let headers = headers(&query)?;
    let tags = pairs(query.tags.as_deref(), '=', "a tag must have the form NAME=VALUE")?;
    let (access_key, tenant) = find_client(services, &query, wall_time(), is_confined).await?;
    if let Some(name) = &query.user
        && !services.first.store.entities_of(tenant).find(EntityKind::User, name).await?.record.enabled
    {
        let cause = Cause::new("user-disabled", "the user is disabled".to_owned());
        let error = Some(&code::INVALID_ACCESS_KEY_ID);
        return Ok(view(action, Explanation { is_allowed: false, cause, error, notes: Vec::new(), bucket: None }));
    }
    let key = query.key.as_deref();
    let version_id = query.version_id.as_deref();
    let question = Question { access_key, action, tenant, is_confined, bucket, key, version_id, client, headers, tags };
    let mut explanation = Box::pin(s3.explain(question)).await.map_err(|error| failure(&error))?;
    if let Some(bucket) = &explanation.bucket {
        if version_id.is_some_and(|text| VersionId::parse_any(text).is_none_or(|id| !bucket.accepts(id))) {
            return Err(ApiError::invalid("a version ID is null or 32 hexadecimal digits"));
        }
        explanation.notes.extend(services.policy_warnings(bucket).await?);
    }
    Ok(view(action, explanation))
}

fn view(action: Action, Explanation { is_allowed, cause, error, notes, .. }: Explanation) -> AccessExplanation {
    let Cause { code, reason, statement, policy, group } = cause;
    let action = action.name().to_owned();
    let code = code.to_owned();
    let error = error.map(|error| error.name.to_owned());
    AccessExplanation { allowed: is_allowed, action, code, reason, error, statement, policy, group, notes }
}

fn failure(error: &S3Error) -> ApiError {
    if error.code().status.is_client_error() {
        ApiError::invalid(error.message())
    } else {
        ApiError::unavailable(error.log_detail().unwrap_or_else(|| error.message()))
    }
}

fn action(query: &AccessQuery) -> ApiResult<Action> {
    let action = match query.action.as_deref().map(str::trim) {
        None if query.key.is_some() => Action::GetObject,
        None => Action::ListBucket,
        Some(name) if name.eq_ignore_ascii_case("HeadBucket") => Action::HeadBucket,
        Some(name) => Action::parse(name).ok_or_else(|| {
            ApiError::invalid(format!("{name:?} is not an action that Cairn checks; use an IAM name such as s3:PutObject"))
        })?,
    };
    let action = if query.version_id.is_some() { action.on_version() } else { action };
    check_resource(action, query)?;
    Ok(action)
}

/// Fails unless the query names what the action applies to. In a listing, the key is the prefix.
fn check_resource(action: Action, query: &AccessQuery) -> ApiResult<()> {
    let has_bucket = query.bucket.is_some();
    let has_key = query.key.is_some();
    let refusal = |problem: &str| ApiError::invalid(format!("{action} {problem}"));
    match action.resource_type() {
        ResourceType::Service if has_bucket || has_key => Err(refusal("takes no bucket")),
        ResourceType::Bucket if !has_bucket || (has_key && !action.is_listing()) => {
            Err(refusal("applies to a bucket; name only the BUCKET"))
        }
        ResourceType::Service | ResourceType::Bucket => Ok(()),
        ResourceType::Object => match &query.key {
            Some(key) if has_bucket => key.parse::<ObjectKey>().map(drop).map_err(|error| ApiError::invalid(error.to_string())),
            _ => Err(refusal("applies to an object; name it as BUCKET/KEY")),
        },
    }
}

fn client(query: &AccessQuery) -> ApiResult<Client> {
    let is_secure = match &query.tls {
        Some(text) => text.parse::<bool>().map_err(|_| ApiError::invalid("tls must be true or false"))?,
        None => false,
    };
    let address = query.source_ip.as_deref().map(|text| {
        text.trim().parse().map_err(|_| ApiError::invalid(format!("{text:?} is not an IP address such as 203.0.113.7")))
    });
    Ok(Client { address: address.transpose()?, is_secure, ..Client::default() })
}

fn headers(query: &AccessQuery) -> ApiResult<HeaderMap> {
    const PROBLEM: &str = "a header must have the form NAME: VALUE";
    let mut headers = HeaderMap::new();
    for (name, value) in pairs(query.headers.as_deref(), ':', PROBLEM)? {
        let name = HeaderName::try_from(name).map_err(|_| ApiError::invalid(PROBLEM))?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| ApiError::invalid(PROBLEM))?;
        headers.try_append(name, value).map_err(|_| ApiError::invalid(PROBLEM))?;
    }
    Ok(headers)
}

/// The error does not quote the line, which may hold a secret.
fn pairs(lines: Option<&str>, separator: char, problem: &str) -> ApiResult<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for line in lines.unwrap_or_default().lines() {
        let (name, value) = line.split_once(separator).ok_or_else(|| ApiError::invalid(problem))?;
        pairs.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    Ok(pairs)
}

/// Returns the client's credentials, and the tenant in which to find the bucket.
async fn find_client(
    services: &Services,
    query: &AccessQuery,
    now: WallTime,
    is_confined: bool,
) -> ApiResult<(Option<Arc<AccessKey>>, TenantId)> {
    let tenant = find_tenant(&services.first.store, query.tenant.as_deref()).await?;
    let is_usable = |key: &Arc<AccessKey>| {
        let is_own = key.tenant == tenant.id && key.grants.iter().all(|grant| grant.scope != GrantScope::Store);
        !key.has_expired(now) && (is_own || !is_confined)
    };
    let key = match (query.access_key_id.as_deref(), query.role.as_deref(), query.user.as_deref()) {
        (None, None, None) => return Ok((None, tenant.id)),
        (Some(id), None, None) => services.objects.credentials().key(id, now).await?.ok().filter(is_usable).ok_or_else(|| {
            ApiError::not_found(
                "there is no such key, or it has expired, or it or its user is disabled, so all its requests are refused; see \
                 `cairn admin key list`. For temporary credentials, name their key or role.",
            )
        })?,
        (None, None, Some(name)) => Arc::new(services.first.store.entities_of(tenant.id).key_like_those_of(name).await?),
        (None, Some(name), None) => {
            let role = services.objects.credentials().role(tenant.name.as_str(), name).await?;
            let role = role.ok_or_else(|| {
                ApiError::not_found(format!("the tenant {} has no role {name:?}; see `cairn admin role list`", tenant.name))
            })?;
            let session = Session { role: Some(name.to_owned()), ..Session::default() };
            Arc::new(AccessKey { session: Some(session.into()), ..AccessKey::clone(&role) })
        }
        _ => return Err(ApiError::invalid("name only one of an access key, a user and a role")),
    };
    let tenant = if query.tenant.is_some() { tenant.id } else { key.tenant };
    Ok((Some(key), tenant))
}

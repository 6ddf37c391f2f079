//! Explains an access decision. It builds the same inputs as the S3 layer and calls the same function (A1).

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use cairn_admin_api::{AccessExplanation, AccessQuery, FailureCode, endpoints};
use cairn_disk::Environment;
use cairn_policy::{Action, Context, Decision, Object, Parameter, PlainContext, ResourceType, Session, decide};
use cairn_s3::AccessRequest;
use cairn_s3::auth::authorizer;
use cairn_store::api::{AccessKey, Bucket, GetObject, GrantScope, ObjectHead, StoreError, StoreSettings as _, alias_bucket_id};
use cairn_types::records::EntityKind;
use cairn_types::{BucketName, ObjectKey, TenantId, VersionId, WallTime};

use super::directory::find_tenant;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Admin, Database};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ExplainAccess(query)| explain(&context.admin, query, context.caller.is_confined()).await)
}

pub async fn explain(admin: &Admin, query: AccessQuery, is_confined: bool) -> ApiResult<AccessExplanation> {
    let database = admin.database()?;
    let action = action(&query)?;
    let mut context = NotingContext { values: plain_context(&query, admin)?, notes: RefCell::default() };
    let (access_key, tenant) = find_client(database, &query, WallTime(context.values.now_ms), is_confined).await?;
    if let Some(name) = &query.user
        && !database.store.entities_of(tenant).find(EntityKind::User, name).await?.record.enabled
    {
        let (action, code, reason) = (action.name().to_owned(), "user-disabled".to_owned(), "the user is disabled".to_owned());
        let notes = Vec::new();
        return Ok(AccessExplanation { allowed: false, action, code, reason, statement: None, policy: None, group: None, notes });
    }
    let bucket_name = query.bucket.as_deref().unwrap_or_default();
    let bucket = find_bucket(database, tenant, bucket_name).await?.filter(|bucket| !is_confined || bucket.tenant == tenant);
    if action == Action::PutObject {
        add_kms_key(&mut context.values.headers, bucket.as_deref());
    }
    let inherited_block = database.objects.inherited_block(bucket.as_ref().map_or(tenant, |bucket| bucket.tenant)).await?;
    let key = query.key.as_deref().filter(|_| action.resource_type() == ResourceType::Object);
    let head = match (&bucket, key) {
        (Some(bucket), Some(key)) if action.needs_existing_object() => {
            find_version(database, bucket, key, query.version_id.as_deref()).await?
        }
        _ => None,
    };

    if bucket.is_none() && !bucket_name.is_empty() {
        context.note("the bucket does not exist in this tenant.");
    } else if head.is_none() && action.needs_existing_object() {
        context.note("the object does not exist, so an allowed request gets 404.");
    }
    let request = AccessRequest {
        access_key: access_key.as_deref(),
        action,
        bucket_name,
        bucket: bucket.as_deref(),
        inherited_block,
        key,
        object: head.as_ref().map_or(Object::Missing, authorizer::found),
    };
    let request = request.in_context(&context);
    let (allowed, reason) = match decide(&request) {
        Decision::Allow(reason) => (true, reason),
        Decision::Deny(reason) => (false, reason),
        Decision::NeedsObject => return Err(ApiError::new(FailureCode::Internal, "the decision ignored the object")),
    };
    if allowed && action == Action::PutObject && access_key.as_ref().is_some_and(|key| key.scope.no_delete) {
        context.note("the key cannot delete, so the write fails if it would replace a version.");
    }
    Ok(AccessExplanation {
        allowed,
        action: action.name().to_owned(),
        code: reason.code().to_owned(),
        reason: reason.describe(&request),
        statement: reason.statement().map(|index| index as u64 + 1),
        policy: reason.user_policy(&request).map(|policy| policy.name.clone()),
        group: reason.user_policy(&request).and_then(|policy| policy.group.clone()),
        notes: context.notes.take().into_iter().collect(),
    })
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
    let problem = match (action.resource_type(), &query.bucket, &query.key) {
        (ResourceType::Service, None, None) | (ResourceType::Bucket, Some(_), None) => return Ok(action),
        (ResourceType::Bucket, Some(_), Some(_)) if action.is_listing() => return Ok(action),
        (ResourceType::Object, Some(_), Some(key)) => match key.parse::<ObjectKey>() {
            Ok(_) => return Ok(action),
            Err(error) => return Err(ApiError::invalid(error.to_string())),
        },
        (ResourceType::Service, ..) => "takes no bucket",
        (ResourceType::Bucket, ..) => "applies to a bucket; name only the BUCKET",
        (ResourceType::Object, ..) => "applies to an object; name it as BUCKET/KEY",
    };
    Err(ApiError::invalid(format!("{action} {problem}")))
}

fn plain_context(query: &AccessQuery, admin: &Admin) -> ApiResult<PlainContext> {
    let source_ip = query.source_ip.as_deref().map(|text| {
        text.trim().parse().map_err(|_| ApiError::invalid(format!("{text:?} is not an IP address such as 203.0.113.7")))
    });
    let parameters = [
        // As in S3, a listing without a prefix has the empty one.
        (Parameter::Prefix, Some(query.key.as_deref().unwrap_or_default())),
        (Parameter::VersionId, query.version_id.as_deref()),
        (Parameter::Region, admin.region.get().map(String::as_str)),
        (Parameter::AuthType, Some("REST-HEADER")),
        (Parameter::SignatureVersion, Some("AWS4-HMAC-SHA256")),
        (Parameter::SignatureAge, Some("0")),
        (Parameter::ObjectCreation, Some("true")),
    ];
    Ok(PlainContext {
        source_ip: source_ip.transpose()?,
        is_secure: query
            .tls
            .as_deref()
            .map_or(Ok(false), str::parse)
            .map_err(|_| ApiError::invalid("tls must be true or false"))?,
        now_ms: Environment::real().clock.wall().as_millis() as u64,
        headers: pairs(query.headers.as_deref(), ':', "a header must have the form NAME: VALUE")?,
        parameters: parameters.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect(),
        request_tags: pairs(query.tags.as_deref(), '=', "a tag must have the form NAME=VALUE")?,
    })
}

/// Adds the KMS key that the S3 service shows to policies, which can be the bucket's default.
fn add_kms_key(headers: &mut Vec<(String, String)>, bucket: Option<&Bucket>) {
    let header = |name: &str| headers.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_bytes());
    let key = cairn_s3::operation::kms_key_of_write(header, bucket).map(Cow::into_owned);
    headers.extend(key.map(|key| (cairn_s3::operation::KMS_KEY.to_owned(), key)));
}

/// The error does not quote the line, which may hold a secret.
fn pairs(lines: Option<&str>, separator: char, problem: &str) -> ApiResult<Vec<(String, String)>> {
    let pair = |line: &str| line.split_once(separator).map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()));
    lines.unwrap_or_default().lines().map(|line| pair(line).ok_or_else(|| ApiError::invalid(problem))).collect()
}

/// Returns the client's credentials, and the tenant in which to find the bucket.
async fn find_client(
    database: &Database,
    query: &AccessQuery,
    now: WallTime,
    is_confined: bool,
) -> ApiResult<(Option<Arc<AccessKey>>, TenantId)> {
    let tenant = find_tenant(&database.store, query.tenant.as_deref()).await?;
    let is_usable = |key: &Arc<AccessKey>| {
        let is_own = key.tenant == tenant.id && key.grants.iter().all(|grant| grant.scope != GrantScope::Store);
        !key.has_expired(now) && (is_own || !is_confined)
    };
    let key = match (query.access_key_id.as_deref(), query.role.as_deref(), query.user.as_deref()) {
        (None, None, None) => return Ok((None, tenant.id)),
        (Some(id), None, None) => database.objects.access_key(id).await?.filter(is_usable).ok_or_else(|| {
            ApiError::not_found(
                "there is no such key, or it has expired, or it or its user is disabled, so all its requests are refused; see \
                 `cairn admin key list`. For temporary credentials, name their key or role.",
            )
        })?,
        (None, None, Some(name)) => Arc::new(database.store.entities_of(tenant.id).key_like_those_of(name).await?),
        (None, Some(name), None) => {
            let role = database.objects.credentials().role(tenant.name.as_str(), name).await?;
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

async fn find_bucket(database: &Database, tenant: TenantId, name: &str) -> ApiResult<Option<Arc<Bucket>>> {
    if name.is_empty() {
        return Ok(None);
    }
    name.parse::<BucketName>().map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok(match alias_bucket_id(name) {
        Some(id) => database.objects.bucket_by_id(id).await?.filter(|bucket| bucket.alias() == name),
        None => database.objects.bucket(tenant, name).await?,
    })
}

async fn find_version(
    database: &Database,
    bucket: &Bucket,
    key: &str,
    version_id: Option<&str>,
) -> ApiResult<Option<ObjectHead>> {
    let key = key.parse::<ObjectKey>().map_err(|error| ApiError::invalid(error.to_string()))?;
    let version_id = version_id
        .map(|text| {
            let id = VersionId::parse_any(text).filter(|id| bucket.accepts(*id));
            id.ok_or_else(|| ApiError::invalid("a version ID is null or 32 hexadecimal digits"))
        })
        .transpose()?;
    match database.objects.head_object(GetObject { bucket: bucket.id, key, version_id, part_number: None }).await {
        Ok(head) => Ok(Some(head)),
        Err(StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Notes the values that a policy reads and the query lacks, because the real request may have them.
struct NotingContext {
    values: PlainContext,
    notes: RefCell<BTreeSet<String>>,
}

impl NotingContext {
    fn note(&self, text: &str) {
        self.notes.borrow_mut().insert(text.to_owned());
    }

    fn note_absence(&self, is_absent: bool, what: &str, option: &str) {
        if is_absent {
            self.note(&format!("a policy checks {what}, and this request has none. Add {option} to change that."));
        }
    }
}

impl Context for NotingContext {
    fn source_ip(&self) -> Option<IpAddr> {
        self.note_absence(self.values.source_ip.is_none(), "the source address", "--source-ip");
        self.values.source_ip
    }

    fn is_secure(&self) -> bool {
        self.note_absence(!self.values.is_secure, "for TLS", "--tls");
        self.values.is_secure
    }

    fn now_ms(&self) -> u64 {
        self.values.now_ms
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        let value = self.values.header(name);
        self.note_absence(value.is_none(), &format!("the header {name}"), "--header");
        value
    }

    fn parameter(&self, parameter: Parameter) -> Option<Cow<'_, str>> {
        if matches!(parameter, Parameter::Delimiter | Parameter::MaxKeys | Parameter::LocationConstraint) {
            self.note("a policy checks s3:delimiter, s3:max-keys or s3:LocationConstraint, which this request lacks.");
        }
        self.values.parameter(parameter)
    }

    fn request_tags(&self) -> Cow<'_, [(String, String)]> {
        self.note_absence(self.values.request_tags.is_empty(), "the tags to set", "--tag");
        self.values.request_tags()
    }
}

//! Explains a request without performing it (A1, ADR 64).
//!
//! It builds an [`S3Call`] without a body, and runs the functions that a request runs between its authentication and its commit.
//! A [`Trace`] records their decisions. Nothing is written or billed, and no rate limit is spent.

mod trace;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use cairn_policy::{Decision, Object, ObjectFacts, Reason, ResourceType};
use cairn_store::api::{Access, AccessKey, Bucket, GetObject, ObjectHead, StoreError, Tags, Versioning};
use cairn_store::metering::{Addition, row_bytes};
use cairn_types::records::ExtendedAttributes;
use cairn_types::{CatalogTime, Now, ObjectKey, TenantId, VersionId, WallTime};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

pub use self::trace::Cause;
pub(super) use self::trace::Trace;
use super::authorize::{Authorization, is_missing};
use super::context::Values;
use super::copy_source::SourceObject;
use super::encryption::Encryption;
use super::route::Resource;
use super::table::{ROUTES, STUBS};
use super::{
    Operation, S3Call, acl, create_bucket, delete_object, empty_headers, list_buckets, object_lock, put_object, tagging,
    unsupported,
};
use crate::auth::authorizer::{AccessRequest, Action};
use crate::auth::{Authenticated, PayloadMode, wall_time};
use crate::body::Inbound;
use crate::error::{Code, S3Error, S3Result, code};
use crate::http::admission::{Admission, AdmissionLimits};
use crate::http::client::Client;
use crate::http::query::Query;
use crate::http::response;
use crate::http::shared::Shared;
use crate::http::sources::SourceAddress;
use crate::text::percent;

/// A request to explain.
pub struct Question<'a> {
    /// The key that signs it. `None` for an anonymous client.
    pub access_key: Option<Arc<AccessKey>>,
    /// The action, which selects the operation.
    pub action: Action,
    /// The tenant in which to find the bucket. A real client would use the bucket's alias to leave its own tenant.
    pub tenant: TenantId,
    /// Whether the buckets of other tenants count as missing, because the caller may not learn of them.
    pub is_confined: bool,
    /// The bucket's name or alias. It is empty for `ListBuckets`.
    pub bucket: &'a str,
    /// The object key, or the prefix of a listing.
    pub key: Option<&'a str>,
    /// The version ID.
    pub version_id: Option<&'a str>,
    /// The client's connection.
    pub client: Client,
    /// The request's headers.
    pub headers: HeaderMap,
    /// The tags that it sets.
    pub tags: Tags,
}

/// What would happen to a request.
pub struct Explanation {
    /// Whether the client may perform the action. An allowed request still fails if its bucket or object is missing.
    pub is_allowed: bool,
    /// What decides that.
    pub cause: Cause,
    /// The error that the request gets.
    pub error: Option<&'static Code>,
    /// Circumstances that may matter.
    pub notes: Vec<String>,
    /// The bucket, if it exists.
    pub bucket: Option<Arc<Bucket>>,
}

impl Shared {
    /// Explains a request. It fails only if the object key or a header is invalid, or if the store fails.
    pub async fn explain(&self, question: Question<'_>) -> S3Result<Explanation> {
        let (method, operation) = operation_of(&question)?;
        let raw_query = query_of(&question);
        let headers = headers_of(&question, operation)?;
        let Question { access_key, action, tenant, is_confined, bucket: bucket_name, key, client, tags, .. } = question;
        let key = match key {
            Some(key) if action.resource_type() == ResourceType::Object => {
                Some(key.parse::<ObjectKey>().map_err(|error| S3Error::invalid_request(error.to_string()))?)
            }
            _ => None,
        };
        let payload = match headers.get("x-amz-content-sha256") {
            Some(value) => PayloadMode::parse(value.as_bytes())?,
            // A signed request is assumed to sign its payload. No body is read, so the digest is a placeholder.
            None if access_key.is_some() => PayloadMode::Sha256([0; 32]),
            None => PayloadMode::Unsigned,
        };
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.method = method;
        parts.headers = headers;
        // The permit comes from a separate `Admission`, so an administrator can get an explanation during an overload.
        let admission =
            Admission::new(AdmissionLimits { running_max: 1, bytes_max: 0, waiting_max: 1, wait_max: Duration::from_secs(1) });
        let permit = admission.admit(SourceAddress::others().into(), 0).await.map_err(|_| S3Error::new(&code::SLOW_DOWN))?;
        let trace = Arc::new(Trace::new(action, tenant, is_confined, &parts.headers, !tags.is_empty()));
        let mut authorization = Authorization::new(operation);
        authorization.trace = Some(Arc::clone(&trace));
        let query = Query::parse(&raw_query)?;
        let mut inbound = Inbound::from_memory([]);
        let call = S3Call {
            shared: self,
            parts: &parts,
            headers: &parts.headers,
            query: &query,
            authenticated: Authenticated { key: access_key, payload, chunk_signer: None },
            client,
            request_id: None,
            authorization,
            bucket_name,
            key,
            inbound: &mut inbound,
            permit: &permit,
        };
        let outcome = check(&call, &trace, tags).await;
        report(&call, &trace, outcome.err()).await
    }
}

/// Chooses the usual operation that needs the action.
fn operation_of(question: &Question<'_>) -> S3Result<(Method, Operation)> {
    let action = match question.action {
        Action::PutObject | Action::ReplicateObject if question.headers.contains_key("x-amz-copy-source") => {
            return Ok((Method::PUT, Operation::CopyObject));
        }
        Action::ReplicateObject => Action::PutObject,
        Action::BypassGovernanceRetention => Action::DeleteObject,
        action => action,
    };
    let is_on_object = action.resource_type() == ResourceType::Object;
    let route_of = |action: Action| {
        let mut routes = ROUTES.iter().chain(STUBS).filter(|route| (route.resource == Resource::Object) == is_on_object);
        // An operation can need another action if the request names a version.
        routes.find(|route| route.operation.action(false) == action || route.operation.action(true) == action)
    };
    // An action that no route needs falls back to the generic action for reading or writing a bucket's configuration.
    let general = if action.access() == Access::Read { Action::GetBucketConfiguration } else { Action::PutBucketConfiguration };
    let route = route_of(action).or_else(|| route_of(general)).ok_or_else(|| S3Error::new(&code::METHOD_NOT_ALLOWED))?;
    Ok((route.method.clone(), route.operation))
}

fn query_of(question: &Question<'_>) -> String {
    let prefix = if question.action.is_listing() { question.key } else { None };
    let given = [("prefix", prefix), ("versionId", question.version_id)];
    encode(given.into_iter().filter_map(|(name, value)| Some((name, value?))))
}

fn headers_of(question: &Question<'_>, operation: Operation) -> S3Result<HeaderMap> {
    let mut headers = empty_headers::remove(Cow::Borrowed(&question.headers)).into_owned();
    if operation.describes_new_object() && !question.tags.is_empty() {
        let tags = encode(question.tags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        headers.insert("x-amz-tagging", HeaderValue::try_from(tags).map_err(|_| S3Error::invalid_request("A tag is invalid."))?);
        if operation == Operation::CopyObject {
            headers.insert("x-amz-tagging-directive", HeaderValue::from_static("REPLACE"));
        }
    }
    Ok(headers)
}

fn encode<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        let separator = if text.is_empty() { "" } else { "&" };
        let _ = write!(text, "{separator}{}={}", percent::encode(name, false), percent::encode(value, false));
    }
    text
}

/// Makes the checks of [`Operation::dispatch`], in its order.
async fn check(call: &S3Call<'_>, trace: &Trace, tags: Tags) -> S3Result<()> {
    let operation = call.authorization.operation;
    unsupported::reject(call.headers, operation)?;
    match operation {
        Operation::ListBuckets => list_buckets::admit(call).await.map(drop),
        Operation::CreateBucket => create_bucket::admit(call).await,
        _ => {
            let bucket = call.allowed_bucket().await?;
            call.check_standing(&bucket).await.inspect_err(|_| trace.mark_suspended())?;
            let checked = match trace.action {
                Action::PutObject => check_write(call, &bucket).await,
                Action::DeleteObject | Action::DeleteObjectVersion => check_delete(call, &bucket).await,
                Action::PutBucketAcl => acl::check_headers(call, &bucket).await,
                action if action.needs_existing_object() => check_version(call, &bucket, tags).await,
                _ => Ok(()),
            };
            call.conclude(&bucket, checked.map(|()| response::empty(StatusCode::OK))).map(drop)
        }
    }
}

/// Makes the checks of a handler that reads or changes an existing version.
async fn check_version(call: &S3Call<'_>, bucket: &Bucket, tags: Tags) -> S3Result<()> {
    let operation = call.authorization.operation;
    if operation.has_condition_values_in_body() {
        let given = |name: &'static str| Some((name, String::from_utf8_lossy(call.header(name)?).into_owned()));
        let headers = [object_lock::MODE, object_lock::UNTIL, object_lock::LEGAL_HOLD].into_iter().filter_map(given).collect();
        call.authorization.body.get_or_init(|| Values { tags: Some(tags), headers, ..Values::default() });
    }
    let found = call.head_version(bucket).await?;
    let lacks_named_version = found.is_err() && call.query.has("versionId");
    if operation != Operation::GetObject || lacks_named_version {
        found.map_err(tagging::version_error)?;
        return if operation == Operation::PutObjectAcl { acl::check_headers(call, bucket).await } else { Ok(()) };
    }
    let mut head = found?;
    Encryption::of_version(call, &head)?.unlock(call, &mut head, true).await?;
    Ok(())
}

/// Makes the checks of an upload or a copy, and predicts those of its commit.
async fn check_write(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<()> {
    let request = put_object::request(call, bucket).await?;
    if call.authorization.operation == Operation::CopyObject {
        let source = SourceObject::find(call, bucket, &mut None).await?;
        let head = source.head(call).await?;
        if !tagging::copy_replaces(call)? && !head.tags.is_empty() {
            source.check_inherited_tags(call, bucket, &head)?;
        }
    }
    Encryption::of_write(call, bucket).await?;
    // The object's size is unknown, so the quota check assumes one byte of data.
    let smallest = Addition { data: Some(1), metadata: row_bytes(&request.key, &request.metadata, &request.tags) };
    if let Some(metering) = &call.shared.metering
        && !metering.has_room(bucket, smallest).await?
    {
        return Err(StoreError::QuotaExceeded.into());
    }
    // A key that cannot delete must not destroy data by an overwrite (A5).
    if call.access_key().is_some_and(|key| key.scope.no_delete) && bucket.versioning != Versioning::Enabled {
        for version_id in [None, Some(VersionId::Null)] {
            if find(call, bucket, version_id).await?.is_some() {
                return Err(StoreError::OverwriteForbidden.into());
            }
        }
    }
    Ok(())
}

/// Makes the checks of a deletion, and predicts the Object Lock check of its commit (K3), using only the wall clock.
async fn check_delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<()> {
    let target = delete_object::target(call, bucket).await?;
    if target.version_id.is_some()
        && let Some(ObjectHead { lock: Some(lock), last_modified, .. }) = find(call, bucket, target.version_id).await?
    {
        let at = |wall: WallTime| Now { catalog: CatalogTime(wall.0), wall };
        let now = at(wall_time(call.now_seconds()));
        lock.check_removal(at(last_modified), now, target.bypasses_governance).map_err(StoreError::ObjectLock)?;
    }
    Ok(())
}

async fn find(call: &S3Call<'_>, bucket: &Bucket, version_id: Option<VersionId>) -> S3Result<Option<ObjectHead>> {
    match call.store().head_object(GetObject { bucket: bucket.id, key: call.key()?.clone(), version_id, part_number: None }).await
    {
        Err(error) if is_missing(&error) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Finds the cause of the outcome among the recorded decisions.
async fn report(call: &S3Call<'_>, trace: &Trace, error: Option<S3Error>) -> S3Result<Explanation> {
    let is_failure =
        |error: &S3Error| error.code().status.is_server_error() && error.code().status != StatusCode::NOT_IMPLEMENTED;
    let error = match error {
        Some(error) if is_failure(&error) => return Err(error),
        other => other,
    };
    let bucket = call.find_bucket(call.bucket_name).await?;
    let suspension = call.shared.check_suspension(bucket.as_ref().map_or(trace.tenant, |bucket| bucket.tenant), true).await.err();
    let (is_allowed, cause) = if let Some(error) = &error {
        of_error(call, trace, bucket.as_deref(), error, suspension.as_ref())
    } else {
        let undecided = || S3Error::new(&code::INTERNAL_ERROR).detail("the request was not decided");
        let (decision, cause) = trace.own_decision().ok_or_else(undecided)?;
        (!matches!(decision, Decision::Deny(_)), cause)
    };
    if bucket.is_none() && !call.bucket_name.is_empty() {
        trace.note("the bucket does not exist in this tenant.");
    }
    if let Some(state) = suspension.as_ref().and_then(suspension_cause).filter(|state| state.code != cause.code) {
        if !is_allowed {
            trace.note(&format!("in addition, {}.", state.reason));
        } else if !call.parts.method.is_safe() {
            trace.note(&format!("{}, so the request succeeds only if it takes access away.", state.reason));
        }
    }
    Ok(Explanation { is_allowed, cause, error: error.as_ref().map(S3Error::code), notes: trace.notes(), bucket })
}

/// Returns whether the action of a request that fails is allowed, and why. `suspension` is the error that a change would get.
fn of_error(
    call: &S3Call<'_>,
    trace: &Trace,
    bucket: Option<&Bucket>,
    error: &S3Error,
    suspension: Option<&S3Error>,
) -> (bool, Cause) {
    if let Some(cause) = suspension_cause(error) {
        return (false, cause);
    }
    // The error hides the suspension from the client (A3).
    if trace.is_suspended() {
        return (false, suspension.and_then(suspension_cause).unwrap_or_else(|| refusal(error)));
    }
    let own = trace.own_decision();
    if let Some((Decision::Deny(_), cause)) = own {
        return (false, cause);
    }
    if error.code().status == StatusCode::NOT_FOUND || error.delete_marker().is_some() {
        return of_missing(call, trace, bucket, own).unwrap_or_else(|| (false, refusal(error)));
    }
    let other_denial = error.reason().and_then(|reason| trace.other_denial(reason));
    (false, other_denial.unwrap_or_else(|| refusal(error)))
}

/// Returns whether the action of a request for a missing object or bucket is allowed, and why.
///
/// The permission to list a key is enough to learn that the key is missing, so a 404 does not show that the action is allowed.
/// The action counts as allowed only if it would be allowed on an existing object without tags or an ACL.
fn of_missing(
    call: &S3Call<'_>,
    trace: &Trace,
    bucket: Option<&Bucket>,
    own: Option<(Decision, Cause)>,
) -> Option<(bool, Cause)> {
    let (mut decision, mut cause) = own?;
    if matches!(decision, Decision::NeedsObject | Decision::Allow(Reason::MissingKeyListable)) {
        let attributes = ExtendedAttributes::default();
        let object = Object::Found(ObjectFacts { attributes: &attributes, tags: &[] });
        let request = call.access_request(trace.action, bucket, call.key.as_ref().map(ObjectKey::as_str));
        let is_allowed_if_present = call.decide(&AccessRequest { object, ..request }, None).is_allowed();
        // The trace now has that decision as its latest. It replaces the first one, unless both allow the action.
        if !is_allowed_if_present || !decision.is_allowed() {
            (decision, cause) = trace.own_decision()?;
        }
    }
    if bucket.is_some() {
        trace.note(if decision.is_allowed() {
            "the object does not exist, so an allowed request gets 404."
        } else {
            "the object does not exist and the client may list it, so the request gets 404 instead of 403."
        });
    }
    Some((decision.is_allowed(), cause))
}

fn suspension_cause(error: &S3Error) -> Option<Cause> {
    if *error.code() == code::ALL_ACCESS_DISABLED {
        Some(Cause::new("tenant-suspended", "the tenant is suspended".to_owned()))
    } else if *error.code() == code::ACCOUNT_PROBLEM {
        Some(Cause::new("tenant-read-only", "the tenant is suspended as read-only".to_owned()))
    } else {
        None
    }
}

/// The cause of an error that no access decision has produced.
fn refusal(error: &S3Error) -> Cause {
    let text = error.log_detail().unwrap_or_else(|| error.message()).trim_end_matches('.');
    Cause::new("refused", format!("the request fails with {}: {text}", error.code().name))
}

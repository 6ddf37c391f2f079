//! AWS's IAM API for users, groups, policies and access keys, on the S3 endpoint (A6, ADR 55).
//!
//! Requests and responses follow the IAM API reference, version 2010-05-08. STS uses the same protocol, so the `sts` module reads
//! the request.

mod actions;
mod keys;
mod parameters;
mod xml;

use cairn_policy::{Decision, OwnKeyAction, Parameter, PlainContext, Reason, decide_own_keys};
use cairn_store::administration::AdministrationError;
use cairn_store::api::{AccessKey, Author, GrantScope, ObjectStore, Submitter};
use cairn_store::entities::{Entities, Refusal};
use cairn_types::{AUDIT_LOG, WallTime};

use self::parameters::Parameters;
use self::xml::Content;
use crate::auth::authorizer::key_facts;
use crate::error::{S3Error, S3Result, code};
use crate::http::query::Query;
use crate::http::response::S3Response;
use crate::sts::{Incoming, Remaining};

pub(crate) const VERSION: &str = "2010-05-08";
pub(crate) const NAMESPACE: &str = "https://iam.amazonaws.com/doc/2010-05-08/";
/// The size limit of a request body. It fits the largest policy with its indentation, percent-encoded.
pub(crate) const BODY_BYTES_MAX: usize = 256 << 10;

/// An authorized request.
struct Call<'a> {
    entities: Entities<'a>,
    key: &'a AccessKey,
    parameters: Parameters<'a>,
    now: WallTime,
}

impl From<AdministrationError> for S3Error {
    fn from(error: AdministrationError) -> Self {
        let code = match error {
            AdministrationError::Store(error) => return error.into(),
            AdministrationError::Refused(Refusal::Missing | Refusal::NotInTrash, _)
            | AdministrationError::NoSuchEntity { .. } => &code::NO_SUCH_ENTITY,
            AdministrationError::Refused(Refusal::Exists, _) => &code::ENTITY_ALREADY_EXISTS,
            AdministrationError::Refused(Refusal::InUse, _) => &code::DELETE_CONFLICT,
            AdministrationError::Refused(Refusal::Limit | Refusal::TooManyBuckets, _) => &code::LIMIT_EXCEEDED,
            AdministrationError::Refused(Refusal::MalformedPolicy, _) => &code::MALFORMED_POLICY_DOCUMENT,
            AdministrationError::Refused(Refusal::Invalid, _) => &code::VALIDATION_ERROR,
            AdministrationError::Refused(Refusal::TooFast, _) => &code::THROTTLING,
            AdministrationError::Refused(Refusal::Concurrent, _) => &code::CONCURRENT_MODIFICATION,
            AdministrationError::Refused(Refusal::Unavailable | Refusal::OutcomeUnknown, _) => &code::SERVICE_UNAVAILABLE,
            AdministrationError::Refused(Refusal::Forbidden, _) => &code::ACCESS_DENIED,
            AdministrationError::Secret(_) => return Self::new(&code::INTERNAL_ERROR).detail(error.to_string()),
        };
        Self::with_message(code, error.to_string())
    }
}

/// Authorizes and executes a request that `key` has signed.
pub(crate) async fn run(incoming: &mut Incoming<'_>, key: &AccessKey, form: &Query<'_>) -> S3Result<S3Response> {
    let mut remaining = Remaining::new(incoming.request.query, form)?;
    let action = remaining.action(VERSION)?;
    let revoked = revoked_key(action, &remaining);
    let now = incoming.shared.clock.wall_time();
    let entities = incoming.shared.store.credentials().entities(key.tenant);
    let mut call = Call { entities, key, parameters: Parameters::new(action, remaining), now };
    let logged = call.parameters.logged();
    let is_change = !action.starts_with("Get") && !action.starts_with("List");
    let permit = incoming.permit;
    let outcome = async {
        match incoming.admit(key).await {
            // A request that revokes a working key is exempt from the rate limit. The holder of a leaked key could otherwise keep
            // it alive by using up the limit.
            Err(error) if *error.code() == code::THROTTLING && is_working(&*incoming.shared.store, key, revoked).await? => {}
            admitted => admitted?,
        }
        authorize(incoming, &call, action)?;
        let author = incoming.permit.author_or_init(|party| {
            let submitter = Submitter::new(party, incoming.shared.config.limits.request_wait_max, None);
            Author::client("IAM", incoming.info.key.clone(), submitter, incoming.shared.metering.clone())
        });
        call.execute(author, action).await
    };
    let outcome = permit.counting_work(std::pin::pin!(outcome)).await;
    if is_change {
        let request_id = incoming.request_id.as_str();
        let caller = key.signing_id();
        let from = incoming.info.client.address;
        let from = from.map(tracing::field::display);
        let tenant_id = key.tenant.0;
        match &outcome {
            Ok(Content { created_key: access_key_id, .. }) => {
                tracing::info!(target: AUDIT_LOG, request_id, from, caller, tenant_id, action, parameters = logged, access_key_id, "IAM: done");
            }
            Err(error) => {
                let error = error.message();
                tracing::warn!(target: AUDIT_LOG, request_id, from, caller, tenant_id, action, error, "IAM: not done");
            }
        }
    }
    Ok(crate::sts::result(NAMESPACE, action, incoming.request_id, outcome?.write))
}

/// The ID of the key that a request deletes or disables.
fn revoked_key<'a>(action: &str, parameters: &Remaining<'a>) -> Option<&'a str> {
    let revokes = action == "DeleteAccessKey" || (action == "UpdateAccessKey" && parameters.0.get("Status") == Some(&"Inactive"));
    if revokes { parameters.0.get("AccessKeyId").copied() } else { None }
}

/// Whether the key with this ID still works, and belongs to a user in the caller's tenant.
async fn is_working(store: &dyn ObjectStore, caller: &AccessKey, id: Option<&str>) -> S3Result<bool> {
    let Some(id) = id else { return Ok(false) };
    Ok(store.access_key(id).await?.is_some_and(|key| key.tenant == caller.tenant && key.user.is_some()))
}

/// Decides whether the key may call this action (A6). The handlers then confine a user's key to its own user.
fn authorize(incoming: &Incoming<'_>, call: &Call<'_>, action: &str) -> S3Result<()> {
    let key = call.key;
    let denied =
        |why: &str| Err(S3Error::with_message(&code::ACCESS_DENIED, format!("Not authorized to perform iam:{action}. {why}")));
    if key.session.is_some() {
        return denied("Temporary credentials cannot call the IAM API.");
    }
    if key.user.is_none() {
        let is_manager = key.manages_users || key.grants.iter().any(|grant| grant.scope == GrantScope::Store);
        return if is_manager { Ok(()) } else { denied("Use a root key, or one from `cairn admin key create --manage-users`.") };
    }
    let Some(own) = OwnKeyAction::parse(action) else { return denied("A user can manage only their own access keys.") };
    if key.expires.is_some() || key.scope.is_restricted() {
        return denied("A key with a scope or an expiry cannot call the IAM API.");
    }
    let client = incoming.info.client;
    let headers = incoming.request.headers;
    let header = |name: &str| Some((name.to_owned(), String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned()));
    let context = PlainContext {
        source_ip: client.source_ip(),
        is_secure: client.is_secure,
        now_ms: call.now.0,
        headers: ["referer", "user-agent"].into_iter().filter_map(header).collect(),
        parameters: vec![(Parameter::Region, incoming.shared.config.region.clone())],
        request_tags: Vec::new(),
    };
    match decide_own_keys(&key_facts(key, None), own, &context) {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(reason @ Reason::TooCostly) => denied(&format!("The reason is that {reason}.")),
        _ if client.is_forwarded_for_unknown => denied(
            "The user's policies do not allow it. If they test aws:SourceIp, the gateway needs this request's proxy in --trusted-proxy.",
        ),
        _ => denied("The user's policies do not allow it."),
    }
}

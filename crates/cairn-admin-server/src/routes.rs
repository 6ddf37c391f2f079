//! Which request of the API is which, and the log of what was changed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::SERVER;
use http::{HeaderValue, Method, Request, StatusCode};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::caller::Caller;
use super::connections::{self, Answer};
use super::error::{ApiError, ApiResult};
use super::handlers::keys::KeyFilter;
use super::handlers::{audit, buckets, clusters, directory, keys, migration, trash, zones};
use super::operations::{self, Name, Operation, Parameter};
use super::{Admin, Open, openapi};
use cairn_admin_api::{
    AdoptTenant, Empty, ExpireKey, FailureCode, GiveUpVolumes, LIST_LIMIT_MAX, NewAccount, NewAudit, NewBucket, NewKey,
    NewMigration, NewTenant, ObjectLock, Quota, ReplaceZone, RestoreBucket, RestoredCatalog, ReviewedCatalog, SetVersioning,
    TenantQuota,
};

/// How long anything may take. What has not ended by then goes on, and its outcome is logged.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Answers a request of somebody who may administer.
pub async fn answer(admin: &Arc<Admin>, caller: Caller, request: Request<Incoming>) -> Answer {
    let outcome = match tokio::time::timeout(ANSWER_TIMEOUT, handle(admin, caller, request)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(ApiError::new(
            FailureCode::OutcomeUnknown,
            format!("no answer within {} s; a change may still be made", ANSWER_TIMEOUT.as_secs()),
        )),
    };
    let mut answer = outcome.unwrap_or_else(|error| connections::json(error.status(), &error.failure()));
    // So that a client of another version can say so.
    answer.headers_mut().insert(SERVER, HeaderValue::from_static(concat!("cairn/", env!("CARGO_PKG_VERSION"))));
    answer
}

async fn handle(admin: &Arc<Admin>, caller: Caller, request: Request<Incoming>) -> ApiResult<Answer> {
    let (parts, body) = request.into_parts();
    let segments = segments(parts.uri.path())?;
    let query = Query::parse(parts.uri.query().unwrap_or_default())?;
    let (operation, captured) = operations::find(&parts.method, &segments)?;
    query.allow(operation.query)?;
    if operation.method == Method::GET {
        return read(admin, operation, &captured, &query).await;
    }
    let body = if operation.request.is_some() { connections::read_body(body).await? } else { Bytes::new() };
    let change = Change::of(operation, &captured, &query, &body)?;
    if matches!(change, Change::StartMigration(_)) && caller.uid().is_none() {
        let words = "a move reads a file of the machine where the service runs: start it there, over the administration socket";
        return Err(ApiError::new(FailureCode::Forbidden, words));
    }
    run(admin, caller, change).await
}

async fn read(admin: &Arc<Admin>, operation: &Operation, captured: &[&str], query: &Query) -> ApiResult<Answer> {
    let (tenant, after) = (query.get("tenant"), query.get("after"));
    Ok(match (operation.name, captured) {
        (Name::GetOpenapi, _) => ok(&openapi::document()),
        (Name::GetZones, _) => ok(&zones::status(admin).await?),
        (Name::GetCatalog, _) => ok(&clusters::catalog(admin.open()?).await?),
        (Name::GetAudit, _) => ok(&audit::get(admin, admin.open()?)?),
        (Name::GetMigration, _) => ok(&migration::get(admin)?),
        (Name::ListTenants, _) => ok(&directory::list_tenants(&admin.open()?.store, after, query.limit()?).await?),
        (Name::GetTenant, [name]) => ok(&directory::get_tenant(&admin.open()?.store, name).await?),
        (Name::ListAccounts, _) => ok(&directory::list_accounts(&admin.open()?.store, tenant, after, query.limit()?).await?),
        (Name::ListKeys, _) => {
            let (account, bucket, description) = (query.get("account"), query.get("bucket"), query.get("description"));
            let filter = KeyFilter { tenant, account, bucket, description };
            ok(&keys::list(admin.open()?, &filter, after, query.limit()?).await?)
        }
        (Name::ListBuckets, _) => ok(&buckets::list(admin.open()?, tenant, after, query.limit()?).await?),
        (Name::GetBucket, [name]) => ok(&buckets::get(admin.open()?, tenant, name).await?),
        (Name::ListTrash, _) => ok(&trash::list(admin.open()?, after, query.limit()?).await?),
        _ => return Err(not_routed(operation)),
    })
}

fn ok(value: &impl Serialize) -> Answer {
    connections::json(StatusCode::OK, value)
}

/// An operation that stands in the table and is done nowhere: a bug, which a test looks for.
fn not_routed(operation: &Operation) -> ApiError {
    ApiError::new(FailureCode::Internal, format!("{} is not done anywhere", operation.id))
}

/// A request that changes something.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    ReplaceZone(String, ReplaceZone),
    GiveUpVolumes(String, GiveUpVolumes),
    NoteRestored(RestoredCatalog),
    NoteReviewed(ReviewedCatalog),
    StartAudit(NewAudit),
    StopAudit,
    StartMigration(NewMigration),
    FinishMigration,
    StopMigration,
    CreateTenant(NewTenant),
    AdoptTenant(String, AdoptTenant),
    LimitTenant(String, TenantQuota),
    DeleteTenant(String),
    CreateAccount(NewAccount),
    DeleteAccount(String),
    CreateKey(NewKey),
    ExpireKey(String, ExpireKey),
    RevokeKey(String),
    CreateBucket(NewBucket),
    SetVersioning(Named, SetVersioning),
    SetQuota(Named, Quota),
    SetObjectLock(Named, ObjectLock),
    DeleteBucket(Named),
    TrashBucket(Named),
    RestoreBucket(String, RestoreBucket),
}

/// A bucket by its name, and that of its tenant where it is given.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Named {
    pub tenant: Option<String>,
    pub name: String,
    /// When it was made, where another one that has its name by now is not meant.
    pub created: Option<String>,
}

impl Change {
    pub(super) fn of(operation: &Operation, captured: &[&str], query: &Query, body: &Bytes) -> ApiResult<Self> {
        let given = |name: &str| query.get(name).map(str::to_owned);
        let named = |name: &str| Named { tenant: given("tenant"), name: name.to_owned(), created: given("created") };
        match (operation.name, captured) {
            (Name::ReplaceZone, [name]) => Ok(Self::ReplaceZone((*name).to_owned(), document(body)?)),
            (Name::GiveUpVolumes, [name]) => Ok(Self::GiveUpVolumes((*name).to_owned(), document(body)?)),
            (Name::NoteRestored, _) => Ok(Self::NoteRestored(document(body)?)),
            (Name::NoteReviewed, _) => Ok(Self::NoteReviewed(document(body)?)),
            (Name::StartAudit, _) => Ok(Self::StartAudit(document(body)?)),
            (Name::StopAudit, _) => Ok(Self::StopAudit),
            (Name::StartMigration, _) => Ok(Self::StartMigration(document(body)?)),
            (Name::FinishMigration, _) => document(body).map(|Empty {}| Self::FinishMigration),
            (Name::StopMigration, _) => Ok(Self::StopMigration),
            (Name::CreateTenant, _) => Ok(Self::CreateTenant(document(body)?)),
            (Name::AdoptTenant, [name]) => Ok(Self::AdoptTenant((*name).to_owned(), document(body)?)),
            (Name::LimitTenant, [name]) => Ok(Self::LimitTenant((*name).to_owned(), document(body)?)),
            (Name::DeleteTenant, [name]) => Ok(Self::DeleteTenant((*name).to_owned())),
            (Name::CreateAccount, _) => Ok(Self::CreateAccount(document(body)?)),
            (Name::DeleteAccount, [id]) => Ok(Self::DeleteAccount((*id).to_owned())),
            (Name::CreateKey, _) => Ok(Self::CreateKey(document(body)?)),
            (Name::ExpireKey, [id]) => Ok(Self::ExpireKey((*id).to_owned(), document(body)?)),
            (Name::RevokeKey, [id]) => Ok(Self::RevokeKey((*id).to_owned())),
            (Name::CreateBucket, _) => Ok(Self::CreateBucket(document(body)?)),
            (Name::SetVersioning, [name]) => Ok(Self::SetVersioning(named(name), document(body)?)),
            (Name::SetQuota, [name]) => Ok(Self::SetQuota(named(name), document(body)?)),
            (Name::SetObjectLock, [name]) => Ok(Self::SetObjectLock(named(name), document(body)?)),
            (Name::DeleteBucket, [name]) => Ok(Self::DeleteBucket(named(name))),
            (Name::TrashBucket, [name]) => document(body).map(|Empty {}| Self::TrashBucket(named(name))),
            (Name::RestoreBucket, [id]) => Ok(Self::RestoreBucket((*id).to_owned(), document(body)?)),
            _ => Err(not_routed(operation)),
        }
    }

    fn action(&self) -> &'static str {
        match self {
            Self::ReplaceZone(..) => "replace a zone",
            Self::GiveUpVolumes(..) => "give up volumes",
            Self::NoteRestored(_) => "note that the catalog was restored",
            Self::NoteReviewed(_) => "note that the catalog was looked at",
            Self::StartAudit(_) => "start an audit",
            Self::StopAudit => "stop an audit",
            Self::StartMigration(_) => "start to move the store",
            Self::FinishMigration => "finish moving the store",
            Self::StopMigration => "stop moving the store",
            Self::CreateTenant(_) => "create a tenant",
            Self::AdoptTenant(..) => "give a tenant to another identity",
            Self::LimitTenant(..) => "set a tenant's quota",
            Self::DeleteTenant(_) => "delete a tenant",
            Self::CreateAccount(_) => "create an account",
            Self::DeleteAccount(_) => "delete an account",
            Self::CreateKey(NewKey { credentials: None, .. }) => "create a key",
            Self::CreateKey(_) => "import a key",
            Self::ExpireKey(..) => "have a key end",
            Self::RevokeKey(_) => "revoke a key",
            Self::CreateBucket(_) => "create a bucket",
            Self::SetVersioning(..) => "set a bucket's versioning",
            Self::SetQuota(..) => "set a bucket's quota",
            Self::SetObjectLock(..) => "set a bucket's Object Lock",
            Self::DeleteBucket(_) => "delete a bucket",
            Self::TrashBucket(_) => "put a bucket into the trash",
            Self::RestoreBucket(..) => "take a bucket out of the trash",
        }
    }

    async fn make(self, admin: &Admin, open: &Open) -> ApiResult<Answer> {
        Ok(match self {
            Self::ReplaceZone(name, request) => ok(&clusters::replace(admin, open, &name, request).await?),
            Self::GiveUpVolumes(name, request) => ok(&clusters::give_up(admin, open, &name, request).await?),
            Self::NoteRestored(request) => ok(&clusters::restored(open, request).await?),
            Self::NoteReviewed(request) => ok(&clusters::reviewed(open, request).await?),
            Self::StartAudit(request) => ok(&audit::start(admin, open, &request)?),
            Self::StopAudit => ok(&audit::stop(admin, open)?),
            Self::StartMigration(request) => ok(&migration::start(admin, open, request)?),
            Self::FinishMigration => ok(&migration::finish(admin)?),
            Self::StopMigration => ok(&migration::stop(admin)?),
            Self::CreateTenant(request) => ok(&directory::create_tenant(&open.store, request).await?),
            Self::AdoptTenant(name, request) => ok(&directory::adopt_tenant(&open.store, &name, request).await?),
            Self::LimitTenant(name, request) => ok(&directory::limit_tenant(&open.store, &name, request).await?),
            Self::DeleteTenant(name) => ok(&directory::delete_tenant(&open.store, &name).await?),
            Self::CreateAccount(request) => ok(&directory::create_account(&open.store, request).await?),
            Self::DeleteAccount(id) => ok(&directory::delete_account(&open.store, &id).await?),
            Self::CreateKey(request) => {
                let created = keys::create(open, request).await?;
                tracing::info!(access_key_id = ?created.key.access_key_id, "administration: the key was made");
                ok(&created)
            }
            Self::ExpireKey(id, request) => ok(&keys::expire(open, &id, request).await?),
            Self::RevokeKey(id) => ok(&keys::revoke(open, &id).await?),
            Self::CreateBucket(request) => ok(&buckets::create(open, request).await?),
            Self::SetVersioning(Named { tenant, name, .. }, request) => {
                ok(&buckets::set_versioning(open, tenant.as_deref(), &name, request).await?)
            }
            Self::SetQuota(Named { tenant, name, .. }, request) => {
                ok(&buckets::set_quota(open, tenant.as_deref(), &name, request).await?)
            }
            Self::SetObjectLock(Named { tenant, name, .. }, request) => {
                ok(&buckets::set_object_lock(open, tenant.as_deref(), &name, request).await?)
            }
            Self::DeleteBucket(named) => ok(&buckets::delete(open, &named).await?),
            Self::TrashBucket(named) => ok(&trash::put(open, &named).await?),
            Self::RestoreBucket(id, request) => ok(&trash::restore(open, &id, &request).await?),
        })
    }
}

/// Makes a change, after those before it, to its end: also when whoever asked is gone.
async fn run(admin: &Arc<Admin>, caller: Caller, change: Change) -> ApiResult<Answer> {
    let admin = admin.clone();
    let running = tokio::spawn(async move {
        let open = admin.open()?;
        let one_at_a_time = admin.changing.lock().await;
        let (action, asked) = (change.action(), format!("{change:?}"));
        let removes_a_bucket = matches!(change, Change::DeleteBucket(_) | Change::TrashBucket(_));
        let (uid, pid, from, token, certificate) =
            (caller.uid(), caller.pid(), caller.from(), caller.token(), caller.certificate());
        let outcome = change.make(&admin, open).await;
        drop(one_at_a_time);
        // What was asked is shown as Rust shows it: a name cannot begin a line of its own, and secrets do not show themselves.
        match &outcome {
            Ok(_) => tracing::info!(uid, pid, from, token, certificate, action, asked, "administration: done"),
            Err(error) => {
                tracing::warn!(uid, pid, from, token, certificate, action, asked, %error, "administration: not done");
            }
        }
        if removes_a_bucket {
            open.front.until_deletions_are_known().await;
        }
        outcome
    });
    running
        .await
        .unwrap_or_else(|_| Err(ApiError::new(FailureCode::Internal, "the change ended early; look whether it was made")))
}

/// The body as a document. The error is for the caller alone: it may quote the body.
fn document<T: DeserializeOwned>(body: &Bytes) -> ApiResult<T> {
    serde_json::from_slice(body).map_err(|error| ApiError::invalid(format!("the request's body does not fit: {error}")))
}

/// The parts of a path, decoded.
pub(super) fn segments(path: &str) -> ApiResult<Vec<String>> {
    path.split('/').skip(1).map(decode).collect()
}

fn decode(text: &str) -> ApiResult<String> {
    let invalid = || ApiError::invalid("the path or query is not encoded well");
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let ([high, low], tail) = tail.split_first_chunk::<2>().ok_or_else(invalid)?;
        let digit = |byte: u8| char::from(byte).to_digit(16).ok_or_else(invalid);
        bytes.push(u8::try_from(digit(*high)? * 16 + digit(*low)?).map_err(|_| invalid())?);
        rest = tail;
    }
    String::from_utf8(bytes).map_err(|_| invalid())
}

/// The query's parameters.
#[derive(Debug, Default)]
pub(super) struct Query(pub(super) Vec<(String, String)>);

impl Query {
    pub(super) fn parse(text: &str) -> ApiResult<Self> {
        let parameters = text.split('&').filter(|parameter| !parameter.is_empty());
        let decoded = parameters.map(|parameter| {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            Ok((decode(name)?, decode(value)?))
        });
        let decoded: Vec<(String, String)> = decoded.collect::<ApiResult<_>>()?;
        // Of two restrictions, one would be passed over.
        let is_again = |(at, (name, _)): (usize, &(String, String))| decoded.iter().take(at).any(|(before, _)| before == name);
        match decoded.iter().enumerate().find(|(at, parameter)| is_again((*at, parameter))) {
            Some((_, (name, _))) => Err(ApiError::invalid(format!("the parameter {name:?} is given twice"))),
            None => Ok(Self(decoded)),
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// A parameter that is not understood might have been a restriction.
    fn allow(&self, parameters: &[&Parameter]) -> ApiResult<()> {
        match self.0.iter().find(|(name, _)| parameters.iter().all(|parameter| parameter.name != name)) {
            Some((name, _)) => Err(ApiError::invalid(format!("this path has no parameter {name:?}"))),
            None => Ok(()),
        }
    }

    pub(super) fn limit(&self) -> ApiResult<u32> {
        let Some(text) = self.get("limit") else { return Ok(LIST_LIMIT_MAX) };
        let limit = text.parse().ok().filter(|limit| (1..=LIST_LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| ApiError::invalid(format!("limit is a number from 1 to {LIST_LIMIT_MAX}, got {text:?}")))
    }
}

#[cfg(test)]
mod tests;

//! The record of a request.
//!
//! It holds no secret, signature or token (invariant 7). Its text is what the client sent, so each view must escape it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::NullVersion;
use cairn_types::{AccountId, TenantId, VersionId, WallTime};

use super::waits::Waits;
use crate::model::{AccessKey, Bucket, Deleted};

/// A request of a client, or a batch of deletions that the store has made by itself.
#[derive(Debug, Clone, Default)]
pub struct RequestRecord {
    /// Who or what made the request.
    pub origin: Origin,
    /// When the request began.
    pub time: WallTime,
    /// The operation's label in the metrics. For another origin than a client, it is the origin's name.
    pub operation: &'static str,
    /// The only tenant that may see the record: the bucket's, or without a bucket the access key's. Only store administrators
    /// may see a record that has none.
    pub tenant: Option<TenantId>,
    /// The bucket that the request addresses, if it exists, even if the request was denied. It has the settings from before the
    /// request. It is `None` if the gateway did not admit the request, or if the access key, and hence the tenant, is unknown.
    pub bucket: Option<Arc<Bucket>>,
    /// The bucket's name or alias as the client sent it, even if it is invalid.
    pub bucket_name: Option<String>,
    /// The object key.
    pub key: Option<String>,
    /// The version that the request read, wrote or named.
    pub version_id: Option<VersionId>,
    /// The size of the whole object or part that the request read or uploaded.
    pub object_size: Option<u64>,
    /// What a copy reads, if that bucket exists. It may belong to another tenant, so only the source bucket's logs show it.
    pub source: Option<CopySource>,
    /// Each key that the request tried to delete.
    pub deletions: Vec<Deletion>,
    /// The access key. Use [`RequestRecord::caller_for_tenant`] for anything that a tenant can read.
    pub caller: Option<Caller>,
    /// The administrator who ordered a rewind through the admin API, as the audit log names them.
    pub administrator: Option<String>,
    /// The client's address, as `aws:SourceIp` has it.
    pub client: Option<IpAddr>,
    /// The HTTP request and its response, if there were any.
    pub exchange: Option<Exchange>,
}

/// The source of a copy.
#[derive(Debug, Clone)]
pub struct CopySource {
    /// Its bucket.
    pub bucket: Arc<Bucket>,
    /// Its key.
    pub key: String,
    /// The version that the request named.
    pub version_id: Option<VersionId>,
    /// Whether the request's access key belongs to that bucket's tenant.
    pub is_of_caller: bool,
}

/// Who or what made a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    /// An S3 client, or the console.
    #[default]
    Client,
    /// A lifecycle rule.
    Lifecycle,
    /// A rewind. In the console, each of its steps is an S3 request.
    Rewind,
}

impl Origin {
    /// Its name in logs and traces.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Client => "Client",
            Self::Lifecycle => "Lifecycle",
            Self::Rewind => "Rewind",
        }
    }
}

/// The access key of a request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The key's ID. For verified temporary credentials it is their parent's.
    pub access_key_id: String,
    /// Whether the key is known to belong to the record's tenant.
    pub is_of_tenant: bool,
    /// `None` if the signature was not verified, so that any client may have claimed the ID.
    pub identity: Option<Identity>,
}

/// Whose key has signed a request.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The name of the key's tenant.
    pub tenant_name: String,
    /// The account that the key acts for.
    pub account: AccountId,
    /// The account's display name.
    pub account_name: String,
    /// The name of the key's user.
    pub user: Option<String>,
    /// The name of the role.
    pub role: Option<String>,
    /// The session name of temporary credentials.
    pub session: Option<String>,
    /// The access key ID of temporary credentials.
    pub temporary_id: Option<String>,
}

impl Caller {
    /// The caller whose signature was verified with `key`, in a record of `tenant`.
    #[must_use]
    pub fn verified(key: &AccessKey, tenant: Option<TenantId>) -> Self {
        let identity = Identity {
            tenant_name: key.tenant_name.clone().into(),
            account: key.account,
            account_name: key.account_name.clone().into(),
            user: key.user.as_ref().map(|user| user.name.clone()),
            role: key.role.as_ref().map(|role| role.name.as_str().to_owned()),
            session: key.session.as_ref().map(|session| session.name.clone()),
            temporary_id: key.temporary_id.as_deref().map(str::to_owned),
        };
        Self {
            access_key_id: key.access_key_id.clone().into(),
            is_of_tenant: tenant == Some(key.tenant),
            identity: Some(identity),
        }
    }
}

/// One key of a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// The object key.
    pub key: String,
    /// The version that was to be deleted permanently. Without one, the bucket's versioning state decides.
    pub version_id: Option<VersionId>,
    /// What became of it.
    pub outcome: DeletionOutcome,
}

impl Deletion {
    pub(crate) fn done(self, deleted: &Deleted) -> Self {
        Self { outcome: DeletionOutcome::Done(deleted.clone()), ..self }
    }

    /// The name of its outcome in logs and traces.
    #[must_use]
    pub fn result(&self) -> &'static str {
        match &self.outcome {
            DeletionOutcome::Done(Deleted { changed: false, .. }) => "not-found",
            DeletionOutcome::Done(deleted) if deleted.null_version == NullVersion::Replaced => "deleted",
            DeletionOutcome::Done(Deleted { is_delete_marker: true, .. }) if self.version_id.is_none() => "marker-added",
            DeletionOutcome::Done(Deleted { is_delete_marker: true, .. }) => "marker-removed",
            DeletionOutcome::Done(_) => "deleted",
            DeletionOutcome::Failed(_) => "failed",
            DeletionOutcome::Unknown => "unknown",
        }
    }
}

/// What became of one key of a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeletionOutcome {
    /// The commit succeeded. It may have found nothing to delete.
    Done(Deleted),
    /// Nothing was deleted, with this S3 error code.
    Failed(&'static str),
    /// The commit may have succeeded: the client disconnected, or the catalog did not respond.
    Unknown,
}

/// An HTTP request and its response.
#[derive(Debug, Clone, Default)]
pub struct Exchange {
    /// The response's `x-amz-request-id`.
    pub request_id: String,
    /// The response's `x-amz-id-2`.
    pub host_id: String,
    /// The other end of the connection, which may be a proxy.
    pub peer: Option<SocketAddr>,
    /// The HTTP method.
    pub method: String,
    /// The path and the query, still percent-encoded. A parameter that could be a credential has the value `REDACTED`.
    pub target: String,
    /// Such as `HTTP/1.1`.
    pub protocol: &'static str,
    /// The host that the client addressed.
    pub host: Option<String>,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
    /// The `Referer` header, without its query.
    pub referer: Option<String>,
    /// Such as `1.3`.
    pub tls_version: Option<&'static str>,
    /// The TLS cipher suite, as OpenSSL names it.
    pub cipher_suite: Option<&'static str>,
    /// Whether the request succeeded only because an ACL allowed it.
    pub is_allowed_by_acl: bool,
    /// The time from the last byte of the request to the start of the response.
    pub turnaround: Duration,
    /// How the headers or the query are signed.
    pub signature: Option<Signature>,
    /// The request's headers, if a view wanted them. A value that could be a credential is `REDACTED`.
    pub headers: Vec<(String, String)>,
    /// The HTTP status, or 499 if the client disconnected before the response.
    pub status: u16,
    /// Why the request failed.
    pub failure: Option<Failure>,
    /// Whether the request counts in its bucket's usage history (M2).
    pub is_billed: bool,
    /// The bytes of the request body, before decoding.
    pub received: u64,
    /// The bytes of the response body.
    pub sent: u64,
    /// The time from the end of the request headers to the start of the response.
    pub response_after: Duration,
    /// The time from the end of the request headers to the end of the response.
    pub duration: Duration,
    /// What the request waited for in that time.
    pub waits: Waits,
    /// How the response ended.
    pub ending: Ending,
}

/// How a request is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signature {
    /// 2 or 4.
    pub version: u8,
    /// Whether it is in the query, and not in a header.
    pub is_presigned: bool,
}

/// Why a request failed.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The S3 error code.
    pub code: &'static str,
    /// The cause, for administrators. The client may not have been told.
    pub reason: String,
    /// Whether the reason can name a server or concern another tenant, so that only store administrators may see it.
    pub is_confidential: bool,
}

/// How a response ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Ending {
    /// The gateway sent all of it.
    #[default]
    Answered,
    /// Its body is incomplete.
    BrokenOff,
    /// The client disconnected before the response started.
    Abandoned,
}

impl Ending {
    /// Its name in logs and traces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::BrokenOff => "broken off",
            Self::Abandoned => "abandoned",
        }
    }
}

impl RequestRecord {
    /// The record of deletions that a lifecycle rule or a rewind has made.
    #[must_use]
    pub fn of_store(origin: Origin, time: WallTime, bucket: Arc<Bucket>, deletions: Vec<Deletion>) -> Self {
        let operation = origin.name();
        let tenant = Some(bucket.tenant);
        let bucket_name = Some(bucket.name.to_string());
        Self { origin, time, operation, tenant, bucket: Some(bucket), bucket_name, deletions, ..Self::default() }
    }

    /// The caller as the record's tenant may see them. The key of another tenant is anonymous there (A2).
    #[must_use]
    pub fn caller_for_tenant(&self) -> Option<&Caller> {
        self.caller.as_ref().filter(|caller| caller.is_of_tenant)
    }
}

//! Who makes a change: an S3 client, an administrator or a named job (ADR 84).
//!
//! The author decides whether the tenant's limits and suspension apply (M4, M5), how a commit queues (M8), and whom the bucket
//! history and the events name (H2). It has no default, so a change without one does not compile.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use cairn_catalog::{Catalog, Commits, Submitter};
use cairn_types::records::Caller;
use cairn_types::{BucketName, TenantId};
use parking_lot::Mutex;

use crate::api::AccessKey;
use crate::metering::Metering;
use crate::requests::Origin;

/// The caller name of every store administrator. A tenant must not see such a caller's other fields, such as the address.
pub const STORE_ADMINISTRATOR: &str = "store administrator";
pub(crate) const ANONYMOUS: &str = "anonymous";

/// The author of one operation's changes. A clone stands for the same operation, and can move to another task.
#[derive(Clone)]
pub struct Author {
    operation: &'static str,
    who: Who,
    /// `None` if the author is exempt from the limits and the suspensions of tenants.
    metering: Option<Arc<Metering>>,
    /// Set by [`Self::as_step`].
    is_step: bool,
}

#[derive(Clone)]
enum Who {
    Job(&'static str),
    Request(Arc<Request>),
}

struct Request {
    sender: Sender,
    /// The bucket and the subject of the last recorded change. An operation can need several commits for one entry.
    changed: Mutex<Option<(BucketName, String)>>,
}

enum Sender {
    Client { key: Option<Arc<AccessKey>>, submitter: Submitter },
    Administrator(Caller),
}

impl Author {
    /// Copies a bucket from another service.
    pub const IMPORT: &Self = &Self::job("Import", "import");
    /// Applies lifecycle rules.
    pub const LIFECYCLE: &Self = &Self::job(Origin::Lifecycle.name(), "lifecycle rule");
    /// Writes server access logs.
    pub const LOG_DELIVERY: &Self = &Self::job("LogDelivery", "log delivery");
    /// Records what a replica has received.
    pub const REPLICATION: &Self = &Self::job("Replication", "replication");
    /// Creates or updates what the store itself needs, such as its root key, its encryption key or a default account.
    pub const SETUP: &Self = &Self::job("Setup", "setup");
    /// Deletes a terminated tenant.
    pub const TERMINATION: &Self = &Self::job("Termination", "termination");
    /// Purges the buckets whose time in the trash has ended.
    pub const TRASH: &Self = &Self::job("Trash", "trash");

    /// Work that the store does on its own. It is exempt from limits, unless [`Self::within_limits`] follows.
    #[must_use]
    pub const fn job(operation: &'static str, name: &'static str) -> Self {
        Self { operation, who: Who::Job(name), metering: None, is_step: false }
    }

    /// The client of an S3 or IAM request. `metering` is `None` only in a service that has no limits at all.
    #[must_use]
    pub fn client(
        operation: &'static str,
        key: Option<Arc<AccessKey>>,
        submitter: Submitter,
        metering: Option<Arc<Metering>>,
    ) -> Self {
        Self::of_request(operation, Sender::Client { key, submitter }, metering)
    }

    /// A caller of the admin API, with their name in the audit log. `confined_by` is `None` for a store administrator.
    #[must_use]
    pub fn administrator(
        operation: &'static str,
        confined_by: Option<Arc<Metering>>,
        name: String,
        address: Option<IpAddr>,
    ) -> Self {
        let caller = Caller {
            name: if confined_by.is_some() { "tenant administrator" } else { STORE_ADMINISTRATOR }.to_owned(),
            access_key_id: None,
            session: Some(name),
            address: address.map(|address| address.to_string()),
        };
        Self::of_request(operation, Sender::Administrator(caller), confined_by)
    }

    fn of_request(operation: &'static str, sender: Sender, metering: Option<Arc<Metering>>) -> Self {
        Self { operation, who: Who::Request(Arc::new(Request { sender, changed: Mutex::default() })), metering, is_step: false }
    }

    /// The same author, bound by the limits and the suspensions of tenants.
    #[must_use]
    pub fn within_limits(&self, metering: &Arc<Metering>) -> Self {
        Self { metering: Some(Arc::clone(metering)), ..self.clone() }
    }

    /// The same author, for a change of settings that only prepares or undoes another change. The history leaves it out.
    /// Deletions are always recorded.
    #[must_use]
    pub fn as_step(&self) -> Self {
        Self { is_step: true, ..self.clone() }
    }

    /// The submitter of a client's commits, which records what became of them. `None` for a job or an administrator.
    #[must_use]
    pub fn submitter(&self) -> Option<&Submitter> {
        match &self.request()?.sender {
            Sender::Client { submitter, .. } => Some(submitter),
            Sender::Administrator(_) => None,
        }
    }

    fn request(&self) -> Option<&Request> {
        match &self.who {
            Who::Job(_) => None,
            Who::Request(request) => Some(request),
        }
    }

    pub(crate) fn commits<'a>(&'a self, catalog: &'a Catalog) -> Commits<'a> {
        Commits::new(catalog, self.submitter())
    }

    /// `None` if the author is exempt from limits.
    pub(crate) fn metering(&self) -> Option<&Arc<Metering>> {
        self.metering.as_ref()
    }

    pub(crate) fn operation(&self) -> &'static str {
        self.operation
    }

    /// Empty unless the author is an S3 client.
    pub(crate) fn request_id(&self) -> &str {
        self.submitter().and_then(Submitter::requester).map_or("", |requester| &requester.request_id)
    }

    /// The tenant of a client's access key.
    pub(crate) fn tenant(&self) -> Option<TenantId> {
        match &self.request()?.sender {
            Sender::Client { key, .. } => key.as_ref().map(|key| key.tenant),
            Sender::Administrator(_) => None,
        }
    }

    /// The author as the history names it. It is built on demand, because most writes leave no entry.
    pub(crate) fn caller(&self) -> Caller {
        match &self.who {
            Who::Job(name) => Caller { name: (*name).to_owned(), ..Caller::default() },
            Who::Request(request) => match &request.sender {
                Sender::Client { key, submitter } => client_caller(key.as_deref(), submitter),
                Sender::Administrator(caller) => caller.clone(),
            },
        }
    }

    /// Whether a job of the store is the author.
    pub(crate) fn is_job(&self) -> bool {
        matches!(self.who, Who::Job(_))
    }

    /// Whether the history records this author's changes of settings.
    pub(crate) fn records_settings(&self) -> bool {
        !self.is_step
    }

    /// Notes a change of a bucket, and returns whether it differs from the operation's previous one.
    pub(crate) fn note_change(&self, bucket: &BucketName, subject: String) -> bool {
        let Some(request) = self.request() else { return true };
        let change = (bucket.clone(), subject);
        let previous = request.changed.lock().replace(change.clone());
        previous != Some(change)
    }
}

fn client_caller(key: Option<&AccessKey>, submitter: &Submitter) -> Caller {
    let name = key.map(|key| match (&key.role, &key.user) {
        (Some(role), _) => format!("role {}", role.name),
        (None, Some(user)) => format!("user {}", user.name),
        (None, None) => format!("account {}", key.account_name),
    });
    Caller {
        name: name.unwrap_or_else(|| ANONYMOUS.to_owned()),
        access_key_id: key.map(|key| key.access_key_id.to_string()),
        session: key.and_then(|key| Some(key.session.as_ref()?.name.clone())).filter(|name| !name.is_empty()),
        address: submitter.requester().and_then(|requester| requester.address.clone()),
    }
}

impl fmt::Debug for Author {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} by {}", self.operation, self.caller().name)
    }
}

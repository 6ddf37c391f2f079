//! Decides which lock a replica needs, reads the one that it has, and sets it (N5, N10).
//!
//! MinIO gives a bucket's default retention neither to a replica nor to a version with a legal hold, so the gateway sends it.

use std::time::Duration;

use cairn_admin_api::DestinationLocks;
use cairn_s3::operation::parse_lock_configuration;
use cairn_s3_wire::client::header;
use cairn_s3_wire::text::date;
use cairn_s3_wire::xml::{leaf, node};
use cairn_store::api::{DefaultRetention, LegalHold, LockConfiguration, ObjectHead, ObjectLock, Retention, RetentionMode};
use cairn_types::WallTime;
use http::{HeaderMap, Method, StatusCode};

use super::Replication;
use super::compare::{Replica, Stored};
use super::destination::{Destination, refused};
use super::headers::{LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL, is_in_force, retention_of};
use crate::imports::source::Software;
use crate::{RemoteError, RemoteResult};

/// A default retention counts from the start of the upload, by the gateway's clock. The replica's date can be this much later.
const UPLOAD_TIME_MAX: Duration = Duration::from_hours(12);
/// A destination may store a date in whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// The later date with the stricter mode.
fn stronger(first: Option<Retention>, second: Option<Retention>) -> Option<Retention> {
    first.into_iter().chain(second).reduce(|first, second| {
        let mode = if first.mode == RetentionMode::Compliance { first.mode } else { second.mode };
        Retention { mode, until: first.until.max(second.until) }
    })
}

/// The retention that a replica needs. If the version's own retention outlasts the default, it applies unchanged. Giving it the
/// default's stricter mode as well would create a long lock that no one has asked for, and that no one could lift. In all other
/// cases, the result has the later date and the stricter mode.
fn combined(own: Option<Retention>, by_default: Option<Retention>) -> Option<Retention> {
    own.filter(|own| by_default.is_none_or(|default| own.until > default.until)).or_else(|| stronger(own, by_default))
}

fn counted_from(start: WallTime, DefaultRetention { mode, period }: DefaultRetention) -> Retention {
    Retention { mode, until: start.after(Duration::from_hours(24) * period.days()) }
}

/// The lock in the response to a HEAD request.
fn lock_of(replica: &HeaderMap) -> ObjectLock {
    let mode = header(replica, LOCK_MODE).and_then(RetentionMode::parse);
    let until = header(replica, LOCK_UNTIL).and_then(date::parse_iso8601).map(WallTime);
    let legal_hold = if header(replica, LEGAL_HOLD) == Some("ON") { LegalHold::On } else { LegalHold::Never };
    ObjectLock { retention: mode.zip(until).map(|(mode, until)| Retention { mode, until }), legal_hold }
}

fn is_weaker(found: Option<Retention>, wanted: Retention, tolerance: Duration) -> bool {
    found.is_none_or(|found| {
        found.until.after(tolerance) <= wanted.until || (wanted.mode == RetentionMode::Compliance && found.mode != wanted.mode)
    })
}

pub fn locks_view(configuration: Option<LockConfiguration>) -> DestinationLocks {
    let default = configuration.and_then(|configuration| configuration.default_retention);
    let (mode, days) = default.map(|default| (default.mode.name().to_owned(), default.period.days())).unzip();
    DestinationLocks { known: configuration.is_some(), mode, days }
}

/// The locks that a replica must have now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Required {
    own: Option<Retention>,
    by_default: Option<Retention>,
    has_hold: bool,
}

impl Required {
    /// `own` is the lock of the version, and `stored` the date of its replica.
    pub fn new(own: ObjectLock, default: Option<DefaultRetention>, stored: WallTime, now: WallTime) -> Self {
        let in_force = |retention: Option<Retention>| retention.filter(|retention| is_in_force(*retention, now));
        let by_default = in_force(default.map(|default| counted_from(stored, default)));
        Self { own: in_force(own.retention), by_default, has_hold: own.legal_hold == LegalHold::On }
    }

    pub fn is_none(self) -> bool {
        self == Self::default()
    }

    /// The single lock that meets all these requirements.
    pub fn lock(self) -> ObjectLock {
        let legal_hold = if self.has_hold { LegalHold::On } else { LegalHold::Never };
        ObjectLock { retention: combined(self.own, self.by_default), legal_hold }
    }

    /// What a replica with this lock lacks: the subresource, and a description.
    pub fn shortfall(self, found: ObjectLock) -> Option<(&'static str, String)> {
        let describe = |one: Retention| format!("{} until {}", one.mode.name(), date::iso8601_string(one.until.0));
        let lacks_own = self.own.is_some_and(|own| is_weaker(found.retention, own, ROUNDING));
        let lacks_default = self.by_default.is_some_and(|default| {
            // A retention that outlasts the default may have any mode. See `combined`.
            let outlasts_default = found.retention.is_some_and(|found| found.until > default.until.after(ROUNDING));
            !outlasts_default && is_weaker(found.retention, default, UPLOAD_TIME_MAX)
        });
        let lacks_retention = lacks_own || lacks_default;
        if lacks_retention && let Some(wanted) = self.lock().retention {
            let has = found.retention.map_or_else(|| "no retention".to_owned(), describe);
            return Some(("retention", format!("its replica has {has} instead of {}", describe(wanted))));
        }
        let lacks_hold = self.has_hold && found.legal_hold != LegalHold::On;
        lacks_hold.then(|| ("legal-hold", "its replica has no legal hold".to_owned()))
    }
}

/// What the destination shows of a replica's lock.
pub enum LockState {
    Locked,
    /// It needs none.
    Exempt,
    Unlocked(Box<Unlocked>),
    /// The remote's access key may not read the lock.
    Unknown,
    Missing,
    /// Replication has not written this version.
    Foreign,
}

/// A replica that lacks a lock.
pub struct Unlocked {
    pub required: ObjectLock,
    pub detail: String,
    pub headers: HeaderMap,
}

impl Destination {
    /// The bucket's default retention. `None` if the remote's access key may not read it.
    pub async fn lock_configuration(&self) -> RemoteResult<Option<LockConfiguration>> {
        let read = async || match self.bucket.document("object-lock").await? {
            Ok((_, document)) => Ok(parse_lock_configuration(&document).ok()),
            Err(refusal) if refusal.status == StatusCode::NOT_FOUND && refusal.code.contains("Lock") => {
                Ok(Some(LockConfiguration::default()))
            }
            Err(refusal) => match refused(refusal) {
                // Other services may answer like this for ever, because they have no Object Lock.
                error if error.is_transient() && matches!(self.software, Software::Minio | Software::Conformant) => Err(error),
                _ => Ok(None),
            },
        };
        // Report a failure as `Busy`, so that it does not count against the change that is being sent.
        let busy = |error| RemoteError::Busy(format!("cannot read the destination's default retention: {error}"));
        self.locks.get_or_init(read).await.clone().map_err(busy)
    }

    /// The default retention that applies to an object. MinIO keeps no versions of a folder object, and could not delete a locked
    /// one.
    pub async fn default_retention(&self, key: &str, length: u64) -> RemoteResult<Option<DefaultRetention>> {
        if self.software != Software::Conformant && key.ends_with('/') && length == 0 {
            return Ok(None);
        }
        Ok(self.lock_configuration().await?.and_then(|configuration| configuration.default_retention))
    }

    /// The retention in the request that creates a version's replica.
    pub async fn retention_for(&self, key: &str, head: &ObjectHead, now: WallTime) -> RemoteResult<Option<Retention>> {
        let own = retention_of(head, now);
        if own.is_none() && self.software == Software::Conformant {
            // The destination applies its default.
            return Ok(None);
        }
        let default = self.default_retention(key, head.length).await?;
        Ok(combined(own, default.map(|default| counted_from(now, default))))
    }

    /// Extends the retention of a replica that has these headers, and sets its legal hold. Returns `false` if only a new replica
    /// can have that retention.
    pub async fn set_lock(
        &self,
        key: &str,
        id: &str,
        headers: &HeaderMap,
        lock: ObjectLock,
        now: WallTime,
    ) -> RemoteResult<bool> {
        let found = lock_of(headers);
        let old = found.retention.filter(|retention| retention.until > now);
        // A shorter retention on the source must not shorten the retention of the replica.
        if lock.retention.is_some_and(|wanted| is_weaker(old, wanted, ROUNDING))
            && let Some(new) = stronger(old, lock.retention)
        {
            let body =
                node("Retention", [leaf("Mode", new.mode.name()), leaf("RetainUntilDate", date::iso8601_string(new.until.0))]);
            // Even a change to a stricter mode needs the permission to bypass governance retention, which the remote's access key
            // should not have.
            let bypasses = old.is_some_and(|old| old.mode != new.mode);
            match self.put_subresource(key, id, "retention", &body, bypasses).await {
                Err(RemoteError::Refused(_)) if bypasses => return Ok(false),
                sent => sent?,
            }
        }
        let status = match (lock.legal_hold, found.legal_hold == LegalHold::On) {
            (LegalHold::On, false) => "ON",
            (LegalHold::Off, true) => "OFF",
            _ => return Ok(true),
        };
        let body = node("LegalHold", [leaf("Status", status)]);
        self.put_subresource(key, id, "legal-hold", &body, false).await.map(|()| true)
    }

    /// Whether the remote's access key may read a replica's retention or legal hold. Without that permission, the response to a
    /// HEAD request silently omits the lock.
    async fn may_read(&self, key: &str, id: &str, subresource: &str) -> RemoteResult<bool> {
        let request = self.request(Method::GET, key).subresource(subresource).query("versionId", id);
        let _permit = self.remote.requests.acquire().await;
        Ok(!self.bucket.client.fetch(&request).await?.is_err_and(|refusal| refusal.status == StatusCode::FORBIDDEN))
    }
}

impl Replication {
    /// Reads a replica's lock, and compares it with the version's and with the destination's default retention.
    pub async fn lock_state(&self, destination: &Destination, replica: Replica<'_>, now: WallTime) -> RemoteResult<LockState> {
        let Replica { key, id, row, .. } = replica;
        let headers = match destination.head(key.as_str(), Some(id)).await {
            Ok(Some(headers)) => headers,
            Ok(None) => return Ok(LockState::Missing),
            Err(RemoteError::Refused(_)) => return Ok(LockState::Unknown),
            Err(error) => return Err(error),
        };
        if row.is_none() && header(&headers, "x-amz-replication-status") != Some("REPLICA") {
            return Ok(LockState::Foreign);
        }
        let stored = Stored::of(&headers);
        let found = lock_of(&headers);
        let default = destination.default_retention(key.as_str(), stored.length).await?;
        let require = |own| Required::new(own, default, stored.modified.unwrap_or(now), now);
        let own = row.and_then(|row| row.version()).map_or_default(|version| version.lock);
        let mut required = require(own);
        // A client may have released the version since its row was read.
        if let Some(row) = row
            && required.shortfall(found).is_some()
            && self.head(key, row.id).await?.is_none_or(|head| head.lock.unwrap_or_default() != own)
        {
            required = require(ObjectLock::default());
        }
        let Some((subresource, detail)) = required.shortfall(found) else {
            return Ok(if required.is_none() { LockState::Exempt } else { LockState::Locked });
        };
        if !destination.may_read(key.as_str(), id, subresource).await? {
            return Ok(LockState::Unknown);
        }
        // A preview must show what `set_lock` will set, which keeps the date or the mode of a stronger retention.
        let mut required = required.lock();
        required.retention = stronger(found.retention.filter(|retention| retention.until > now), required.retention);
        Ok(LockState::Unlocked(Box::new(Unlocked { required, detail, headers })))
    }
}

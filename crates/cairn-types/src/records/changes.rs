//! The queues of committed changes, and the configuration of event notifications (ADR 43).

use bytes::Bytes;

use super::LockConfiguration;
use crate::codec::{fields, numbered, record};
use crate::{AccountId, BucketId, BucketName, ETag, ObjectKey, TenantId, VersionId, WallTime};

/// Declares each event type with its stored number and its name in S3.
macro_rules! events {
    ($($number:literal => $variant:ident, $name:literal;)*) => {
        /// What a commit did to a key.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "each has its name in S3 beside it")]
        pub enum Event {
            $($variant = $number,)*
        }

        impl Event {
            const ALL: &[Self] = &[$(Self::$variant),*];

            /// The `eventName` of its notification.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        numbered!(Event, "an event type" { $($number => $variant),* });
    };
}

// The SQL function `log_change` knows the numbers of `Delete` and `DeleteMarker`.
events! {
    0 => Put, "ObjectCreated:Put";
    1 => Post, "ObjectCreated:Post";
    2 => Copy, "ObjectCreated:Copy";
    3 => CompleteUpload, "ObjectCreated:CompleteMultipartUpload";
    4 => Delete, "ObjectRemoved:Delete";
    5 => DeleteMarker, "ObjectRemoved:DeleteMarkerCreated";
    6 => PutTags, "ObjectTagging:Put";
    7 => DeleteTags, "ObjectTagging:Delete";
    8 => PutAcl, "ObjectAcl:Put";
    9 => PutRetention, "ObjectRetention:Put";
    10 => PutLegalHold, "ObjectLegalHold:Put";
    11 => Expire, "LifecycleExpiration:Delete";
    12 => ExpireMarker, "LifecycleExpiration:DeleteMarkerCreated";
    13 => Transition, "LifecycleTransition";
}

impl Event {
    /// The event's bit in a set of events, which is a bit mask.
    #[must_use]
    pub const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// The events that a name such as `s3:ObjectCreated:*` selects. The set is empty for an unknown name.
    #[must_use]
    pub fn selected_by(name: &str) -> u32 {
        let Some(name) = name.strip_prefix("s3:") else { return 0 };
        let group = name.strip_suffix('*').filter(|group| group.ends_with(':'));
        let is_selected = |event: &&Self| match group {
            Some(group) => event.name().starts_with(group),
            None => event.name() == name,
        };
        Self::ALL.iter().filter(is_selected).fold(0, |set, event| set | event.bit())
    }

    /// In a replication queue, asks to retry a key. No replication rule subscribes to this event.
    pub const RETRY: Self = Self::Transition;
}

/// A bucket's notification configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationRecord {
    /// At least one rule.
    pub rules: Vec<NotificationRule>,
}

/// One rule, in the form in which the client wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationRule {
    /// The `configurationId` of its events.
    pub id: String,
    /// Which of S3's three elements holds the rule. It has no effect.
    pub element: u8,
    /// The destination's ARN.
    pub arn: String,
    /// The remote that the ARN names.
    pub remote: String,
    /// The names of the event types.
    pub events: Vec<String>,
    /// The prefix that a key must have.
    pub prefix: Option<String>,
    /// The suffix that a key must have.
    pub suffix: Option<String>,
}

impl NotificationRule {
    /// The rule as a commit evaluates it.
    #[must_use]
    pub fn subscription(&self, queue: u64) -> Subscription {
        let bytes = |text: &Option<String>| Bytes::from(text.clone().unwrap_or_default());
        let events = self.events.iter().fold(0, |set, name| set | Event::selected_by(name));
        Subscription { queue, events, prefix: bytes(&self.prefix), suffix: bytes(&self.suffix) }
    }
}

/// Selects changes for a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The queue's ID.
    pub queue: u64,
    /// A set of [`Event::bit`].
    pub events: u32,
    /// The prefix that a key must have.
    pub prefix: Bytes,
    /// The suffix that a key must have.
    pub suffix: Bytes,
}

impl Subscription {
    /// Whether it selects this change.
    #[must_use]
    pub fn selects(&self, event: Event, key: &[u8]) -> bool {
        self.events & event.bit() != 0 && key.starts_with(&self.prefix) && key.ends_with(&self.suffix)
    }
}

/// All that a commit needs to know about a bucket's queues. The SQL function `log_change` reads this encoding.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct SubscribersRecord {
    /// The subscriptions. Each queue has at least one.
    pub subscriptions: Vec<Subscription>,
}

/// One committed change. The SQL function `log_change` writes this encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRecord {
    /// What happened.
    pub event: Event,
    /// To which version or delete marker.
    pub version: ChangedVersion,
    /// The time of the commit.
    pub time: WallTime,
    /// The version's size, or 0.
    pub length: u64,
    /// The object key.
    pub key: ObjectKey,
    /// The version's ETag; `None` for a deletion.
    pub etag: Option<ETag>,
    /// The S3 request that made the change. Store format 4.
    pub requester: Option<Requester>,
}

/// An S3 request, as its events name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The `x-amz-request-id` of the response.
    pub request_id: String,
    /// Its `x-amz-id-2`.
    pub host_id: String,
    /// The client's IP address.
    pub address: Option<String>,
    /// The access key ID; `None` for an anonymous client.
    pub access_key_id: Option<String>,
}

/// Describes the changes of one key that are set aside (N7). Its row sorts before the rows of those changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectionRecord {
    /// The lowest sequence number among them.
    pub first: u64,
    /// Why the remote rejected a change.
    pub cause: String,
}

/// The version that a change applies to. The first three variants have the same stored numbers as those of [`super::Versioning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangedVersion {
    /// The bucket was never versioned.
    Unversioned,
    /// The ID is derived from the change's sequence number.
    Derived,
    /// The `null` version.
    Null,
    /// Any other.
    Id(VersionId),
}

/// A queue of changes for one remote. It outlives its bucket until it is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRecord {
    /// The bucket.
    pub bucket: BucketId,
    /// The bucket's tenant.
    pub tenant: TenantId,
    /// The bucket's owner.
    pub owner: AccountId,
    /// The bucket's name when it was configured.
    pub bucket_name: BucketName,
    /// The remote's name.
    pub remote: String,
    /// What becomes of the changes.
    pub purpose: Purpose,
    /// Whether no commit adds changes any more.
    pub is_closed: bool,
    /// The progress of the delivery.
    pub state: QueueState,
}

/// What becomes of a queue's changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// They are sent as the events of these rules.
    Notifications(Vec<NotificationRule>),
    /// They are applied to the bucket's replica.
    Replication,
    /// They are deleted, because the configuration was removed.
    Discarded,
}

/// The progress of a queue's delivery. A *comparison* is a scan that finds and sends the versions that the destination lacks.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct QueueState {
    /// The number of changes when the job last counted them.
    pub backlog: u64,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// The changes that the backlog limit has dropped.
    pub dropped: u64,
    /// The versions that could not be replicated since the last comparison started.
    pub failed: u64,
    /// The catalog's generation when a comparison was last requested for a restore (P5).
    pub generation: u64,
    /// The number of comparisons that were requested.
    pub requested: u64,
    /// The request that the last finished comparison has served.
    pub compared: u64,
    /// The request that the running comparison serves, and the key through which it has finished.
    pub comparing: Option<(u64, Option<ObjectKey>)>,
    /// The time of the oldest change that only a comparison can find. It is set while one is outstanding.
    pub behind_since: Option<WallTime>,
    /// What store format 4 has added.
    pub checks: QueueChecks,
}

/// What the checks of a queue's remote have found.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct QueueChecks {
    /// The number of changes that are set aside (N7).
    pub set_aside: u64,
    /// A replica whose absence shows that the destination has lost data (N8).
    pub sample: Option<ReplicaSample>,
    /// The interval of the scheduled verification, in seconds.
    pub verify_every: Option<u64>,
    /// The last verification of this destination.
    pub verified: Option<Verification>,
}

/// One version that was replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSample {
    /// Its key.
    pub key: ObjectKey,
    /// Its ID in this store.
    pub version_id: VersionId,
    /// Its ID at the destination.
    pub replica_id: String,
}

/// The result of a verification of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verification {
    /// When it started.
    pub time: WallTime,
    /// The versions and delete markers that the destination lacked, and that were not on their way.
    pub differences: u64,
    /// The objects at the destination that replication has not written.
    pub extra: u64,
    /// What it has examined. Store format 5.
    pub coverage: Option<Coverage>,
}

/// What a verification has examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Coverage {
    /// The versions that a rule covers.
    pub versions: u64,
    /// The other versions under the rules' common prefix.
    pub left_out: u64,
    /// The replicas whose lock was read.
    pub locks_checked: u64,
    /// Those of them that lack a lock (N10).
    pub unlocked: u64,
    /// The destination's default retention. `None` if the remote's access key may not read that setting or the replicas' locks.
    pub locks: Option<LockConfiguration>,
}

impl QueueState {
    /// Requests a comparison for the changes since this time.
    pub fn request_comparison(&mut self, since: WallTime) {
        self.requested += 1;
        self.behind_since = Some(self.behind_since.map_or(since, |earlier| earlier.min(since)));
    }

    /// Whether a requested comparison has not finished.
    #[must_use]
    pub fn needs_comparison(&self) -> bool {
        self.requested > self.compared
    }
}

numbered!(ChangedVersion, "the version of a change" { 0 => Unversioned, 1 => Derived, 2 => Null, 3 => Id(id) });
numbered!(Purpose, "a queue's purpose" { 1 => Notifications(rules), 2 => Replication, 3 => Discarded });
fields!(NotificationRule { id, element, arn, remote, events, prefix, suffix });
fields!(NotificationRecord { rules });
fields!(Subscription { queue, events, prefix, suffix });
fields!(SubscribersRecord { subscriptions });
fields!(ChangeRecord { event, version, time, length, key, etag; requester });
fields!(Requester { request_id, host_id, address, access_key_id });
fields!(RejectionRecord { first, cause });
fields!(QueueState { backlog, error, dropped, failed, generation, requested, compared, comparing, behind_since; checks });
fields!(QueueChecks { set_aside, sample, verify_every, verified });
fields!(ReplicaSample { key, version_id, replica_id });
fields!(Verification { time, differences, extra; coverage });
fields!(Coverage { versions, left_out, locks_checked, unlocked, locks });
fields!(QueueRecord { bucket, tenant, owner, bucket_name, remote, purpose, is_closed, state });
record!(NotificationRecord, "notification configuration");
record!(SubscribersRecord, "subscribers");
record!(ChangeRecord, "change");
record!(RejectionRecord, "rejection");
record!(QueueRecord, "queue");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3, and with a requester format 4.
    #[test]
    fn the_records_that_sql_knows_keep_their_encoding() {
        let subscriptions = vec![Subscription { queue: 300, events: 3, prefix: "a/".into(), suffix: Bytes::new() }];
        assert_encoding(&SubscribersRecord { subscriptions }, b"\x01\x01\xac\x02\x03\x02a/\x00");
        let event = Event::DeleteMarker;
        let version = ChangedVersion::Derived;
        let key = "k".parse().unwrap();
        let change = ChangeRecord { event, version, time: WallTime(7), length: 0, key, etag: None, requester: None };
        assert_encoding(&change, b"\x01\x05\x01\x07\x00\x01k\x00");
        let requester = Requester { request_id: "r".into(), host_id: "h".into(), address: None, access_key_id: Some("a".into()) };
        let change = ChangeRecord { requester: Some(requester), ..change };
        assert_encoding(&change, b"\x01\x05\x01\x07\x00\x01k\x00\x01\x01r\x01h\x00\x01\x01a");
    }

    /// Invariant 8: these bytes end a queue's record in store format 4, and with the coverage in format 5.
    #[test]
    fn a_verification_keeps_its_encoding() {
        use crate::codec::Field as _;
        let locks = Some(LockConfiguration::default());
        let coverage = Coverage { versions: 4, left_out: 5, locks_checked: 6, unlocked: 7, locks };
        for (coverage, stored) in [(None, &b"\x01\x02\x03"[..]), (Some(coverage), b"\x01\x02\x03\x01\x04\x05\x06\x07\x01\x00")] {
            let result = Verification { time: WallTime(1), differences: 2, extra: 3, coverage };
            let mut encoded = Vec::new();
            result.write(&mut encoded);
            assert_eq!(encoded, stored);
            assert_eq!(Verification::read(&mut encoded.into()), Ok(result));
        }
    }

    #[test]
    fn a_wildcard_selects_only_its_group() {
        assert_eq!(Event::selected_by("s3:ObjectRemoved:*"), Event::Delete.bit() | Event::DeleteMarker.bit());
        assert_eq!(Event::selected_by("s3:LifecycleTransition"), Event::Transition.bit());
        for unknown in ["s3:*", "ObjectCreated:*", "s3:ObjectCreated:P*", "s3:ObjectCreated"] {
            assert_eq!(Event::selected_by(unknown), 0, "{unknown}");
        }
    }
}

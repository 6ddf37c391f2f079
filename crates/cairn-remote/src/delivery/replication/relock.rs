//! Gives existing replicas the locks that they lack, one step at a time (N10). That includes the replicas of deleted versions.

use std::time::Duration;

use cairn_admin_api::{LockReplicas, LockedPage, ReplicaLock};
use cairn_s3_wire::text::date;
use cairn_store::api::LegalHold;
use cairn_types::BucketId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::compare::{Replica, Resume};
use super::destination::Destination;
use super::locks::{LockState, Unlocked, locks_view};
use super::verify::{invalid_cursor, position};
use super::{KEYS_AT_ONCE, Replication};
use crate::{RemoteError, RemoteResult, Remotes};

/// A step must end well within the time limit of the admin API.
const REPLICAS_PER_STEP: usize = 128;
const STEP_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
struct Cursor {
    /// The last sequence number when the command started. The replicas of later versions got their locks at the upload.
    sequence: u64,
    after: String,
    resume: Option<Resume>,
}

fn unknown() -> RemoteError {
    let why = "the locks at the destination are unknown, because it does not show them to the remote's key. Give that key the \
               policy that `cairn admin replication policy DESTINATION --kind KIND` prints";
    RemoteError::Conflict(why.to_owned())
}

impl Remotes {
    /// Examines the next replicas of a bucket. With `apply`, it locks those that lack a lock.
    pub async fn lock_replicas(&self, bucket: BucketId, request: LockReplicas) -> RemoteResult<LockedPage> {
        let slow = |_| RemoteError::Unavailable("the destination responds too slowly; run the command again".to_owned());
        tokio::time::timeout(STEP_TIME_MAX, Box::pin(self.lock_step(bucket, request))).await.map_err(slow)?
    }

    async fn lock_step(&self, bucket: BucketId, LockReplicas { prefix, apply, after }: LockReplicas) -> RemoteResult<LockedPage> {
        let replication = Replication::load(self, bucket).await?;
        let cursor = match after {
            Some(text) => serde_json::from_str(&text).map_err(|_| invalid_cursor())?,
            None => Cursor { sequence: replication.store.last_sequence().await?, after: String::new(), resume: None },
        };
        let prefix = replication.narrowed(&prefix)?;
        let destination = replication.connect(self).await?;
        let locks = locks_view(Some(destination.lock_configuration().await?.ok_or_else(unknown)?));
        let mut page = Box::pin(replication.join(&destination, prefix, position(Some(&cursor.after))?)).await?;

        let mut replicas = page.replicas(cursor.resume.as_ref(), cursor.sequence);
        replicas.retain(|replica| replication.has_rule_for(replica.key));
        let stopped = replicas.get(REPLICAS_PER_STEP).map(|replica| replica.resume(0));
        replicas.truncate(REPLICAS_PER_STEP);
        let reads: Vec<_> = replicas.iter().map(|replica| replication.lock_state(&destination, *replica, self.now())).collect();
        let states: Vec<LockState> = stream::iter(reads).buffered(KEYS_AT_ONCE).try_collect().await?;

        let mut result = LockedPage { locks, ..LockedPage::default() };
        let mut changes = Vec::new();
        for (replica, state) in replicas.into_iter().zip(states) {
            match state {
                LockState::Locked => result.locked += 1,
                LockState::Exempt => result.exempt += 1,
                LockState::Missing => result.missing += u64::from(replica.row.is_some()),
                LockState::Foreign => {}
                LockState::Unknown => return Err(unknown()),
                LockState::Unlocked(unlocked) => changes.push(self.lock_replica(&destination, replica, unlocked, apply)),
            }
        }
        result.unlocked = stream::iter(changes).buffered(KEYS_AT_ONCE).collect().await;
        let after = page.end_before(stopped.as_ref(), Some(&cursor.after));
        let sequence = cursor.sequence;
        let resume = stopped.or(cursor.resume);
        result.next = after.map(|after| serde_json::json!(Cursor { sequence, after, resume }).to_string());
        Ok(result)
    }

    async fn lock_replica(
        &self,
        destination: &Destination,
        replica: Replica<'_>,
        found: Box<Unlocked>,
        apply: bool,
    ) -> ReplicaLock {
        let mut failure = None;
        if apply {
            let result = destination.set_lock(replica.key.as_str(), replica.id, &found.headers, found.required, self.now()).await;
            failure = match result {
                Ok(true) => None,
                Ok(false) => Some("a change from GOVERNANCE to COMPLIANCE needs s3:BypassGovernanceRetention".to_owned()),
                Err(error) => Some(error.to_string()),
            };
        }
        let retention = found.required.retention;
        ReplicaLock {
            key: replica.key.to_string(),
            replica_id: replica.id.to_owned(),
            mode: retention.map(|retention| retention.mode.name().to_owned()),
            until: retention.map(|retention| date::iso8601_string(retention.until.0)),
            legal_hold: found.required.legal_hold == LegalHold::On,
            failure,
        }
    }
}

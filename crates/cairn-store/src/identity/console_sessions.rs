//! Ends the console sessions of a credential that stops working only temporarily, such as a disabled key. The sessions would
//! otherwise work again when the credential does (K4).
//!
//! The console owns the session records. They are removed here because a gateway without a console must remove them too. The
//! removal precedes the commit that makes the credential work again, so a failure or a crash leaves nothing to catch up on.

use std::ops::Range;

use cairn_catalog::notes::{CONSOLE_SESSIONS, Note};
use cairn_types::records::PersonRecord;
use futures::future::try_join_all;
use serde_json::Value;

use crate::api::StoreResult;
use crate::store::Store;

const NOTE: Note<Vec<Value>> = CONSOLE_SESSIONS.json();
/// The notes with the sessions of access keys.
pub const KEY_SHARDS: Range<u8> = 0..64;
/// The notes with the sessions of people and of tenants' tokens. They are separate so that these sessions cannot crowd out a
/// store administrator's session. Older gateways, which would discard a note with such a record, never read these notes.
pub const PEOPLE_SHARDS: Range<u8> = 66..130;
const CONCURRENT_NOTES: usize = 8;

/// The shard for the owner with this name.
#[must_use]
pub fn shard(shards: &Range<u8>, name: &str) -> u8 {
    shards.start + name.bytes().fold(0, u8::wrapping_add) % (shards.end - shards.start)
}

impl Store {
    /// Ends the sessions of a key, or of the person whose session key it is.
    pub(super) async fn end_sessions_of_key(&self, id: &str) -> StoreResult<()> {
        let is_own = |record: &Value| record["owner"]["Key"] == id || record["owner"]["Person"]["id"] == id;
        self.end_sessions(vec![shard(&KEY_SHARDS, id), shard(&PEOPLE_SHARDS, id)], &is_own).await
    }

    /// Ends the sessions that are confined to the tenant with this name.
    pub(super) async fn end_sessions_of_tenant(&self, name: &str) -> StoreResult<()> {
        self.end_sessions(KEY_SHARDS.chain(PEOPLE_SHARDS).collect(), &|record: &Value| record["tenant"] == name).await
    }

    /// Ends the sessions in which a person administers the store. `ids` has their ID in the store and in each tenant.
    pub(super) async fn end_sessions_as_store_administrator(&self, ids: &[String]) -> StoreResult<()> {
        // The name in an ID can change, so a session may be in any shard.
        let names: Vec<_> = ids.iter().map(|id| PersonRecord::name(None, id)).collect();
        let is_own = |record: &Value| {
            let person = &record["owner"]["Person"];
            person["is_store_administrator"] == true
                && person["id"].as_str().is_some_and(|id| names.contains(&PersonRecord::name(None, id)))
        };
        self.end_sessions(PEOPLE_SHARDS.collect(), &is_own).await
    }

    async fn end_sessions(&self, shards: Vec<u8>, ends: &(dyn Fn(&Value) -> bool + Sync)) -> StoreResult<()> {
        for batch in shards.chunks(CONCURRENT_NOTES) {
            let mut removals = Vec::new();
            for shard in batch {
                removals.push(self.end_sessions_in(*shard, ends));
            }
            try_join_all(removals).await?;
        }
        Ok(())
    }

    async fn end_sessions_in(&self, shard: u8, ends: &(dyn Fn(&Value) -> bool + Sync)) -> StoreResult<bool> {
        let remove = move |records: Option<Vec<Value>>| {
            let mut records = records?;
            let count = records.len();
            records.retain(|record| !ends(record));
            if records.len() < count { Some(records) } else { None }
        };
        // This change runs through `query`, which reports an unknown outcome as a plain failure. That is safe, because repeating
        // the removal is harmless.
        self.core.query(|catalog| NOTE.of(shard).update(catalog, remove)).await
    }
}

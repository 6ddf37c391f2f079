//! Stores sessions and sign-in links in the catalog's notes (K4).
//!
//! A browser holds a *ticket*, `SHARD.SECRET`. The shard names the note with the ticket's record, which has only hashes.

use std::time::Duration;

use aws_lc_rs::hmac;
use cairn_admin_server::Services;
use cairn_catalog::notes::{CONSOLE_SESSIONS, Note};
use cairn_disk::Random;
use cairn_store::console_sessions::{KEY_SHARDS, PEOPLE_SHARDS, shard};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::reply::{Outcome, Problem};
use crate::sso::person::Person;

/// An unreadable note counts as empty, so its users sign in again.
/// `cairn_store::console_sessions` also reads some fields of the records.
const NOTE: Note<Vec<Record>> = CONSOLE_SESSIONS.json();
pub const SESSION_SECONDS: u64 = 8 * 3600;
pub const LINK_SECONDS: u64 = 5 * 60;
/// The start of the name from [`Owner::of_tenant_link`].
pub const TENANT_LINK: &str = "link of ";
/// How far ahead the clock of the gateway that wrote a record may be.
const CLOCK_SKEW_SECONDS: u64 = cairn_s3::auth::CLOCK_SKEW_SECONDS_MAX;
const RECORDS_PER_OWNER_MAX: usize = 32;
const RECORDS_PER_NOTE_MAX: usize = 1024;
/// The shard of the store's administrators, unless they use single sign-on.
const ADMIN_SHARD: u8 = 64;
/// The shard in this gateway's memory, for administrators who sign in while the catalog is unavailable.
const LOCAL_SHARD: u8 = 65;
/// Much shorter than a failover, so that the overview stays usable during one.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits the concurrent reads of the notes. Anonymous requests cause such reads, which must not take the catalog's connections
/// from S3.
static READS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(4);

/// Whose session or link a record is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// An access key's ID.
    Key(String),
    /// An admin token's name.
    Token(String),
    /// A description of an administrator who requested a link without a token, or the name from [`Owner::of_tenant_link`].
    Caller(String),
    /// A person who has used single sign-on.
    Person(Person),
}

impl Owner {
    /// The holder of a link that a store administrator has requested for a tenant. The name ends with `@TENANT`, which confines
    /// the holder to that tenant, as it does in a token's name.
    pub fn of_tenant_link(issuer: &Self, tenant: &str) -> Self {
        let kind = if matches!(issuer, Self::Token(_)) { "token " } else { "" };
        Self::Caller(format!("{TENANT_LINK}{kind}{}@{tenant}", issuer.name()))
    }

    /// The name in logs and pages.
    pub fn name(&self) -> &str {
        match self {
            Self::Key(name) | Self::Token(name) | Self::Caller(name) | Self::Person(Person { id: name, .. }) => name,
        }
    }

    /// The length of a session.
    pub fn session_seconds(&self) -> u64 {
        if let Self::Person(person) = self { person.seconds.min(SESSION_SECONDS) } else { SESSION_SECONDS }
    }

    fn shard(&self) -> u8 {
        match self {
            Self::Key(_) => shard(&KEY_SHARDS, self.name()),
            Self::Token(name) | Self::Caller(name) if cairn_admin_api::tokens::tenant_of(name).is_none() => ADMIN_SHARD,
            Self::Token(_) | Self::Caller(_) | Self::Person(_) => shard(&PEOPLE_SHARDS, self.name()),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    id: String,
    pub owner: Owner,
    /// The [`tag`] of the owner's credential.
    credential: String,
    /// The [`tag`] of the secret that changes must carry. A link has none.
    proof: Option<String>,
    /// In Unix seconds.
    expires: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opened: Option<OpenBucket>,
    #[serde(flatten)]
    pub basis: Basis,
}

/// What a session depends on besides its credential.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Basis {
    /// Names the token, CA or identity provider that a gateway must still accept. See `trust.rs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<String>,
    /// When the client certificate expires, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<u64>,
    /// The tenant that the session is confined to. Its suspension ends the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// The bucket that an administrator has opened last (ADR 77). Its key may have ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenBucket {
    pub tenant: String,
    pub bucket: String,
    /// The ID of the key that reads it.
    pub key: String,
    /// The [`tag`] of that key's credential.
    pub credential: String,
}

impl OpenBucket {
    pub fn is(&self, tenant: &str, bucket: &str) -> bool {
        self.tenant == tenant && self.bucket == bucket
    }

    pub fn has_credential(&self, ticket: &str, credential: &[u8]) -> bool {
        is_equal(&self.credential, &tag(ticket, credential))
    }
}

impl Record {
    fn new(ticket: &str, new: &NewRecord<'_>, now: u64) -> Self {
        let proof = new.proof.map(|proof| tag(ticket, proof.as_bytes()));
        let id = tag(ticket, b"id");
        let credential = tag(ticket, new.credential);
        let mut record =
            Self { id, owner: new.owner.clone(), credential, proof, expires: 0, opened: None, basis: new.basis.clone() };
        let certificate_ends = new.basis.not_after.unwrap_or(u64::MAX);
        record.expires = certificate_ends.min(now + record.lifetime());
        record
    }

    pub fn is_link(&self) -> bool {
        self.proof.is_none()
    }

    pub fn has_credential(&self, ticket: &str, credential: &[u8]) -> bool {
        is_equal(&self.credential, &tag(ticket, credential))
    }

    pub fn has_proof(&self, ticket: &str, proof: &str) -> bool {
        self.proof.as_ref().is_some_and(|own| is_equal(own, &tag(ticket, proof.as_bytes())))
    }

    fn lifetime(&self) -> u64 {
        if self.is_link() { LINK_SECONDS } else { self.owner.session_seconds() }
    }

    /// Whether the record is unexpired. An expiry that is further ahead than the lifetime and the clock skew allow is invalid.
    fn is_current(&self, now: u64) -> bool {
        now < self.expires && self.expires <= now + self.lifetime() + CLOCK_SKEW_SECONDS
    }
}

pub struct NewRecord<'a> {
    pub owner: &'a Owner,
    pub credential: &'a [u8],
    pub proof: Option<&'a str>,
    pub basis: &'a Basis,
}

#[derive(Default)]
pub struct Sessions {
    local: Mutex<Vec<Record>>,
    /// The administrators' note as this gateway last read it.
    last_read: Mutex<Vec<Record>>,
    /// Makes this gateway's changes take turns, so that a flood of sign-ins cannot win every compare-and-swap.
    changing: tokio::sync::Mutex<()>,
}

impl Sessions {
    /// Stores a record and returns its ticket.
    pub async fn create(&self, services: &Services, new: NewRecord<'_>, now: u64) -> Outcome<String> {
        let shard = new.owner.shard();
        match self.create_in(services, shard, &new, now).await {
            // An administrator must be able to sign in while the catalog is unavailable.
            Err(_) if shard == ADMIN_SHARD => self.create_in(services, LOCAL_SHARD, &new, now).await,
            outcome => outcome,
        }
    }

    async fn create_in(&self, services: &Services, shard: u8, new: &NewRecord<'_>, now: u64) -> Outcome<String> {
        let ticket = format!("{shard}.{}", secret(&*services.random));
        let record = Record::new(&ticket, new, now);
        let add = |records: &mut Vec<Record>| {
            insert(records, record.clone(), now);
            Some(())
        };
        self.change(services, shard, add).await?;
        Ok(ticket)
    }

    /// Returns a ticket's unexpired record. With `allows_stale`, a store administrator's record is also found while the catalog
    /// is unavailable, in the note as this gateway last read it.
    pub async fn find(&self, services: &Services, ticket: &str, now: u64, allows_stale: bool) -> Outcome<Option<Record>> {
        let records = match shard_of(ticket) {
            None => return Ok(None),
            Some(LOCAL_SHARD) => self.local.lock().clone(),
            Some(shard) => match within_deadline(read(services, shard)).await {
                Ok(records) => {
                    if shard == ADMIN_SHARD {
                        self.last_read.lock().clone_from(&records);
                    }
                    records
                }
                Err(_) if allows_stale => self.last_read.lock().clone(),
                Err(problem) => return Err(problem),
            },
        };
        let id = tag(ticket, b"id");
        Ok(records.into_iter().find(|record| record.id == id && record.is_current(now)))
    }

    /// Removes a ticket's record. Of several concurrent calls, only one returns `true`.
    pub async fn remove(&self, services: &Services, ticket: &str) -> Outcome<bool> {
        let Some(shard) = shard_of(ticket) else { return Ok(false) };
        let id = tag(ticket, b"id");
        self.last_read.lock().retain(|record| record.id != id);
        let remove = |records: &mut Vec<Record>| -> Option<()> {
            let index = records.iter().position(|record| record.id == id)?;
            records.remove(index);
            Some(())
        };
        self.change(services, shard, remove).await
    }

    /// Removes the records that `ends` selects from this gateway's memory.
    pub fn remove_local(&self, ends: impl Fn(&Record) -> bool) {
        self.local.lock().retain(|record| !ends(record));
    }

    /// Removes the records that `ends` selects from the notes in which a record can have an anchor.
    pub async fn remove_anchored(&self, services: &Services, ends: &(dyn Fn(&Record) -> bool + Sync)) -> Outcome<()> {
        let remove = |records: &mut Vec<Record>| {
            let count = records.len();
            records.retain(|record| !ends(record));
            if records.len() < count { Some(()) } else { None }
        };
        for shard in std::iter::once(ADMIN_SHARD).chain(PEOPLE_SHARDS) {
            self.change(services, shard, remove).await?;
        }
        self.last_read.lock().retain(|record| !ends(record));
        Ok(())
    }

    /// Replaces a session's open bucket. A session that has ended stays so.
    pub async fn set_opened(&self, services: &Services, ticket: &str, opened: Option<OpenBucket>) -> Outcome<()> {
        let Some(shard) = shard_of(ticket) else { return Ok(()) };
        let id = tag(ticket, b"id");
        let edit = |records: &mut Vec<Record>| {
            let record = records.iter_mut().find(|record| record.id == id)?;
            record.opened.clone_from(&opened);
            Some(())
        };
        self.change(services, shard, edit).await.map(drop)
    }

    /// Edits a shard atomically. Returns `false`, and saves nothing, if `edit` returns `None`.
    async fn change(
        &self,
        services: &Services,
        shard: u8,
        edit: impl Fn(&mut Vec<Record>) -> Option<()> + Sync,
    ) -> Outcome<bool> {
        if shard == LOCAL_SHARD {
            return Ok(edit(&mut self.local.lock()).is_some());
        }
        within_deadline(async {
            let _turn = self.changing.lock().await;
            let change = |records: Option<Vec<Record>>| {
                let mut records = records.unwrap_or_default();
                edit(&mut records).map(|()| records)
            };
            NOTE.of(shard).update(services.first.catalog.notes(), change).await.ok()
        })
        .await
    }
}

async fn read(services: &Services, shard: u8) -> Option<Vec<Record>> {
    let _permit = READS.acquire().await.ok()?;
    let (_, records) = NOTE.of(shard).load(services.first.catalog.notes()).await.ok()?;
    Some(records.unwrap_or_default())
}

async fn within_deadline<T>(request: impl Future<Output = Option<T>>) -> Outcome<T> {
    match tokio::time::timeout(CATALOG_TIMEOUT, request).await {
        Ok(Some(value)) => Ok(value),
        _ => Err(Problem::unavailable("The catalog is not responding. Try again in a moment.")),
    }
}

/// Appends a record, after removing the expired ones and the oldest that is over a limit.
fn insert(records: &mut Vec<Record>, new: Record, now: u64) {
    records.retain(|record| record.is_current(now));
    let own_count = records.iter().filter(|record| record.owner == new.owner).count();
    if own_count >= RECORDS_PER_OWNER_MAX || records.len() >= RECORDS_PER_NOTE_MAX {
        // The owner's oldest record goes. If the owner has none, the oldest of all does.
        let oldest_own = records.iter().position(|record| record.owner == new.owner);
        records.remove(oldest_own.unwrap_or(0));
    }
    records.push(new);
}

fn shard_of(ticket: &str) -> Option<u8> {
    let (number, _) = ticket.split_once('.')?;
    let shard: u8 = number.parse().ok()?;
    if shard < PEOPLE_SHARDS.end { Some(shard) } else { None }
}

pub fn is_in_catalog(ticket: &str) -> bool {
    shard_of(ticket) != Some(LOCAL_SHARD)
}

/// A hash that only the holder of the ticket can compute.
pub fn tag(ticket: &str, value: &[u8]) -> String {
    hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, ticket.as_bytes()), value))
}

fn is_equal(one: &str, other: &str) -> bool {
    subtle::ConstantTimeEq::ct_eq(one.as_bytes(), other.as_bytes()).into()
}

/// 256 random bits in hexadecimal.
pub fn secret(random: &dyn Random) -> String {
    let mut bytes = [0; 32];
    random.fill(&mut bytes);
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn record(key: &str, proof: Option<&str>, now: u64) -> Record {
        let owner = &Owner::Key(key.to_owned());
        let basis = &Basis::default();
        Record::new("1.ticket", &NewRecord { owner, credential: b"secret", proof, basis }, now)
    }

    /// K4.
    #[test]
    fn a_session_expires_with_its_certificate() {
        let owner = &Owner::Caller(String::new());
        let basis = &Basis { not_after: Some(NOW + 60), ..Basis::default() };
        let record = Record::new("64.ticket", &NewRecord { owner, credential: b"", proof: Some("proof"), basis }, NOW);
        assert!(record.is_current(NOW + 59) && !record.is_current(NOW + 60));
    }

    /// K4.
    #[test]
    fn records_expire_even_if_the_clock_is_set_back() {
        for (proof, lifetime) in [(None, LINK_SECONDS), (Some("proof"), SESSION_SECONDS)] {
            let record = record("a", proof, NOW);
            assert!(record.is_current(NOW - 60) && record.is_current(NOW + lifetime - 1));
            assert!(!record.is_current(NOW + lifetime) && !record.is_current(NOW - 86_400));
        }
    }

    #[test]
    fn a_record_is_bound_to_its_ticket_credential_and_proof() {
        let session = record("a", Some("proof"), NOW);
        assert!(session.has_credential("1.ticket", b"secret") && session.has_proof("1.ticket", "proof"));
        assert!(!session.has_credential("1.ticket", b"rotated") && !session.has_credential("1.other", b"secret"));
        assert!(!session.has_proof("1.ticket", "") && !record("a", None, NOW).has_proof("1.ticket", ""));
    }

    #[test]
    fn an_owner_with_too_many_sessions_loses_only_its_own_oldest() {
        let mut records = vec![record("expired", Some("proof"), 0), record("other", Some("proof"), NOW)];
        for second in 0..40 {
            insert(&mut records, record("busy", Some("proof"), NOW + second), NOW + second);
        }
        assert_eq!((records.len(), &records[0].owner), (RECORDS_PER_OWNER_MAX + 1, &Owner::Key("other".to_owned())));
        assert_eq!(records[1].expires, NOW + 8 + SESSION_SECONDS);
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"[{"id":"1f","owner":{"Key":"k"},"credential":"2e","proof":"3d","expires":9},{"id":"1f","#,
            r#""owner":{"Token":"t"},"credential":"2e","proof":null,"expires":9},{"id":"1f","owner":{"Caller":"c"},"#,
            r#""credential":"2e","proof":null,"expires":9},{"id":"1f","owner":{"Person":{"id":"p","name":"P","#,
            r#""is_store_administrator":false,"membership":["team","write"],"tenants":["team"],"seconds":60}},"#,
            r#""credential":"2e","proof":null,"expires":9},{"id":"1f","owner":{"Token":"t"},"credential":"2e","#,
            r#""proof":"3d","expires":9,"opened":{"tenant":"team","bucket":"b","key":"k","credential":"4c"},"#,
            r#""anchor":"ca 5b","not_after":9,"tenant":"team"}]"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE.of(66), "console/sessions/66", text).await;
    }
}

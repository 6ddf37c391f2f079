//! Ends the sessions whose credential depends on a gateway's files and options: tokens, CAs and the identity provider (K4).
//!
//! Such a session's record has an *anchor*, which names what the gateway must accept. When the gateway stops accepting an anchor,
//! it removes those records from the catalog. The sessions thus end on every gateway, and do not return if the change is undone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use parking_lot::Mutex;

use crate::Console;
use crate::reply::{Outcome, Problem};
use crate::sessions::{Owner, Record, TENANT_LINK};

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest time by which an unavailable catalog delays the gateway's shutdown.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces an anchor that a record lacks, and is never accepted.
const UNKNOWN: &str = "unknown";

type Anchors = BTreeSet<String>;

/// A hash keeps the records short, and reveals nothing about a token.
fn anchor(kind: &str, identity: &[u8]) -> String {
    format!("{kind} {:.32}", hex::encode(digest::digest(&digest::SHA256, identity)))
}

pub fn token_anchor(name: &str, hash: &[u8]) -> String {
    anchor("token", &[name.as_bytes(), hash].concat())
}

pub fn ca_anchor(fingerprint: &str) -> String {
    anchor("ca", fingerprint.as_bytes())
}

pub fn provider_anchor(issuer: &str, client_id: &str) -> String {
    anchor("provider", format!("{issuer} {client_id}").as_bytes())
}

/// The record's stored anchor, or else a stand-in. `None` for the session of a key, and for a session from the admin socket.
fn anchor_of(record: &Record) -> Option<String> {
    record.basis.anchor.clone().or_else(|| match &record.owner {
        Owner::Token(_) | Owner::Person(_) => Some(UNKNOWN.to_owned()),
        Owner::Caller(name) if !name.trim_start_matches(TENANT_LINK).starts_with("uid ") => Some(UNKNOWN.to_owned()),
        Owner::Caller(_) | Owner::Key(_) => None,
    })
}

/// The anchors whose records this gateway has yet to remove from the catalog.
#[derive(Clone, Default, PartialEq, Eq)]
struct Withdrawn {
    anchors: Anchors,
    /// What the gateway accepted when it started. It cannot know what it accepted before the start, so all other anchors are
    /// withdrawn.
    all_but: Option<Anchors>,
}

impl Withdrawn {
    fn contains(&self, anchor: &str) -> bool {
        self.anchors.contains(anchor) || self.all_but.as_ref().is_some_and(|kept| !kept.contains(anchor))
    }
}

#[derive(Default)]
pub struct Trust {
    /// What the gateway accepted when it last read its files. The lock keeps an earlier read from replacing a later one.
    accepted: tokio::sync::Mutex<Option<Anchors>>,
    withdrawn: Mutex<Withdrawn>,
    removing: tokio::sync::Mutex<()>,
}

/// Notices a change even if no session makes a request.
pub async fn watch(console: Arc<Console>) {
    loop {
        // The next pass repeats what has failed.
        if console.accepted().await.is_ok() {
            let _ = console.remove_withdrawn().await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Completes a pending removal before the gateway stops. Otherwise its remaining sessions would return if the next start accepted
/// their anchors again.
pub async fn finish(console: &Console) {
    let removal = tokio::time::timeout(FINISH_TIMEOUT, console.remove_withdrawn());
    if !matches!(removal.await, Ok(Ok(()))) {
        tracing::warn!(
            "cannot check the console's sessions in the catalog. If you have removed an admin token, a CA or the identity \
             provider, do not add it again, because its sessions could return"
        );
    }
}

impl Console {
    /// Whether the gateway accepts a record's anchor, and has done so since the record was written.
    pub(crate) async fn trusts(&self, record: &Record, is_in_catalog: bool) -> Outcome<bool> {
        let Some(anchor) = anchor_of(record) else { return Ok(true) };
        let is_accepted = self.accepted().await?.contains(&anchor);
        let is_withdrawn = is_in_catalog && self.settle(&anchor).await;
        Ok(is_accepted && !is_withdrawn)
    }

    /// Must be called before a record with this anchor is stored. It does two things:
    ///
    /// - It reads the files. Otherwise the gateway could miss the anchor, and would not notice its later withdrawal.
    /// - It tries to finish a pending withdrawal of the anchor, which would otherwise remove the new record too.
    pub(crate) async fn prepare_anchor(&self, anchor: Option<&str>) -> Outcome<()> {
        if let Some(anchor) = anchor {
            if !self.accepted().await?.contains(anchor) {
                return Err(Problem::forbidden("Your credential has just ended."));
            }
            self.settle(anchor).await;
        }
        Ok(())
    }

    /// Returns whether the anchor is withdrawn, and then tries to remove its records at once.
    async fn settle(&self, anchor: &str) -> bool {
        let is_withdrawn = self.trust.withdrawn.lock().contains(anchor);
        if is_withdrawn {
            let _ = self.remove_withdrawn().await;
        }
        is_withdrawn
    }

    /// Reads the files, and returns the anchors that the gateway accepts now. It marks those that have disappeared as withdrawn,
    /// and removes their records from this gateway's memory.
    async fn accepted(&self) -> Outcome<Anchors> {
        let mut known = self.trust.accepted.lock().await;
        let tokens = self.settings.tokens.clone();
        let cas = self.settings.client_cas.clone();
        let read = move || {
            let mut anchors = Anchors::new();
            // With an empty or unusable file, the admin API accepts no token either.
            if let Some(source) = tokens
                && let Ok(tokens) = source.load()
            {
                for (name, hash) in tokens.hashes() {
                    anchors.insert(token_anchor(name, &hash));
                }
            }
            if let Some(cas) = cas {
                for fingerprint in cas.fingerprints() {
                    anchors.insert(ca_anchor(&fingerprint));
                }
            }
            anchors
        };
        let mut current = tokio::task::spawn_blocking(read).await.map_err(Problem::internal)?;
        if let Some(sso) = &self.settings.sso {
            current.insert(sso.anchor());
        }
        if let Some(before) = known.replace(current.clone()) {
            self.trust.withdrawn.lock().anchors.extend(before.difference(&current).cloned());
        } else {
            self.trust.withdrawn.lock().all_but = Some(current.clone());
        }
        self.sessions.remove_local(|record| anchor_of(record).is_some_and(|anchor| !current.contains(&anchor)));
        Ok(current)
    }

    async fn remove_withdrawn(&self) -> Outcome<()> {
        let _turn = self.trust.removing.lock().await;
        let withdrawn = self.trust.withdrawn.lock().clone();
        if withdrawn == Withdrawn::default() {
            return Ok(());
        }
        let ends = |record: &Record| anchor_of(record).is_some_and(|anchor| withdrawn.contains(&anchor));
        self.sessions.remove_anchored(self.settings.admin.services()?, &ends).await?;
        let mut pending = self.trust.withdrawn.lock();
        pending.anchors.retain(|anchor| !withdrawn.anchors.contains(anchor));
        pending.all_but = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// K4.
    #[test]
    fn a_record_without_an_anchor_ends_unless_it_comes_from_a_key_or_the_socket() {
        let at_start = Withdrawn { all_but: Some([token_anchor("kept", b"hash")].into()), ..Withdrawn::default() };
        for (owner, ends) in [
            (r#"{"Token":"kept"}"#, true),
            (r#"{"Caller":"certificate c0ffee"}"#, true),
            (r#"{"Caller":"uid 0"}"#, false),
            (r#"{"Caller":"link of token kept@acme"}"#, true),
            (r#"{"Caller":"link of certificate c0ffee@acme"}"#, true),
            (r#"{"Caller":"link of uid 0@acme"}"#, false),
            (r#"{"Key":"k"}"#, false),
        ] {
            let text = format!(r#"{{"id":"1f","owner":{owner},"credential":"2e","proof":null,"expires":9}}"#);
            let anchor = anchor_of(&serde_json::from_str(&text).unwrap());
            assert_eq!(anchor.is_some_and(|anchor| at_start.contains(&anchor)), ends, "{owner}");
        }
    }
}

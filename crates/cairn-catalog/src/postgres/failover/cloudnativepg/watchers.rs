//! Counts the replicas of Cairn's operator, which are the promotion gate's watchers under CloudNativePG (P14). Gateways may not
//! read the operator's pods, so each replica announces itself in an annotation of the ConfigMap with the votes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::CloudNativePg;
use super::api::ClusterApi;
use crate::postgres::Members;
use crate::postgres::promote::now;

/// The annotation with the [`Announcements`].
const WATCHERS: &str = "cairn/watchers";
/// An announcement makes a concurrent vote conflict, so announcements are rare.
const INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long an announcement counts. It allows for clocks that differ by half a minute.
const LIFETIME_SECONDS: u64 = 50;

/// The Unix time of each replica's last announcement, by the name of its pod. A replica that keeps restarting counts once.
type Announcements = BTreeMap<String, u64>;

fn remove_expired(announcements: &mut Announcements, now: u64) {
    announcements.retain(|_, time| time.abs_diff(now) <= LIFETIME_SECONDS);
}

/// One replica approves every promotion by itself, so a second one is enough for the loss of a zone.
fn count(mut announcements: Announcements, now: u64) -> Members {
    remove_expired(&mut announcements, now);
    Members { expected: 2, needed: 1, working: vec![String::new(); announcements.len()], missing: Vec::new() }
}

impl ClusterApi {
    /// Never returns.
    pub(super) async fn announce_watcher(&self) {
        let pod = std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME")).unwrap_or_default();
        loop {
            // The driver's other loops log the errors of the API server.
            let is_stored = self.announce(&pod).await == Ok(true);
            sleep(if is_stored { INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    async fn announce(&self, pod: &str) -> Result<bool, String> {
        let Some(stored) = self.record(true).await? else { return Ok(false) };
        let mut announcements: Announcements = stored.message(WATCHERS).unwrap_or_default();
        remove_expired(&mut announcements, now());
        announcements.insert(pod.to_owned(), now());
        self.post(&stored, WATCHERS, Some(announcements)).await
    }
}

impl CloudNativePg {
    /// Returns `None` until a replica has announced itself, because the operator of 0.7.0 does not.
    pub(super) async fn read_watchers(&self) -> Result<Option<Members>, String> {
        if self.lease().await?.record().is_none() {
            return Ok(None);
        }
        let announcements = self.record().await?.and_then(|stored| stored.message(WATCHERS));
        Ok(announcements.map(|announcements| count(announcements, now())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_counts_until_it_has_missed_several_announcements() {
        let announcements = Announcements::from([("stopped".to_owned(), 1000), ("running".to_owned(), 1040)]);
        let working = |now| count(announcements.clone(), now).working.len();
        assert_eq!([1040, 1060, 1100].map(working), [2, 1, 0]);
        assert_eq!(working(1010), 2, "the gateway's clock is slightly behind");
        assert_eq!(working(100), 0, "a time in the far future would count long after its replica has stopped");
    }
}

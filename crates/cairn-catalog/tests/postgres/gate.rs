//! What a gateway does with the promotion gate's record (P14), and which promotions need a review (P5). The tests act as the
//! cluster manager and as the gate's driver.

use std::time::Duration;

use cairn_catalog::CatalogError;
use cairn_catalog::postgres::gate::{Approval, Permit, Record};
use cairn_catalog::postgres::{Coverage, Failover, PostgresSettings, inspect, migrate};

use crate::common::{WAIT, assert_unavailable, gateway, open_session};
use crate::elections::{follow, position};
use crate::server::Server;
use crate::standby_reads::{Cluster, assert_found, assert_waits};

fn approval(server: &Server, timeline: i64) -> Approval<String> {
    Approval { server: server.host(), timeline, permit: Permit::Standing }
}

impl Cluster {
    async fn with_gate() -> Self {
        let cluster = Self::start(2).await;
        let system = cluster.catalog.machine().verified_primary().expect("a primary").instance.system;
        let approved = approval(&cluster.primary, 1);
        *cluster.manager.record() =
            Some(Record { system, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false });
        cluster.until_coverage(|coverage| *coverage == Coverage::Protected).await;
        cluster.heartbeats(4).await;
        cluster
    }

    async fn until_coverage(&self, is_expected: fn(&Coverage) -> bool) {
        WAIT.until("the coverage", async || is_expected(&self.catalog.machine().protection().coverage)).await;
    }

    /// Crashes the primary, and promotes the most advanced standby without an approval. It becomes the first of the standbys.
    async fn fail_over(&mut self) {
        self.primary.crash();
        if position(&self.standbys[0]).await < position(&self.standbys[1]).await {
            self.standbys.reverse();
        }
        let winner = &self.standbys[0];
        winner.set(&winner.connect().await, "synchronous_standby_names", "ANY 1 (*)").await;
        winner.promote();
    }

    /// Approves the promoted server, with one more change of the record, and waits for a lease on it.
    async fn approve(&self, change: impl FnOnce(&mut Record<String>)) {
        if let Some(record) = &mut *self.manager.record() {
            record.approved = approval(&self.standbys[0], 2);
            change(record);
        }
        follow(&self.standbys[1], &self.standbys[0]).await;
        WAIT.until("a lease", async || self.catalog.machine().verified_timeline() == Some(2)).await;
    }

    async fn awaits_review(&self) -> bool {
        self.catalog.machine().has_unreviewed_loss().await.expect("the generations")
    }
}

/// P5, P14. The standbys stream, and the witness confirms the primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_gateway_acknowledges_nothing_without_a_record() {
    let mut cluster = Cluster::with_gate().await;
    cluster.fail_over().await;
    cluster.approve(|_| {}).await;
    let lost = cluster.manager.record().take().expect("a record");
    let settings = PostgresSettings { failover: Failover::Gated, wait_max: Duration::from_secs(3), ..cluster.settings.clone() };
    cluster.catalog = gateway(settings.clone());
    assert_unavailable(&migrate(&settings).await, "no record of approvals", "a gateway that starts must wait");
    assert!(cluster.write("refused").await.is_err());
    assert_eq!(cluster.catalog.machine().verified_primary(), None);
    assert_eq!(cluster.catalog.machine().protection().blocked.expect("a block").reason, "no record");
    let without_witness = migrate(&PostgresSettings { witness: None, ..settings }).await;
    assert!(matches!(without_witness, Err(CatalogError::Refused(_))), "{without_witness:?}");

    let excluded = [Some(cluster.primary.host()), None];
    *cluster.manager.record() = Some(Record { first_timeline: 2, excluded, is_proved: true, ..lost });
    WAIT.until("a write", async || cluster.write("second").await.is_ok()).await;
    assert!(!cluster.awaits_review().await, "the exclusion of a first record is no override");

    cluster.manager.record().take();
    WAIT.until("the end of the lease", async || cluster.catalog.machine().verified_primary().is_none()).await;
    cluster.catalog = gateway(cluster.settings.clone());
    cluster.write("third").await.expect("a write under external failover");
    cluster.until_coverage(|coverage| matches!(coverage, Coverage::External(_))).await;
}

/// P6, P14.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_promoted_server_serves_nothing_until_it_is_approved() {
    let mut cluster = Cluster::with_gate().await;
    cluster.fail_over().await;
    let machine = cluster.catalog.machine();
    let refusal = format!("on timeline 1, not {} on timeline 2", cluster.standbys[0].host());
    let is_refused = || machine.servers().into_iter().filter_map(|server| server.error).any(|error| error.contains(&refusal));
    WAIT.until("the refusal", async || is_refused()).await;
    let mut read = cluster.read("first");
    assert_waits(&mut read, "the promoted server is not approved").await;
    assert_eq!(machine.verified_primary(), None);

    cluster.approve(|_| {}).await;
    assert_found(read).await;
    assert!(!cluster.awaits_review().await);
}

/// P5. No gateway knows the commits of the old primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_approved_promotion_needs_no_review() {
    let mut cluster = Cluster::with_gate().await;
    cluster.fail_over().await;
    cluster.catalog = gateway(cluster.settings.clone());
    cluster.approve(|_| {}).await;
    assert!(cluster.awaits_review().await, "the record may have been restored with the catalog");
    let machine = cluster.catalog.machine();
    let approved = machine.approved_timelines().await.expect("a response").expect("the new timeline");
    machine.attest(&approved).await.expect("an attestation");
    assert!(!cluster.awaits_review().await);

    machine.note_restored().await.expect("a restore");
    machine.attest(&approved).await.expect("an attestation");
    assert!(cluster.awaits_review().await, "no approval ends the review of a restore");
}

/// P5, P14. A gateway without a witness ignores the record, as those of earlier releases do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_gateway_that_ignores_the_gate_keeps_reviews() {
    let mut cluster = Cluster::with_gate().await;
    assert!(!inspect(&cluster.settings).await.expect("a primary").has_ungated_sessions);
    open_session(&gateway(PostgresSettings { witness: None, ..cluster.settings.clone() })).await;
    cluster.until_coverage(|coverage| matches!(coverage, Coverage::Unprotected(_))).await;
    assert!(inspect(&cluster.settings).await.expect("a primary").has_ungated_sessions);

    cluster.fail_over().await;
    cluster.catalog = gateway(cluster.settings.clone());
    cluster.approve(|_| {}).await;
    cluster.standbys[0].connect().await.batch_execute("DELETE FROM catalog.sessions").await.expect("no sessions");
    cluster.until_coverage(|coverage| *coverage == Coverage::Protected).await;
    assert_eq!(cluster.catalog.machine().approved_timelines().await.expect("a response"), None);
    assert!(cluster.awaits_review().await);
}

/// P5, P6, P14. The gateway finds all its own commits on the new primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_override_starts_a_review_and_ends_reads_from_the_standbys() {
    let mut cluster = Cluster::with_gate().await;
    cluster.fail_over().await;
    let excluded = [Some(cluster.primary.host()), Some(cluster.standbys[1].host())];
    cluster.approve(|record| (record.first_timeline, record.excluded) = (2, excluded)).await;
    let machine = cluster.catalog.machine();
    let generations = machine.generations().await.expect("the generations");
    assert!(generations.now > generations.reviewed, "{generations:?}");
    assert_eq!(machine.approved_timelines().await.expect("a response"), None);
    assert!(machine.standby_reads_disabled().is_some_and(|reason| reason.contains("awaits a new copy")));

    machine.note_reviewed(generations).await.expect("a review");
    cluster.catalog = gateway(cluster.settings.clone());
    assert!(!cluster.awaits_review().await, "one review is enough");
}

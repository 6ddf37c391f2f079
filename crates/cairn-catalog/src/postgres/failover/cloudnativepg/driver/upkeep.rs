//! Creates the record, deletes one that no longer applies, and publishes why there is no record or no approval.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::lease::PrimaryLease;
use super::super::promotion::VIEW;
use super::super::status::ClusterStatus;
use super::survey::{Quiescence, Survey};
use super::{Errors, GateDriver, PATIENCE};
use crate::postgres::failover::approvals::excludes_any;
use crate::postgres::gate::{self, Approval, Decision, Observation, Permit, Record, Refusal};
use crate::postgres::gate_view::GateView;
use crate::postgres::promote::now;

const INTERVAL: Duration = Duration::from_secs(2);
/// How often the chart's admission policy is tested. The record is created only after the policy has passed two tests in a row,
/// so that every API server knows the policy by then.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);
/// The message of the chart's policy. Kubernetes identifies a denial by nothing else, so it must never change.
const DENIAL: &str = "the promotion gate has not approved this instance";

/// What one replica remembers between two rounds.
#[derive(Default)]
struct Upkeep {
    tested: Option<Instant>,
    /// Whether the policy was in force at the last test.
    has_policy: Option<bool>,
    /// The same for the test before it.
    had_policy: Option<bool>,
    /// The version of the Lease, and when the approved instance was last seen to renew it.
    renewed: Option<(String, Instant)>,
    quiescence: Quiescence,
}

impl Upkeep {
    /// Returns the time since a primary was last seen to renew the Lease.
    fn observe_renewal(&mut self, lease: &PrimaryLease, status: &ClusterStatus) -> Duration {
        let has_primary = lease.holder().is_some() && status.settled_primary().is_some();
        if let Some((version, renewed_at)) = &self.renewed {
            let is_renewed = has_primary && version != lease.version();
            if !is_renewed {
                return renewed_at.elapsed();
            }
        }
        self.renewed = Some((lease.version().to_owned(), Instant::now()));
        Duration::ZERO
    }
}

fn first_record(system: i64, server: &str, timeline: i64) -> Record<String> {
    let approved = Approval { server: server.to_owned(), timeline, permit: Permit::Standing };
    Record { system, first_timeline: timeline, approved, previous: None, excluded: [None, None] }
}

impl GateDriver {
    /// Never returns.
    pub(super) async fn maintain_record(&self) {
        let mut upkeep = Upkeep::default();
        let mut errors = Errors::default();
        loop {
            errors.log(self.upkeep(&mut upkeep).await);
            sleep(INTERVAL).await;
        }
    }

    async fn upkeep(&self, upkeep: &mut Upkeep) -> Result<(), String> {
        let lease = self.api.lease(false).await?;
        let lease_exists = !lease.version().is_empty();
        if !lease_exists {
            return Ok(());
        }
        if upkeep.tested.is_none_or(|tested| tested.elapsed() >= POLICY_INTERVAL) {
            let Some(has_policy) = self.has_policy(&lease).await? else { return Ok(()) };
            upkeep.had_policy = upkeep.has_policy;
            upkeep.has_policy = Some(has_policy);
            upkeep.tested = Some(Instant::now());
        }
        if upkeep.has_policy == Some(false) {
            self.delete_record(&lease, "the admission policy is not in force").await?;
            return self.publish(None).await;
        }
        let status = self.api.status_within_lease().await?;
        let view = match lease.record() {
            None if lease.has_record() => return self.delete_record(&lease, "it has missed a promotion").await,
            None if upkeep.had_policy != Some(true) => Some(problem("the admission policy has just been installed".to_owned())),
            None => self.create_record(&lease, &status).await.err().map(problem),
            Some(_) if status.current_primary.is_empty() => return self.delete_record(&lease, "the Cluster is new").await,
            // An excluded instance must not win an election without the gate.
            Some(record) if !status.suits_gate() && !excludes_any(record) => {
                return self.delete_record(&lease, "the Cluster's replication has changed").await;
            }
            Some(record) if status.system().is_some_and(|system| system != record.system) => {
                return self.delete_record(&lease, "it has another system identifier").await;
            }
            Some(record) => {
                self.execute_override(&lease, record, &status, &mut upkeep.quiescence).await?;
                self.readmit(&lease, record).await?;
                let has_primary = upkeep.observe_renewal(&lease, &status) < PATIENCE;
                if has_primary { None } else { self.explain_outage(record, &status).await }
            }
        };
        self.publish(view).await
    }

    /// Queries the instances to find out why there is no primary. See [`explain`].
    async fn explain_outage(&self, record: &Record<String>, status: &ClusterStatus) -> Option<GateView> {
        match self.survey(status, None).await {
            Ok(survey) => explain(record, survey),
            Err(error) => Some(problem(format!("Cairn's operator cannot query the instances: {error}"))),
        }
    }

    /// Whether the admission policy is in force. The test is a dry run that gives the Lease to an unapproved holder, so it needs
    /// no permission to read the policy. `None` if the Lease has just changed.
    async fn has_policy(&self, lease: &PrimaryLease) -> Result<Option<bool>, String> {
        let mut wrong = lease.clone();
        wrong.set_record(Some(&first_record(0, "approved", 1)));
        wrong.set_holder("unapproved");
        match self.api.try_lease(&wrong).await {
            // The API server has admitted an unapproved holder.
            Ok(true) => Ok(Some(false)),
            Ok(false) => Ok(None),
            Err(error) if error.contains(DENIAL) => Ok(Some(true)),
            Err(error) => Err(format!("cannot test the admission policy: {error}")),
        }
    }

    async fn delete_record(&self, lease: &PrimaryLease, reason: &str) -> Result<(), String> {
        if lease.has_record() && self.change(lease, |lease| lease.set_record(None)).await? {
            tracing::warn!(reason, "deleted the record of the promotion gate, which turns the gate off");
        }
        Ok(())
    }

    /// Creates the record, with the current primary as the approved instance. No other instance can be promoted while that
    /// primary keeps the Lease. Fails with the reason why the gate must stay off.
    async fn create_record(&self, lease: &PrimaryLease, status: &ClusterStatus) -> Result<(), String> {
        if !status.suits_gate() {
            return Err("the Cluster must have three instances, and the chart's postgresql.synchronous".to_owned());
        }
        let name = &status.current_primary;
        let address = match status.settled_primary() {
            Some(address) if lease.holder() == Some(name) => address,
            _ => return Err("the Cluster has no primary".to_owned()),
        };
        let timeline = lease.timeline().ok_or("the gate needs CloudNativePG 1.31 or later")?;
        let survey = self.survey(status, None).await?;
        if let Some((server, error)) = survey.silent.first_key_value() {
            return Err(format!("Cairn's operator cannot query {server}: {error}"));
        }
        let system = survey.report(name).filter(|report| report.is_primary).ok_or("the Cluster has no primary")?.system;
        let do_both_standbys_stream = survey.reports.len() == 3 && survey.receiving.len() == 2;
        let are_all_on_timeline = survey
            .reports
            .iter()
            .all(|report| report.system == system && report.timeline == timeline && report.newest_timeline == timeline);
        if !do_both_standbys_stream || !are_all_on_timeline {
            return Err("both standbys must stream the primary's timeline first".to_owned());
        }
        if !self.is_settled(status, address).await? {
            return Err("the primary is held, or the catalog awaits review".to_owned());
        }
        if self.change(lease, |lease| lease.set_record(Some(&first_record(system, name, timeline)))).await? {
            tracing::info!(pod = name, timeline, "created the record of the promotion gate, which turns the gate on");
        }
        Ok(())
    }

    /// Stores the view in the failover record, if it differs in more than its time. After a conflict, the next round tries again.
    async fn publish(&self, view: Option<GateView>) -> Result<(), String> {
        let Some(stored) = self.api.record(true).await? else { return Ok(()) };
        let published = stored.message::<GateView>(VIEW).map(|published| GateView { observed_ms: 0, ..published });
        if published != view {
            self.api.post(&stored, VIEW, view.map(|view| GateView { observed_ms: now() * 1000, ..view })).await?;
        }
        Ok(())
    }
}

fn problem(problem: String) -> GateView {
    GateView { problem: Some(problem), ..GateView::default() }
}

/// Explains why there is no primary. `None` if a server can be approved, or runs as the approved primary.
fn explain(record: &Record<String>, Survey { reports, silent, .. }: Survey) -> Option<GateView> {
    let approved = &record.approved.server;
    let mut waits_for = vec![approved.clone()];
    let mut problem = format!("{approved} does not respond, and no other instance has proof that it has every write");
    for candidate in reports.iter().map(|report| &report.server) {
        match gate::decide(record, &Observation { candidate, is_fenced: true, has_standing_permits: true, reports: &reports }) {
            Decision::Refuse(Refusal::NoSecondServer) => {
                waits_for = silent.keys().filter(|server| !record.excludes(server)).cloned().collect();
                problem = format!("no second instance can confirm that {candidate} has every write");
            }
            Decision::Refuse(Refusal::Unapproved(server)) => {
                waits_for.clear();
                problem = format!("the timeline of {server} contradicts the record");
            }
            Decision::Refuse(_) => {}
            _ => return None,
        }
    }
    Some(GateView { problem: Some(problem), waits_for, reports, silent, ..GateView::default() })
}

//! Keeps the record: has it created, deletes one that no longer applies, and publishes why there is no record or no approval.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::lease::PrimaryLease;
use super::super::promotion::VIEW;
use super::super::status::ClusterStatus;
use super::first::UNSUITED;
use super::survey::{Quiescence, Survey};
use super::{Election, Errors, GateDriver, PATIENCE};
use crate::postgres::gate::{self, Approval, Decision, Observation, Permit, Record, Refusal};
use crate::postgres::gate_view::GateView;
use crate::postgres::promote::now;

const INTERVAL: Duration = Duration::from_secs(2);
/// How often the chart's admission policy is tested. The record is created only after the policy has passed two tests in a row,
/// so that every API server knows the policy by then.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);
/// The message of the chart's policy. Kubernetes identifies a denial by nothing else, so it must never change.
const DENIAL: &str = "the promotion gate has not approved this instance";
const NO_POLICY: &str = "the chart's admission policy is not in force. Upgrade or sync the release to create it";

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
    /// The proof for an override.
    quiescence: Quiescence,
    /// The progress towards a first record.
    first: Election,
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
        let lease = self.api.lease(true).await?;
        if !lease.exists() {
            let reason = self.check_release().await.err().unwrap_or_else(|| "CloudNativePG has not created its Lease".to_owned());
            return self.publish(Some(problem(reason))).await;
        }
        if upkeep.tested.is_none_or(|tested| tested.elapsed() >= POLICY_INTERVAL) {
            let Some(has_policy) = self.has_policy(&lease).await? else { return Ok(()) };
            upkeep.had_policy = upkeep.has_policy;
            upkeep.has_policy = Some(has_policy);
            upkeep.tested = Some(Instant::now());
        }
        if upkeep.has_policy == Some(false) {
            self.delete_record(&lease, "the admission policy is not in force").await?;
            return self.publish(Some(problem(NO_POLICY.to_owned()))).await;
        }
        let status = self.api.status_within_lease().await?;
        match lease.record() {
            None if lease.has_record() => return self.delete_record(&lease, "it has missed a promotion").await,
            None if upkeep.had_policy != Some(true) => {
                return self.publish(Some(problem("the admission policy has just been installed".to_owned()))).await;
            }
            Some(_) if status.current_primary.is_empty() => return self.delete_record(&lease, "the Cluster is new").await,
            Some(record) if status.system().is_some_and(|system| system != record.system) => {
                return self.delete_record(&lease, "it has another system identifier").await;
            }
            _ => {}
        }
        if let Some(request) = self.pending_override().await? {
            return self.execute_override(&lease, request, &status, &mut upkeep.quiescence).await;
        }
        let view = if let Some(record) = lease.record() {
            upkeep.first = Election::default();
            self.readmit(&lease, record, &status).await?;
            let has_primary = upkeep.observe_renewal(&lease, &status) < PATIENCE;
            if !status.suits_gate() {
                Some(problem(UNSUITED.to_owned()))
            } else if has_primary {
                None
            } else {
                self.explain_outage(record, &status).await
            }
        } else {
            self.create_record(&lease, &status, &mut upkeep.first).await.err().map(problem)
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
        let approved = Approval { server: "approved".to_owned(), timeline: 1, permit: Permit::Standing };
        let record = Record { system: 0, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false };
        wrong.set_record(Some(&record));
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
            tracing::warn!(reason, "deleted the record of the promotion gate; writes wait for a new one");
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

//! Executes an administrator's override, and readmits the excluded instances.

use super::super::lease::PrimaryLease;
use super::super::promotion::OVERRIDE;
use super::super::status::ClusterStatus;
use super::GateDriver;
use super::survey::Quiescence;
use crate::postgres::failover::approvals::excludes_any;
use crate::postgres::gate::{self, Decision, Observation, Record, Refusal};
use crate::postgres::promote::{Request, now};

impl GateDriver {
    pub(super) async fn pending_override(&self) -> Result<Option<Request>, String> {
        let request = self.api.record(true).await?.and_then(|stored| stored.message::<Request>(OVERRIDE));
        Ok(request.filter(|request| request.refusal.is_none()))
    }

    /// Takes one step of the pending override. The election's loop keeps the fence while the request is pending.
    pub(super) async fn execute_override(
        &self,
        lease: &PrimaryLease,
        request: Request,
        status: &ClusterStatus,
        quiescence: &mut Quiescence,
    ) -> Result<(), String> {
        let candidate = &request.server;
        let survey = self.survey(status, None).await?;
        if let Err(refusal) = request.check(lease.record(), &survey.reports, now()) {
            return self.refuse(&request, refusal).await;
        }
        let Some(fence) = lease.fence() else { return self.change(lease, |lease| lease.set_fence(true)).await.map(drop) };
        // The administrator has stopped the other two, so only the candidate could acknowledge a heartbeat.
        let is_fenced = quiescence.observe(fence, &survey, 1);
        let observation = Observation { candidate, is_fenced, has_standing_permits: true, reports: &survey.reports };
        let overridden = match gate::decide_override(&observation, request.others.clone()) {
            Decision::Approve(overridden) => overridden,
            Decision::Refuse(Refusal::NotFenced) if survey.standbys().count() == 1 => return Ok(()),
            _ => return self.refuse(&request, format!("{candidate} does not run as a standby")).await,
        };
        let mut claims = Vec::new();
        for other in &request.others {
            claims.extend(self.claim(other).await?);
        }
        let write = |lease: &mut PrimaryLease| {
            lease.approve(&overridden);
            lease.set_excluded_claims(&claims);
        };
        if self.pending_override().await?.as_ref() == Some(&request) && self.change(lease, write).await? {
            tracing::warn!(pod = candidate, "an administrator has overridden the promotion gate");
            // If this write conflicts, the election's loop replaces the `targetPrimary` instead.
            self.redirect(status, candidate).await?;
        }
        Ok(())
    }

    async fn refuse(&self, request: &Request, refusal: String) -> Result<(), String> {
        let Some(stored) = self.api.record(true).await? else { return Ok(()) };
        if stored.message::<Request>(OVERRIDE).as_ref() == Some(request) {
            self.api.post(&stored, OVERRIDE, Some(Request { refusal: Some(refusal), ..request.clone() })).await?;
        }
        Ok(())
    }

    /// Readmits each excluded instance whose old volume claim is gone. That is safe because CloudNativePG fills a new claim with
    /// a copy of the primary, which holds the Lease and so is approved. Unless an override has excluded it, an instance also
    /// counts again once it follows that primary.
    pub(super) async fn readmit(
        &self,
        lease: &PrimaryLease,
        record: &Record<String>,
        status: &ClusterStatus,
    ) -> Result<(), String> {
        let mut readmitted = record.clone();
        for server in record.excluded.iter().flatten() {
            // Only an override records the claims.
            if self.claim(server).await?.is_none_or(|uid| record.is_overridden() && !lease.is_excluded_claim(&uid)) {
                readmitted.readmit(server);
            }
        }
        let primary = &record.approved.server;
        if record.is_proved && excludes_any(&readmitted) && lease.holder() == Some(primary) {
            let survey = self.survey(status, None).await?;
            let has_returned = survey.receiving.iter().any(|server| readmitted.excludes(server));
            if has_returned && survey.report(primary).is_some() {
                let followers = self.followers(status, &survey, primary).await?;
                readmitted = readmitted.with_followers(&survey.reports, &followers).unwrap_or(readmitted);
            }
        }
        if readmitted != *record && self.change(lease, |lease| lease.set_record(Some(&readmitted))).await? {
            tracing::info!(still_excluded = ?readmitted.excluded, "an excluded instance counts again");
        }
        Ok(())
    }

    /// The UID of the claim with an instance's data directory.
    async fn claim(&self, instance: &str) -> Result<Option<String>, String> {
        let claim = self.api.core(&format!("persistentvolumeclaims/{instance}")).await?;
        Ok(claim.map(|claim| claim["metadata"]["uid"].as_str().unwrap_or_default().to_owned()))
    }
}

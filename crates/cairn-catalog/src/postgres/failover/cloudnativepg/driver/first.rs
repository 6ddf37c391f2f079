//! What the driver does while the Lease has no record: it lets the current primary start, and creates the record (ADR 123).

use std::time::Duration;

use cairn_types::failover::{CLOUDNATIVEPG_MIN, ManagerReport};

use super::super::lease::PrimaryLease;
use super::super::status::{ClusterStatus, PENDING};
use super::survey::Survey;
use super::{Election, GateDriver, PATIENCE};
use crate::postgres::gate::{self, Census, Observation, Obstacle, Record};

/// How long a first record waits for a third instance, which may only be restarting. Gateways of release 0.7.0 take each
/// exclusion for an override, and start a review.
const THIRD_WAIT: Duration = Duration::from_secs(60);
/// Stands for a third instance that has no volume yet. It will be a copy of the approved primary, so it needs no exclusion.
const UNBORN: &str = "";

pub(super) const UNSUITED: &str = "the Cluster must have three instances, and the chart's postgresql.synchronous";

/// Why a round has created no record.
enum Wait {
    /// The candidate can still succeed.
    Briefly(String),
    /// The `targetPrimary` returns to the current primary if this lasts.
    Stalled(String),
    /// This instance becomes the `targetPrimary`.
    For(String),
}

impl From<String> for Wait {
    fn from(reason: String) -> Self {
        Self::Stalled(reason)
    }
}

fn too_old(version: &str) -> String {
    format!(
        "the promotion gate needs CloudNativePG {CLOUDNATIVEPG_MIN} or later, but the catalog runs {version}. Upgrade \
         CloudNativePG, or roll this upgrade back. Until then, no standby is promoted"
    )
}

impl GateDriver {
    /// Names the instance that may take the Lease. A new or restored Cluster has no current primary yet, and only its first
    /// `targetPrimary` has data.
    pub(super) async fn admit_primary(&self, lease: &PrimaryLease) -> Result<(), String> {
        let ClusterStatus { current_primary, target_primary, .. } = self.api.status_within_lease().await?;
        let primary = if current_primary.is_empty() { target_primary } else { current_primary };
        if lease.admitted_primary() != Some(&primary) {
            self.change(lease, |lease| lease.admit_primary(&primary)).await?;
        }
        Ok(())
    }

    /// Fails if CloudNativePG's operator is too old. It keeps its version up to date on the Cluster's Services.
    pub(super) async fn check_release(&self) -> Result<(), String> {
        let service = self.api.core(&format!("services/{}-rw", self.api.name())).await?.unwrap_or_default();
        let version = service["metadata"]["annotations"]["cnpg.io/operatorVersion"].as_str().unwrap_or_default();
        let report = ManagerReport { version: Some(version.to_owned()), ..ManagerReport::default() };
        if report.is_too_old() == Some(true) { Err(too_old(version)) } else { Ok(()) }
    }

    /// Takes one step towards the first record. The record permits the running primary, or else approves the `targetPrimary`.
    /// Fails with the reason why there is none yet.
    pub(super) async fn create_record(
        &self,
        lease: &PrimaryLease,
        status: &ClusterStatus,
        election: &mut Election,
    ) -> Result<(), String> {
        let candidate = &status.target_primary;
        let is_election = *candidate != status.current_primary;
        if status.current_primary.is_empty() || candidate == PENDING {
            self.check_release().await?;
            return Err("CloudNativePG has not chosen a primary yet".to_owned());
        }
        if lease.fence().is_some() != is_election {
            *election = Election::default();
            self.change(lease, |lease| lease.set_fence(is_election)).await?;
            return Err(format!("CloudNativePG has just chosen {candidate}"));
        }
        let record = match self.prove(lease, status, election).await {
            Ok(record) => record,
            Err(Wait::For(server)) if is_election => {
                self.redirect(status, &server).await?;
                return Err(Obstacle::Prefer(server).to_string());
            }
            // Its standbys may be about to follow a new primary, so only an administrator replaces it.
            Err(Wait::For(server)) => return Err(Obstacle::Prefer(server).to_string()),
            Err(Wait::Stalled(reason)) if is_election && election.note_stall(candidate) >= PATIENCE => {
                if self.redirect(status, &status.current_primary).await? {
                    tracing::warn!(refused = candidate, reason, "refused a promotion, and returned to the current primary");
                }
                return Err(reason);
            }
            Err(Wait::Briefly(reason) | Wait::Stalled(reason)) => return Err(reason),
        };
        let write = |lease: &mut PrimaryLease| if is_election { lease.approve(&record) } else { lease.set_record(Some(&record)) };
        if self.change(lease, write).await? {
            let timeline = record.approved.timeline;
            tracing::info!(pod = candidate, timeline, excluded = ?record.excluded, "created the record of the promotion gate");
        }
        Ok(())
    }

    async fn prove(&self, lease: &PrimaryLease, status: &ClusterStatus, election: &mut Election) -> Result<Record<String>, Wait> {
        self.check_release().await?;
        if !status.suits_gate() {
            return Err(UNSUITED.to_owned().into());
        }
        let candidate = &status.target_primary;
        let mut survey = self.survey(status, None).await?;
        // A standby that holds the Lease may have been approved under a lost record, and can be promoted at any moment.
        survey
            .reports
            .retain(|report| report.is_primary || report.server == *candidate || lease.holder() != Some(&report.server));
        let Some(report) = survey.report(candidate) else { return Err(silence(&survey, candidate).into()) };
        // The Lease has a fence exactly during an election.
        let is_settled = lease.holder() == Some(candidate) && lease.timeline() == Some(report.timeline);
        if report.is_primary != lease.fence().is_none() || (report.is_primary && !is_settled) {
            return Err(format!("{candidate} has not published its timeline as the primary in the Lease yet").into());
        }
        let followers = if report.is_primary { self.followers(status, &survey, candidate).await? } else { Vec::new() };
        let is_fenced = lease.fence().is_some_and(|fence| election.quiescence.observe(fence, &survey, 2));
        let mut names = status.instances().into_keys();
        let census = Census {
            observation: Observation { candidate, is_fenced, has_standing_permits: true, reports: &survey.reports },
            servers: &std::array::from_fn(|_| names.next().unwrap_or_else(|| UNBORN.to_owned())),
            followers: &followers,
            is_held: self.is_held(status, &survey, candidate).await?,
        };
        let mut record = gate::decide_first(&census).map_err(|obstacle| match obstacle {
            Obstacle::Prefer(server) => Wait::For(server),
            Obstacle::NotFenced if survey.standbys().count() >= 2 => Wait::Briefly(obstacle.to_string()),
            _ => Wait::Stalled(obstacle.to_string()),
        })?;
        record.readmit(&UNBORN.to_owned());
        if let Some(third) = record.excluded.iter().flatten().next()
            && report.is_primary
            && election.note_stall(third) < THIRD_WAIT
        {
            return Err(Wait::Briefly(format!("{third} does not follow the primary yet. The gate waits for it for a minute")));
        }
        Ok(record)
    }
}

fn silence(survey: &Survey, instance: &str) -> String {
    let error = survey.silent.get(instance).map_or("it is no instance of the Cluster", String::as_str);
    format!("Cairn's operator cannot query {instance}: {error}")
}

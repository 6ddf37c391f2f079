//! CloudNativePG's primary Lease, whose annotations hold the record and the fence of the promotion gate (P14). No I/O.

use serde_json::{Value, json};

use crate::postgres::ServerInstance;
use crate::postgres::gate::Record;

/// The annotation with the record of approvals. The chart's admission policy reads it too.
const RECORD: &str = "cairn/approval";
/// The annotation with the fence. Its value is the resource version that the Lease had when the fence was set. That value is
/// unique, so a proof about one fence does not count for the next one.
const FENCE: &str = "cairn/fence";
/// The UIDs of the claims that the excluded instances had at the override.
const EXCLUDED_CLAIMS: &str = "cairn/excluded-claims";
/// While there is no record, the only instance that the admission policy lets take the Lease.
const PRIMARY: &str = "cairn/primary";
/// The instance whose unused approval was withdrawn. It is removed with the fence.
const FAILED: &str = "cairn/failed";
/// The primary writes its position here with each renewal. A standby writes a marker here before each `pg_ctl promote`, with a
/// compare-and-swap that requires it to hold the Lease.
const POSITION: &str = "cnpg.io/position";

/// The default stands for a Lease that does not exist.
#[derive(Debug, Clone, Default)]
pub(super) struct PrimaryLease {
    resource: Value,
    stored: Option<Record<String>>,
}

impl PrimaryLease {
    pub(super) fn parse(resource: &[u8]) -> Result<Self, String> {
        let resource: Value = serde_json::from_slice(resource).map_err(|error| format!("cannot parse the Lease: {error}"))?;
        let stored = resource["metadata"]["annotations"][RECORD].as_str().map(serde_json::from_str).transpose();
        let advice = "Remove it, and the operator creates a new one";
        let stored = stored.map_err(|error| format!("the annotation {RECORD} of the Lease is invalid: {error}. {advice}"))?;
        Ok(Self { resource, stored })
    }

    pub(super) fn resource(&self) -> &Value {
        &self.resource
    }

    pub(super) fn version(&self) -> &str {
        self.resource["metadata"]["resourceVersion"].as_str().unwrap_or_default()
    }

    pub(super) fn exists(&self) -> bool {
        !self.version().is_empty()
    }

    pub(super) fn holder(&self) -> Option<&str> {
        self.resource["spec"]["holderIdentity"].as_str().filter(|holder| !holder.is_empty())
    }

    /// The timeline that the last primary has published.
    pub(super) fn timeline(&self) -> Option<i64> {
        serde_json::from_str::<Value>(self.annotation(POSITION)?).ok()?["timeline"].as_i64()
    }

    /// Whether it has a record, even an outdated one.
    pub(super) fn has_record(&self) -> bool {
        self.stored.is_some()
    }

    /// The record, unless it is outdated. It is outdated if the Lease shows a promotion that the record lacks, as after an
    /// election while the chart was uninstalled.
    pub(super) fn record(&self) -> Option<&Record<String>> {
        let record = self.stored.as_ref()?;
        let is_holder_approved = self.holder().is_none_or(|holder| holder == record.approved.server);
        let is_timeline_approved = self.timeline().is_none_or(|timeline| timeline <= record.approved.timeline);
        if is_holder_approved && is_timeline_approved { Some(record) } else { None }
    }

    pub(super) fn fence(&self) -> Option<&str> {
        self.annotation(FENCE)
    }

    pub(super) fn admitted_primary(&self) -> Option<&str> {
        self.annotation(PRIMARY)
    }

    pub(super) fn failed(&self) -> Option<&str> {
        self.annotation(FAILED)
    }

    /// The record that a withdrawal would restore, if the approved instance has not begun its promotion (ADR 123).
    ///
    /// An approval removes the position, so a Lease without one has no marker. The restored approval must be that of the
    /// `current_primary`, because a standby that the record names could promote itself.
    pub(super) fn withdrawn(&self, current_primary: &str) -> Option<Record<String>> {
        let record = self.record().filter(|record| record.approved.server != current_primary)?;
        let withdrawn = record.withdrawn().filter(|withdrawn| withdrawn.approved.server == current_primary)?;
        self.annotation(POSITION).is_none().then_some(withdrawn)
    }

    /// Fails if no gateway may take a lease on this server. Returns whether every lease had ended before its promotion.
    pub(super) fn admit(&self, primary: ServerInstance) -> Result<bool, String> {
        if self.fence().is_some() {
            return Err("Cairn's operator has fenced the primary for an election".to_owned());
        }
        let Some(record) = self.record() else { return Ok(false) };
        if (primary.system, primary.timeline) != (record.system, record.approved.timeline) {
            return Err(format!("the promotion gate has not approved timeline {}", primary.timeline));
        }
        Ok(primary.timeline > record.first_timeline)
    }

    /// Whether a decision about `earlier` still applies. The holder's renewals do not matter.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let is_gate_unchanged = self.stored == earlier.stored && self.annotation(FENCE) == earlier.annotation(FENCE);
        let is_same_lease = self.resource["metadata"]["uid"] == earlier.resource["metadata"]["uid"];
        let is_same_acquisition = self.resource["spec"]["acquireTime"] == earlier.resource["spec"]["acquireTime"];
        let is_marker_unchanged = self.annotation(POSITION).is_some() == earlier.annotation(POSITION).is_some();
        is_gate_unchanged && is_same_lease && is_marker_unchanged && (self.has_record() || is_same_acquisition)
    }

    pub(super) fn is_excluded_claim(&self, uid: &str) -> bool {
        self.annotation(EXCLUDED_CLAIMS).is_none_or(|claims| claims.contains(uid))
    }

    pub(super) fn set_excluded_claims(&mut self, uids: &[String]) {
        self.annotate(EXCLUDED_CLAIMS, Some(uids.join(",")));
    }

    pub(super) fn set_fence(&mut self, is_fenced: bool) {
        self.annotate(FENCE, is_fenced.then(|| self.version().to_owned()));
        self.annotate(FAILED, None);
    }

    pub(super) fn admit_primary(&mut self, instance: &str) {
        self.annotate(PRIMARY, Some(instance.to_owned()));
    }

    pub(super) fn set_record(&mut self, record: Option<&Record<String>>) {
        self.annotate(RECORD, record.and_then(|record| serde_json::to_string(record).ok()));
        self.annotate(PRIMARY, None);
        if record.is_none_or(|record| record.excluded.iter().all(Option::is_none)) {
            self.annotate(EXCLUDED_CLAIMS, None);
        }
        if record.is_none() {
            self.set_fence(false);
        }
        self.stored = record.cloned();
    }

    /// Frees the Lease for the approved instance. The record takes the place of the fence. The old primary's position is removed,
    /// because CloudNativePG would otherwise wait for WAL that was never acknowledged to a client.
    pub(super) fn approve(&mut self, record: &Record<String>) {
        self.set_record(Some(record));
        self.set_fence(false);
        self.annotate(POSITION, None);
        self.set_holder("");
    }

    /// Restores the record from [`Self::withdrawn`], and fences it for another election. The `failed` instance loses the Lease,
    /// and the policy refuses it from now on, so it can no longer write its marker.
    pub(super) fn withdraw(&mut self, withdrawn: &Record<String>, failed: &str) {
        self.set_record(Some(withdrawn));
        self.set_fence(true);
        self.annotate(FAILED, Some(failed.to_owned()));
        self.set_holder("");
    }

    pub(super) fn set_holder(&mut self, holder: &str) {
        self.resource["spec"]["holderIdentity"] = json!(holder);
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.resource["metadata"]["annotations"][name].as_str()
    }

    fn annotate(&mut self, name: &str, value: Option<String>) {
        let annotations = &mut self.resource["metadata"]["annotations"];
        if let Some(value) = value {
            annotations[name] = json!(value);
        } else if let Some(annotations) = annotations.as_object_mut() {
            annotations.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::gate::{Approval, Permit};

    fn record(server: &str, timeline: i64) -> Record<String> {
        let approved = Approval { server: server.to_owned(), timeline, permit: Permit::Standing };
        Record { system: 7, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false }
    }

    /// The record approves `db-1` for timeline 1.
    fn lease(holder: &str, timeline: i64) -> PrimaryLease {
        let annotations = json!({
            RECORD: serde_json::to_string(&record("db-1", 1)).unwrap(),
            POSITION: json!({ "timeline": timeline }).to_string(),
        });
        let metadata = json!({ "resourceVersion": "5", "annotations": annotations });
        PrimaryLease::parse(json!({ "metadata": metadata, "spec": { "holderIdentity": holder } }).to_string().as_bytes()).unwrap()
    }

    fn primary(timeline: i64) -> ServerInstance {
        ServerInstance { system: 7, timeline, started_us: 0 }
    }

    /// P14
    #[test]
    fn the_old_primary_is_refused_from_the_fence_on() {
        let unfenced = lease("db-1", 1);
        assert_eq!(unfenced.admit(primary(1)), Ok(false));
        let mut lease = unfenced.clone();
        lease.set_fence(true);
        assert!(lease.admit(primary(1)).is_err() && !lease.continues(&unfenced));
        lease.approve(&record("db-2", 2));
        let lease = PrimaryLease::parse(lease.resource().to_string().as_bytes()).unwrap();
        assert!(lease.admit(primary(1)).is_err());
        assert_eq!((lease.admit(primary(2)), lease.holder(), lease.timeline()), (Ok(true), None, None));
    }

    /// P14
    #[test]
    fn a_fence_holds_without_a_record() {
        let mut lease = lease("db-1", 1);
        lease.set_record(None);
        lease.admit_primary("db-1");
        lease.set_fence(true);
        assert!(lease.admit(primary(1)).is_err());
        lease.approve(&record("db-2", 2));
        assert_eq!((lease.admitted_primary(), lease.admit(primary(2))), (None, Ok(true)));
    }

    /// P14
    #[test]
    fn an_approval_is_withdrawn_only_before_its_instance_has_marked_the_promotion() {
        let mut lease = lease("db-1", 1);
        lease.approve(&Record { previous: Some(record("db-1", 1).approved), ..record("db-2", 2) });
        lease.set_holder("db-2");
        assert_eq!([lease.withdrawn("db-2"), lease.withdrawn("db-3")], [None, None]);
        let withdrawn = lease.withdrawn("db-1").unwrap();
        assert_eq!(withdrawn, record("db-1", 1));

        let mut marked = lease.clone();
        marked.annotate(POSITION, Some(json!({ "state": "promoting", "pod": "db-2" }).to_string()));
        assert!(marked.withdrawn("db-1").is_none() && !marked.continues(&lease));

        lease.withdraw(&withdrawn, "db-2");
        assert_eq!((lease.record(), lease.holder(), lease.failed()), (Some(&withdrawn), None, Some("db-2")));
        assert!(lease.admit(primary(1)).is_err());
        lease.set_fence(false);
        assert_eq!((lease.failed(), lease.admit(primary(1))), (None, Ok(false)));
    }

    #[test]
    fn a_record_that_has_missed_a_promotion_does_not_count() {
        assert!(lease("db-1", 1).record().is_some() && lease("", 1).record().is_some());
        for outdated in [lease("db-2", 1), lease("db-1", 3), lease("", 2)] {
            assert!(outdated.has_record() && outdated.record().is_none());
            assert_eq!(outdated.admit(primary(3)), Ok(false));
        }
    }
}

//! Decides from a Cluster and its instances' pods whether the primary may be fenced, or a standby repaired. No I/O.

use std::net::IpAddr;

use cairn_types::failover::{FailoverRecord, Repair, RepairRequest};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::Value;

use super::parked::{CONTAINER, is_parked};
use crate::pods::is_ready;

const HEALTHY: &str = "Cluster in healthy state";
/// How long a gateway's repair request stays valid, in seconds.
const REQUEST_AGE_MAX_S: u64 = 60;
/// The minimum time between two clones of a standby. If cloning does not help, repeated clones must not keep the primary busy.
const CLONE_INTERVAL_S: i64 = 6 * 3600;

/// Fails with the reason of the first obstacle that applies.
fn check(obstacles: &[(bool, &'static str)]) -> Result<(), &'static str> {
    obstacles.iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, reason)| Err(*reason))
}

fn check_not_suspended(cluster: &DynamicObject) -> Result<(), &'static str> {
    let annotation = |name: &str| cluster.annotations().get(name).map_or("", |value| value.trim());
    let fenced = annotation("cnpg.io/fencedInstances");
    let are_parked = serde_json::from_str::<Vec<String>>(fenced).is_ok_and(|pods| pods.iter().all(|pod| is_parked(cluster, pod)));
    check(&[
        (!fenced.is_empty() && !are_parked, "an administrator has fenced an instance"),
        (annotation("cnpg.io/hibernation") == "on", "the Cluster is hibernated"),
        (annotation("cnpg.io/reconciliationLoop") == "disabled", "the Cluster's reconciliation is disabled"),
    ])
}

fn address(pod: &Pod) -> Option<IpAddr> {
    pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

/// Whether the PostgreSQL container has started, even if it then crashed. A container that waits for its image or its
/// configuration would also wait with new volumes, so a repair would not help.
fn has_run(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let state = containers.find(|container| container.name == CONTAINER).and_then(|container| container.state.as_ref());
    state.is_some_and(|state| state.waiting.as_ref().is_none_or(|waiting| waiting.reason.as_deref() == Some("CrashLoopBackOff")))
}

/// The pod of the primary, unless CloudNativePG is replacing it.
fn primary<'a>(cluster: &DynamicObject, pods: &'a [Pod]) -> Option<&'a Pod> {
    let status = &cluster.data["status"];
    pods.iter().find(|pod| status["currentPrimary"] == pod.name_any() && status["targetPrimary"] == pod.name_any())
}

/// Whether the Cluster has a ready primary, so that no election can still be running.
pub(super) fn has_primary(cluster: &DynamicObject, pods: &[Pod]) -> bool {
    primary(cluster, pods).is_some_and(is_ready)
}

/// Returns the pod that the votes are against, or the reason why its deletion would not start a safe failover.
pub(super) fn pod_to_fence<'a>(
    record: &FailoverRecord,
    cluster: &DynamicObject,
    pods: &'a [Pod],
) -> Result<&'a Pod, &'static str> {
    check_not_suspended(cluster)?;
    let spec = |path: &str| cluster.data["spec"].pointer(path).unwrap_or(&Value::Null);
    let is_voted = |pod: &&Pod| pod.name_any() == record.pod() && address(pod).is_some() && address(pod) == record.address();
    let obstacles = [
        (spec("/failoverDelay").as_u64().is_some_and(|delay| delay > 0), "the Cluster has a failoverDelay"),
        (spec("/postgresql/synchronous/failoverQuorum") != true, "the Cluster lacks postgresql.synchronous.failoverQuorum"),
        (cluster.data["status"]["phase"] != HEALTHY, "the Cluster is not healthy, so CloudNativePG is already acting"),
        (spec("/instances") != pods.len() || !pods.iter().all(is_ready), "the pod of an instance is not Ready"),
    ];
    check(&obstacles)?;
    primary(cluster, pods).filter(is_voted).ok_or("the votes are not against the current primary")
}

/// Returns the pod that a gateway wants repaired, or the reason why it must stay. `last` is the time of the previous clone.
pub(super) fn pod_to_repair<'a>(
    request: &RepairRequest,
    cluster: &DynamicObject,
    pods: &'a [Pod],
    last: Option<Timestamp>,
    now: Timestamp,
) -> Result<&'a Pod, &'static str> {
    check_not_suspended(cluster)?;
    let is_examined = |pod: &&Pod| pod.name_any() == request.pod && address(pod) == Some(request.address);
    let pod = pods.iter().find(is_examined).ok_or("the pod has been replaced")?;
    let is_same_primary = primary(cluster, pods).is_some_and(|primary| primary.name_any() == request.primary)
        && cluster.data["status"]["timelineID"] == request.timeline.number;
    let others: Vec<_> = pods.iter().filter(|other| other.name_any() != request.pod).collect();
    let is_clone = request.repair == Repair::Clone;
    let are_others_ready = others.len() >= 2 && others.into_iter().all(is_ready);
    let age_s = now.as_second().unsigned_abs().abs_diff(request.requested_s);
    let is_too_soon = last.is_some_and(|last| (now.as_second() - last.as_second()).abs() < CLONE_INTERVAL_S);
    check(&[
        (age_s > REQUEST_AGE_MAX_S, "the request is old, or the clocks differ"),
        (!is_same_primary || request.pod == request.primary, "the primary has changed"),
        (is_clone && !are_others_ready, "the pod of another instance is not Ready"),
        (pod.metadata.deletion_timestamp.is_some() || !has_run(pod), "the pod is terminating, or its container cannot start"),
        (is_clone && is_too_soon, "a standby was cloned in the last six hours"),
    ])?;
    Ok(pod)
}

/// Returns the Lease without its holder, if that is the pod with the fenced UID and the pod is being deleted.
pub(super) fn released(mut lease: Lease, fenced: &str, pods: &[Pod]) -> Option<Lease> {
    let holder = lease.spec.as_mut()?.holder_identity.take()?;
    let pod = pods.iter().find(|pod| pod.metadata.uid.as_deref() == Some(fenced))?;
    (pod.name_any() == holder && pod.metadata.deletion_timestamp.is_some()).then_some(lease)
}

#[cfg(test)]
mod tests {
    use cairn_types::failover::Timeline;
    use serde_json::json;

    use super::*;

    /// A healthy Cluster and its pods, after one replacement in their JSON.
    fn resources(from: &str, to: &str) -> (DynamicObject, Vec<Pod>) {
        let pod = |number| {
            let mut status =
                json!({ "podIP": format!("10.0.0.{number}"), "conditions": [{ "type": "Ready", "status": "True" }] });
            status["containerStatuses"] = json!([{ "name": "postgres", "state": { format!("state-{number}"): {} } }]);
            json!({ "metadata": { "name": format!("db-{number}"), "uid": format!("uid-{number}") }, "status": status })
        };
        let cluster = json!({
            "metadata": { "annotations": { "note": "" } },
            "spec": { "instances": 3, "failoverDelay": 0, "postgresql": { "synchronous": { "failoverQuorum": true } } },
            "status": { "phase": HEALTHY, "currentPrimary": "db-1", "targetPrimary": "db-1", "timelineID": 1 },
        });
        let text = json!([cluster, [pod(1), pod(2), pod(3)]]).to_string();
        assert!(text.contains(from), "{from}");
        serde_json::from_str(&text.replacen(from, to, 1)).unwrap()
    }

    fn decide(from: &str, to: &str) -> Result<String, &'static str> {
        let (cluster, pods) = resources(from, to);
        let timeline = Timeline { system: 1, number: 1 };
        let record = FailoverRecord::default().with_vote("gland", "db-1", [10, 0, 0, 1].into(), timeline).unwrap();
        pod_to_fence(&record, &cluster, &pods).map(|pod| pod.uid().unwrap())
    }

    /// P13
    #[test]
    fn only_the_examined_standby_beside_two_ready_instances_is_cloned() {
        let request = RepairRequest {
            repair: Repair::Clone,
            pod: "db-3".to_owned(),
            address: [10, 0, 0, 3].into(),
            primary: "db-1".to_owned(),
            timeline: Timeline { system: 1, number: 1 },
            requested_s: 30_000,
        };
        let decide = |from: &str, to: &str, last_s, now_s| {
            let (cluster, pods) = resources(from, to);
            let time = |second| Timestamp::from_second(second).unwrap();
            pod_to_repair(&request, &cluster, &pods, Some(time(last_s)), time(now_s)).map_or_else(str::to_owned, Pod::name_any)
        };
        assert!(decide("", "", 0, 30_061).contains("is old"));
        assert!(decide("", "", 10_000, 30_000).contains("six hours"));
        for (from, to, expected) in [
            ("", "", "db-3"),
            (r#""state-3":{}"#, r#""waiting":{"reason":"CrashLoopBackOff"}"#, "db-3"),
            (r#""state-3":{}"#, r#""waiting":{"reason":"ImagePullBackOff"}"#, "cannot start"),
            (r#""note":"""#, r#""cnpg.io/fencedInstances":"[\"db-3\"]""#, "has fenced"),
            (r#""uid":"uid-2""#, r#""deletionTimestamp":"2026-01-01T00:00:00Z""#, "not Ready"),
            (r#""uid":"uid-3""#, r#""deletionTimestamp":"2026-01-01T00:00:00Z""#, "terminating"),
            (r#""targetPrimary":"db-1""#, r#""targetPrimary":"db-3""#, "primary has changed"),
            (r#""timelineID":1"#, r#""timelineID":3"#, "primary has changed"),
            ("10.0.0.3", "10.0.0.9", "replaced"),
        ] {
            let decision = decide(from, to, 0, 30_005);
            assert!(decision.contains(expected), "{to}: {decision}");
        }
    }

    /// P9
    #[test]
    fn only_the_lease_of_the_fenced_and_terminating_pod_is_released() {
        let release = |holder: &str, uid: &str, deleted: Option<&str>| {
            let lease = json!({ "metadata": { "resourceVersion": "7" }, "spec": { "holderIdentity": holder } });
            let pod = json!({ "metadata": { "name": "db-1", "uid": uid, "deletionTimestamp": deleted } });
            released(serde_json::from_value(lease).unwrap(), "fenced", &[serde_json::from_value(pod).unwrap()])
        };
        let deleted = Some("2026-01-01T00:00:00Z");
        let lease = release("db-1", "fenced", deleted).unwrap();
        assert_eq!((lease.resource_version().as_deref(), lease.spec.unwrap().holder_identity), (Some("7"), None));
        assert_eq!(release("db-2", "fenced", deleted), None, "the successor holds it");
        assert_eq!(release("db-1", "recreated", deleted), None, "a later pod has the name");
        assert_eq!(release("db-1", "fenced", None), None, "the pod is not deleted yet");
    }

    /// P9
    #[test]
    fn only_the_voted_primary_of_a_healthy_cluster_is_fenced() {
        assert_eq!(decide("", "").as_deref(), Ok("uid-1"));
        assert!(decide(r#""note":"""#, r#""cnpg.io/fencedInstances":"[]""#).is_ok());
        for (from, to, reason) in [
            (r#""note":"""#, r#""cnpg.io/fencedInstances":"[\"*\"]""#, "has fenced"),
            (r#""note":"""#, r#""cnpg.io/hibernation":"on""#, "hibernated"),
            (r#""note":"""#, r#""cnpg.io/reconciliationLoop":"disabled""#, "is disabled"),
            (r#""failoverDelay":0"#, r#""failoverDelay":30"#, "failoverDelay"),
            ("true", "false", "failoverQuorum"),
            (HEALTHY, "Primary instance is being restarted in-place", "not healthy"),
            (r#""instances":3"#, r#""instances":4"#, "not Ready"),
            ("True", "False", "not Ready"),
            (r#""uid":"uid-2""#, r#""deletionTimestamp":"2026-01-01T00:00:00Z""#, "not Ready"),
            (r#""targetPrimary":"db-1""#, r#""targetPrimary":"pending""#, "not against"),
            ("10.0.0.1", "10.0.0.9", "not against"),
        ] {
            let decision = decide(from, to);
            assert!(decision.as_ref().is_err_and(|found| found.contains(reason)), "{to}: {decision:?}");
        }
    }
}

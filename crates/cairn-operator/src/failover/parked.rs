//! The steps that rewind a *parked* standby: one that CloudNativePG 1.31 has stopped because it diverged (ADR 80). No I/O.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::{Value, json};

/// The name of the instance's container.
pub(super) const CONTAINER: &str = "postgres";
/// Removes `standby.signal`, so that the instance manager runs `pg_rewind` at its next start, and then stops the instance
/// manager, which is process 1. A directory with a backup label keeps the file, because it has just been rewound at a gateway's
/// request.
const SCRIPT: &str = "cd /var/lib/postgresql/data/pgdata; test -e backup_label || rm -f standby.signal; kill 1";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A patch of the pod's ephemeral containers. It makes the instance manager restart, and run `pg_rewind`.
    Restart(Value),
    /// The restart has not happened yet. If the instance were released now, it would start as a primary.
    Wait,
    /// A patch of the Cluster's status that changes the recorded UID of the instance's volume claim. CloudNativePG releases an
    /// instance whose claim is not the one that it parked.
    Release(Value),
}

pub(super) fn is_parked(cluster: &DynamicObject, pod: &str) -> bool {
    cluster.data["status"]["divergedInstances"][pod]["parked"] == true
}

/// Returns `None` unless the pod is parked. The name of the ephemeral container records the progress: it ends with the instance's
/// restart count at the time when the container was added.
pub(super) fn next_step(cluster: &DynamicObject, pod: &Pod) -> Option<Step> {
    let name = pod.name_any();
    if !is_parked(cluster, &name) {
        return None;
    }
    let detected = cluster.data["status"]["divergedInstances"][name.as_str()]["detectedAt"].as_str()?;
    let prefix = format!("cairn-rewind-{}-", detected.replace(|character: char| !character.is_ascii_digit(), ""));
    let spec = pod.spec.as_ref()?;
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let restarts = statuses.iter().find(|status| status.name == CONTAINER)?.restart_count;
    let mut added = spec.ephemeral_containers.iter().flatten();
    if let Some(restarts_before) = added.find_map(|container| container.name.strip_prefix(&prefix)?.parse::<i32>().ok()) {
        let status = json!({ "divergedInstances": { name: { "pvcUID": "rewound" } } });
        let patch = json!({ "metadata": { "resourceVersion": cluster.resource_version() }, "status": status });
        return Some(if restarts > restarts_before { Step::Release(patch) } else { Step::Wait });
    }
    let instance = spec.containers.iter().find(|container| container.name == CONTAINER)?;
    let container = json!({
        "name": format!("{prefix}{restarts}"),
        "image": instance.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-ec", SCRIPT],
        "targetContainerName": CONTAINER,
        "securityContext": instance.security_context,
        "volumeMounts": [{ "name": "pgdata", "mountPath": "/var/lib/postgresql/data" }],
    });
    let metadata = json!({ "resourceVersion": pod.resource_version() });
    Some(Step::Restart(json!({ "metadata": metadata, "spec": { "ephemeralContainers": [container] } })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(is_parked: bool, added: &str, restarts: i32) -> Option<Step> {
        let diverged = json!({ "db-3": { "parked": is_parked, "detectedAt": "12:30" } });
        let cluster = json!({ "metadata": {}, "status": { "divergedInstances": diverged } });
        let pod = json!({
            "metadata": { "name": "db-3" },
            "spec": { "containers": [{ "name": CONTAINER }], "ephemeralContainers": [{ "name": added }] },
            "status": { "containerStatuses": [{ "name": CONTAINER, "restartCount": restarts }] },
        });
        next_step(&serde_json::from_value(cluster).unwrap(), &serde_json::from_value(pod).unwrap())
    }

    /// P13
    #[test]
    fn a_parked_standby_is_released_only_after_the_restart_for_this_divergence() {
        assert_eq!(step(false, "debugger", 2), None);
        let Some(Step::Restart(patch)) = step(true, "cairn-rewind-1100-1", 2) else { panic!("an earlier rewind counts") };
        let added = patch["spec"]["ephemeralContainers"][0]["name"].as_str().unwrap();
        assert_eq!(step(true, added, 2), Some(Step::Wait));
        assert!(matches!(step(true, added, 3), Some(Step::Release(_))));
    }
}

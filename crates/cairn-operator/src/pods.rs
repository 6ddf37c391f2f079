//! The state of a pod.

use k8s_openapi::api::core::v1::Pod;

/// Whether the pod is Ready, and is not being deleted.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none() && conditions.any(|found| found.type_ == "Ready" && found.status == "True")
}

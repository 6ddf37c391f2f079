//! The check with which the Helm chart's hook stops an unsafe installation or upgrade, before anything is applied (ADR 121).
//!
//! The chart renders a [`Plan`] from its values. `found` reads the cluster, and `changes` and `datacentres` compare the two
//! without I/O.

mod changes;
mod datacentres;
mod found;

use serde::Deserialize;
use serde_json::Value;

use self::found::Found;
use crate::controller::OperatorError;

/// What the chart is about to apply.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Plan {
    /// The Helm release.
    release: String,
    /// The name of its ConfigMap.
    name: String,
    /// A checksum of its scheduling rules.
    rules: String,
    is_clustered: bool,
    /// Whether the values have `directories.restore`.
    is_restored: bool,
    /// Whether the chart has detected OpenShift, and leaves the pods' user to it.
    detects_openshift: bool,
    volume_servers: u64,
    /// The zones, or nothing if no datacentre needs a check.
    zones: Vec<Zone>,
    catalog: Option<Catalog>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Zone {
    name: String,
    /// Its `topologyZone`.
    datacentre: Option<String>,
}

/// The CloudNativePG Cluster.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "they are independent facts about the values")]
struct Catalog {
    name: String,
    /// Whether a new Cluster would start without data.
    is_empty: bool,
    has_gateways: bool,
    /// The spec's `imageName` or `imageCatalogRef`.
    image: Value,
    /// Whether the values name the image, instead of the chart.
    names_image: bool,
    /// The major version of PostgreSQL in that image.
    major: Option<u64>,
    /// Whether the chart has rendered the built-in backup only because the store may already have it.
    assumes_built_in_backup: bool,
    /// The directory to which the Cluster archives its WAL.
    archive: Option<String>,
}

/// Compares the plan with the client's namespace. It changes nothing.
///
/// # Errors
/// Fails with every cause and its remedy if the plan is unsafe, or if the API server refuses a request.
pub async fn check(plan: &Plan) -> Result<(), OperatorError> {
    let client = crate::client::connect().await?;
    let found = Found::read(&client, plan).await?;
    let mut refusals = changes::refusals(plan, &found);
    // A sync can be part of a recovery, so rules that are in force stop nothing.
    if !found.has_rules {
        refusals.extend(datacentres::refusal(&plan.zones, &found.datacentres, &found.members));
    }
    if refusals.is_empty() {
        tracing::info!("the chart can be applied");
        return Ok(());
    }
    Err(OperatorError(format!("the chart cannot be applied safely:\n- {}", refusals.join("\n- "))))
}

//! The operator and the chart against a real Kubernetes API server and a real gateway, as a user of `kubectl` sees them.
//!
//! `CAIRN_TEST_SCENARIOS` selects scenarios by parts of their names. Those of COSI and of chart upgrades need the earlier ones of
//! their group.

mod backup;
mod buckets;
mod changes;
mod chart;
pub(super) mod cluster;
mod configuration;
mod cosi;
mod cozystack;
mod faults;
mod fixture;
mod guide;
mod identity;
mod load;
mod manifests;
mod platforms;
mod probes;
mod s3;
mod status;
mod upgrade;
mod velero;
mod without_operator;

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::fixture::Fixture;
use super::service::Scheme;
use super::{Selected, Suite, with_schemes, with_service};
use crate::provision::{self, AWS_CLI_1, COSI_CRDS, CURL, ETCD, HELM, KUBERNETES, Tool};
use crate::pytest::{ONLY, Selection};
use crate::steps::Context;

/// The tools of [`render`].
pub const RENDER_TOOLS: &[&Tool] = &[&HELM, &provision::PYYAML];
/// The tools of [`load`].
pub const LOAD_TOOLS: &[&Tool] = &[&ETCD, &KUBERNETES, &HELM, &CURL];
/// The tools of [`access`].
pub const ACCESS_TOOLS: &[&Tool] =
    &[&ETCD, &KUBERNETES, &HELM, &CURL, &AWS_CLI_1, &COSI_CRDS, &provision::COSI_PROTO, &provision::GRPCURL];
/// The tools of [`faults`].
pub const FAULT_TOOLS: &[&Tool] = &[&ETCD, &KUBERNETES, &HELM, &CURL, &provision::LUA];
/// The tools of [`velero`].
pub const VELERO_TOOLS: &[&Tool] = &[&ETCD, &KUBERNETES, &HELM, &CURL, &AWS_CLI_1, &provision::VELERO];
/// The tools of [`chart`].
pub const CHART_TOOLS: &[&Tool] = &[
    &ETCD,
    &KUBERNETES,
    &HELM,
    &CURL,
    &AWS_CLI_1,
    &COSI_CRDS,
    &provision::CLOUDNATIVEPG,
    &provision::BARMAN_CLOUD_CRDS,
    &provision::GATEWAY_API,
    &provision::PROMETHEUS_OPERATOR,
    &provision::RCLONE,
    &provision::MC,
    &provision::RESTIC,
    &provision::S3CMD,
    &provision::SEAWEEDFS_LARGE_DISK,
];

/// Runs the scenarios of access and of data loss.
pub fn access(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_cluster(context, |fixture, suite| {
        // The driver's sweeps take two minutes, so the other scenarios run in the meantime.
        let sweeps = cosi::scenarios(fixture, suite)?;
        buckets::access(fixture, suite)?;
        status::access(fixture, suite)?;
        cozystack::scenarios(fixture, suite)?;
        configuration::access(fixture, suite)?;
        identity::scenarios(fixture, suite)?;
        suite.check("the COSI driver deletes the Secrets of deleted accesses only", |suite| {
            sweeps.context("an earlier COSI scenario has failed")?.check(fixture, suite)
        })?;
        cosi::cozystack::scenarios(fixture, suite)?;
        faults::access(fixture, suite)?;
        chart::access(fixture, suite)
    })
}

/// Runs the scenarios of the operator's status, limits and faults.
pub fn faults(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_cluster(context, |fixture, suite| {
        let silent = faults::SilentApiServer::start(fixture, suite)?;
        buckets::limits(fixture, suite)?;
        status::scenarios(fixture, suite)?;
        configuration::scenarios(fixture, suite)?;
        faults::scenarios(fixture, suite)?;
        suite.check("an operator whose API server never responds times out and exits", |suite| silent.check(suite))
    })
}

/// Runs the scenarios with many Buckets and with time limits.
pub fn load(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_cluster(context, load::scenarios)
}

/// Runs the scenarios of the chart's manifests and upgrades, and the commands of the docs.
pub fn chart(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_cluster(context, |fixture, suite| {
        suite.check("the commands in the Kubernetes pages work", |suite| guide::scenario(fixture, suite))?;
        manifests::scenarios(fixture, suite)?;
        platforms::scenarios(fixture, suite)?;
        backup::scenarios(fixture, suite)?;
        suite
            .check("SeaweedFS has mutual TLS, and is ready only while it can serve", |suite| probes::scenario(fixture, suite))?;
        upgrade::scenarios(fixture, suite)
    })
}

/// Runs the tests with these pytest markers that render the chart without a cluster.
pub fn render(context: &mut Context<'_>, markers: &str) -> anyhow::Result<()> {
    let tools = context.workspace.tools();
    let mut python = Command::new(provision::PYYAML.program(&tools));
    python.env("CAIRN_TEST_HELM", HELM.program(&tools));
    Selection { markers, ..Selection::of(&["cluster/chart"]) }.run(context, &mut python)
}

/// Runs the Velero scenarios.
pub fn velero(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_schemes(context, &[Scheme::Https], velero::scenarios)
}

/// Starts a gateway, a cluster and an operator, runs the scenarios, and checks the operator's exit and its log.
fn with_cluster(
    context: &mut Context<'_>,
    scenarios: fn(&mut Fixture, &mut Suite<'_, '_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    with_service(context, Scheme::Https, &[], |suite| {
        let mut fixture = Fixture::start(suite)?;
        configuration::configure_gateway(&fixture, suite)?;
        suite.selected = Selected::from_environment();
        scenarios(&mut fixture, suite)?;
        ensure!(suite.checked > 0, "{ONLY} selects no scenario");
        suite.selected = Selected::default();
        suite.check("the operator exits successfully on SIGTERM", |_| {
            // An operator that has only just started may not handle signals yet.
            Fixture::until("the operator is ready", || Ok(super::is_ready(fixture.metrics_port)))?;
            let ended = fixture.operator.take().context("the operator is not running")?.stop()?;
            ensure!(ended.is_some_and(|status| status.success()), "{ended:?}");
            Ok(())
        })?;
        suite.check("every line that the operators logged is JSON", |suite| {
            let log = std::fs::read_to_string(Fixture::operator_log(suite))?;
            let other = log.lines().find(|line| !serde_json::from_str::<Value>(line).is_ok_and(|record| record.is_object()));
            ensure!(!log.is_empty() && other.is_none(), "{other:?}");
            Ok(())
        })
    })
}

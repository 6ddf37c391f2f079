//! `helm upgrade` on a real API server: from the released chart, and through the documented catalog restore.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::super::release::upgrade::{RELEASES, Release};
use super::fixture::{Fixture, page};
use super::manifests::{Manifests, POSTGRESQL_IMAGE, expect};
use crate::pages::Kind;

const NAMESPACE: &str = "upgraded";
/// The variables of `docs/operations/clustered-backup.md`.
const VARIABLES: &str =
    "RELEASE=clusters NAMESPACE=upgraded CHART=chart OLD=clusters-cairn-catalog NEW=catalog-2 TIME=2026-05-04T13:30:00Z";

fn check_later(fixture: &Fixture, suite: &mut Suite<'_, '_>, Release { version, .. }: &Release) -> anyhow::Result<()> {
    suite
        .check(&format!("releases of chart {version} upgrade with their old values"), |suite| from_later(fixture, suite, version))
}

/// Runs every scenario.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite
        .check("releases of chart 0.1.0 upgrade with the current names of their values", |suite| from_released(fixture, suite))?;
    RELEASES.into_iter().skip(1).try_for_each(|release| check_later(fixture, suite, release))?;
    suite.check("a new Cluster gets the pinned image and its sizes, and an existing one keeps its own", |suite| {
        images(fixture, suite)
    })?;
    suite.check("the documented restore switches to a recovered catalog", |suite| restore(fixture, suite))?;
    suite.check("a CloudNativePG before 1.31 is refused", |suite| {
        // This makes the CRD look like that of 1.30. No later scenario uses it.
        let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/immediateShutdownTimeout";
        let patch = json!([{ "op": "remove", "path": path }]);
        fixture.shell(suite, &format!("kubectl patch crd clusters.postgresql.cnpg.io --type=json --patch '{patch}'"))?;
        let upgrade = format!("helm upgrade clusters chart --namespace {NAMESPACE} --reuse-values");
        suite.fails_with(&mut fixture.command(suite, &upgrade), "CloudNativePG 1.31 or later")
    })
}

fn from_released(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let archive = suite.context.workspace.root().join("crates/cairn-operator/fixtures/chart-0.1.0.tgz");
    let released = suite.directory("released")?;
    suite.output(suite.command("tar".as_ref()).arg("-xzf").arg(archive).current_dir(released))?;
    fixture.shell(suite, &format!("kubectl create namespace {NAMESPACE}"))?;
    // The API server refuses changes to immutable fields.
    for example in ["clusters", "directories"] {
        let options = format!("--namespace {NAMESPACE} --values released/cairn/ci/{example}-values.yaml");
        fixture.shell(suite, &format!("helm install {example} released/cairn {options} --set definition.install=false"))?;
        let upgrade = format!("helm upgrade {example} chart {options}");
        suite.fails_with(&mut fixture.command(suite, &format!("{upgrade} --reset-then-reuse-values")), "definition")?;
        fixture.shell(suite, &format!("{upgrade} --set crd.install=false"))?;
    }
    let master = fixture.get(suite, NAMESPACE, "statefulset clusters-cairn-geneva-master")?;
    expect(&master, "/spec/template/spec/containers/0/readinessProbe/tcpSocket", Value::Null)
}

/// Upgrades the chart of a release after the first. That of 0.2.0 calls itself 0.1.0.
fn from_later(fixture: &Fixture, suite: &mut Suite<'_, '_>, version: &str) -> anyhow::Result<()> {
    let archive = suite.context.workspace.root().join(format!("crates/cairn-operator/fixtures/chart-{version}.tgz"));
    let name = format!("from-{}", version.replace('.', "-"));
    let previous = suite.directory(&name)?;
    suite.output(suite.command("tar".as_ref()).arg("-xzf").arg(archive).current_dir(previous))?;
    fixture.shell(suite, &format!("kubectl create namespace {name}"))?;
    for (example, values) in [("clusters", "--reuse-values"), ("directories", "--reset-then-reuse-values")] {
        let script = format!(
            "helm install {name}-{example} {name}/cairn --namespace {name} --values {name}/cairn/ci/{example}-values.yaml --set crd.install=false
             helm upgrade {name}-{example} chart --namespace {name} {values}"
        );
        fixture.shell(suite, &script)?;
    }
    for example in ["existing", "trial"] {
        Manifests::render(fixture, suite, &format!("--values {name}/cairn/ci/{example}-values.yaml"))?;
    }
    Ok(())
}

fn images(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let cluster = "clusters.postgresql.cnpg.io clusters-cairn-catalog";
    expect(&fixture.get(suite, NAMESPACE, cluster)?, "/spec/imageName", Value::Null)?;
    let sizes = "clusters.cloudNativePG.size=50Gi,clusters.cloudNativePG.resources.requests.memory=4Gi";
    // CloudNativePG's webhook writes its default image into a Cluster that names none.
    let script = format!(
        r#"kubectl --namespace {NAMESPACE} patch {cluster} --type=merge --patch '{{"spec": {{"imageName": "older:16"}}}}'
           helm upgrade clusters chart --namespace {NAMESPACE} --reuse-values
           helm install new chart --namespace {NAMESPACE} --values chart/ci/trial-values.yaml --set crd.install=false,{sizes}
           helm upgrade new chart --namespace {NAMESPACE} --reuse-values --set clusters.cloudNativePG.size=1Ti"#
    );
    fixture.shell(suite, &script)?;
    let old = fixture.get(suite, NAMESPACE, cluster)?;
    expect(&old, "/spec/imageName", "older:16")?;
    expect(&old, "/spec/postgresql/parameters/shared_buffers", Value::Null)?;
    let new = fixture.get(suite, NAMESPACE, "clusters.postgresql.cnpg.io new-cairn-catalog")?;
    expect(&new, "/spec/postgresql/parameters/shared_buffers", "1024MB")?;
    expect(&new, "/spec/postgresql/parameters/max_wal_size", "5120MB")?;
    expect(&new, "/spec/probes/liveness/isolationCheck/enabled", false)?;
    expect(&new, "/spec/imageName", POSTGRESQL_IMAGE)
}

fn restore(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let blocks = page(suite, "operations/clustered-backup.md")?;
    let step = |name: &str| {
        let block = blocks.iter().find(|block| block.kind == Kind::Run(name.to_owned()));
        block.map(|block| format!("{VARIABLES}\n{}", block.text)).with_context(|| format!("the page has no block {name:?}"))
    };
    let name = "clusters.cloudNativePG.name=other";
    let recovery = "clusters.cloudNativePG.spec.bootstrap.recovery.backup.name=nightly";
    for (settings, cause) in [
        (format!("gateway.replicas=0,{recovery}"), "would ignore the restore"),
        (format!("gateway.replicas=0,{name}"), "an empty catalog"),
        (format!("{name},{recovery}"), "set gateway.replicas=0"),
    ] {
        let upgrade = format!("helm upgrade clusters chart --namespace {NAMESPACE} --reuse-values --set {settings}");
        suite.fails_with(&mut fixture.command(suite, &upgrade), cause)?;
    }
    let get = |suite: &Suite<'_, '_>, what: &str| fixture.get(suite, NAMESPACE, what);
    let upgrade = format!("helm upgrade clusters chart --namespace {NAMESPACE} --reuse-values --set clusters.cloudNativePG");
    fixture.shell(
        suite,
        &format!(
            "{upgrade}.backup.destination=s3://backups,clusters.cloudNativePG.backup.credentialsSecret=key \
             --set clusters.cloudNativePG.backup.method=barmanObjectStore"
        ),
    )?;
    let old = get(suite, "clusters.postgresql.cnpg.io clusters-cairn-catalog")?;
    fixture.shell(suite, &step("restore")?)?;
    expect(&get(suite, "deployment clusters-cairn-geneva")?, "/spec/replicas", 0)?;
    let schedules = get(suite, "scheduledbackups")?;
    expect(&schedules, "/items/0/spec/cluster/name", "catalog-2")?;
    expect(&schedules, "/items/1", Value::Null)?;
    let later = format!("{upgrade}.restore.time=2026-05-04T14:00:00Z");
    suite.fails_with(&mut fixture.command(suite, &later), "would ignore the restore")?;
    let restored = get(suite, "clusters.postgresql.cnpg.io catalog-2")?;
    let target = json!({ "targetTime": "2026-05-04T13:30:00Z" });
    let recovery = json!({ "source": "clusters-cairn-catalog", "recoveryTarget": target, "database": "cairn", "owner": "cairn" });
    expect(&restored, "/spec/bootstrap", json!({ "recovery": recovery }))?;
    expect(&restored, "/spec/externalClusters/0/barmanObjectStore/destinationPath", "s3://backups")?;
    expect(&restored, "/spec/imageName", old["spec"]["imageName"].clone())?;
    let mut postgresql = old["spec"]["postgresql"].clone();
    postgresql["parameters"]["cairn.restore"] = json!("catalog-2 from clusters-cairn-catalog");
    expect(&restored, "/spec/postgresql", postgresql)?;
    fixture.shell(suite, &step("start the gateways")?)?;
    let gateway = get(suite, "deployment clusters-cairn-geneva")?;
    expect(&gateway, "/spec/replicas", 2)?;
    let wiring = format!("{}{}", gateway["spec"], get(suite, "configmap clusters-cairn")?["data"]);
    for name in ["catalog-2-app", "catalog-2-ca", "host=catalog-2-instances", "upgraded/catalog-2"] {
        ensure!(wiring.contains(name), "the gateways do not use {name}: {wiring}");
    }
    // The old database stays until the administrator deletes it.
    expect(&get(suite, "clusters.postgresql.cnpg.io clusters-cairn-catalog")?, "/spec", old["spec"].clone())
}

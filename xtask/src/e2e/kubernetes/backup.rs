//! The chart's backup through the Barman Cloud plugin, on a real API server. It needs the CRDs of the manifests' scenarios.

use anyhow::ensure;
use serde_json::{Value, json};

use super::super::Suite;
use super::fixture::Fixture;
use super::manifests::{Manifests, POSTGRESQL_IMAGE, container, expect};
use crate::process::capture;

const PLUGIN: &str = "barman-cloud.cloudnative-pg.io";
const VALUES: &str = "clusters.cloudNativePG";
const NAMESPACE: &str = "plugin";

/// Runs every scenario.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("the backup plugin gets the settings of the built-in backup", |suite| settings(fixture, suite))?;
    suite.check("the backup plugin must be installed, and restores with the lost Cluster's image", |suite| {
        installation(fixture, suite)
    })?;
    suite.check("two major versions of PostgreSQL never share an archive", |suite| {
        major_upgrade(fixture, suite, "plugin", "/spec/plugins/0/parameters/serverName")?;
        major_upgrade(fixture, suite, "barmanObjectStore", "/spec/backup/barmanObjectStore/serverName")
    })
}

/// `server_name` points to the directory in a Cluster with this backup method.
fn major_upgrade(fixture: &Fixture, suite: &mut Suite<'_, '_>, method: &str, server_name: &str) -> anyhow::Result<()> {
    let namespace = format!("major-{}", method.to_lowercase());
    let cluster = "clusters.postgresql.cnpg.io cairn-catalog";
    let upgrade = |major: u8, suffix: &str| {
        format!(
            "helm upgrade --install cairn chart --namespace {namespace} --create-namespace --values chart/ci/routes-values.yaml \
             --set crd.install=false,clusters.datacentres=1,{VALUES}.backup.method={method} \
             --set {VALUES}.spec.imageName=registry.example:5000/postgresql:{major}.1,{VALUES}.backup.serverNameSuffix={suffix}"
        )
    };
    let set_healthy = |major: u8| {
        let data = json!({ "image": "any", "majorVersion": major });
        let patch = json!({ "status": { "phase": "Cluster in healthy state", "pgDataImageInfo": data } });
        format!("kubectl --namespace {namespace} patch {cluster} --subresource=status --type=merge --patch '{patch}'")
    };
    fixture.shell(suite, &upgrade(17, ""))?;
    suite.fails_with(&mut fixture.command(suite, &upgrade(18, "pg18")), "is not healthy")?;
    // A Cluster of an older chart has no annotation.
    fixture.shell(suite, &format!("{}\nkubectl --namespace {namespace} annotate {cluster} cairn/archives-", set_healthy(17)))?;
    suite.fails_with(&mut fixture.command(suite, &upgrade(18, "")), "would overwrite")?;
    // The first attempt is cancelled before pg_upgrade has finished.
    fixture.shell(suite, &[upgrade(18, "pg18"), upgrade(17, ""), upgrade(18, "pg18"), set_healthy(18)].join("\n"))?;
    expect(&fixture.get(suite, &namespace, cluster)?, server_name, "cairn-catalog-pg18")?;
    let restore = format!(",gateway.replicas=0,{VALUES}.name=catalog-2,{VALUES}.restore.from=cairn-catalog");
    for (mistake, cause) in [
        (upgrade(18, ""), "would overwrite"),
        (upgrade(17, ""), "only a restore"),
        (upgrade(18, "") + &restore, "need PostgreSQL 17"),
        (upgrade(17, "pg18") + &restore, "need PostgreSQL 18"),
    ] {
        suite.fails_with(&mut fixture.command(suite, &mistake), cause)?;
    }
    fixture.shell(suite, &(upgrade(17, "") + &restore)).map(drop)
}

fn settings(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let render = |setting: &str| Manifests::of_example(fixture, suite, "routes", &format!("{VALUES}.backup.{setting}"));
    let old = render("method=barmanObjectStore")?;
    let new = render("method=plugin")?;
    let suspended = render("suspend=true")?;
    let built_in = &old.get("Cluster", "-catalog")?["spec"]["backup"];
    let store = new.get("ObjectStore", "-catalog")?;
    expect(store, "/spec/configuration", built_in["barmanObjectStore"].clone())?;
    expect(store, "/spec/configuration/wal/maxParallel", 8)?;
    expect(store, "/spec/retentionPolicy", built_in["retentionPolicy"].clone())?;
    expect(store, "/metadata/annotations/helm.sh~1resource-policy", "keep")?;
    let cluster = new.get("Cluster", "-catalog")?;
    expect(cluster, "/spec/backup", json!({ "target": "primary" }))?;
    let parameters = json!({ "barmanObjectName": "check-cairn-catalog" });
    expect(
        cluster,
        "/spec/plugins",
        json!([{ "name": PLUGIN, "enabled": true, "isWALArchiver": true, "parameters": parameters }]),
    )?;
    let schedules: Vec<_> = old.of_kind("ScheduledBackup").chain(new.of_kind("ScheduledBackup")).collect();
    ensure!(schedules.len() == 2, "{schedules:?}");
    expect(schedules[1], "/metadata/name", schedules[0]["metadata"]["name"].clone())?;
    expect(schedules[1], "/spec/pluginConfiguration/name", PLUGIN)?;

    let backup =
        format!("{VALUES}.backup.method=plugin,{VALUES}.backup.destination=s3://backups,{VALUES}.backup.credentialsSecret=key");
    for (cpu, segments) in [("500m", 1), ("2500m", 2), ("16", 4)] {
        let values = format!("{backup},{VALUES}.resources.requests.cpu={cpu}");
        let manifests = Manifests::of_example(fixture, suite, "trial", &values)?;
        expect(manifests.get("ObjectStore", "-catalog")?, "/spec/configuration/wal/maxParallel", segments)?;
    }

    expect(suspended.get("Cluster", "-catalog")?, "/spec/plugins", Value::Null)?;
    for (manifests, repairs) in [(&new, true), (&suspended, false)] {
        let command = container(manifests.get("Deployment", "-backup-reporter")?)["command"].to_string();
        ensure!(command.contains("--base-backup") == repairs, "{command}");
    }
    Ok(())
}

fn installation(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let kubectl = format!("kubectl --namespace {NAMESPACE}");
    let operator = format!(
        "kubectl create namespace {NAMESPACE}
         {kubectl} create deployment operator --image=cloudnative-pg
         {kubectl} label deployment operator app.kubernetes.io/name=cloudnative-pg"
    );
    fixture.shell(suite, &operator)?;
    let upgrade = format!(
        "helm upgrade --install cairn chart --namespace {NAMESPACE} --values chart/ci/routes-values.yaml \
         --set crd.install=false,clusters.datacentres=1"
    );
    suite.fails_with(&mut fixture.command(suite, &upgrade), "lacks the Barman Cloud plugin")?;
    let sidecar = json!({ "spec": { "template": { "spec": { "initContainers": [{ "name": "barman-cloud", "image": "a" }] } } } });
    let service = format!(
        "{kubectl} create service clusterip plugin --tcp=9090
         {kubectl} label service plugin cnpg.io/pluginName={PLUGIN}"
    );
    for (change, warns) in [(format!("{kubectl} patch deployment operator --patch '{sidecar}'"), false), (service, true)] {
        let notes = capture(&mut fixture.command(suite, &format!("{change}\n{upgrade}")))?;
        ensure!(notes.contains("through a Service") == warns, "{notes}");
    }

    let cluster = "clusters.postgresql.cnpg.io";
    let image = POSTGRESQL_IMAGE.replace("system", "standard");
    expect(&fixture.get(suite, NAMESPACE, &format!("{cluster} cairn-catalog"))?, "/spec/imageName", image)?;
    let plugin = |version| format!("{kubectl} set image deployment/operator barman-cloud=plugin-barman-cloud-sidecar:{version}");
    let too_old =
        format!("{}\n{upgrade},gateway.replicas=0,{VALUES}.name=new,{VALUES}.restore.from=cairn-catalog", plugin("v0.13.0"));
    suite.fails_with(&mut fixture.command(suite, &too_old), "cannot restore with this CloudNativePG")?;
    fixture.shell(suite, &plugin("v0.15.1"))?;
    let restore = format!(
        "{upgrade},{VALUES}.spec.imageName=older:18
         {kubectl} delete {cluster} cairn-catalog
         {upgrade},gateway.replicas=0,{VALUES}.name=catalog-2,{VALUES}.restore.from=cairn-catalog
         {kubectl} delete deployment operator"
    );
    fixture.shell(suite, &restore)?;
    let restored = fixture.get(suite, NAMESPACE, &format!("{cluster} catalog-2"))?;
    expect(&restored, "/spec/imageName", "older:18")?;
    let source = json!({ "barmanObjectName": "catalog-2-restore", "serverName": "cairn-catalog" });
    expect(&restored, "/spec/externalClusters/0/plugin/parameters", source)?;
    expect(&fixture.get(suite, NAMESPACE, "objectstores catalog-2-restore")?, "/spec/configuration/wal/maxParallel", 8)?;
    fixture.get(suite, NAMESPACE, "objectstores cairn-catalog").map(drop)
}

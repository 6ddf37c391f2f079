//! The changes of a release that would replace, overwrite or endanger its data. No I/O.

use cairn_types::failover::{CLOUDNATIVEPG_MIN, ManagerReport};
use serde_json::Value;

use super::found::{Found, elements};
use super::{Catalog, Plan};

/// A field that the oldest supported CloudNativePG added to the Cluster.
const FIELD_OF_MIN: &str = "immediateShutdownTimeout";
/// The user of the chart's pods outside OpenShift.
const USER: u64 = 65532;
const IMAGE_FIELDS: [&str; 2] = ["imageName", "imageCatalogRef"];
const RESTORE_GUIDE: &str = "See docs/operations/clustered-backup.md#on-kubernetes";
const UPGRADE_GUIDE: &str = "See docs/operations/upgrade-kubernetes.md#upgrade-postgresql";

/// Returns each cause with its remedy.
pub(super) fn refusals(plan: &Plan, found: &Found) -> Vec<String> {
    let mut refusals = vec![mode(plan, found), directory(plan, found), volume_servers(plan, found), user(plan, found)];
    if let Some(catalog) = &plan.catalog {
        refusals.extend([cloudnativepg(found), switch(catalog, found), image(catalog, found), major_version(catalog, found)]);
        refusals.push(backup_method(catalog, found));
    }
    refusals.into_iter().flatten().collect()
}

fn label<'a>(workload: &'a Value, name: &str) -> Option<&'a str> {
    workload["spec"]["template"]["metadata"]["labels"][name].as_str()
}

fn gateway(workloads: &[Value]) -> Option<&Value> {
    workloads.iter().find(|workload| label(workload, "app.kubernetes.io/component") == Some("gateway"))
}

fn mode(plan: &Plan, found: &Found) -> Option<String> {
    gateway(if plan.is_clustered { &found.stateful_sets } else { &found.deployments })?;
    Some(
        "mode: this release already holds a store in the other mode. Install a second release and import the buckets. See \
         docs/how-to/migrate.md#change-the-helm-charts-mode"
            .to_owned(),
    )
}

fn directory(plan: &Plan, found: &Found) -> Option<String> {
    let in_use = label(gateway(&found.stateful_sets)?, "cairn/directory")?;
    (in_use != "store" && !plan.is_restored).then(|| {
        format!(
            "the store is in the directory {in_use}, and without directories.restore the gateway would serve an older or empty \
             one. Keep those values. See docs/operations/backup-and-restore.md#on-kubernetes"
        )
    })
}

fn volume_servers(plan: &Plan, found: &Found) -> Option<String> {
    let sets = found.stateful_sets.iter().filter(|set| label(set, "cairn/role") == Some("volume"));
    let count = sets.filter_map(|set| set["spec"]["replicas"].as_u64()).max()?;
    (count > plan.volume_servers).then(|| {
        format!("removing volume servers would lose their data in all three zones. Set clusters.seaweedfs.volumeServers={count}")
    })
}

fn user(plan: &Plan, found: &Found) -> Option<String> {
    let owns_files = |set: &Value| {
        let is_refused = set["spec"]["replicas"] != 0 && set["status"]["replicas"].as_u64().unwrap_or(0) == 0;
        set["spec"]["template"]["spec"]["securityContext"]["runAsUser"] == USER && !is_refused
    };
    (plan.detects_openshift && found.stateful_sets.iter().any(owns_files))
        .then(|| format!("the user {USER} owns the store's files, but OpenShift would assign another. Set openShift=false"))
}

/// The CRD can be newer than the operator, whose version is on the Services of an existing Cluster.
fn cloudnativepg(found: &Found) -> Option<String> {
    let has_field = elements(&found.definition["spec"]["versions"])
        .any(|version| version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"][FIELD_OF_MIN].is_object());
    let version = found.service["metadata"]["annotations"]["cnpg.io/operatorVersion"].as_str().map(str::to_owned);
    (!has_field || ManagerReport { version, ..ManagerReport::default() }.is_too_old() == Some(true)).then(|| {
        format!(
            "the catalog needs CloudNativePG {CLOUDNATIVEPG_MIN} or later, because a failover can lose acknowledged writes without \
             the promotion gate. Install or upgrade CloudNativePG first. See docs/operations/kubernetes.md#prepare-cloudnativepg"
        )
    })
}

fn switch(catalog: &Catalog, found: &Found) -> Option<String> {
    let name = &catalog.name;
    if !catalog.is_empty && found.cluster["spec"]["bootstrap"]["initdb"].is_object() {
        return Some(format!(
            "the Cluster {name} already exists, so CloudNativePG would ignore the restore. Set clusters.cloudNativePG.name to a \
             new name. {RESTORE_GUIDE}"
        ));
    }
    if catalog.is_empty && found.is_catalog_lost {
        return Some(format!("the Cluster {name} is gone, and would be created without its data. Restore it. {RESTORE_GUIDE}"));
    }
    let in_use = found.catalog_in_use.as_ref().filter(|in_use| *in_use != name)?;
    if catalog.is_empty && found.cluster.is_null() {
        return Some(format!(
            "clusters.cloudNativePG.name: {name} would be an empty catalog in place of {in_use}. Set \
             clusters.cloudNativePG.restore.from. {RESTORE_GUIDE}"
        ));
    }
    catalog.has_gateways.then(|| {
        format!(
            "set gateway.replicas=0 to switch the catalog from {in_use} to {name}: gateways on two catalogs would delete each \
             other's data. {RESTORE_GUIDE}"
        )
    })
}

/// CloudNativePG treats another image as an upgrade of PostgreSQL, so only the values may change it.
fn image(catalog: &Catalog, found: &Found) -> Option<String> {
    let is_restore = found.cluster.is_null();
    let cluster = if is_restore { &found.replaced_cluster } else { &found.cluster };
    let (field, current) =
        IMAGE_FIELDS.into_iter().find_map(|field| Some((field, cluster["spec"].get(field)?))).filter(|_| !catalog.names_image)?;
    // A manifest without the field removes it, unless CloudNativePG itself has chosen the image.
    let is_applied = elements(&cluster["metadata"]["managedFields"])
        .any(|entry| entry["manager"] != "manager" && entry["fieldsV1"]["f:spec"].get(format!("f:{field}")).is_some());
    let is_kept = if catalog.image.is_null() { !is_applied && !is_restore } else { catalog.image == *current };
    (!is_kept).then(|| {
        format!("the catalog would get another image of PostgreSQL. Set clusters.cloudNativePG.spec.{field} to {current}")
    })
}

/// `pg_upgrade` starts again at timeline 1, so two major versions in one directory would overwrite each other's WAL.
fn major_version(catalog: &Catalog, found: &Found) -> Option<String> {
    let Found { cluster, .. } = found;
    let new = catalog.major?;
    let current = cluster["status"]["pgDataImageInfo"]["majorVersion"].as_u64().filter(|current| *current != new)?;
    if new < current {
        return Some(format!(
            "the catalog has PostgreSQL {current}, and only a restore can return to {new}. Correct the image in \
             clusters.cloudNativePG.spec. {UPGRADE_GUIDE}"
        ));
    }
    // The upgrade has passed this check, and is running.
    if IMAGE_FIELDS.iter().any(|field| cluster["spec"].get(field) == Some(&catalog.image)) {
        return None;
    }
    // By default, the directory has the Cluster's name.
    let in_use = archive(cluster).unwrap_or(&catalog.name);
    if catalog.archive.as_deref() == Some(in_use) {
        return Some(format!(
            "PostgreSQL {new} would overwrite the archived WAL of PostgreSQL {current} in {in_use}. Change \
             clusters.cloudNativePG.backup.serverNameSuffix, for example to pg{new}, together with the image. {UPGRADE_GUIDE}"
        ));
    }
    (cluster["status"]["phase"] != "Cluster in healthy state").then(|| {
        format!(
            "the Cluster {} is not healthy. An upgrade to PostgreSQL {new} stops all instances, and would then wait for a lost one. \
             Repair the Cluster first. {UPGRADE_GUIDE}",
            catalog.name
        )
    })
}

/// Only a store that already has CloudNativePG's deprecated built-in backup gets it without naming it. The backup reporter shows
/// the method of a Cluster that is suspended or lost.
fn backup_method(catalog: &Catalog, found: &Found) -> Option<String> {
    let cluster = if found.cluster.is_null() { &found.replaced_cluster } else { &found.cluster };
    let reporter = found.deployments.iter().find(|workload| label(workload, "app.kubernetes.io/component") == Some("backup"));
    let is_built_in = match reporter.map(|reporter| reporter["metadata"]["annotations"]["cairn/backup-method"].as_str()) {
        Some(Some(method)) => method != "plugin",
        Some(None) => plugin(cluster).is_none(),
        None => cluster["spec"]["backup"]["barmanObjectStore"].is_object(),
    };
    (catalog.assumes_built_in_backup && !is_built_in).then(|| {
        format!(
            "without access to the cluster, the chart cannot choose the method of the catalog's backup. Install the Barman Cloud \
             plugin, and set clusters.cloudNativePG.backup.method=plugin. {RESTORE_GUIDE}"
        )
    })
}

fn plugin(cluster: &Value) -> Option<&Value> {
    elements(&cluster["spec"]["plugins"]).find(|plugin| plugin["name"] == "barman-cloud.cloudnative-pg.io")
}

/// The directory that a Cluster names for Barman Cloud.
fn archive(cluster: &Value) -> Option<&str> {
    plugin(cluster).map_or(&cluster["spec"]["backup"]["barmanObjectStore"], |plugin| &plugin["parameters"])["serverName"].as_str()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(labels: &Value, replicas: u64) -> Value {
        let template = json!({ "metadata": { "labels": labels }, "spec": { "securityContext": { "runAsUser": USER } } });
        json!({ "spec": { "replicas": replicas, "template": template }, "status": { "replicas": replicas } })
    }

    /// A clustered store with PostgreSQL 17, and the plan that changes nothing.
    fn installed() -> (Plan, Catalog, Found) {
        let schema = json!({ "openAPIV3Schema": { "properties": { "spec": { "properties": { FIELD_OF_MIN: {} } } } } });
        let found = Found {
            stateful_sets: vec![workload(&json!({ "cairn/role": "volume" }), 2)],
            deployments: vec![workload(&json!({ "app.kubernetes.io/component": "gateway" }), 2)],
            definition: json!({ "spec": { "versions": [{ "schema": schema }] } }),
            service: json!({ "metadata": { "annotations": { "cnpg.io/operatorVersion": "1.31.0" } } }),
            cluster: json!({
                "metadata": { "managedFields": [{ "manager": "helm", "fieldsV1": { "f:spec": { "f:imageName": {} } } }] },
                "spec": { "imageName": "pg:17" },
                "status": { "phase": "Cluster in healthy state", "pgDataImageInfo": { "majorVersion": 17 } },
            }),
            catalog_in_use: Some("db".to_owned()),
            ..Found::default()
        };
        let catalog = Catalog {
            name: "db".to_owned(),
            is_empty: true,
            has_gateways: true,
            image: json!("pg:17"),
            names_image: false,
            major: Some(17),
            assumes_built_in_backup: false,
            archive: Some("db".to_owned()),
        };
        (Plan { is_clustered: true, volume_servers: 2, ..Plan::default() }, catalog, found)
    }

    #[track_caller]
    fn expect(cause: Option<&str>, change: impl FnOnce(&mut Plan, &mut Catalog, &mut Found)) {
        let (mut plan, mut catalog, mut found) = installed();
        change(&mut plan, &mut catalog, &mut found);
        plan.catalog = Some(catalog);
        let refusals = refusals(&plan, &found);
        assert_eq!(refusals.len(), usize::from(cause.is_some()), "{refusals:?}");
        assert!(cause.is_none_or(|cause| refusals[0].contains(cause)), "{refusals:?}");
    }

    #[test]
    fn the_workloads_keep_their_data() {
        expect(None, |plan, _, _| plan.volume_servers = 3);
        expect(Some("volumeServers=2"), |plan, _, _| plan.volume_servers = 1);
        expect(Some("the other mode"), |plan, _, _| plan.is_clustered = false);
        expect(Some("openShift=false"), |plan, _, _| plan.detects_openshift = true);
        let labels = json!({ "app.kubernetes.io/component": "gateway", "cairn/directory": "restored-1" });
        let embedded = Found { stateful_sets: vec![workload(&labels, 1)], ..Found::default() };
        assert!(refusals(&Plan::default(), &embedded)[0].contains("the directory restored-1"));
        assert!(refusals(&Plan { is_restored: true, ..Plan::default() }, &embedded).is_empty());
        assert!(refusals(&Plan { is_clustered: true, ..Plan::default() }, &embedded)[0].contains("the other mode"));
    }

    #[test]
    fn both_the_crd_and_the_operator_of_cloudnativepg_must_be_current() {
        expect(Some("CloudNativePG 1.31"), |_, _, found| found.definition = Value::Null);
        for (version, cause) in [("1.30.3", Some("CloudNativePG 1.31")), ("v1.32.0-rc1", None), ("2.0.0", None), ("main", None)] {
            expect(cause, |_, _, found| found.service["metadata"]["annotations"]["cnpg.io/operatorVersion"] = json!(version));
        }
    }

    #[test]
    fn only_a_restore_without_gateways_switches_the_catalog() {
        expect(Some("is gone"), |_, _, found| (found.cluster, found.is_catalog_lost) = (Value::Null, true));
        expect(Some("would ignore the restore"), |_, catalog, found| {
            catalog.is_empty = false;
            found.cluster["spec"]["bootstrap"] = json!({ "initdb": {} });
        });
        for (is_empty, has_gateways, image, cause) in [
            (true, false, Some("pg:17"), Some("an empty catalog")),
            (false, true, Some("pg:17"), Some("gateway.replicas=0")),
            (false, false, None, Some("imageName to \"pg:17\"")),
            (false, false, Some("pg:17"), None),
        ] {
            expect(cause, |_, catalog, found| {
                *catalog = Catalog { name: "new".to_owned(), is_empty, has_gateways, image: json!(image), ..Catalog::default() };
                found.replaced_cluster = found.cluster.take();
            });
        }
    }

    #[test]
    fn only_a_store_with_the_built_in_backup_gets_it_without_naming_it() {
        let built_in = json!({ "backup": { "barmanObjectStore": {} } });
        let with_plugin = json!({ "plugins": [{ "name": "barman-cloud.cloudnative-pg.io" }] });
        for (spec, reporter, cause) in [
            (json!({}), None, Some("method=plugin")),
            (built_in, None, None),
            (json!({}), Some(Value::Null), None),
            (with_plugin, Some(Value::Null), Some("method=plugin")),
            (json!({}), Some(json!("plugin")), Some("method=plugin")),
            (json!({}), Some(json!("barmanObjectStore")), None),
        ] {
            expect(cause, |_, catalog, found| {
                catalog.assumes_built_in_backup = true;
                found.cluster["spec"] = spec;
                found.deployments.extend(reporter.map(|method| {
                    let mut reporter = workload(&json!({ "app.kubernetes.io/component": "backup" }), 1);
                    reporter["metadata"] = json!({ "annotations": { "cairn/backup-method": method } });
                    reporter
                }));
            });
        }
    }

    #[test]
    fn only_the_values_change_the_image() {
        expect(Some("imageName to \"pg:17\""), |_, catalog, _| catalog.image = json!("pg:17.9"));
        expect(Some("imageName to \"pg:17\""), |_, catalog, _| catalog.image = Value::Null);
        expect(None, |_, catalog, _| (catalog.image, catalog.names_image) = (json!("pg:17.9"), true));
        expect(None, |_, catalog, found| (catalog.image, found.cluster["metadata"]) = (Value::Null, Value::Null));
    }

    #[test]
    fn a_new_major_version_needs_its_own_archive_and_a_healthy_cluster() {
        let choose = |catalog: &mut Catalog, major: u64, archive: &str| {
            (catalog.image, catalog.names_image) = (json!(format!("pg:{major}")), true);
            (catalog.major, catalog.archive) = (Some(major), Some(archive.to_owned()));
        };
        expect(None, |_, catalog, _| choose(catalog, 18, "db-pg18"));
        expect(Some("only a restore"), |_, catalog, _| choose(catalog, 16, "db-pg16"));
        expect(Some("would overwrite"), |_, catalog, _| choose(catalog, 18, "db"));
        expect(Some("would overwrite"), |_, catalog, found| {
            found.cluster["spec"]["backup"] = json!({ "barmanObjectStore": { "serverName": "db-pg17" } });
            choose(catalog, 18, "db-pg17");
        });
        for (running, cause) in [("pg:17", Some("not healthy")), ("pg:18", None)] {
            expect(cause, |_, catalog, found| {
                found.cluster["spec"]["imageName"] = json!(running);
                found.cluster["status"]["phase"] = json!("Waiting");
                choose(catalog, 18, "db-pg18");
            });
        }
    }
}

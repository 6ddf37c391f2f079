//! The chart for other platforms, on a plain API server. `tests/cluster/chart` has the cases that need no cluster.

use serde_json::{Value, json};

use super::super::Suite;
use super::fixture::Fixture;
use super::manifests::{Manifests, POSTGRESQL_IMAGE, container, expect};

const NAMESPACE: &str = "platforms";
const USER: &str = "/spec/template/spec/securityContext/runAsUser";
const SCC: &str = "securitycontextconstraints.security.openshift.io";

/// Runs every scenario. They need the CRDs of the chart's resources.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, &format!("kubectl create namespace {NAMESPACE}"))?;
    suite.check("the API server accepts the manifests for other platforms", |suite| {
        let apis = "postgresql.cnpg.io/v1,barmancloud.cnpg.io/v1,security.openshift.io/v1,cozystack.io/v1alpha1";
        let manifests =
            Manifests::render(fixture, suite, &format!("--values chart/ci/routes-values.yaml --api-versions {apis}"))?;
        expect(manifests.get("Deployment", "-geneva")?, USER, Value::Null)
    })?;
    suite
        .check("a release of Flux takes a platform's values, and its Cluster keeps its image", |suite| mirror(fixture, suite))?;
    suite.check("on OpenShift, the platform assigns the user unless pods already run", |suite| openshift(fixture, suite))
}

fn mirror(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let script = format!(
        "kubectl create priorityclass storage --value=1000
         helm package chart/ --version 1.0.0+0123456789ab --destination flux
         helm install flux flux/*.tgz --namespace {NAMESPACE} --values chart/ci/trial-values.yaml --set crd.install=false
         helm upgrade flux flux/*.tgz --namespace {NAMESPACE} --reuse-values --values chart/ci/platform-values.yaml"
    );
    fixture.shell(suite, &script)?;
    let gateway = fixture.get(suite, NAMESPACE, "deployment flux-cairn-geneva")?;
    let image = concat!("mirror.example:5000/proxy/storage/cairn:", env!("CARGO_PKG_VERSION"));
    expect(container(&gateway), "/image", image)?;
    let cluster = fixture.get(suite, NAMESPACE, "clusters.postgresql.cnpg.io flux-cairn-catalog")?;
    expect(&cluster, "/spec/imagePullSecrets/0/name", "mirror")?;
    expect(&cluster, "/spec/imageName", POSTGRESQL_IMAGE)
}

fn openshift(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let upgrade = format!(
        "helm upgrade --install shift chart --namespace {NAMESPACE} --values chart/ci/directories-values.yaml --set crd.install=false"
    );
    fixture.shell(suite, &upgrade)?;
    // The chart only checks that the cluster serves this group.
    let spec = json!({
        "group": "security.openshift.io",
        "scope": "Cluster",
        "names": { "kind": "SecurityContextConstraints", "plural": "securitycontextconstraints" },
        "versions": [{ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } } }],
    });
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": SCC }, "spec": spec,
    });
    fixture.apply(suite, NAMESPACE, &crd)?;
    fixture.shell(suite, &format!("kubectl wait --for=condition=Established crd/{SCC}"))?;
    for (admitted_pods, user) in [(1, Some(65532)), (0, None), (1, None)] {
        let status = json!({ "status": { "replicas": admitted_pods } });
        let patch =
            format!("kubectl --namespace {NAMESPACE} patch statefulset shift-cairn --subresource=status --patch '{status}'");
        fixture.shell(suite, &format!("{patch}\n{upgrade}"))?;
        expect(&fixture.get(suite, NAMESPACE, "statefulset shift-cairn")?, USER, user)?;
    }
    fixture.shell(suite, &format!("kubectl delete crd {SCC}")).map(drop)
}

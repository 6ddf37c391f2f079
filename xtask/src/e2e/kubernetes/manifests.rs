//! The chart's rendered manifests, as a real API server with the real CRDs accepts them, and the values that the chart refuses.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::chart::NAMESPACE;
use super::fixture::Fixture;
use crate::process::capture;
use crate::provision::{BARMAN_CLOUD_CRDS, CLOUDNATIVEPG, GATEWAY_API, POSTGRESQL_18, PROMETHEUS_OPERATOR};

/// The image that the chart gives a new Cluster.
pub const POSTGRESQL_IMAGE: &str = "ghcr.io/cloudnative-pg/postgresql:18.7-system-trixie";
const GRACE_PERIOD: &str = "/spec/template/spec/terminationGracePeriodSeconds";
const WAL_LIMIT: &str = "/spec/postgresql/parameters/max_slot_wal_keep_size";
const REQUIRED_ANTI_AFFINITY: &str =
    "/spec/template/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution";
const READ_TIMEOUT: &str = "/metadata/annotations/nginx.ingress.kubernetes.io~1proxy-read-timeout";
const PRIMARY_WAIT: &str = "CAIRN_POSTGRESQL_PRIMARY_WAIT";

/// The values file in `ci` (empty for all of them), a kind, a JSON pointer, and the value that some resource of that kind has.
const EXPECTED: &[(&str, &str, &str, &str)] = &[
    ("", "CustomResourceDefinition", "/metadata/annotations/helm.sh~1resource-policy", "keep"),
    ("", "PodDisruptionBudget", "/metadata/name", "check-cairn-operator"),
    ("", "Deployment", "/spec/template/spec/topologySpreadConstraints/0/topologyKey", "topology.kubernetes.io/zone"),
    ("directories", "StatefulSet", "/spec/volumeClaimTemplates/0/metadata/name", "zone-geneva"),
    ("directories", "StatefulSet", "/spec/volumeClaimTemplates/1/metadata/name", "zone-gland"),
    ("directories", "StatefulSet", "/spec/volumeClaimTemplates/2/metadata/name", "zone-lucerne"),
    ("directories", "NetworkPolicy", "/metadata/name", "check-cairn"),
    ("clusters", "NetworkPolicy", "/metadata/name", "check-cairn-seaweedfs"),
    ("clusters", "PodDisruptionBudget", "/metadata/name", "check-cairn"),
    ("clusters", "PrometheusRule", "/spec/groups/0/rules/0/alert", "CairnDown"),
    ("clusters", "ConfigMap", "/metadata/labels/grafana_dashboard", "1"),
    ("clusters", "ServiceMonitor", "/spec/endpoints/0/port", "metrics"),
    ("clusters", "Cluster", "/spec/postgresql/synchronous/dataDurability", "required"),
    ("clusters", "Deployment", "/spec/template/spec/nodeSelector/topology.kubernetes.io~1zone", "europe-1a"),
    ("clusters", "StatefulSet", "/spec/template/spec/nodeSelector/topology.kubernetes.io~1zone", "europe-1b"),
    ("clusters", "Ingress", "/metadata/annotations/nginx.ingress.kubernetes.io~1proxy-body-size", "0"),
    ("clusters", "Ingress", "/metadata/annotations/nginx.ingress.kubernetes.io~1proxy-buffering", "off"),
    ("clusters", "Ingress", "/metadata/annotations/nginx.ingress.kubernetes.io~1proxy-request-buffering", "off"),
    ("clusters", "Ingress", "/spec/rules/0/http/paths/0/path", "/"),
    ("clusters", "Ingress", "/spec/rules/2/host", "*.web.example"),
    ("clusters", "Ingress", "/spec/rules/0/host", "console.example"),
    ("clusters", "Service", "/spec/ports/0/targetPort", "console"),
    ("clusters", "ConfigMap", "/data/roles", "store-admin * groups storage"),
    ("clusters", "Ingress", "/spec/tls/0/hosts/1", "*.s3.example"),
    ("clusters", "Ingress", "/spec/tls/1/secretName", "web-tls"),
    ("clusters", "Deployment", "/spec/template/spec/serviceAccountName", "check-cairn-gateway"),
    ("clusters", "Cluster", WAL_LIMIT, "5120MB"),
    ("clusters", "Cluster", "/spec/affinity/podAntiAffinityType", "required"),
    ("clusters", "Cluster", "/spec/bootstrap/initdb/postInitApplicationSQL/0", "GRANT pg_read_all_stats TO cairn"),
    ("clusters", "Cluster", "/spec/postgresql/parameters/cairn.archive_timeout", "30s"),
    ("clusters", "Cluster", "/spec/backup/barmanObjectStore/wal/encryption", "AES256"),
    ("clusters", "Cluster", "/spec/backup/retentionPolicy", "14d"),
    ("clusters", "Cluster", "/spec/backup/volumeSnapshot/className", "snapshots"),
    ("clusters", "Cluster", "/spec/projectedVolumeTemplate/sources/0/configMap/name", "check-cairn-wal-lookup"),
    ("clusters", "ConfigMap", "/metadata/name", "check-cairn-wal-lookup"),
    ("clusters", "ScheduledBackup", "/spec/schedule", "0 0 2 * * *"),
    ("clusters", "Deployment", "/spec/template/spec/containers/0/command/2", "s3://backups/cairn/check-cairn-catalog"),
    ("routes", "HTTPRoute", "/spec/hostnames/2", "*.web.example"),
    ("routes", "HTTPRoute", "/spec/rules/0/backendRefs/0/name", "check-cairn"),
    ("routes", "HTTPRoute", "/spec/rules/0/backendRefs/0/name", "check-cairn-console"),
    ("routes", "HTTPRoute", "/spec/rules/0/timeouts/request", "0s"),
    ("routes", "HTTPRoute", "/spec/hostnames/0", "console.example"),
    ("routes", "Service", "/spec/ports/0/targetPort", "console"),
    ("routes", "NetworkPolicy", "/spec/ingress/2/ports/0/port", "console"),
    ("cosi", "Deployment", "/metadata/name", "check-cairn-cosi"),
    ("trial", "Service", "/spec/trafficDistribution", "PreferClose"),
    ("trial", "Role", "/rules/1/resourceNames/0", "check-cairn-catalog-failover"),
    ("trial", "Role", "/rules/7/resources/0", "pods"),
    ("trial", "Role", "/rules/0/resourceNames/0", "check-cairn-catalog"),
    ("trial", "Service", "/spec/selector/cnpg.io~1cluster", "check-cairn-catalog"),
    ("trial", "Cluster", "/spec/certificates/serverAltDNSNames/0", "check-cairn-catalog-instances"),
    ("trial", "Cluster", WAL_LIMIT, "1280MB"),
    ("trial", "Cluster", "/spec/affinity/podAntiAffinityType", "preferred"),
];

/// `--set` arguments on top of `ci/clusters-values.yaml`, and a part of the chart's error message.
const REFUSED: &[(&str, &str)] = &[
    ("image.repository=", "image.repository"),
    ("replicas=3", "replicas"),
    ("gateway.erasureCoding.classes={GLACIER}", "acceptSharedDisks"),
    ("clusters.masterKeySecret=", "clusters.masterKeySecret"),
    ("clusters.zones[3].name=bern", "three zones"),
    ("clusters.zones[1].name=geneva", "appears twice"),
    ("clusters.zones[0].name=operator", "share its Deployment name"),
    ("clusters.zones[0].masters={a:9333},clusters.zones[1].masters={a:9333}", "listed for two zones"),
    ("clusters.zones[0].replication=010", "one rack"),
    ("clusters.zones[0].replication=002", "needs 3 volume servers"),
    ("clusters.seaweedfs.volumeSizeLimitMB=30721", "above 30720"),
    ("clusters.postgresql.patroni.etcd={http://etcd:2379}", "not Patroni"),
    ("clusters.postgresql.patroni.earlyFailover=true", "needs clusters.postgresql.patroni.etcd"),
    ("clusters.postgresql.primaryWait=601s", "between 10s and 10m"),
    ("clusters.cloudNativePG.spec.bootstrap.recovery.database=app", "must be \"cairn\""),
    (
        "clusters.cloudNativePG.spec.bootstrap.recovery.source=a,clusters.cloudNativePG.spec.bootstrap.initdb.encoding=UTF8",
        "one method",
    ),
    ("clusters.cloudNativePG.backup.destination=https://s3.example/backups", "s3://BUCKET/PATH"),
    ("clusters.cloudNativePG.backup.destination=", "nothing would be backed up"),
    ("clusters.cloudNativePG.backup.credentialsSecret=", "credentialsSecret is required"),
    ("clusters.cloudNativePG.backup.endpoint=backups.example", "not a URL"),
    ("clusters.cloudNativePG.backup.endpoint=https://s3.example", "is this store"),
    ("clusters.cloudNativePG.backup.schedule=0 0 2 * * *", "five fields"),
    ("clusters.cloudNativePG.backup.serverNameSuffix=pg/18", "not a name"),
    ("clusters.cloudNativePG.backup.retention=14", "days or weeks"),
    ("clusters.cloudNativePG.spec.backup.barmanObjectStore.serverName=own", "conflicts with"),
    ("clusters.cloudNativePG.spec.imageName=registry.example/cloudnative-pg/postgresql:18-minimal-trixie", "needs barman-cloud"),
    ("clusters.cloudNativePG.restore.from=check-cairn-catalog", "under its own name"),
    ("clusters.cloudNativePG.restore.time=2026-05-04T13:30:00Z", "needs clusters.cloudNativePG.restore.from"),
    ("clusters.cloudNativePG.restore.from=old,clusters.cloudNativePG.restore.time=2026-05-04 13:30", "RFC 3339"),
    ("clusters.cloudNativePG.restore.from=old,clusters.cloudNativePG.restore.time=2026-02-30T13:30:00Z", "RFC 3339"),
    (
        "clusters.postgresql.connection=host=db,clusters.postgresql.failover=external",
        "only to the catalog that the chart creates",
    ),
    ("s3.authoritySecret=b", "authoritySecret"),
    ("networkPolicy.enabled=false", "networkPolicy.enabled"),
    ("s3.websiteDomain=s3.example", "a domain of their own"),
    ("s3.defaultObjectOwnership=public", "defaultObjectOwnership"),
    ("workloadIdentity.issuer=,workloadIdentity.jwksURL=https://keys.example", "needs workloadIdentity.issuer"),
    ("console.ingress.host=", "console.ingress.host"),
    ("console.ingress.enabled=false", "needs console.ingress.enabled"),
    ("console.sso.clientID=", "needs console.sso.clientID"),
    ("console.ingress.host=console.web.example", "a host name of its own"),
    ("vault.address=https://vault.example", "exactly one of"),
    ("vault.tokenSecret=a", "needs vault.address"),
    ("vault.address=http://vault.example,vault.tokenSecret=a", "vault.allowWithoutTLS"),
    ("s3.trustedProxies=null", "needs s3.trustedProxies"),
    ("cosi.enabled=true,operator.watchNamespaces={shop}", "Secrets of every namespace"),
    ("cosi.enabled=true,cosi.pools={ssd,ssd-lock}", "name of another class"),
    ("ingress.hosts=null", "ingress.hosts"),
    ("httpRoute.enabled=true,httpRoute.parentRefs[0].name=public", "httpRoute.hosts is empty"),
    ("httpRoute.enabled=true,httpRoute.hosts={s3.example}", "httpRoute.parentRefs is empty"),
    ("httpRoute.enabled=true,httpRoute.parentRefs[0].name=public,httpRoute.hosts={backups.example}", "is this store"),
    ("httpRoute.enabled=true,httpRoute.parentRefs[0].name=public,httpRoute.hosts={console.example}", "a host name of its own"),
    ("console.httpRoute.enabled=true,console.httpRoute.host=console.example", "console.httpRoute.parentRefs is empty"),
    ("console.httpRoute.enabled=true,console.httpRoute.host=other.example", "one host name"),
];

/// Installs the CRDs that the chart's resources need, and runs every scenario.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    install_crds(fixture, suite)?;
    suite.check("the API server accepts the manifests of every example values file", |suite| examples(fixture, suite))?;
    suite.check("no upgrade or eviction restarts two zones, and vacuum has a reserve", |suite| seaweedfs(fixture, suite))?;
    suite.check("timeouts follow the wait for a primary", |suite| primary_wait(fixture, suite))?;
    suite.check("the Cluster spec keeps the administrator's settings", |suite| cluster_overrides(fixture, suite))?;
    suite.check("without cluster access, the Cluster gets its lease and no image that could upgrade it", |suite| {
        without_lookups(fixture, suite)
    })?;
    suite.check("the gateway gets its options, and the cluster's token only for the API server", |suite| {
        options(fixture, suite)
    })?;
    suite.check("the gateway gets its options for Vault, and a token for Vault alone", |suite| vault(fixture, suite))?;
    suite.check("a confined operator may patch pods only on request", |suite| repair_permissions(fixture, suite))?;
    suite.check("values that cannot work are refused with the cause", |suite| {
        for (settings, cause) in REFUSED {
            let script = format!("helm template check chart --values chart/ci/clusters-values.yaml --set '{settings}'");
            suite.fails_with(&mut fixture.command(suite, &script), cause).context(*settings)?;
        }
        let large = "clusters.seaweedfs.volumeSizeLimitMB=100000,clusters.seaweedfs.image=chrislusf/seaweedfs:4.48_large_disk";
        Manifests::of_example(fixture, suite, "trial", large).map(drop)
    })?;
    suite.check("every chart value has a description and is in the reference", |suite| {
        let schema = std::fs::read_to_string(suite.scratch.join("chart/values.schema.json"))?;
        let page = std::fs::read_to_string(suite.context.workspace.root().join("docs/reference/helm-values.md"))?;
        is_documented("", &serde_json::from_str(&schema)?, &page)
    })
}

/// The resources of a release named `check`, as the API server would store them.
pub struct Manifests(Vec<Value>);

impl Manifests {
    /// Renders the chart with these arguments of `helm template`.
    pub fn render(fixture: &Fixture, suite: &Suite<'_, '_>, arguments: &str) -> anyhow::Result<Self> {
        let script = format!(
            "version=$(kubectl get --raw /version | grep gitVersion | cut -d '\"' -f 4)
             helm template check chart --kube-version $version --namespace {NAMESPACE} {arguments} > rendered.yaml
             kubectl apply --server-side --force-conflicts --dry-run=server --validate=strict --warnings-as-errors --output json --filename rendered.yaml"
        );
        let list: Value = serde_json::from_str(&capture(&mut fixture.command(suite, &script))?)?;
        Ok(Self(list["items"].as_array().context("the list of accepted resources")?.clone()))
    }

    /// Renders `ci/NAME-values.yaml` with `--set` arguments.
    pub fn of_example(fixture: &Fixture, suite: &Suite<'_, '_>, name: &str, settings: &str) -> anyhow::Result<Self> {
        Self::render(fixture, suite, &format!("--values chart/ci/{name}-values.yaml --set '{settings}'"))
    }

    /// Returns the resources of one kind.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |resource| resource["kind"] == kind)
    }

    /// Returns the resource named `check-cairn` plus the suffix.
    pub fn get<'a>(&'a self, kind: &'a str, suffix: &str) -> anyhow::Result<&'a Value> {
        let name = format!("check-cairn{suffix}");
        self.of_kind(kind).find(|resource| resource["metadata"]["name"] == name).with_context(|| format!("no {kind} {name}"))
    }
}

/// Returns the first container of a Deployment or `StatefulSet`.
pub fn container(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["containers"][0]
}

/// Returns the variables that have a literal value in the first container.
pub fn variables(workload: &Value) -> impl Iterator<Item = (&str, &str)> {
    let variables = container(workload)["env"].as_array().into_iter().flatten();
    variables.filter_map(|variable| variable["name"].as_str().zip(variable["value"].as_str()))
}

/// Fails unless the resource has this value at the JSON pointer. `null` stands for an absent field.
pub fn expect(resource: &Value, pointer: &str, expected: impl Into<Value>) -> anyhow::Result<()> {
    let found = resource.pointer(pointer).unwrap_or(&Value::Null);
    let expected = expected.into();
    ensure!(*found == expected, "{} has {found} at {pointer}, expected {expected}", resource["metadata"]["name"]);
    Ok(())
}

fn install_crds(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let tools = suite.context.workspace.tools();
    for crds in [&CLOUDNATIVEPG, &BARMAN_CLOUD_CRDS, &GATEWAY_API, &PROMETHEUS_OPERATOR] {
        fixture.shell(suite, &format!("kubectl apply --server-side -f {}", crds.program(&tools).display()))?;
    }
    super::cosi::install_crds(fixture, suite)?;
    fixture.shell(suite, "kubectl wait --for=condition=Established crd --all")?;
    for name in ["shop", "billing"] {
        fixture.apply(suite, "default", &json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } }))?;
    }
    Ok(())
}

fn examples(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let files: Vec<_> = std::fs::read_dir(suite.scratch.join("chart").join("ci"))?.collect::<Result<_, _>>()?;
    ensure!(files.len() >= 4, "only {} example values files", files.len());
    for (example, ..) in EXPECTED {
        ensure!(files.iter().any(|file| file.file_name().to_string_lossy().starts_with(example)), "no values file for {example}");
    }
    for file in files {
        let file = file.file_name().display().to_string();
        fixture.shell(suite, &format!("helm lint --strict chart --values chart/ci/{file}"))?;
        let manifests = Manifests::render(fixture, suite, &format!("--values chart/ci/{file}"))?;
        for (_, kind, pointer, value) in EXPECTED.iter().filter(|(example, ..)| file.starts_with(example)) {
            let is_found = manifests.of_kind(kind).any(|resource| expect(resource, pointer, *value).is_ok());
            ensure!(is_found, "{file}: no {kind} has {value} at {pointer}");
        }
    }
    Ok(())
}

fn seaweedfs(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let script = std::fs::read_to_string(suite.scratch.join("chart/files/volume-slots.sh"))?;
    let start = std::fs::read_to_string(suite.scratch.join("chart/files/start-seaweedfs.sh"))?;
    ensure!(!script.contains("$$") && !start.contains("$$"), "Kubernetes would reduce $$ in a container's command to $");
    let manifests = Manifests::of_example(fixture, suite, "clusters", "clusters.seaweedfs.volumeSizeLimitMB=30720")?;
    let trial = Manifests::of_example(fixture, suite, "trial", "")?;
    let budget = manifests.get("PodDisruptionBudget", "-seaweedfs")?;
    expect(budget, "/spec/maxUnavailable", 1)?;
    let selector = budget["spec"]["selector"]["matchLabels"].as_object().context("the budget's selector")?;
    for zone in ["geneva", "gland", "lucerne"] {
        expect(manifests.get("Deployment", &format!("-{zone}"))?, "/spec/strategy/rollingUpdate/maxUnavailable", 0)?;
        let names = ["master", "volume"].map(|role| format!("-{zone}-{role}"));
        for name in &names {
            let servers = manifests.get("StatefulSet", name)?;
            let labels = &servers["spec"]["template"]["metadata"]["labels"];
            ensure!(selector.iter().all(|(label, value)| labels[label] == *value), "{name} is outside the disruption budget");
            expect(servers, "/spec/updateStrategy/type", "OnDelete")?;
            expect(servers, &format!("{REQUIRED_ANTI_AFFINITY}/0/labelSelector/matchExpressions/0/values"), json!([zone]))?;
            expect(trial.get("StatefulSet", name)?, REQUIRED_ANTI_AFFINITY, Value::Null)?;
            expect(container(servers), "/livenessProbe/exec/command", json!(["cmp", "/etc/cairn/tls/ca.crt", "/tmp/ca.crt"]))?;
            let probe = |field: &str| container(servers)["readinessProbe"][field].as_u64().unwrap_or(1);
            // The longest backoff of a gateway's circuit breaker is 10 s.
            ensure!(probe("periodSeconds") * (probe("successThreshold") - 1) > 10, "{name} is ready before gateways use it");
        }
        let master = manifests.get("StatefulSet", &names[0])?;
        let volume = manifests.get("StatefulSet", &names[1])?;
        let with_tls = ["sh", "-c", &start, "start-seaweedfs", "/etc/cairn/tls", "/tmp"];
        let with_slots = ["sh", "-c", &script, "volume-slots", "/data", "30720", "weed"];
        expect(container(volume), "/command", [&with_tls[..], &with_slots].concat())?;
        ensure!(container(master)["args"].to_string().contains("\"-volumeSizeLimitMB=30720\""), "{}", container(master));
        ensure!(container(master)["args"].to_string().contains("\"-resumeState=true\""), "{}", container(master));
        ensure!(!container(volume)["args"].to_string().contains("-max"), "{}", container(volume));
    }
    Ok(())
}

fn primary_wait(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let help = capture(&mut fixture.command(suite, "cairn serve --help"))?;
    ensure!(help.contains(PRIMARY_WAIT), "the gateway does not read {PRIMARY_WAIT}");
    ensure!(help.contains("10s to 10m"), "the gateway's range for {PRIMARY_WAIT} differs from the chart's");
    let ingress = "ingress.enabled=true,ingress.hosts={s3.example}";
    for (example, settings, wait, shutdown, grace_period, proxy_timeout) in [
        ("trial", "", Some("120s"), Some("120s"), 165, "300"),
        ("trial", "clusters.postgresql.primaryWait=9m30s", Some("570s"), Some("570s"), 615, "600"),
        ("trial", "gateway.environment.CAIRN_POSTGRESQL_PRIMARY_WAIT=5m", Some("5m"), Some("300s"), 345, "330"),
        ("trial", "gateway.environment.CAIRN_SHUTDOWN_TIMEOUT=50m", Some("120s"), Some("50m"), 3045, "300"),
        ("existing", "", None, None, 75, "300"),
    ] {
        let manifests = Manifests::of_example(fixture, suite, example, &format!("{ingress},{settings}"))?;
        let gateway = manifests.get("Deployment", "-geneva")?;
        let variable = |name: &str| variables(gateway).find(|variable| variable.0 == name).map(|variable| variable.1);
        let found = (variable(PRIMARY_WAIT), variable("CAIRN_SHUTDOWN_TIMEOUT"));
        ensure!(found == (wait, shutdown), "{example} with {settings:?}: {found:?}");
        expect(gateway, GRACE_PERIOD, grace_period)?;
        // /readyz fails when the wait runs out, so it must never be the reason for a restart.
        expect(container(gateway), "/livenessProbe/httpGet/path", "/healthz")?;
        expect(manifests.get("Ingress", "")?, READ_TIMEOUT, proxy_timeout)?;
    }
    Ok(())
}

fn options(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let help = capture(&mut fixture.command(suite, "cairn serve --help"))?;
    let names = [
        "CAIRN_DEFAULT_OBJECT_OWNERSHIP",
        "CAIRN_ENCRYPT_NEW_STORE",
        "CAIRN_OIDC_TOKEN_FILE",
        "CAIRN_OIDC_JWKS_URL",
        "CAIRN_SSO_SCOPES",
    ];
    ensure!(names.iter().all(|name| help.contains(name)), "the gateway does not read all of {names:?}");
    let external = "gateway.encryptNewStore=false,workloadIdentity.jwksURL=https://keys.example,console.sso.scopes={}";
    for (example, settings, expected) in [
        ("trial", "", [Some("bucket-owner-enforced"), Some("true"), None, None, None]),
        ("clusters", external, [Some("object-writer"), None, None, Some("https://keys.example"), Some("openid")]),
    ] {
        let manifests = Manifests::of_example(fixture, suite, example, settings)?;
        let gateway = manifests.get("Deployment", "-geneva")?;
        let found = names.map(|name| variables(gateway).find(|variable| variable.0 == name).map(|variable| variable.1));
        ensure!(found == expected, "{example} with {settings:?}: {found:?}");
    }
    let patroni = Manifests::of_example(fixture, suite, "existing", "clusters.postgresql.patroni.earlyFailover=true")?;
    let rules = &patroni.get("Role", "-gateway")?["rules"];
    expect(rules, "", json!([{ "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list"] }]))?;
    let config = patroni.get("ConfigMap", "")?["data"].to_string();
    ensure!(config.contains("\\nearly_failover = true"), "{config}");
    Ok(())
}

fn repair_permissions(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let own = format!("operator.watchNamespaces={{{NAMESPACE}}}");
    for (settings, is_granted) in [
        ("", true),
        (own.as_str(), true),
        ("operator.watchNamespaces={kube-public}", false),
        ("clusters.cloudNativePG.repairStandbys=false", false),
        ("clusters.cloudNativePG.repairStandbys=true,operator.watchNamespaces={kube-public}", true),
    ] {
        let manifests = Manifests::of_example(fixture, suite, "trial", settings)?;
        let rules = manifests.get("Role", "-operator")?["rules"].as_array().context("the rules")?;
        let rules: String = rules.iter().map(Value::to_string).filter(|rule| rule.contains("\"pods")).collect();
        ensure!(rules.contains("pods") && rules.contains("patch") == is_granted, "with {settings:?}: {rules}");
    }
    Ok(())
}

fn vault(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let help = capture(&mut fixture.command(suite, "cairn serve --help"))?;
    let common = "vault.address=https://vault.example,vault.caSecret=ca,vault.namespace=team,directories.masterKeySecret=key";
    for (example, kind, name, login, pointer, expected) in [
        ("directories", "StatefulSet", "", "kubernetesRole=cairn", "serviceAccountToken/audience", "vault"),
        ("trial", "Deployment", "-geneva", "tokenSecret=token", "secret/name", "token"),
    ] {
        let manifests = Manifests::of_example(fixture, suite, example, &format!("{common},vault.{login}"))?;
        let gateway = manifests.get(kind, name)?;
        let names: Vec<_> = variables(gateway).map(|variable| variable.0).filter(|name| name.contains("VAULT")).collect();
        ensure!(names.len() >= 7 && names.iter().all(|name| help.contains(&format!("{name}]"))), "{example}: {names:?}");
        let volumes = gateway.pointer("/spec/template/spec/volumes").and_then(Value::as_array).context("the volumes")?;
        let volume = |name: &str| volumes.iter().find(|volume| volume["name"] == name).with_context(|| format!("no {name}"));
        expect(volume("vault")?, &format!("/projected/sources/0/{pointer}"), expected)?;
        volume("master-key")?;
        manifests.get("ServiceAccount", "-gateway")?;
    }
    Ok(())
}

/// Renders the chart as `helm template` and Argo CD do. Argo CD passes the cluster's API versions.
fn without_lookups(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let catalog = r#"--set-json 'clusters.cloudNativePG.spec.imageCatalogRef={"apiGroup": "postgresql.cnpg.io", "kind": "ImageCatalog", "name": "own", "major": 17}'"#;
    for (arguments, image) in [
        ("", Some(POSTGRESQL_IMAGE)),
        ("--is-upgrade", None),
        ("--api-versions postgresql.cnpg.io/v1,postgresql.cnpg.io/v1/Cluster", None),
        (catalog, None),
        ("--set clusters.cloudNativePG.spec.bootstrap.recovery.backup.name=nightly", None),
        ("--set clusters.cloudNativePG.spec.imageName=own:16", Some("own:16")),
    ] {
        let values = format!("--values chart/ci/trial-values.yaml {arguments}");
        let manifests = Manifests::render(fixture, suite, &values)?;
        let cluster = manifests.get("Cluster", "-catalog")?;
        expect(cluster, "/spec/imageName", image).context(arguments.to_owned())?;
        expect(cluster, "/spec/primaryLease/leaseDurationSeconds", 15).context(arguments.to_owned())?;
        expect(cluster, "/spec/postgresql/parameters/shared_buffers", Value::Null).context(arguments.to_owned())?;
        expect(cluster, "/spec/probes/liveness/isolationCheck/enabled", false).context(arguments.to_owned())?;
    }
    let tested = POSTGRESQL_18.version().and_then(|version| version.split('.').next()).context("the tested version")?;
    ensure!(POSTGRESQL_IMAGE.contains(&format!(":{tested}.")), "the tests do not run the chart's major version of PostgreSQL");
    Ok(())
}

fn cluster_overrides(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let function = std::fs::read_to_string(suite.scratch.join("chart/files/cloudnativepg.sql"))?;
    for (setting, pointer, expected) in [
        (
            "spec.backup.barmanObjectStore.destinationPath=s3://own",
            "/spec/backup/barmanObjectStore",
            json!({ "destinationPath": "s3://own" }),
        ),
        ("size=1.5Ti", WAL_LIMIT, json!("393216MB")),
        ("spec.storage.size=100G", WAL_LIMIT, json!("23841MB")),
        ("spec.walStorage.size=8Gi", WAL_LIMIT, json!("4096MB")),
        ("spec.postgresql.parameters.max_slot_wal_keep_size=7GB", WAL_LIMIT, json!("7GB")),
        (
            "spec.bootstrap.initdb.postInitApplicationSQL={SELECT 1}",
            "/spec/bootstrap/initdb/postInitApplicationSQL",
            json!(["SELECT 1", "GRANT pg_read_all_stats TO cairn", function.trim()]),
        ),
        (
            "spec.bootstrap.pg_basebackup.source=old",
            "/spec/bootstrap",
            json!({ "pg_basebackup": { "source": "old", "database": "cairn", "owner": "cairn" } }),
        ),
    ] {
        let manifests = Manifests::of_example(fixture, suite, "trial", &format!("clusters.cloudNativePG.{setting}"))?;
        expect(manifests.get("Cluster", "-catalog")?, pointer, expected)?;
    }
    let settings = "clusters.cloudNativePG.witness=true,clusters.cloudNativePG.spec.bootstrap.initdb.secret.name=own-password,clusters.cloudNativePG.spec.certificates.serverCASecret=own-ca,clusters.cloudNativePG.spec.certificates.serverTLSSecret=own-tls";
    let manifests = Manifests::of_example(fixture, suite, "trial", settings)?;
    let volumes = manifests.get("Deployment", "-geneva")?["spec"]["template"]["spec"]["volumes"].to_string();
    ensure!(volumes.contains("own-password") && volumes.contains("own-ca"), "{volumes}");
    // The administrator has added the name of the headless Service to the certificate.
    expect(manifests.get("Cluster", "-catalog")?, "/spec/certificates/serverAltDNSNames", Value::Null)?;
    let config = manifests.get("ConfigMap", "")?["data"].to_string();
    ensure!(config.contains("host=check-cairn-catalog-instances "), "{config}");
    let stopped = Manifests::of_example(fixture, suite, "directories", "gateway.replicas=0")?;
    expect(stopped.get("StatefulSet", "")?, "/spec/replicas", 0)
}

fn is_documented(path: &str, schema: &Value, page: &str) -> anyhow::Result<()> {
    let (prefix, fields) = match (schema["properties"].as_object(), schema["items"]["properties"].as_object()) {
        (Some(fields), _) => (format!("{path}."), fields),
        (_, Some(fields)) => (format!("{path}[]."), fields),
        // The page describes the value that this one refers to.
        _ if schema["$ref"].is_string() => return Ok(()),
        _ => {
            let description = schema["description"].as_str().with_context(|| format!("{path} has no description"))?;
            let row = page.lines().find(|line| line.starts_with(&format!("| `{path}` |")));
            let is_listed = row.is_some_and(|row| row.contains(description) || description.starts_with("Former "));
            ensure!(is_listed || path == "global", "docs/reference/helm-values.md and the schema differ on {path}");
            return Ok(());
        }
    };
    fields.iter().try_for_each(|(name, field)| is_documented(format!("{prefix}{name}").trim_start_matches('.'), field, page))
}

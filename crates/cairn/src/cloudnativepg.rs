//! The options of the CloudNativePG witness, and the settings of the promotion gate's driver.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_catalog::postgres::{CloudNativePg, CloudNativePgSettings, GateDriver, PostgresSettings};
use cairn_config::value::boolean;
use cairn_engines::ServeError;
use cairn_types::ZoneName;
use clap::{ArgAction, Args};

pub const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The Cluster that holds the first catalog database, declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Clustered mode: the catalog on PostgreSQL")]
pub struct CloudNativePgOptions {
    /// CloudNativePG Cluster whose status confirms the primary
    ///
    /// The connection string must resolve to the address of every instance, as a headless Service does. Additional databases
    /// do not inherit this option.
    #[arg(id = "cloudnativepg.cluster", long = "cloudnativepg-cluster", env = "CAIRN_CLOUDNATIVEPG_CLUSTER")]
    #[arg(value_name = "NAMESPACE/NAME", hide_short_help = true)]
    pub cluster: Option<String>,
    /// Kubernetes API server that serves the Cluster. Defaults to that of the gateway's pod
    #[arg(id = "cloudnativepg.api_server", long = "cloudnativepg-api-server", env = "CAIRN_CLOUDNATIVEPG_API_SERVER")]
    #[arg(value_name = "URL", hide_short_help = true)]
    pub api_server: Option<String>,
    /// Directory with the files token and ca.crt for an https API server
    #[arg(id = "cloudnativepg.credentials", long = "cloudnativepg-credentials", env = "CAIRN_CLOUDNATIVEPG_CREDENTIALS")]
    #[arg(value_name = "DIR", default_value = SERVICE_ACCOUNT, hide_short_help = true)]
    pub credentials: PathBuf,
    /// Vote for a failover when the primary is lost, without waiting for Kubernetes to notice its node
    ///
    /// Needs --own-zone, `cairn operator --early-failover-cluster`, and the verbs get and update on the ConfigMap NAME-failover.
    /// No other application may use the Cluster.
    #[arg(
        id = "cloudnativepg.early_failover",
        long = "cloudnativepg-early-failover",
        env = "CAIRN_CLOUDNATIVEPG_EARLY_FAILOVER"
    )]
    #[arg(value_name = "BOOL", default_value_t = false, action = ArgAction::Set, value_parser = boolean, hide_short_help = true)]
    pub early_failover: bool,
}

/// Options that have no effect without another one.
pub const REQUIREMENTS: [(&str, &str); 4] = [
    ("cloudnativepg.cluster", "postgresql.connection"),
    ("cloudnativepg.api_server", "cloudnativepg.cluster"),
    ("cloudnativepg.credentials", "cloudnativepg.cluster"),
    ("cloudnativepg.early_failover", "cloudnativepg.cluster"),
];

impl CloudNativePgOptions {
    /// Adds the witness to a database's settings, if a Cluster is configured.
    pub fn apply(&self, mut database: PostgresSettings, own_zone: Option<&ZoneName>) -> Result<PostgresSettings, ServeError> {
        let Self { cluster: Some(cluster), api_server, credentials, early_failover } = self.clone() else { return Ok(database) };
        let invalid = |reason: &str| ServeError(format!("invalid settings for CloudNativePG: {reason}"));
        if database.witness.is_some() {
            return Err(invalid("set either cloudnativepg.cluster or patroni.etcd, not both"));
        }
        let api_server = api_server.or_else(api_server_of_pod);
        let api_server = api_server.ok_or_else(|| invalid("the gateway does not run in a pod; set cloudnativepg.api_server"))?;
        if early_failover && own_zone.is_none() {
            return Err(invalid("cloudnativepg.early_failover needs own_zone, because each zone has one vote"));
        }
        if !early_failover && database.needs_gate() {
            return Err(invalid(
                "the promotion gate needs cloudnativepg.early_failover and Cairn's operator, as the Helm chart sets them up. If \
                 someone else is responsible for the Cluster's failover, set postgresql.failover to external",
            ));
        }
        let voting_zone = if early_failover { own_zone.map(|zone| zone.as_str().to_ascii_lowercase()) } else { None };
        let settings = CloudNativePgSettings { cluster, api_server, credentials, voting_zone };
        let witness = CloudNativePg::new(&settings, database.clone());
        database.witness = Some(Arc::new(witness.map_err(|reason| invalid(&reason))?));
        Ok(database)
    }
}

/// The promotion gate's driver for a Cluster in the operator's namespace. `None` outside a pod, because the driver must reach the
/// addresses of the PostgreSQL instances.
pub fn gate_driver(name: &str) -> Result<Option<GateDriver>, ServeError> {
    let credentials = PathBuf::from(SERVICE_ACCOUNT);
    // With a kubeconfig, the operator manages another cluster than that of its pod.
    if std::env::var_os("KUBECONFIG").is_some() {
        return Ok(None);
    }
    let Some(api_server) = api_server_of_pod() else { return Ok(None) };
    let Ok(namespace) = std::fs::read_to_string(credentials.join("namespace")) else { return Ok(None) };
    let cluster = format!("{}/{name}", namespace.trim());
    let driver = GateDriver::new(&CloudNativePgSettings { cluster, api_server, credentials, voting_zone: None });
    driver.map(Some).map_err(|reason| ServeError(format!("cannot start the promotion gate: {reason}")))
}

/// The URL of the Kubernetes API server, or `None` outside a pod. It comes from the kubelet's variables instead of a DNS name,
/// because the cluster's DNS may have failed together with the primary.
pub fn api_server_of_pod() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?.parse().ok()?;
    match host.parse() {
        Ok(ip) => Some(format!("https://{}", SocketAddr::new(ip, port))),
        Err(_) => Some(format!("https://{host}:{port}")),
    }
}

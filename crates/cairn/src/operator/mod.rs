//! The commands `cairn operator`, `cairn crd` and `cairn cosi`. They wire [`cairn_operator`] to a gateway's admin API.

pub mod chart_check;
pub mod chart_secrets;
pub mod cosi;
mod monitoring;
mod zone_certificates;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_client::Client;
use cairn_admin_client::endpoint::{CertificateFiles, Endpoint as AdminEndpoint, EndpointFiles, TOKEN_VARIABLE};
use cairn_config::value::{choice, duration_in, listen_address};
use cairn_engines::ServeError;
use cairn_jobs::{OwnedTask, spawn_essential};
use cairn_operator::zone_tls::{Clusters, Issue};
use cairn_operator::{ApiGroup, Endpoint, Failpoint, Gateway, Metrics, OperatorError, Settings, definition};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::cloudnativepg::gate_driver;
use crate::config::Sources;
use crate::limits::days;
use crate::listen::bind;
use crate::logging::LogFormat;

/// The options that `cairn operator` and `cairn cosi` share.
#[derive(Debug, Clone, Args)]
pub struct StoreOptions {
    /// URL of the gateways' admin API (their --admin-api-listen), as https://HOST:PORT
    #[arg(long, env = "CAIRN_ADMIN_ENDPOINT", value_name = "URL")]
    pub admin_endpoint: String,
    /// File with the admin API token; CAIRN_ADMIN_TOKEN passes the token without a file
    #[arg(long, env = "CAIRN_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// CA certificate (PEM) used to verify the admin API; defaults to the system's CAs
    #[arg(long, env = "CAIRN_ADMIN_CA_CERT", value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Client certificate (PEM) for the admin API
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_CERT", value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_KEY", value_name = "FILE")]
    pub client_key: Option<PathBuf>,
    /// S3 URL that is written into bucket Secrets, such as https://s3.example
    #[arg(long, env = "CAIRN_S3_ENDPOINT", value_name = "URL")]
    pub s3_endpoint: String,
    /// Region that clients sign requests for
    #[arg(long, env = "CAIRN_REGION", value_name = "REGION", default_value = "us-east-1", value_parser = cairn_config::value::region)]
    pub region: String,
    /// CA certificate (PEM) of the S3 endpoint, if it uses a private CA; the operator copies it into bucket Secrets
    #[arg(long, env = "CAIRN_S3_CA_CERT", value_name = "FILE")]
    pub s3_ca_cert: Option<PathBuf>,
    /// Name of this Kubernetes cluster in tenant names; defaults to the UID of kube-system. Never change it
    #[arg(long, env = "CAIRN_CLUSTER_NAME", value_name = "NAME", value_parser = cluster_name)]
    pub cluster_name: Option<String>,
    /// Where each option was set, for error messages.
    #[arg(skip)]
    pub sources: Sources,
}

impl StoreOptions {
    /// Returns a client of the admin API, and the S3 endpoint.
    fn connect(&self, failpoint: Failpoint) -> Result<(Gateway, Endpoint), ServeError> {
        let ca_bundle = self.s3_ca_cert.as_deref().map(cairn_config::file::read_pem).transpose();
        let ca_bundle = ca_bundle.map_err(|error| ServeError(format!("{}: {error}", self.sources.name("s3_ca_cert"))))?;
        let ca_bundle = ca_bundle.map(|pem| pem.to_string());
        let endpoint = Endpoint::parse(&self.s3_endpoint, &self.region, ca_bundle).map_err(ServeError)?;
        if self.s3_ca_cert.is_some() && self.s3_endpoint.starts_with("http://") {
            tracing::warn!("--s3-ca-cert has no effect: the Secrets direct clients to plain HTTP. Use https:// in --s3-endpoint");
        }
        let certificate = match (self.client_cert.clone(), self.client_key.clone()) {
            (Some(chain), Some(key)) => Some(CertificateFiles { chain, key }),
            _ => None,
        };
        let files = EndpointFiles { token_file: self.token_file.clone(), ca_cert: self.ca_cert.clone(), certificate };
        let admin = AdminEndpoint::new(&self.admin_endpoint, &files, cairn_config::variable(TOKEN_VARIABLE));
        let admin = Client::of_endpoint(admin.map_err(|failure| ServeError(failure.message))?);
        let gateway = Gateway::new(admin, self.s3_ca_cert.as_deref(), failpoint).map_err(ServeError)?;
        Ok((gateway, endpoint))
    }
}

/// The options of `cairn operator`.
#[derive(Debug, Clone, Args)]
pub struct OperatorOptions {
    /// The store that it provisions.
    #[command(flatten)]
    pub store: StoreOptions,
    /// Name that Buckets may give in spec.storagePool
    ///
    /// A Bucket that names another pool is refused. To divide Buckets among several operators, use --watch-namespaces.
    #[arg(long, env = "CAIRN_STORAGE_POOL", value_name = "NAME")]
    pub storage_pool: Option<String>,
    /// Refuse new Buckets named bucket-UID; set this if `cairn cosi` provisions the same store
    #[arg(long, env = "CAIRN_RESERVE_COSI_NAMES", value_name = "BOOL", default_value_t = false)]
    #[arg(action = clap::ArgAction::Set, value_parser = cairn_config::value::boolean)]
    pub reserve_cosi_names: bool,
    /// Issuer of this cluster's service account tokens, which enables spec.serviceAccounts
    ///
    /// The gateways must have it as their --oidc-issuer. The operator then needs to get, list and watch service accounts.
    #[arg(long, env = "CAIRN_SERVICE_ACCOUNT_ISSUER", value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    pub service_account_issuer: Option<String>,
    /// How long an old access key stays valid after the apps.cozystack.io/rotate-credentials annotation replaces it; up to 365d
    #[arg(long, env = "CAIRN_CREDENTIALS_OVERLAP", value_name = "DURATION", default_value = "1d")]
    #[arg(value_parser = duration_in(Duration::ZERO..=days(365)))]
    pub credentials_overlap: Duration,
    /// Name of the Lease for leader election, in the operator's namespace
    ///
    /// Defaults to cairn-operator, or to cairn-operator.GROUP with another API group. Operators that watch different namespaces
    /// need different Leases.
    #[arg(long, env = "CAIRN_LEASE", value_name = "NAME")]
    pub lease: Option<String>,
    /// Namespaces to reconcile; defaults to all. The operator needs access to Secrets only in these
    #[arg(long, env = "CAIRN_WATCH_NAMESPACES", value_name = "NAME,…", value_delimiter = ',', value_parser = namespace)]
    pub watch_namespaces: Vec<String>,
    /// CloudNativePG Cluster of the catalog, in the operator's namespace; enables early failover
    ///
    /// The operator deletes the primary's pod when gateways in two zones have lost it. The gateways need
    /// --cloudnativepg-early-failover.
    #[arg(long, env = "CAIRN_EARLY_FAILOVER_CLUSTER", value_name = "NAME", value_parser = catalog_name)]
    pub early_failover_cluster: Option<String>,
    /// SeaweedFS clusters whose certificates the operator issues and renews; only the Helm chart sets this
    #[arg(long, env = "CAIRN_CHART_SEAWEEDFS", value_name = "JSON")]
    #[arg(value_parser = |text: &str| serde_json::from_str::<Clusters>(text))]
    pub chart_seaweedfs: Option<Clusters>,
    /// Address for /healthz, /readyz and /metrics; off by default
    #[arg(long, env = "CAIRN_OPERATOR_LISTEN", value_name = "ADDR:PORT", value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Log format: text, or json for one object per line
    #[arg(long, env = "CAIRN_LOG_FORMAT", value_name = "FORMAT", default_value = "text", value_parser = choice::<LogFormat>())]
    #[arg(hide_possible_values = true)]
    pub log_format: LogFormat,
    /// The API group of the resource.
    #[command(flatten)]
    pub group: GroupOptions,
}

/// The options of `cairn crd`.
#[derive(Debug, Clone, Args)]
pub struct GroupOptions {
    /// API group of the Bucket resource; change it if Cozystack already serves apps.cozystack.io
    #[arg(long, env = "CAIRN_API_GROUP", value_name = "GROUP", default_value = "apps.cozystack.io")]
    pub api_group: ApiGroup,
}

/// Validates a cluster name, which becomes the suffix of tenant names.
fn cluster_name(text: &str) -> Result<String, String> {
    let is_name = text.len() <= 100 && format!("a.{text}").parse::<cairn_types::records::TenantName>().is_ok();
    if is_name { Ok(text.to_owned()) } else { Err("expected 1 to 100 characters of a-z, 0-9, '-' and '.'".to_owned()) }
}

/// Validates a namespace name, which is a DNS label (RFC 1123).
pub fn namespace(text: &str) -> Result<String, String> {
    let text = text.trim();
    // Reuse the parser of API groups. An API group consists of two or more DNS labels, so append a second one.
    let is_name = text.len() <= 63 && !text.contains('.') && format!("{text}.a").parse::<ApiGroup>().is_ok();
    if is_name { Ok(text.to_owned()) } else { Err("expected a namespace name".to_owned()) }
}

/// Validates the name of a CloudNativePG Cluster, which is a DNS label too.
fn catalog_name(text: &str) -> Result<String, String> {
    namespace(text).map_err(|_| "expected the name of a Cluster in the operator's namespace, without the namespace".to_owned())
}

/// Returns the CRD as YAML.
fn definition_text(group: &ApiGroup) -> Result<String, ServeError> {
    serde_saphyr::to_string(&definition(group)).map_err(|error| ServeError(error.to_string()))
}

/// Prints the CRD.
pub fn print_definition(options: &GroupOptions) -> Result<(), ServeError> {
    cairn_config::manual::print(definition_text(&options.api_group)?.as_bytes()).map_err(ServeError)
}

/// Runs the operator until SIGTERM or SIGINT.
pub fn run(options: OperatorOptions) -> Result<(), ServeError> {
    block_on(operate(options))
}

fn block_on(command: impl Future<Output = Result<(), ServeError>>) -> Result<(), ServeError> {
    let runtime =
        tokio::runtime::Runtime::new().map_err(|error| ServeError(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(command)
}

/// Reads the failpoint that tests set. Release builds ignore it.
fn failpoint() -> Failpoint {
    if !cfg!(debug_assertions) {
        return Failpoint::default();
    }
    let writes = std::env::var("CAIRN_TEST_CHANGES_MAX").ok();
    writes.and_then(|writes| writes.parse().ok()).map_or_else(Failpoint::default, Failpoint::after_writes)
}

async fn operate(options: OperatorOptions) -> Result<(), ServeError> {
    let failpoint = failpoint();
    let metrics = Arc::new(Metrics::default());
    let listener = bind(options.listen, options.store.sources.name("listen")).await?;
    let (gateway, endpoint) = options.store.connect(failpoint.clone())?;
    let identity =
        std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME")).unwrap_or_else(|_| "cairn-operator".to_owned());
    // A random suffix distinguishes two operators on one host.
    let suffix = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id());
    let group = options.group.api_group;
    let lease = options.lease.unwrap_or_else(|| match group.as_str() {
        cairn_operator::GROUP => "cairn-operator".to_owned(),
        other => format!("cairn-operator.{other}"),
    });
    let driver = match &options.early_failover_cluster {
        Some(cluster) => gate_driver(cluster)?,
        None => None,
    };
    let _driver = driver.map(|driver| OwnedTask(spawn_essential("promotion gate", driver.run())));
    let settings = Settings {
        group,
        // Removes duplicates.
        namespaces: std::collections::BTreeSet::from_iter(options.watch_namespaces).into_iter().collect(),
        endpoint,
        cluster: options.store.cluster_name,
        pool: options.storage_pool,
        reserves_cosi_names: options.reserve_cosi_names,
        issuer: options.service_account_issuer,
        overlap: options.credentials_overlap,
        catalog: options.early_failover_cluster,
        seaweedfs: options.chart_seaweedfs.map(|clusters| (clusters, zone_certificates::issue as Issue)),
        lease,
        identity: format!("{identity}-{suffix:016x}"),
        metrics: Arc::clone(&metrics),
        failpoint,
    };
    let operator = Box::pin(cairn_operator::run(settings, gateway, crate::serve::wait_for_signal()));
    monitoring::serve_during(metrics, listener, operator).await.map_err(|OperatorError(message)| ServeError(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_has_the_current_crd() {
        let published = include_str!("../../../../charts/cairn/files/bucket.crd.yaml");
        let text = definition_text(&ApiGroup::default()).unwrap();
        assert!(text == published, "regenerate it: cairn crd > charts/cairn/files/bucket.crd.yaml");
    }

    #[test]
    fn cluster_and_namespace_names_are_validated() {
        assert!(cluster_name("prod").is_ok() && cluster_name("9b1c8a2e-0000-4000-8000-000000000000").is_ok());
        assert!(cluster_name("").is_err() && cluster_name("Prod").is_err() && cluster_name("a b").is_err());
        assert!(namespace("shop").is_ok() && namespace("").is_err() && namespace("a.b").is_err() && namespace("Shop").is_err());
    }
}

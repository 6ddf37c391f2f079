//! `cairn operator` and `cairn crd`: buckets as Kubernetes resources ([`cairn_operator`]), kept in a gateway that is asked over the network.

mod gateway;
mod observe;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_client::Client;
use cairn_admin_client::endpoint::{Endpoint as AdminEndpoint, Means, TOKEN_VARIABLE};
use cairn_config::value::{choice, duration_in, listen_address};
use cairn_operator::{ApiGroup, Endpoint, Fuse, OperatorError, Settings, Tally, definition};
use clap::Args;
use tokio::sync::watch;

use self::gateway::AdministeredGateway;
use crate::cli::days;
use crate::config::Sources;
use crate::logging::LogFormat;
use crate::serve::{ServeError, bind};

/// Which gateway, and what users are told of it.
#[derive(Debug, Clone, Args)]
pub struct OperatorOptions {
    /// The administration API of the gateways: https://HOST:PORT, their --admin-api-listen.
    #[arg(long, env = "CAIRN_ADMIN_ENDPOINT", value_name = "URL")]
    pub admin_endpoint: String,
    /// The token for it; CAIRN_ADMIN_TOKEN gives it without a file.
    #[arg(long, env = "CAIRN_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Whom to trust that it is the one, PEM; those that this machine trusts when not given.
    #[arg(long, env = "CAIRN_ADMIN_CA_CERT", value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// The client certificate for it, PEM.
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_CERT", value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// The client certificate's private key, PEM.
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_KEY", value_name = "FILE")]
    pub client_key: Option<PathBuf>,
    /// Where users reach S3, as it is to stand in their Secrets: https://s3.example
    #[arg(long, env = "CAIRN_S3_ENDPOINT", value_name = "URL")]
    pub s3_endpoint: String,
    /// The region that their requests are signed for.
    #[arg(long, env = "CAIRN_REGION", value_name = "REGION", default_value = "us-east-1")]
    pub region: String,
    /// The authority of the certificate of S3, PEM, where it is none that machines trust: it goes into the Secrets, too.
    #[arg(long, env = "CAIRN_S3_CA_CERT", value_name = "FILE")]
    pub s3_ca_cert: Option<PathBuf>,
    /// The name of this Kubernetes cluster among those that these gateways serve; the UID of its namespace kube-system when not given. It never changes.
    #[arg(long, env = "CAIRN_CLUSTER_NAME", value_name = "NAME", value_parser = cluster_name)]
    pub cluster_name: Option<String>,
    /// The name of this store, where buckets ask for one by spec.storagePool. One that asks for another is not made. It does not divide Buckets among several operators: each sees to namespaces of its own.
    #[arg(long, env = "CAIRN_STORAGE_POOL", value_name = "NAME")]
    pub storage_pool: Option<String>,
    /// How long an old access key stays valid after the apps.cozystack.io/rotate-credentials annotation replaces it; up to 365d
    #[arg(long, env = "CAIRN_CREDENTIALS_OVERLAP", value_name = "DURATION", default_value = "1d")]
    #[arg(value_parser = duration_in(Duration::ZERO..=days(365)))]
    pub credentials_overlap: Duration,
    /// The Lease by which one of several operators works, in the operator's own namespace. When not given it is cairn-operator, with the API group where that is another one. Operators for other
    /// namespaces need one of their own.
    #[arg(long, env = "CAIRN_LEASE", value_name = "NAME")]
    pub lease: Option<String>,
    /// The namespaces whose buckets it sees to; all when not given. Then it needs to reach the Secrets of these alone.
    #[arg(long, env = "CAIRN_WATCH_NAMESPACES", value_name = "NAME,…", value_delimiter = ',', value_parser = namespace)]
    pub watch_namespaces: Vec<String>,
    /// Where /healthz, /readyz and /metrics are served; nowhere when not given.
    #[arg(long, env = "CAIRN_OPERATOR_LISTEN", value_name = "ADDR:PORT", value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Log format: text, or json for one object per line
    #[arg(long, env = "CAIRN_LOG_FORMAT", value_name = "FORMAT", default_value = "text", value_parser = choice::<LogFormat>())]
    #[arg(hide_possible_values = true)]
    pub log_format: LogFormat,
    /// Where each option was set, for error messages.
    #[arg(skip)]
    pub sources: Sources,
    /// The group in which the resource is served.
    #[command(flatten)]
    pub group: GroupOptions,
}

/// In which API group `Bucket` is.
#[derive(Debug, Clone, Args)]
pub struct GroupOptions {
    /// The API group of the resource, for clusters where apps.cozystack.io is served by another program.
    #[arg(long, env = "CAIRN_API_GROUP", value_name = "GROUP", default_value = "apps.cozystack.io")]
    pub api_group: ApiGroup,
}

/// A cluster's name is the end of a tenant's, behind that of a namespace.
fn cluster_name(text: &str) -> Result<String, String> {
    let is_name = text.len() <= 100 && format!("a.{text}").parse::<cairn_types::records::TenantName>().is_ok();
    if is_name { Ok(text.to_owned()) } else { Err("it has 1 to 100 characters of a-z, 0-9, '-' and '.'".to_owned()) }
}

/// A namespace is a DNS label (RFC 1123).
fn namespace(text: &str) -> Result<String, String> {
    let text = text.trim();
    // A group is such labels, and at least two of them.
    let is_name = text.len() <= 63 && !text.contains('.') && format!("{text}.a").parse::<ApiGroup>().is_ok();
    if is_name { Ok(text.to_owned()) } else { Err("it is the name of a namespace".to_owned()) }
}

/// The definition of the resource, as it stands in the chart.
fn definition_text(group: &ApiGroup) -> Result<String, ServeError> {
    serde_saphyr::to_string(&definition(group)).map_err(|error| ServeError(error.to_string()))
}

/// Prints the definition of the resource.
pub fn print_definition(options: &GroupOptions) -> Result<(), ServeError> {
    print!("{}", definition_text(&options.api_group)?);
    Ok(())
}

/// Works until it is told to stop.
pub fn run(options: OperatorOptions) -> Result<(), ServeError> {
    let runtime = tokio::runtime::Runtime::new().map_err(|error| ServeError(format!("no threads can be started: {error}")))?;
    runtime.block_on(operate(options))
}

/// A test says after how many changes the process is to end; what users have was built without it.
fn fuse() -> Fuse {
    let changes = std::env::var("CAIRN_TEST_CHANGES_MAX").ok().filter(|_| cfg!(debug_assertions));
    changes.and_then(|changes| changes.parse().ok()).map_or_else(Fuse::default, Fuse::lit)
}

async fn operate(options: OperatorOptions) -> Result<(), ServeError> {
    let (fuse, tally) = (fuse(), Arc::new(Tally::default()));
    let listener = bind(options.listen, options.sources.name("listen")).await?;
    let authority = options.s3_ca_cert.as_deref().map(cairn_config::file::read_pem).transpose();
    let authority = authority.map_err(|error| ServeError(format!("{}: {error}", options.sources.name("s3_ca_cert"))))?;
    let authority = authority.map(|pem| pem.to_string());
    let endpoint = Endpoint::parse(&options.s3_endpoint, &options.region, authority).map_err(ServeError)?;
    if options.s3_ca_cert.is_some() && options.s3_endpoint.starts_with("http://") {
        tracing::warn!(
            "--s3-ca-cert protects nothing: the Secrets tell users to reach S3 in the clear. Write --s3-endpoint with https://"
        );
    }
    let means = Means {
        token_file: options.token_file.clone(),
        authority: options.ca_cert.clone(),
        certificate: options.client_cert.clone().zip(options.client_key.clone()),
    };
    let admin = AdminEndpoint::new(&options.admin_endpoint, &means, cairn_config::variable(TOKEN_VARIABLE));
    let admin = Client::of_endpoint(admin.map_err(|failure| ServeError(failure.message))?);
    let gateway = AdministeredGateway::new(admin, options.s3_ca_cert.as_deref(), fuse.clone()).map_err(ServeError)?;
    let identity =
        std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME")).unwrap_or_else(|_| "cairn-operator".to_owned());
    // Two on one machine are two.
    let own = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id());
    let group = options.group.api_group;
    let lease = options.lease.unwrap_or_else(|| match group.as_str() {
        cairn_operator::GROUP => "cairn-operator".to_owned(),
        other => format!("cairn-operator.{other}"),
    });
    let settings = Settings {
        group,
        // Named twice, it is one.
        namespaces: std::collections::BTreeSet::from_iter(options.watch_namespaces).into_iter().collect(),
        endpoint,
        cluster: options.cluster_name,
        pool: options.storage_pool,
        overlap: options.credentials_overlap,
        lease,
        identity: format!("{identity}-{own:016x}"),
        tally: Arc::clone(&tally),
        fuse,
    };
    let (stop, stopped) = watch::channel(false);
    let observed = listener.map(|listener| tokio::spawn(observe::run(tally, listener, stopped)));
    let outcome = cairn_operator::run(settings, Arc::new(gateway), crate::serve::wait_for_signal()).await;
    stop.send_replace(true);
    if let Some(observed) = observed {
        let _ = observed.await;
    }
    outcome.map_err(|OperatorError(words)| ServeError(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_the_one_that_is_published() {
        let published = include_str!("../../../../charts/cairn/files/bucket.crd.yaml");
        let text = definition_text(&ApiGroup::default()).unwrap();
        assert!(text == published, "write it anew: cairn crd > charts/cairn/files/bucket.crd.yaml");
    }

    #[test]
    fn a_clusters_name_is_the_end_of_a_tenants() {
        assert!(cluster_name("prod").is_ok() && cluster_name("9b1c8a2e-0000-4000-8000-000000000000").is_ok());
        assert!(cluster_name("").is_err() && cluster_name("Prod").is_err() && cluster_name("a b").is_err());
        assert!(namespace("shop").is_ok() && namespace("").is_err() && namespace("a.b").is_err() && namespace("Shop").is_err());
    }
}

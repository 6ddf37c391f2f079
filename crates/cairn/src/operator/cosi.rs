//! The command `cairn cosi`, and its metrics.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_config::value::{choice, listen_address};
use cairn_engines::ServeError;
use cairn_metrics::{Exposition, Family, Kind};
use cairn_operator::cosi::{self, Metrics, Settings};
use cairn_operator::{ApiGroup, Failpoint, OperatorError};
use clap::Args;

use super::monitoring::{self, Monitored};
use super::{StoreOptions, block_on};
use crate::listen::bind;
use crate::logging::LogFormat;
use crate::metrics::families::families;

families! {
    CALLS = "cairn_cosi_calls_total" Counter ["method", "code"] "Calls from the sidecar, by method and gRPC status code.";
    CLEANUP_FAILURES = "cairn_cosi_cleanup_failures_total" Counter []
        "Failed attempts to find or revoke the keys of deleted BucketAccesses.";
}

/// The options of `cairn cosi`.
#[derive(Debug, Clone, Args)]
pub struct CosiOptions {
    /// The store that it provisions.
    #[command(flatten)]
    pub store: StoreOptions,
    /// The driverName of this store's BucketClasses and BucketAccessClasses. Never change it
    #[arg(long, env = "CAIRN_COSI_DRIVER_NAME", value_name = "NAME", default_value = "cairn.objectstorage.k8s.io")]
    #[arg(value_parser = driver_name)]
    pub driver_name: String,
    /// Unix socket for COSI's sidecar, as a path or a unix:// URL
    #[arg(long, env = "CAIRN_COSI_SOCKET", value_name = "PATH", default_value = "/var/lib/cosi/cosi.sock")]
    pub socket: PathBuf,
    /// Values that a BucketClass may give in the parameter disk. All of them mean this store
    #[arg(long, env = "CAIRN_COSI_DISKS", value_name = "NAME,…", value_delimiter = ',')]
    pub disks: Vec<String>,
    /// The operator's --api-group, so that both give a namespace the same tenant. Never change it
    #[arg(long, env = "CAIRN_API_GROUP", value_name = "GROUP", default_value = cairn_operator::GROUP)]
    pub api_group: ApiGroup,
    /// Address for /healthz, /readyz and /metrics; off by default
    #[arg(long, env = "CAIRN_COSI_LISTEN", value_name = "ADDR:PORT", value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Log format: text, or json for one object per line
    #[arg(long, env = "CAIRN_LOG_FORMAT", value_name = "FORMAT", default_value = "text", value_parser = choice::<LogFormat>())]
    #[arg(hide_possible_values = true)]
    pub log_format: LogFormat,
}

/// Validates a driver name, which COSI limits to a domain name of 63 characters. The sidecar ignores its case.
fn driver_name(text: &str) -> Result<String, String> {
    let name = text.trim().to_ascii_lowercase();
    // The suffix lets the parser of API groups, which requires a dot, accept a name with a single label.
    let is_name = name.len() <= 63 && format!("{name}.a").parse::<ApiGroup>().is_ok();
    if is_name { Ok(name) } else { Err("expected a domain name of at most 63 characters".to_owned()) }
}

/// Runs the driver until SIGTERM or SIGINT.
pub fn run(options: CosiOptions) -> Result<(), ServeError> {
    block_on(async {
        let metrics = Arc::new(Metrics::default());
        let listener = bind(options.listen, options.store.sources.name("listen")).await?;
        let (gateway, endpoint) = options.store.connect(Failpoint::default())?;
        let path_of_url = options.socket.to_str().and_then(|text| text.strip_prefix("unix://")).map(PathBuf::from);
        let settings = Settings {
            name: options.driver_name,
            socket: path_of_url.unwrap_or(options.socket),
            endpoint,
            cluster: options.store.cluster_name,
            group: options.api_group,
            disks: options.disks.iter().map(|disk| disk.trim().to_owned()).collect(),
            metrics: Arc::clone(&metrics),
        };
        let driver = Box::pin(cosi::run(settings, gateway, crate::serve::wait_for_signal()));
        monitoring::serve_during(metrics, listener, driver).await.map_err(|OperatorError(message)| ServeError(message))
    })
}

impl Monitored for Metrics {
    fn health(&self) -> &'static str {
        "ok\n"
    }

    fn exposition(&self) -> String {
        let mut exposition = Exposition::new();
        let mut calls = exposition.family(&CALLS);
        for ((method, code), count) in self.calls() {
            calls.sample(&[method, &code], count);
        }
        exposition.single(&CLEANUP_FAILURES, self.cleanup_failures.get());
        crate::logging::expose(&mut exposition);
        exposition.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_exposed_and_documented() {
        monitoring::assert_documented(&Metrics::default(), ALL, include_str!("../../../../docs/how-to/cosi.md"));
    }

    #[test]
    fn driver_name_is_a_short_domain_name() {
        assert_eq!(driver_name(" Cairn.example ").as_deref(), Ok("cairn.example"));
        assert!(driver_name("cairn").is_ok());
        for invalid in ["", "a,b", "-a", "a.", &format!("{0}.{0}", "a".repeat(32))] {
            assert!(driver_name(invalid).is_err(), "{invalid}");
        }
    }
}

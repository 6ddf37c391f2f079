//! The driver for the Container Object Storage Interface (COSI) v0.2.2, `v1alpha1` (docs/adr/0046-cosi-driver.md).
//!
//! COSI's sidecar calls it over a Unix socket. Every call is idempotent, and these guarantees hold after a crash at any step:
//!
//! - A bucket belongs to the namespace that first claimed it. No other namespace gets a key for it or deletes it.
//! - A repeated grant returns the same key.
//! - A key is revoked when its BucketAccess is deleted, even if the sidecar never asks for that. Public access ends likewise.
//! - Of what SeaweedFS's driver has made, it touches only the imported keys, and the buckets whose ID was changed (ADR 129).
//!
//! `grpc` and `wire` are the protocol, `parameters` and `resources` read a call's inputs, and `driver`, `keys` and `public` carry
//! it out.

mod driver;
mod grpc;
mod keys;
mod metrics;
mod parameters;
mod public;
mod resources;
mod wire;

use std::path::PathBuf;
use std::sync::Arc;

use cairn_disk::Environment;

use self::driver::Driver;
pub use self::metrics::Metrics;
use self::resources::Resources;
pub(crate) use self::resources::first_claim_uid;
use crate::bucket::ApiGroup;
use crate::client;
use crate::controller::OperatorError;
use crate::gateway::Gateway;
use crate::provision::Tenants;
use crate::secrets::Endpoint;

/// The driver's configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The `driverName` of its classes.
    pub name: String,
    /// The path of its socket.
    pub socket: PathBuf,
    /// The S3 endpoint that it returns with each key.
    pub endpoint: Endpoint,
    /// As in [`crate::Settings::cluster`].
    pub cluster: Option<String>,
    /// The operator's API group, which is part of the tenants' names.
    pub group: ApiGroup,
    /// The values that the parameter `disk` may have.
    pub disks: Vec<String>,
    /// The counters behind `/metrics`.
    pub metrics: Arc<Metrics>,
}

/// Runs the driver until `stop` completes. The sidecar repeats the calls that this interrupts.
///
/// # Errors
/// Fails if a startup request to the API server fails, if COSI's CRDs are missing, or if the socket cannot be created.
pub async fn run(settings: Settings, gateway: Gateway, stop: impl Future<Output = ()> + Send) -> Result<(), OperatorError> {
    let client = client::connect().await?;
    let resources = Resources::new(client.clone());
    resources.check_installed().await?;
    let tenants = Tenants::of_cluster(&client, settings.cluster.clone(), &settings.group).await?;
    let listener = grpc::bind(&settings.socket)
        .map_err(|error| OperatorError(format!("cannot listen on {}: {error}", settings.socket.display())))?;
    tracing::info!(driver = settings.name, cluster = tenants.cluster, endpoint = settings.endpoint.url(), "serving COSI");
    let driver = Arc::new(Driver { settings, gateway, tenants, resources, random: Environment::real().random });
    let of_calls = Arc::clone(&driver);
    let handler = move |path, message| {
        let driver = Arc::clone(&of_calls);
        async move { driver.call(path, message).await }
    };
    tokio::select! {
        () = grpc::serve(listener, handler) => {}
        () = driver.watch_accesses() => return Err(OperatorError("the watch of BucketAccesses ended unexpectedly".to_owned())),
        () = driver.sweep_periodically() => {}
        () = stop => {}
    }
    Ok(())
}

//! The operator's startup checks, leader election and watches.

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{OwnedTask, spawn_essential};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::core::PartialObjectMeta;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::reflector::store::Writer;
use kube::runtime::{Controller, Predicate, PredicateConfig, WatchStreamExt, predicates, reflector, watcher};
use kube::{Api, Client, Resource};

use crate::bucket::{ApiGroup, Bucket};
use crate::client::{WatchPause, connect, watch_config};
use crate::failover::Failover;
use crate::failpoint::Failpoint;
use crate::finalizer;
use crate::gateway::Gateway;
use crate::leader::Election;
use crate::metrics::Metrics;
use crate::operator::Operator;
use crate::provision::Tenants;
use crate::reconcile;
use crate::roles;
use crate::secrets::{Endpoint, MANAGED_BY};
use crate::zone_tls;

/// Concurrent reconciles per watch. Each named namespace has its own watch.
const CONCURRENCY: u16 = 16;
/// How often a waiting operator looks for the CRD.
const CRD_INTERVAL: Duration = Duration::from_secs(15);

/// The operator's configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The API group of the resource.
    pub group: ApiGroup,
    /// The namespaces to watch, or empty for all.
    pub namespaces: Vec<String>,
    /// The S3 endpoint that is written into Secrets.
    pub endpoint: Endpoint,
    /// The name of this Kubernetes cluster in tenant names. Defaults to the UID of `kube-system`.
    pub cluster: Option<String>,
    /// The name that Buckets may give in `spec.storagePool`.
    pub pool: Option<String>,
    /// Whether a COSI driver provisions the same store.
    pub reserves_cosi_names: bool,
    /// The issuer of this cluster's service account tokens. Without it, `spec.serviceAccounts` is refused.
    pub issuer: Option<String>,
    /// How long the old key stays valid after a rotation.
    pub overlap: Duration,
    /// The name of the CloudNativePG Cluster, in the operator's namespace, for which the operator performs early failover.
    pub catalog: Option<String>,
    /// The SeaweedFS clusters whose certificates the operator keeps, and the function that issues them.
    pub seaweedfs: Option<(zone_tls::Clusters, zone_tls::Issue)>,
    /// The name of the Lease for leader election.
    pub lease: String,
    /// This replica's holder identity in the Lease.
    pub identity: String,
    /// The counters behind `/metrics`.
    pub metrics: Arc<Metrics>,
    /// Lets tests crash the operator between two writes.
    pub failpoint: Failpoint,
}

/// A fatal error of the operator or of the COSI driver.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OperatorError(pub String);

/// Runs the operator until `stop` completes.
///
/// # Errors
/// Fails if a startup request to the API server fails, if the CRD is missing, if another API server serves the group, or if the
/// Lease is lost. An operator that the store depends on waits for the CRD instead.
pub async fn run(settings: Settings, gateway: Gateway, stop: impl Future<Output = ()> + Send) -> Result<(), OperatorError> {
    let client = connect().await?;
    let is_essential = settings.catalog.is_some() || settings.seaweedfs.is_some();
    let failover = settings.catalog.map(|catalog| Failover::new(client.clone(), catalog, Arc::clone(&settings.metrics)));
    let _failover = failover.map(|failover| OwnedTask(spawn_essential("early failover", failover.run())));
    let _zone_tls = settings.seaweedfs.map(|(clusters, issue)| {
        OwnedTask(spawn_essential("TLS of the zones", zone_tls::run(client.clone(), clusters, issue, settings.identity.clone())))
    });
    let mut stop = std::pin::pin!(stop);
    while let Err(error) = check_crd(&client, &settings.group).await {
        if !is_essential {
            return Err(error);
        }
        tracing::error!(%error, "cannot reconcile Buckets; the operator only looks after the store until that is corrected");
        if tokio::time::timeout(CRD_INTERVAL, &mut stop).await.is_ok() {
            return Ok(());
        }
    }
    let tenants = Tenants::of_cluster(&client, settings.cluster, &settings.group).await?;
    let mut election = Election::new(client.clone(), &settings.lease, settings.identity.clone());
    tokio::select! {
        () = election.acquire() => {}
        () = &mut stop => return Ok(()),
    }
    // Cozystack may have been installed while this replica was on standby.
    check_crd(&client, &settings.group).await?;
    settings.metrics.is_leader.set(1);
    tracing::info!(cluster = tenants.cluster, endpoint = settings.endpoint.url(), "acquired the Lease; reconciling Buckets");
    let reporter = Reporter { controller: "cairn-operator".to_owned(), instance: Some(settings.identity) };
    let operator = Operator {
        recorder: Recorder::new(client.clone(), reporter),
        client,
        group: settings.group,
        gateway,
        endpoint: settings.endpoint,
        overlap: settings.overlap,
        tenants,
        pool: settings.pool,
        reserves_cosi_names: settings.reserves_cosi_names,
        issuer: settings.issuer,
        lease: settings.lease,
        failures: parking_lot::Mutex::default(),
        issued_at: parking_lot::Mutex::default(),
        caches: parking_lot::Mutex::default(),
        seen: parking_lot::Mutex::default(),
        metrics: settings.metrics,
        failpoint: settings.failpoint,
    };
    let operator = Arc::new(operator);
    tokio::select! {
        () = finalizer::process_deferred_cleanups(Arc::clone(&operator)) => Ok(()),
        () = watch_all(operator, settings.namespaces) => Err(OperatorError("the watch of Buckets ended unexpectedly".to_owned())),
        () = election.renew_until_lost() => Err(OperatorError("lost the Lease: another replica took it, or it could not be renewed".to_owned())),
        () = stop => {
            election.release().await;
            Ok(())
        }
    }
}

fn read_error(what: &str, error: &kube::Error) -> OperatorError {
    OperatorError(format!("cannot read {what}: {error}"))
}

/// Checks that the CRD exists and that no aggregated API server serves the group.
async fn check_crd(client: &Client, group: &ApiGroup) -> Result<(), OperatorError> {
    let services: Api<APIService> = Api::all(client.clone());
    let buckets = group.buckets();
    let name = format!("{}.{}", Bucket::version(group), group.as_str());
    match services.get_opt(&name).await {
        Ok(found) => {
            if let Some(service) = found.and_then(|found| found.spec).and_then(|spec| spec.service) {
                let namespace = service.namespace.unwrap_or_default();
                let name = service.name.unwrap_or_default();
                return Err(OperatorError(format!(
                    "the API group {} is already served by the Service {namespace}/{name}. Nothing was changed. Choose another group with --api-group, for both `cairn operator` and `cairn crd`.",
                    group.as_str()
                )));
            }
        }
        Err(error) => return Err(read_error(&format!("the APIService {name}"), &error)),
    }
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    match definitions.get_opt(&buckets).await {
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err(OperatorError(format!(
            "the CRD {buckets} is not installed. Install it with: cairn crd{} | kubectl apply --server-side -f -",
            if *group == ApiGroup::default() { String::new() } else { format!(" --api-group {}", group.as_str()) }
        ))),
        Err(error) => Err(read_error(&format!("the CRD {buckets}"), &error)),
    }
}

async fn watch_all(operator: Arc<Operator>, namespaces: Vec<String>) {
    if namespaces.is_empty() {
        return watch(operator, None).await;
    }
    let mut all: FuturesUnordered<_> = namespaces.iter().map(|name| watch(Arc::clone(&operator), Some(name))).collect();
    // A watch should never end. Return as soon as one does, so that the caller reports an error.
    all.next().await;
}

async fn watch(operator: Arc<Operator>, namespace: Option<&str>) {
    let client = operator.client.clone();
    let group = operator.group.clone();
    let accounts: Api<PartialObjectMeta<ServiceAccount>> =
        namespace.map_or_else(|| Api::all(client.clone()), |name| Api::namespaced(client.clone(), name));
    let (buckets, secrets): (Api<Bucket>, Api<PartialObjectMeta<Secret>>) = match namespace {
        None => (Api::all_with(client.clone(), &group), Api::all(client)),
        Some(name) => (Api::namespaced_with(client.clone(), name, &group), Api::namespaced(client, name)),
    };
    let writer = Writer::new(group.clone());
    let reader = writer.as_reader();
    operator.caches.lock().push(reader.clone());
    // The operator's own status updates must not trigger a reconcile.
    let is_changed = predicates::generation.combine(predicates::annotations).combine(predicates::finalizers);
    let changed = reflector(writer, watcher(buckets, watch_config()))
        .default_backoff()
        .applied_objects()
        .predicate_filter(is_changed, PredicateConfig::default());
    let selector = watch_config().labels(&format!("{}={}", MANAGED_BY.0, MANAGED_BY.1));
    // A restarted watch lists every Secret again. The filter drops those that did not change.
    let secrets =
        watcher(secrets, selector).touched_objects().predicate_filter(predicates::resource_version, PredicateConfig::default());
    // Service accounts are watched because a role names its service account's UID. Without an issuer, the operator has no
    // permission to read them, so the stream is empty.
    let accounts = operator.issuer.is_some().then(|| watcher(accounts, watch_config()).default_backoff());
    let accounts = futures::stream::iter(accounts)
        .flatten()
        .touched_objects()
        .predicate_filter(predicates::resource_version, PredicateConfig::default());
    let cache = reader.clone();
    let of_group = group.clone();
    let buckets_of = move |account: PartialObjectMeta<ServiceAccount>| -> Vec<ObjectRef<Bucket>> {
        let listing = cache.state().into_iter().filter(|bucket| roles::is_listed(bucket, &account.metadata));
        listing.map(|bucket| ObjectRef::from_obj_with(&*bucket, of_group.clone())).collect()
    };
    Controller::for_stream_with(changed, reader, group)
        .with_config(kube::runtime::controller::Config::default().concurrency(CONCURRENCY))
        .trigger_backoff(WatchPause)
        .owns_stream(secrets)
        .watches_stream(accounts, buckets_of)
        .run(reconcile::reconcile, |bucket, failure, operator| reconcile::after_failure(&bucket, failure, &operator), operator)
        .for_each(|seen| {
            match seen {
                Err(error @ kube::runtime::controller::Error::QueueError(_)) => {
                    tracing::warn!(namespace, %error, "watch failed; retrying");
                }
                Err(error) => tracing::debug!(%error, "reconcile did not complete"),
                Ok(_) => {}
            }
            std::future::ready(())
        })
        .await;
}

//! The operator as a program: what it needs to start, and what it watches.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::core::PartialObjectMeta;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::store::Writer;
use kube::runtime::{Controller, Predicate, PredicateConfig, WatchStreamExt, predicates, reflector, watcher};
use kube::{Api, Client, Resource, ResourceExt};

use crate::bucket::{ApiGroup, Bucket};
use crate::client::{watch_config, with_timeouts};
use crate::ending;
use crate::fuse::Fuse;
use crate::gateway::Gateway;
use crate::leader::Election;
use crate::reconcile::{self, Operator};
use crate::secrets::{Endpoint, MANAGED_BY};
use crate::tally::Tally;

/// Resources that are seen to at one time; where namespaces are named, in each of them.
const AT_ONCE: u16 = 16;

/// What an operator is told.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The API group in which buckets are served.
    pub group: ApiGroup,
    /// The namespaces that are watched; all where none is named.
    pub namespaces: Vec<String>,
    /// Where users reach S3.
    pub endpoint: Endpoint,
    /// The name of this Kubernetes cluster among those of the gateway; its own UID where it is not given.
    pub cluster: Option<String>,
    /// The storage pool that buckets may ask for by name.
    pub pool: Option<String>,
    /// How long a key lives on that was replaced on demand.
    pub overlap: Duration,
    /// The name of the Lease by which one operator of several works.
    pub lease: String,
    /// This operator's name among them.
    pub identity: String,
    /// What it does is counted here.
    pub tally: Arc<Tally>,
    /// Ends it in the middle, for tests.
    pub fuse: Fuse,
}

/// Why an operator does not work.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OperatorError(pub String);

/// Works until `stop` is ready, or another operator has taken over.
///
/// # Errors
/// Where the API server cannot be reached or refuses what is needed, where the resource is not defined there or is served by another program, and when the Lease is lost.
pub async fn run(
    settings: Settings,
    gateway: Arc<dyn Gateway>,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), OperatorError> {
    let unreachable = |error: &dyn std::fmt::Display| {
        OperatorError(format!(
            "no Kubernetes cluster can be reached: {error}. In a pod, the operator uses its service account; elsewhere $KUBECONFIG or ~/.kube/config."
        ))
    };
    let client = with_timeouts(Client::try_default().await.map_err(|error| unreachable(&error))?);
    let version = client.apiserver_version().await.map_err(|error| unreachable(&error))?;
    tracing::info!(version = version.git_version, "the operator speaks with a Kubernetes cluster");
    is_defined(&client, &settings.group).await?;
    let mut cluster = cluster_name(&client, settings.cluster).await?;
    if settings.group != ApiGroup::default() {
        // Two resources of one name are two buckets, each in its group.
        cluster = format!("{}.{cluster}", settings.group.as_str());
    }
    let mut election = Election::new(client.clone(), &settings.lease, settings.identity.clone());
    let mut stop = std::pin::pin!(stop);
    tokio::select! {
        () = election.win() => {}
        () = &mut stop => return Ok(()),
    }
    // Others may have been installed while this one waited.
    is_defined(&client, &settings.group).await?;
    settings.tally.works.set(1);
    tracing::info!(cluster, endpoint = settings.endpoint.url(), "the operator sees to buckets");
    let reporter = Reporter { controller: "cairn-operator".to_owned(), instance: Some(settings.identity) };
    let operator = Operator {
        recorder: Recorder::new(client.clone(), reporter),
        client,
        group: settings.group,
        gateway,
        endpoint: settings.endpoint,
        overlap: settings.overlap,
        cluster,
        pool: settings.pool,
        lease: settings.lease,
        failures: parking_lot::Mutex::default(),
        made: parking_lot::Mutex::default(),
        caches: parking_lot::Mutex::default(),
        met: parking_lot::Mutex::default(),
        tally: settings.tally,
        fuse: settings.fuse,
    };
    let operator = Arc::new(operator);
    tokio::select! {
        () = ending::see_to_all(Arc::clone(&operator)) => Ok(()),
        () = watch_all(operator, settings.namespaces) => Err(OperatorError("the watch of buckets has ended".to_owned())),
        () = election.keep() => Err(OperatorError("another operator works now, or the Lease could not be renewed".to_owned())),
        () = stop => {
            election.resign().await;
            Ok(())
        }
    }
}

fn refused(what: &str, error: &kube::Error) -> OperatorError {
    OperatorError(format!("{what} cannot be had: {error}"))
}

/// The resource must be defined, and nobody else may serve it.
async fn is_defined(client: &Client, group: &ApiGroup) -> Result<(), OperatorError> {
    let services: Api<APIService> = Api::all(client.clone());
    let (buckets, name) = (group.buckets(), format!("{}.{}", Bucket::version(group), group.as_str()));
    match services.get_opt(&name).await {
        Ok(found) => {
            if let Some(service) = found.and_then(|found| found.spec).and_then(|spec| spec.service) {
                let (namespace, name) = (service.namespace.unwrap_or_default(), service.name.unwrap_or_default());
                return Err(OperatorError(format!(
                    "the API group {} is served by another program here, the service {namespace}/{name}: its buckets are not this operator's. Nothing was changed. Buckets can have a group of their own: --api-group, here and with `cairn crd`.",
                    group.as_str()
                )));
            }
        }
        Err(error) => return Err(refused("who serves the API group", &error)),
    }
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    match definitions.get_opt(&buckets).await {
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err(OperatorError(format!(
            "the cluster does not know {buckets}. Define it: cairn crd{} | kubectl apply --server-side -f -",
            if *group == ApiGroup::default() { String::new() } else { format!(" --api-group {}", group.as_str()) }
        ))),
        Err(error) => Err(refused("the definition of buckets", &error)),
    }
}

/// A cluster is known by the UID of the namespace that all have and nobody makes again.
async fn cluster_name(client: &Client, given: Option<String>) -> Result<String, OperatorError> {
    if let Some(given) = given {
        return Ok(given);
    }
    let namespaces: Api<Namespace> = Api::all(client.clone());
    match namespaces.get("kube-system").await {
        Ok(found) => Ok(found.uid().unwrap_or_default()),
        Err(error) => {
            Err(OperatorError(format!("the cluster's own name is not known ({error}). Give it one with --cluster-name.")))
        }
    }
}

async fn watch_all(operator: Arc<Operator>, namespaces: Vec<String>) {
    if namespaces.is_empty() {
        return watch(operator, None).await;
    }
    let mut all: FuturesUnordered<_> = namespaces.iter().map(|name| watch(Arc::clone(&operator), Some(name))).collect();
    // Each goes on for ever.
    all.next().await;
}

async fn watch(operator: Arc<Operator>, namespace: Option<&str>) {
    let (client, group) = (operator.client.clone(), operator.group.clone());
    let (buckets, secrets): (Api<Bucket>, Api<PartialObjectMeta<Secret>>) = match namespace {
        None => (Api::all_with(client.clone(), &group), Api::all(client)),
        Some(name) => (Api::namespaced_with(client.clone(), name, &group), Api::namespaced(client, name)),
    };
    let writer = Writer::new(group.clone());
    let reader = writer.as_reader();
    operator.caches.lock().push(reader.clone());
    // What the operator itself writes into a status is no reason to look again.
    let is_news = predicates::generation.combine(predicates::annotations).combine(predicates::finalizers);
    let changed = reflector(writer, watcher(buckets, watch_config()))
        .default_backoff()
        .applied_objects()
        .predicate_filter(is_news, PredicateConfig::default());
    let of_ours = watch_config().labels(&format!("{}={}", MANAGED_BY.0, MANAGED_BY.1));
    // When a watch begins anew it tells all that there is.
    let secrets =
        watcher(secrets, of_ours).touched_objects().predicate_filter(predicates::resource_version, PredicateConfig::default());
    Controller::for_stream_with(changed, reader, group)
        .with_config(kube::runtime::controller::Config::default().concurrency(AT_ONCE))
        .owns_stream(secrets)
        .run(reconcile::reconcile, |bucket, failure, operator| reconcile::after_failure(&bucket, failure, &operator), operator)
        .for_each(|seen| {
            match seen {
                Err(error @ kube::runtime::controller::Error::QueueError(_)) => {
                    tracing::warn!(namespace, %error, "buckets cannot be watched; it is tried again");
                }
                Err(error) => tracing::debug!(%error, "a bucket was not seen to"),
                Ok(_) => {}
            }
            std::future::ready(())
        })
        .await;
}

//! The state that all reconciles share, and the ways in which one can fail.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube::runtime::events::Recorder;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bucket::{ApiGroup, Bucket};
use crate::failpoint::Failpoint;
use crate::gateway::{Gateway, GatewayError};
use crate::metrics::Metrics;
use crate::provision::Tenants;
use crate::secrets::Endpoint;

/// The field manager for server-side apply.
pub const MANAGER: &str = "cairn-operator";

/// Why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A request to the API server failed.
    #[error("Kubernetes API request failed: {0}")]
    Kubernetes(#[from] kube::Error),
    /// A request to the gateway failed.
    #[error("admin API request failed: {0}")]
    Gateway(#[from] GatewayError),
    /// A condition that is expected to clear by itself.
    #[error("{message}")]
    Pending {
        /// The condition's reason.
        reason: &'static str,
        /// The condition's message.
        message: String,
    },
    /// A condition that a user or an administrator must resolve.
    #[error("{message}")]
    Stalled {
        /// The condition's reason.
        reason: &'static str,
        /// The cause and the next step.
        message: String,
    },
    /// The finalizer could not be added or removed.
    #[error("Kubernetes API request failed: {0}")]
    Finalizer(String),
}

impl Failure {
    /// Whether a request failed, as opposed to a condition of the resource.
    pub fn is_request(&self) -> bool {
        !matches!(self, Self::Pending { .. } | Self::Stalled { .. })
    }

    pub fn reason(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) | Self::Finalizer(_) => "KubernetesError",
            Self::Gateway(_) => "GatewayError",
            Self::Pending { reason, .. } | Self::Stalled { reason, .. } => reason,
        }
    }
}

/// State shared by all reconciles. [`crate::Settings`] describes the configuration fields.
pub struct Operator {
    pub client: Client,
    pub group: ApiGroup,
    pub gateway: Gateway,
    pub endpoint: Endpoint,
    pub overlap: Duration,
    pub tenants: Tenants,
    pub pool: Option<String>,
    pub reserves_cosi_names: bool,
    pub issuer: Option<String>,
    /// The name of the Lease, which also marks this operator's cleanup records.
    pub lease: String,
    pub recorder: Recorder,
    /// The number of consecutive failures and the time of the last one, by resource UID.
    pub failures: Mutex<HashMap<String, (u32, Instant)>>,
    /// When keys were recently issued, by resource UID and user.
    pub issued_at: Mutex<HashMap<(String, String), Vec<Instant>>>,
    /// The UIDs of the resources seen since startup.
    pub seen: Mutex<HashSet<String>>,
    /// The cached Buckets of each watch.
    pub caches: Mutex<Vec<Store<Bucket>>>,
    pub metrics: Arc<Metrics>,
    pub failpoint: Failpoint,
}

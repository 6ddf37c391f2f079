//! The health probes that the S3 listener serves.

use futures::future::BoxFuture;

/// What a health probe checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// The process responds.
    Live,
    /// A load balancer should send requests to this gateway.
    Ready,
    /// The store can commit a write now.
    Write,
    /// The store can read every object now.
    Read,
    /// The store would keep serving without this gateway and its zone.
    Maintenance,
}

/// Evaluates health probes. Anonymous clients send them, so each must be cheap.
pub trait Health: Send + Sync {
    /// Whether the probe succeeds.
    fn passes(&self, probe: Probe) -> BoxFuture<'_, bool>;
}

//! A witness (P4) for CloudNativePG (ADR 32).
//!
//! It proves that no successor had been elected when it was called. The Cluster's status shows that, and so do standbys that all
//! still stream from the primary. Neither proof delays a promotion, so this witness relies on the write delay after one.

mod api;
mod status;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use self::api::CloudNativePgSettings;
use self::api::ClusterApi;
pub use self::status::fuzz_status;
use self::status::{ClusterStatus, Verdict};
use super::connection::{RawConnection, target_for};
use super::failure::Failure;
use super::settings::{Endpoint, LEASE_DURATION, PostgresSettings, Primary, Witness};

/// The timeout for one standby. With that of the API server, it fits in a lease.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(1500);

/// A WAL receiver reports `streaming` on a silent link until `wal_receiver_timeout`, so its last message must be recent too.
const IS_STREAMING: &str = "SELECT pg_is_in_recovery() AND (SELECT system_identifier FROM pg_control_system()) = $1 \
    AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND received_tli = $2::bigint \
    AND last_msg_receipt_time > now() - interval '2 s')";

/// The [`Witness`] for a PostgreSQL cluster that CloudNativePG manages.
pub struct CloudNativePg {
    api: ClusterApi,
    database: PostgresSettings,
    /// The latest status, and when it was requested.
    last: Mutex<Option<(Instant, ClusterStatus)>>,
    is_api_failing: AtomicBool,
    /// Idle connections to the standbys, kept only while their confirmation is needed.
    standbys: Mutex<BTreeMap<IpAddr, RawConnection>>,
}

impl CloudNativePg {
    /// `database` gives access to the standbys. Returns an error message if a setting or a credential is invalid.
    pub fn new(settings: &CloudNativePgSettings, database: PostgresSettings) -> Result<Self, String> {
        let api = ClusterApi::new(settings)?;
        Ok(Self { api, database, last: Mutex::default(), is_api_failing: AtomicBool::new(false), standbys: Mutex::default() })
    }

    async fn confirm(&self, primary: &Primary) -> Result<(), String> {
        let address = primary.endpoint.address.ok_or("a server on a Unix socket is not a CloudNativePG instance")?.ip();
        let (status, api_error) = self.status().await?;
        let doubt = match (status.verdict(address), api_error) {
            (Verdict::Refused(reason), _) => return Err(reason),
            (Verdict::Confirmed, None) => {
                self.standbys.lock().clear();
                return Ok(());
            }
            (Verdict::FailoverPending, None) => "CloudNativePG has started a failover".to_owned(),
            (_, Some(error)) => error,
        };
        let others = status.addresses().into_iter().filter(|other| *other != address);
        let mut queries: FuturesUnordered<_> =
            others.map(|other| timeout(STANDBY_TIMEOUT, self.is_streaming(other, primary))).collect();
        let (mut streaming, needed) = (0, status.standby_count());
        while streaming < needed {
            match queries.next().await {
                Some(Ok(Ok(true))) => streaming += 1,
                Some(_) => {}
                None => return Err(format!("{doubt}, and only {streaming} of {needed} standbys stream from this server")),
            }
        }
        Ok(())
    }

    /// The current status, or else the last one with the reason why it may be stale.
    async fn status(&self) -> Result<(ClusterStatus, Option<String>), String> {
        let requested = Instant::now();
        let result = self.api.status().await;
        let was_failing = self.is_api_failing.swap(result.is_err(), Ordering::Relaxed);
        let mut last = self.last.lock();
        match result {
            Ok(status) => {
                if was_failing {
                    tracing::info!("the CloudNativePG Cluster is readable again");
                }
                if !status.has_failover_quorum && last.as_ref().is_none_or(|(_, last)| last.has_failover_quorum) {
                    tracing::error!("a failover can lose commits: set postgresql.synchronous.failoverQuorum in the Cluster");
                }
                if last.as_ref().is_none_or(|(earlier, _)| *earlier <= requested) {
                    *last = Some((requested, status.clone()));
                }
                Ok((status, None))
            }
            Err(error) => {
                let Some((_, status)) = &*last else { return Err(error) };
                if !was_failing {
                    tracing::warn!(error, "cannot read the CloudNativePG Cluster; all standbys must now confirm the primary");
                }
                Ok((status.clone(), Some(error)))
            }
        }
    }

    async fn is_streaming(&self, standby: IpAddr, primary: &Primary) -> Result<bool, Failure> {
        let idle = self.standbys.lock().remove(&standby).filter(|connection| !connection.client().is_closed());
        let connection = if let Some(connection) = idle {
            connection
        } else {
            // All instances have the same port and the same certificate.
            let address = Some(SocketAddr::new(standby, primary.endpoint.port));
            let target = target_for(&self.database, &Endpoint { address, ..primary.endpoint.clone() })?;
            RawConnection::open_in_any_role(&self.database, &target).await?
        };
        let row = connection.client().query_one(IS_STREAMING, &[&primary.instance.system, &primary.instance.timeline]).await?;
        self.standbys.lock().insert(standby, connection);
        Ok(row.get(0))
    }
}

impl Witness for CloudNativePg {
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Duration, String>> {
        Box::pin(async move { self.confirm(&primary).await.map(|()| LEASE_DURATION) })
    }

    fn next_election_consults(&self, primary: Primary, standbys: usize) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let (Some(address), Ok(status)) = (primary.endpoint.address, self.api.status().await) else { return false };
            let compares_all = status.is_strict && status.has_failover_quorum && status.is_any_one;
            compares_all && status.standby_count() == standbys && status.verdict(address.ip()) == Verdict::Confirmed
        })
    }

    fn is_strict(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async move { self.api.status().await.ok().map(|status| status.is_strict) })
    }
}

impl std::fmt::Debug for CloudNativePg {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CloudNativePg").finish_non_exhaustive()
    }
}

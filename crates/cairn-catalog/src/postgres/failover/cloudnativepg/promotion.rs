//! A gateway's view of the promotion gate, and its request for an override. It talks to the operator's driver through the
//! annotations of the ConfigMap with the votes, because gateways may not write the Lease.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::CloudNativePg;
use super::api::{ClusterApi, POSTGRESQL_PORT, StoredRecord};
use super::status::PENDING;
use crate::postgres::gate_view::GateView;
use crate::postgres::promote::{Request, Server, Situation, WAIT_MAX, is_overridden_for};
use crate::postgres::{Blocked, GateState};

/// The driver's [`GateView`]. It exists only while the driver has a problem to report.
pub(super) const VIEW: &str = "cairn/gate";
/// The [`Request`] for an override.
pub(super) const OVERRIDE: &str = "cairn/override";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NO_REPORT: &str = "Cairn's operator has not created the record of approvals. Check that its pods run, and read their logs";
const HOW_TO_STOP: &str = "Turn off the instance's node, or stop the instance with `kubectl cnpg fencing on CLUSTER POD`.";

impl StoredRecord {
    pub(super) fn message<Message: DeserializeOwned>(&self, name: &str) -> Option<Message> {
        serde_json::from_str(self.annotations().get(name)?).ok()
    }
}

impl ClusterApi {
    /// Stores or removes a message. Returns false if the ConfigMap has changed since it was read.
    pub(super) async fn post(&self, stored: &StoredRecord, name: &str, message: Option<impl Serialize>) -> Result<bool, String> {
        let text = message.map(|message| serde_json::to_string(&message)).transpose().map_err(|error| error.to_string())?;
        self.annotate(stored, |annotations| {
            annotations.remove(name);
            annotations.extend(text.map(|text| (name.to_owned(), text)));
        })
        .await
    }
}

impl CloudNativePg {
    async fn view(&self) -> Result<Option<GateView>, String> {
        Ok(self.record().await?.and_then(|stored| stored.message(VIEW)))
    }

    pub(super) async fn gate_state(&self) -> Result<GateState, String> {
        if self.voting_zone.is_none() {
            return Ok(GateState::Unsupported("under CloudNativePG, the gate needs early failover".to_owned()));
        }
        let (lease, view) = futures::try_join!(self.lease(), self.view())?;
        let view = view.unwrap_or_default();
        let mut blocked = view.problem.map(|reason| Blocked { reason, waits_for: view.waits_for });
        let Some(record) = lease.record() else {
            return Ok(GateState::Off(blocked.map_or_else(|| NO_REPORT.to_owned(), |blocked| blocked.reason)));
        };
        // If Cairn's operator is not running, it reports no problem. The gateway therefore checks for itself whether
        // CloudNativePG wants to promote a server that is not approved.
        let target = self.last_status().map(|status| status.target_primary);
        if blocked.is_none()
            && let Some(target) = target
            && target != PENDING
            && target != record.approved.server
        {
            blocked = Some(Blocked { waits_for: Vec::new(), reason: format!("Cairn's operator has not approved {target}") });
        }
        Ok(GateState::On { record: record.clone(), blocked })
    }

    pub(super) async fn read_situation(&self) -> Result<Situation, String> {
        let (status, view) = futures::try_join!(self.refresh_status(), self.view())?;
        let servers = status.instances().into_iter().map(|(name, address)| async move {
            let position = match address {
                Some(address) => self.rejoin.locate(address).await,
                None => None,
            };
            let address = address.map(|address| SocketAddr::new(address, POSTGRESQL_PORT).to_string());
            Server { name, address, is_running: position.is_some(), position, silent_since: None }
        });
        let record = status.lease.record().cloned();
        let view = view.unwrap_or_default();
        Ok(Situation {
            how_to_stop: HOW_TO_STOP,
            record,
            leader: Some(status.current_primary).filter(|name| !name.is_empty()),
            waits_for: view.waits_for,
            servers: join_all(servers).await,
            reports: view.reports,
        })
    }

    pub(super) async fn request_override(&self, situation: &Situation, server: &str) -> Result<(), String> {
        let request = Request::new(situation, server).ok_or("the Cluster does not have exactly three instances")?;
        let deadline = Instant::now() + WAIT_MAX;
        let mut outcome = Err("Cairn's operator has not executed the request. Check that it runs, and read its log".to_owned());
        while Instant::now() < deadline {
            match self.follow_request(&request).await {
                Ok(Some(result)) => {
                    outcome = result;
                    break;
                }
                Ok(None) => {}
                Err(error) => outcome = Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
        // Removes the request. If that fails, the request expires by itself.
        if let Ok(Some(stored)) = self.record().await
            && stored.message(OVERRIDE).is_some_and(|found| Request { refusal: None, ..found } == request)
        {
            let _ = self.api.post(&stored, OVERRIDE, None::<Request>).await;
        }
        outcome
    }

    /// Stores the request in the ConfigMap, unless it or another running request is already there. Returns `None` while the
    /// request is pending, and then its outcome. The outer error means that this poll failed.
    async fn follow_request(&self, request: &Request) -> Result<Option<Result<(), String>>, String> {
        let stored = self.record().await?.ok_or("the operator has not created the ConfigMap for the votes")?;
        let lease = self.lease().await?;
        if lease
            .record()
            .is_some_and(|record| Some(record) != request.record.as_ref() && is_overridden_for(record, &request.server))
        {
            return Ok(Some(Ok(())));
        }
        match stored.message::<Request>(OVERRIDE) {
            Some(found) if (&found.server, found.not_after) == (&request.server, request.not_after) => Ok(found.refusal.map(Err)),
            Some(found) if found.refusal.is_none() => Ok(Some(Err(format!("a request to promote {} is running", found.server)))),
            _ => self.api.post(&stored, OVERRIDE, Some(request)).await.map(|_| None),
        }
    }
}

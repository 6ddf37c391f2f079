//! What a gateway checks and does for `cairn admin catalog promote`. It needs no open catalog, and no lease.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{FULFILLED, Server, Situation, WAIT_MAX, is_approvable, is_overridden_for};
use crate::postgres::connection::{INSTANCE, RawConnection, hosts, resolve_targets, target_for};
use crate::postgres::failure::Failure;
use crate::postgres::{Endpoint, PostgresSettings, ServerInstance, Witness, locks};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const HOLDERS: &str = "SELECT DISTINCT server FROM holds WHERE NOT is_accepted";

/// A server that has responded to this gateway.
#[derive(Debug, Clone)]
pub(super) struct Sighting {
    pub endpoint: Endpoint,
    pub instance: ServerInstance,
    /// The addresses of the servers for which it is held, if it is a primary (P12).
    pub holders: Vec<String>,
}

/// The servers as the witness and this gateway see them.
#[derive(Debug, Clone, Default)]
pub struct Assessment {
    /// The witness's view.
    pub situation: Situation,
    /// The name of the primary that is held (P12).
    pub held: Option<String>,
    /// The servers that have the changes which the held primary lacks, by name, or else by address.
    pub holders: Vec<String>,
    pub(super) sightings: Vec<Sighting>,
}

/// What the gateway must do to make the chosen server the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The server was already promoted.
    Nothing,
    /// The server is the held primary, and its hold must end.
    EndHold,
    /// The server must be promoted.
    Promote,
}

fn witness(settings: &PostgresSettings) -> Result<&dyn Witness, String> {
    let none = "the gateway has no witness, so it cannot reach the cluster manager. Set patroni.etcd or cloudnativepg.cluster";
    settings.witness.as_deref().ok_or_else(|| none.to_owned())
}

impl Assessment {
    /// Reads the witness, and queries every server of the connection string.
    pub async fn read(settings: &PostgresSettings) -> Result<Self, String> {
        let (situation, sightings) = futures::join!(witness(settings)?.situation(), sightings(settings));
        let mut assessment = Self { situation: situation?, sightings, ..Self::default() };
        if let Some(held) = assessment.sightings.iter().find(|sighting| !sighting.holders.is_empty()) {
            let servers = &assessment.situation.servers;
            for holder in &held.holders {
                assessment.holders.push(name_of(servers, holder).await.unwrap_or_else(|| holder.clone()));
            }
            assessment.held = name_of(servers, &held.endpoint.to_string()).await.or_else(|| assessment.situation.leader.clone());
        }
        Ok(assessment)
    }

    /// The server with this name.
    pub fn server(&self, name: &str) -> Option<&Server> {
        self.situation.servers.iter().find(|server| server.name == name)
    }

    /// The primary that gateways may use, provided that it has a standby.
    pub fn primary(&self) -> Option<&str> {
        if self.held.is_some() {
            return None;
        }
        let leader = self.situation.leader.as_ref()?;
        // The witness can lag behind a promotion and behind a crash, so the gateway's own queries decide.
        let mut primaries = self.sightings.iter().map(|sighting| sighting.instance).filter(ServerInstance::is_primary);
        let record = self.situation.record.as_ref();
        let is_permitted =
            |primary: ServerInstance| record.is_none_or(|record| record.permits(primary.system, leader, primary.timeline));
        let is_reported = self.server(leader)?.position.is_some_and(|position| position.is_primary);
        if is_reported && primaries.any(is_permitted) { Some(leader.as_str()) } else { None }
    }

    /// Fails with the reason why this server cannot be chosen now.
    pub fn step(&self, server: &Server) -> Result<Step, String> {
        let Situation { record, servers, reports, how_to_stop, .. } = &self.situation;
        let name = &server.name;
        let running: Vec<&str> =
            servers.iter().filter(|other| other.is_running && other.name != *name).map(|other| &*other.name).collect();
        if self.held.as_ref() == Some(name) {
            return Ok(Step::EndHold);
        }
        if let Some(primary) = self.primary() {
            let was_chosen = match record {
                Some(record) => is_overridden_for(record, name),
                None => running.is_empty(),
            };
            if primary == name && was_chosen {
                return Ok(Step::Nothing);
            }
            return Err(format!(
                "{primary} is the primary, and the store waits for no other. To move the primary, use the cluster manager's \
                 switchover. If writes wait, see `cairn admin catalog status`"
            ));
        }
        if let Some(record) = record
            && !is_overridden_for(record, name)
            && self.held.is_none()
            && let Some(report) = reports.iter().find(|report| is_approvable(record, &report.server, reports))
        {
            return Err(format!(
                "the gate can approve {} without any loss, unless that server has just stopped. Wait for its election, or \
                 repeat the command in 30 s",
                report.server
            ));
        }
        if server.position.is_none() {
            return Err(format!("{name} does not respond. Start it, or choose another server"));
        }
        if !running.is_empty() {
            return Err(format!("{} must be stopped first. {how_to_stop}", running.join(" and ")));
        }
        if self.sightings.len() > 1 {
            let addresses: Vec<String> = self.sightings.iter().map(|sighting| sighting.endpoint.to_string()).collect();
            return Err(format!("PostgreSQL responds at {}. Stop it everywhere except on {name}", addresses.join(" and ")));
        }
        Ok(Step::Promote)
    }

    /// Takes the step that [`Self::step`] has returned. Returns whether the server is the primary by now.
    pub async fn take(&self, settings: &PostgresSettings, server: &str, step: Step) -> Result<bool, String> {
        match step {
            // An earlier run of the command may have ended before the promotion, and so without starting the review. With the
            // gate, the record of approvals starts the review instead.
            Step::Nothing if self.situation.record.is_none() => self.start_review(settings).await.map(|()| true),
            Step::Nothing => Ok(true),
            Step::EndHold => {
                let held = self.sightings.iter().find(|sighting| !sighting.holders.is_empty()).ok_or("the hold has ended")?;
                commit(settings, held, "SELECT accept_loss()").await.map(|()| true)
            }
            Step::Promote => self.promote(settings, server).await,
        }
    }

    async fn promote(&self, settings: &PostgresSettings, server: &str) -> Result<bool, String> {
        let deadline = Instant::now() + WAIT_MAX;
        match witness(settings)?.promote(&self.situation, server).await {
            Err(refusal) if refusal != FULFILLED => return Err(refusal),
            _ => tracing::warn!(server, "an administrator has chosen the primary, and accepted the loss of the writes it lacks"),
        }
        while Instant::now() < deadline {
            if let Some(latest) = Self::read(settings).await.ok().filter(|latest| latest.primary() == Some(server)) {
                return latest.start_review(settings).await.map(|()| true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Without a review, a gateway whose own commits have survived would attest the new timeline (P5).
    async fn start_review(&self, settings: &PostgresSettings) -> Result<(), String> {
        let primary = self.sightings.iter().find(|sighting| sighting.instance.is_primary()).ok_or("the primary has stopped")?;
        commit(settings, primary, &format!("SELECT has_forgotten({})", locks::new_session(settings))).await
    }
}

/// One for each server that responds, even if it has several addresses.
async fn sightings(settings: &PostgresSettings) -> Vec<Sighting> {
    let hosts = hosts(settings).unwrap_or_default();
    let targets = join_all(hosts.iter().map(|host| resolve_targets(settings, host))).await;
    let queries = targets.into_iter().filter_map(Result::ok).flatten().map(|target| {
        timeout(settings.connect_wait_max, async move {
            let connection = RawConnection::open_in_any_role(settings, &target).await.ok()?;
            let row = connection.client().query_typed_one(&format!("SELECT {INSTANCE}"), &[]).await.ok()?;
            let instance = ServerInstance::of(&row);
            // The schema of release 0.5.0 lacks the table.
            let holds = connection.client().query_typed(HOLDERS, &[]).await.unwrap_or_default();
            let holders = if instance.is_primary() { holds.iter().map(|row| row.get(0)).collect() } else { Vec::new() };
            Some(Sighting { endpoint: target.endpoint, instance, holders })
        })
    });
    let mut sightings: Vec<Sighting> = join_all(queries.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect();
    sightings.sort_by_key(|sighting| sighting.instance.started_us);
    sightings.dedup_by_key(|sighting| sighting.instance.started_us);
    sightings
}

/// The name of the server at an IP address and port.
async fn name_of(servers: &[Server], socket: &str) -> Option<String> {
    for server in servers {
        if let Some(address) = &server.address
            && let Ok(mut resolved) = tokio::net::lookup_host(address.as_str()).await
            && resolved.any(|candidate| candidate.to_string() == socket)
        {
            return Some(server.name.clone());
        }
    }
    None
}

/// The commit waits for no standby, because the primary may have none.
async fn commit(settings: &PostgresSettings, primary: &Sighting, statement: &str) -> Result<(), String> {
    let attempt = async {
        let connection =
            RawConnection::open_instance(settings, target_for(settings, &primary.endpoint)?, primary.instance).await?;
        connection.client().batch_execute(&format!("SET synchronous_commit = local; {statement}")).await?;
        Ok::<(), Failure>(())
    };
    let outcome = timeout(settings.attempt_max(), attempt).await.unwrap_or(Err(Failure::Unknown("it timed out".to_owned())));
    outcome.map_err(|error| format!("cannot record the loss on the primary: {error}. See `cairn admin catalog status`"))
}

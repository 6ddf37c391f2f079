//! What a gateway checks and does for `cairn admin catalog promote`. It needs no open catalog, and no lease.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::error::SqlState;

use super::{FULFILLED, Position, Server, Situation, UNSUPPORTED, WAIT_MAX, is_approvable, is_overridden_for};
use crate::postgres::connection::{INSTANCE, RawConnection, hosts, resolve_targets, target_for};
use crate::postgres::failover::holds::holders;
use crate::postgres::failure::Failure;
use crate::postgres::{Endpoint, PostgresSettings, ServerInstance, locks};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    /// Gateways need a record of approvals, or there is one (P14).
    pub is_gated: bool,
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

/// What a gateway without a witness knows of the servers. Their addresses serve as their names.
fn situation_of(sightings: &[Sighting]) -> Situation {
    let server = |Sighting { endpoint, instance, .. }: &Sighting| Server {
        name: endpoint.to_string(),
        is_running: true,
        position: Some(Position { is_primary: instance.is_primary(), ..Position::default() }),
        ..Server::default()
    };
    let primaries = sightings.iter().filter(|sighting| sighting.instance.is_primary());
    let held_or_latest = primaries.max_by_key(|sighting| (!sighting.holders.is_empty(), sighting.instance.timeline));
    let leader = held_or_latest.map(|sighting| sighting.endpoint.to_string());
    Situation { leader, servers: sightings.iter().map(server).collect(), ..Situation::default() }
}

impl Assessment {
    /// Reads the witness, and queries every server of the connection string.
    pub async fn read(settings: &PostgresSettings) -> Result<Self, String> {
        let (situation, sightings) = if let Some(witness) = &settings.witness {
            let (situation, sightings) = futures::join!(witness.situation(), sightings(settings));
            (situation?, sightings)
        } else {
            let sightings = sightings(settings).await;
            (situation_of(&sightings), sightings)
        };
        let is_gated = settings.needs_gate() || situation.record.is_some();
        let mut assessment = Self { situation, is_gated, sightings, ..Self::default() };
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
        let is_permitted = |primary: ServerInstance| {
            record.map_or(!self.is_gated, |record| record.permits(primary.system, leader, primary.timeline))
        };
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
            if primary == name && record.as_ref().is_some_and(|record| is_overridden_for(record, name)) {
                return Ok(Step::Nothing);
            }
            return Err(format!(
                "{primary} is the primary, and the store waits for no other. To move the primary, use the cluster manager's \
                 switchover. If writes wait, see `cairn admin catalog status`"
            ));
        }
        if !self.is_gated {
            return Err("PostgreSQL's failover is external, so only its cluster manager can promote a server".to_owned());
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
        match settings.witness.as_deref().ok_or(UNSUPPORTED)?.promote(&self.situation, server).await {
            Err(refusal) if refusal != FULFILLED => return Err(refusal),
            _ => tracing::warn!(server, "an administrator has chosen the primary, and accepted the loss of the writes it lacks"),
        }
        while Instant::now() < deadline {
            // A server that had followed a held primary has its hold too.
            if let Ok(latest) = Self::read(settings).await
                && latest.primary().or(latest.held.as_deref()) == Some(server)
            {
                return latest.start_review(settings).await.map(|()| true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Without a review, a gateway whose own commits have survived would attest the new timeline (P5).
    async fn start_review(&self, settings: &PostgresSettings) -> Result<(), String> {
        let primary = self.sightings.iter().find(|sighting| sighting.instance.is_primary()).ok_or("the primary has stopped")?;
        let end_hold = if primary.holders.is_empty() { "" } else { "SELECT accept_loss();" };
        commit(settings, primary, &format!("{end_hold} SELECT has_forgotten({})", locks::new_session(settings))).await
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
            let holders = if instance.is_primary() { holders(connection.client()).await.ok()? } else { Vec::new() };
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
        match connection.client().batch_execute(&format!("SET synchronous_commit = local; {statement}")).await {
            // No gateway has created the schema yet, so nothing can be lost.
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_FUNCTION) => Ok::<(), Failure>(()),
            result => Ok(result?),
        }
    };
    let outcome = timeout(settings.attempt_max(), attempt).await.unwrap_or(Err(Failure::Unknown("it timed out".to_owned())));
    outcome.map_err(|error| format!("cannot record the loss on the primary: {error}. See `cairn admin catalog status`"))
}

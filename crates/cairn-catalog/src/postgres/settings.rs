//! The configuration of the PostgreSQL backend, and the identity of its servers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::Witness;
use super::failover::gate::Record;
use super::failure::Failure;
use super::tls::TlsSettings;
use crate::CatalogError;

/// The lease that a heartbeat grants, from when it was sent.
pub(super) const LEASE_DURATION: Duration = Duration::from_secs(3);

const NO_WITNESS: &str = "the promotion gate needs a witness, because an election could otherwise lose acknowledged writes. Set \
    patroni.etcd or cloudnativepg.cluster. If someone else is responsible for PostgreSQL's failover, set postgresql.failover to \
    external (docs/how-to/manual-setup.md#external-failover)";
const NO_RECORD: &str = "the promotion gate has no record of approvals, so an election could lose acknowledged writes. \
    `cairn status` says why (docs/operations/failover.md#the-record-is-missing)";

/// What the server must do before it acknowledges a commit (P3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Replication {
    /// A quorum of synchronous standbys has the commit. If the server is not configured for that, nothing is written.
    #[default]
    Required,
    /// Only the server has the commit, so losing the server loses the catalog. For evaluations and for replicated disks.
    Waived,
}

/// Who keeps an election from losing acknowledged commits (P14).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Failover {
    /// The promotion gate. The gateway takes no lease without a record of approvals.
    #[default]
    Gated,
    /// Someone else, as the administrator has declared. The gateway still obeys a record that exists.
    External,
}

/// The network location of a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The host as written in the connection string. A name may resolve to another server at any time.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The peer address of this connection; `None` for a Unix socket.
    pub address: Option<SocketAddr>,
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.address {
            Some(address) => address.fmt(formatter),
            None => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

/// One run of a server, from start to shutdown. The timeline number is not enough: two servers that were promoted independently
/// have the same number, but different start times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerInstance {
    /// The cluster's system identifier (`pg_control_system`).
    pub system: i64,
    /// The server's current timeline; 0 for a standby.
    pub timeline: i64,
    /// The server's start time by its own clock, in microseconds since 1970 (`pg_postmaster_start_time`).
    pub started_us: i64,
}

/// A server and its address. It is writable, except on a connection for reads from a standby (P6).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Primary {
    /// Where the server was reached.
    pub endpoint: Endpoint,
    /// The server's identity.
    pub instance: ServerInstance,
}

/// The connection settings and timeouts of one catalog database.
#[derive(Clone)]
pub struct PostgresSettings {
    /// A libpq connection string, with several hosts separated by commas. It may hold a password and is never printed.
    pub connection: ConnectionString,
    /// Verified TLS for TCP connections. With `None`, they use unverified TLS if the server offers it. Unix sockets use none.
    pub tls: Option<TlsSettings>,
    /// The schema that holds the tables.
    pub schema: String,
    /// The maximum number of pooled connections of this gateway.
    pub connections_max: usize,
    /// How long a request waits for the database, including a failover, before it fails with a retryable error.
    pub wait_max: Duration,
    /// The timeout for resolving one host, and for connecting to it. The connection string's `connect_timeout` overrides the
    /// latter.
    pub connect_wait_max: Duration,
    /// How long a commit waits for another one on the same key.
    pub lock_wait_max: Duration,
    /// The durability that an acknowledgement must guarantee.
    pub replication: Replication,
    /// Whether the gateway needs the promotion gate. [`Replication::Waived`] implies [`Failover::External`].
    pub failover: Failover,
    /// Confirms which server is the primary. `None` needs external failover, and a primary that stops when its cluster manager
    /// dies (a watchdog). Otherwise the commits that it acknowledges after another server's promotion are lost (P4).
    pub witness: Option<Arc<dyn Witness>>,
    /// The administrator's assurance that such a watchdog exists. With neither a watchdog nor a witness, orphaned chunks are
    /// never collected and no chunk is moved, because the data of a replaced primary's commits would look like garbage.
    pub has_watchdog: bool,
}

/// A connection string that is kept out of logs (invariant 7).
#[derive(Clone)]
pub struct ConnectionString {
    text: String,
    password: Option<String>,
}

impl ConnectionString {
    /// Wraps a connection string without validating it.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), password: None }
    }

    /// Overrides the string's password, so that the string itself need not be secret.
    #[must_use]
    pub fn with_password(self, password: impl Into<String>) -> Self {
        Self { password: Some(password.into()), ..self }
    }

    pub(super) fn reveal(&self) -> &str {
        &self.text
    }

    pub(super) fn password(&self) -> Option<&str> {
        self.password.as_deref()
    }
}

impl std::fmt::Debug for ConnectionString {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ConnectionString(..)")
    }
}

impl PostgresSettings {
    /// The default settings for this connection string.
    #[must_use]
    pub fn new(connection: ConnectionString) -> Self {
        Self {
            connection,
            tls: None,
            schema: "cairn".to_owned(),
            connections_max: 32,
            wait_max: Duration::from_secs(45),
            connect_wait_max: Duration::from_secs(3),
            lock_wait_max: Duration::from_secs(10),
            replication: Replication::Required,
            failover: Failover::Gated,
            witness: None,
            has_watchdog: false,
        }
    }

    /// Whether a lease needs a record of approvals (P14).
    #[must_use]
    pub fn needs_gate(&self) -> bool {
        self.failover == Failover::Gated && self.replication == Replication::Required
    }

    /// Fails if the gate is needed, and no witness can show its record (P14).
    pub fn check_failover(&self) -> Result<(), &'static str> {
        if self.needs_gate() && self.witness.is_none() { Err(NO_WITNESS) } else { Ok(()) }
    }

    /// Checks with the witness, if any, that the server's leader lock outlasts the lease of a heartbeat that is sent now (P4),
    /// and that the record of approvals permits the server (P14). Returns that record, which only external failover can lack.
    pub(super) async fn check_witness(&self, primary: &Primary) -> Result<Option<Record<String>>, Failure> {
        self.check_failover().map_err(|reason| Failure::Rejected(CatalogError::Refused(reason.to_owned())))?;
        let Some(witness) = &self.witness else { return Ok(None) };
        let unconfirmed = |reason| Failure::Unreachable(format!("cannot confirm that this server is the primary: {reason}"));
        let confirmation = witness.leader_lease_remaining(primary.clone()).await.map_err(unconfirmed)?;
        if confirmation.remaining < LEASE_DURATION {
            return Err(Failure::Unreachable("the primary's leader lock is about to expire".to_owned()));
        }
        let Some(approvals) = confirmation.approvals else {
            return if self.needs_gate() { Err(Failure::Unreachable(NO_RECORD.to_owned())) } else { Ok(None) };
        };
        approvals.check(primary).map_err(Failure::Unreachable)?;
        Ok(Some(approvals.record))
    }

    /// See [`Witness::readmit`].
    pub(super) async fn readmit(&self, primary: &Primary) -> Result<bool, Failure> {
        let Some(witness) = &self.witness else { return Ok(false) };
        witness.readmit(primary).await.map_err(|reason| Failure::Unreachable(format!("cannot take a lease: {reason}")))
    }

    /// How many connections the commits of S3 clients may hold. Their queries have a separate limit of the same size. Neither
    /// kind can therefore fill the pool by itself.
    pub(super) fn client_connections_max(&self) -> usize {
        (self.connections_max - self.connections_max.div_ceil(8)).max(1)
    }

    /// The timeout of one attempt, which allows for a lock wait and a slow server. After it, the connection is closed and the
    /// commit's outcome is resolved.
    pub(super) fn attempt_max(&self) -> Duration {
        self.lock_wait_max.saturating_add(Duration::from_secs(5))
    }

    /// Whether something prevents a replaced primary from acknowledging commits.
    pub(super) fn is_old_primary_fenced(&self) -> bool {
        self.witness.is_some() || self.has_watchdog || self.replication == Replication::Waived
    }
}

impl std::fmt::Debug for PostgresSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("PostgresSettings")
            .field("connection", &self.connection)
            .field("schema", &self.schema)
            .field("connections_max", &self.connections_max)
            .field("wait_max", &self.wait_max)
            .field("replication", &self.replication)
            .field("failover", &self.failover)
            .field("has_witness", &self.witness.is_some())
            .finish_non_exhaustive()
    }
}

//! One connection to PostgreSQL, and the checks that it must pass before it is used.
//!
//! - The server is a writable PostgreSQL 15 or newer, and its settings make an acknowledged commit durable. Roles, databases and
//!   configuration files can override defaults, so each connection sets and checks its own.
//! - The connection first commits a row in `lanes`, its *lane*. After a crash, a primary can show commits that its standbys never
//!   received. Once a later commit of ours is acknowledged, the standbys have those too (P4).
//! - A warning during a commit makes its outcome unknown, even if it succeeds (P2). A server that stops waiting for its standbys
//!   sends a localized warning and then reports success.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_types::StoreFormat;
use futures::StreamExt;
use futures::future::poll_fn;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::ToSql;
use tokio_postgres::{AsyncMessage, Client, Config, Row, Statement};

use super::failover::holds;
use super::failure::{Failure, announces_restart, describe};
use super::settings::{Endpoint, PostgresSettings, Primary, Replication, ServerInstance};
use super::statements::StatementCache;
use super::tls::TlsSettings;
use crate::CatalogError;

/// A connection without a lane. Dropping it closes the socket even with requests outstanding, because a hung server would keep
/// the driver task alive forever.
pub(super) struct RawConnection {
    client: Client,
    warned: Arc<AtomicBool>,
    shut_down: Arc<AtomicBool>,
    driver: AbortHandle,
}

impl Drop for RawConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// One host of the connection string, resolved to one of its addresses.
#[derive(Clone)]
pub(super) struct Target {
    pub endpoint: Endpoint,
    config: Config,
}

/// The connection on which a server is probed.
pub(super) type Link = Arc<RawConnection>;

/// An open connection with its lane.
pub(super) struct Connection {
    raw: RawConnection,
    statements: StatementCache,
    /// The id of the row in `lanes` that records this connection's commits.
    pub lane: i64,
    /// The server. A primary restarts before it changes its timeline, which closes the connection.
    pub server: Arc<Primary>,
    /// The number of the last commit that was started.
    last_number: i64,
    /// When the lane was last used.
    used: Instant,
}

/// How long a lane is kept after its last commit, in catalog time. This is far longer than a gateway tries to resolve that commit
/// (`wait_max`).
const LANE_RETENTION: Duration = Duration::from_hours(1);
/// A connection that has not committed for this long is no longer used for writes, because its lane may have expired. The margin
/// to [`LANE_RETENTION`] allows for catalog time, which gains at most an hour a day on real time.
const LANE_USED_WITHIN: Duration = Duration::from_mins(30);

/// How long sent data may stay unacknowledged by TCP.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);
/// TCP keepalive: the idle time before the first probe, the interval between probes, and their number.
const KEEPALIVES_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVES_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVES_RETRIES: u32 = 3;

/// The session settings of every connection, which override the administrator's.
///
/// - Nothing may cancel a COMMIT that waits for its standbys, because it would become visible with only one copy. The statement
///   timeout, the transaction timeout (PostgreSQL 17 and later) and the client connection check are therefore off.
/// - An idle transaction belongs to a dead gateway and blocks others, so it times out.
/// - Server-side keepalives close the connections of partitioned gateways, which would otherwise fill all slots for hours.
const SETTINGS: &str = "SET synchronous_commit = 'on'; SET client_min_messages = 'warning'; \
    SET default_transaction_isolation = 'read committed'; SET default_transaction_read_only = 'off'; \
    SET default_transaction_deferrable = 'off'; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = '10s'; \
    SET idle_session_timeout = 0; SET client_connection_check_interval = 0; \
    SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3; \
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'transaction_timeout'; SET jit = off; SET plan_cache_mode = 'force_generic_plan'; \
    SET standard_conforming_strings = on";

/// Makes the server process allocate and free 512 KiB. glibc then keeps twice that much free memory instead of 128 KiB, which is
/// less than a commit needs. The process would otherwise shrink and regrow its heap for each commit (ADR 98).
const KEEP_HEAP: &str = "SELECT octet_length(repeat('12345678', 65536))";

/// SQL expressions that identify the server instance: its system identifier, its timeline (NULL on a standby) and its start time.
pub(super) const INSTANCE: &str = "(SELECT system_identifier FROM pg_control_system()), \
    CASE WHEN NOT pg_is_in_recovery() THEN ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::bigint END, \
    (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";

impl ServerInstance {
    /// Reads a row that starts with [`INSTANCE`].
    pub(super) fn of(row: &Row) -> Self {
        Self { system: row.get(0), timeline: row.get::<_, Option<i64>>(1).unwrap_or(0), started_us: row.get(2) }
    }

    pub(super) fn is_primary(&self) -> bool {
        self.timeline != 0
    }

    /// The same process before its promotion.
    pub(super) fn as_standby(&self) -> Self {
        Self { timeline: 0, ..*self }
    }
}

impl RawConnection {
    /// Connects to a writable server, without checking its settings.
    async fn open(settings: &PostgresSettings, config: &Config) -> Result<Self, Failure> {
        let raw = Self::connect(settings, config).await.map_err(|error| {
            let reason = describe(&error);
            let fails_with_tls = ["TLS handshake", ", SSL encryption"].iter().any(|words| reason.contains(words));
            let advice = if reason.contains("unsupported startup parameter") {
                ". This is a connection pooler: connect to the PostgreSQL servers directly"
            } else if fails_with_tls && config.get_ssl_mode() == SslMode::Prefer {
                ". The server offers TLS. If it must not be used, add sslmode=disable to the connection string"
            } else {
                ""
            };
            Failure::Unreachable(reason + advice)
        })?;
        Ok(raw.configured(settings).await?)
    }

    /// Connects to a writable server and identifies it, without checking its settings. Fails for a standby.
    pub(super) async fn open_primary(settings: &PostgresSettings, target: Target) -> Result<(Self, Primary), Failure> {
        let raw = Self::open(settings, &target.config).await?;
        let instance = raw.primary_instance().await?;
        Ok((raw, Primary { endpoint: target.endpoint, instance }))
    }

    /// Connects to exactly this primary.
    pub(super) async fn open_instance(
        settings: &PostgresSettings,
        target: Target,
        instance: ServerInstance,
    ) -> Result<Self, Failure> {
        let (raw, primary) = Self::open_primary(settings, target).await?;
        if primary.instance != instance {
            return Err(Failure::Unreachable("a different server is now at this address".to_owned()));
        }
        Ok(raw)
    }

    /// Connects to a primary or a standby.
    pub(super) async fn open_in_any_role(settings: &PostgresSettings, target: &Target) -> Result<Self, tokio_postgres::Error> {
        let mut config = target.config.clone();
        config.target_session_attrs(TargetSessionAttrs::Any);
        Self::connect(settings, &config).await?.configured(settings).await
    }

    async fn connect(settings: &PostgresSettings, config: &Config) -> Result<Self, tokio_postgres::Error> {
        let warned = Arc::new(AtomicBool::new(false));
        let shut_down = Arc::new(AtomicBool::new(false));
        let (client, connection) = config.connect(settings.tls.clone().unwrap_or_else(TlsSettings::unverified)).await?;
        let driver = cairn_jobs::spawn_bounded(drive(connection, warned.clone(), shut_down.clone()));
        Ok(Self { client, warned, shut_down, driver: driver.abort_handle() })
    }

    async fn configured(self, settings: &PostgresSettings) -> Result<Self, tokio_postgres::Error> {
        let lock_wait_ms = settings.lock_wait_max.as_millis();
        let schema = quoted(&settings.schema);
        let obeys_gate = settings.witness.as_ref().is_some_and(|witness| witness.obeys_gate());
        self.client
            .batch_execute(&format!(
                "{SETTINGS}; {KEEP_HEAP}; SET lock_timeout = {lock_wait_ms}; SET search_path = {schema}, pg_temp; \
                 SET cairn.obeys_gate = '{obeys_gate}'"
            ))
            .await?;
        Ok(self)
    }

    /// Connects to a verified primary on which the schema may be changed.
    pub(super) async fn open_for_migration(settings: &PostgresSettings, target: Target) -> Result<Self, Failure> {
        let raw = Self::open(settings, &target.config).await?;
        super::pooler::check(&raw.client, &Self::open(settings, &target.config).await?.client).await?;
        let instance = raw.primary_instance().await?;
        // A hold is reported first, because it also keeps the record of approvals from being created.
        let holders = holds::holders(&raw.client).await?;
        if !holders.is_empty() {
            return Err(Failure::Unreachable(holds::advice(&holders)));
        }
        settings.check_witness(&Primary { endpoint: target.endpoint, instance }).await?;
        raw.check(settings).await?;
        // Clears earlier warnings.
        raw.has_warned();
        Ok(raw)
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Whether the server has sent a warning since the last call.
    pub(super) fn has_warned(&self) -> bool {
        self.warned.swap(false, Ordering::AcqRel)
    }

    /// Whether the server closed this connection for a shutdown while it was idle.
    pub(super) fn was_shut_down(&self) -> bool {
        self.shut_down.load(Ordering::Acquire)
    }

    async fn instance(&self) -> Result<ServerInstance, Failure> {
        Ok(ServerInstance::of(&self.client.query_typed_one(&format!("SELECT {INSTANCE}"), &[]).await?))
    }

    /// The server's identity. Fails for a standby.
    async fn primary_instance(&self) -> Result<ServerInstance, Failure> {
        let instance = self.instance().await?;
        if !instance.is_primary() {
            return Err(Failure::Unreachable("the catalog database is a standby".to_owned()));
        }
        Ok(instance)
    }

    /// Checks that the server's settings make acknowledged commits durable.
    pub(super) async fn check(&self, settings: &PostgresSettings) -> Result<(), Failure> {
        let row = self
            .client
            .query_typed_one(
                "SELECT current_setting('server_version_num')::int, pg_is_in_recovery(), current_setting('fsync') = 'on', \
                 current_setting('full_page_writes') = 'on', current_setting('synchronous_standby_names') <> '', \
                 pg_has_role(current_user, 'pg_read_all_stats', 'USAGE')",
                &[],
            )
            .await?;
        let refuse = |why: &str| Err(Failure::Rejected(CatalogError::Unavailable(format!("the catalog database {why}"))));
        let version: i32 = row.get(0);
        let is_standby: bool = row.get(1);
        let has_fsync: bool = row.get(2);
        let has_full_page_writes: bool = row.get(3);
        let has_standby_names: bool = row.get(4);
        let can_read_statistics: bool = row.get(5);
        if version < 150_000 {
            return refuse("is older than PostgreSQL 15");
        }
        if is_standby {
            return Err(Failure::Unreachable("the catalog database is a standby".to_owned()));
        }
        if settings.replication == Replication::Required {
            if !has_fsync || !has_full_page_writes {
                return refuse("is not durable: fsync or full_page_writes is off");
            }
            if !has_standby_names {
                return refuse("has no synchronous standby: synchronous_standby_names is empty (P3)");
            }
            if !can_read_statistics {
                return refuse("hides the state of its standbys: GRANT pg_read_all_stats to this role (P3)");
            }
        }
        Ok(())
    }
}

impl Connection {
    /// Checks the server's settings and commits a new lane. The caller must first verify that this is the expected primary.
    /// Otherwise a nearby, replaced primary would win every race against a distant new one.
    pub(super) async fn with_new_lane(
        settings: &PostgresSettings,
        raw: RawConnection,
        primary: Primary,
    ) -> Result<Self, Failure> {
        let instance = primary.instance;
        raw.check(settings).await?;
        let insert = format!(
            "INSERT INTO lanes (used_ms, format) SELECT catalog_ms, {} FROM clock RETURNING id, {INSTANCE}",
            StoreFormat::CURRENT
        );
        let row = raw.client.query_typed_one(&insert, &[]).await?;
        let lane = row.get(0);
        if row.get::<_, i64>(1) != instance.system || row.get::<_, Option<i64>>(2) != Some(instance.timeline) {
            return Err(Failure::Unreachable("the server's timeline changed during the connection".to_owned()));
        }
        if raw.has_warned() {
            return Err(Failure::Unreachable("the catalog database committed without its standbys".to_owned()));
        }
        Ok(Self {
            raw,
            statements: StatementCache::default(),
            lane,
            server: Arc::new(primary),
            last_number: 0,
            used: Instant::now(),
        })
    }

    /// Waits until the server has finished every request whose response was abandoned, and ends an open transaction.
    pub(super) async fn drain(&self) -> Result<(), Failure> {
        self.client().batch_execute("ROLLBACK").await?;
        // Clears earlier warnings.
        self.has_warned();
        Ok(())
    }

    /// Replaces the lane, and keeps the prepared statements.
    pub(super) async fn on_another_lane(self, settings: &PostgresSettings) -> Result<Self, Failure> {
        let renewed = Self::with_new_lane(settings, self.raw, (*self.server).clone()).await?;
        Ok(Self { statements: self.statements, ..renewed })
    }

    /// Connects to this process of a standby (P6). The connection has no lane, so it can commit nothing after a promotion either.
    pub(super) async fn open_on_standby(
        settings: &PostgresSettings,
        target: Target,
        instance: ServerInstance,
    ) -> Result<Self, Failure> {
        let raw =
            RawConnection::open_in_any_role(settings, &target).await.map_err(|error| Failure::Unreachable(describe(&error)))?;
        if raw.instance().await?.as_standby() != instance {
            return Err(Failure::Unreachable("the standby was restarted".to_owned()));
        }
        let server = Arc::new(Primary { endpoint: target.endpoint, instance });
        Ok(Self { raw, statements: StatementCache::default(), lane: 0, server, last_number: 0, used: Instant::now() })
    }

    pub(super) fn client(&self) -> &Client {
        &self.raw.client
    }

    /// Assigns the number of this lane's next commit.
    pub(super) fn next_number(&mut self) -> i64 {
        self.used = Instant::now();
        self.last_number += 1;
        self.last_number
    }

    /// Whether the server has sent a warning since the last call.
    pub(super) fn has_warned(&self) -> bool {
        self.raw.has_warned()
    }

    pub(super) fn is_open(&self) -> bool {
        !self.raw.client.is_closed()
    }

    /// Whether the lane may have expired, in which case commits would fail.
    pub(super) fn has_old_lane(&self) -> bool {
        self.used.elapsed() > LANE_USED_WITHIN
    }

    /// Deletes a batch of expired lanes and returns their number.
    pub(super) async fn expire_lanes(&self) -> Result<i64, tokio_postgres::Error> {
        let statement = self.statement("SELECT forget_lanes($1)").await?;
        let retention_ms = i64::try_from(LANE_RETENTION.as_millis()).unwrap_or(i64::MAX);
        Ok(self.raw.client.query_one(&statement, &[&retention_ms]).await?.get(0))
    }

    /// Prepares a statement once per connection.
    pub(super) async fn statement(&self, text: &str) -> Result<Statement, tokio_postgres::Error> {
        self.statements.prepare(self.client(), text).await
    }

    /// See [`StatementCache::run`].
    pub(super) async fn run(&self, text: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, tokio_postgres::Error> {
        self.statements.run(self.client(), text, values).await
    }

    /// Runs a statement that reads rows, and logs their number.
    pub(super) async fn fetch(&self, text: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, tokio_postgres::Error> {
        let rows = self.run(text, values).await?;
        tracing::trace!(target: cairn_types::STATEMENT_LOG, rows = rows.len(), text, "a statement has run");
        Ok(rows)
    }
}

/// Drives a connection until it closes, and records warnings.
async fn drive<Transport, Encrypted>(
    mut connection: tokio_postgres::Connection<Transport, Encrypted>,
    warned: Arc<AtomicBool>,
    shut_down: Arc<AtomicBool>,
) where
    Transport: AsyncRead + AsyncWrite + Unpin,
    Encrypted: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
        match message {
            // Messages arrive in order, so the flag is set before the response that the warning concerns.
            Ok(AsyncMessage::Notice(notice)) if notice.parsed_severity() != Some(Severity::Notice) => {
                // `drain` sends ROLLBACK without knowing whether a transaction is open, so this warning is not logged.
                if *notice.code() != SqlState::NO_ACTIVE_SQL_TRANSACTION {
                    tracing::warn!(code = notice.code().code(), text = notice.message(), "the catalog database sent a warning");
                }
                warned.store(true, Ordering::Release);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "a connection to the catalog database closed");
                shut_down.store(announces_restart(&error), Ordering::Release);
                break;
            }
        }
    }
}

/// A host's name and port, without a resolved address.
pub(super) fn endpoint_of(config: &Config) -> Endpoint {
    let host = match (config.get_hosts().first(), config.get_hostaddrs().first()) {
        (Some(Host::Tcp(name)), _) => name.clone(),
        #[cfg(unix)]
        (Some(Host::Unix(path)), _) => path.display().to_string(),
        (None, Some(address)) => address.to_string(),
        (None, None) => String::new(),
    };
    Endpoint { host, port: config.get_ports().first().copied().unwrap_or(5432), address: None }
}

/// Formats a host as `host:port` for messages.
pub(super) fn address(host: &Config) -> String {
    let Endpoint { host: name, port, .. } = endpoint_of(host);
    // In a URL whose password has an unescaped `@`, the rest of the password is parsed as the host.
    if name.contains('@') || host.get_dbname().is_some_and(|database| database.contains('@')) {
        return "the host in the URL (write an @ in the password as %40)".to_owned();
    }
    if name.contains(':') { format!("[{name}]:{port}") } else { format!("{name}:{port}") }
}

/// Resolves a host to one target for each address, so that each server's address is known. A name may resolve to several servers,
/// and may change.
pub(super) async fn resolve_targets(settings: &PostgresSettings, host: &Config) -> Result<Vec<Target>, Failure> {
    let endpoint = endpoint_of(host);
    let target_at = |address: Option<IpAddr>| {
        let mut config = host.clone();
        if let Some(address) = address
            && host.get_hostaddrs().is_empty()
        {
            config.hostaddr(address);
        }
        Target {
            endpoint: Endpoint { address: address.map(|address| SocketAddr::new(address, endpoint.port)), ..endpoint.clone() },
            config,
        }
    };
    if let Some(address) = host.get_hostaddrs().first() {
        return Ok(vec![target_at(Some(*address))]);
    }
    if let Some(Host::Tcp(name)) = host.get_hosts().first() {
        let unknown = |cause: &dyn std::fmt::Display| Failure::Unreachable(format!("cannot resolve the host name: {cause}"));
        let lookup = tokio::net::lookup_host((name.as_str(), endpoint.port));
        let resolved = tokio::time::timeout(settings.connect_wait_max, lookup).await.map_err(|_| unknown(&"timed out"))?;
        let sockets = resolved.map_err(|error| unknown(&error))?;
        let mut addresses: Vec<IpAddr> = sockets.map(|socket| socket.ip()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        return if addresses.is_empty() {
            Err(unknown(&"it has no address"))
        } else {
            Ok(addresses.into_iter().map(|address| target_at(Some(address))).collect())
        };
    }
    Ok(vec![target_at(None)])
}

/// The target for an endpoint at which a server was found earlier.
pub(super) fn target_for(settings: &PostgresSettings, endpoint: &Endpoint) -> Result<Target, Failure> {
    let has_endpoint = |host: &Config| {
        let Endpoint { host, port, .. } = endpoint_of(host);
        host == endpoint.host && port == endpoint.port
    };
    let mut config = hosts(settings)?
        .into_iter()
        .find(has_endpoint)
        .ok_or_else(|| Failure::Unreachable("the host is not in the connection string".to_owned()))?;
    if let Some(address) = endpoint.address
        && config.get_hostaddrs().is_empty()
    {
        config.hostaddr(address.ip());
    }
    Ok(Target { endpoint: endpoint.clone(), config })
}

/// Whether the host is a DNS name, which may resolve to several servers.
pub(super) fn is_dns_name(host: &Config) -> bool {
    host.get_hostaddrs().is_empty()
        && matches!(host.get_hosts().first(), Some(Host::Tcp(name)) if name.parse::<IpAddr>().is_err())
}

/// Splits the connection string into one configuration for each host.
pub(super) fn hosts(settings: &PostgresSettings) -> Result<Vec<Config>, Failure> {
    let is_set = |name| settings.connection.reveal().contains(name);
    let refused = || {
        let advice = if is_set("verify-") || is_set("sslrootcert") {
            "replace sslmode=verify-full and sslrootcert by the CA certificate in postgresql.ca"
        } else {
            "write it as host=a,b,c user=cairn dbname=cairn"
        };
        CatalogError::Refused(format!("the connection string of the catalog database is invalid ({advice})"))
    };
    let all: Config = settings.connection.reveal().parse().map_err(|_| refused())?;
    if all.get_ssl_mode() == SslMode::Require && settings.tls.is_none() {
        let message = "the connection string of the catalog database has sslmode=require, but no CA certificate is configured to \
                     verify the server. No connection was made. Set postgresql.ca (or ca, for an additional database)";
        return Err(CatalogError::Refused(message.to_owned()).into());
    }
    let count = all.get_hosts().len().max(all.get_hostaddrs().len());
    let hosts: Vec<Config> = (0..count).map(|index| host_config(&all, index, settings)).collect();
    if hosts.is_empty() { Err(refused().into()) } else { Ok(hosts) }
}

/// The configuration of the host at this index of the `parsed` connection string.
fn host_config(parsed: &Config, index: usize, settings: &PostgresSettings) -> Config {
    let addresses = parsed.get_hostaddrs();
    let ports = parsed.get_ports();
    let mut config = Config::new();
    // With a CA, the default `prefer` would let an attacker on the path downgrade the connection to plain text.
    let mut ssl_mode = if settings.tls.is_some() { SslMode::Require } else { parsed.get_ssl_mode() };
    match (parsed.get_hosts().get(index), addresses.get(index)) {
        (Some(Host::Tcp(name)), _) => drop(config.host(name)),
        // With `hostaddr`, the connection uses TCP. The library's TLS handshake needs a host.
        (_, Some(address)) => drop(config.host(address.to_string())),
        (Some(Host::Unix(path)), None) => {
            ssl_mode = SslMode::Disable;
            config.host_path(path);
        }
        (None, None) => {}
    }
    if let Some(address) = addresses.get(index) {
        config.hostaddr(*address);
    }
    if let Some(port) = ports.get(index).or_else(|| ports.first()) {
        config.port(*port);
    }
    config.ssl_mode(ssl_mode);
    add_common_options(&mut config, parsed, settings);
    config
}

/// Adds the login and the options that all hosts of the `parsed` connection string share.
fn add_common_options(config: &mut Config, parsed: &Config, settings: &PostgresSettings) {
    if let Some(user) = parsed.get_user() {
        config.user(user);
    }
    if let Some(password) = settings.connection.password().map(str::as_bytes).or_else(|| parsed.get_password()) {
        config.password(password);
    }
    if let Some(database) = parsed.get_dbname() {
        config.dbname(database);
    }
    // Start-up options apply to the first statements and override the defaults of roles and databases. The administrator may
    // override `enable_seqscan`. It is off because plans are cached, and a small table may soon be large.
    let options = parsed.get_options().unwrap_or_default();
    // Cairn's connection strings give this timeout in seconds, and the library reads it as milliseconds.
    let tcp_user_timeout = parsed.get_tcp_user_timeout().map(|timeout| timeout.saturating_mul(1000));
    let has_keepalives_idle = settings.connection.reveal().contains("keepalives_idle");
    config
        .options(format!("-c enable_seqscan=off {options} -c default_transaction_read_only=off -c statement_timeout=0"))
        .application_name(parsed.get_application_name().unwrap_or("cairn"))
        .channel_binding(parsed.get_channel_binding())
        .keepalives(parsed.get_keepalives())
        // Detects a connection that a firewall has dropped in seconds instead of 15 minutes. The connection string overrides
        // these.
        .tcp_user_timeout(tcp_user_timeout.unwrap_or(TCP_USER_TIMEOUT))
        .keepalives_idle(if has_keepalives_idle { parsed.get_keepalives_idle() } else { KEEPALIVES_IDLE })
        .keepalives_interval(parsed.get_keepalives_interval().unwrap_or(KEEPALIVES_INTERVAL))
        .keepalives_retries(parsed.get_keepalives_retries().unwrap_or(KEEPALIVES_RETRIES))
        .connect_timeout(parsed.get_connect_timeout().copied().unwrap_or(settings.connect_wait_max))
        .target_session_attrs(TargetSessionAttrs::ReadWrite);
}

/// Returns the result of the first attempt that succeeds. If all fail, returns the first rejection, which an administrator must
/// resolve. If none was rejected, the error lists the reasons of all attempts.
pub(super) async fn first<T>(attempts: impl Iterator<Item = impl Future<Output = Result<T, Failure>>>) -> Result<T, Failure> {
    let mut attempts: FuturesUnordered<_> = attempts.collect();
    let mut refusal = None;
    let mut reasons = BTreeSet::new();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(value) => return Ok(value),
            Err(failure @ Failure::Rejected(_)) => refusal = refusal.or(Some(failure)),
            Err(failure) => drop(reasons.insert(failure.to_string())),
        }
    }
    Err(refusal.unwrap_or_else(|| Failure::Unreachable(Vec::from_iter(reasons).join("; "))))
}

/// Quotes an SQL identifier.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests;

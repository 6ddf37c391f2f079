//! Queries one server's [`WalReport`] for the promotion gate (ADR 108).
//!
//! Only `IDENTIFY_SYSTEM` tells which timeline a standby replays. A session with `replication=database` accepts that command as
//! well as SQL, in the simple query protocol. tokio-postgres cannot set that parameter, so this module negotiates TLS and sends
//! the startup message itself. tokio-postgres does the rest, including the authentication.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use cairn_jobs::{OwnedTask, spawn_bounded};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::gate::WalReport;
use crate::postgres::tls::TlsSettings;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const PROTOCOL_VERSION: [u8; 4] = [0, 3, 0, 0];

/// One statement for each field, because PostgreSQL does not promise an order within a statement. A server that is promoted
/// meanwhile keeps the positions of its recovery.
const STATE: &str = "SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, \
        has_function_privilege('pg_ls_waldir()', 'EXECUTE'); \
    SELECT pg_is_in_recovery(); \
    SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval'); \
    SELECT pg_last_wal_receive_lsn() - '0/0'";
/// The rows that [`STATE`] returns.
const PROCESS_ROW: usize = 0;
const RECOVERY_ROW: usize = 1;
const WAITING_ROW: usize = 2;
const RECEIVED_ROW: usize = 3;
const REPLAYED: &str = "SELECT pg_last_wal_replay_lsn() - '0/0'";
const FLUSHED: &str = "SELECT pg_current_wal_flush_lsn() - '0/0'";
/// The role `pg_monitor` may call the first function, and a role for `pg_rewind` the second one.
const LS_WALDIR: &str = "pg_ls_waldir()";
const LS_DIR: &str = "pg_ls_dir('pg_wal', false, false) AS name";

/// Commits an empty WAL record, and then lists the standbys that stream. A standby reports its replay only when it receives WAL.
const SENDERS: &str = "BEGIN; SET LOCAL synchronous_commit = local; \
    SELECT FROM pg_catalog.pg_logical_emit_message(true, 'cairn', ''::text) OFFSET 1; COMMIT; \
    SELECT pid, application_name, replay_lsn - '0/0' FROM pg_catalog.pg_stat_replication \
    WHERE state = 'streaming' AND replay_lsn IS NOT NULL";
const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_millis(50);
const FOLLOWER_POLLS_MAX: usize = 20;

/// How to log in to one server.
#[derive(Clone)]
pub struct ServerLogin {
    /// A host name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Any database that `pg_hba.conf` opens to the user.
    pub database: String,
    /// A superuser, or a role with `REPLICATION` that may list `pg_wal`. Such a role also needs `pg_read_all_stats` to see
    /// that a standby waits for WAL.
    pub user: String,
    /// The user's password.
    pub password: Option<String>,
    /// Encrypts the session if the server offers TLS.
    pub tls: Option<TlsSettings>,
    /// Refuses a server that does not offer TLS.
    pub requires_tls: bool,
}

/// A session on one server. No method has a timeout. Dropping the session closes it.
pub struct ReportSession {
    client: Client,
    _connection: OwnedTask<Result<(), tokio_postgres::Error>>,
}

impl ReportSession {
    /// Opens a session, which occupies one of the server's `max_wal_senders`.
    pub async fn connect(login: &ServerLogin) -> Result<Self, String> {
        Self::connect_at(login, &login.host).await
    }

    /// Like [`Self::connect`], but connects to `address`. The server's certificate must still name the login's host.
    pub(super) async fn connect_at(login: &ServerLogin, address: &str) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot connect to {address}:{}: {error}", login.port);
        let mut stream = TcpStream::connect((address, login.port)).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        if let Some(tls) = &login.tls {
            stream.write_all(&SSL_REQUEST).await.map_err(failed)?;
            if stream.read_u8().await.map_err(failed)? == b'S' {
                let name = ServerName::try_from(login.host.clone()).map_err(|error| failed(io::Error::other(error)))?;
                return Self::start(TlsConnector::from(tls.config()).connect(name, stream).await.map_err(failed)?, login).await;
            }
        }
        if login.requires_tls {
            return Err(failed(io::Error::other("the server does not offer TLS")));
        }
        Self::start(stream, login).await
    }

    /// Opens an ordinary session, for a role without `REPLICATION`. Such a session cannot [report](Self::report).
    pub(super) async fn connect_ordinary(config: &Config, tls: TlsSettings) -> Result<Self, String> {
        let (client, connection) = config.connect(tls).await.map_err(|error| describe(&error))?;
        Ok(Self { client, _connection: OwnedTask(spawn_bounded(connection)) })
    }

    async fn start(
        mut stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        login: &ServerLogin,
    ) -> Result<Self, String> {
        if login.user.contains('\0') || login.database.contains('\0') {
            return Err("the name of the user or the database contains a null character".to_owned());
        }
        let parameters = format!(
            "user\0{}\0database\0{}\0replication\0database\0application_name\0cairn-gate\0client_encoding\0UTF8\0\0",
            login.user, login.database
        );
        // The length includes its own four bytes and the four of the protocol version.
        let length = (parameters.len() as u32 + 8).to_be_bytes();
        let message = [length.as_slice(), &PROTOCOL_VERSION, parameters.as_bytes()].concat();
        stream.write_all(&message).await.map_err(|error| format!("cannot start a session: {error}"))?;
        let mut config = Config::new();
        config.user(&login.user).ssl_mode(SslMode::Disable);
        if let Some(password) = &login.password {
            config.password(password);
        }
        let started = Started { stream, has_skipped: false };
        let (client, connection) = config.connect_raw(started, NoTls).await.map_err(|error| describe(&error))?;
        Ok(Self { client, _connection: OwnedTask(spawn_bounded(connection)) })
    }

    /// Runs statements, and returns the rows of all of them as text.
    pub async fn rows(&self, statements: &str) -> Result<Vec<Vec<Option<String>>>, String> {
        let messages = self.client.simple_query(statements).await.map_err(|error| describe(&error))?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some((0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect()),
            _ => None,
        });
        Ok(rows.collect())
    }

    /// The `application_name` of each standby that replays WAL from this primary during the call, which takes at most about a
    /// second. Streaming alone proves less, because a standby of another history streams until it fails to replay a record.
    pub async fn followers(&self) -> Result<Vec<String>, String> {
        let before = self.rows(SENDERS).await?;
        let mut followers = Vec::new();
        for _ in 0..FOLLOWER_POLLS_MAX {
            if followers.len() == before.len() {
                break;
            }
            tokio::time::sleep(FOLLOWER_POLL_INTERVAL).await;
            let has_replayed = |now: &Vec<Option<String>>| before.iter().any(|then| then.first() == now.first() && then != now);
            followers =
                self.rows(SENDERS).await?.into_iter().filter(has_replayed).filter_map(|row| row.get(1)?.clone()).collect();
        }
        Ok(followers)
    }

    /// Reads the fields in the order that [`WalReport`] requires.
    pub async fn report<Name>(&self, server: Name) -> Result<WalReport<Name>, String> {
        let state = self.rows(STATE).await?;
        let is_primary = field(&state, RECOVERY_ROW, 0)? == "f";
        let lacks_ls_waldir = field(&state, PROCESS_ROW, 1)? == "f";
        let wal_files = if lacks_ls_waldir { LS_DIR } else { LS_WALDIR };
        let histories = format!("SELECT max(name COLLATE \"C\") FROM {wal_files} WHERE name ~ '^[0-9A-F]{{8}}[.]history$'");
        // The server runs pipelined queries in the order in which they were sent.
        let (replayed, identity, newest) = futures::try_join!(
            self.rows(if is_primary { FLUSHED } else { REPLAYED }),
            self.rows("IDENTIFY_SYSTEM"),
            self.rows(&histories)
        )?;
        let newest = field(&newest, 0, 0).map_or("1", |name| name.trim_end_matches(".history"));
        Ok(WalReport {
            server,
            incarnation: number(field(&state, PROCESS_ROW, 0)?)?,
            // `pg_control_system()` shows the same bits as a signed number.
            system: number::<u64>(field(&identity, 0, 0)?)?.cast_signed(),
            is_primary,
            is_waiting_for_wal: field(&state, WAITING_ROW, 0)? == "t",
            received: match field(&state, RECEIVED_ROW, 0) {
                Ok(received) if !is_primary => Some(number(received)?),
                _ => None,
            },
            replayed: number(field(&replayed, 0, 0)?)?,
            timeline: number(field(&identity, 0, 1)?)?,
            newest_timeline: i64::from_str_radix(newest, 16).map_err(|_| format!("{newest} is not a timeline"))?,
        })
    }
}

fn field(rows: &[Vec<Option<String>>], row: usize, column: usize) -> Result<&str, String> {
    rows.get(row).and_then(|row| row.get(column)?.as_deref()).ok_or_else(|| "the server's report is incomplete".to_owned())
}

fn number<Number: std::str::FromStr>(text: &str) -> Result<Number, String> {
    text.parse().map_err(|_| format!("the server reported {text} instead of a number"))
}

fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(error), _) => error.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

/// A stream on which a startup message was already sent. It discards the first write, which is tokio-postgres's own startup
/// message.
struct Started<Stream> {
    stream: Stream,
    has_skipped: bool,
}

impl<Stream: AsyncRead + Unpin> AsyncRead for Started<Stream> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<Stream: AsyncWrite + Unpin> AsyncWrite for Started<Stream> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if std::mem::replace(&mut self.has_skipped, true) {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        }
        let is_whole = bytes.starts_with(&(bytes.len() as u32).to_be_bytes());
        Poll::Ready(if is_whole { Ok(bytes.len()) } else { Err(io::Error::other("the first write is not a startup message")) })
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

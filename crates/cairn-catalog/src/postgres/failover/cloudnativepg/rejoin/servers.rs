//! Reads what P13 compares from the instances, and calls the functions of the chart's `cloudnativepg.sql`.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_postgres::{Client, Error, Row};

use crate::postgres::connection::{INSTANCE, Link, RawConnection, endpoint_of, hosts, target_for};
use crate::postgres::failure::{announces_restart, describe};
use crate::postgres::settings::{Endpoint, PostgresSettings, ServerInstance};

const TIMEOUT: Duration = Duration::from_secs(2);

const ROWS: &str = "SELECT timeline, seen_ms FROM timelines WHERE system = (SELECT system_identifier FROM pg_control_system())";

/// Whether a standby has replayed every whole WAL record that it has.
///
/// A standby has no received position until it has replayed its local WAL. After a partial record, the replayed position stays
/// below the received one. Recovery then looks for another source of WAL, which the query detects by the wait event.
const IS_REPLAYED: &str = "SELECT pg_last_wal_receive_lsn() IS NOT NULL AND (pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn() \
    AND pg_get_wal_replay_pause_state() = 'not paused' OR EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' \
    AND wait_event IN ('RecoveryRetrieveRetryInterval', 'RestoreCommand')))";

/// A standby's system identifier, replayed position and timeline, and the IDs and last commits of its recently used lanes.
///
/// Only the lanes of the standby's last ten minutes are read, because the primary may have expired older ones. No acknowledged
/// commit took ten minutes, so the last acknowledged commit is in one of these lanes.
const STANDBY: &str = "SELECT (SELECT system_identifier FROM pg_control_system()), (pg_last_wal_replay_lsn() - '0/0')::bigint, \
    greatest((SELECT timeline_id FROM pg_control_checkpoint()), (SELECT min_recovery_end_timeline FROM pg_control_recovery()))::bigint, \
    coalesce(array_agg(id), '{}'), coalesce(array_agg(committed), '{}') FROM lanes \
    WHERE committed > 0 AND used_ms >= (SELECT max(used_ms) FROM lanes WHERE committed > 0) - 600000 HAVING pg_is_in_recovery()";

const HAS_COMMITS: &str = "SELECT coalesce(bool_and(coalesce(l.committed, 0) >= k.number), false) \
    FROM unnest($1::bigint[], $2::bigint[]) k (id, number) LEFT JOIN lanes l USING (id)";

const PRIMARY: &str = "(pg_current_wal_flush_lsn() - '0/0')::bigint AS flushed, (pg_last_wal_receive_lsn() - '0/0')::bigint AS received, \
    is_held() AS is_held, may_lack() > 0 AS awaits_review, extract(epoch FROM now())::bigint AS now_s";

/// CloudNativePG uses the pod's name as the application name.
const SENDERS: &str = "SELECT application_name, coalesce(state = 'streaming', false), \
    coalesce(sync_state IN ('sync', 'quorum'), false), (flush_lsn - '0/0')::bigint, (replay_lsn - '0/0')::bigint \
    FROM pg_stat_replication";

/// The time of each timeline's row, by the timeline's number.
type Rows = BTreeMap<i64, i64>;

pub(super) struct PrimaryState {
    pub address: IpAddr,
    pub instance: ServerInstance,
    pub flushed: i64,
    /// The received position at its promotion, until it restarts.
    pub received: Option<i64>,
    pub is_held: bool,
    pub awaits_review: bool,
    pub now_s: u64,
    pub rows: Rows,
    /// Where it left each earlier timeline. Empty without the functions.
    pub forks: BTreeMap<i64, i64>,
    pub senders: BTreeMap<String, Sender>,
}

/// A standby as the primary sees it.
pub(super) struct Sender {
    pub is_streaming: bool,
    pub is_synchronous: bool,
    pub flushed: Option<i64>,
    pub replayed: Option<i64>,
}

pub(super) struct StandbyState {
    pub system: i64,
    pub is_replayed: bool,
    pub replayed: i64,
    /// It replays this timeline or a later one.
    pub timeline: i64,
    pub rows: Rows,
    lanes: Vec<i64>,
    commits: Vec<i64>,
}

/// Why a server gave no result.
pub(super) enum Silence {
    /// Its node responds, but PostgreSQL is stopped or starting.
    Unstarted,
    Unknown(String),
}

impl From<Error> for Silence {
    fn from(error: Error) -> Self {
        let cause = error.source().and_then(|cause| cause.downcast_ref::<std::io::Error>());
        let is_refused = cause.is_some_and(|cause| cause.kind() == ErrorKind::ConnectionRefused);
        if is_refused || announces_restart(&error) { Self::Unstarted } else { Self::Unknown(describe(&error)) }
    }
}

impl From<Silence> for String {
    fn from(silence: Silence) -> Self {
        match silence {
            Silence::Unstarted => "PostgreSQL accepts no connections".to_owned(),
            Silence::Unknown(reason) => reason,
        }
    }
}

/// One connection to each instance.
pub(super) struct Servers {
    database: PostgresSettings,
    idle: Mutex<BTreeMap<IpAddr, Link>>,
}

impl Servers {
    pub(super) fn new(database: PostgresSettings) -> Self {
        Self { database, idle: Mutex::default() }
    }

    pub(super) fn retain(&self, is_instance: impl Fn(&IpAddr) -> bool) {
        self.idle.lock().retain(|address, link| is_instance(address) && !link.client().is_closed());
    }

    pub(super) async fn standby(&self, address: IpAddr) -> Result<StandbyState, Silence> {
        self.on(address, |link| async move {
            // This query runs first. If it returns true, the later queries then see everything that the standby had.
            let is_replayed = link.client().query_typed_one(IS_REPLAYED, &[]).await?.try_get(0)?;
            let row = link.client().query_typed_one(STANDBY, &[]).await?;
            let rows = pairs(&link.client().query_typed(ROWS, &[]).await?);
            Ok(StandbyState {
                system: row.get(0),
                is_replayed,
                replayed: row.try_get(1)?,
                timeline: rows.keys().copied().fold(row.get(2), i64::max),
                rows,
                lanes: row.get(3),
                commits: row.get(4),
            })
        })
        .await
    }

    /// Fails for a server in recovery.
    pub(super) async fn primary(&self, address: IpAddr) -> Result<PrimaryState, Silence> {
        self.on(address, |link| async move {
            let client = link.client();
            let row = client.query_typed_one(&format!("SELECT {INSTANCE}, {PRIMARY}"), &[]).await?;
            let instance = ServerInstance::of(&row);
            let forks = call(client, "forks", &format!("SELECT * FROM cloudnativepg.forks({})", instance.timeline)).await?;
            let mut senders = BTreeMap::new();
            for row in client.query_typed(SENDERS, &[]).await? {
                let sender =
                    Sender { is_streaming: row.get(1), is_synchronous: row.get(2), flushed: row.get(3), replayed: row.get(4) };
                senders.insert(row.try_get(0)?, sender);
            }
            Ok(PrimaryState {
                address,
                instance,
                flushed: row.get("flushed"),
                received: row.get("received"),
                is_held: row.try_get("is_held")?,
                awaits_review: row.get("awaits_review"),
                now_s: row.get::<_, i64>("now_s").unsigned_abs(),
                rows: pairs(&client.query_typed(ROWS, &[]).await?),
                forks: pairs(&forks),
                senders,
            })
        })
        .await
    }

    pub(super) async fn has_commits(&self, primary: &PrimaryState, standby: &StandbyState) -> Result<bool, Silence> {
        self.on(primary.address, |link| async move {
            link.client().query_one(HAS_COMMITS, &[&standby.lanes, &standby.commits]).await?.try_get(0)
        })
        .await
    }

    pub(super) async fn keeps_wal(&self, primary: &PrimaryState, position: i64) -> Result<bool, Silence> {
        self.is_true(primary.address, "keeps_wal", position.to_string()).await
    }

    /// Returns whether the slot had been invalidated.
    pub(super) async fn renew_slot(&self, primary: &PrimaryState, pod: &str) -> Result<bool, Silence> {
        let suffix = pod.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        self.is_true(primary.address, "renew_slot", format!("'{suffix}'")).await
    }

    /// Returns whether the standby is stopping.
    pub(super) async fn request_rewind(&self, standby: IpAddr, timeline: i64, replayed: i64) -> Result<bool, Silence> {
        match self.is_true(standby, "request_rewind", format!("{timeline}, {replayed}")).await {
            // The shutdown can overtake the response.
            Err(Silence::Unstarted) => Ok(true),
            result => result,
        }
    }

    async fn is_true(&self, address: IpAddr, function: &str, arguments: String) -> Result<bool, Silence> {
        let query = format!("SELECT WHERE cloudnativepg.{function}({arguments})");
        self.on(address, |link| async move { Ok(!call(link.client(), function, &query).await?.is_empty()) }).await
    }

    /// Runs `work` on the connection to `address`. The connection is kept for reuse only if the work succeeds.
    async fn on<T, Work>(&self, address: IpAddr, work: impl FnOnce(Link) -> Work) -> Result<T, Silence>
    where
        Work: Future<Output = Result<T, Error>>,
    {
        let idle = self.idle.lock().remove(&address);
        let late = |_| Silence::Unknown(format!("{address} does not respond"));
        let link = match idle {
            Some(link) => link,
            None => timeout(TIMEOUT, self.connect(address)).await.map_err(late)??,
        };
        let result = timeout(TIMEOUT, work(link.clone())).await.map_err(late)??;
        self.idle.lock().insert(address, link);
        Ok(result)
    }

    /// All instances have the same port and the same certificate.
    async fn connect(&self, address: IpAddr) -> Result<Link, Silence> {
        let invalid = || Silence::Unknown("the connection string is invalid".to_owned());
        let first = hosts(&self.database).unwrap_or_default().first().map(endpoint_of).ok_or_else(invalid)?;
        let endpoint = Endpoint { address: Some(SocketAddr::new(address, first.port)), ..first };
        let target = target_for(&self.database, &endpoint).map_err(|_| invalid())?;
        Ok(Arc::new(RawConnection::open_in_any_role(&self.database, &target).await?))
    }
}

fn pairs(rows: &[Row]) -> BTreeMap<i64, i64> {
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}

/// Runs a `query` that calls the chart's `function`. Returns no rows if the database lacks the function, which `doctor` reports.
/// The function is looked up first, because a failed call would add an error to the server's log.
async fn call(client: &Client, function: &str, query: &str) -> Result<Vec<Row>, Error> {
    let lookup = "SELECT FROM pg_proc WHERE pronamespace = to_regnamespace('cloudnativepg') AND proname = $1";
    let exists = !client.query(lookup, &[&function]).await?.is_empty();
    if exists { client.query_typed(query, &[]).await } else { Ok(Vec::new()) }
}

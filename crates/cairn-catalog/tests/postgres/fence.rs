//! U2 on PostgreSQL. These tests send the SQL that older gateways send; the suite `upgrade-latest` runs a released binary.

use std::time::Duration;

use cairn_catalog::{CatalogError, Fence, WriteCondition};
use cairn_types::StoreFormat;
use cairn_types::records::Versioning;
use tokio::time::Instant;
use tokio_postgres::{Client, Error};

use crate::common::{gateway, prepare, put};
use crate::server::{Server, server};

/// One connection of an older gateway.
struct Older(Client);

impl Older {
    async fn connect(server: &Server, schema: &str) -> Self {
        let client = server.connect().await;
        client.batch_execute(&format!("SET search_path = {schema}")).await.unwrap();
        Self(client)
    }

    async fn create_lane(&self) -> Result<i64, Error> {
        Ok(self.0.query_one("INSERT INTO lanes (used_ms) SELECT catalog_ms FROM clock RETURNING id", &[]).await?.get(0))
    }

    async fn create_format_5_lane(&self) -> Result<i64, Error> {
        let insert = "INSERT INTO lanes (used_ms, format) SELECT catalog_ms, 5 FROM clock RETURNING id";
        Ok(self.0.query_one(insert, &[]).await?.get(0))
    }

    /// The number of migrations that a gateway must know to start.
    async fn required_schema_version(&self) -> i32 {
        self.0.query_one("SELECT max(oldest) FROM migrations", &[]).await.unwrap().get(0)
    }

    async fn heartbeat(&self, lane: i64) -> Result<(), Error> {
        self.0.execute("SELECT beat($1, 1, 0, 0, 0, '{}', '{}', 1)", &[&lane]).await.map(drop)
    }

    async fn begin_commit(&self, lane: i64) -> Result<(), Error> {
        self.0.execute("SELECT begin_commit($1, 2, '{}', '{}', NULL, NULL)", &[&lane]).await.map(drop)
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    result.unwrap_err().code().unwrap().code().to_owned()
}

/// U2: the fence stops heartbeats, commits and new connections, and the format rises only after the lease (P4, R3) has expired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn finalizing_locks_out_an_older_gateway_and_waits_for_its_lease() {
    let server = server();
    let catalog = gateway(server.migrated("fenced").await);
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    assert!(!catalog.format_status().await.unwrap().fence.has_older_gateways);
    let older = Older::connect(&server, "fenced").await;
    let lane = older.create_lane().await.unwrap();
    older.heartbeat(lane).await.unwrap();
    assert_eq!(catalog.format_status().await.unwrap().fence, Fence { oldest_allowed: StoreFormat::V1, has_older_gateways: true });

    let last_lease_began = Instant::now();
    older.heartbeat(lane).await.unwrap();
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    assert!(last_lease_began.elapsed() >= Duration::from_secs(4), "the format rose while the older gateway could still serve");
    assert_eq!(
        catalog.format_status().await.unwrap().fence,
        Fence { oldest_allowed: StoreFormat::OLDEST, has_older_gateways: false }
    );
    assert_eq!(code(older.heartbeat(lane).await), "CN002");
    assert_eq!(code(older.begin_commit(lane).await), "CN002");
    assert_eq!(code(older.create_lane().await), "CN006");
    // A format 1 gateway knows three migrations and checks this at start-up.
    assert_eq!(older.required_schema_version().await, 9);

    catalog.commits().put_version(put(bucket, session, "after", 1, WriteCondition::None)).await.unwrap();
    assert!(!catalog.generations().await.unwrap().has_unreviewed_loss(), "deleting lanes must not look like lost commits (P5)");
}

/// U1: an old store rises only once its gateways have stopped. The previous release can then join, until the upgrade is
/// finalized.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_old_store_is_migrated_only_without_its_gateways() {
    let server = server();
    let catalog = gateway(server.migrated("migrated").await);
    let older = Older::connect(&server, "migrated").await;
    let lane = older.create_lane().await.unwrap();
    // The lane's last use stays recent, as that of a gateway that sends heartbeats.
    older.0.execute("UPDATE lanes SET used_ms = 1::bigint << 60 WHERE id = $1", &[&lane]).await.unwrap();
    let refused = catalog.migrate_format().await;
    assert!(matches!(&refused, Err(CatalogError::Refused(why)) if why.contains("stop all gateways")), "{refused:?}");
    let status = catalog.format_status().await.unwrap();
    assert_eq!((status.format, status.fence.oldest_allowed), (StoreFormat::V1, StoreFormat::V1));

    older.heartbeat(lane).await.unwrap();
    catalog.migrate_format().await.unwrap();
    assert_eq!(catalog.format().await, Ok(StoreFormat::OLDEST));
    assert_eq!(code(older.create_lane().await), "CN006");
    let lane = older.create_format_5_lane().await.unwrap();
    catalog.migrate_format().await.unwrap();
    older.heartbeat(lane).await.unwrap();

    catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    assert_eq!(code(older.heartbeat(lane).await), "CN002");
    assert_eq!(code(older.create_format_5_lane().await), "CN006");
    assert_eq!(older.required_schema_version().await, 15);
}

/// U2: a lane whose INSERT has not committed yet is invisible to the fence's DELETE, so the fence must wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn the_fence_does_not_miss_a_gateway_that_is_connecting() {
    let server = server();
    let catalog = gateway(server.migrated("connecting").await);
    let older = Older::connect(&server, "connecting").await;
    older.0.batch_execute("BEGIN").await.unwrap();
    let lane = older.create_lane().await.unwrap();
    let blocked = catalog.raise_format(StoreFormat::OLDEST).await;
    assert!(matches!(blocked, Err(CatalogError::Busy(_))), "{blocked:?}");
    let status = catalog.format_status().await.unwrap();
    assert_eq!((status.format, status.fence.oldest_allowed), (StoreFormat::V1, StoreFormat::V1));
    older.0.batch_execute("COMMIT").await.unwrap();
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    assert_eq!(code(older.heartbeat(lane).await), "CN002");
}

/// U2: finalizing again restores a fence that a failover has lost, although the format is already raised.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn finalizing_again_restores_a_lost_fence() {
    let server = server();
    let catalog = gateway(server.migrated("unfenced").await);
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    let older = Older::connect(&server, "unfenced").await;
    older.0.batch_execute("UPDATE fence SET format = 1").await.unwrap();
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    assert_eq!(code(older.create_lane().await), "CN006");
}

//! Heartbeats over a slow network, against a real server but in virtual time.
//!
//! The gateway's clock advances only while the server owes no response. A round trip therefore takes exactly the network's
//! latency, however busy the machine is.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use cairn_catalog::WriteCondition;
use cairn_catalog::postgres::{ConnectionString, PostgresSettings};
use cairn_types::records::Versioning;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::ReadHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::common::{gateway, prepare, put};
use crate::server::server;

const STEP: Duration = Duration::from_millis(50);
/// More turns of the scheduler than the gateway's tasks need to react to a timer or a response.
const QUIET_TURNS: u32 = 50;

#[derive(Default)]
struct Network {
    latency_ms: AtomicU64,
    /// The `ReadyForQuery` messages that the server has yet to send.
    owed: AtomicI64,
}

/// Reads a message of PostgreSQL's protocol after its type.
async fn read_message(from: &mut ReadHalf<'_>, kind: &[u8]) -> io::Result<Vec<u8>> {
    let length = from.read_u32().await?;
    let mut body = vec![0; length as usize - 4];
    from.read_exact(&mut body).await?;
    Ok([kind, &length.to_be_bytes(), &body].concat())
}

impl Network {
    async fn serve(self: Arc<Self>, listener: UnixListener, server: PathBuf) {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(self.clone().forward(client, UnixStream::connect(&server).await.expect("a connection")));
        }
    }

    async fn forward(self: Arc<Self>, mut client: UnixStream, mut server: UnixStream) {
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let (queue, mut queued) = mpsc::unbounded_channel();
        let owed_here = AtomicI64::new(0);
        let owe = |count| {
            owed_here.fetch_add(count, Ordering::SeqCst);
            self.owed.fetch_add(count, Ordering::SeqCst);
        };
        let requests = async {
            // The server ends its response to `StartupMessage`, `Query` and `Sync` with `ReadyForQuery`.
            owe(1);
            to_server.write_all(&read_message(&mut from_client, &[]).await?).await?;
            while let Ok(kind) = from_client.read_u8().await {
                owe(i64::from(matches!(kind, b'Q' | b'S')));
                to_server.write_all(&read_message(&mut from_client, &[kind]).await?).await?;
            }
            io::Result::Ok(())
        };
        let responses = async {
            while let Ok(kind) = from_server.read_u8().await {
                let due = Instant::now() + Duration::from_millis(self.latency_ms.load(Ordering::SeqCst));
                queue.send((due, read_message(&mut from_server, &[kind]).await?)).expect("a receiver");
                owe(-i64::from(kind == b'Z'));
            }
            io::Result::Ok(())
        };
        let deliveries = async {
            while let Some((due, message)) = queued.recv().await {
                tokio::time::sleep_until(due).await;
                to_client.write_all(&message).await?;
            }
            io::Result::Ok(())
        };
        tokio::select! {
            _ = requests => {}
            _ = responses => {}
            _ = deliveries => {}
        }
        owe(-owed_here.load(Ordering::SeqCst));
    }

    /// Advances the clock once the server has responded to everything. It never lets the runtime idle, which would advance it
    /// too.
    async fn step(&self) {
        let mut quiet_turns = 0;
        let mut waited_ms = 0;
        while quiet_turns < QUIET_TURNS {
            tokio::task::yield_now().await;
            quiet_turns += 1;
            if self.owed.load(Ordering::SeqCst) > 0 {
                assert!(waited_ms < 60_000, "the server has not responded within a minute");
                std::thread::sleep(Duration::from_millis(1));
                waited_ms += 1;
                quiet_turns = 0;
            }
        }
        tokio::time::advance(STEP).await;
    }
}

/// A latency above the heartbeat interval does not cost the lease. The last one exceeds half a lease, so heartbeats must overlap.
#[tokio::test]
#[ignore = "suite: postgres"]
async fn slow_heartbeats_keep_the_lease() {
    let server = server();
    let settings = PostgresSettings { wait_max: Duration::from_secs(120), ..server.migrated("slow").await };
    let (bucket, session) = prepare(&gateway(settings.clone()), Versioning::Unversioned).await;
    let directory = tempfile::tempdir().expect("a directory");
    let listener = UnixListener::bind(directory.path().join(".s.PGSQL.5432")).expect("a socket");
    let network = Arc::new(Network { latency_ms: AtomicU64::new(700), ..Network::default() });
    tokio::spawn(network.clone().serve(listener, server.socket()));

    tokio::time::pause();
    let connection = ConnectionString::new(format!("host={} user=cairn dbname=postgres", directory.path().display()));
    let far = gateway(PostgresSettings { connection, ..settings });
    let writer = far.clone();
    let write =
        tokio::spawn(async move { writer.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await });
    while !write.is_finished() {
        network.step().await;
    }
    write.await.expect("a task").expect("a write, in the end");

    // The latency grows in stages, because the gateway opens further connections only when it needs them.
    for latency_ms in [700, 1_200, 1_600] {
        network.latency_ms.store(latency_ms, Ordering::SeqCst);
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(30) {
            assert!(far.machine().verified_timeline().is_some(), "no lease after {:?} at {latency_ms} ms", started.elapsed());
            network.step().await;
        }
    }
}

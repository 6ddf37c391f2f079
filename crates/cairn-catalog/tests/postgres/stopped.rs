//! A gateway in a separate process that is paused mid-work with SIGSTOP and later resumed.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, PostgresSettings, Replication};
use cairn_catalog::{CatalogError, OpenSession, WriteCondition};
use cairn_types::BucketId;
use cairn_types::SessionId;
use cairn_types::records::Versioning;

use crate::common::{gateway, names, prepare, put};
use crate::server::server;

const CONNECTION: &str = "CAIRN_TEST_GATEWAY_CONNECTION";
const BUCKET: &str = "CAIRN_TEST_GATEWAY_BUCKET";
const SCHEMA: &str = "stopped_process";

#[test]
#[ignore = "not a test: the gateway process that the test below pauses"]
fn acts_as_a_gateway() {
    let [connection, bucket] = [CONNECTION, BUCKET].map(|name| std::env::var(name).expect(name));
    let bucket = BucketId(bucket.parse().expect("a number"));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let settings = PostgresSettings {
            schema: SCHEMA.to_owned(),
            replication: Replication::Waived,
            ..PostgresSettings::new(ConnectionString::new(connection))
        };
        let catalog = gateway(settings);
        let session = catalog.open_session(OpenSession { gateway: "stopped".to_owned() }).await.expect("a session");
        println!("\nsession {}", session.0);
        let writers = (0..4).map(|writer| {
            let catalog = catalog.clone();
            tokio::spawn(async move {
                for number in 0.. {
                    let name = format!("{}/{writer}/{number}", session.0);
                    match catalog.commits().put_version(put(bucket, session, &name, number, WriteCondition::None)).await {
                        Ok(_) => {}
                        Err(CatalogError::SessionClosed) => return,
                        Err(error) => panic!("{error}"),
                    }
                }
            })
        });
        for ended in futures::future::join_all(writers).await {
            ended.expect("a writer");
        }
        println!("\nclosed");
    });
}

struct Gateway {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Gateway {
    fn start(connection: &str, bucket: BucketId) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.args(["--ignored", "--exact", "stopped::acts_as_a_gateway", "--nocapture"]);
        command.env(CONNECTION, connection).env(BUCKET, bucket.0.to_string()).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("a process");
        let lines = BufReader::new(process.stdout.take().expect("its output")).lines();
        Self { process, lines }
    }

    /// Waits for an output line with this prefix and returns the rest of it.
    fn wait_for_line(&mut self, beginning: &str) -> String {
        for line in self.lines.by_ref() {
            if let Some(rest) = line.expect("a line").strip_prefix(beginning) {
                return rest.trim().to_owned();
            }
        }
        panic!("the gateway did not print {beginning:?}");
    }

    fn signal(&self, name: &str) {
        assert!(cairn_testkit::process::signal(self.process.id(), name));
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// S2: a gateway is paused mid-write and its session is closed. After it resumes, none of its pending writes commits, and it gets
/// `SessionClosed`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_paused_gateway_commits_nothing_after_its_session_is_closed() {
    let server = server();
    let closer = gateway(server.migrated(SCHEMA).await);
    let (bucket, _) = prepare(&closer, Versioning::Unversioned).await;
    for round in 0..6_u64 {
        let mut stopped = Gateway::start(&server.connection_text(), bucket);
        let session = SessionId(stopped.wait_for_line("session ").parse().expect("a number"));
        let before = names(&closer, bucket).await.len();
        while names(&closer, bucket).await.len() < before + 20 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // Varies the point within a write.
        tokio::time::sleep(Duration::from_micros(round * 237)).await;
        stopped.signal("STOP");
        // Each write that it has sent either commits now or comes after the close.
        closer.close_session(session).await.expect("a close");
        let at_close = names(&closer, bucket).await;
        if round % 2 == 1 {
            // Also outlasts its lease, so it resumes with responses that are too old (P4).
            tokio::time::sleep(Duration::from_millis(3500)).await;
        }
        stopped.signal("CONT");
        while stopped.process.try_wait().expect("a process").is_none() {
            assert_eq!(names(&closer, bucket).await, at_close, "round {round}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        stopped.wait_for_line("closed");
        assert_eq!(names(&closer, bucket).await, at_close, "round {round}");
    }
}

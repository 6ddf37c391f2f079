//! Runs an embedded store with the least memory that the manual allows.
//!
//! The kernel enforces the limit where the test can create a cgroup. Elsewhere the gateway gets `--memory`. In both cases the
//! test checks the peak resident memory. It leaves out the mapped code, which the kernel can evict, and which is larger
//! in a build for tests.

use std::path::PathBuf;
use std::time::Duration;

use cairn_testkit::s3_client::{BodyMode, S3Client, S3Request, path};
use futures::future::join_all;
use serde_json::Value;

use crate::common::{create_bucket, remove};
use crate::connection::Connection;
use crate::memory::{Bodies, download, upload};
use crate::seed;
use crate::service::{Service, TestDirectory};

const LIMIT_MIB: u64 = 256;
const CLIENTS: u64 = 64;

/// A child of the test's memory cgroup. Only cgroup v1 allows one below a group that has processes.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(name: &str) -> Option<Self> {
        let membership = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        let (_, own) = membership.lines().find_map(|line| line.split_once(":memory:"))?;
        let directory = PathBuf::from(format!("/sys/fs/cgroup/memory{own}/cairn-{name}-{}", std::process::id()));
        std::fs::create_dir(&directory).ok()?;
        let group = Self(directory);
        std::fs::write(group.0.join("memory.limit_in_bytes"), (LIMIT_MIB << 20).to_string()).ok()?;
        std::fs::write(group.0.join("memory.swappiness"), "0").ok()?;
        Some(group)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Writes and reads objects of the largest size that the catalog stores inline.
async fn small_objects(client: &S3Client, seed: u64, numbers: impl Iterator<Item = u64> + Clone) {
    let mut connection = Connection::new(client.clone());
    let request = |method, number| S3Request::new(method, path("large", &format!("small-{number}")));
    let body = |number| seed::body(seed, number, 16 << 10);
    for number in numbers.clone() {
        connection.expect(request("PUT", number).body(body(number)).mode(BodyMode::Unsigned), 200).await;
    }
    for number in numbers {
        assert!(connection.expect(request("GET", number), 200).await.body == body(number), "small object {number}");
    }
}

async fn run(name: &str, small_count: u64, large_mib: u64) {
    let seed = seed::of_run(name);
    let cgroup = Cgroup::create(name);
    let mut home = TestDirectory::new(name);
    home.cgroup = cgroup.as_ref().map(|group| group.0.clone());
    let option = format!("--memory={LIMIT_MIB}MiB");
    let mut arguments = vec!["--metrics-listen", "127.0.0.1:0"];
    arguments.extend(cgroup.is_none().then_some(option.as_str()));
    println!("{name}: the limit is {}", if cgroup.is_some() { "enforced" } else { "not enforced" });
    let check = |service: &Service, phase: &str| {
        let code = service.kibibytes("RssFile") >> 10;
        let peak = (service.kibibytes("VmHWM") >> 10) - code;
        println!("{name}: at most {peak} MiB and {code} MiB of code after {phase}");
        assert!(peak < LIMIT_MIB);
    };
    let service = Service::start_with(&home, &arguments).await;
    assert_eq!(service.metric("cairn_memory_budget_bytes", &[]).await, LIMIT_MIB << 20);
    create_bucket(&service.root, "large").await;

    join_all((0..16).map(|first| small_objects(&service.root, seed, (first..small_count).step_by(16)))).await;
    check(&service, "the small objects");
    let bodies = Bodies::new(seed, large_mib);
    join_all((0..CLIENTS).map(|object| upload(service.root.clone(), bodies.clone(), object))).await;
    check(&service, "the uploads");

    service.until_replicated([1, 1, 1]).await;
    remove(&home.zone(2));
    std::fs::create_dir_all(home.zone(2)).unwrap();
    let slow = Duration::from_millis(300);
    join_all((0..CLIENTS).map(|object| download(service.root.clone(), bodies.clone(), object, slow))).await;
    service.until_replicated([1, 1, 2]).await;
    check(&service, "a rebuild beside slow downloads");

    let audit: Value = serde_json::from_str(&home.admin("data-audit start --output json --settle 1s --bandwidth 1GiB")).unwrap();
    assert!(audit["whole"] == true && audit["objects"]["versions"] == small_count + CLIENTS, "{audit:#}");
    check(&service, "the audit");

    service.kill();
    let service = Service::start_with(&home, &arguments).await;
    download(service.root.clone(), bodies, 0, Duration::ZERO).await;
    check(&service, "the recovery from a crash");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_a_rebuild_and_an_audit_fit_into_the_minimum() {
    run("container", 5_000, 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: container-full"]
async fn a_hundred_thousand_objects_fit_into_the_minimum() {
    run("container-full", 100_000, 8).await;
}

#[tokio::test]
async fn an_idle_new_store_is_small_with_any_budget() {
    for budget in ["256MiB", "16GiB"] {
        let home = TestDirectory::new("idle");
        let service = Service::start_with(&home, &["--memory", budget]).await;
        service.until_replicated([1, 1, 1]).await;
        // The first round of each job, and the first check for huge pages.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let anonymous = service.kibibytes("RssAnon") >> 10;
        println!("idle: {anonymous} MiB and {} MiB of code with {budget}", service.kibibytes("RssFile") >> 10);
        assert!(anonymous < 40);
    }
}

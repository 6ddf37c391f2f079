//! Failure drills on zone directories. Each checks the messages, the data that survives, and the recovery.
//!
//! After every drill, all acknowledged objects are read back byte for byte and are in three zones again.

mod adopted;
mod diverged;
mod fixture;
mod two_gone;

use cairn_testkit::s3_client::{S3Request, path};
use fixture::{Fixture, contents, copy, flip, flip_one_bit, replace, zone};
use rustix::process::Signal;

use crate::common::{assert_contains, remove};
use crate::connection::Connection;
use crate::service::{Service, TestDirectory, WAIT};

const LENGTHS: [usize; 3] = [100, 100_000, 8_500_000];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_emptied_while_it_serves() {
    let (mut fixture, service) = Fixture::new("emptied-running").await;
    let gland = zone("gland");
    remove(&fixture.home.zone(gland));
    // Writes continue immediately, without any failover.
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.read(&service).await;
    fixture.incarnations[gland] = 2;
    fixture.until_logged("the zone has lost its data; rebuilding it from the other zones zone=gland").await;
    fixture.until_status("gland    voting  incarnation 2").await;
    fixture.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_emptied_while_nothing_runs() {
    let mut fixture = Fixture::stopped("emptied-stopped").await;
    let gland = zone("gland");
    remove(&fixture.home.zone(gland));
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.incarnations[gland] = 2;
    fixture.until_logged("reason=its directory is empty").await;
    fixture.until_status("gland    voting  incarnation 2").await;
    fixture.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_restored_from_an_older_backup() {
    let mut fixture = Fixture::stopped("restored").await;
    let lucerne = zone("lucerne");
    let backup = fixture.home.beside("backup");
    copy(&fixture.home.zone(lucerne), &backup);
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "later", &LENGTHS).await;
    service.until_replicated(fixture.incarnations).await;
    service.stop().await;
    replace(&fixture.home.zone(lucerne), &backup);
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.incarnations[lucerne] = 2;
    fixture.until_logged("it may be an old copy").await;
    fixture.until_status("lucerne  voting  incarnation 2").await;
    fixture.assert_replicated(service, lucerne).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_are_swapped() {
    let mut fixture = Fixture::stopped("swapped").await;
    let geneva = fixture.home.zone(zone("geneva"));
    let gland = fixture.home.zone(zone("gland"));
    let aside = fixture.home.beside("aside");
    let swap = || {
        std::fs::rename(&geneva, &aside).unwrap();
        std::fs::rename(&gland, &geneva).unwrap();
        std::fs::rename(&aside, &gland).unwrap();
    };
    swap();

    let messages = [
        "The store needs two zones that can vote, and 1 can. Nothing was changed.",
        "geneva: refused: it holds the zone gland, not geneva: were directories swapped? Put it back in its place.",
        "gland: refused: it holds the zone geneva, not gland: were directories swapped? Put it back in its place.",
        "lucerne: has a log up to batch ",
    ];
    fixture.assert_start_fails(&messages).await;

    swap();
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "later", &LENGTHS).await;
    fixture.assert_replicated(service, zone("gland")).await;
}

/// Checks that foreign data in a zone's directory is not modified while the other two zones serve. Once it is removed, the zone
/// is rebuilt.
async fn assert_left_alone(mut fixture: Fixture, zone: usize, message: &str) {
    let before = contents(&fixture.home.zone(zone));
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.read(&service).await;
    let status = fixture.until_status("rejected").await;
    assert_contains(&status, &[message, "Writes are accepted.", "fewer than three copies"]);
    assert!(contents(&fixture.home.zone(zone)) == before, "what is not this zone's was changed");
    remove(&fixture.home.zone(zone));
    fixture.incarnations[zone] = 2;
    fixture.assert_replicated(service, zone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_replaced_by_a_copy_of_another() {
    let fixture = Fixture::stopped("copied").await;
    let gland = fixture.home.zone(zone("gland"));
    remove(&gland);
    copy(&fixture.home.zone(zone("lucerne")), &gland);
    assert_left_alone(fixture, zone("gland"), "it holds the zone lucerne, not gland: were directories swapped?").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_replaced_by_one_of_another_store() {
    let fixture = Fixture::stopped("foreign").await;
    let other = TestDirectory::new("foreign-other");
    Service::start(&other).await.stop().await;
    replace(&fixture.home.zone(zone("gland")), &other.zone(zone("gland")));
    assert_left_alone(fixture, zone("gland"), "it belongs to another store, ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bit_flips_in_the_middle_of_a_log() {
    let (mut fixture, service) = Fixture::new("rotten-log").await;
    let geneva = zone("geneva");
    // Kill the process: corruption must be handled even in a log that has already been applied.
    service.kill();
    flip_one_bit(&fixture.home.zone(geneva).join("log-0"));
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.until_logged("rebuilding the zone's catalog from the other zones zone=geneva").await;
    // The chunks are intact, so the incarnation stays the same.
    fixture.until_status("geneva   voting  incarnation 1").await;
    fixture.assert_replicated(service, geneva).await;
}

/// L11: the zone that a rebuild copies from has a corrupt inline object, which no client reads in the meantime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_lost_and_an_inline_object_is_corrupt_in_another() {
    let lucerne = zone("lucerne");
    // The gateway chooses the source zone, so try both.
    for rotten in ["geneva", "gland"] {
        let (mut fixture, service) = Fixture::new(&format!("rotten-body-{rotten}")).await;
        fixture.stop_and_corrupt_inline_object(service, zone(rotten)).await;
        remove(&fixture.home.zone(lucerne));
        let service = Service::start(&fixture.home).await;
        fixture.incarnations[lucerne] = 2;
        service.until_replicated(fixture.incarnations).await;
        fixture.assert_replicated(service, lucerne).await;
    }
}

/// L11: only the scrub can find corruption that no client reads. By default it would wait a day between passes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_finds_a_corrupt_inline_object() {
    let (fixture, service) = Fixture::new("rotten-unread").await;
    let gland = zone("gland");
    fixture.stop_and_corrupt_inline_object(service, gland).await;
    let options = ["--scrub-interval", "1s", "--scrub-rate", "1000MiB", "--metrics-listen", "127.0.0.1:0"];
    let service = Service::start_with(&fixture.home, &options).await;
    fixture.until_logged("replacing the zone's catalog with a copy from another zone zone=gland").await;
    WAIT.until("chunks are scrubbed again", async || service.metric("cairn_scrub_walks_total", &[]).await >= 2).await;
    fixture.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bits_flip_in_the_middle_of_segments() {
    let mut fixture = Fixture::stopped("rotten-segment").await;
    let geneva = zone("geneva");
    assert!(flip(&fixture.home.zone(geneva).join("segments"), 16 << 10) > 100);
    let service = Service::start(&fixture.home).await;
    // Clients never see the corruption.
    fixture.read(&service).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    // Client reads or the scrub find all four chunks, and repair replaces them.
    let status = fixture.until_status(", 4 replaced.").await;
    assert!(status.contains("geneva   voting  incarnation 1"), "{status}");
    fixture.assert_replicated(service, geneva).await;
}

/// L2, L3: a batch is durable in only one zone when the process dies, and the other two continue without that zone. When it
/// returns, its batch is truncated, so there is only one history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_one_zone_only_comes_back_after_others() {
    let (mut fixture, service) = Fixture::new("one-zone-only").await;
    let geneva = zone("geneva");
    let others = [zone("gland"), zone("lucerne")];
    // Pause the process while the other two zones are removed, so that the next batch reaches only geneva.
    service.gateway.process.signal(Signal::STOP);
    for other in others {
        copy(&fixture.home.zone(other), &fixture.home.beside(&format!("copy-{other}")));
        remove(&fixture.home.zone(other));
        // A file in their place keeps them from being recreated.
        std::fs::write(fixture.home.zone(other), "in the way").unwrap();
    }
    let synced = newest_log_bytes(&fixture.home, geneva);
    service.gateway.process.signal(Signal::CONT);
    let put = |key: &str, body: &str| S3Request::new("PUT", path("drill", key)).body(body);
    let root = service.root.clone();
    let ghost = tokio::spawn(async move { Connection::new(root).send(&put("ghost", "of one zone only")).await });
    let end = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    while newest_log_bytes(&fixture.home, geneva) == synced {
        assert!(tokio::time::Instant::now() < end, "geneva never got the batch");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    assert!(!ghost.is_finished() || ghost.await.unwrap().unwrap().status >= 500, "acknowledged by one zone");
    service.kill();

    // The other two continue without geneva.
    let aside = fixture.home.beside("away");
    std::fs::rename(fixture.home.zone(geneva), &aside).unwrap();
    std::fs::write(fixture.home.zone(geneva), "not mounted").unwrap();
    for other in others {
        std::fs::remove_file(fixture.home.zone(other)).unwrap();
        std::fs::rename(fixture.home.beside(&format!("copy-{other}")), fixture.home.zone(other)).unwrap();
    }
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    fixture.read(&service).await;

    // Geneva returns.
    std::fs::remove_file(fixture.home.zone(geneva)).unwrap();
    std::fs::rename(&aside, fixture.home.zone(geneva)).unwrap();
    fixture.write(&service, "later", &LENGTHS).await;
    fixture.until_status("geneva   voting  incarnation 1").await;
    let ghost = Connection::new(service.root.clone()).send(&S3Request::new("GET", path("drill", "ghost"))).await.unwrap();
    assert_eq!(ghost.status, 404, "a batch that was never acknowledged has come back over a history without it");
    fixture.assert_replicated(service, geneva).await;
}

/// The contents of a zone's log files.
fn newest_log_bytes(home: &TestDirectory, zone: usize) -> Vec<Option<(usize, Vec<u8>)>> {
    contents(&home.zone(zone).join("log-0")).into_values().collect()
}

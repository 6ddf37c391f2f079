//! Failure drills on zone directories. Each checks the messages, the data that survives, and the recovery.
//!
//! After every drill, all acknowledged objects are read back byte for byte and are in three zones again.

mod adopted;
mod diverged;
mod scene;
mod two_gone;

use cairn_testkit::s3_client::{S3Request, path};
use rustix::process::{Signal, kill_process};
use scene::{Fixture, contents, copy, flip, flip_one_bit, replace, zone};

use crate::connection::Connection;
use crate::service::{Service, TestDirectory, eventually, metric, remove};

const LENGTHS: [usize; 3] = [100, 100_000, 8_500_000];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_emptied_while_it_serves() {
    let (mut scene, service) = Fixture::new("emptied-running").await;
    let gland = zone("gland");
    remove(&scene.home.zone(gland));
    // Writes continue immediately, without any failover.
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.read(&service).await;
    scene.incarnations[gland] = 2;
    scene.until_logged("the zone has lost its data; rebuilding it from the other zones zone=gland").await;
    scene.until_status("gland    voting  incarnation 2").await;
    scene.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_emptied_while_nothing_runs() {
    let (mut scene, service) = Fixture::new("emptied-stopped").await;
    let gland = zone("gland");
    service.stop().await;
    remove(&scene.home.zone(gland));
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.incarnations[gland] = 2;
    scene.until_logged("reason=its directory is empty").await;
    scene.until_status("gland    voting  incarnation 2").await;
    scene.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_restored_from_an_older_backup() {
    let (mut scene, service) = Fixture::new("restored").await;
    let lucerne = zone("lucerne");
    service.stop().await;
    let backup = scene.home.beside("backup");
    copy(&scene.home.zone(lucerne), &backup);
    let service = Service::start(&scene.home).await;
    scene.write(&service, "later", &LENGTHS).await;
    service.until_replicated(scene.incarnations).await;
    service.stop().await;
    replace(&scene.home.zone(lucerne), &backup);
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.incarnations[lucerne] = 2;
    scene.until_logged("it may be an old copy").await;
    scene.until_status("lucerne  voting  incarnation 2").await;
    scene.assert_replicated(service, lucerne).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_are_swapped() {
    let (mut scene, service) = Fixture::new("swapped").await;
    service.stop().await;
    let (geneva, gland) = (scene.home.zone(zone("geneva")), scene.home.zone(zone("gland")));
    let aside = scene.home.beside("aside");
    let swap = || {
        std::fs::rename(&geneva, &aside).unwrap();
        std::fs::rename(&gland, &geneva).unwrap();
        std::fs::rename(&aside, &gland).unwrap();
    };
    swap();
    let before = contents(&scene.home.data());
    let output = Service::try_start(&scene.home).await.err().unwrap();
    for message in [
        "The store needs two zones that can vote, and 1 can. Nothing was changed.",
        "geneva: refused: it holds the zone gland, not geneva: were directories swapped? Put it back in its place.",
        "gland: refused: it holds the zone geneva, not gland: were directories swapped? Put it back in its place.",
        "lucerne: has a log up to batch ",
    ] {
        assert!(output.contains(message), "{message:?} is missing in:\n{output}");
    }
    assert!(contents(&scene.home.data()) == before, "a refused start has changed something");
    swap();
    let service = Service::start(&scene.home).await;
    scene.write(&service, "later", &LENGTHS).await;
    scene.assert_replicated(service, zone("gland")).await;
}

/// Checks that foreign data in a zone's directory is not modified while the other two zones serve. Once it is removed, the zone
/// is rebuilt.
async fn is_left_alone(mut scene: Fixture, place: usize, message: &str) {
    let before = contents(&scene.home.zone(place));
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.read(&service).await;
    let status = scene.until_status("rejected").await;
    assert!(status.contains(message), "{message:?} is missing in:\n{status}");
    assert!(status.contains("Writes are accepted."), "{status}");
    assert!(status.contains("fewer than three copies"), "{status}");
    assert!(contents(&scene.home.zone(place)) == before, "what is not this zone's was changed");
    remove(&scene.home.zone(place));
    scene.incarnations[place] = 2;
    scene.assert_replicated(service, place).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_replaced_by_a_copy_of_another() {
    let (scene, service) = Fixture::new("copied").await;
    service.stop().await;
    let gland = scene.home.zone(zone("gland"));
    remove(&gland);
    copy(&scene.home.zone(zone("lucerne")), &gland);
    is_left_alone(scene, zone("gland"), "it holds the zone lucerne, not gland: were directories swapped?").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_replaced_by_one_of_another_store() {
    let (scene, service) = Fixture::new("stranger").await;
    service.stop().await;
    let other = TestDirectory::new("stranger-other");
    Service::start(&other).await.stop().await;
    replace(&scene.home.zone(zone("gland")), &other.zone(zone("gland")));
    is_left_alone(scene, zone("gland"), "it belongs to another store, ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bit_flips_in_the_middle_of_a_log() {
    let (mut scene, service) = Fixture::new("rotten-log").await;
    let geneva = zone("geneva");
    // Kill the process: corruption must be handled even in a log that has already been applied.
    service.kill();
    flip_one_bit(&scene.home.zone(geneva).join("log-0"));
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.until_logged("rebuilding the zone's catalog from the other zones zone=geneva").await;
    // The chunks are intact, so the incarnation stays the same.
    scene.until_status("geneva   voting  incarnation 1").await;
    scene.assert_replicated(service, geneva).await;
}

/// L11: the zone that a rebuild copies from has a corrupt inline object, which no client reads in the meantime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_is_lost_and_an_inline_object_is_corrupt_in_another() {
    let lucerne = zone("lucerne");
    // The gateway chooses the source zone, so try both.
    for rotten in ["geneva", "gland"] {
        let (mut scene, service) = Fixture::new(&format!("rotten-body-{rotten}")).await;
        scene.stop_and_corrupt_inline_object(service, zone(rotten)).await;
        remove(&scene.home.zone(lucerne));
        let service = Service::start(&scene.home).await;
        scene.incarnations[lucerne] = 2;
        service.until_replicated(scene.incarnations).await;
        scene.assert_replicated(service, lucerne).await;
    }
}

/// L11: only the scrub can find corruption that no client reads. By default it would wait a day between passes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_finds_a_corrupt_inline_object() {
    let (scene, service) = Fixture::new("rotten-unread").await;
    let gland = zone("gland");
    scene.stop_and_corrupt_inline_object(service, gland).await;
    let options = ["--scrub-rest-s", "1", "--scrub-mib-per-second", "1000", "--metrics-listen", "127.0.0.1:0"];
    let service = Service::start_with(&scene.home, &options).await;
    scene.until_logged("replacing the zone's catalog with a copy from another zone zone=gland").await;
    eventually("chunks are scrubbed again", async || metric(&service, "cairn_scrub_walks_total", &[]).await >= 2).await;
    scene.assert_replicated(service, gland).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bits_flip_in_the_middle_of_segments() {
    let (mut scene, service) = Fixture::new("rotten-segment").await;
    service.stop().await;
    let geneva = zone("geneva");
    assert!(flip(&scene.home.zone(geneva).join("segments"), 16 << 10) > 100);
    let service = Service::start(&scene.home).await;
    // Clients never see the corruption.
    scene.read(&service).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    // Client reads or the scrub find all four chunks, and repair replaces them.
    let status = scene.until_status(", 4 replaced.").await;
    assert!(status.contains("geneva   voting  incarnation 1"), "{status}");
    scene.assert_replicated(service, geneva).await;
}

/// L2, L3: a batch is durable in only one zone when the process dies, and the other two continue without that zone. When it
/// returns, its batch is truncated, so there is only one history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_one_zone_only_comes_back_after_others() {
    let (mut scene, service) = Fixture::new("one-zone-only").await;
    let (geneva, others) = (zone("geneva"), [zone("gland"), zone("lucerne")]);
    // Pause the process while the other two zones are removed, so that the next batch reaches only geneva.
    kill_process(service.process(), Signal::STOP).unwrap();
    for other in others {
        copy(&scene.home.zone(other), &scene.home.beside(&format!("copy-{other}")));
        remove(&scene.home.zone(other));
        // A file in their place keeps them from being recreated.
        std::fs::write(scene.home.zone(other), "in the way").unwrap();
    }
    let synced = newest_log_bytes(&scene.home, geneva);
    kill_process(service.process(), Signal::CONT).unwrap();
    let put = |key: &str, body: &str| S3Request::new("PUT", path("drill", key)).body(body);
    let root = service.root.clone();
    let ghost = tokio::spawn(async move { Connection::new(root).send(&put("ghost", "of one zone only")).await });
    let end = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    while newest_log_bytes(&scene.home, geneva) == synced {
        assert!(tokio::time::Instant::now() < end, "geneva never got the batch");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    assert!(!ghost.is_finished() || ghost.await.unwrap().unwrap().status >= 500, "acknowledged by one zone");
    service.kill();

    // The other two continue without geneva.
    let away = scene.home.beside("away");
    std::fs::rename(scene.home.zone(geneva), &away).unwrap();
    std::fs::write(scene.home.zone(geneva), "not mounted").unwrap();
    for other in others {
        std::fs::remove_file(scene.home.zone(other)).unwrap();
        std::fs::rename(scene.home.beside(&format!("copy-{other}")), scene.home.zone(other)).unwrap();
    }
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    scene.read(&service).await;

    // Geneva returns.
    std::fs::remove_file(scene.home.zone(geneva)).unwrap();
    std::fs::rename(&away, scene.home.zone(geneva)).unwrap();
    scene.write(&service, "later", &LENGTHS).await;
    scene.until_status("geneva   voting  incarnation 1").await;
    let ghost = Connection::new(service.root.clone()).send(&S3Request::new("GET", path("drill", "ghost"))).await.unwrap();
    assert_eq!(ghost.status, 404, "a batch that was never acknowledged has come back over a history without it");
    scene.assert_replicated(service, geneva).await;
}

/// Hashes of a zone's log files.
fn newest_log_bytes(home: &TestDirectory, zone: usize) -> Vec<Option<[u8; 16]>> {
    contents(&home.zone(zone).join("log-0")).into_values().collect()
}

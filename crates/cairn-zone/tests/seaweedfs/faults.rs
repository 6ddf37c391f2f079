//! SeaweedFS's traps, with real processes that are killed, hung, moved and filled. Acknowledged data stays, and an unknown state
//! is never reported as "not found". The trap numbers are those of `docs/design/seaweedfs-zone.md`.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{self, Subject as _, chunk_id, delete, expect, payload, put, scan};
use cairn_types::{ChunkId, Locator};
use cairn_zone::seaweedfs::{Cluster, Settings, SigningKeys, Tls};
use cairn_zone::{Zone, ZoneError};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::capacity::overshoot_throttle;
use crate::zones::{TestZone, WAIT, expect_no_write, expect_unavailable, is_healthy, probe_until, settings};

struct Written(Vec<(ChunkId, Locator, Bytes)>);

impl Written {
    async fn write(zone: &dyn Zone, count: u64, length: usize) -> Self {
        let mut kept = Vec::new();
        for number in 0..count {
            let bytes = payload(number, length + number as usize);
            kept.push((chunk_id(number), put(zone, chunk_id(number), &bytes).await, bytes));
        }
        Self(kept)
    }

    async fn assert_readable(&self, zone: &dyn Zone) {
        for (id, locator, bytes) in &self.0 {
            expect(zone, locator, *id, bytes).await;
        }
    }

    /// Asserts that the zone holds exactly these chunks.
    async fn assert_exactly_listed(&self, zone: &dyn Zone) {
        self.assert_readable(zone).await;
        let mut listed: Vec<_> = scan(zone, 7).await.into_iter().map(|found| (found.id, found.locator)).collect();
        listed.sort();
        let mut expected: Vec<_> = self.0.iter().map(|(id, locator, _)| (*id, locator.clone())).collect();
        expected.sort();
        assert_eq!(listed, expected);
    }
}

/// Traps 4, 9 and 12: a killed or hung volume server is unavailable. Its chunks are not reported as missing, listings fail, and
/// no acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn an_offline_volume_server_loses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let zone = subject.zone();
    let mut kept = Written::write(&*zone, 20, 9_000).await;
    let (gone, locator, _) = kept.0.remove(4);
    delete(&*zone, &locator, gone).await.expect("deleting");
    let (id, first_locator, bytes) = kept.0.remove(0);
    // The outcome of deleting this chunk during the outage is unknown.
    let (tried_with, elsewhere, _) = kept.0.remove(0);

    // Each call waits for its timeout, so they run together.
    weed.hang_volume_server(0);
    tokio::join!(
        async { expect_unavailable(zone.read(&first_locator, id, 0, 10).await) },
        async { expect_unavailable(zone.write(zone_conformance::WRITER, id, vec![bytes.clone()]).await) },
        async { expect_unavailable(delete(&*zone, &elsewhere, tried_with).await) },
    );
    weed.wake_volume_server(0);
    WAIT.until("a read", || zone.read(&first_locator, id, 0, 10)).await;
    // A probe may have timed out during the hang. Until the next one, the zone would refuse writes for that reason.
    probe_until(&subject, "the server responds again", is_healthy).await;

    weed.kill_volume_server(0);
    expect_unavailable(zone.read(&first_locator, id, 0, 10).await);
    expect_no_write(&subject.engine(), id, &bytes).await;
    expect_unavailable(delete(&*zone, &elsewhere, tried_with).await);
    // Once the master notices, the server's volumes drop out of its list.
    expect_unavailable(zone.enumerate(cairn_types::SessionId(0), None, 100).await);
    expect_unavailable(zone.usage().await);

    weed.start_volume_server(0);
    WAIT.until("a read", || zone.read(&first_locator, id, 0, 10)).await;
    WAIT.until("a listing", || zone.enumerate(cairn_types::SessionId(0), None, 100)).await;
    kept.assert_readable(&*zone).await;
    assert!(matches!(zone.read(&locator, gone, 0, 1).await, Err(ZoneError::NotFound)), "a deletion outlives a kill");
    // Writes attempted during the outage may exist. Acknowledged ones must.
    let listed = scan(&*zone, 100).await;
    for (id, locator, _) in &kept.0 {
        assert!(listed.iter().any(|found| found.id == *id && found.locator == *locator));
    }
    let again = WAIT.until("a write", || zone.write(zone_conformance::WRITER, gone, vec![bytes.clone()])).await;
    assert_ne!(again.locator, locator);
}

/// Traps 6 and 7: text, archives and images are returned unchanged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn bytes_stay_as_they_are() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let zone = subject.zone();
    let mut total = 0;
    let mut kept = Vec::new();
    let gzip = [&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3][..], &[0; 5_000]].concat();
    let manifest = br#"{"name":"x","mime":"text/plain","size":3,"chunks":[{"fid":"3,01637037d6","offset":0,"size":3}]}"#.to_vec();
    let jpeg = [&[0xff, 0xd8, 0xff, 0xe1, 0, 16][..], b"Exif\0\0II*\0\x08\0\0\0", &[0; 3_000]].concat();
    for bytes in [vec![b'a'; 200_000], vec![b'a'; 1_400_000], vec![0; 70_000], gzip, manifest, jpeg, b"<html>".to_vec()] {
        let bytes = Bytes::from(bytes);
        total += bytes.len() as u64;
        let id = chunk_id(kept.len() as u64);
        kept.push((id, put(&*zone, id, &bytes).await, bytes));
    }
    let kept = Written(kept);
    kept.assert_exactly_listed(&*zone).await;
    let usage = zone.usage().await.expect("usage");
    assert_eq!((usage.chunks, usage.bytes), (kept.0.len() as u64, total), "nothing was compressed");
}

/// Traps 8 and 12: volumes become read-only or move to another server while in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn volumes_that_refuse_or_move_are_followed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan { volume_servers: 2, ..Plan::default() });
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    weed.wait_for_warm_up();
    // The master creates the second volume only after its warm-up.
    WAIT.until("a second volume", async || volumes_of(&weed, &subject.collection()).len() >= 2).await;
    let zone = subject.zone();
    let mut kept = Written::write(&*zone, 12, 5_000).await;
    let volumes = volumes_of(&weed, &subject.collection());
    assert!(volumes.len() >= 2, "{volumes:?}");

    let mark = |how: &str| -> Vec<String> {
        let named =
            |(volume, server): &(u32, String)| format!("volume.mark -node {} -volumeId {volume} -{how}", weed.for_shell(server));
        volumes.iter().map(named).collect()
    };
    let output = weed.shell(&mark("readonly"));
    let full = kept.0.clone();
    for number in 100..120 {
        let bytes = payload(number, 3_000);
        kept.0.push((chunk_id(number), put(&*zone, chunk_id(number), &bytes).await, bytes));
    }
    for (id, locator, _) in &full {
        assert!(delete(&*zone, locator, *id).await.is_err(), "a volume that is read-only: {output}");
    }
    let (id, locator, _) = kept.0.pop().expect("one of those written since");
    delete(&*zone, &locator, id).await.expect("deleting from a new volume");
    kept.assert_exactly_listed(&*zone).await;
    let _ = weed.shell(&mark("writable"));
    let (id, locator, _) = kept.0.remove(0);
    delete(&*zone, &locator, id).await.expect("deleting from a volume that is writable again");
    kept.assert_exactly_listed(&*zone).await;

    for number in 200..212 {
        let bytes = payload(number, 3_000);
        kept.0.push((chunk_id(number), put(&*zone, chunk_id(number), &bytes).await, bytes));
    }
    let volumes = volumes_of(&weed, &subject.collection());
    let other = |server: &str| (0..2).map(|number| weed.volume_server(number)).find(|other| other != server).expect("two");
    // A move takes about 10 s, because SeaweedFS waits for late writes.
    let moved = &volumes[..1];
    let moves: Vec<String> = moved
        .iter()
        .map(|(volume, server)| {
            format!(
                "volume.move -source {} -target {} -volumeId {volume}",
                weed.for_shell(server),
                weed.for_shell(&other(server))
            )
        })
        .collect();
    let output = weed.shell(&moves);
    let after = volumes_of(&weed, &subject.collection());
    assert!(after.iter().zip(moved).all(|(after, before)| after.0 == before.0 && after.1 != before.1), "{after:?}: {output}");
    kept.assert_exactly_listed(&*zone).await;
    let (id, locator, _) = kept.0.remove(0);
    delete(&*zone, &locator, id).await.expect("deleting where it is now");
    assert!(matches!(zone.read(&locator, id, 0, 1).await, Err(ZoneError::NotFound)));
    kept.0.push((chunk_id(300), put(&*zone, chunk_id(300), &payload(300, 10)).await, payload(300, 10)));
    kept.assert_exactly_listed(&*zone).await;
}

/// A collection's volumes and their servers, from the master.
pub fn volumes_of(weed: &Weed, collection: &str) -> Vec<(u32, String)> {
    let status = weed.ask_master("/vol/status");
    let (_, body) = status.split_once("\r\n\r\n").expect("a response");
    let json: serde_json::Value =
        serde_json::from_str(&body[body.find('{').expect("JSON")..=body.rfind('}').expect("JSON")]).expect("JSON");
    let mut found = Vec::new();
    let centers = json["Volumes"]["DataCenters"].as_object().expect("data centres");
    let servers = centers.values().flat_map(|center| center.as_object().expect("racks").values());
    for (server, volumes) in servers.flat_map(|rack| rack.as_object().expect("servers")) {
        for volume in volumes.as_array().into_iter().flatten().filter(|volume| volume["Collection"] == collection) {
            let id = volume["Id"].as_u64().and_then(|id| u32::try_from(id).ok()).expect("a number");
            found.push((id, server.clone()));
        }
    }
    found.sort();
    found
}

/// Trap 11: small volumes fill up, are vacuumed, and accept writes again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn fills_up_and_resumes_once_it_was_vacuumed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan { volume_mib: 2, volumes_max: 2, ..Plan::default() });
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    weed.wait_for_warm_up();
    let zone = subject.zone();
    let filling = zone_conformance::full_then_resumes_throttled(&*zone, 32_000, 500, overshoot_throttle(&weed, 2));
    while_vacuuming(&weed, "0.01", filling);
}

/// Runs `test` while the master vacuums every volume with this share of garbage, several times a second.
fn while_vacuuming(weed: &Weed, garbage_threshold: &str, test: impl Future<Output = ()>) {
    // The sender is also dropped when the test panics.
    let (running, stopped) = mpsc::channel::<()>();
    std::thread::scope(move |scope| {
        let _running = running;
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                let _ = weed.ask_master(&format!("/vol/vacuum?garbageThreshold={garbage_threshold}"));
            }
        });
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(test));
    });
}

/// The total number of vacuums on a server, from bytes 4 and 5 of each data file.
fn vacuumed(weed: &Weed) -> u32 {
    let files = std::fs::read_dir(weed.volume_directory(0)).expect("its files").map(|entry| entry.expect("a file").path());
    let data = files.filter(|path| path.extension().is_some_and(|extension| extension == "dat"));
    let revision = |path| {
        let mut begin = [0; 8];
        std::fs::File::open(path).and_then(|mut file| std::io::Read::read_exact(&mut file, &mut begin)).expect("its first bytes");
        u32::from(u16::from_be_bytes([begin[4], begin[5]]))
    };
    data.map(revision).sum()
}

/// Trap 11: the zone matches a model while its volumes are vacuumed continuously.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn is_vacuumed_without_a_trace() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let zone = subject.zone();
    while_vacuuming(&weed, "0.0001", async {
        let mut kept = Written(Vec::new());
        for round in 0.. {
            assert!(round < 200, "it is not vacuumed");
            if vacuumed(&weed) >= 1 && round >= 8 {
                break;
            }
            for number in round * 20..round * 20 + 20 {
                let bytes = payload(number, 20_000);
                kept.0.push((chunk_id(number), put(&*zone, chunk_id(number), &bytes).await, bytes));
            }
            for turn in 0..16 {
                let (id, locator, _) = kept.0.remove((turn * 7 + 3) % kept.0.len());
                delete(&*zone, &locator, id).await.expect("deleting");
                assert!(matches!(zone.read(&locator, id, 0, 1).await, Err(ZoneError::NotFound)));
            }
            kept.assert_exactly_listed(&*zone).await;
        }
    });
}

/// Trap 3: no write fails during a master failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn masters_fail_over_without_a_failed_write() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan { masters: 3, ..Plan::default() });
    let eager = Settings { assignment_age_max: Duration::from_millis(500), assign_count: 5, ..settings() };
    let subject = TestZone::new(Cluster::new(weed.masters()), eager).await;
    let zone = subject.zone();
    let mut kept = Written::write(&*zone, 10, 1_000).await;
    let leader = weed.leader().expect("a leader");
    weed.kill_master(leader);
    // Keep writing until after a new leader is elected.
    let mut number = 1_000;
    while weed.leader().is_none() || number < 1_040 {
        let bytes = payload(number, 2_000);
        kept.0.push((chunk_id(number), put(&*zone, chunk_id(number), &bytes).await, bytes));
        number += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    WAIT.until("a listing", || zone.enumerate(cairn_types::SessionId(0), None, 1)).await;
    kept.assert_exactly_listed(&*zone).await;
    // A new zone with empty caches also finds the new leader.
    let fresh = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    put(&*fresh.zone(), chunk_id(1), &payload(1, 100)).await;
}

/// Trap 5: the gateway signs tokens for writes and reads. With wrong keys the zone is unavailable, not empty.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn tokens_are_signed() {
    let directory = tempfile::tempdir().expect("a directory");
    let security = "[jwt.signing]\nkey = \"for writes\"\n[jwt.signing.read]\nkey = \"for reads\"\n".to_owned();
    let weed = Weed::start(directory.path(), &Plan { security, ..Plan::default() });
    let keys = SigningKeys { write: Some(b"for writes".to_vec()), read: Some(b"for reads".to_vec()) };
    let cluster = Cluster { keys: keys.clone(), ..Cluster::new(weed.masters()) };
    let mut subject = TestZone::new(cluster, settings()).await;
    let zone = subject.zone();
    let kept = Written::write(&*zone, 5, 10_000).await;
    kept.assert_exactly_listed(&*zone).await;
    let (id, locator, bytes) = kept.0[0].clone();
    for wrong in [
        SigningKeys::default(),
        SigningKeys { write: keys.read.clone(), read: keys.write.clone() },
        SigningKeys { write: Some(Vec::new()), read: Some(Vec::new()) },
    ] {
        subject.cluster.keys = wrong;
        subject.open().await.expect("masters ask for no tokens");
        expect_unavailable(subject.zone().read(&locator, id, 0, 10).await);
        expect_no_write(&subject.engine(), id, &bytes).await;
    }
    kept.assert_exactly_listed(&*zone).await;
}

/// A certificate signed by this CA, and its key, both in PEM.
fn certificate(issuer: &rcgen::Issuer<'_, rcgen::KeyPair>) -> (String, String) {
    let key = rcgen::KeyPair::generate().expect("a key");
    // One name for the whole cluster and none of its addresses, which SeaweedFS's own clients accept.
    let mut parameters = rcgen::CertificateParams::new(vec!["seaweedfs".to_owned()]).expect("a name");
    parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth, rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = parameters.signed_by(&key, issuer).expect("a certificate");
    (certificate.pem(), key.serialize_pem())
}

/// Mutual TLS for gRPC and for chunks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn masters_and_volume_servers_are_reached_over_tls() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut parameters = rcgen::CertificateParams::new(Vec::new()).expect("parameters");
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().expect("a key");
    let authority = parameters.self_signed(&key).expect("an authority");
    let issuer = rcgen::Issuer::new(parameters, key);
    let (cert, key) = certificate(&issuer);
    for (name, text) in [("ca.pem", &authority.pem()), ("cert.pem", &cert), ("key.pem", &key)] {
        std::fs::write(directory.path().join(name), text).expect("a file");
    }
    let pair = "cert = \"cert.pem\"\nkey = \"key.pem\"\n";
    let security = format!(
        "[grpc]\nca = \"ca.pem\"\n[grpc.master]\n{pair}[grpc.volume]\n{pair}[grpc.client]\n{pair}\
         [https.client]\nenabled = true\nca = \"ca.pem\"\n{pair}[https.volume]\nca = \"ca.pem\"\n{pair}"
    );
    let weed = Weed::start(directory.path(), &Plan { security, ..Plan::default() });

    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).expect("a root");
    let provider = Arc::new(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("versions");
    let trusting = || builder.clone().with_root_certificates(roots.clone());
    let (cert, key) = certificate(&issuer);
    let chain = vec![CertificateDer::from_pem_slice(cert.as_bytes()).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
    let known = trusting().with_client_auth_cert(chain, key).expect("our certificate");
    let tls =
        |config: ClientConfig, name: &'static str| Some(Tls::new(config, Some(ServerName::try_from(name).expect("a name"))));
    let cluster = |grpc_tls, http_tls| Cluster { grpc_tls, http_tls, ..Cluster::new(weed.masters()) };

    let both = cluster(tls(known.clone(), "seaweedfs"), tls(known.clone(), "seaweedfs"));
    let mut subject = TestZone::new(both, settings()).await;
    let kept = Written::write(&*subject.zone(), 5, 400_000).await;
    kept.assert_exactly_listed(&*subject.zone()).await;
    let usage = subject.zone().usage().await.expect("usage");
    assert_eq!(usage.chunks, 5);

    for wrong in [
        cluster(None, None),
        cluster(tls(trusting().with_no_client_auth(), "seaweedfs"), None),
        cluster(tls(known.clone(), "another"), None),
    ] {
        subject.cluster = wrong;
        expect_unavailable(subject.open().await);
    }
    subject.cluster = cluster(tls(known.clone(), "seaweedfs"), tls(known, "another"));
    subject.open().await.expect("masters are as they were");
    let (id, locator, _) = &kept.0[0];
    expect_unavailable(subject.zone().read(locator, *id, 0, 10).await);
}

/// Trap 10: with two replicas inside the zone, a write reaches both, and reads survive the loss of either server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn replicas_inside_the_zone_are_written_read_and_deleted() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan { volume_servers: 2, ..Plan::default() });
    let cluster = Cluster { replication: "001".to_owned(), ..Cluster::new(weed.masters()) };
    let subject = TestZone::new(cluster, settings()).await;
    let zone = subject.zone();
    let mut kept = Written::write(&*zone, 12, 30_000).await;
    let volumes = volumes_of(&weed, &subject.collection());
    assert!(volumes.iter().all(|(volume, _)| volumes.iter().filter(|other| other.0 == *volume).count() == 2), "{volumes:?}");
    let (gone, locator, _) = kept.0.remove(3);
    delete(&*zone, &locator, gone).await.expect("deleting");
    kept.assert_exactly_listed(&*zone).await;
    let usage = zone.usage().await.expect("usage");
    let bytes: u64 = kept.0.iter().map(|(_, _, bytes)| bytes.len() as u64).sum();
    assert_eq!((usage.chunks, usage.bytes), (11, bytes), "each chunk counts once");
    for number in 0..2 {
        weed.kill_volume_server(number);
        kept.assert_readable(&*zone).await;
        assert!(matches!(
            zone.read(&locator, gone, 0, 1).await,
            Err(ZoneError::NotFound | ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_))
        ));
        let (id, first_locator, _) = &kept.0[0];
        assert!(delete(&*zone, first_locator, *id).await.is_err(), "not while a copy is away: it would come back with it");
        let (id, _, bytes) = kept.0.remove(0);
        expect_no_write(&subject.engine(), id, &bytes).await;
        weed.start_volume_server(number);
        weed.wait_for_volume_servers();
        WAIT.until("a write", || zone.write(zone_conformance::WRITER, chunk_id(500), vec![payload(500, 10)])).await;
    }
    kept.assert_readable(&*zone).await;
}

//! A store with objects for the drills, and helpers that tamper with its directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Request, path};

use crate::common::{ZONES, assert_contains, create_bucket, remove};
use crate::connection::Connection;
use crate::seed;
use crate::service::{Service, TestDirectory, WAIT};

/// How long a message may take to appear.
const MESSAGE_WAIT: Wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(20));

/// The store of one drill.
pub struct Fixture {
    pub home: TestDirectory,
    seed: u64,
    /// The acknowledged objects: each key's body number and length.
    objects: BTreeMap<String, (u64, usize)>,
    /// The expected incarnation of each zone.
    pub incarnations: [u64; 3],
    number: u64,
}

impl Fixture {
    /// Creates a store with inline, single-chunk and multi-chunk objects.
    pub async fn new(drill: &str) -> (Self, Service) {
        let home = TestDirectory::new(drill);
        let service = Service::start(&home).await;
        let mut fixture = Self { home, seed: seed::of_run(drill), objects: BTreeMap::new(), incarnations: [1; 3], number: 0 };
        create_bucket(&service.root, "drill").await;
        fixture.write(&service, "first", &[0, 10, 4000, 70_000, 300_000, 9_000_000]).await;
        service.until_replicated(fixture.incarnations).await;
        (fixture, service)
    }

    /// Like [`Fixture::new`], and stops the gateway.
    pub async fn stopped(drill: &str) -> Self {
        let (fixture, service) = Self::new(drill).await;
        service.stop().await;
        fixture
    }

    /// Checks that a start fails with these messages and changes nothing.
    pub async fn assert_start_fails(&self, messages: &[&str]) {
        let before = contents(&self.home.data());
        assert_contains(&Service::try_start(&self.home).await.err().unwrap(), messages);
        assert!(contents(&self.home.data()) == before, "a refused start has changed something");
    }

    /// Writes objects of these sizes. Each must succeed on the first attempt, whatever the zones' state.
    pub async fn write(&mut self, service: &Service, name: &str, lengths: &[usize]) {
        let mut connection = Connection::new(service.root.clone());
        for length in lengths {
            self.number += 1;
            let key = format!("{name}/{length}");
            let put = S3Request::new("PUT", path("drill", &key)).body(seed::body(self.seed, self.number, *length));
            connection.expect(put, 200).await;
            self.objects.insert(key, (self.number, *length));
        }
    }

    /// Verifies every byte of every acknowledged object.
    pub async fn read(&self, service: &Service) {
        let mut connection = Connection::new(service.root.clone());
        for (key, (number, length)) in &self.objects {
            let response = connection.send(&S3Request::new("GET", path("drill", key))).await;
            let response = response.unwrap_or_else(|error| panic!("{key}: {error}\n{}", self.home.log()));
            assert_eq!(response.status, 200, "{key}: {}", response.text());
            assert!(response.body == seed::body(self.seed, *number, *length), "{key} has other bytes");
        }
        let listed = connection.send(&S3Request::new("GET", path("drill", "")).query("list-type", "2")).await.unwrap();
        assert_eq!(listed.elements("Key"), self.objects.keys().cloned().collect::<Vec<_>>());
    }

    /// Checks that all objects are readable, that `zone status` reports a healthy store with equal chunk counts, and that the
    /// drilled zone alone can serve everything.
    pub async fn assert_replicated(&self, service: Service, drilled: usize) {
        self.read(&service).await;
        service.until_replicated(self.incarnations).await;
        let status = service.status().await;
        let counts: Vec<_> = status["zones"].as_array().unwrap().iter().map(|zone| zone["chunks"]["count"].clone()).collect();
        assert!(counts.iter().all(|count| *count == counts[0]), "{status:#}");
        self.assert_zone_serves_alone(service, drilled).await;
    }

    /// Corrupts every chunk in the other two zones and reads everything from the drilled one.
    pub async fn assert_zone_serves_alone(&self, service: Service, drilled: usize) {
        service.stop().await;
        for other in (0..3).filter(|other| *other != drilled) {
            assert!(flip(&self.home.zone(other).join("segments"), 16 << 10) > 100);
        }
        let service = Service::start(&self.home).await;
        self.read(&service).await;
        service.stop().await;
    }

    /// Stops the gateway and flips a bit of the inline object in this zone's checkpoint.
    ///
    /// A zone that serves no reads applies its log lazily, and shutdown does not wait for that. After a short run the object may
    /// be only in the log, and the next start applies it.
    pub async fn stop_and_corrupt_inline_object(&self, service: Service, zone: usize) {
        service.stop().await;
        let bodies = self.home.zone(zone).join("checkpoint-0/tree/blobs");
        WAIT.until("the small object is in the checkpoint", async || {
            if files(&bodies).is_empty() {
                let service = Service::start(&self.home).await;
                service.until_replicated(self.incarnations).await;
                service.stop().await;
            }
            !files(&bodies).is_empty()
        })
        .await;
        flip_one_bit(&bodies);
    }

    /// Waits until the gateway's log contains the text.
    pub async fn until_logged(&self, message: &str) {
        MESSAGE_WAIT
            .until(message, async || {
                let log = self.home.log();
                if log.contains(message) { Ok(()) } else { Err(log) }
            })
            .await;
    }

    /// Waits until `cairn admin zone status` contains the text, and returns its output.
    pub async fn until_status(&self, message: &str) -> String {
        MESSAGE_WAIT
            .with_backoff()
            .until(message, async || {
                let text = self.home.admin("zone status");
                if text.contains(message) { Ok(text) } else { Err(format!("{text}\n{}", self.home.log())) }
            })
            .await
    }
}

/// Copies a directory.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Replaces a directory with another.
pub fn replace(directory: &Path, by: &Path) {
    remove(directory);
    std::fs::rename(by, directory).unwrap();
}

/// The length without the zeros at the end. Files are preallocated, and this build compares blocks far faster than bytes.
fn written(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let blocks = bytes.chunks(ZEROS.len()).rposition(|block| *block != ZEROS[..block.len()]).map_or(0, |last| last + 1);
    bytes[..bytes.len().min(blocks * ZEROS.len())].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// The length and the written bytes of every file under a directory, so that any changed byte or name shows. Sockets are skipped.
pub fn contents(directory: &Path) -> BTreeMap<PathBuf, Option<(usize, Vec<u8>)>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            found.insert(entry.path(), None);
            found.extend(contents(&entry.path()));
        } else if kind.is_file() {
            let bytes = std::fs::read(entry.path()).unwrap();
            found.insert(entry.path(), Some((bytes.len(), bytes[..written(&bytes)].to_vec())));
        }
    }
    found
}

/// The files below a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    contents(directory).into_iter().filter(|(_, file)| file.is_some()).map(|(path, _)| path).collect()
}

/// Flips one bit per `run` bytes of every file under a directory, up to the file's last non-zero byte. Returns the number of
/// flips.
pub fn flip(directory: &Path, run: usize) -> usize {
    let mut flipped = 0;
    for file in files(directory) {
        let mut bytes = std::fs::read(&file).unwrap();
        let end = written(&bytes);
        for piece in bytes[..end].chunks_exact_mut(run) {
            piece[run / 2] ^= 0x10;
            flipped += 1;
        }
        std::fs::write(&file, bytes).unwrap();
    }
    flipped
}

/// Flips one bit in the middle of the fullest file under a directory. It picks a non-zero byte, because zeros may be padding
/// between frames.
pub fn flip_one_bit(directory: &Path) {
    let last = |file: &PathBuf| written(&std::fs::read(file).unwrap()).saturating_sub(1);
    let file = files(directory).into_iter().max_by_key(last);
    let file = file.unwrap_or_else(|| panic!("there is no file below {}", directory.display()));
    let middle = last(&file) / 2;
    let mut bytes = std::fs::read(&file).unwrap();
    *bytes[middle..].iter_mut().find(|byte| **byte != 0).unwrap() ^= 0x10;
    std::fs::write(&file, bytes).unwrap();
}

/// The index of the zone with this name.
pub fn zone(name: &str) -> usize {
    ZONES.iter().position(|zone| *zone == name).unwrap()
}

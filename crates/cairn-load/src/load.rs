//! Runs connections with one request in flight each, until the time or the objects run out. Every response is verified: its
//! status, every byte read, and the number and order of listed keys.

mod mixed;
mod multipart;

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use crate::bodies::Bodies;
use crate::clock;
use crate::connection::Connection;
use crate::keys::{self, Keys};
use crate::listing;
use crate::signature::{self, Signer};

/// A connection gives up after this many failed requests.
const FAILURES_MAX: u64 = 20;

/// The default page size of a listing, and the maximum number of keys per `DeleteObjects`.
const PAGE_KEYS: u64 = 1000;

/// The request that each connection repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Operation {
    /// Create the bucket.
    CreateBucket,
    /// Set one of the bucket's configurations.
    Configure,
    /// Write objects under new keys.
    Put,
    /// Write objects under new keys spread over a filled bucket.
    PutBetween,
    /// Write objects under new keys as multipart uploads. One upload counts as one request.
    Multipart,
    /// Read the objects of `put` (45 % GET, 30 % HEAD), write others (15 %) and delete those (10 %).
    Mixed,
    /// Delete the objects of `put`, except those whose number is a multiple of the stride.
    Delete,
    /// Delete objects in batches of 1,000.
    DeleteMany,
    /// Read the objects of `put` in random order and verify every byte.
    Get,
    /// Read each object of `put` once, in scattered order, and verify every byte.
    GetEach,
    /// List the objects of `put` page by page and verify every key.
    List,
    /// Send `HeadObject` in random order.
    Head,
    /// List one page of objects after a random key and verify every key.
    ListAt,
    /// List one page of versions after a random key and verify every key.
    ListVersionsAt,
    /// List the bucket's folders and verify their number.
    ListFolders,
}

/// The parameters of a run.
pub struct Load {
    /// The request that each connection repeats.
    pub operation: Operation,
    /// The bucket.
    pub bucket: String,
    /// The mapping from object numbers to keys.
    pub keys: Keys,
    /// Only objects whose numbers are multiples of this are written and read.
    pub stride: u64,
    /// The number of the first object written.
    pub first: u64,
    /// The seed for random reads.
    pub seed: u64,
    /// The number of versions per object, for version listings.
    pub versions: u64,
    /// The number of existing objects, or the maximum to write.
    pub objects: u64,
    /// The size of each object.
    pub bytes: usize,
    /// The number of connections.
    pub connections: usize,
    /// No request starts after this time.
    pub duration: Duration,
    /// Whether bodies are signed.
    pub signed: bool,
    /// Whether `get` sends no credentials.
    pub anonymous: bool,
    /// The name of the configuration that `configure` sets.
    pub subresource: String,
    /// The document that `configure` sends.
    pub document: String,
}

impl Load {
    /// The number of the object written at this index.
    fn stored_number(&self, index: u64) -> u64 {
        self.first + index * self.stride
    }
}

/// The results of a run.
#[derive(Default)]
pub struct Results {
    /// Requests that succeeded.
    pub requests: u64,
    /// Requests that failed.
    pub failed: u64,
    /// The first error.
    pub first_failure: Option<String>,
    /// Object bytes transferred.
    pub bytes: u64,
    /// From the start of the first request to the end of the last response.
    pub elapsed: Duration,
    /// The latencies of successful requests in µs, ascending.
    pub latencies_us: Vec<u32>,
    /// The CPU time that this process used during the run.
    pub own_cpu: Duration,
}

impl Results {
    /// A latency percentile, in µs.
    pub fn percentile_us(&self, percent: usize) -> u32 {
        let rank = (self.latencies_us.len() * percent).div_ceil(100).max(1);
        self.latencies_us.get(rank - 1).copied().unwrap_or(0)
    }

    fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.failed += other.failed;
        self.bytes += other.bytes;
        self.first_failure = self.first_failure.take().or(other.first_failure);
        self.latencies_us.extend(other.latencies_us);
    }
}

/// Runs the load against `address`.
pub fn run(load: &Load, address: &str, signer: impl Fn() -> Signer + Sync) -> Results {
    let bodies = match load.operation {
        Operation::Get | Operation::GetEach | Operation::Put | Operation::PutBetween | Operation::Mixed => {
            Bodies::new(load.bytes)
        }
        Operation::Multipart => Bodies::new(multipart::PART_BYTES),
        _ => Bodies::new(0),
    };
    if load.signed && matches!(load.operation, Operation::Put | Operation::PutBetween | Operation::Multipart | Operation::Mixed) {
        bodies.precompute_hashes((0..load.objects).map(|index| load.stored_number(index)));
    }
    let next = AtomicU64::new(0);
    let barrier = Barrier::new(load.connections + 1);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..load.connections)
            .map(|index| {
                let worker = Worker {
                    load,
                    bodies: &bodies,
                    next: &next,
                    signer: signer(),
                    connection: Connection::new(address),
                    head: String::with_capacity(2048),
                    random: keys::mixed(load.seed).wrapping_add(index as u64 + 1),
                    continuation: None,
                    listed: 0,
                    written: Vec::new(),
                };
                let barrier = &barrier;
                scope.spawn(move || {
                    barrier.wait();
                    worker.run(clock::now() + load.duration)
                })
            })
            .collect();
        barrier.wait();
        let started = clock::now();
        let cpu = clock::own_cpu();
        let mut results = Results::default();
        for worker in workers {
            match worker.join() {
                Ok(of_worker) => results.add(of_worker),
                Err(_) => results.failed += 1,
            }
        }
        results.elapsed = started.elapsed();
        results.own_cpu = clock::own_cpu().saturating_sub(cpu);
        results.latencies_us.sort_unstable();
        results
    })
}

struct Worker<'load> {
    load: &'load Load,
    bodies: &'load Bodies,
    next: &'load AtomicU64,
    signer: Signer,
    connection: Connection,
    head: String,
    random: u64,
    continuation: Option<String>,
    listed: u64,
    /// The paths that the mixed load has written and not deleted.
    written: Vec<String>,
}

impl Worker<'_> {
    fn run(mut self, deadline: Instant) -> Results {
        let mut results = Results::default();
        let mut started = clock::now();
        while started < deadline && results.failed < FAILURES_MAX {
            let result = self.request();
            let ended = clock::now();
            match result {
                Ok(ControlFlow::Continue(bytes)) => {
                    results.requests += 1;
                    results.bytes += bytes;
                    results.latencies_us.push(u32::try_from((ended - started).as_micros()).unwrap_or(u32::MAX));
                }
                Ok(ControlFlow::Break(())) => break,
                Err(error) => {
                    results.failed += 1;
                    results.first_failure.get_or_insert_with(|| format!("{error:#}"));
                    self.continuation = None;
                    self.listed = 0;
                }
            }
            started = ended;
            if matches!(self.load.operation, Operation::CreateBucket | Operation::Configure) {
                break;
            }
        }
        results
    }

    /// Sends one request. Returns the object bytes transferred, or `Break` if no work is left.
    fn request(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        self.signer.renew(clock::wall_seconds());
        match self.load.operation {
            Operation::CreateBucket => {
                let path = format!("/{}", self.load.bucket);
                self.signer.head(&mut self.head, "PUT", &path, "", signature::EMPTY, Some(0));
                self.expect(200, b"")?;
                Ok(ControlFlow::Continue(0))
            }
            Operation::Configure => self.configure(),
            Operation::Put => self.put(Keys::of),
            Operation::PutBetween => self.put(Keys::between),
            Operation::Delete => self.delete(),
            Operation::DeleteMany => self.delete_many(),
            Operation::Multipart => self.multipart(),
            Operation::Mixed => self.mixed(),
            Operation::Get => self.get_random(),
            Operation::GetEach => match self.next() {
                Some(next) => self.get(keys::scattered(next, self.load.objects) * self.load.stride),
                None => Ok(ControlFlow::Break(())),
            },
            Operation::List => self.list(),
            Operation::Head => self.head(),
            Operation::ListAt => self.list_at(),
            Operation::ListVersionsAt => self.list_versions_at(),
            Operation::ListFolders => self.list_folders(),
        }
    }

    fn configure(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let Load { bucket, subresource, document, .. } = self.load;
        self.signer.head_of_document(
            &mut self.head,
            "PUT",
            &format!("/{bucket}"),
            &format!("{subresource}="),
            document.as_bytes(),
        );
        // `PutBucketPolicy` is the only one that returns no content.
        self.expect(if subresource == "policy" { 204 } else { 200 }, document.as_bytes())?;
        Ok(ControlFlow::Continue(0))
    }

    /// The next object's number, if any is left.
    fn next(&self) -> Option<u64> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        if next < self.load.objects { Some(next) } else { None }
    }

    fn put(&mut self, key: impl Fn(&Keys, u64) -> String) -> anyhow::Result<ControlFlow<(), u64>> {
        let Some(next) = self.next() else { return Ok(ControlFlow::Break(())) };
        let number = self.load.stored_number(next);
        let path = format!("/{}/{}", self.load.bucket, key(&self.load.keys, number));
        self.put_body(&path, "", number).map(ControlFlow::Continue)
    }

    /// Sends the body with this number, and returns its size.
    fn put_body(&mut self, path: &str, query: &str, number: u64) -> anyhow::Result<u64> {
        let body = self.bodies.of(number);
        let payload = if self.load.signed { self.bodies.hash_of(number) } else { signature::UNSIGNED };
        self.signer.head(&mut self.head, "PUT", path, query, payload, Some(body.len() as u64));
        self.expect(200, body)?;
        Ok(body.len() as u64)
    }

    fn delete(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let number = loop {
            match self.next() {
                None => return Ok(ControlFlow::Break(())),
                Some(number) if !number.is_multiple_of(self.load.stride) => break number,
                Some(_) => {}
            }
        };
        self.delete_path(&format!("/{}/{}", self.load.bucket, self.load.keys.of(number)))
    }

    fn delete_path(&mut self, path: &str) -> anyhow::Result<ControlFlow<(), u64>> {
        self.signer.head(&mut self.head, "DELETE", path, "", signature::EMPTY, None);
        self.expect(204, b"")?;
        Ok(ControlFlow::Continue(0))
    }

    fn delete_many(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let first = self.next.fetch_add(PAGE_KEYS, Ordering::Relaxed);
        let mut document = String::from("<Delete><Quiet>true</Quiet>");
        for number in first..self.load.objects.min(first + PAGE_KEYS) {
            // These keys need no escaping.
            let _ = write!(document, "<Object><Key>{}</Key></Object>", self.load.keys.of(number));
        }
        if first >= self.load.objects {
            return Ok(ControlFlow::Break(()));
        }
        document.push_str("</Delete>");
        let path = format!("/{}", self.load.bucket);
        self.signer.head_of_document(&mut self.head, "POST", &path, "delete=", document.as_bytes());
        let response = self.expect(200, document.as_bytes())?;
        ensure!(!response.contains("<Error>"), "some objects were not deleted: {response}");
        Ok(ControlFlow::Continue(0))
    }

    fn expect(&mut self, expected: u16, body: &[u8]) -> anyhow::Result<String> {
        let mut response = Vec::new();
        let status = self.connection.exchange(&self.head, body, |_, piece| {
            response.extend_from_slice(piece);
            Ok(())
        })?;
        let response = String::from_utf8_lossy(&response).into_owned();
        ensure!(status == expected, "status {status}: {response}");
        Ok(response)
    }

    /// A random number below `bound`.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        keys::mixed(self.random) % bound.max(1)
    }

    /// The number of a random existing object.
    fn random_object(&mut self) -> u64 {
        self.random_below(self.load.objects) * self.load.stride
    }

    fn head(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let number = self.random_object();
        let path = format!("/{}/{}", self.load.bucket, self.load.keys.of(number));
        self.signer.head(&mut self.head, "HEAD", &path, "", signature::EMPTY, None);
        let status = self.connection.exchange(&self.head, b"", |_, _| Ok(()))?;
        ensure!(status == 200, "{path}: status {status}");
        Ok(ControlFlow::Continue(0))
    }

    /// Requests a listing and returns its body.
    fn listing(&mut self, query: &str) -> anyhow::Result<String> {
        let path = format!("/{}", self.load.bucket);
        self.signer.head(&mut self.head, "GET", &path, query, signature::EMPTY, None);
        let mut text = Vec::new();
        let status = self.connection.exchange(&self.head, b"", |_, piece| {
            text.extend_from_slice(piece);
            Ok(())
        })?;
        let text = String::from_utf8(text)?;
        ensure!(status == 200, "status {status}: {text}");
        Ok(text)
    }

    fn list_at(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        // Always leave a full page after the start, or small folders would appear faster.
        let after = self.random_below(self.load.objects.saturating_sub(PAGE_KEYS));
        let prefix = signature::encode(&self.load.keys.prefix);
        let start = signature::encode(&self.load.keys.of(after));
        let text = self.listing(&format!("list-type=2&prefix={prefix}&start-after={start}"))?;
        let page = listing::page(&text)?;
        let expected = (after + 1..self.load.objects).map(|number| self.load.keys.of(number)).take(PAGE_KEYS as usize);
        ensure!(page.keys.iter().copied().eq(expected), "wrong keys listed after {start}");
        Ok(ControlFlow::Continue(0))
    }

    fn list_versions_at(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let versions = usize::try_from(self.load.versions)?;
        let after = self.random_below(self.load.objects.saturating_sub(PAGE_KEYS.div_ceil(self.load.versions)));
        let prefix = signature::encode(&self.load.keys.prefix);
        let start = signature::encode(&self.load.keys.of(after));
        let text = self.listing(&format!("key-marker={start}&prefix={prefix}&versions="))?;
        let listed = listing::keys(&text, "ListVersionsResult")?;
        let keys = (after + 1..self.load.objects).map(|number| self.load.keys.of(number));
        let expected = keys.flat_map(|key| std::iter::repeat_n(key, versions)).take(PAGE_KEYS as usize);
        ensure!(listed.iter().copied().eq(expected), "wrong versions listed after {start}");
        Ok(ControlFlow::Continue(0))
    }

    fn list_folders(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let text = self.listing("delimiter=%2F&list-type=2&prefix=")?;
        let folders = text.matches("<CommonPrefixes>").count() as u64;
        ensure!(folders == self.load.objects, "listed {folders} folders, expected {}", self.load.objects);
        Ok(ControlFlow::Continue(0))
    }

    fn get_random(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let number = self.random_object();
        self.get(number)
    }

    fn get(&mut self, number: u64) -> anyhow::Result<ControlFlow<(), u64>> {
        let key = self.load.keys.of(number);
        let path = format!("/{}/{key}", self.load.bucket);
        if self.load.anonymous {
            self.signer.head_of_anonymous_get(&mut self.head, &path);
        } else {
            self.signer.head(&mut self.head, "GET", &path, "", signature::EMPTY, None);
        }
        let expected = self.bodies.of(number);
        let mut index = 0;
        let status = self.connection.exchange(&self.head, b"", |status, piece| {
            if status != 200 {
                bail!("status {status}: {}", String::from_utf8_lossy(piece));
            }
            ensure!(
                expected.get(index..index + piece.len()) == Some(piece),
                "{key} differs from what was written, at or after byte {index}"
            );
            index += piece.len();
            Ok(())
        })?;
        ensure!(status == 200 && index == expected.len(), "{key}: status {status}, {index} of {} bytes", expected.len());
        Ok(ControlFlow::Continue(index as u64))
    }

    fn list(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let prefix = signature::encode(&self.load.keys.prefix);
        let query = match &self.continuation {
            Some(token) => format!("continuation-token={}&list-type=2&prefix={prefix}", signature::encode(token)),
            None => format!("list-type=2&prefix={prefix}"),
        };
        let text = self.listing(&query)?;
        let page = listing::page(&text)?;
        let expected = (self.listed..).map(|number| self.load.keys.of(number));
        ensure!(
            page.keys.iter().copied().eq(expected.take(page.keys.len())),
            "the listing has unexpected keys or is out of order"
        );
        self.listed += page.keys.len() as u64;
        self.continuation = page.continuation.map(str::to_owned);
        if self.continuation.is_none() {
            ensure!(self.listed == self.load.objects, "listed {} keys, expected {}", self.listed, self.load.objects);
            self.listed = 0;
        }
        Ok(ControlFlow::Continue(0))
    }
}

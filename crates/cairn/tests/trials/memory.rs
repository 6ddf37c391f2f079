//! Checks that memory use is bounded regardless of the load: 64 concurrent uploads of 100 MiB, then 64 slow readers.

use std::time::Duration;

use cairn_testkit::s3_client::{BodyMode, S3Client, S3Request, path, read_head, read_response};
use md5::{Digest, Md5};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::common::create_bucket;
use crate::connection::Halves;
use crate::seed;
use crate::service::{Service, TestDirectory};

/// Concurrent connections.
const CONNECTIONS: u64 = 64;
/// The object size in a long run. With three copies, the objects take 19 GB of disk.
const OBJECT_MIB_LONG: u64 = 100;
/// The object size in the default run. The total is still more than twice the memory limit.
const OBJECT_MIB_DEFAULT: u64 = 18;
/// The limit on resident memory.
const RESIDENT_KIB_MAX: u64 = 512 << 10;
const MIB: usize = 1 << 20;

/// Generates objects from one random MiB, stamped with the object and the offset.
#[derive(Clone)]
pub struct Bodies {
    block: Vec<u8>,
    blocks: u64,
}

impl Bodies {
    pub fn new(seed: u64, blocks: u64) -> Self {
        Self { block: seed::body(seed, 1, MIB), blocks }
    }

    fn block(&self, object: u64, index: u64) -> Vec<u8> {
        let mut block = self.block.clone();
        for mark in block.chunks_mut(4096) {
            mark[..8].copy_from_slice(&(object << 32 | index).to_be_bytes());
        }
        block
    }

    fn length(&self) -> u64 {
        self.blocks << 20
    }
}

/// Every fourth uploader is slow.
fn pause(object: u64) -> Option<Duration> {
    object.is_multiple_of(4).then(|| Duration::from_millis(50))
}

pub async fn upload(client: S3Client, bodies: Bodies, object: u64) {
    let put = S3Request::new("PUT", path("large", &format!("object-{object}")))
        .header("content-length", bodies.length().to_string())
        .mode(BodyMode::Unsigned);
    let head = client.signed(&put);
    let Halves { mut reader, mut writer } = Halves::open(client.address).await.unwrap();
    writer.write_all(&head).await.unwrap();
    let mut digest = Md5::new();
    for index in 0..bodies.blocks {
        let block = bodies.block(object, index);
        digest.update(&block);
        writer.write_all(&block).await.unwrap();
        if let Some(pause) = pause(object) {
            tokio::time::sleep(pause).await;
        }
    }
    let response = read_response(&mut reader, false).await.unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
    let etag = hex::encode(digest.finalize());
    assert_eq!(response.header("etag"), Some(format!("\"{etag}\"").as_str()));
}

pub async fn download(client: S3Client, bodies: Bodies, object: u64, slow: Duration) {
    let get = S3Request::new("GET", path("large", &format!("object-{object}")));
    let Halves { mut reader, mut writer } = Halves::open(client.address).await.unwrap();
    writer.write_all(&client.signed(&get)).await.unwrap();
    let head = read_head(&mut reader).await.unwrap();
    assert_eq!((head.status, head.header("content-length")), (200, Some(bodies.length().to_string().as_str())));
    let mut got = vec![0; MIB];
    for index in 0..bodies.blocks {
        reader.read_exact(&mut got).await.unwrap();
        assert!(got == bodies.block(object, index), "object {object}, MiB {index}");
        // All readers are slow at first, while every response is in progress.
        if index < 4 {
            tokio::time::sleep(slow).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_uploads_and_slow_readers_fit_into_half_a_gigabyte() {
    let seed = seed::of_run("memory");
    let blocks = seed::size(OBJECT_MIB_DEFAULT, OBJECT_MIB_LONG);
    let bodies = Bodies::new(seed, blocks);
    let home = TestDirectory::new("memory");
    let service = Service::start(&home).await;
    create_bucket(&service.root, "large").await;
    let idle = service.kibibytes("VmHWM");

    let start = tokio::time::Instant::now();
    let uploads: JoinSet<()> = (0..CONNECTIONS).map(|object| upload(service.root.clone(), bodies.clone(), object)).collect();
    uploads.join_all().await;
    let took = start.elapsed();
    let uploaded = service.kibibytes("VmHWM");
    println!(
        "memory: {CONNECTIONS} uploads of {blocks} MiB in {:.1} s: {} MiB at most, {} MiB when idle",
        took.as_secs_f64(),
        uploaded >> 10,
        idle >> 10
    );
    assert!(uploaded <= RESIDENT_KIB_MAX, "{uploaded} KiB resident");

    let start = tokio::time::Instant::now();
    let slow = Duration::from_millis(500);
    let downloads: JoinSet<()> =
        (0..CONNECTIONS).map(|object| download(service.root.clone(), bodies.clone(), object, slow)).collect();
    downloads.join_all().await;
    let took = start.elapsed();
    let downloaded = service.kibibytes("VmHWM");
    println!(
        "memory: {CONNECTIONS} slow readers in {:.1} s: {} MiB at most since the start",
        took.as_secs_f64(),
        downloaded >> 10
    );
    assert!(downloaded <= RESIDENT_KIB_MAX, "{downloaded} KiB resident");
    service.kill();
}

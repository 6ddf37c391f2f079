//! Checks the in-memory state machine against the conformance suite and the invariants between its rows.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{Catalog, CopyVersion, InMemoryCatalog, Limits, NewBlob, NewContent, WriteCondition};
use cairn_testkit::catalog_conformance::random::{Operation, agrees_with_the_reference, operations};
use cairn_testkit::catalog_conformance::{self, Subject, World, attributes, key};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::sim_environment::{SimClock, simulate};
use futures::FutureExt;
use futures::future::BoxFuture;
use proptest::prelude::*;

use crate::quota::{OBJECTS_MAX, concurrent_writes_respect_the_quota};

/// An in-memory catalog with a manual clock. It checks its row invariants when it is dropped.
pub struct InMemory {
    clock: Arc<SimClock>,
    pub catalog: Arc<InMemoryCatalog>,
}

impl InMemory {
    pub fn new(lag: usize) -> Self {
        let clock = Arc::new(SimClock::new());
        let catalog = Arc::new(InMemoryCatalog::in_memory_with_lag(Limits::default(), clock.clone(), lag));
        Self { clock, catalog }
    }
}

impl Subject for InMemory {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        async move { self.clock.jump_wall(i64::try_from(duration.as_millis().div_ceil(1000)).unwrap()) }.boxed()
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let snapshot = self.catalog.machine().snapshot().unwrap();
            assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn conforms() {
    catalog_conformance::run_all(&|| async { Box::new(InMemory::new(0)) as Box<dyn Subject> }.boxed()).await;
}

/// The latest sequenced rows are not yet in the store, as with a real log.
#[tokio::test(start_paused = true)]
async fn conforms_with_unapplied_rows() {
    for lag in [1, 7] {
        let make = move || async move { Box::new(InMemory::new(lag)) as Box<dyn Subject> }.boxed();
        catalog_conformance::run_all(&make).await;
    }
}

#[tokio::test(start_paused = true)]
async fn many_writers_at_once_get_exactly_the_quota() {
    let subject = InMemory::new(1);
    concurrent_writes_respect_the_quota(&World::new(&subject).await, OBJECTS_MAX).await;
}

/// A body with the maximum number of chunks and the longest locators fits in the commits that write, copy and delete it.
#[tokio::test(start_paused = true)]
async fn the_largest_body_fits_in_one_commit() {
    let subject = InMemory::new(0);
    let world = World::new(&subject).await;
    let limits = Limits::default();
    let body = |chunks: usize| {
        let whole = vec![1; limits.blob_chunks_max];
        let lengths = vec![whole; chunks / limits.blob_chunks_max];
        let rest = vec![1; chunks % limits.blob_chunks_max];
        let mut blobs: Vec<NewBlob> =
            lengths.iter().chain([&rest]).filter(|some| !some.is_empty()).map(|some| world.blob(some, &[0, 1, 2])).collect();
        for replica in blobs.iter_mut().flat_map(|blob| &mut blob.content.chunks).flat_map(|chunk| &mut chunk.replicas) {
            *replica = Some(catalog_conformance::replica(1, "a locator whose length is that of a real one"));
        }
        NewContent::Blobs(blobs)
    };
    let written = world.catalog.commits().put_version(world.put_request("a", 1, body(limits.content_chunks_max))).await.unwrap();
    let copy = CopyVersion {
        session: world.session,
        source: world.source("a", &written),
        bucket: world.bucket,
        key: key("b"),
        attributes: attributes(2),
        condition: WriteCondition::None,
    };
    world.catalog.commits().copy_version(copy).await.unwrap();
    world.delete("a", None).await.unwrap();
    world.delete("b", None).await.unwrap();
    let more = world.catalog.commits().put_version(world.put_request("c", 1, body(limits.content_chunks_max + 1))).await;
    catalog_conformance::expect_refused(more);
}

/// Copies of a completed upload share one reference to its parts, however those came to reference a blob.
#[test]
fn copies_of_a_completed_upload_refer_to_its_blobs_once() {
    let operations = [
        Operation::Put { key: 2, size: 3, condition: 0 },
        Operation::CreateUpload { key: 1 },
        Operation::CopyPart { upload: 0, number: 1, from: 2, version: 0, range: (0, 1) },
        Operation::Complete { upload: 0, parts: 2, condition: 0 },
        Operation::Copy { from: 1, version: 0, to: 2, condition: 0 },
    ];
    for length in 1..=operations.len() {
        simulate(async {
            let subject = InMemory::new(1);
            agrees_with_the_reference(&World::new(&subject).await, &operations[..length]).await;
        });
    }
}

/// R2: the marker has the key `a` and the ID of an older version of `a/b`, so it hides no version of `a`.
#[test]
fn a_version_marker_of_another_key_skips_no_version() {
    let operations = [
        Operation::Versioning(true),
        Operation::Put { key: 2, size: 0, condition: 0 },
        Operation::Put { key: 2, size: 0, condition: 0 },
        Operation::Put { key: 0, size: 0, condition: 0 },
        Operation::Copy { from: 0, version: 0, to: 0, condition: 0 },
        Operation::Put { key: 1, size: 3, condition: 0 },
        Operation::List { what: 1, prefix: 243, delimiter: 2, limit: 1, position: 102, number: 98 },
    ];
    simulate(async {
        let subject = InMemory::new(0);
        agrees_with_the_reference(&World::new(&subject).await, &operations).await;
    });
}

proptest! {
    #![proptest_config(cairn_testkit::seeds::cases(48))]

    #[test]
    fn random_operations_agree_with_the_reference(operations in operations(1..120), lag in 0_usize..4) {
        simulate(async {
            let subject = InMemory::new(lag);
            agrees_with_the_reference(&World::new(&subject).await, &operations).await;
        });
    }
}

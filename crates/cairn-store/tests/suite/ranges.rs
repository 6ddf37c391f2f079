//! Ranges of every kind of object, against a model.

use crate::common::{KIB, MIB, World, md5, read, sample};
use bytes::Bytes;
use cairn_store::api::{Author, CopyPart, Digests, ObjectStore};
use cairn_testkit::sim_environment::simulate;
use proptest::prelude::*;

/// How an object is created.
#[derive(Debug, Clone)]
enum Creation {
    Put(usize),
    /// A multipart upload with parts of these lengths.
    Parts(Vec<usize>),
    /// Parts that are copied from ranges of a single-part object, given as fractions.
    Copies(usize, Vec<(f64, f64)>),
    /// The same from a multipart object.
    CopiesOfParts(Vec<usize>, Vec<(f64, f64)>),
}

fn length() -> impl Strategy<Value = usize> {
    prop_oneof![0..3_usize, 16 * KIB - 2..16 * KIB + 3, 64 * KIB - 2..64 * KIB + 3, 0..3 * MIB, 8_388_094..8_388_099_usize]
}

fn cuts() -> impl Strategy<Value = Vec<(f64, f64)>> {
    prop::collection::vec((0.0..1.0, 0.0..1.0), 1..6)
}

fn creation() -> impl Strategy<Value = Creation> {
    prop_oneof![
        length().prop_map(Creation::Put),
        prop::collection::vec(prop_oneof![0..40 * KIB, 0..MIB], 1..40).prop_map(Creation::Parts),
        (length(), cuts()).prop_map(|(length, cuts)| Creation::Copies(length, cuts)),
        (prop::collection::vec(0..40 * KIB, 1..8), cuts()).prop_map(|(parts, cuts)| Creation::CopiesOfParts(parts, cuts)),
    ]
}

fn cut(length: usize, (one, other): (f64, f64)) -> std::ops::Range<usize> {
    #[allow(clippy::cast_precision_loss, clippy::cast_sign_loss, reason = "any offset will do")]
    let offset = |fraction: f64| (length as f64 * fraction) as usize;
    offset(one).min(offset(other))..offset(one).max(offset(other))
}

async fn make(world: &World, name: &str, creation: &Creation) -> Bytes {
    match creation {
        Creation::Put(length) => {
            let bytes = sample(*length, 1);
            world.put(name, &bytes).await.unwrap();
            bytes
        }
        Creation::Parts(lengths) => {
            let upload = world.begin(name).await;
            let mut all = Vec::new();
            let mut parts = Vec::new();
            for (number, length) in (1..).step_by(3).zip(lengths) {
                let bytes = sample(*length, u64::from(number));
                parts.push(world.part(&upload, number, &bytes).await.unwrap());
                all.extend_from_slice(&bytes);
            }
            world.complete(&upload, &parts).await.unwrap();
            all.into()
        }
        Creation::Copies(length, cuts) => {
            let source = Box::pin(make(world, "source", &Creation::Put(*length))).await;
            copy_cuts(world, name, &source, cuts).await
        }
        Creation::CopiesOfParts(lengths, cuts) => {
            let source = Box::pin(make(world, "source", &Creation::Parts(lengths.clone()))).await;
            copy_cuts(world, name, &source, cuts).await
        }
    }
}

async fn copy_cuts(world: &World, name: &str, bytes: &Bytes, cuts: &[(f64, f64)]) -> Bytes {
    let source = world.source("source").await.unwrap();
    let upload = world.begin(name).await;
    let mut all = Vec::new();
    let mut parts = Vec::new();
    for (part_number, fractions) in (1..).zip(cuts) {
        let range = cut(bytes.len(), *fractions);
        let digests = Digests { etag: md5(&bytes[range.clone()]), checksum: None };
        all.extend_from_slice(&bytes[range.clone()]);
        let range = range.start as u64..range.end as u64;
        let request = CopyPart { upload: upload.clone(), part_number, source: source.clone(), range, digests };
        parts.push(world.store.copy_part(Author::TEST, request).await.unwrap());
    }
    world.complete(&upload, &parts).await.unwrap();
    // The data outlives its source while a copy references it (B5).
    world.delete("source", None).await;
    all.into()
}

proptest! {
    #![proptest_config(cairn_testkit::seeds::cases(48))]

    #[test]
    fn ranges_match_the_model(creation in creation(), cuts in prop::collection::vec((0.0..1.0, 0.0..1.0), 1..12)) {
        simulate(async {
            let world = World::new().await;
            let model = make(&world, "key", &creation).await;
            assert!(world.get("key").await.unwrap() == model);
            for fractions in cuts {
                let range = cut(model.len(), fractions);
                let content = world.open("key").await.unwrap().content;
                let back = read(content, range.start as u64..range.end as u64).await.unwrap();
                assert!(back == model[range.clone()], "{range:?} of {}", model.len());
            }
            // A range past the end fails without a panic.
            let length = model.len() as u64;
            if let content @ cairn_store::api::ObjectContent::Chunks(_) = world.open("key").await.unwrap().content {
                assert!(read(content, length..length + 1).await.is_err());
            }
        });
    }
}

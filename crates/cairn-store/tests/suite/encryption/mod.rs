//! Encrypted objects: round trips, what is stored, and what happens when it is altered.

mod keys;

use std::collections::BTreeSet;
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_catalog::state::tables;
use cairn_catalog::{Catalog, ListRows};
use cairn_store::api::{
    Author, BodyFailed, Digests, FoundUploadPart, ObjectBody, ObjectBodyExt, ObjectContent, ObjectStore, StoreError, StoreResult,
    UploadName, UploadPart,
};
use cairn_store::encryption::{
    BodyEncryption, CustomerKey, DataKey, EncryptionMode, KeyRefusal, NewKey, ObjectEncryptionRecord, WrappingKey, record_of,
};
use cairn_testkit::catalog_invariants::violations;
use cairn_types::codec::{Field, Record};
use cairn_types::records::{ENCRYPTED_FRAME_DATA_LENGTH as FRAME, KindChange};
use cairn_types::{Checksum, ChecksumAlgorithm, ObjectMetadata, StoreFormat};

use crate::common::{Body, KIB, MIB, World, key, md5, read, sample};

const STORED_FRAME: usize = 64 * KIB;

fn customer_key(byte: u8) -> CustomerKey {
    CustomerKey::new(&[byte; 32]).unwrap()
}

impl World {
    async fn finalized() -> Self {
        let world = Self::new().await;
        world.store.raise_format(StoreFormat::CURRENT).await.unwrap();
        world
    }

    async fn begin_encrypted(&self, name: &str) -> UploadName {
        let mut metadata = ObjectMetadata::default();
        self.new_key(EncryptionMode::Store).await.unwrap().attach(&mut metadata);
        self.begin_with(name, metadata, Vec::new()).await
    }

    async fn encrypt_part(&self, upload: &UploadName, part_number: u32, bytes: &Bytes) -> Ciphertext {
        let found = self.store.upload(upload.clone()).await.unwrap();
        let key = DataKey::open(record_of(&found.attributes.metadata).unwrap().unwrap(), WrappingKey::Managed(&*self.store))
            .await
            .unwrap();
        Ciphertext::of(&mut key.encrypt_part(&mut Body::new(bytes), part_number).unwrap()).await
    }

    async fn store_part(&self, upload: &UploadName, part_number: u32, mut part: Ciphertext) -> FoundUploadPart {
        self.store.upload_part(Author::TEST, UploadPart { upload: upload.clone(), part_number }, &mut part).await.unwrap()
    }
}

/// An encrypted body that a test can alter before it is stored, as someone who can write to the zones could afterwards.
#[derive(Clone)]
struct Ciphertext {
    bytes: Vec<u8>,
    encryption: BodyEncryption,
    digests: Digests,
}

impl Ciphertext {
    async fn of(body: &mut dyn ObjectBody) -> Self {
        let mut bytes = Vec::new();
        while let Some(piece) = body.next().await {
            bytes.extend_from_slice(&piece.unwrap());
        }
        Self { bytes, digests: body.finish().await.unwrap(), encryption: body.encryption().unwrap() }
    }
}

impl ObjectBody for Ciphertext {
    fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        Poll::Ready(Some(std::mem::take(&mut self.bytes)).filter(|bytes| !bytes.is_empty()).map(|bytes| Ok(bytes.into())))
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        Poll::Ready(Ok(self.digests.clone()))
    }

    fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn encryption(&self) -> Option<BodyEncryption> {
        Some(self.encryption)
    }
}

async fn rows(catalog: &Catalog) -> Vec<Bytes> {
    let mut values = Vec::new();
    for spec in tables::ALL.iter().filter(|spec| spec.migration == tables::Migration::Copied) {
        let page = catalog.rows(ListRows { table: spec.table, after: None, limit: 1000 }).await.unwrap();
        values.extend(page.rows.into_iter().map(|(_, value)| value));
    }
    values
}

fn is_corrupt<T>(result: &StoreResult<T>) -> bool {
    matches!(result, Err(StoreError::Corrupt(_)))
}

#[tokio::test(start_paused = true)]
async fn every_size_and_range_reads_back_and_counts_its_plaintext() {
    let world = World::finalized().await;
    let lengths = [0, 1, 16 * KIB - 16, 16 * KIB - 15, 16 * KIB, FRAME - 1, FRAME, FRAME + 1, 2 * FRAME, 9 * MIB];
    for length in lengths {
        let name = length.to_string();
        let bytes = sample(length, 3);
        for body in [Body::new(&bytes), Body::new(&bytes).pieces(7001).at_most(length as u64 + 100_000)] {
            let written = world.put_encrypted(&name, EncryptionMode::Store, body).await.unwrap();
            assert_eq!(written.etag, md5(&bytes));
            assert!(world.get_encrypted(&name).await.unwrap() == bytes, "{length}");
        }
        let edges = [0, 1, FRAME - 1, FRAME, FRAME + 1, 2 * FRAME, length.saturating_sub(1), length];
        for start in edges.into_iter().filter(|start| *start <= length) {
            for end in [start, start + 1, start + FRAME, start + 3 * FRAME].map(|end| end.min(length)) {
                let range = world.decrypt(&world.store, &name, Some(start as u64..end as u64)).await.unwrap();
                assert!(range == bytes.slice(start..end), "{start}..{end} of {length}");
            }
        }
    }
    assert_eq!(world.store.usage(world.bucket.id).await.unwrap().object_bytes, lengths.iter().sum::<usize>() as u64);
    assert_eq!(violations(world.catalog.machine().snapshot().unwrap().as_ref()), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn parts_with_gaps_and_uneven_sizes_read_back() {
    let world = World::finalized().await;
    let upload = world.begin_encrypted("parts").await;
    let mut parts = Vec::new();
    let mut whole = Vec::new();
    // More parts than one page of the manifest.
    for (index, length) in (0..).zip([FRAME + 5, 0, 7, 2 * FRAME, 20_000].repeat(4)) {
        let number = 3 * index + 1;
        let bytes = sample(length, index.into());
        parts.push(world.store_part(&upload, number, world.encrypt_part(&upload, number, &bytes).await).await);
        whole.extend_from_slice(&bytes);
    }
    world.complete(&upload, &parts).await.unwrap();
    assert!(world.get_encrypted("parts").await.unwrap() == whole);
    for range in [FRAME..FRAME + 20, FRAME + 5..FRAME + 6, 3 * FRAME..whole.len() - 1] {
        let found = world.decrypt(&world.store, "parts", Some(range.start as u64..range.end as u64)).await.unwrap();
        assert!(found == whole[range]);
    }
    assert_eq!(violations(world.catalog.machine().snapshot().unwrap().as_ref()), Vec::<String>::new());
}

// C1
#[tokio::test(start_paused = true)]
async fn the_catalog_holds_no_plaintext_digest_or_customer_key() {
    let world = World::finalized().await;
    let bytes = sample(4 * KIB, 1);
    let new_key = NewKey::generate(EncryptionMode::Customer, WrappingKey::Customer(&customer_key(0x5c))).await.unwrap();
    let mut request = world.put_request("secret");
    new_key.attach(&mut request.metadata);
    let record = record_of(&request.metadata).unwrap().unwrap().clone();
    world.store.put_object(Author::TEST, request, &mut new_key.encrypt(&mut Body::new(&bytes)).unwrap()).await.unwrap();
    world.put("control", &sample(4 * KIB, 2)).await.unwrap();
    let rows = rows(&*world.catalog).await;
    let is_stored = |needle: &[u8]| rows.iter().any(|row| row.windows(needle.len()).any(|window| window == needle));
    assert!(is_stored(&sample(32, 2)) && is_stored(&md5(&sample(4 * KIB, 2)).digest));
    assert!(!is_stored(&bytes[..32]) && !is_stored(&md5(&bytes).digest) && !is_stored(&[0x5c; 32]));

    // C6
    let wrong = DataKey::open(&record, WrappingKey::Customer(&customer_key(0x5d))).await;
    assert_eq!(wrong.unwrap_err(), StoreError::Key(KeyRefusal::WrongCustomerKey));
    assert!(DataKey::open(&record, WrappingKey::Managed(&*world.store)).await.is_err());
    assert!(world.get("secret").await.is_err(), "ciphertext is not data");
}

// C2
#[tokio::test(start_paused = true)]
async fn the_same_data_never_gets_the_same_keystream() {
    let world = World::finalized().await;
    let zeros = Bytes::from(vec![0; 2 * FRAME]);
    let upload = world.begin_encrypted("parts").await;
    let mut bodies = Vec::new();
    for number in [1, 1, 2] {
        bodies.push(world.encrypt_part(&upload, number, &zeros).await);
        let new_key = world.new_key(EncryptionMode::Store).await.unwrap();
        bodies.push(Ciphertext::of(&mut new_key.encrypt(&mut Body::new(&zeros)).unwrap()).await);
    }
    let starts: BTreeSet<&[u8]> =
        bodies.iter().flat_map(|body| body.bytes.chunks(STORED_FRAME)).map(|frame| &frame[..16]).collect();
    assert_eq!(starts.len(), 12);
}

// C3
#[tokio::test(start_paused = true)]
async fn altered_swapped_and_truncated_frames_are_detected() {
    type Change = fn(&mut Ciphertext);
    let world = World::finalized().await;
    let changes: [(&str, usize, Change); 6] = [
        ("inline data", 100, |body| body.bytes[50] ^= 1),
        ("empty body", 0, |body| body.bytes[0] ^= 1),
        ("data", 3 * FRAME, |body| body.bytes[STORED_FRAME + 9] ^= 1),
        ("tag", 3 * FRAME, |body| body.bytes[3 * STORED_FRAME - 1] ^= 1),
        ("order", 3 * FRAME, |body| body.bytes[..2 * STORED_FRAME].rotate_left(STORED_FRAME)),
        ("end", 3 * FRAME, |body| {
            body.bytes.truncate(2 * STORED_FRAME);
            body.encryption.length = 2 * FRAME as u64;
        }),
    ];
    for (name, length, change) in changes {
        let new_key = world.new_key(EncryptionMode::Store).await.unwrap();
        let mut request = world.put_request(name);
        new_key.attach(&mut request.metadata);
        let mut body = Ciphertext::of(&mut new_key.encrypt(&mut Body::new(&sample(length, 1))).unwrap()).await;
        world.store.put_object(Author::TEST, request.clone(), &mut body.clone()).await.unwrap();
        assert!(world.get_encrypted(name).await.is_ok(), "{name}");
        change(&mut body);
        world.store.put_object(Author::TEST, request, &mut body).await.unwrap();
        assert!(is_corrupt(&world.get_encrypted(name).await), "{name}");
    }
}

// C3
#[tokio::test(start_paused = true)]
async fn a_part_of_another_number_upload_or_attempt_is_detected() {
    let world = World::finalized().await;
    let bytes = sample(FRAME + 1, 1);
    for case in ["number", "upload", "attempt"] {
        let upload = world.begin_encrypted(case).await;
        let own = world.encrypt_part(&upload, 1, &bytes).await;
        let substitute = match case {
            "number" => world.encrypt_part(&upload, 2, &bytes).await,
            "upload" => world.encrypt_part(&world.begin_encrypted(case).await, 1, &bytes).await,
            _ => Ciphertext { encryption: own.encryption, ..world.encrypt_part(&upload, 1, &bytes).await },
        };
        let part = world.store_part(&upload, 1, substitute).await;
        world.complete(&upload, &[part]).await.unwrap();
        assert!(is_corrupt(&world.get_encrypted(case).await), "{case}");
    }
}

// C3
#[tokio::test(start_paused = true)]
async fn ciphertext_is_never_returned_or_shared_as_plaintext() {
    use cairn_store::api::{ChangeVersion, VersionChange};
    let world = World::finalized().await;
    let upload = world.begin_encrypted("parts").await;
    assert!(world.part(&upload, 1, &sample(10, 1)).await.is_err(), "a plaintext part in an encrypted upload");
    let part = world.encrypt_part(&upload, 1, &sample(FRAME, 1)).await;
    assert!(world.store.put_object(Author::TEST, world.put_request("bare"), &mut part.clone()).await.is_err(), "no attribute");
    let part = world.store_part(&upload, 1, part).await;
    world.complete(&upload, &[part]).await.unwrap();
    for (name, length) in [("inline", 10), ("chunks", MIB)] {
        world.put_encrypted(name, EncryptionMode::Store, Body::new(&sample(length, 1))).await.unwrap();
    }
    for name in ["inline", "chunks", "parts"] {
        assert!(world.copy(world.source(name).await.unwrap(), "copy").await.is_err(), "{name}");
        let change = VersionChange::Attribute(KindChange::delete::<ObjectEncryptionRecord>());
        let request = ChangeVersion { expected: None, bucket: world.bucket.id, key: key(name), version_id: None, change };
        world.store.change_object(Author::TEST, request).await.unwrap();
        assert!(is_corrupt(&world.get(name).await), "{name}");
    }
}

/// Invariant 8. The values were computed from the format's description with Python's `cryptography` package.
#[tokio::test(start_paused = true)]
async fn the_stored_format_does_not_change() {
    let bytes = |text: &str| -> Bytes {
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    };
    let attribute = concat!(
        "010300000000000000003c0909090909090909090909092e5b1891449e942b9d36142490",
        "d0424a3d2c88852bb39fd399137e99702ba5c7a43931ec9ea294e6007f7d419f9c81f3"
    );
    let record = ObjectEncryptionRecord::decode(&bytes(attribute)).unwrap();
    let customer = customer_key(7);
    let open = async || DataKey::open(&record, WrappingKey::Customer(&customer)).await.unwrap();

    let sealed = Checksum::read(&mut bytes("809eb9823d815f1c51b7dffea6da5e694a01009a40b3b0")).unwrap();
    let checksum = Checksum::full_object(ChecksumAlgorithm::Crc32, &[1, 2, 3, 4]).unwrap();
    assert_eq!(open().await.open_checksum(sealed), Ok(checksum));
    assert_eq!(open().await.seal_checksum(checksum), Ok(sealed));
    assert!(is_corrupt(&open().await.open_checksum(sealed.with_value(&[0; 4], sealed.seal().copied()).unwrap())));

    let mut part = Ciphertext::of(&mut open().await.encrypt_part(&mut Body::new(&"frozen".into()), 3).unwrap()).await;
    assert_eq!(part.digests.etag.to_string(), "e560dff360292da3f7267f973b52766f");
    part.bytes = bytes("3e4039a76bc992a3de725ba706927f5a5c0ecd7acfff").into();
    part.encryption.salt = [5; 16];
    let world = World::finalized().await;
    let mut metadata = ObjectMetadata::default();
    metadata.attributes.apply(KindChange::put(&record));
    let upload = world.begin_with("frozen", metadata, Vec::new()).await;
    let part = world.store_part(&upload, 3, part).await;
    world.complete(&upload, &[part]).await.unwrap();
    let ObjectContent::Encrypted(content) = world.open("frozen").await.unwrap().content else { panic!("not encrypted") };
    assert_eq!(read(content.decrypt(open().await).unwrap(), 0..6).await.unwrap(), "frozen");
}

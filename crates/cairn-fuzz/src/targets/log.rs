//! The catalog log's batches, frames and file headers.

use bytes::Bytes;
use cairn_catalog::embedded::log::batch::{
    Batch, FILE_HEADER_LENGTH, FRAME_ALIGNMENT, FRAME_HEADER_LENGTH, FileHeader, FrameHeader, Marks, Position, ZoneMark,
    frame_length,
};
use cairn_types::{StoreId, crc};
use xxhash_rust::xxh3::xxh3_128;

use crate::reader::{Reader, with_bit_flipped};
use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "log", parts: PARTS, cost: 1 };

const PARTS: &[Part] = &[
    Part { name: "log_batch", run: batch, seeds: batch_seeds, memory: Memory::PerByte(64) },
    Part { name: "log_frame", run: frame, seeds: frame_seeds, memory: Memory::PerByte(64) },
    Part { name: "log_file_header", run: file_header, seeds: file_header_seeds, memory: Memory::PerByte(64) },
];

fn marks(reader: &mut Reader<'_>) -> Marks {
    Marks::default().map(|_| ZoneMark { incarnation: reader.u64(), log_index: reader.u64(), segment_position: reader.u64() })
}

/// Builds a batch whose fields come from the input.
fn made(reader: &mut Reader<'_>, payload: &[u8]) -> Batch {
    let previous = Position { index: reader.u64() >> 1, epoch: reader.u64(), checksum: reader.u128() };
    Batch::new(StoreId(reader.u128()), previous, reader.u64(), reader.u64(), marks(reader), payload)
}

/// Uses the input as a batch, as a batch with a valid checksum, and as the fields of a batch with a flipped bit.
fn batch(input: &[u8]) {
    assert!(Batch::decode(&Bytes::copy_from_slice(input)).is_err() || input.len() >= 148);
    let checksum = xxh3_128(input);
    let with_checksum = Bytes::from([input, &checksum.to_le_bytes()].concat());
    if let Ok(batch) = Batch::decode(&with_checksum) {
        assert_eq!((batch.encoded(), batch.position.checksum), (&with_checksum, checksum));
        if let Some(before) = batch.position.index.checked_sub(1) {
            let previous = Position { index: before, epoch: 0, checksum: batch.previous };
            let again = Batch::new(batch.store, previous, batch.position.epoch, batch.time_ms, batch.marks, &batch.payload());
            assert_eq!(again, batch, "a batch has two encodings");
        }
    }
    let mut reader = Reader::new(input);
    let position = reader.u32();
    let batch = made(&mut reader, input);
    assert_eq!(batch.payload(), input);
    assert_eq!(Batch::decode(batch.encoded()).as_ref(), Ok(&batch));
    let flipped = with_bit_flipped(batch.encoded(), position);
    assert!(Batch::decode(&Bytes::from(flipped)).is_err(), "a flipped bit was not detected");
    let cut = batch.encoded().slice(..position as usize % batch.encoded().len());
    assert!(Batch::decode(&cut).is_err(), "a truncated batch was accepted");
}

fn batch_seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = [&b""[..], b"payload"]
        .map(|payload| Batch::new(StoreId(1), Position::default(), 1, 2, Marks::default(), payload))
        .iter()
        .map(|batch| batch.encoded()[..batch.encoded().len() - 16].to_vec())
        .collect();
    seeds.push(vec![7; 200]);
    seeds
}

/// Reads a nonce. Uses the rest as a frame header, as one with a valid checksum, and as the fields of a frame with a flipped bit.
fn frame(input: &[u8]) {
    let mut reader = Reader::new(input);
    let nonce = reader.u64();
    let position = reader.u32();
    let mut bytes: [u8; FRAME_HEADER_LENGTH] = reader.array();
    let _ = FrameHeader::decode(&bytes, nonce);
    let (fields, checksum) = bytes.split_at_mut(FRAME_HEADER_LENGTH - 4);
    checksum.copy_from_slice(&crc::append(crc::of(&nonce.to_le_bytes()), fields).to_le_bytes());
    if let Some(header) = FrameHeader::decode(&bytes, nonce) {
        assert!(frame_length(header.batch_length as usize).is_multiple_of(FRAME_ALIGNMENT));
        assert_eq!(FrameHeader::decode(&bytes, nonce.wrapping_add(1)), None, "another file's frame was accepted");
    }

    let batch = made(&mut reader, b"payload");
    let file = FileHeader { nonce, generation: reader.u64(), ..sample_file_header() };
    let synced_index = reader.u64();
    let frame = batch.frame(&file, synced_index).concat();
    assert_eq!(frame.len() as u64, batch.frame_length());
    let header = FrameHeader { generation: file.generation, synced_index, batch_length: batch.encoded().len() as u32 };
    assert_eq!(FrameHeader::decode(&frame, nonce), Some(header));
    let flipped = with_bit_flipped(&frame[..FRAME_HEADER_LENGTH], position);
    assert_eq!(FrameHeader::decode(&flipped, nonce), None, "a flipped bit was not detected");
}

fn frame_seeds() -> Vec<Vec<u8>> {
    let batch = Batch::new(StoreId(1), Position::default(), 1, 2, Marks::default(), b"payload");
    let frame = batch.frame(&sample_file_header(), 9).concat();
    vec![[&sample_file_header().nonce.to_le_bytes()[..], &[0; 4], &frame].concat()]
}

fn sample_file_header() -> FileHeader {
    FileHeader {
        store: StoreId(1),
        incarnation: 1,
        generation: 2,
        nonce: 3,
        base: Position::default(),
        base_time_ms: 4,
        cut_epoch: 5,
        base_marks: Marks::default(),
    }
}

/// The used length of a file header, without its checksum.
const FILE_HEADER_USED: usize = 172;

/// Uses the input as a file header, as one with a valid checksum, and as the fields of one with a flipped bit.
fn file_header(input: &[u8]) {
    let _ = FileHeader::decode(input);
    if let Some((used, rest)) = input.split_at_checked(FILE_HEADER_USED) {
        let with_checksum = [used, &crc::of(used).to_le_bytes(), rest].concat();
        if let Some(header) = FileHeader::decode(&with_checksum) {
            assert_eq!(header.encode()[..FILE_HEADER_USED], *used, "a file's header has two encodings");
        }
    }
    let mut reader = Reader::new(input);
    let position = reader.u32();
    let header = FileHeader {
        store: StoreId(reader.u128()),
        incarnation: reader.u64(),
        generation: reader.u64(),
        nonce: reader.u64(),
        base: Position { index: reader.u64(), epoch: reader.u64(), checksum: reader.u128() },
        base_time_ms: reader.u64(),
        cut_epoch: reader.u64(),
        base_marks: marks(&mut reader),
    };
    let encoded = header.encode();
    assert_eq!((FileHeader::decode(&encoded), encoded.len() as u64), (Some(header), FILE_HEADER_LENGTH));
    let flipped = with_bit_flipped(&encoded[..FILE_HEADER_USED + 4], position);
    assert_eq!(FileHeader::decode(&flipped), None, "a flipped bit was not detected");
}

fn file_header_seeds() -> Vec<Vec<u8>> {
    vec![sample_file_header().encode()[..FILE_HEADER_USED].to_vec()]
}

//! Finds out from the bytes on the disks which chunks still exist. It has its own parser, and recognizes a frame only by
//! comparing it with what a client wrote. It uses no catalog, locator, chunk ID or index.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cairn_erasure::{DATA_SHARDS, SHARDS};
use cairn_testkit::sim_disk::SimDisk;
use cairn_types::crc;

use super::objects::{COPY, Objects};
use crate::settings::path;

const BLOCK_BYTES: usize = 4096;
pub const RECORD_HEADER_BYTES: usize = 128;
const TAG_BYTES: usize = 4;
const FRAME_DATA_BYTES: usize = 64 << 10;
pub const FRAME_BYTES: usize = FRAME_DATA_BYTES + TAG_BYTES;
const LIVE: u64 = 0x5ac3_96f0_0f69_3ca5;
const IN_USE: u8 = 2;

/// An object's number, and the position of a chunk in it.
pub type Chunk = (usize, usize);

/// A record that is not deleted, and whose checksum matches or that has an intact frame.
pub struct Record {
    pub zone: usize,
    pub file: PathBuf,
    pub offset: usize,
    pub sequence: u64,
    pub id: Vec<u8>,
    /// Whether its segment has an index. Cairn then opens the segment without reading its records.
    pub is_sealed: bool,
    /// Whether it is outside `retired-*` and `diverged-*`.
    pub is_current: bool,
    /// Its chunk and its index among the chunk's pieces. `None` for the data of a deleted object or of another history.
    pub holds: Option<(Chunk, usize)>,
    /// Whether each of its frames is intact.
    pub frames: Vec<bool>,
}

impl Record {
    fn is_intact(&self) -> bool {
        !self.frames.contains(&false)
    }
}

/// What the disks held at one moment.
pub struct DiskScan {
    pub records: Vec<Record>,
    /// Each chunk once. One that objects share is named after the first of them.
    pub chunks: Vec<Chunk>,
    /// Each object's number with each chunk that it needs.
    needs: Vec<(usize, Chunk)>,
    /// Each inline body with each zone that has an intact copy of it.
    pub rows: Vec<(Chunk, usize)>,
}

fn number(bytes: &[u8], at: usize, length: usize) -> u64 {
    bytes[at..at + length].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The offset, the header and the payload of each live record.
fn records(file: &[u8]) -> impl Iterator<Item = (usize, &[u8], &[u8])> {
    let is_in_use = file.len() > BLOCK_BYTES && file.starts_with(b"CAIRNSEG") && file[12] == IN_USE;
    (BLOCK_BYTES..if is_in_use { file.len() } else { 0 }).step_by(BLOCK_BYTES).filter_map(|offset| {
        let (header, rest) = file[offset..].split_at_checked(RECORD_HEADER_BYTES)?;
        // The nonce excludes what an earlier use of the file left behind.
        let is_live = header.starts_with(b"CAIRNREC") && number(header, 8, 8) == LIVE && header[32..40] == file[48..56];
        if !is_live {
            return None;
        }
        let payload = rest.get(..usize::try_from(number(header, 84, 4)).ok()?)?;
        Some((offset, header, payload))
    })
}

impl DiskScan {
    pub fn of(disk: &SimDisk, objects: &Objects) -> Self {
        let mut scan = Self { records: Vec::new(), chunks: Vec::new(), needs: Vec::new(), rows: Vec::new() };
        // A copy and its first shard start with the same frame, so the key also has the length of the whole piece.
        let mut written = BTreeMap::<(usize, &[u8]), (Chunk, usize)>::new();
        for (number, object) in objects {
            for (position, pieces) in object.chunks.iter().enumerate() {
                let shared = written.get(&(pieces[COPY].len(), &pieces[COPY][..])).map(|(chunk, _)| *chunk);
                let chunk = shared.unwrap_or((*number, position));
                scan.needs.push((*number, chunk));
                scan.chunks.extend(shared.is_none().then_some(chunk));
                for (index, piece) in pieces.iter().enumerate() {
                    written.extend(piece.chunks(FRAME_DATA_BYTES).map(|frame| ((piece.len(), frame), (chunk, index))));
                }
            }
        }
        for zone in 0..3 {
            for (name, file) in disk.backup(&path(zone)) {
                let is_sealed = file.len() >= 512 && file[file.len() - 512..].starts_with(b"CAIRNIDX");
                for (offset, header, payload) in records(&file) {
                    let data = payload.chunks(FRAME_BYTES).map(|frame| &frame[..frame.len().saturating_sub(TAG_BYTES)]);
                    let length: usize = data.clone().map(<[u8]>::len).sum();
                    let found: Vec<_> = data.map(|data| written.get(&(length, data)).copied()).collect();
                    let holds = found.iter().find_map(|holds| *holds);
                    if holds.is_none() && u64::from(crc::of(payload)) != number(header, 88, 4) {
                        continue;
                    }
                    scan.records.push(Record {
                        zone,
                        file: path(zone).join(&name),
                        offset,
                        sequence: number(header, 40, 8),
                        id: header[64..84].to_vec(),
                        is_sealed,
                        is_current: name.starts_with(Path::new("segments")),
                        holds,
                        frames: found.iter().map(|frame| *frame == holds).collect(),
                    });
                }
            }
        }
        scan
    }

    /// The zone and the piece of each record or row of a chunk.
    fn pieces(&self, chunk: Chunk, is_counted: impl Fn(&Record) -> bool) -> BTreeSet<(usize, usize)> {
        let piece = |record: &Record| record.holds.filter(|holds| holds.0 == chunk).map(|(_, piece)| (record.zone, piece));
        let rows = self.rows.iter().filter(|row| row.0 == chunk).map(|(_, zone)| (*zone, COPY));
        self.records.iter().filter(|record| is_counted(record)).filter_map(piece).chain(rows).collect()
    }

    /// The numbers of intact copies and shards, wherever they are.
    pub fn counts(&self, chunk: Chunk) -> (usize, usize) {
        count(&self.pieces(chunk, Record::is_intact))
    }

    /// How many more copies or shards the chunk can lose. `None` if it is lost.
    pub fn margin(&self, chunk: Chunk) -> Option<usize> {
        let (copies, shards) = self.counts(chunk);
        copies.checked_sub(1).max(shards.checked_sub(DATA_SHARDS)).or_else(|| self.has_every_frame(chunk).then_some(0))
    }

    /// Whether damaged copies, or damaged shards, together have the whole chunk.
    fn has_every_frame(&self, chunk: Chunk) -> bool {
        let frames = self.records.iter().map(|record| record.frames.len()).max().unwrap_or(1);
        let at = |frame: usize| count(&self.pieces(chunk, |record| record.frames.get(frame) != Some(&false)));
        (0..frames).all(|frame| at(frame).0 > 0) || (0..frames).all(|frame| at(frame).1 >= DATA_SHARDS)
    }

    pub fn lost(&self) -> Vec<Chunk> {
        self.chunks.iter().copied().filter(|chunk| self.margin(*chunk).is_none()).collect()
    }

    pub fn lost_objects(&self) -> BTreeSet<usize> {
        let lost = self.lost();
        self.needs.iter().filter(|(_, chunk)| lost.contains(chunk)).map(|(number, _)| *number).collect()
    }

    /// The chunks that have neither three current copies nor nine current shards. A `silent` piece counts as present.
    pub fn incomplete(&self, silent: &BTreeSet<(Chunk, usize, usize)>) -> Vec<Chunk> {
        let is_incomplete = |chunk: &Chunk| {
            let mut pieces = self.pieces(*chunk, |record| record.is_current && record.is_intact());
            pieces.extend(silent.iter().filter(|silent| silent.0 == *chunk).map(|(_, zone, piece)| (*zone, *piece)));
            let (copies, shards) = count(&pieces);
            copies < 3 && shards < SHARDS
        };
        self.chunks.iter().copied().filter(is_incomplete).collect()
    }

    /// Where a chunk's pieces are, for a failure's message.
    pub fn describe(&self, chunk: Chunk) -> String {
        let place = |record: &Record| {
            let (_, piece) = record.holds.filter(|holds| holds.0 == chunk)?;
            let what = if piece == COPY { "a copy".to_owned() } else { format!("shard {piece}") };
            Some(format!("{what}{} in {}", if record.is_intact() { "" } else { " with a bad frame" }, record.file.display()))
        };
        let rows = self.rows.iter().filter(|row| row.0 == chunk).map(|(_, zone)| format!("a row in zone {zone}"));
        format!("chunk {chunk:?} has {:?}", self.records.iter().filter_map(place).chain(rows).collect::<Vec<_>>())
    }
}

fn count(pieces: &BTreeSet<(usize, usize)>) -> (usize, usize) {
    let copies = pieces.iter().filter(|(_, piece)| *piece == COPY).count();
    (copies, pieces.len() - copies)
}

/// The files in the zones' subdirectories whose names start with `prefix`.
pub fn files_aside(disk: &SimDisk, zone: usize, prefix: &str) -> BTreeSet<PathBuf> {
    let prefix = format!("{}/{prefix}", path(zone).display());
    let files = disk.files(&path(zone)).into_iter().map(|(file, _)| file);
    files.filter(|file| file.to_string_lossy().starts_with(&prefix)).collect()
}

//! Opens a zone's log after its files were edited.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cairn_catalog::embedded::log::batch::{Batch, FILE_HEADER_LENGTH, FRAME_ALIGNMENT, FRAME_HEADER_LENGTH, Marks, Position};
use cairn_catalog::embedded::log::zone_log::{Base, LogSettings, OpenError, ZoneLog};
use cairn_disk::Disk;
use cairn_disk::zone_directory::{Inspection, ZoneDirectory, inspect};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_identity::identity;
use cairn_types::{StoreId, crc};
use xxhash_rust::xxh3::xxh3_128;

use crate::edits::{EditMaterial, Edited, Files, edit};
use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "log_directory", parts: PARTS, cost: 15 };

const PARTS: &[Part] = &[
    Part { name: "damaged", run: damaged, seeds: damaged_seeds, memory: Memory::AtMost(64 << 20) },
    Part { name: "forged", run: forged, seeds: forged_seeds, memory: Memory::AtMost(64 << 20) },
];

const STORE: StoreId = StoreId(77);
const ZONE: &str = "/data/geneva";

/// Each simulated process has its own nonce seed.
fn settings(process: u64) -> LogSettings {
    LogSettings { file_bytes: 16 << 10, spare_files: 1, nonce_seed: process }
}

/// Valid and invalid log file names, and the names in the zone directory.
const NAMES: &[&str] = &[
    "log-0/0000000000000009.log",
    "log-0/ffffffffffffffff.log",
    "log-0/fffffffffffffffe.log",
    "log-0/000000000000000A.log",
    "log-0/+000000000000001.log",
    "log-0/0000000000000001.log.new",
    "log-0/spare-0",
    "log-0/spare-18446744073709551615",
    "log-0/spare-+1",
    "log-0/spare-x",
    "identity",
    "identity.new",
    "lock",
    "segments/segment-00000000",
    "lost+found/x",
];
const HANG_TIMEOUT: Duration = Duration::from_secs(600);

struct Pristine {
    files: Files,
    earlier: Files,
    /// All batches, starting at 1.
    batches: Vec<Arc<Batch>>,
    /// The newest file, the offset of its last frame, and the synced index recorded in that frame.
    last_file: PathBuf,
    last_frame: usize,
    last_synced_index: u64,
    /// The highest trimmed index.
    trimmed: u64,
}

static PRISTINE: LazyLock<Pristine> = LazyLock::new(|| simulate(make()));

async fn make() -> Pristine {
    let disk = SimDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    disk.restore(Path::new("/data"), &Files::new());
    let directory =
        ZoneDirectory::create(shared, Path::new(ZONE), identity(STORE, 0)).await.unwrap_or_else(|error| panic!("{error}"));
    let path = directory.log_path();
    let log = ZoneLog::create(Arc::new(directory), path, settings(1), Base::default(), 0).await;
    let mut log = log.unwrap_or_else(|error| panic!("{error}"));
    let mut batches = Vec::new();
    let mut earlier = Files::new();
    for number in 1..=22_u64 {
        let payload: Vec<u8> = (0..number * 137 % 3000).map(|at| (at * 7 + number) as u8 | 1).collect();
        let previous = log.last();
        let batch = Arc::new(Batch::new(STORE, previous, 1 + number / 9, number * 10, Marks::default(), &payload));
        log.append(std::slice::from_ref(&batch)).await.unwrap_or_else(|error| panic!("{error}"));
        batches.push(batch);
        // The last batch is synced too, but no frame records that yet.
        log.sync().await.unwrap_or_else(|error| panic!("{error}"));
        if number == 10 {
            log.trim(6).await.unwrap_or_else(|error| panic!("{error}"));
        }
        if number == 17 {
            earlier = disk.backup(Path::new(ZONE));
        }
    }
    let trimmed = log.base_index();
    let files = disk.backup(Path::new(ZONE));
    let last_file = files.keys().rfind(|name| is_log(name)).cloned().unwrap_or_default();
    let content = files.get(&last_file).cloned().unwrap_or_default();
    let batch = batches.last().map_or_default(|batch| batch.encoded().clone());
    let last_frame = content.windows(batch.len()).position(|window| *window == batch[..]);
    let last_frame = last_frame.unwrap_or_else(|| panic!("the last batch is in the newest file")) - FRAME_HEADER_LENGTH;
    Pristine { files, earlier, last_synced_index: batches.len() as u64 - 1, batches, last_file, last_frame, trimmed }
}

fn is_log(name: &Path) -> bool {
    name.extension().is_some_and(|extension| extension == "log")
}

/// After any loss, bit flip, torn write or move, opening either fails with a reason or yields the original batches without gaps,
/// up to at least the synced index of an intact frame (L5).
fn damaged(input: &[u8]) {
    let source = EditMaterial { pristine: &PRISTINE.files, earlier: &PRISTINE.earlier, names: NAMES, reseal: None };
    let edited = edit(&source, input);
    simulate(async {
        let disk = disk_of(&edited);
        let Some(mut log) = open(&disk, &edited, 2).await else { return };
        let last = check(&log).await;
        let start = PRISTINE.last_frame;
        // If the newest file's header and the last frame's header are intact, they prove that all earlier batches were synced.
        let is_newest = !NAMES.iter().any(|name| is_log(Path::new(name)) && edited.files.contains_key(Path::new(name)));
        let headers_intact = is_newest
            && !edited.is_modified(&PRISTINE.last_file, &(0..FILE_HEADER_LENGTH as usize))
            && !edited.is_modified(&PRISTINE.last_file, &(start..start + FRAME_HEADER_LENGTH));
        if headers_intact {
            assert!(last >= PRISTINE.last_synced_index, "synced batches were treated as a torn tail: {last}");
        }
        if !edited.files.keys().any(|name| edited.is_touched(name)) && edited.files.len() == PRISTINE.files.len() {
            assert_eq!(last, PRISTINE.batches.len() as u64);
        }
        let batch = exercise(&mut log).await;
        drop(log);
        let log = open(&disk, &edited, 3).await.unwrap_or_else(|| panic!("the log does not reopen after a write"));
        if let Some(batch) = batch {
            let read = with_timeout(log.read(batch.position.index, 1)).await;
            assert_eq!(read.ok().and_then(|read| read.first().cloned()), Some(batch), "a synced batch was lost");
        }
    });
}

/// Forged contents cause no panic or hang, and later writes are kept.
fn forged(input: &[u8]) {
    let source = EditMaterial { pristine: &PRISTINE.files, earlier: &PRISTINE.earlier, names: NAMES, reseal: Some(reseal) };
    let edited = edit(&source, input);
    simulate(async {
        let disk = disk_of(&edited);
        let Some(mut log) = open(&disk, &edited, 2).await else { return };
        let _ = with_timeout(log.read(log.base_index().saturating_add(1), u64::MAX)).await;
        let batch = exercise(&mut log).await;
        let cut = log.last().index.saturating_sub(3).max(log.base_index());
        let was_truncated = with_timeout(log.cut_after(cut, u64::MAX)).await.is_ok();
        let _ = with_timeout(log.trim(cut)).await;
        drop(log);
        if let (Some(batch), Some(log), false) = (batch, open(&disk, &edited, 3).await, was_truncated) {
            let read = with_timeout(log.read(batch.position.index, 1)).await;
            assert_eq!(read.ok().and_then(|read| read.first().cloned()), Some(batch), "a synced batch was lost");
        }
    });
}

fn disk_of(edited: &Edited) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.restore(Path::new(ZONE), &edited.files);
    disk
}

async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANG_TIMEOUT, work).await.unwrap_or_else(|_| panic!("the log hangs"))
}

/// Returns `None` if opening fails with a reason.
async fn open(disk: &SimDisk, edited: &Edited, process: u64) -> Option<ZoneLog> {
    let disk: Arc<dyn Disk> = Arc::new(disk.boot());
    let identity = match with_timeout(inspect(&*disk, Path::new(ZONE))).await {
        Ok(Inspection::Identity(identity)) => identity,
        Ok(Inspection::NoIdentity(reason) | Inspection::Foreign(reason)) => {
            assert!(!reason.is_empty());
            return None;
        }
        Ok(Inspection::Empty { .. }) => {
            let is_ignorable =
                |name: &PathBuf| ["lock", "identity.new"].map(Path::new).contains(&&**name) || name.starts_with("lost+found");
            assert!(edited.files.keys().all(is_ignorable), "a zone directory with data was treated as empty");
            return None;
        }
        Err(error) => panic!("{error}"),
    };
    let directory = Arc::new(with_timeout(ZoneDirectory::open(disk, Path::new(ZONE), &identity)).await.ok()?);
    match with_timeout(ZoneLog::open(directory, settings(process), None)).await {
        Ok(log) => Some(log),
        Err(OpenError::Missing | OpenError::Trimmed { .. }) => None,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            None
        }
    }
}

/// Compares the whole log with what was written, and returns its last index.
async fn check(log: &ZoneLog) -> u64 {
    let base = log.base_index();
    let last = log.last();
    assert!(base >= PRISTINE.trimmed || base == 0 || base <= last.index);
    let read =
        with_timeout(log.read(base + 1, u64::MAX)).await.unwrap_or_else(|error| panic!("cannot read the opened log: {error}"));
    assert_eq!(read.len() as u64, last.index - base, "the log has a hole");
    for (index, batch) in (base..).zip(&read) {
        assert_eq!(PRISTINE.batches.get(index as usize), Some(batch), "batch {} changed", index + 1);
    }
    last.index
}

/// Appends and syncs a large batch.
async fn exercise(log: &mut ZoneLog) -> Option<Arc<Batch>> {
    let Position { index, .. } = log.last();
    let batch = Arc::new(Batch::new(STORE, log.last(), 9, index.saturating_mul(10), log.end().marks, &[7; 5000]));
    with_timeout(log.append(std::slice::from_ref(&batch))).await.ok()?;
    with_timeout(log.sync()).await.ok()?;
    Some(batch)
}

/// Recomputes the checksums of the file header, or of the frame at this offset and its batch.
fn reseal(bytes: &mut [u8], at: usize) {
    /// The used length of a file header, without its checksum.
    const FILE_HEADER_USED: usize = 172;
    let nonce = bytes.get(36 + 8..).and_then(|rest| rest.first_chunk::<8>()).copied().unwrap_or_default();
    if at < FILE_HEADER_LENGTH as usize {
        if let Some((used, rest)) = bytes.split_at_mut_checked(FILE_HEADER_USED)
            && let Some(checksum) = rest.first_chunk_mut::<4>()
        {
            *checksum = crc::of(used).to_le_bytes();
        }
        return;
    }
    let start = at / FRAME_ALIGNMENT as usize * FRAME_ALIGNMENT as usize;
    let Some((header, batch)) = bytes.get_mut(start..).and_then(|frame| frame.split_at_mut_checked(FRAME_HEADER_LENGTH)) else {
        return;
    };
    let length =
        header.get(24..).and_then(|rest| rest.first_chunk::<4>()).map_or(0, |length| u32::from_le_bytes(*length) as usize);
    let (fields, checksum) = header.split_at_mut(FRAME_HEADER_LENGTH - 4);
    checksum.copy_from_slice(&crc::append(crc::of(&nonce), fields).to_le_bytes());
    if let Some((fields, checksum)) = batch.get_mut(..length).and_then(<[u8]>::split_last_chunk_mut::<16>) {
        *checksum = xxh3_128(fields).to_le_bytes();
    }
}

fn damaged_seeds() -> Vec<Vec<u8>> {
    let files = u8::try_from(PRISTINE.files.len()).unwrap_or(u8::MAX);
    let mut seeds = vec![Vec::new()];
    for file in 0..files {
        for unit in [0, 8, 9, 12, 20, 31] {
            seeds.push(vec![0, file, unit, 20, 0, 3]);
            seeds.push(vec![2, file, unit, 0, 0, 0, 2, 0]);
            seeds.push(vec![5, file, unit, 0, 0, 1, 0, 0, 2]);
        }
        seeds.push(vec![3, file, 12, 0, 0]);
        seeds.push(vec![4, file, 0, 16]);
        seeds.push(vec![7, file, 1, 0]);
        seeds.push(vec![8, file]);
        for name in 0..NAMES.len() as u8 {
            seeds.push(vec![9, file, name, 0]);
        }
    }
    seeds
}

fn forged_seeds() -> Vec<Vec<u8>> {
    let files = u8::try_from(PRISTINE.files.len()).unwrap_or(u8::MAX);
    let mut seeds = Vec::new();
    for file in 0..files {
        // Overwrite eight bytes of a file, frame or batch header, then recompute the checksum.
        for (unit, field) in [(0, 28), (0, 36), (0, 52), (8, 8), (8, 16), (8, 24), (8, 32 + 24), (8, 32 + 60)] {
            let number = [&[10, file, unit, field, 0, 8][..], &[0xff; 8]].concat();
            seeds.push([&number[..], &[11, file, unit, 0, 0]].concat());
        }
    }
    seeds
}

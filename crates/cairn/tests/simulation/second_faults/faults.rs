//! What can happen to a zone's disk.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_disk::{Disk, OpenMode};
use cairn_testkit::sim_disk::Operation;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::objects::COPY;
use super::oracle::{DiskScan, FRAME_BYTES, RECORD_HEADER_BYTES, Record};
use super::shares;
use super::site::{DELETED_BY_DIVERGED_COPY, Site};
use crate::settings::path;

/// The free space of a disk that is short of it. A new catalog fits, but a second copy of the chunks does not.
const SHORT_FREE_BYTES: u64 = 110 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// An empty disk replaces the zone's.
    Replaced,
    /// The zone is restored from an older copy.
    Restored,
    /// Only its `segments` directory is restored from that copy.
    SegmentsRestored,
    /// Only that directory is restored from the diverged copy.
    SegmentsDiverged,
    /// The sector with the header of its last record is zeroed.
    ZeroedHeader,
    /// A bit flips in its copy, or in each of its shards, of the site's target chunk.
    CorruptPayload,
    /// A bit flips in its copy, or in one of its shards, of that chunk.
    BadSector,
    /// Like `CorruptPayload`, but in a frame that depends on the zone.
    CorruptFrame,
    /// The segment files with that copy or those shards are removed.
    MissingSegment,
    /// Those files end before the copy or the shards.
    TruncatedSegment,
    /// Those files keep their length, but have only zeros from there on.
    ZeroedSegment,
    /// The body of the inline object fails its checksum in the zone's catalog.
    CorruptRow,
    /// A bit flips in each of its shares of the master key.
    CorruptShare,
    /// Any one of its files cannot be opened or read until the process ends.
    ReadError,
    LostIdentity,
    CorruptLog,
    /// The zone is restored from a copy of the store that has written other data under the same chunk IDs.
    Diverged,
    /// The same, and the administrator chooses that copy's history.
    DivergedAndChosen,
    ShortOfSpace,
}

impl Fault {
    pub fn costs_vote(self) -> bool {
        use Fault::{CorruptLog, Diverged, DivergedAndChosen, LostIdentity, Replaced, Restored};
        matches!(self, Replaced | Restored | LostIdentity | CorruptLog | Diverged | DivergedAndChosen)
    }

    /// The time that a running gateway has to notice it.
    pub fn notice_within(self) -> Duration {
        Duration::from_secs(match self {
            Self::CorruptShare => 0,
            Self::MissingSegment | Self::TruncatedSegment | Self::ZeroedSegment => 7,
            _ => 2,
        })
    }

    pub fn needs_diverged_copy(self) -> bool {
        matches!(self, Self::Diverged | Self::DivergedAndChosen | Self::SegmentsDiverged)
    }
}

impl Site {
    /// Applies a fault, unless it would destroy the last catalog.
    pub async fn inject(&mut self, fault: Fault, zone: usize) -> Result<(), String> {
        let has_other_catalog = (0..3).any(|other| other != zone && self.zones[other].has_catalog);
        if (fault.costs_vote() || fault == Fault::ReadError) && !has_other_catalog && fault != Fault::DivergedAndChosen {
            return Ok(());
        }
        let scan = self.check_disks()?;
        tracing::info!("{fault:?} in zone {zone}");
        match fault {
            Fault::Replaced => self.install(zone, &BTreeMap::new()),
            Fault::Restored => self.install(zone, &self.engine.backup(&self.older, &path(zone))),
            Fault::Diverged | Fault::DivergedAndChosen => {
                let copy = self.diverged.as_ref().ok_or("the site has no diverged copy")?;
                self.install(zone, &self.engine.backup(&copy.disk, &path(zone)));
            }
            // The segments of another incarnation are refused.
            Fault::SegmentsRestored | Fault::SegmentsDiverged if self.zones[zone].may_be_rebuilt => {}
            Fault::SegmentsRestored => {
                let segments = path(zone).join("segments");
                self.disk.restore(&segments, &self.older.backup(&segments));
            }
            Fault::SegmentsDiverged => {
                let copy = self.diverged.as_ref().ok_or("the site has no diverged copy")?;
                let segments = path(zone).join("segments");
                self.disk.restore(&segments, &copy.disk.backup(&segments));
                // Only a read shows that the other history has deleted a record of a segment that both have.
                let held = scan.records.iter().filter(|record| record.zone == zone).filter_map(|record| record.holds);
                let deleted = held.filter(|((number, _), _)| *number == DELETED_BY_DIVERGED_COPY);
                self.silent.extend(deleted.map(|(chunk, piece)| (chunk, zone, piece)));
            }
            Fault::ZeroedHeader => self.zero_last_header(&scan, zone),
            Fault::CorruptPayload | Fault::BadSector | Fault::CorruptFrame => {
                let count = if fault == Fault::BadSector { 1 } else { usize::MAX };
                for record in self.targets(&scan, zone).into_iter().take(count) {
                    let frame = if fault == Fault::CorruptFrame { zone % record.frames.len() } else { 0 };
                    let byte = record.offset + RECORD_HEADER_BYTES + frame * FRAME_BYTES + self.random.random_range(0..512);
                    self.disk.flip_bit(&record.file, byte as u64 * 8);
                    self.silent.extend(record.holds.map(|(chunk, piece)| (chunk, zone, piece)));
                }
            }
            Fault::MissingSegment | Fault::TruncatedSegment | Fault::ZeroedSegment => {
                for record in self.targets(&scan, zone) {
                    // Power may be lost at any operation.
                    let _ = self.cut_segment(fault, record).await;
                }
                let is_left = |record: &Record| record.zone == zone && record.is_current;
                self.zones[zone].may_be_rebuilt |= !self.scan().records.iter().any(is_left);
            }
            Fault::CorruptRow => self.corrupt_row(zone),
            Fault::CorruptShare => {
                for file in shares::files(&self.disk, zone) {
                    self.disk.flip_bit(&file, self.random.random_range(0..shares::FILE_BYTES as u64 * 8));
                }
            }
            Fault::ReadError => {
                if let Some((file, _)) = self.disk.files(&path(zone)).choose(&mut self.random) {
                    self.fail_reads(zone, file);
                }
            }
            Fault::LostIdentity => self.disk.remove_tree(&path(zone).join("identity")),
            Fault::CorruptLog => self.corrupt_log(zone),
            Fault::ShortOfSpace => {
                self.disk.set_capacity(&path(zone), Some(u64::from(u32::MAX)));
                let used = u64::from(u32::MAX) - self.disk.free_bytes(&path(zone)).await.map_err(|error| error.to_string())?;
                self.disk.set_capacity(&path(zone), Some(used + SHORT_FREE_BYTES));
                self.zones[zone].is_short = true;
            }
        }
        if fault.costs_vote() && fault != Fault::DivergedAndChosen {
            self.abandon_catalog(zone);
        }
        self.zones[zone].may_be_rebuilt |= fault.costs_vote();
        if fault == Fault::DivergedAndChosen
            && let Some(copy) = &self.diverged
        {
            self.objects = copy.objects.clone();
            // The backup directory belongs to the other history (S7).
            self.backups = super::backups::Backups::new();
            self.choose_history(zone).await?;
        }
        self.accept_damage();
        Ok(())
    }

    async fn cut_segment(&self, fault: Fault, record: &Record) -> std::io::Result<()> {
        if fault == Fault::MissingSegment {
            self.disk.remove_tree(&record.file);
            return Ok(());
        }
        let file = self.disk.boot().open(&record.file, OpenMode::Write).await?;
        let length = file.metadata().await?.length;
        file.set_length(length.min(record.offset as u64)).await?;
        if fault == Fault::ZeroedSegment {
            file.set_length(length).await?;
        }
        file.sync_data().await
    }

    /// Makes a file unreadable, which may cost the zone its vote.
    pub fn fail_reads(&mut self, zone: usize, file: &Path) {
        tracing::info!("{} is unreadable", file.display());
        let kind = *[ErrorKind::PermissionDenied, ErrorKind::Other].choose(&mut self.random).unwrap();
        self.disk.fail(file, &[Operation::Lookup, Operation::Read], kind, 1);
        let store = match file.ancestors().nth(2) {
            Some(directory) if file.ends_with(cairn_testkit::sim_engine::FILE) => self.engine.number(directory),
            _ => None,
        };
        if let Some(store) = store {
            self.engine.damage(store).lock().is_unreadable = true;
        }
        self.unreadable.insert(file.to_owned(), store);
        self.zones[zone].has_catalog = false;
    }

    /// Returns whether any file was unreadable.
    pub fn end_read_errors(&mut self) -> bool {
        self.disk.lift_all();
        for store in self.unreadable.values().flatten() {
            self.engine.damage(*store).lock().is_unreadable = false;
        }
        !std::mem::take(&mut self.unreadable).is_empty()
    }

    /// Mounts another disk with these files.
    pub fn install(&mut self, zone: usize, files: &BTreeMap<PathBuf, Vec<u8>>) {
        self.disk.unmount(&path(zone));
        self.disk.mount(&path(zone));
        self.disk.write_inside(&path(zone), files);
        self.zones[zone].is_short = false;
        self.silent.retain(|silent| silent.1 != zone);
    }

    /// The zone's current shards of the target chunk or, if it has none, its copies. Faults in several zones hit the same chunk.
    fn targets<'scan>(&self, scan: &'scan DiskScan, zone: usize) -> Vec<&'scan Record> {
        let is_target = |record: &&Record| record.holds.is_some_and(|(chunk, _)| chunk == self.target);
        let records = scan.records.iter().filter(|record| record.zone == zone && record.is_current).filter(is_target);
        let (copies, shards): (Vec<_>, Vec<_>) = records.partition(|record| record.holds.is_some_and(|holds| holds.1 == COPY));
        if shards.is_empty() { copies } else { shards }
    }

    fn zero_last_header(&mut self, scan: &DiskScan, zone: usize) {
        let records = scan.records.iter().filter(|record| record.zone == zone && record.is_current);
        let Some(record) = records.max_by_key(|record| record.sequence) else { return };
        let files = self.disk.backup(record.file.parent().unwrap());
        let sector = &files[Path::new(record.file.file_name().unwrap())][record.offset..][..512];
        for bit in (0..512 * 8).filter(|bit| sector[bit / 8] >> (bit % 8) & 1 == 1) {
            self.disk.flip_bit(&record.file, (record.offset * 8 + bit) as u64);
        }
        if record.is_sealed
            && let Some((chunk, piece)) = record.holds
        {
            self.silent.insert((chunk, zone, piece));
        }
    }

    /// Flips a bit in each of the first sectors of the current log's files.
    fn corrupt_log(&mut self, zone: usize) {
        let log = format!("{}/log-", path(zone).display());
        for (file, _) in self.disk.files(&path(zone)).iter().filter(|(file, _)| file.to_string_lossy().starts_with(&log)) {
            for sector in 0..32 {
                self.disk.flip_bit(file, (sector * 512 + self.random.random_range(16..48)) * 8);
            }
        }
    }
}

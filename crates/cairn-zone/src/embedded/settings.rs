//! The engine's limits, with their defaults and reasons.

use cairn_disk::preallocation::Preallocation;

use super::format::{BLOCK_BYTES, record::record_bytes};

const MEBIBYTE: u64 = 1024 * 1024;
/// See [`Settings::sparse_percent`].
const SPARSE_PERCENT_MIN: u64 = 5;

/// Limits of one zone's segments. They may change between opens: files of other sizes stay readable.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Size of a full segment file, bytes. Default 64 MiB. It bounds the preallocated space (one active and one spare file per
    /// zone) and the scan after a crash. Each segment costs one file, about 200 bytes of memory and three small reads per open.
    pub segment_bytes: u64,
    /// Maximum chunk size, bytes. Default 8 MiB, the replica layer's limit.
    pub chunk_bytes_max: usize,
    /// Maximum bytes per group commit. Default 16 MiB. In the worst case a small write waits for this much.
    pub batch_bytes_max: u64,
    /// Maximum records per group commit. Default 1,024.
    pub batch_count_max: usize,
    /// Maximum payload bytes queued for the writer. Further callers wait. Default 64 MiB.
    pub queue_bytes_max: usize,
    /// Maximum queued delete calls. Default 256.
    pub delete_queue_max: usize,
    /// Bytes of prewritten spare files, rounded up to whole files. Default 64 MiB. 0 disables prewriting.
    pub reserve_bytes: u64,
    /// Rate limit for prewriting, bytes per second. Default 64 MiB/s. Prewriting writes every byte twice and saves a journal
    /// commit per sync (measured: 0.28 ms instead of 0.53 ms). It pays off for small writes under light load. Under heavier load
    /// or large writes, the writer uses files that are only allocated.
    pub prewrite_bytes_per_second: u64,
    /// Free space to leave on the file system, bytes. Default 64 MiB. No segment is created below this, so that deletions and the
    /// catalog still work in a full zone. Compaction may use half of it.
    pub keep_free_bytes: u64,
    /// Maximum open segment files. Default 128, which keeps three zones well below the usual limit of 1,024 descriptors.
    pub open_files_max: usize,
    /// Maximum verified record headers cached for ranged reads, about 100 bytes each. Default 65,536.
    pub header_cache_max: usize,
    /// Maximum chunks per page of a listing. Default 10,000.
    pub enumerate_count_max: usize,
    /// Maximum concurrent reads, listings and free-space queries, each on a blocking thread. Further callers wait. Default 64. An
    /// operation on a hung disk keeps its thread even after its caller has left. Three zones use far fewer than the runtime's 512
    /// threads, so a hung zone cannot starve the others.
    pub blocking_max: usize,
    /// Maximum listings among those operations, so that reads are not starved. Default 4.
    pub listings_max: usize,
    /// Files inspected concurrently at open. Default 16.
    pub open_parallelism: usize,
    /// A zone with this many segments keeps a summary, and serves before it has read them (B17). Default 64, which a spinning
    /// disk reads in about a second.
    pub summary_segments_min: usize,
    /// A segment is offered for compaction ([`crate::Zone::sparse`]) once this percentage of its disk usage is not live records.
    /// Default 25: live data takes at least three quarters of the disk, and at most three bytes are rewritten per byte freed. 100
    /// disables compaction.
    pub sparse_percent: u64,
    /// Maximum records per segment. Bounds the index and the memory of the active segment. Default 65,536.
    pub segment_records_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * MEBIBYTE,
            chunk_bytes_max: 8 * MEBIBYTE as usize,
            batch_bytes_max: 16 * MEBIBYTE,
            batch_count_max: 1024,
            queue_bytes_max: 64 * MEBIBYTE as usize,
            delete_queue_max: 256,
            reserve_bytes: 64 * MEBIBYTE,
            prewrite_bytes_per_second: 64 * MEBIBYTE,
            keep_free_bytes: 64 * MEBIBYTE,
            open_files_max: 128,
            header_cache_max: 65_536,
            enumerate_count_max: 10_000,
            blocking_max: 64,
            listings_max: 4,
            open_parallelism: 16,
            summary_segments_min: 64,
            sparse_percent: 25,
            segment_records_max: 65_536,
        }
    }
}

impl Settings {
    pub(super) fn preallocation(&self) -> Preallocation {
        Preallocation { file_bytes: self.segment_bytes }
    }

    /// Free space that even compaction must leave.
    pub(super) fn keep_free_always(&self) -> u64 {
        self.keep_free_bytes / 2
    }

    /// Validates the settings.
    pub(crate) fn check(&self) -> Result<(), String> {
        let longest = record_bytes(self.chunk_bytes_max as u64);
        if self.segment_bytes < BLOCK_BYTES + longest {
            return Err(format!(
                "segment_bytes is {}, but a chunk of {} bytes needs {}",
                self.segment_bytes,
                self.chunk_bytes_max,
                BLOCK_BYTES + longest
            ));
        }
        if self.segment_bytes > u64::from(u32::MAX) * BLOCK_BYTES || u32::try_from(self.chunk_bytes_max).is_err() {
            return Err("segment_bytes must be at most 16 TiB and chunk_bytes_max less than 4 GiB".to_owned());
        }
        if self.queue_bytes_max < self.chunk_bytes_max || u32::try_from(self.queue_bytes_max).is_err() {
            return Err("queue_bytes_max must be at least chunk_bytes_max and less than 4 GiB".to_owned());
        }
        let counts = [
            self.batch_count_max,
            self.delete_queue_max,
            self.open_files_max,
            self.enumerate_count_max,
            self.open_parallelism,
            self.blocking_max,
            self.listings_max,
            self.segment_records_max,
        ];
        if !(SPARSE_PERCENT_MIN..=100).contains(&self.sparse_percent) {
            return Err(format!("sparse_percent must be from {SPARSE_PERCENT_MIN} to 100"));
        }
        if counts.contains(&0) || self.prewrite_bytes_per_second == 0 {
            return Err("counts and rates must be at least 1".to_owned());
        }
        Ok(())
    }
}

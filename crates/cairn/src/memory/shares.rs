//! Divides a budget. Each size rises linearly from its value at the minimum budget to the component's default at the standard
//! one. `docs/operations/memory.md` lists the results.

use std::sync::Arc;

use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_engines::embedded::EngineSettings;
use cairn_s3::Limits;
use cairn_store::StoreConfig;

use super::{Budget, MIB, MINIMUM, STANDARD, Source, cores};

/// No size grows beyond this budget. The memory for uploads must stay below 4 GiB.
const LARGEST: u64 = 16 * STANDARD;

impl Budget {
    /// Interpolates between `least` at the minimum budget and `standard` at the standard one. It never exceeds `standard`.
    fn between(self, least: u64, standard: u64) -> u64 {
        // Budgets are counted in MiB, so that the product cannot overflow.
        let mib_above_minimum = (self.bytes.clamp(MINIMUM, STANDARD) - MINIMUM) / MIB;
        let mib_up_to_standard = (STANDARD - MINIMUM) / MIB;
        let full_increase = standard.saturating_sub(least);
        least.min(standard) + full_increase * mib_above_minimum / mib_up_to_standard
    }

    /// Like [`Budget::between`], but above the standard budget the size keeps growing in proportion. It does not grow if the
    /// budget is the machine's memory, which other programs may need too.
    fn growing(self, least: u64, standard: u64) -> u64 {
        let own = if self.source == Source::Machine { STANDARD } else { self.bytes.clamp(STANDARD, LARGEST) };
        self.between(least, standard) * (own / MIB) / (STANDARD / MIB)
    }

    /// Replaces a default size with its value from [`Budget::between`].
    fn shrink(self, default: &mut usize, least: u64) {
        *default = self.between(least, *default as u64) as usize;
    }

    /// Replaces a default size with its value from [`Budget::growing`].
    fn scale(self, default: &mut usize, least: u64) {
        *default = self.growing(least, *default as u64) as usize;
    }

    /// The runtime's worker threads, if the budget does not allow one for each core.
    pub(super) fn reduced_workers(self, cores: usize) -> Option<usize> {
        let workers = self.between(4, 64) as usize;
        if self.bytes < STANDARD && workers < cores { Some(workers) } else { None }
    }

    /// The runtime's blocking threads. There are more than the three zones can occupy, so that a hung disk starves no other disk.
    pub(super) fn blocking_threads(self) -> usize {
        self.between(160, 512) as usize
    }

    /// The chunk cache of a clustered store.
    pub fn chunk_cache(self) -> usize {
        (self.bytes.max(MINIMUM) / 8).min(4096 * MIB) as usize
    }

    /// The limits of the S3 endpoint.
    pub fn s3_limits(self) -> Limits {
        let mut limits = Limits::default();
        self.shrink(&mut limits.connections_max, 1024);
        self.shrink(&mut limits.requests_max, 256);
        self.shrink(&mut limits.buffered_responses_bytes_max, 4 * MIB);
        limits.body_bytes_max = self.between(20 * MIB, limits.body_bytes_max);
        limits.http2.wide_windows_bytes_max = self.growing(8 * MIB, limits.http2.wide_windows_bytes_max);
        limits.digest_threads = self.reduced_workers(cores()).map(|workers| workers / 4);
        limits
    }

    /// The key-value stores of an embedded catalog. Memtables never grow, because the deletion reserve must hold them.
    pub fn key_value(self) -> LsmTreeOptions {
        let defaults = LsmTreeOptions::default();
        LsmTreeOptions {
            cache_bytes: self.growing(16 * MIB, 384 * MIB),
            memtable_bytes: self.between(3 * MIB, defaults.memtable_bytes),
            ..defaults
        }
    }

    /// The engines of an embedded store.
    pub fn engines(self, key_value: LsmTreeOptions) -> EngineSettings {
        let mut settings = EngineSettings { key_value: Arc::new(LsmTreeEngine::new(key_value)), ..EngineSettings::default() };
        let sequencer = &mut settings.log.sequencer;
        sequencer.recent_bytes_max = self.between(4 * MIB, sequencer.recent_bytes_max);
        sequencer.lag_bytes_max = self.between(16 * MIB, sequencer.lag_bytes_max);
        self.shrink(&mut settings.log.supervisor.copy_rows, 250);
        self.shrink(&mut settings.reads.scans_max, 4);
        self.shrink(&mut settings.reads.blocking_reads_max, 4);
        self.shrink(&mut settings.segments.blocking_max, 8);
        self.shrink(&mut settings.segments.queue_bytes_max, 16 * MIB);
        self.shrink(&mut settings.segments.header_cache_max, 4096);
        settings
    }

    /// Fits the buffers and background jobs of a store, in either mode.
    pub fn store(self, mut config: StoreConfig) -> StoreConfig {
        self.scale(&mut config.replicator.write_memory, 32 * MIB);
        self.scale(&mut config.zones.write_bytes_max, 32 * MIB);
        self.scale(&mut config.zones.straggler_bytes_max, 16 * MIB);
        self.scale(&mut config.replicator.download_memory, 24 * MIB);
        // 12 MiB is the least memory in which a whole chunk can be decoded.
        self.scale(&mut config.replicator.read_memory, 12 * MIB);
        self.scale(&mut config.repair.memory_max, 16 * MIB);
        self.shrink(&mut config.repair.blobs_at_once, 2);
        self.shrink(&mut config.conversion.blobs_at_once, 1);
        self.shrink(&mut config.replicator.copies_at_once, 2);
        self.shrink(&mut config.settings.bytes_max, 16 * MIB);
        self.shrink(&mut config.buffers.history, 8 * MIB);
        self.shrink(&mut config.buffers.server_logs, 8 * MIB);
        self.shrink(&mut config.buffers.replication, 16 * MIB);
        config
    }
}

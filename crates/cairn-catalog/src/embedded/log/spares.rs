//! Spare log files, prewritten with zeros or recycled after trimming. An append to such a file changes no file metadata, so its
//! sync costs one write (measured: 0.28 ms instead of 0.53 ms). No spare is prewritten until a file of the log has reached its
//! full size.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_disk::preallocation::Preallocation;
use cairn_disk::zone_directory::is_log_file;
use cairn_disk::{Disk, OpenMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::batch::COUNT_MAX;

/// Bytes written at a time.
const PREWRITE_BYTES: usize = 1 << 20;

/// The spare files of one log directory.
pub struct Spares {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file_bytes: u64,
    files_max: usize,
    ready: Mutex<Ready>,
    wanted: Notify,
    /// Whether a file of the log has reached its full size.
    has_grown: AtomicBool,
    is_short: AtomicBool,
}

#[derive(Default)]
struct Ready {
    files: VecDeque<PathBuf>,
    number_next: u64,
}

impl Spares {
    /// Finds the spare files that an earlier process left.
    pub(super) async fn find(disk: Arc<dyn Disk>, path: PathBuf, file_bytes: u64, files_max: usize) -> io::Result<Arc<Self>> {
        let mut ready = Ready::default();
        for name in disk.read_directory(&path).await? {
            let Some(number) = name.strip_prefix("spare-").and_then(|number| number.parse::<u64>().ok()) else { continue };
            let is_in_range = number <= COUNT_MAX;
            if is_in_range {
                ready.number_next = ready.number_next.max(number + 1);
            }
            if !is_log_file(&*disk, &path, &name).await? {
                continue;
            }
            let file = path.join(&name);
            if is_in_range && ready.files.len() < files_max && disk.metadata(&file).await?.length >= file_bytes {
                ready.files.push_back(file);
            } else {
                // The file is incomplete, too small, surplus or misnumbered.
                disk.remove_file(&file).await?;
            }
        }
        let wanted = Notify::new();
        let has_grown = AtomicBool::new(false);
        let is_short = AtomicBool::new(false);
        Ok(Arc::new(Self { disk, path, file_bytes, files_max, ready: Mutex::new(ready), wanted, has_grown, is_short }))
    }

    /// Reports the length of the log's newest file.
    pub(super) fn record_length(&self, length: u64) {
        if length >= self.file_bytes && !self.has_grown.swap(true, Ordering::Relaxed) {
            self.wanted.notify_one();
        }
    }

    /// The free bytes on the log's disk.
    pub(super) async fn free_bytes(&self) -> io::Result<u64> {
        let free = self.disk.free_bytes(&self.path).await?;
        self.is_short.store(Preallocation { file_bytes: self.file_bytes }.is_short(free), Ordering::Relaxed);
        Ok(free)
    }

    /// Whether the disk was short of space at the last call of [`Spares::free_bytes`].
    pub(super) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Takes a spare file, if there is one.
    pub(super) fn take(&self) -> Option<PathBuf> {
        let taken = self.ready.lock().files.pop_front();
        self.wanted.notify_one();
        taken
    }

    /// Higher than the number of any spare file, and therefore than the generation of any frame left in a recycled one.
    pub(super) fn number_next(&self) -> u64 {
        self.ready.lock().number_next
    }

    /// Keeps a trimmed file of this generation as a spare. Deletes it if there are enough spares or it has no generation.
    pub(super) async fn recycle(&self, file: &Path, generation: Option<u64>) -> io::Result<()> {
        let target = {
            let mut ready = self.ready.lock();
            match generation {
                Some(generation) if ready.files.len() < self.files_max => {
                    ready.number_next = ready.number_next.max(generation);
                    Some(self.name(&mut ready))
                }
                _ => None,
            }
        };
        let Some(target) = target else {
            return self.disk.remove_file(file).await;
        };
        self.disk.rename(file, &target).await?;
        self.ready.lock().files.push_back(target);
        Ok(())
    }

    /// Keeps the supply of spare files full. It stops at the first error, and appends continue without spares.
    pub async fn run(self: Arc<Self>) -> io::Result<()> {
        loop {
            while self.needs_file().await? {
                let file = self.make().await?;
                self.ready.lock().files.push_back(file);
            }
            self.wanted.notified().await;
        }
    }

    async fn needs_file(&self) -> io::Result<bool> {
        let is_missing = self.has_grown.load(Ordering::Relaxed) && self.ready.lock().files.len() < self.files_max;
        Ok(is_missing && Preallocation { file_bytes: self.file_bytes }.has_room_for_spares(self.free_bytes().await?))
    }

    async fn make(&self) -> io::Result<PathBuf> {
        let path = self.name(&mut self.ready.lock());
        let file = self.disk.open(&path, OpenMode::CreateNew).await?;
        let zeros = Bytes::from(vec![0; PREWRITE_BYTES]);
        let mut offset = 0;
        while offset < self.file_bytes {
            let length = PREWRITE_BYTES.min((self.file_bytes - offset) as usize);
            file.write_at(offset, &[zeros.slice(..length)]).await?;
            offset += length as u64;
        }
        file.sync_data().await?;
        self.disk.sync_directory(&self.path).await?;
        Ok(path)
    }

    fn name(&self, ready: &mut Ready) -> PathBuf {
        ready.number_next += 1;
        self.path.join(format!("spare-{}", ready.number_next - 1))
    }
}

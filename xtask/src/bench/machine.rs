//! Describes the machine without identifying it: cores, disk type and fsync latency.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::Context as _;

use crate::clock;

/// The number of timed syncs.
const SYNCS: usize = 300;
/// The bytes written before each sync.
const BLOCK_BYTES: usize = 4096;

/// The machine that a benchmark ran on.
#[derive(Clone, Default)]
pub struct Machine {
    cores: usize,
    disk: String,
    file_system: String,
    kernel: String,
    sync_p50_ms: f64,
    sync_p99_ms: f64,
    three_syncs_p50_ms: f64,
}

impl fmt::Display for Machine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} cores, {} with {}, Linux {}; writing 4 KiB to a prewritten file and `fdatasync`: median {:.2} ms, 99th percentile \
             {:.2} ms; in three files at once: median {:.2} ms",
            self.cores, self.disk, self.file_system, self.kernel, self.sync_p50_ms, self.sync_p99_ms, self.three_syncs_p50_ms
        )
    }
}

/// Inspects the machine and times its disk, using files in this directory.
pub fn describe(directory: &Path) -> anyhow::Result<Machine> {
    let files = (0..3).map(|index| prewritten(&directory.join(format!("sync-{index}")))).collect::<anyhow::Result<Vec<_>>>()?;
    // Flush earlier writes first. The two measurements alternate, so that noise affects both.
    rustix::fs::sync();
    let mut one = Vec::with_capacity(SYNCS);
    let mut three = Vec::with_capacity(SYNCS);
    for index in 0..SYNCS {
        one.push(timed(|| sync(&files[0], index))?);
        three.push(timed(|| {
            std::thread::scope(|scope| {
                let syncing: Vec<_> = files.iter().map(|file| scope.spawn(move || sync(file, index))).collect();
                syncing
                    .into_iter()
                    .try_for_each(|thread| thread.join().unwrap_or_else(|_| Err(std::io::Error::other("panicked"))))
            })
        })?);
    }
    one.sort_by(f64::total_cmp);
    three.sort_by(f64::total_cmp);
    let Storage { disk, file_system } = storage(directory)?;
    let kernel = read("/proc/sys/kernel/osrelease");
    Ok(Machine {
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        disk,
        file_system,
        kernel: kernel.split('-').next().unwrap_or_default().to_owned(),
        sync_p50_ms: one[SYNCS / 2],
        sync_p99_ms: one[SYNCS * 99 / 100],
        three_syncs_p50_ms: three[SYNCS / 2],
    })
}

fn prewritten(path: &Path) -> anyhow::Result<File> {
    let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    file.write_all_at(&vec![1; BLOCK_BYTES * SYNCS], 0)?;
    file.sync_all()?;
    Ok(file)
}

fn sync(file: &File, index: usize) -> std::io::Result<()> {
    file.write_all_at(&[2; BLOCK_BYTES], (index * BLOCK_BYTES) as u64)?;
    file.sync_data()
}

/// The duration of `sync` in milliseconds.
fn timed(sync: impl FnOnce() -> std::io::Result<()>) -> std::io::Result<f64> {
    let started = clock::now();
    sync()?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// The types of the disk and the file system that hold a directory.
struct Storage {
    disk: String,
    file_system: String,
}

fn storage(directory: &Path) -> anyhow::Result<Storage> {
    let device = std::fs::metadata(directory)?.dev();
    let numbers = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let mounts = read("/proc/self/mountinfo");
    let file_system = mounts
        .lines()
        .filter(|line| line.split(' ').nth(2) == Some(&numbers))
        .find_map(|line| line.split_once(" - ")?.1.split(' ').next().map(str::to_owned))
        .unwrap_or_else(|| "an unknown file system".to_owned());
    let block = format!("/sys/dev/block/{numbers}");
    // A partition's disk is its parent directory in sysfs.
    let of_disk = |name: &str| {
        [format!("{block}/{name}"), format!("{block}/../{name}")].iter().map(|path| read(path)).find(|text| !text.is_empty())
    };
    let is_rotational = of_disk("queue/rotational").as_deref() == Some("1");
    let name = std::fs::read_link(&block).ok().and_then(|target| Some(target.file_name()?.to_string_lossy().into_owned()));
    let name = name.unwrap_or_default();
    let kind = match (name.as_str(), is_rotational) {
        (name, _) if name.starts_with("vd") => "one virtual disk (virtio)",
        (name, _) if name.starts_with("nvme") => "one NVMe disk",
        (_, true) => "one rotational disk",
        (_, false) => "one solid-state disk",
    };
    Ok(Storage { disk: kind.to_owned(), file_system })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

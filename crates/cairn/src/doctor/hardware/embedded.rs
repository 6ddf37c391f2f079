//! Tests the disks of an embedded store with unnamed files (`O_TMPFILE`), which the kernel frees however the process ends.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_engines::embedded::space::DELETION_RESERVE_BYTES;
use futures::future::try_join_all;
use rustix::fs::{OFlags, fcntl_setfl};
use tokio::time::Instant;

use super::measure::{Incomplete, Measured, OPERATION_TIMEOUT, Operation, SMALL_BYTES, Scratch, TestVerdict, Timed, within};
use super::{CATALOG, Results, Run, outliers, progress};
use crate::doctor::checks::{existing, same_disk};
use crate::doctor::disk;
use crate::doctor::file_system::Machine;
use crate::doctor::finding::{Finding, Level};

/// A disk with less free space is not tested. With this much, even a dozen tests at once do not take a zone to the limit at which
/// it refuses writes.
const FREE_BYTES_MIN: u64 = 2 * DELETION_RESERVE_BYTES;
/// `O_DIRECT` needs a buffer that is aligned to the disk's sectors.
const ALIGNMENT: usize = 4096;

impl From<io::Error> for Incomplete {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::PermissionDenied | ErrorKind::Unsupported => {
                Self::Unknown(format!("cannot write an unnamed test file: {error}"))
            }
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Times `work` on another thread, because a hung disk can block that thread forever.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<Timed<T>, Incomplete> {
    let thread = tokio::task::spawn_blocking(move || {
        let began = Instant::now();
        work().map(|value| Timed { value, took: began.elapsed() })
    });
    within(OPERATION_TIMEOUT, async { thread.await.map_err(io::Error::other)? }).await
}

struct TestFile {
    file: Arc<File>,
    /// The zone's directory or, before the first start, its nearest ancestor.
    directory: PathBuf,
    length: u64,
    /// Whether the file system lets reads bypass the page cache.
    is_direct: bool,
}

impl TestFile {
    async fn create(location: &ZoneLocation) -> Result<Self, Incomplete> {
        let location = location.clone();
        let created = blocking(move || {
            let directory = existing(&location.path);
            let space = rustix::fs::statvfs(&directory)?;
            if space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN {
                return Err(io::Error::new(ErrorKind::StorageFull, format!("less than {} MiB is free", FREE_BYTES_MIN >> 20)));
            }
            let file = disk::unnamed_file(&directory)?;
            let is_direct = Machine::this().honours_direct_reads(&directory) && fcntl_setfl(&file, OFlags::DIRECT).is_ok();
            Ok(Self { file: Arc::new(file), directory, length: 0, is_direct })
        });
        Ok(created.await?.value)
    }

    /// Writes through the page cache and syncs, as the engines do.
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<Timed<u64>, Incomplete> {
        let file = Arc::clone(&self.file);
        blocking(move || {
            fcntl_setfl(&file, OFlags::empty())?;
            file.write_all_at(&data, offset)?;
            file.sync_data().map(|()| offset)
        })
        .await
    }
}

impl Scratch for TestFile {
    type Address = u64;

    async fn append(&mut self, data: Bytes) -> Result<Timed<u64>, Incomplete> {
        let offset = self.length;
        self.length += data.len() as u64;
        self.write_at(offset, data).await
    }

    async fn read(&mut self, offset: u64, length: usize) -> Result<Timed<Bytes>, Incomplete> {
        let file = Arc::clone(&self.file);
        let flags = if self.is_direct { OFlags::DIRECT } else { OFlags::empty() };
        // Fill the buffer with ones to map its pages now. A zeroed buffer would take its page faults during the timed read.
        let mut buffer = vec![1; length + ALIGNMENT];
        blocking(move || {
            let start = buffer.as_ptr().align_offset(ALIGNMENT);
            fcntl_setfl(&file, flags)?;
            file.read_exact_at(&mut buffer[start..start + length], offset)?;
            Ok(Bytes::from(buffer).slice(start..start + length))
        })
        .await
    }
}

/// Tests one disk at a time, so that the other two acknowledge a live store's writes at their usual speed.
pub async fn test(run: &Run<'_>, locations: &[ZoneLocation]) -> Results {
    let mut results = Results::default();
    let selected: Vec<_> = locations.iter().filter(|location| run.selects(location.name.as_str())).collect();
    for (index, location) in selected.iter().enumerate() {
        progress(&format!("Testing the disk of zone {} ({} of {})", location.name, index + 1, selected.len()));
        results.disks.push(zone(run, location).await);
    }
    let again = async |index: usize| {
        progress(&format!("Testing the disk of zone {} again, because it was slow", selected[index].name));
        zone(run, selected[index]).await
    };
    outliers::mark(&mut results.disks, again).await;

    let mut working = locations.to_vec();
    for (failed, _) in selected.iter().zip(&results.disks).filter(|(_, disk)| disk.state == TestVerdict::Failed) {
        working.retain(|location| location.name != failed.name);
    }
    if run.selects(CATALOG) {
        progress("Testing commits to the catalog");
        results.catalogs.push(commits(run, &working).await);
        outliers::mark(&mut results.catalogs, async |_| commits(run, &working).await).await;
        let found =
            "A commit is timed as a synced write to test files in all zones, until two have it. The catalog is not opened.";
        results.findings.push(Finding::good("hardwareCommit", found));
    }
    // Warnings about file systems and shared disks explain figures that are too good, or that describe the wrong disk.
    if run.only.is_none() && results.disks.iter().all(|disk| disk.state != TestVerdict::Failed) && run.limit.check().is_ok() {
        let machine = Machine::this();
        let findings = locations.iter().map(|location| machine.durability(location));
        let shared = same_disk(&run.environment, locations).await;
        results.findings.extend(findings.chain([shared]).filter(|finding| finding.level != Level::Good));
    }
    results
}

async fn zone(run: &Run<'_>, location: &ZoneLocation) -> Measured {
    let mut measured =
        Measured { zone: Some(location.name.to_string()), name: location.path.display().to_string(), ..Measured::default() };
    let test = async {
        run.limit.check()?;
        let mut file = TestFile::create(location).await?;
        measured.name = file.directory.display().to_string();
        measured.reads_may_be_cached = Some(!file.is_direct);
        measured.write_and_read(&mut file, &run.payload, run.limit).await
    };
    let result = test.await;
    measured.conclude(result)
}

/// Times the disk work of a commit (L4): a synced write to all zones, until two have finished. Each write overwrites the start of
/// its test file, because the catalog recycles its log files and so overwrites too.
async fn commits(run: &Run<'_>, locations: &[ZoneLocation]) -> Measured {
    let mut measured = Measured { name: "catalog log".to_owned(), ..Measured::default() };
    let test = async {
        let mut files = Vec::new();
        for location in locations {
            run.limit.check()?;
            // A disk on which no test file can be created is left out.
            files.extend(TestFile::create(location).await.ok());
        }
        let commit = async |sample| {
            let mut writes =
                try_join_all(files.iter().map(|file| file.write_at(0, run.payload.get(sample, SMALL_BYTES)))).await?;
            writes.sort_by_key(|write| write.took);
            writes
                .get(1)
                .map(|second| second.took)
                .ok_or_else(|| Incomplete::Unknown("fewer than two disks can be tested".to_owned()))
        };
        measured.sample(Operation::Commit, run.limit, commit).await
    };
    let result = test.await;
    measured.conclude(result)
}

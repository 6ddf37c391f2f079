//! Opens the `diverged-` directories of one history as a store that can only be read (L12). It takes no lock and changes no file.
//!
//! The store's zones are all offline and have the directories as their retired contents (B13), so reads take the usual path.

mod read_only;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::KeyValue;
use cairn_catalog::embedded::keyvalue::lsm_tree::LsmTreeEngine;
use cairn_catalog::embedded::log::batch::{FILE_HEADER_LENGTH, FileHeader};
use cairn_catalog::embedded::log::outline::{Includes, any_write};
use cairn_catalog::embedded::log::writes;
use cairn_catalog::embedded::log::zone_log::{LogFound, ZoneLog};
use cairn_catalog::{Catalog, Limits};
use cairn_disk::zone_directory::{self, Inspection, ZoneState};
use cairn_disk::{Disk, Environment, OpenMode};
use cairn_store::key_shares::{KeyShare, read_shares};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::{StoreId, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::embedded::{Retired, Settings};

use self::read_only::{ReadOnlyDisk, ReadOnlyRows};
use super::ZoneSlot;
use crate::ServeError;
use crate::master_key::{FileKeys, recover_all};

/// How much of a log is read at once.
const READ_BYTES: u64 = 1 << 20;
/// The timeout is long, because no client waits for a read, and the directories may hold the only copy.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A history that was set aside.
pub struct Diverged {
    /// Reads its objects.
    pub store: Arc<Store>,
    /// Its catalog's rows.
    pub rows: Arc<dyn KeyValue>,
    /// The logs that cannot be read, with the reasons. The rows may lack their writes.
    pub unreadable_logs: Vec<String>,
}

/// What one directory holds.
struct Contents<'a> {
    path: &'a Path,
    store: Option<StoreId>,
    zone: Option<ZoneIndex>,
    /// The N of each catalog, which is in `log-N` and `checkpoint-N`.
    catalogs: Vec<u64>,
    shares: Vec<KeyShare>,
}

impl Diverged {
    /// Opens the history. `scratch` is an empty directory that outlives the result. The master keys come from `file`, and from
    /// the shares if two directories have them.
    pub async fn open(directories: &[PathBuf], file: &FileKeys, scratch: &Path, config: StoreConfig) -> Result<Self, ServeError> {
        let real = Environment::real();
        let environment = Environment { disk: Arc::new(ReadOnlyDisk(Arc::clone(&real.disk))), ..real };
        let mut examined = Vec::new();
        for path in directories {
            let contents = examine(&*environment.disk, path).await;
            examined.push(contents.map_err(|error| ServeError(format!("{}: {error}.", path.display())))?);
        }
        let store = examined.iter().find_map(|contents| contents.store).ok_or_else(|| no_catalog(&[]))?;
        if let Some(other) = examined.iter().find(|contents| contents.store.is_some_and(|own| own != store)) {
            return Err(ServeError(format!("{} belongs to another store. Export it separately.", other.path.display())));
        }
        let (log, unreadable_logs) = newest_log(&*environment.disk, &examined, store).await?;
        let rows = load_rows(&examined, log.as_ref(), scratch, &unreadable_logs).await?;

        let chunks = ZoneIndex::ALL.map(|zone| Arc::new(Retired::new(environment.clone(), store, zone)));
        for (zone, chunks) in ZoneIndex::ALL.into_iter().zip(&chunks) {
            // Each segment file names its zone, so a directory of an unknown zone is offered to all three.
            let own = examined.iter().filter(|contents| contents.zone.is_none_or(|own| own == zone));
            let loaded = chunks.load(own.map(|contents| contents.path.to_owned()).collect()).await;
            loaded.map_err(|error| ServeError(format!("Cannot list the segment files: {error}.")))?;
        }
        let offline = |chunks: Arc<Retired>| -> Arc<dyn Zone> {
            Arc::new(ZoneSlot::new(Settings::default().chunk_bytes_max, None).with_retired(chunks))
        };
        let shares: Vec<KeyShare> = examined.into_iter().flat_map(|contents| contents.shares).collect();
        // A ring needs a current key, although this store encrypts nothing.
        let unused = MasterKey::generate(&*environment.random);
        let store = Store::start(StoreParts {
            catalog: Arc::new(Catalog::new(ReadOnlyRows { rows: Arc::clone(&rows), limits: Limits::default() })),
            zones: chunks.map(offline),
            random: Arc::clone(&environment.random),
            keys: KeyRing::with_former(unused, file.keys().cloned().chain(recover_all(&shares)).collect()),
            config: without_retries(config),
        });
        Ok(Self { store, rows, unreadable_logs })
    }
}

/// Data that the directories lack never appears later, so a read must not wait for it. The pause before a retry therefore exceeds
/// the request's timeout.
fn without_retries(mut config: StoreConfig) -> StoreConfig {
    config.runs_jobs = false;
    config.request_timeout = READ_TIMEOUT;
    config.retry_pause = READ_TIMEOUT * 2;
    config.retry_pause_max = config.retry_pause;
    config.replicator.read_rounds_max = 1;
    config.zones.read_deadline = READ_TIMEOUT;
    config
}

fn no_catalog(problems: &[String]) -> ServeError {
    let message = "No directory has a readable catalog. If another zone has a diverged-N-M directory of the same history, name \
                   that one too.";
    ServeError(problems.iter().fold(message.to_owned(), |message, problem| message + "\n  " + problem))
}

async fn examine<'a>(disk: &dyn Disk, path: &'a Path) -> Result<Contents<'a>, Failure> {
    let names = disk.read_directory(path).await?;
    // A zone's own directory has a lock file. Other contents have one only if an administrator has moved them.
    let is_set_aside = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("diverged-"));
    if !is_set_aside && names.iter().any(|name| name == "lock") {
        let found = zone_directory::diverged(disk, path).await?;
        let hint = if found.is_empty() { String::new() } else { format!(". It has {}", found.join(", ")) };
        return Err(format!("a gateway may use this directory. Name a diverged-N-M directory inside a zone{hint}").into());
    }
    let shares: Vec<KeyShare> = read_shares(disk, path).await?.into_iter().filter_map(|(_, share)| share.ok()).collect();
    match zone_directory::inspect(disk, path).await? {
        Inspection::Identity(identity) => {
            let zone = ZoneIndex::ALL.into_iter().find(|zone| identity.zones[zone.get()] == identity.zone);
            let catalogs = if identity.state == ZoneState::Formed { vec![identity.catalog] } else { Vec::new() };
            Ok(Contents { path, store: Some(identity.store), zone, catalogs, shares })
        }
        Inspection::NoIdentity(_) => {
            let mut catalogs: Vec<u64> = names.iter().filter_map(|name| name.strip_prefix("log-")?.parse().ok()).collect();
            catalogs.sort_unstable();
            let mut store = shares.first().map(|share| share.store);
            for number in &catalogs {
                store = store_of_log(disk, &path.join(format!("log-{number}"))).await.or(store);
            }
            Ok(Contents { path, store, zone: shares.first().map(|share| share.zone), catalogs, shares })
        }
        Inspection::Empty { .. } => Err("it is empty. Name a diverged-N-M directory inside a zone".into()),
        Inspection::Foreign(reason) => Err(format!("{reason}. Name a diverged-N-M directory inside a zone").into()),
    }
}

/// The store that the first readable file of a log names.
async fn store_of_log(disk: &dyn Disk, log: &Path) -> Option<StoreId> {
    for name in disk.read_directory(log).await.ok()? {
        let read = async { disk.open(&log.join(&name), OpenMode::Read).await?.read_at(0, FILE_HEADER_LENGTH as usize).await };
        if let Some(header) = read.await.ok().and_then(|bytes| FileHeader::decode(&bytes)) {
            return Some(header.store);
        }
    }
    None
}

/// The most recent log (L3), and the logs that cannot be read. Fails if the logs are of different histories.
async fn newest_log(
    disk: &dyn Disk,
    all: &[Contents<'_>],
    store: StoreId,
) -> Result<(Option<LogFound>, Vec<String>), ServeError> {
    let mut logs = Vec::new();
    let mut unreadable = Vec::new();
    for contents in all {
        for number in &contents.catalogs {
            let path = contents.path.join(format!("log-{number}"));
            match ZoneLog::scan(disk, path.clone(), store, any_write, &AtomicU64::new(0)).await {
                Ok((log, outline)) => logs.push((log, outline, contents.path)),
                Err(error) => unreadable.push(format!("{}: {error}", path.display())),
            }
        }
    }
    logs.sort_by_key(|(log, ..)| Reverse((log.end().position.epoch, log.end().position.index)));
    let mut logs = logs.into_iter();
    let Some((newest, outline, path)) = logs.next() else { return Ok((None, unreadable)) };
    for (_, older_outline, older_path) in logs {
        if outline.includes(older_outline.committed()) == Includes::No {
            return Err(ServeError(format!(
                "{} and {} hold different histories. Export them separately.",
                path.display(),
                older_path.display()
            )));
        }
    }
    Ok((Some(newest), unreadable))
}

/// Returns the rows of the first checkpoint that can be replayed. If none can, the error also lists the unreadable logs.
async fn load_rows(
    examined: &[Contents<'_>],
    log: Option<&LogFound>,
    scratch: &Path,
    unreadable_logs: &[String],
) -> Result<Arc<dyn KeyValue>, ServeError> {
    let mut checkpoints = Vec::new();
    for contents in examined {
        checkpoints.extend(contents.catalogs.iter().map(|number| contents.path.join(format!("checkpoint-{number}"))));
    }
    let mut problems = unreadable_logs.to_vec();
    for (number, checkpoint) in checkpoints.into_iter().enumerate() {
        match replay(&checkpoint, log, &scratch.join(number.to_string())).await {
            Ok(rows) => return Ok(rows),
            Err(error) => problems.push(format!("{}: {error}", checkpoint.display())),
        }
    }
    Err(no_catalog(&problems))
}

/// Opens a view of a checkpoint, and applies the rest of the log to it in memory.
async fn replay(checkpoint: &Path, log: Option<&LogFound>, scratch: &Path) -> Result<Arc<dyn KeyValue>, Failure> {
    let rows = LsmTreeEngine::open_view(checkpoint, scratch)?;
    let mut applied = rows.applied().map_or(0, |applied| applied.index);
    let Some(log) = log else { return if applied == 0 { Err("it has no rows".into()) } else { Ok(rows) } };
    loop {
        let batches = log.read(applied + 1, READ_BYTES).await?;
        let Some(last) = batches.last() else { return Ok(rows) };
        applied = last.position.index;
        for batch in &batches {
            rows.apply(&writes::decode(batch.payload())?, batch.position)?;
        }
    }
}

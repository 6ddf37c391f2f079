//! A zone's directory: its identity, its lock, and checks that it still exists.
//!
//! The file `identity` names the store, the zone and its incarnation, records whether the zone may vote, and holds its epoch
//! promise (L2). It is replaced atomically (write a temporary file, sync, rename, sync the directory).
//! [`ZoneDirectory::check_present`] implements L6: after a sync, it verifies that a restart would find the directory that was
//! written to.

mod aside;
mod own;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreId, ZoneName, crc};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::aside::{Keep, Removal, diverged, remove_retired, retire_contents, retired, set_aside};
use self::own::{Holding, IDENTITY, Layout, holding};
pub use self::own::{free_catalog, is_log_file, logs, remove_log};
use crate::{Disk, EntryKind, File, LockGuard, Metadata, OpenMode};

/// The newest format in an identity file that this build accepts.
pub const IDENTITY_FORMAT: u32 = cairn_types::StoreFormat::CURRENT.0;
/// The maximum length of an identity file.
const IDENTITY_LENGTH_MAX: usize = 64 * 1024;
/// The prefix of the files that hold the zone's shares of the master keys (K1).
pub const KEY_SHARE: &str = "key-share-";

/// The reason why a zone with [`Access::ReadOnly`] is offline.
pub const READ_ONLY: &str = "its disk is read-only";

/// What this process can do in a zone's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It can open files for writing.
    Writable,
    /// It can open them only for reading.
    ReadOnly,
    /// The check has failed for another reason.
    Unknown,
    /// The path no longer leads to the zone (L6).
    Gone,
}

/// Tries to open the identity file of the zone at `path`, and changes nothing.
pub async fn access(disk: &dyn Disk, path: &Path) -> Access {
    let identity = path.join("identity");
    let Err(error) = disk.open(&identity, OpenMode::Write).await else { return Access::Writable };
    if crate::forbids_writes(&error) && disk.open(&identity, OpenMode::Read).await.is_ok() {
        Access::ReadOnly
    } else {
        Access::Unknown
    }
}

/// Whether the zone may vote and serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ZoneState {
    /// The store is being initialized, and nothing has been acknowledged (L8).
    Forming,
    /// A full member.
    Formed,
    /// Its catalog is being rebuilt from the other zones. It neither votes nor serves reads (L7).
    Rebuilding,
}

/// The contents of the file `identity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The store format that a binary must support to open this zone (U2).
    pub format: u32,
    /// The store that the zone belongs to.
    pub store: StoreId,
    /// The zone's name.
    pub zone: ZoneName,
    /// The store's zones in order.
    pub zones: [ZoneName; ZONE_COUNT],
    /// Which of the zones were mount points when this was written (L9).
    pub mount_points: [bool; ZONE_COUNT],
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// Whether the zone may vote and serve.
    pub state: ZoneState,
    /// The highest epoch that this zone has promised (L2).
    pub promise: u64,
    /// The number N of the current catalog, in the directories `log-N` and `checkpoint-N`. A copy is built under a higher number,
    /// and updating this field switches to it atomically.
    pub catalog: u64,
    /// The directory in which the zone last served (L12). A store that was copied or moved has none until its three zones have
    /// all voted there. Releases before 0.3.0 ignore this field, and drop it when they open the zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The file to which Cairn wrote this identity. Releases before 0.7.0 ignore this field, and drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<IdentityFile>,
    /// A random ID of the last choice of this zone's history (L12). The catalog awaits a review if it has not recorded that ID
    /// (P5). Releases before 0.8.0 ignore this field, and drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub choice: Option<u64>,
}

/// Identifies the file that an identity was written to. An identity in any other file was copied by another program, possibly
/// over the zone's own files (P5). Each start writes a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityFile {
    inode: u64,
    /// The creation time. It is compared too, because a copy that replaces a deleted file can get the same inode.
    created: Option<u64>,
    /// How often the identity was found in another file.
    copies: u64,
}

impl IdentityFile {
    /// Returns this record, with one more copy counted if `file` is not the recorded file.
    fn found_in(self, file: &Metadata) -> Self {
        let has_other_creation_time = matches!((self.created, file.created), (Some(recorded), Some(found)) if recorded != found);
        let is_copy = self.inode != file.inode || has_other_creation_time;
        Self { copies: self.copies + u64::from(is_copy), ..self }
    }
}

/// Identifies a directory. A copy of the directory has another inode, and a moved one has another path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    path: String,
    /// The inode of the lock file, which Cairn never replaces.
    inode: u64,
}

impl Origin {
    /// Whether both identify the same directory.
    pub fn matches(&self, other: &Self) -> bool {
        Path::new(&self.path) == Path::new(&other.path) && self.inode == other.inode
    }
}

/// What is found at a zone's path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inspection {
    /// A missing or empty directory.
    Empty {
        /// Whether a directory of this name exists.
        exists: bool,
    },
    /// A zone of some store.
    Identity(Identity),
    /// Cairn's files without a readable identity. They cannot vote (L7), and may be another store's or another history's (L15).
    NoIdentity(String),
    /// Foreign contents, which must not be modified.
    Foreign(String),
}

/// Excludes other processes from a zone's directory until it is dropped (L10), even while the directory is being reopened.
pub struct ZoneLock {
    /// The inode of the lock file. An emptied directory has a different one or none.
    inode: u64,
    _guard: Box<dyn LockGuard>,
}

impl ZoneLock {
    /// Locks the directory, creating the lock file if necessary. Fails with `WouldBlock` if another process holds it.
    pub async fn take(disk: &dyn Disk, path: &Path) -> io::Result<Arc<Self>> {
        let file = path.join("lock");
        let guard = disk.lock(&file).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::new(error.kind(), "another process uses it"),
            _ => error,
        })?;
        let inode = disk.metadata(&file).await?.inode;
        Ok(Arc::new(Self { inode, _guard: guard }))
    }

    /// Like [`ZoneLock::take`], but returns `None` if the lock file does not exist, in which case no process holds it.
    pub async fn take_existing(disk: &dyn Disk, path: &Path) -> io::Result<Option<Arc<Self>>> {
        match disk.metadata(&path.join("lock")).await {
            Ok(_) => Self::take(disk, path).await.map(Some),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Identifies the locked directory, which is at `path`.
    fn origin(&self, path: &Path) -> Origin {
        Origin { path: path.to_string_lossy().into_owned(), inode: self.inode }
    }

    /// Whether this lock belongs to the directory that is now at this path.
    pub async fn is_on(&self, disk: &dyn Disk, path: &Path) -> bool {
        disk.metadata(&path.join("lock")).await.is_ok_and(|metadata| metadata.inode == self.inode)
    }
}

/// A zone's directory in use by this process.
pub struct ZoneDirectory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    identity: Mutex<Identity>,
    /// The inode of the identity file, to detect that the directory was replaced.
    inode: AtomicU64,
    /// The inode of the identity file that is about to replace it. Otherwise equal to `inode`.
    inode_next: AtomicU64,
    device: u64,
    lock: Arc<ZoneLock>,
}

/// Why an identity file cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The file is corrupt.
    #[error("{0}")]
    Unreadable(String),
    /// The file is intact, but a newer version wrote it.
    #[error("its format is {0}, this build reads {IDENTITY_FORMAT}: a newer version of Cairn wrote it")]
    Newer(u64),
}

/// The field that every format of the identity has.
#[derive(Deserialize)]
struct Versioned {
    format: u64,
}

impl Identity {
    /// Whether the zone last served in the directory at `path`, which `lock` holds (L12).
    pub fn has_origin(&self, lock: Option<&ZoneLock>, path: &Path) -> bool {
        let (Some(lock), Some(origin)) = (lock, &self.origin) else { return false };
        origin.matches(&lock.origin(path))
    }

    /// How often the zone's files were found to be copies (P5).
    pub fn copies(&self) -> u64 {
        self.file.map_or(0, |file| file.copies)
    }

    fn encode(&self) -> io::Result<Bytes> {
        let mut text = serde_json::to_vec_pretty(self).map_err(io::Error::other)?;
        let checksum = crc::of(&text);
        text.extend_from_slice(format!("\ncrc32c {checksum:08x}\n").as_bytes());
        Ok(Bytes::from(text))
    }

    /// Decodes an identity file and verifies its checksum.
    pub fn decode(bytes: &[u8]) -> Result<Self, IdentityError> {
        let unreadable = |reason: &str| IdentityError::Unreadable(reason.to_owned());
        let text = std::str::from_utf8(bytes).map_err(|_| unreadable("it is not text"))?;
        let (body, checksum) = text.rsplit_once("\ncrc32c ").ok_or_else(|| unreadable("its checksum is missing"))?;
        let expected = u32::from_str_radix(checksum.trim_end(), 16).map_err(|_| unreadable("its checksum is not a number"))?;
        if crc::of(body.as_bytes()) != expected {
            return Err(unreadable("its checksum does not match"));
        }
        let json = |error: serde_json::Error| IdentityError::Unreadable(error.to_string());
        let Versioned { format } = serde_json::from_str(body).map_err(json)?;
        if format > u64::from(IDENTITY_FORMAT) {
            return Err(IdentityError::Newer(format));
        }
        serde_json::from_str(body).map_err(json)
    }
}

/// Inspects a zone's path and changes nothing.
pub async fn inspect(disk: &dyn Disk, path: &Path) -> io::Result<Inspection> {
    let names = match disk.read_directory(path).await {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Inspection::Empty { exists: false }),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return Ok(Inspection::Foreign("it is a file, not a directory".to_owned()));
        }
        Err(error) => return Err(error),
    };
    let mut problem = "the file identity is missing".to_owned();
    if names.iter().any(|name| name == IDENTITY) {
        if disk.entry_kind(&path.join(IDENTITY)).await?.is_some_and(|kind| kind != EntryKind::File) {
            return Ok(Inspection::Foreign("its entry \"identity\" is not a regular file".to_owned()));
        }
        let file = disk.open(&path.join(IDENTITY), OpenMode::Read).await?;
        match Identity::decode(&file.read_at(0, IDENTITY_LENGTH_MAX).await?) {
            Ok(mut identity) => {
                let metadata = file.metadata().await?;
                identity.file = identity.file.map(|recorded| recorded.found_in(&metadata));
                return Ok(Inspection::Identity(identity));
            }
            // A newer format must not be mistaken for data loss.
            Err(error @ IdentityError::Newer(_)) => {
                return Ok(Inspection::Foreign(format!("the file identity cannot be read: {error}")));
            }
            Err(error) => problem = format!("the file identity cannot be read: {error}"),
        }
    }
    inspect_contents(disk, path, &names, problem).await
}

/// The names that file systems, NAS systems and file managers add to a directory by themselves.
const SYSTEM_ENTRIES: &str = "
    lost+found .snapshot .snapshots ~snapshot #snapshot .zfs @Recently-Snapshot @eaDir .@__thumb #recycle @Recycle .recycle
    $RECYCLE.BIN Thumbs.db desktop.ini .directory .DS_Store .AppleDouble .fseventsd .Spotlight-V100 .TemporaryItems .Trashes
    .Trash aquota.user aquota.group";

/// Whether the storage system or a file manager, and not a user, creates an entry of this name.
pub fn is_system_entry(name: &str) -> bool {
    SYSTEM_ENTRIES.split_whitespace().chain(["System Volume Information"]).any(|known| known.eq_ignore_ascii_case(name))
        || name.starts_with("._")
        || name.starts_with(".Trash-")
}

/// Whether a directory with this entry still counts as empty. `rm -r ZONE/*` leaves the `.gitignore` that a gateway has written.
///
/// Such an entry is no evidence that a disk is mounted: the directory gets the checks of any empty one (L9).
pub fn is_incidental(name: &str) -> bool {
    name == ".gitignore" || is_system_entry(name)
}

/// Inspects a directory that has no readable identity. Foreign files beside Cairn's do not prevent a rebuild, which leaves them.
async fn inspect_contents(disk: &dyn Disk, path: &Path, names: &[String], problem: String) -> io::Result<Inspection> {
    let mut first_foreign = None;
    let mut has_empty_directories = false;
    for name in names.iter().filter(|name| !is_incidental(name) && *name != "lock") {
        if aside::is_diverged(name) {
            return Ok(Inspection::NoIdentity(problem));
        }
        let role = if aside::is_retired(name) { Some(aside::ROLE) } else { Layout::Contents.role(name) };
        match holding(disk, &path.join(name), role).await? {
            // An initialization was interrupted.
            Holding::Own | Holding::Nothing if name == "identity.new" => {}
            Holding::Own => return Ok(Inspection::NoIdentity(problem)),
            Holding::Foreign => first_foreign = first_foreign.or(Some(name)),
            Holding::Nothing => has_empty_directories = true,
        }
    }
    Ok(match first_foreign {
        Some(name) => Inspection::Foreign(format!("it holds {name:?}, which does not belong in a zone")),
        None if has_empty_directories => Inspection::NoIdentity(problem),
        None => Inspection::Empty { exists: true },
    })
}

async fn write_identity(
    disk: &dyn Disk,
    path: &Path,
    identity: &mut Identity,
    inode_next: Option<&AtomicU64>,
) -> io::Result<u64> {
    let new = path.join("identity.new");
    match disk.remove_file(&new).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&new, OpenMode::CreateNew).await?;
    let Metadata { inode, created, .. } = file.metadata().await?;
    identity.file = Some(IdentityFile { inode, created, copies: identity.copies() });
    file.write_at(0, &[identity.encode()?]).await?;
    file.sync_data().await?;
    if let Some(inode_next) = inode_next {
        inode_next.store(inode, Ordering::Release);
    }
    disk.rename(&new, &path.join("identity")).await?;
    disk.sync_directory(path).await?;
    Ok(inode)
}

/// Returns `held` if it belongs to this directory, and otherwise takes a new lock.
async fn lock_for(disk: &dyn Disk, path: &Path, held: Option<Arc<ZoneLock>>) -> io::Result<Arc<ZoneLock>> {
    if let Some(lock) = held {
        if lock.is_on(disk, path).await {
            return Ok(lock);
        }
        drop(lock);
    }
    ZoneLock::take(disk, path).await
}

impl ZoneDirectory {
    /// Creates a zone in an empty directory, or overwrites an existing identity.
    pub async fn create(disk: Arc<dyn Disk>, path: &Path, identity: Identity) -> io::Result<Self> {
        Self::create_with(disk, path, identity, None).await
    }

    /// Like [`ZoneDirectory::create`], with a lock that this process may already hold.
    pub async fn create_with(
        disk: Arc<dyn Disk>,
        path: &Path,
        mut identity: Identity,
        lock: Option<Arc<ZoneLock>>,
    ) -> io::Result<Self> {
        disk.create_directory(path).await?;
        let ancestors = path.ancestors().skip(1).filter(|ancestor| !ancestor.as_os_str().is_empty());
        for (height, ancestor) in ancestors.enumerate() {
            match disk.sync_directory(ancestor).await {
                // The parent must be synced. A higher ancestor may be unreadable for this user, who then did not create it.
                Err(error) if height == 0 || error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
                _ => {}
            }
        }
        let lock = lock_for(&*disk, path, lock).await?;
        let inode = write_identity(&*disk, path, &mut identity, None).await?;
        Self::new(disk, path, identity, inode, lock).await
    }

    /// Opens an inspected zone. Fails if its identity has changed since.
    pub async fn open(disk: Arc<dyn Disk>, path: &Path, expected: &Identity) -> io::Result<Self> {
        Self::open_with(disk, path, expected, None).await
    }

    /// Like [`ZoneDirectory::open`], with a lock that this process may already hold.
    pub async fn open_with(
        disk: Arc<dyn Disk>,
        path: &Path,
        expected: &Identity,
        lock: Option<Arc<ZoneLock>>,
    ) -> io::Result<Self> {
        let lock = lock_for(&*disk, path, lock).await?;
        // An existing entry may not be durable yet, if a process exited or a sync failed just after creating it.
        disk.sync_directory(path).await?;
        if let Some(parent) = path.parent() {
            disk.sync_directory(parent).await?;
        }
        let inode = disk.metadata(&path.join("identity")).await?.inode;
        match inspect(&*disk, path).await? {
            // The comparison ignores the field `file`.
            Inspection::Identity(identity) if identity == (Identity { file: identity.file, ..expected.clone() }) => {
                Self::new(disk, path, identity, inode, lock).await
            }
            other => Err(io::Error::other(format!("the zone's identity changed while it was opened: {other:?}"))),
        }
    }

    async fn new(disk: Arc<dyn Disk>, path: &Path, identity: Identity, inode: u64, lock: Arc<ZoneLock>) -> io::Result<Self> {
        let device = disk.metadata(&path.join("identity")).await?.device;
        Ok(Self {
            disk,
            path: path.to_path_buf(),
            identity: Mutex::new(identity),
            inode: AtomicU64::new(inode),
            inode_next: AtomicU64::new(inode),
            device,
            lock,
        })
    }

    /// The lock that excludes other processes.
    pub fn lock(&self) -> &Arc<ZoneLock> {
        &self.lock
    }

    /// Identifies this directory.
    pub fn origin(&self) -> Origin {
        self.lock.origin(&self.path)
    }

    /// Whether the zone last served in this directory (L12).
    pub fn is_at_origin(&self) -> bool {
        self.identity.lock().has_origin(Some(&self.lock), &self.path)
    }

    /// The zone's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The disk it is on.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Its current identity.
    pub fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// The directory of the current catalog's log.
    pub fn log_path(&self) -> PathBuf {
        self.path.join(format!("log-{}", self.identity.lock().catalog))
    }

    /// The directory of the current catalog's key-value store.
    pub fn checkpoint_path(&self) -> PathBuf {
        self.path.join(format!("checkpoint-{}", self.identity.lock().catalog))
    }

    /// Deletes the superseded catalogs and an unfinished copy. Returns the number for the next copy.
    pub async fn remove_other_catalogs(&self) -> io::Result<u64> {
        self.check_present().await?;
        let current = self.identity.lock().catalog;
        let names = self.disk.read_directory(&self.path).await?;
        let numbers: BTreeSet<u64> = names.iter().filter_map(|name| own::catalog_number(name)).collect();
        for number in numbers.range(..current) {
            own::remove_catalog(&*self.disk, &self.path, *number).await?;
        }
        let mut next = current + 1;
        if numbers.contains(&next) {
            next = free_catalog(&*self.disk, &self.path, next).await?;
        }
        self.disk.sync_directory(&self.path).await?;
        Ok(next)
    }

    /// Durably changes the identity. Calls must not overlap.
    pub async fn update(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        self.check_present().await?;
        let mut identity = self.identity();
        change(&mut identity);
        let inode = write_identity(&*self.disk, &self.path, &mut identity, Some(&self.inode_next)).await?;
        self.inode.store(inode, Ordering::Release);
        *self.identity.lock() = identity;
        Ok(())
    }

    /// L6: checks that the path still leads to the identity file that this process wrote or opened. Call it after a sync and
    /// before acknowledging.
    pub async fn check_present(&self) -> io::Result<()> {
        let metadata = self.disk.metadata(&self.path.join("identity")).await.map_err(|error| {
            io::Error::new(error.kind(), format!("the zone's directory {} is gone: {error}", self.path.display()))
        })?;
        let inodes = [self.inode.load(Ordering::Acquire), self.inode_next.load(Ordering::Acquire)];
        if !inodes.contains(&metadata.inode) || metadata.device != self.device {
            return Err(io::Error::other(format!("the zone's directory {} was replaced by another", self.path.display())));
        }
        Ok(())
    }

    /// Like [`access`], for the directory that was opened.
    pub async fn access(&self) -> Access {
        if self.check_present().await.is_ok() { access(&*self.disk, &self.path).await } else { Access::Gone }
    }

    /// L6 for a synced file: checks that the directory is present and the file is still linked.
    pub async fn check_linked(&self, file: &dyn File) -> io::Result<()> {
        self.check_present().await?;
        if file.metadata().await?.links == 0 {
            return Err(io::Error::other(format!("a file of the zone in {} was removed while in use", self.path.display())));
        }
        Ok(())
    }
}

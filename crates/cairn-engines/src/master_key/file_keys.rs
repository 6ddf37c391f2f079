//! The unwrapped contents of a master key file, and the copy of its wrapped keys that each embedded zone keeps (K1).

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_disk::{Disk, OpenMode};
use cairn_store::secrets::{KeyRing, MasterKey, MasterKeyId};

/// The name of the copy in a zone directory. With this prefix, the file is retired and set aside like a share.
pub const WRAPPED_COPY: &str = "key-share-wrapped";
/// Twice the size limit of a master key file, because the copy adds each key's ID.
const COPY_BYTES_MAX: usize = 128 << 10;

/// A key of the master key file.
#[derive(Debug, Clone)]
pub struct FileKey {
    /// The key itself.
    pub key: MasterKey,
    /// Vault's ciphertext, if the file holds the key in that form.
    pub ciphertext: Option<String>,
}

/// The keys of the master key file, in its order. Empty if the gateway has no such file.
#[derive(Debug, Clone, Default)]
pub struct FileKeys {
    keys: Arc<[FileKey]>,
    is_doubted: Arc<AtomicBool>,
}

impl FromIterator<FileKey> for FileKeys {
    /// Keeps each key once. A key that also appears unwrapped does not count as wrapped.
    fn from_iter<Keys: IntoIterator<Item = FileKey>>(keys: Keys) -> Self {
        let mut distinct: Vec<FileKey> = Vec::new();
        for next in keys {
            match distinct.iter_mut().find(|known| known.key.id() == next.key.id()) {
                Some(known) if next.ciphertext.is_none() => known.ciphertext = None,
                Some(_) => {}
                None => distinct.push(next),
            }
        }
        Self { keys: distinct.into(), is_doubted: Arc::default() }
    }
}

impl FileKeys {
    /// The keys, in the file's order.
    pub fn keys(&self) -> impl Iterator<Item = &MasterKey> {
        self.keys.iter().map(|entry| &entry.key)
    }

    /// A ring whose current key is the file's first.
    pub fn ring(&self) -> Option<KeyRing> {
        let mut keys = self.keys().cloned();
        Some(KeyRing::with_former(keys.next()?, keys.collect()))
    }

    /// Whether the file has this key, in either form.
    pub fn contains(&self, id: MasterKeyId) -> bool {
        self.keys().any(|key| key.id() == id)
    }

    /// The key's ciphertext, if it is wrapped.
    pub fn ciphertext(&self, id: MasterKeyId) -> Option<&str> {
        self.wrapped().find(|(own, _)| *own == id).map(|(_, ciphertext)| ciphertext)
    }

    /// Whether the file has this key only in wrapped form.
    pub fn is_wrapped(&self, id: MasterKeyId) -> bool {
        self.ciphertext(id).is_some()
    }

    /// Whether any key is wrapped.
    pub fn has_wrapped(&self) -> bool {
        self.wrapped().next().is_some()
    }

    /// Records whether Vault has just failed to unwrap a key. The shares of wrapped keys are then not removed, because they may
    /// be that key's last copy on a disk.
    pub fn set_doubted(&self, is_doubted: bool) {
        self.is_doubted.store(is_doubted, Ordering::Relaxed);
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.is_doubted.load(Ordering::Relaxed)
    }

    /// The ID and the ciphertext of each wrapped key.
    pub fn wrapped(&self) -> impl Iterator<Item = (MasterKeyId, &str)> {
        self.keys.iter().filter_map(|entry| Some((entry.key.id(), entry.ciphertext.as_deref()?)))
    }

    /// Makes a zone's copy match the wrapped keys, atomically and durably. The copy is itself a valid master key file.
    pub(super) async fn update_copy(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        let lines: Vec<String> = self.wrapped().map(|(id, ciphertext)| format!("{ciphertext} # {id}\n")).collect();
        let text = lines.concat();
        let path = directory.join(WRAPPED_COPY);
        let before = match read_copy(disk, directory).await {
            Ok(before) if before == text => return Ok(()),
            Ok(before) => before,
            // A file that cannot be read is replaced, but not removed.
            Err(_) if text.is_empty() => return Ok(()),
            Err(_) => String::new(),
        };
        for (_, id) in before.lines().filter_map(|line| line.split_once(" # ")) {
            if self.keys().all(|key| key.id().to_string() != id) {
                tracing::warn!(id, "removing the zone's copy of a wrapped key that is no longer in the master key file");
            }
        }
        if text.is_empty() {
            disk.remove_file(&path).await?;
        } else {
            let temporary = path.with_extension("new");
            // A crash may have left the temporary file. An error is ignored here, because creating the file then fails too.
            let _ = disk.remove_file(&temporary).await;
            let file = disk.open(&temporary, OpenMode::CreateNew).await?;
            file.write_at(0, &[Bytes::from(text)]).await?;
            file.sync_data().await?;
            disk.rename(&temporary, &path).await?;
        }
        disk.sync_directory(directory).await
    }
}

/// Returns a zone's copy of the wrapped keys, which is empty if it has none.
pub(super) async fn read_copy(disk: &dyn Disk, directory: &Path) -> io::Result<String> {
    match disk.open(&directory.join(WRAPPED_COPY), OpenMode::Read).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        file => Ok(String::from_utf8_lossy(&file?.read_at(0, COPY_BYTES_MAX).await?).into_owned()),
    }
}

/// Whether a copy from [`read_copy`] has this key.
pub(super) fn copy_has(copy: &str, id: MasterKeyId) -> bool {
    copy.contains(&format!(" # {id}\n"))
}

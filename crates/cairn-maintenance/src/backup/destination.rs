//! The destination of a store's backups: its key, its JSON documents and its generations.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Random;
use cairn_store::secrets::KeyRing;
use cairn_types::{StoreId, crc};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use super::cipher::{self, BackupKey, KEY_BYTES, Opener, Sealer};
use super::files::{CORRUPT, FORMAT, KEY_PREFIX, Manifest, OWNER, Owner, PieceName, generation_of, manifest_name};
use super::medium::{Medium, NewFile};
use super::{BackupError, BackupResult, at};

const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Binds a sealed key to its use. No access key has this ID.
const KEY_CONTEXT: &str = "the key of a backup";
/// The requests that a remote gets at once.
const REQUESTS_AT_ONCE: usize = 32;

/// The files of one catalog database at a destination. Those of the first database include the manifests.
#[derive(Clone)]
pub(super) struct Destination {
    pub medium: Arc<dyn Medium>,
    key: Option<BackupKey>,
    /// The start of this database's names.
    prefix: String,
}

impl Destination {
    pub fn unencrypted(medium: Arc<dyn Medium>) -> Self {
        Self { medium, key: None, prefix: String::new() }
    }

    /// Opens a destination to read it. A copy of a remote in a directory is encrypted too.
    pub async fn open(medium: Arc<dyn Medium>, keys: Option<&KeyRing>) -> BackupResult<Self> {
        let plain = Self::unencrypted(medium);
        match plain.secret(keys).await? {
            Some(secret) => Ok(plain.with_secret(&secret)),
            // A remote's files are never trusted unless they are authenticated.
            None if plain.medium.is_remote() => Err(plain.without_backup()),
            None => Ok(plain),
        }
    }

    /// Opens a destination to write to it. A new remote gets a key.
    pub async fn open_to_write(medium: Arc<dyn Medium>, keys: &KeyRing, random: &dyn Random) -> BackupResult<Self> {
        let plain = Self::unencrypted(medium);
        if let Some(secret) = plain.secret(Some(keys)).await? {
            return Ok(plain.with_secret(&secret));
        }
        if !plain.medium.is_remote() {
            return Ok(plain);
        }
        if plain.names("").await?.iter().any(|name| name == OWNER) {
            return Err(plain.refused("has lost the files key-*, or holds a backup that is not encrypted. Name a new prefix"));
        }
        let mut secret = Zeroizing::new(vec![0; KEY_BYTES]);
        random.fill(&mut secret);
        plain.write_key(&secret, keys, random).await?;
        Ok(plain.with_secret(&secret))
    }

    /// Lets the current master key open an encrypted destination.
    pub async fn add_current_key(&self, keys: &KeyRing, random: &dyn Random) -> BackupResult<()> {
        let plain = Self::unencrypted(Arc::clone(&self.medium));
        if self.key.is_none() || plain.secret(Some(&KeyRing::new(keys.current().clone()))).await.is_ok() {
            return Ok(());
        }
        let secret = plain.secret(Some(keys)).await?.ok_or_else(|| plain.without_backup())?;
        plain.write_key(&secret, keys, random).await
    }

    fn with_secret(self, secret: &[u8]) -> Self {
        Self { key: Some(BackupKey::new(secret)), ..self }
    }

    /// The destination's key. `None` if it has no key file.
    async fn secret(&self, keys: Option<&KeyRing>) -> BackupResult<Option<Zeroizing<Vec<u8>>>> {
        let names = self.names("").await?;
        let ids: Vec<&str> = names.iter().filter_map(|name| name.strip_prefix(KEY_PREFIX)).collect();
        if ids.is_empty() {
            return Ok(None);
        }
        let mut error = BackupError::MissingKey(format!(
            "{} is encrypted, and needs master key {}. To read it, set --master-key-file to a file with that key. To back up a \
             store without that key, name a new prefix",
            self.locate("").display(),
            ids.join(" or ")
        ));
        let Some(keys) = keys else { return Err(error) };
        for id in keys.ids().map(|id| id.to_string()).filter(|id| ids.contains(&id.as_str())) {
            let name = format!("{KEY_PREFIX}{id}");
            match keys.open(&self.reader(&name).await?.read(0, DOCUMENT_BYTES_MAX).await?, KEY_CONTEXT) {
                Ok(secret) => return Ok(Some(secret)),
                Err(_) => error = BackupError::Damaged(self.locate(&name), CORRUPT),
            }
        }
        Err(error)
    }

    async fn write_key(&self, secret: &[u8], keys: &KeyRing, random: &dyn Random) -> BackupResult<()> {
        let sealed = keys.seal(secret, KEY_CONTEXT, random).map_err(|error| BackupError::Refused(error.to_string()))?;
        self.replace(&format!("{KEY_PREFIX}{}", keys.current().id()), sealed).await
    }

    /// The files of the catalog database with this number.
    pub fn database(&self, number: usize) -> Self {
        Self { prefix: if number == 0 { String::new() } else { format!("database-{number}/") }, ..self.clone() }
    }

    pub fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix).trim_end_matches('/').to_owned()
    }

    pub fn locate(&self, name: &str) -> PathBuf {
        self.medium.locate(&self.full_name(name))
    }

    pub fn refused(&self, reason: &str) -> BackupError {
        BackupError::Refused(format!("{} {reason}", self.locate("").display()))
    }

    pub fn without_backup(&self) -> BackupError {
        self.refused("has no complete backup. Check the name, or run `cairn backup create DESTINATION`")
    }

    /// How many files to transfer at once. A directory blocks the thread, which would make concurrent reads of chunks time out.
    pub fn files_at_once(&self) -> usize {
        if self.medium.is_remote() { REQUESTS_AT_ONCE } else { 1 }
    }

    /// The length that a listing shows for a file with these many bytes.
    pub fn stored_length(&self, length: u64) -> u64 {
        if self.key.is_some() { cipher::stored_length(length) } else { length }
    }

    /// The name of a page of rows. At a remote, it reveals nothing about them.
    pub fn piece_name(&self, store: StoreId, page: &[u8]) -> PieceName {
        let key = self.key.clone().unwrap_or_else(|| BackupKey::new(&store.0.to_le_bytes()));
        let mut name = PieceName::default();
        name.copy_from_slice(&key.digest(b"rows\0", &[page]).as_ref()[..size_of::<PieceName>()]);
        name
    }

    pub async fn list(&self, directory: &str) -> BackupResult<Vec<(String, u64)>> {
        self.medium.list(&self.full_name(directory)).await.map_err(at(&self.locate(directory)))
    }

    pub async fn names(&self, directory: &str) -> BackupResult<Vec<String>> {
        Ok(self.list(directory).await?.into_iter().map(|(name, _)| name).collect())
    }

    pub async fn create_directory(&self, directory: &str) -> BackupResult<()> {
        self.medium.create_directory(&self.full_name(directory)).await.map_err(at(&self.locate(directory)))
    }

    pub async fn sync(&self, directory: &str) -> BackupResult<()> {
        self.medium.sync(&self.full_name(directory)).await.map_err(at(&self.locate(directory)))
    }

    pub async fn remove(&self, name: &str) -> BackupResult<()> {
        self.medium.remove(&self.full_name(name)).await.map_err(at(&self.locate(name)))
    }

    pub async fn writer(&self, name: &str) -> BackupResult<FileWriter> {
        let (path, name) = (self.locate(name), self.full_name(name));
        let sealer = self.key.as_ref().map(|key| Sealer::new(key, &name)).transpose().map_err(at(&path))?;
        let file = self.medium.create(&name).await.map_err(at(&path))?;
        Ok(FileWriter { file, sealer, path })
    }

    /// Errors: [`BackupError::Damaged`] if the file is missing.
    pub async fn reader(&self, name: &str) -> BackupResult<FileReader> {
        let (path, name) = (self.locate(name), self.full_name(name));
        let opened = match &self.key {
            Some(key) => Opener::new(key, &*self.medium, &name).await.map(Some),
            None => self.medium.read(&name, 0, 1).await.map(|_| None),
        };
        match opened {
            Ok(opener) => Ok(FileReader { medium: Arc::clone(&self.medium), name, opener, path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(BackupError::Damaged(path, "is missing")),
            Err(error) => Err(BackupError::Io(path, error)),
        }
    }

    /// Replaces a small file atomically and durably.
    async fn replace(&self, name: &str, contents: Bytes) -> BackupResult<()> {
        let mut writer = self.writer(name).await?;
        writer.append(vec![contents], true).await?;
        writer.publish().await?;
        self.sync("").await
    }

    pub async fn write_document(&self, name: &str, document: &impl Serialize) -> BackupResult<()> {
        let json = serde_json::to_string_pretty(document).map_err(|error| at(&self.locate(name))(error.into()))?;
        self.replace(name, with_checksum(&json).into()).await
    }

    async fn read_document<T: DeserializeOwned>(&self, name: &str) -> BackupResult<T> {
        let bytes = self.reader(name).await?.read(0, DOCUMENT_BYTES_MAX).await?;
        let corrupt = || BackupError::Damaged(self.locate(name), CORRUPT);
        let text = std::str::from_utf8(&bytes).map_err(|_| corrupt())?;
        let (json, _) = text.rsplit_once("\ncrc32c ").filter(|(json, _)| with_checksum(json) == text).ok_or_else(corrupt)?;
        let document: serde_json::Value = serde_json::from_str(json).map_err(|_| corrupt())?;
        let format = &document["format"];
        if format.as_u64().is_none_or(|format| format > FORMAT.into()) {
            let path = self.locate(name);
            let message = format!("{} has backup format {format}, which needs a newer version of Cairn", path.display());
            return Err(BackupError::Refused(message));
        }
        serde_json::from_value(document).map_err(|_| corrupt())
    }

    /// Reads the file that says which store and history the destination belongs to.
    pub async fn owner(&self) -> BackupResult<Owner> {
        match self.read_document(OWNER).await {
            Err(BackupError::Damaged(path, _)) => Err(BackupError::Damaged(
                path,
                "is missing or corrupt. A restore does not need it, but the next backup needs a new directory",
            )),
            other => other,
        }
    }

    /// The numbers of the generations, in ascending order.
    pub async fn generations(&self) -> BackupResult<Vec<u64>> {
        let mut numbers: Vec<u64> = self.names("").await?.iter().filter_map(|name| generation_of(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub async fn manifest(&self, generation: u64) -> BackupResult<Manifest> {
        Ok(Manifest { generation, ..self.read_document(&manifest_name(generation)).await? })
    }

    /// The newest of these generations whose manifest is intact.
    pub async fn newest_manifest(&self, generations: &[u64]) -> BackupResult<Option<Manifest>> {
        for generation in generations.iter().rev() {
            match self.manifest(*generation).await {
                Err(BackupError::Damaged(..)) => {}
                manifest => return manifest.map(Some),
            }
        }
        Ok(None)
    }
}

fn with_checksum(json: &str) -> String {
    format!("{json}\ncrc32c {:08x}\n", crc::of(json.as_bytes()))
}

/// Writes a file, and encrypts it if the destination has a key.
pub(super) struct FileWriter {
    file: Box<dyn NewFile>,
    sealer: Option<Sealer>,
    path: PathBuf,
}

impl FileWriter {
    pub async fn append(&mut self, mut pieces: Vec<Bytes>, is_end: bool) -> BackupResult<()> {
        if let Some(sealer) = &mut self.sealer {
            pieces = vec![sealer.seal(&pieces, is_end).map_err(at(&self.path))?];
        }
        self.file.append(pieces).await.map_err(at(&self.path))
    }

    /// See [`NewFile::publish`].
    pub async fn publish(mut self) -> BackupResult<()> {
        self.file.publish().await.map_err(at(&self.path))
    }
}

/// Reads a file, and decrypts it if the destination has a key.
pub(super) struct FileReader {
    medium: Arc<dyn Medium>,
    name: String,
    opener: Option<Opener>,
    pub path: PathBuf,
}

impl FileReader {
    pub async fn read(&mut self, offset: u64, length: usize) -> BackupResult<Bytes> {
        let read = match &mut self.opener {
            Some(opener) => opener.read(&*self.medium, &self.name, offset, length).await,
            None => self.medium.read(&self.name, offset, length).await,
        };
        read.map_err(at(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::super::medium::Directory;
    use super::*;

    const SEGMENT: usize = 64 << 10;

    /// S10.
    #[tokio::test]
    async fn an_encrypted_file_reads_back_in_any_range_and_a_changed_segment_is_spoilt() {
        let root = tempfile::tempdir().unwrap();
        let plain = Destination::unencrypted(Directory::at(Arc::new(cairn_disk::RealDisk::new()), root.path()));
        let destination = plain.clone().with_secret(&[7; KEY_BYTES]);
        for length in [1, SEGMENT, 17 * SEGMENT, 40 * SEGMENT + 5] {
            let data: Bytes = (0..length).map(|index| (index % 251 + 1) as u8).collect();
            let mut writer = destination.writer("a").await.unwrap();
            writer.append(vec![data.slice(..length / 3), data.slice(length / 3..length / 2)], false).await.unwrap();
            writer.append(vec![data.slice(length / 2..)], true).await.unwrap();
            writer.publish().await.unwrap();
            assert_eq!(plain.list("").await.unwrap(), [("a".to_owned(), destination.stored_length(length as u64))]);
            let mut reader = destination.reader("a").await.unwrap();
            for (from, count) in
                [(0, 12), (12, 20 * SEGMENT), (length - 1, 9), (length, 9), (length + 9 * SEGMENT, 1), (3, length)]
            {
                let expected = &data[from.min(length)..(from + count).min(length)];
                assert!(reader.read(from as u64, count).await.unwrap() == expected, "{count} at {from} of {length}");
            }
        }

        let mut stored = std::fs::read(root.path().join("a")).unwrap();
        assert!(!stored.windows(8).any(|run| run == [1, 2, 3, 4, 5, 6, 7, 8]));
        let spoilt_segments = async |destination: &Destination, name: &str, stored: &[u8]| {
            std::fs::write(root.path().join(name), stored).unwrap();
            let data = destination.reader(name).await.unwrap().read(0, 41 * SEGMENT).await.unwrap();
            data.chunks(SEGMENT).filter(|segment| segment.windows(2).any(|pair| pair[1] != pair[0] % 251 + 1)).count()
        };
        assert_eq!(spoilt_segments(&destination, "b", &stored).await, 41, "another name");
        assert_eq!(spoilt_segments(&plain.with_secret(&[8; KEY_BYTES]), "a", &stored).await, 41, "another key");
        stored[3 * SEGMENT] ^= 1;
        assert_eq!(spoilt_segments(&destination, "a", &stored).await, 1);
    }
}

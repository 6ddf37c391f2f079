//! The directory of generated keys. `TENANT/SECRET/FIELD` has the layout of a Secret that a pod has mounted.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_config::file::{Cause, FileError, Kind, read_secret, read_text};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Manifest;
use crate::bucket::{ApiGroup, Bucket};
use crate::gateway::Credentials;
use crate::secrets::{self, Endpoint, credentials_name};

const ID: &str = "accessKeyID";
const SECRET: &str = "accessSecretKey";
const FILE_BYTES_MAX: u64 = 64 << 10;
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates the directory, and waits until no other run uses it. The lock ends with the returned file.
pub async fn lock(directory: &Path) -> io::Result<File> {
    create_directory(directory)?;
    let file = File::open(directory)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_INTERVAL).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

/// The files of one user.
pub struct KeyFiles<'a> {
    pub path: PathBuf,
    manifest: &'a Manifest,
    user: Option<&'a str>,
    endpoint: &'a Endpoint,
}

impl<'a> KeyFiles<'a> {
    pub fn new(directory: &Path, manifest: &'a Manifest, user: Option<&'a str>, endpoint: &'a Endpoint) -> Self {
        let path = directory.join(&manifest.tenant).join(credentials_name(manifest.name.as_str(), user));
        Self { path, manifest, user, endpoint }
    }

    fn field(&self, name: &str) -> Result<Option<String>, String> {
        let path = self.path.join(name);
        // Opening a pipe would block.
        if path.exists() && !path.is_file() {
            return Err(FileError { path, cause: Cause::NotAFile }.to_string());
        }
        match read_text(&path, FILE_BYTES_MAX) {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
            Err(FileError { cause: Cause::Io(error), .. }) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns the key in the files, unless one of the two is missing.
    pub fn key(&self) -> Result<Option<Credentials>, String> {
        let pair = self.field(ID)?.zip(self.field(SECRET)?);
        Ok(pair.map(|(access_key_id, secret_access_key)| Credentials { access_key_id, secret_access_key }))
    }

    /// Succeeds if `held` is in files that no other user can read, change or replace.
    pub fn check_private(&self, held: &Credentials) -> Result<(), String> {
        let refusal = |cause: String| {
            let advice = "Remove that directory to get a new key, or choose another --credentials-dir";
            format!("the key in {} was not used, because {cause}. {advice}", self.path.display())
        };
        self.check_field(ID, &held.access_key_id).map_err(refusal)?;
        self.check_field(SECRET, &held.secret_access_key).map_err(refusal)
    }

    /// Like [`Self::check_private`], for one file.
    fn check_field(&self, name: &str, expected: &str) -> Result<(), String> {
        let path = self.path.join(name);
        if read_secret(&path, Kind::Regular).map_err(|error| error.to_string())?.trim() != expected {
            return Err(format!("{} has changed", path.display()));
        }
        let owner = path.metadata().map_err(|error| error.to_string())?.uid();
        // Check the user's directory and the tenant's. A symbolic link fails the check, because its mode has every permission.
        for directory in self.path.ancestors().take(2) {
            let found = directory.symlink_metadata().map_err(|error| error.to_string())?;
            let others_can_write = found.mode() & 0o022 != 0;
            let is_of_owner_or_root = found.uid() == owner || found.uid() == 0;
            if others_can_write || !is_of_owner_or_root {
                return Err(format!("{} is a link, or another user can change it", directory.display()));
            }
        }
        Ok(())
    }

    /// Whether the files were written for another endpoint.
    pub fn has_other_endpoint(&self) -> Result<bool, String> {
        Ok(self.field("endpoint")?.is_some_and(|found| found != self.endpoint.authority()))
    }

    /// Writes the files durably. Files that are up to date are not rewritten.
    pub fn write(&self, credentials: &Credentials) -> Result<(), String> {
        self.write_fields(credentials).map_err(|error| format!("cannot write the key to {}: {error}", self.path.display()))
    }

    fn write_fields(&self, credentials: &Credentials) -> io::Result<()> {
        let metadata = ObjectMeta { name: Some(self.manifest.name.to_string()), ..ObjectMeta::default() };
        let bucket = Bucket::new(metadata, self.manifest.spec.clone());
        let secret = secrets::credentials(&bucket, &ApiGroup::default(), self.user, self.endpoint, credentials);
        let mut fields: Vec<_> = secret.data.into_iter().flatten().collect();
        let has = |path: PathBuf, value: &[u8]| path.is_file() && std::fs::read(path).is_ok_and(|found| found == value);
        fields.retain(|(name, value)| !has(self.path.join(name), &value.0));
        create_directory(&self.path)?;
        // Keys that need no change are hidden too, because an earlier release may have written them.
        if let Some(tenant) = self.path.parent() {
            cairn_config::git::ignore(tenant, &["*-credentials"]);
        }
        if fields.is_empty() {
            return Ok(());
        }
        // A new ID is written last, and the previous one is removed first, so an interrupted write leaves no key.
        fields.sort_by_key(|(name, _)| name == ID);
        if fields.iter().any(|(name, _)| name == ID) && self.path.join(ID).exists() {
            std::fs::remove_file(self.path.join(ID))?;
        }
        for (name, value) in fields {
            // Only its owner can read a temporary file.
            let mut file = tempfile::NamedTempFile::new_in(&self.path)?;
            file.write_all(&value.0)?;
            file.as_file().sync_all()?;
            file.persist(self.path.join(name))?;
        }
        self.path.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())
    }
}

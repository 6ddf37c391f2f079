//! What a run of a backup is to do, in the form in which any gateway can read it from the catalog.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{BACKUP_URL_SCHEME, NewBackup};
use cairn_disk::Environment;
use cairn_maintenance::backup::{Directory, Medium, RunOptions, Start};
use cairn_remote::BackupBucket;
use cairn_store::encryption::{DataKey, EncryptionMode, NewKey, WrappingKey};
use cairn_types::codec::Field as _;
use cairn_types::records::SealedSecret;
use serde::{Deserialize, Serialize};

use crate::{Admin, ApiError, ApiResult, Services};

const HOLD_DEFAULT: Duration = Duration::from_hours(6);
const HOLD_MAX: Duration = Duration::from_hours(7 * 24);

/// A request for a backup. The store key encrypts the secret of its remote (K1).
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    pub request: NewBackup,
    /// Whether it comes from a gateway's configuration.
    pub is_declared: bool,
    /// Why the files in that configuration cannot be read.
    pub problem: Option<String>,
}

/// A plan that has passed its checks.
pub(super) struct Prepared {
    pub medium: Arc<dyn Medium>,
    pub options: RunOptions,
    /// The same medium, if it is a remote.
    pub bucket: Option<BackupBucket>,
}

/// Binds a secret to its remote, so that a changed note cannot send it elsewhere.
fn context(url: &str) -> String {
    format!("backup\0{url}")
}

impl Plan {
    pub async fn seal(mut request: NewBackup, services: &Services) -> ApiResult<Self> {
        if let Some(remote) = &mut request.service {
            let secret = &mut remote.credentials.secret_access_key.0;
            let key = NewKey::generate(EncryptionMode::Store, WrappingKey::Managed(services.objects.key_service())).await?;
            let mut sealed = Vec::new();
            key.seal_secret(secret.as_bytes(), &context(&remote.url))?.write(&mut sealed);
            *secret = hex::encode(sealed);
        }
        Ok(Self { request, is_declared: false, problem: None })
    }

    /// `only_continues` says that no administrator has asked for a new backup.
    pub async fn prepare(&self, services: &Services, environment: &Environment, only_continues: bool) -> ApiResult<Prepared> {
        let NewBackup { directory, service, hold_seconds, keep_seconds, take_over, schedule } = &self.request;
        if let Some(problem) = &self.problem {
            return Err(ApiError::invalid(problem.clone()));
        }
        let hold = hold_seconds.map_or(HOLD_DEFAULT, Duration::from_secs);
        if hold.is_zero() || hold > HOLD_MAX {
            return Err(ApiError::invalid("the hold must be from 1 second to 7 days"));
        }
        if let Some(cron) = schedule {
            super::schedule::next_after(cron, environment.clock.wall_time().0)?;
        }
        let start = match (only_continues, take_over) {
            (true, _) => Start::Continue,
            (false, true) => Start::TakeOver,
            (false, false) => Start::Create,
        };
        let options = RunOptions { start, hold, keep: keep_seconds.map(Duration::from_secs) };
        let Some(mut remote) = service.clone() else {
            if !Path::new(directory).is_absolute() {
                return Err(ApiError::invalid(format!(
                    "the destination must be an absolute path, or an {BACKUP_URL_SCHEME} URL with its service"
                )));
            }
            return Ok(Prepared { medium: Directory::at(Arc::clone(&environment.disk), directory), options, bucket: None });
        };
        let secret = &mut remote.credentials.secret_access_key.0;
        let sealed = hex::decode(&*secret).ok().and_then(|bytes| SealedSecret::read(&mut bytes.into()).ok());
        let sealed = sealed.ok_or_else(|| ApiError::invalid("the stored secret of the backup's remote is corrupt"))?;
        let opened = DataKey::open_secret(&sealed, &context(&remote.url), services.objects.key_service()).await?;
        *secret = String::from_utf8_lossy(&opened).into_owned();
        let bucket = BackupBucket::new(directory, &remote, environment).map_err(|error| ApiError::invalid(error.to_string()))?;
        Ok(Prepared { medium: Arc::new(bucket.clone()), options, bucket: Some(bucket) })
    }
}

impl Prepared {
    /// Rejects a destination inside the store, because such a backup would be lost with it. This may block on a disk.
    pub async fn check_outside(&self, admin: &Admin, services: &Services) -> Result<(), String> {
        let path = self.medium.locate("");
        let Some(bucket) = &self.bucket else {
            let zones = admin.config.zone_locations.iter().map(|(_, location)| PathBuf::from(location));
            return check_directory(&path, &zones.chain([admin.config.data.clone()]).collect::<Vec<_>>());
        };
        if bucket.is_in(&*services.objects, services.random.next_u64()).await.map_err(|error| error.to_string())? {
            return Err(format!("{} is a bucket of this store. Name a bucket of another service", path.display()));
        }
        Ok(())
    }
}

/// Rejects a path inside the store's own directories, also through a symbolic link.
fn check_directory(path: &Path, own: &[PathBuf]) -> Result<(), String> {
    let resolved = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => path.parent().unwrap_or(path).canonicalize(),
        resolved => resolved,
    };
    let resolved = resolved.map_err(|error| {
        format!("{}: {error}. Its parent directory must exist, and the gateway must be able to write there", path.display())
    })?;
    match own.iter().find(|own| resolved.starts_with(own.canonicalize().as_ref().unwrap_or(own))) {
        Some(own) => {
            Err(format!("{} is inside the store's directory {}. Name one on another disk", path.display(), own.display()))
        }
        None => Ok(()),
    }
}

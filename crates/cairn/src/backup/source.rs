//! Opens the backup that `list`, `verify` and `restore` read, and lists its generations.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use cairn_admin_api::Failure;
use cairn_admin_client::ClientResult;
use cairn_admin_client::commands::backup::{Destination, GenerationRow, describe_generations};
use cairn_admin_client::output::Output;
use cairn_admin_server::backup_contents;
use cairn_disk::Environment;
use cairn_engines::master_key::FileKeys;
use cairn_maintenance::backup::{Backup, Directory, Medium};
use cairn_remote::BackupBucket;
use cairn_store::secrets::MasterKey;
use clap::Args;

use super::failed;
use crate::master_key::options::VaultOptions;
use crate::master_key::{KeyFile, unwrap_once};

/// The options that select one generation.
#[derive(Debug, Clone, Args)]
pub struct Selection {
    #[command(flatten)]
    pub destination: Destination,
    /// The generation, as `cairn backup list DESTINATION` numbers it [default: the newest]
    #[arg(long, value_name = "COUNT", value_parser = cairn_config::value::count_in(0..=u64::MAX))]
    pub generation: Option<u64>,
}

/// A generation, and what the master key file has for it.
pub struct Opened {
    pub backup: Backup,
    /// The directory of the backup, unless it is at a remote.
    pub directory: Option<PathBuf>,
    /// The keys that the generation needs. It is empty without a file.
    pub keys: Vec<MasterKey>,
    /// All keys of the file.
    pub file: FileKeys,
}

pub fn medium(destination: &Destination) -> ClientResult<Arc<dyn Medium>> {
    let environment = Environment::real();
    Ok(match destination.resolve()? {
        (address, Some(remote)) => {
            Arc::new(BackupBucket::new(&address, &remote, &environment).map_err(Failure::invalid)?.patient())
        }
        (path, None) => Directory::at(environment.disk, path),
    })
}

async fn read_keys(path: Option<&Path>, vault: &VaultOptions) -> ClientResult<FileKeys> {
    let Some(path) = path else { return Ok(FileKeys::default()) };
    let file = KeyFile::read(path, vault.client().map_err(Failure::invalid)?).map_err(Failure::invalid)?;
    let file = unwrap_once(Some(&file)).await.map_err(failed)?;
    if file.ring().is_none() { Err(Failure::invalid("the master key file is empty")) } else { Ok(file) }
}

impl Selection {
    pub async fn open(&self, key_file: Option<&Path>, vault: &VaultOptions) -> ClientResult<Opened> {
        let medium = medium(&self.destination)?;
        let directory = (!medium.is_remote()).then(|| medium.locate(""));
        // Only a remote needs the keys to be opened, and a wrong name of a directory is reported without waiting for Vault.
        if directory.as_ref().is_some_and(|directory| !directory.exists()) {
            Backup::open(Arc::clone(&medium), None, None).await.map_err(failed)?;
        }
        let file = read_keys(key_file, vault).await?;
        let ring = file.ring();
        let backup = Backup::open(medium, ring.as_ref(), self.generation).await.map_err(failed)?;
        let keys = ring.map(|ring| backup.select_keys(&ring)).transpose().map_err(Failure::invalid)?.unwrap_or_default();
        Ok(Opened { backup, directory, keys, file })
    }
}

/// Runs `cairn backup list`.
pub async fn list(
    destination: &Destination,
    key_file: Option<&Path>,
    vault: &VaultOptions,
    output: Output,
) -> ClientResult<ExitCode> {
    let medium = medium(destination)?;
    let keys = read_keys(key_file, vault).await?.ring();
    let mut items = Vec::new();
    for (generation, manifest) in Backup::list(medium, keys.as_ref()).await.map_err(failed)? {
        let contents = manifest.as_ref().ok().map(backup_contents);
        items.push(GenerationRow { generation, contents, problem: manifest.err().map(|error| error.to_string()) });
    }
    output.result(&serde_json::json!({ "items": items }), || describe_generations(&items))?;
    Ok(if items.iter().all(|item| item.problem.is_none()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

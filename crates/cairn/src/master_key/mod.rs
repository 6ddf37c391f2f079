//! The master key file, whose keys Vault's transit engine may wrap (K1, ADR 47).
//!
//! A gateway needs Vault only to start, and then keeps the keys in memory.

pub mod command;
mod file;
pub mod monitor;
pub mod options;
mod vault;

use std::path::PathBuf;
use std::time::Duration;

use cairn_admin_server::Admin;
use cairn_engines::ServeError;
use cairn_engines::master_key::FileKeys;
use cairn_types::Backoff;
use clap::Args;

pub use self::file::{KeyFile, is_key};
use self::options::VaultOptions;
use crate::cli::ServeOptions;

/// The delay between two attempts to unwrap the keys.
const RETRY: Backoff = Backoff { min: Duration::from_millis(500), max: Duration::from_secs(10) };

/// The options of a command that works on a store's directories, and may lack the shares of a master key.
#[derive(Debug, Clone, Args)]
pub struct ExportedKeyOptions {
    /// The file that `cairn admin master-key export` wrote; needed if only one zone has a share of the master key
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<PathBuf>,
    #[command(flatten)]
    vault: VaultOptions,
}

impl ExportedKeyOptions {
    /// The keys of the file, or none without the option.
    pub async fn read(&self) -> Result<FileKeys, String> {
        let file = self.master_key_file.as_deref().map(|path| KeyFile::read(path, self.vault.client()?)).transpose()?;
        unwrap_once(file.as_ref()).await
    }
}

/// Reads a gateway's master key file, if it has one. Contacts no server.
pub fn configured(options: &ServeOptions) -> Result<Option<KeyFile>, ServeError> {
    let Some(path) = &options.master_key_file else { return Ok(None) };
    let file = KeyFile::read(path, options.vault.client().map_err(ServeError)?).map_err(ServeError)?;
    if options.vault.address.is_some() && file.plain_count() > 0 {
        tracing::warn!(file = %path.display(), "Vault is configured, but the master key file has keys that are not wrapped");
    }
    Ok(Some(file))
}

/// Returns the file's keys after a single attempt, for a command that an administrator is watching.
pub async fn unwrap_once(file: Option<&KeyFile>) -> Result<FileKeys, String> {
    let Some(file) = file else { return Ok(FileKeys::default()) };
    Ok(file.keys().await?)
}

/// Returns the file's keys. While Vault is unavailable or denies access, it waits and reports the reason through `admin`.
pub async fn unwrap_or_wait(file: Option<&KeyFile>, admin: &Admin) -> Result<FileKeys, ServeError> {
    let Some(file) = file else { return Ok(FileKeys::default()) };
    let mut delay = Duration::ZERO;
    loop {
        match file.keys().await {
            Err(error) if error.is_temporary => {
                delay = RETRY.after(delay);
                tracing::warn!(error = error.message, "waiting for Vault; retrying in {} s", delay.as_secs_f32());
                admin.set_vault_wait(Some(error.message));
                tokio::time::sleep(delay).await;
            }
            result => {
                admin.set_vault_wait(None);
                return result.map_err(|error| ServeError(error.message));
            }
        }
    }
}

#[cfg(test)]
mod tests;

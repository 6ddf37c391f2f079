//! `cairn master-key-file`: wraps and unwraps master key files. It needs no gateway, and never removes or replaces a key (C5).

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use cairn_admin_client::count;
use cairn_disk::SystemRandom;
use cairn_engines::ServeError;
use cairn_engines::master_key::FileKeys;
use cairn_store::secrets::MasterKey;
use clap::{Args, Subcommand};
use zeroize::Zeroizing;

use super::file::{KeyFile, NO_VAULT};
use super::options::VaultOptions;
use super::vault::{Vault, VaultError};

/// The options of `cairn master-key-file`.
#[derive(Debug, Clone, Args)]
pub struct MasterKeyOptions {
    /// The gateway's configuration file, which supplies the options for Vault
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    vault: VaultOptions,
    #[command(subcommand)]
    command: MasterKeyCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum MasterKeyCommand {
    /// Generate a key and append it, wrapped, to a master key file; creates the file if there is none
    Add {
        /// The master key file
        file: PathBuf,
    },
    /// Write a copy of a master key file in which the newest version of the transit key wraps every key
    Wrap(Files),
    /// Write a copy of a master key file that works without Vault
    Unwrap(Files),
}

#[derive(Debug, Clone, Args)]
struct Files {
    /// The master key file, which is not changed
    from: PathBuf,
    /// The file to create; only its owner can read it
    to: PathBuf,
}

/// Runs a command.
pub fn run(options: &MasterKeyOptions) -> Result<(), ServeError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| ServeError(format!("cannot start the async runtime: {error}")))?;
    let vault = options.vault.client().map_err(ServeError)?.ok_or_else(|| ServeError(NO_VAULT.to_owned()))?;
    let report = match &options.command {
        MasterKeyCommand::Add { file } => runtime.block_on(add(file, vault)),
        MasterKeyCommand::Wrap(files) => runtime.block_on(wrap(files, vault)),
        MasterKeyCommand::Unwrap(files) => runtime.block_on(unwrap(files, vault)),
    };
    cairn_config::manual::print(report.map_err(ServeError)?.as_bytes()).map_err(ServeError)
}

async fn add(path: &Path, vault: Vault) -> Result<String, String> {
    let key = MasterKey::generate(&SystemRandom::new());
    let shown = path.display();
    let id = key.id();
    if !path.exists() {
        create(path, &wrapped_lines(&vault, [&key]).await?)?;
        return Ok(format!("Created {shown} with the new master key {id}. Back the file up, and set it as master_key_file.\n"));
    }
    let file = KeyFile::read(path, Some(vault))?;
    // Unwrap the existing keys only to prove that the same transit key wraps them. Otherwise no gateway could start with the
    // file.
    file.keys().await?;
    append(path, &wrapped_lines(file.vault()?, [&key]).await?).map_err(|error| format!("cannot append to {shown}: {error}"))?;
    Ok(format!(
        "Added the master key {id} to {shown}. Back the file up, and restart every gateway with it. Then run `cairn admin \
         master-key rotate`.\n"
    ))
}

async fn wrap(Files { from, to }: &Files, vault: Vault) -> Result<String, String> {
    let file = KeyFile::read(from, Some(vault))?.whole()?;
    let keys = file.keys().await?;
    create(to, &wrapped_lines(file.vault()?, keys.keys()).await?)?;
    Ok(format!(
        "Wrapped {} into {}. Back that file up, and restart every gateway with it. Then delete {}.\n",
        number_of(&keys),
        to.display(),
        from.display()
    ))
}

async fn unwrap(Files { from, to }: &Files, vault: Vault) -> Result<String, String> {
    let file = KeyFile::read(from, Some(vault))?.whole()?;
    if file.wrapped_count() == 0 {
        return Err(format!("{} has no wrapped key, so it already works without Vault. Nothing was written", from.display()));
    }
    let keys = file.keys().await?;
    let mut text = Zeroizing::new(String::new());
    for key in keys.keys() {
        let _ = writeln!(text, "{} # {}", *Zeroizing::new(hex::encode(key.expose())), key.id());
    }
    create(to, &text)?;
    Ok(format!(
        "Unwrapped {} into {}. Keep that file secret, and restart every gateway with it.\n",
        number_of(&keys),
        to.display()
    ))
}

fn number_of(keys: &FileKeys) -> String {
    count(keys.keys().count() as u64, "master key", "master keys")
}

async fn wrapped_lines(vault: &Vault, keys: impl IntoIterator<Item = &MasterKey>) -> Result<String, VaultError> {
    let session = vault.log_in().await?;
    let mut text = String::new();
    for key in keys {
        let _ = writeln!(text, "{} # {}", session.wrap(key).await?, key.id());
    }
    Ok(text)
}

/// Writes a new file durably. Fails if the file exists, because it may hold the only copy of a key.
fn create(path: &Path, text: &str) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot write {}: {error}. Name a new file in a writable directory", path.display());
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
    let mut write = || {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        File::open(std::path::absolute(path)?.parent().unwrap_or(path))?.sync_all()
    };
    write().map_err(|error| {
        // A truncated file could pass for a complete one.
        let _ = std::fs::remove_file(path);
        failed(error)
    })
}

/// Appends in place, so that the file keeps its owner and a crash cannot damage the other lines.
fn append(path: &Path, line: &str) -> io::Result<()> {
    if !path.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let before = Zeroizing::new(std::fs::read(path)?);
    if before.contains(&0) {
        return Err(io::Error::other("it is UTF-16 text; save it as UTF-8"));
    }
    let separator = if before.ends_with(b"\n") { "" } else { "\n" };
    let mut file = OpenOptions::new().append(true).open(path)?;
    // After an error, truncate the file to its old length, because no gateway starts with a partial line.
    let appended = file.write_all(format!("{separator}{line}").as_bytes()).and_then(|()| file.sync_all());
    appended.inspect_err(|_| drop(file.set_len(before.len() as u64)))
}

//! `cairn admin master-key export` and `rewrap`, which write a new file in the format of `--master-key-file`.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cairn_admin_api::{Empty, ExportedMasterKeys, Failure, MasterKeyExport, RewrapMasterKeys, Secret, endpoints};
use cairn_config::file::read_secret_line;
use clap::Args;
use zeroize::Zeroizing;

use crate::output::Output;
use crate::render::count;
use crate::{Client, ClientResult};

/// The file name for standard output. The container image has no other program that could copy a file out.
const STANDARD_OUTPUT: &str = "-";
const RECORD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The options of `cairn admin master-key rewrap`.
#[derive(Debug, Clone, Args)]
pub struct RewrapOptions {
    /// The file to create, which only its owner can read, or - for standard output
    file: PathBuf,
    /// File with a Vault token that may encrypt and decrypt [default: the gateway's credentials]
    #[arg(long, value_name = "FILE")]
    vault_token_file: Option<PathBuf>,
    /// Name of the transit key [default: the gateway's]
    #[arg(long, value_name = "NAME")]
    vault_transit_key: Option<String>,
    /// Path at which the transit engine is mounted [default: the gateway's]
    #[arg(long, value_name = "PATH")]
    vault_transit_mount: Option<String>,
    /// Vault namespace [default: the gateway's]
    #[arg(long, value_name = "PATH")]
    vault_namespace: Option<String>,
    /// URL of a Vault that replaces the gateway's
    #[arg(long, value_name = "URL", requires = "vault_token_file")]
    vault_address: Option<String>,
    /// CA certificate (PEM) that verifies that Vault, readable by the gateway
    #[arg(long, value_name = "FILE", requires = "vault_address")]
    vault_ca: Option<PathBuf>,
}

pub async fn export(client: &Client, output: Output, file: &Path) -> ClientResult<()> {
    let exported = client.call(endpoints::ExportMasterKeys(Empty {})).await?;
    write(file, &exported)?;
    if let (Some(current), None) = (exported.keys.first(), &exported.unverified) {
        // The export must succeed while the catalog takes no writes. Backups then still ask for the key, which is safe.
        let record = client.call(endpoints::RecordMasterKeyExport(MasterKeyExport { id: current.id.clone() }));
        let _ = tokio::time::timeout(RECORD_TIMEOUT, record).await;
    }
    let next = match &exported.unverified {
        Some(reason) => {
            &format!("WARNING: it is unknown whether Vault can unwrap them: {reason}. Export again when Vault is available.")
        }
        None => "Keep the file apart from the store and its backups. Then run `cairn admin master-key confirm-backup`.",
    };
    report(output, file, &exported, next)
}

pub async fn rewrap(client: &Client, output: Output, options: RewrapOptions) -> ClientResult<()> {
    let token = options.vault_token_file.as_deref().map(read_secret_line).transpose();
    let token = token.map_err(|error| Failure::invalid(format!("the Vault token {error}")))?;
    let ca = options.vault_ca.map(std::path::absolute).transpose().map_err(Failure::invalid)?;
    let request = RewrapMasterKeys {
        token: token.map(|token| Secret(token.to_string())),
        vault_address: options.vault_address,
        ca: ca.map(|path| path.display().to_string()),
        namespace: options.vault_namespace,
        transit_mount: options.vault_transit_mount,
        transit_key: options.vault_transit_key,
    };
    let wrapped = client.call(endpoints::RewrapMasterKeys(request)).await?;
    write(&options.file, &wrapped)?;
    let next = "Back the file up, and configure it as the master key file. When `cairn doctor` reports that Vault unwraps the \
                keys of the master key file, restart the gateways one at a time.";
    report(output, &options.file, &wrapped, next)
}

fn write(file: &Path, exported: &ExportedMasterKeys) -> ClientResult<()> {
    let mut text = Zeroizing::new(format!("# The master keys of the Cairn store {}. Keep them secret.\n", exported.store));
    for key in &exported.keys {
        let _ = writeln!(text, "{} # {}", key.key.0, key.id);
    }
    if file == Path::new(STANDARD_OUTPUT) {
        let mut output = std::io::stdout().lock();
        let printed = output.write_all(text.as_bytes()).and_then(|()| output.flush());
        return printed.map_err(|error| Failure::invalid(format!("Cannot write the keys to standard output: {error}.")));
    }
    let write = || {
        // An existing file may hold the only copy of a key that older backups need.
        let mut created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
        created.write_all(text.as_bytes())?;
        created.sync_all()?;
        // Sync the directory too, so that the new file survives a crash.
        File::open(std::path::absolute(file)?.parent().unwrap_or(file))?.sync_all()
    };
    write().map_err(|error| Failure::invalid(format!("Cannot write {}: {error}. Name a new file.", file.display())))
}

fn report(output: Output, file: &Path, exported: &ExportedMasterKeys, next: &str) -> ClientResult<()> {
    if file == Path::new(STANDARD_OUTPUT) {
        // `next` can be a warning, so it is printed in every format.
        Output::Text.remark(next);
        return Ok(());
    }
    let ids: Vec<&str> = exported.keys.iter().map(|key| key.id.as_str()).collect();
    let result = serde_json::json!({ "file": file.to_string_lossy(), "masterKeys": ids, "unverified": exported.unverified });
    output.result(&result, || {
        format!("Wrote {} to {}.\n{next}\n", count(ids.len() as u64, "master key", "master keys"), file.display())
    })
}

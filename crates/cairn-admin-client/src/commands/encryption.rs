//! `cairn admin encryption`, `cairn admin master-key` and `cairn admin kms`.

use cairn_admin_api::{
    BucketFilter, Empty, EncryptionStatus, Failure, FailureCode, InTenant, KmsKey, MasterKey, MasterKeyForm, MasterKeyState,
    NewKmsKey, SetEncryption, VaultCheck, VaultState, endpoints,
};
use clap::{Args, Subcommand};

use super::existing::{Existing, Found};
use super::key_file::{self, RewrapOptions};
use crate::arguments::{Confirmation, NOT_APPLIED};
use crate::output::Output;
use crate::{Client, ClientResult, render};

const BACK_UP_THE_CATALOG: &str = "Back up the catalog: objects that use this version cannot be read without it.\n";

/// The subcommands of `cairn admin encryption`.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum EncryptionCommand {
    /// Show whether new objects are encrypted, and the master keys
    Status,
    /// Encrypt every new object with SSE-S3 unless it has other encryption; losing the master key then loses them
    Enable,
    /// Encrypt only what requests and bucket defaults ask for; encrypted objects stay readable
    Disable,
}

/// The subcommands of `cairn admin master-key`.
#[derive(Debug, Clone, Subcommand)]
pub enum MasterKeyCommand {
    /// Show the master keys and what each one encrypts
    Status,
    /// Switch to a new master key and rewrap all other keys; no object is rewritten
    ///
    /// An embedded store generates the key and needs all three zones. In clustered mode or with Vault, first add the key as a new
    /// line to every gateway's master key file and restart them all. If a rotation is interrupted, run it again.
    Rotate,
    /// Write the master keys of an embedded store to a new file, which is the only key that a recovery needs
    ///
    /// Run it on the gateway's machine, and again after each rotation. Keep the file apart from the store and its backups.
    /// Keys that Vault wraps stay wrapped, and the command fails if Vault rejects them.
    Export {
        /// The file to create, which only its owner can read, or - for standard output
        file: std::path::PathBuf,
    },
    /// Have Vault wrap the master keys in the gateway's memory, and write them to a new master key file
    ///
    /// Use it when Vault can no longer unwrap the gateway's file. Run it on the gateway's machine, and do not stop the gateway
    /// before. The keys go only to Vault.
    Rewrap(RewrapOptions),
    /// Record that the current master key is backed up, which ends the warnings
    ConfirmBackup,
    /// Destroy a retired master key of an embedded store; this cannot be undone
    Delete {
        /// The key's ID, from `cairn admin master-key status`
        id: String,
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// The subcommands of `cairn admin kms`.
#[derive(Debug, Clone, Subcommand)]
pub enum KmsCommand {
    /// Create a key; clients use its name as the KMS key ID
    Create {
        /// The key.
        #[command(flatten)]
        key: KeyName,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// List a tenant's keys
    List {
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show a key's state and versions
    Show(KeyName),
    /// Add a version of the key for new objects; existing objects stay readable
    Rotate(KeyName),
    /// Refuse to read or write the objects that use the key, until it is enabled again
    Disable(KeyName),
    /// Enable a disabled key
    Enable(KeyName),
}

/// Selects a KMS key.
#[derive(Debug, Clone, Args)]
pub struct KeyName {
    /// The key's name
    name: String,
    /// The tenant [default: the default tenant]
    #[arg(long)]
    tenant: Option<String>,
}

impl KeyName {
    async fn find(self, client: &Client) -> ClientResult<KmsKey> {
        let Self { name, tenant } = self;
        let keys = client.list(endpoints::ListKmsKeys(BucketFilter::of(tenant))).await?;
        let missing = || Failure::new(FailureCode::NotFound, format!("there is no KMS key {name:?}; see `cairn admin kms list`"));
        keys.into_iter().find(|key| key.name == name).ok_or_else(missing)
    }
}

/// Runs `cairn admin encryption`.
pub async fn run(client: &Client, output: Output, command: EncryptionCommand) -> ClientResult<()> {
    let set = |encrypt_new_objects| endpoints::SetEncryption(SetEncryption { encrypt_new_objects });
    let status = match command {
        EncryptionCommand::Status => client.call(endpoints::GetEncryption()).await?,
        EncryptionCommand::Enable => client.call(set(true)).await?,
        EncryptionCommand::Disable => client.call(set(false)).await?,
    };
    let setting = if status.encrypt_new_objects {
        "Every new object is encrypted."
    } else {
        "New objects are encrypted only if the request or the bucket's default asks for it."
    };
    output.result(&status, || format!("{setting}\n\n{}", master_keys(&status)))
}

/// Runs `cairn admin master-key`.
pub async fn run_master_key(client: &Client, output: Output, command: MasterKeyCommand) -> ClientResult<()> {
    let (status, done) = match command {
        MasterKeyCommand::Status => (client.call(endpoints::GetEncryption()).await?, ""),
        MasterKeyCommand::Export { file } => return key_file::export(client, output, &file).await,
        MasterKeyCommand::Rewrap(options) => return key_file::rewrap(client, output, options).await,
        MasterKeyCommand::Rotate => (
            client.call(endpoints::RotateMasterKey(Empty {})).await?,
            "Rotated the master key. Back up the new key and the catalog: earlier backups do not contain the new keys.\n\n",
        ),
        MasterKeyCommand::ConfirmBackup => (
            client.call(endpoints::ConfirmMasterKeyBackup(Empty {})).await?,
            "Recorded that the current master key is backed up.\n\n",
        ),
        MasterKeyCommand::Delete { id, confirmation } if !confirmation.apply => {
            return preview_deletion(client, output, &id).await;
        }
        MasterKeyCommand::Delete { id, .. } => {
            (client.call(endpoints::DestroyMasterKey(id)).await?, "Destroyed the master key.\n\n")
        }
    };
    output.result(&status, || format!("{done}{}", master_keys(&status)))
}

async fn preview_deletion(client: &Client, output: Output, id: &str) -> ClientResult<()> {
    let status = client.call(endpoints::GetEncryption()).await?;
    let Some(key) = status.master_keys.iter().find(|key| key.id.eq_ignore_ascii_case(id.trim())) else {
        return Err(Failure::new(
            FailureCode::NotFound,
            format!("there is no master key {id:?}; see `cairn admin master-key status`"),
        ));
    };
    if key.state == MasterKeyState::Current || encrypts_other_keys(key) {
        let message = format!("master key {id} is still in use. Run `cairn admin master-key rotate` first.");
        return Err(Failure::new(FailureCode::InUse, message));
    }
    if key.in_file.is_some() {
        return Err(Failure::invalid(format!("master key {id} is in the master key file, which Cairn does not change.")));
    }
    output.result(&status, || {
        format!("The master key {id} would be destroyed. Backups from before its rotation still need it.\n{NOT_APPLIED}")
    })
}

fn encrypts_other_keys(key: &MasterKey) -> bool {
    key.access_keys + key.key_versions > 0
}

fn master_keys(status: &EncryptionStatus) -> String {
    let mut rows = vec![render::row(["MASTER KEY", "STATE", "ACCESS KEYS", "KEY VERSIONS", "STORED AS"])];
    let mut is_unfinished = false;
    for key in &status.master_keys {
        let state = match key.state {
            _ if !key.available => "MISSING",
            MasterKeyState::Current => "current",
            MasterKeyState::Spare => "spare",
            MasterKeyState::Retired => "retired",
        };
        is_unfinished |= key.state == MasterKeyState::Retired && encrypts_other_keys(key);
        let access_keys = render::number(key.access_keys);
        let key_versions = render::number(key.key_versions);
        rows.push(render::row([&key.id, state, &access_keys, &key_versions, &stored_as(key)]));
    }
    let mut text = render::table(&rows);
    if is_unfinished {
        text += "\nA retired key is still in use. Run `cairn admin master-key rotate` to finish the rotation.\n";
    }
    if status.objects_depend_on_master_key && !status.master_key_backed_up {
        let step = "Back it up (docs/operations/backup-and-restore.md), then run `cairn admin master-key confirm-backup`.";
        text += "\nWARNING: losing the master key loses every object that is encrypted with SSE-S3 or SSE-KMS.\n";
        text = text + status.step_after_rotation().unwrap_or(step) + "\n";
    } else if let Some(step) = status.step_after_rotation() {
        text = text + "\nWARNING: a recovery of this store or of a new backup needs the new key.\n" + step + "\n";
    }
    text + &status.vault.as_ref().map_or_default(vault)
}

fn vault(check: &VaultCheck) -> String {
    let age = check.age_seconds;
    let problem = check.problem.as_deref().unwrap_or_default();
    match check.state {
        VaultState::Unwraps => format!("\nVault unwrapped the keys {age} s ago.\n"),
        VaultState::Unavailable => {
            format!("\nWARNING: it is unknown whether Vault can unwrap the keys. {age} s ago: {problem}.\n")
        }
        VaultState::Rejected => format!(
            "\nWARNING: {problem}.\nThis gateway may hold the last copy, so do not stop it. Run `cairn admin master-key rewrap \
             FILE` (docs/how-to/vault.md).\n"
        ),
    }
}

fn stored_as(key: &MasterKey) -> String {
    let in_file = key.in_file.map(|form| match form {
        MasterKeyForm::Plain => "plain file".to_owned(),
        MasterKeyForm::Wrapped => "wrapped by Vault".to_owned(),
    });
    let shares = key.shares.filter(|zones| *zones > 0).map(|zones| crate::count(zones as u64, "share", "shares"));
    in_file.into_iter().chain(shares).collect::<Vec<_>>().join(", ")
}

/// Runs `cairn admin kms`.
pub async fn run_kms(client: &Client, output: Output, command: KmsCommand) -> ClientResult<()> {
    fn change<E>(endpoint: fn(String, InTenant, Empty) -> E, KeyName { name, tenant }: KeyName) -> E {
        endpoint(name, InTenant { tenant }, Empty {})
    }
    let (key, done, next) = match command {
        KmsCommand::List { tenant } => {
            let keys = client.list(endpoints::ListKmsKeys(BucketFilter::of(tenant.clone()))).await?;
            return output.tenant_list(tenant.as_deref(), "KMS keys", keys, kms_keys);
        }
        KmsCommand::Show(key) => {
            let key = key.find(client).await?;
            return output.result(&key, || kms_keys(std::slice::from_ref(&key)));
        }
        KmsCommand::Create { key, existing } => {
            let request = NewKmsKey { name: key.name.clone(), tenant: key.tenant.clone() };
            let Some(made) = existing.accept(client.call(endpoints::CreateKmsKey(request)).await)? else {
                let key = key.find(client).await?;
                let found = Found::new("KMS key", &key.name);
                if !key.enabled {
                    return Err(found.conflict("is disabled", &format!("`cairn admin kms enable {}` enables it.", key.name)));
                }
                return found.print(output, &key);
            };
            (made, "Created", BACK_UP_THE_CATALOG)
        }
        KmsCommand::Rotate(key) => (client.call(change(endpoints::RotateKmsKey, key)).await?, "Rotated", BACK_UP_THE_CATALOG),
        KmsCommand::Disable(key) => (
            client.call(change(endpoints::DisableKmsKey, key)).await?,
            "Disabled",
            "Its objects cannot be read until you enable it.\n",
        ),
        KmsCommand::Enable(key) => (client.call(change(endpoints::EnableKmsKey, key)).await?, "Enabled", ""),
    };
    output.result(&key, || format!("{done} the KMS key {} in the tenant {}.\n{next}", key.name, key.tenant))
}

fn kms_keys(keys: &[KmsKey]) -> String {
    let if_empty = "The tenant has no KMS keys. Create one with `cairn admin kms create NAME`.\n";
    render::table_of(keys, if_empty, ["NAME", "STATE", "VERSIONS", "CREATED", "ROTATED"], |key| {
        let state = if key.enabled { "enabled" } else { "disabled" };
        let rotated = if key.versions > 1 { render::minute(&key.rotated) } else { "never".to_owned() };
        render::row([&key.name, state, &key.versions.to_string(), &render::minute(&key.created), &rotated])
    })
}

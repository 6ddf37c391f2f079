//! Checks that the master key file and the shares are usable, that the key is backed up once objects depend on it, and that no
//! rotation or move to Vault is unfinished.

use cairn_admin_api::{EncryptionStatus, MasterKeyForm, MasterKeyState, VaultCheck, VaultState};
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::Environment;
use cairn_disk::zone_directory::{self, Inspection};
use cairn_engines::master_key::{FileKeys, SharedKey, shared_keys};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;

use super::finding::Finding;
use crate::cli::ServeOptions;
use crate::master_key::{configured, unwrap_once};

const CHECK: &str = "masterKey";
const VAULT_CHECK: &str = "masterKeyVault";
const SHARES_CHECK: &str = "masterKeyShares";
const FILE_CHECK: &str = "masterKeyFile";

/// Reads the master key file as a starting gateway would, with one attempt at Vault. `stopped` has the zones of an embedded store
/// that is not running, whose shares are checked too.
pub async fn keys(
    environment: &Environment,
    options: &ServeOptions,
    stopped: Option<&[ZoneLocation; ZONE_COUNT]>,
) -> Vec<Finding> {
    let unwrapped = async {
        let file = configured(options).map_err(|error| error.0)?;
        unwrap_once(file.as_ref()).await
    };
    let keys = match unwrapped.await {
        Ok(keys) => keys,
        Err(error) => {
            return vec![Finding::problem(
                FILE_CHECK,
                error,
                "Gateways cannot start. Running gateways keep serving.",
                "Fix the reported cause before you restart a gateway. If Vault has lost the transit key, run `cairn admin \
                 master-key rewrap FILE` on a running gateway.",
            )];
        }
    };
    let mut findings = Vec::new();
    if keys.has_wrapped() {
        findings.push(Finding::good(FILE_CHECK, "Vault unwraps the keys of the master key file."));
    }
    if let Some(locations) = stopped {
        findings.extend(shares(environment, locations, &keys).await);
    }
    findings
}

/// Whether the shares yield the master keys, also after the loss of a zone (K1).
async fn shares(environment: &Environment, locations: &[ZoneLocation; ZONE_COUNT], file: &FileKeys) -> Vec<Finding> {
    const MEANS: &str =
        "`cairn serve` does not start without a key that the store uses. Access keys and encrypted objects need it.";
    const RESTORE: &str = "Start Cairn with --master-key-file and the exported key, or with the store's own file if it has one \
                           (docs/operations/backup-and-restore.md).";
    let keys = shared_keys(environment, locations, file).await;
    // Having no key at all is a problem only if a store exists, which an identity file in any zone shows.
    if keys.is_empty() && file.keys().next().is_none() {
        for location in locations {
            if let Ok(Inspection::Identity(_)) = zone_directory::inspect(&*environment.disk, &location.path).await {
                return vec![Finding::problem(SHARES_CHECK, "No zone has a valid share of a master key.", MEANS, RESTORE)];
            }
        }
    }
    let names = |zones: ZoneSet| zones.iter().map(|zone| locations[zone.get()].name.to_string()).collect::<Vec<_>>().join(", ");
    let finding = |SharedKey { id, is_recoverable, zones }| {
        if !is_recoverable {
            let found = format!("Master key {id} cannot be reconstructed from its only valid shares, in {}.", names(zones));
            return Finding::problem(SHARES_CHECK, found, MEANS, RESTORE);
        }
        if zones == ZoneSet::ALL {
            return Finding::good(SHARES_CHECK, format!("All three zones have their share of master key {id}."));
        }
        Finding::warning(
            SHARES_CHECK,
            format!("Zone {} lacks its share of master key {id}.", names(ZoneSet::ALL.difference(zones))),
            "The loss of another zone would lose the key.",
            "Start Cairn with all three zones, and it issues new shares.",
        )
    };
    keys.into_iter().map(finding).collect()
}

fn vault(check: &VaultCheck) -> Finding {
    let problem = check.problem.as_deref().unwrap_or_default();
    match check.state {
        VaultState::Unwraps => {
            Finding::good(VAULT_CHECK, format!("Vault unwrapped the running gateway's master keys {} s ago.", check.age_seconds))
        }
        VaultState::Unavailable => Finding::warning(
            VAULT_CHECK,
            format!("It is unknown whether Vault can unwrap the running gateway's master keys: {problem}."),
            "The gateway keeps serving, but cannot start again.",
            "Do not stop it. Start or unseal Vault, or replace the token.",
        ),
        VaultState::Rejected => Finding::problem(
            VAULT_CHECK,
            format!("{problem}."),
            "The running gateways may hold the last copy. If they stop, every encrypted object and access key is lost.",
            "Do not stop them. Restore the transit key, or run `cairn admin master-key rewrap FILE` (docs/how-to/vault.md).",
        ),
    }
}

pub fn findings(status: &EncryptionStatus) -> Vec<Finding> {
    let mut findings = Vec::from_iter(status.vault.as_ref().map(vault));
    let uses_vault = status.master_keys.iter().any(|key| key.in_file == Some(MasterKeyForm::Wrapped));
    for key in &status.master_keys {
        if uses_vault && (key.in_file == Some(MasterKeyForm::Plain) || key.shares.is_some_and(|zones| zones > 0)) {
            findings.push(Finding::warning(
                CHECK,
                format!("Master key {} can be read from the disks without Vault.", key.id),
                "The move to Vault is not finished.",
                "Wrap or destroy the key (docs/how-to/vault.md). Shares are removed only while all three zones are online.",
            ));
        }
        if !key.available {
            findings.push(Finding::problem(
                CHECK,
                format!("The gateway lacks master key {}.", key.id),
                "It cannot use the access keys and the objects that depend on that key.",
                "Add the key to its master key file, and restart it.",
            ));
        } else if key.state == MasterKeyState::Retired && key.access_keys + key.key_versions > 0 {
            findings.push(Finding::warning(
                CHECK,
                format!("The retired master key {} is still in use.", key.id),
                "A rotation did not finish, so the retired key must be kept.",
                "Run `cairn admin master-key rotate` again.",
            ));
        }
    }
    if let Some(step) = status.step_after_rotation() {
        let found = "The master key was rotated, and no backup of the new key is confirmed.";
        findings.push(Finding::warning(CHECK, found, "A recovery of this store or of a new backup needs the new key.", step));
        return findings;
    }
    findings.push(if !status.objects_depend_on_master_key {
        Finding::good(CHECK, "No object depends on the master key.")
    } else if status.master_key_backed_up {
        Finding::good(CHECK, "An administrator has confirmed a backup of the master key.")
    } else {
        Finding::warning(
            CHECK,
            "The store has encryption keys, and no backup of the master key is confirmed.",
            "Losing the master key loses every object that is encrypted with SSE-S3 or SSE-KMS.",
            "Back it up (docs/operations/backup-and-restore.md), then run `cairn admin master-key confirm-backup`.",
        )
    });
    findings
}

//! Checks that the master key is backed up once objects depend on it, and that no rotation is unfinished.

use cairn_admin_api::{EncryptionStatus, MasterKeyState};

use super::finding::Finding;

const CHECK: &str = "masterKey";

pub fn findings(status: &EncryptionStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for key in &status.master_keys {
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
    findings.push(match (status.objects_depend_on_master_key, status.master_key_backed_up) {
        (false, _) => Finding::good(CHECK, "No object depends on the master key."),
        (true, true) => Finding::good(CHECK, "An administrator has confirmed a backup of the master key."),
        (true, false) => Finding::warning(
            CHECK,
            "The store has encryption keys, and no backup of the master key is confirmed.",
            "Losing the master key loses every object that is encrypted with SSE-S3 or SSE-KMS.",
            "Back it up (docs/operations/backup-and-restore.md), then run `cairn admin master-key confirm-backup`.",
        ),
    });
    findings
}

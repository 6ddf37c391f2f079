//! What the store remembers so that no start and no import revives a key (K6, K8). No S3 request reads these records.

use super::EntityId;
use crate::TenantId;
use crate::codec::{fields, record};

/// Records that an access key was deleted or rotated, or that a sync of imported users has disabled it. It is a store setting
/// that only the catalog writes, and its name is the access key ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEndRecord {
    /// Whether a sync has ended the key, so that a later sync may undo that.
    pub is_by_sync: bool,
}

fields!(KeyEndRecord { is_by_sync });
record!(KeyEndRecord, "end of a key");

/// Records that an import has disabled a user, so that a sync may enable the user again. An administrator's decision deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisabledUserRecord {
    /// When the user was disabled.
    pub since: crate::WallTime,
}

impl DisabledUserRecord {
    /// The start of the names of a tenant's records.
    #[must_use]
    pub fn prefix(tenant: TenantId) -> String {
        format!("{}/", tenant.0)
    }

    /// The name of a user's record.
    #[must_use]
    pub fn name(tenant: TenantId, user: EntityId) -> String {
        format!("{}{}", Self::prefix(tenant), user.0)
    }
}

fields!(DisabledUserRecord { since });
record!(DisabledUserRecord, "disabled user");

/// Records that a setup script has had its key, so that the script creates no other after that key's deletion. The setting's name
/// is the tenant's ID and a hash of the key's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptedKeyRecord {
    /// When the script first created or found the key.
    pub since: crate::WallTime,
}

fields!(ScriptedKeyRecord { since });
record!(ScriptedKeyRecord, "key of a script");

/// The root keys that gateways have been configured with. An ID is in at most one list, and the lists start with the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootKeysRecord {
    /// The IDs of the keys from variables that no other key has replaced.
    pub of_variables: Vec<String>,
    /// The IDs of the keys from a data directory that no other key has replaced.
    pub of_files: Vec<String>,
    /// The IDs of the keys that gateways had before release 0.8.0, and that none has had since.
    pub inherited: Vec<String>,
    /// The IDs of all other keys that a gateway has had.
    pub earlier: Vec<String>,
    /// Hashes of the secrets that were replaced or ignored. A secret that works is never hashed, because a hash allows guessing
    /// (K1).
    pub retired_secrets: Vec<[u8; 16]>,
}

impl RootKeysRecord {
    /// The name of the only record.
    pub const NAME_OF_SETTING: &'static str = "";
}

fields!(RootKeysRecord { of_variables, of_files, inherited, earlier, retired_secrets });
record!(RootKeysRecord, "root keys");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8.
    #[test]
    fn the_records_of_ended_keys_keep_their_encoding() {
        assert_encoding(&KeyEndRecord { is_by_sync: true }, &[1, 1]);
        assert_encoding(&DisabledUserRecord { since: crate::WallTime(5) }, &[1, 5]);
        assert_encoding(&ScriptedKeyRecord { since: crate::WallTime(5) }, &[1, 5]);
        let ids = |id: &str| vec![id.to_owned()];
        let record = RootKeysRecord {
            of_variables: ids("a"),
            of_files: ids("b"),
            inherited: Vec::new(),
            earlier: ids("c"),
            retired_secrets: vec![[b's'; 16]],
        };
        assert_encoding(&record, b"\x01\x01\x01a\x01\x01b\x00\x01\x01c\x01ssssssssssssssss");
    }
}

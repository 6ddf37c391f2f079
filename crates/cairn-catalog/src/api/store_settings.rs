//! Store settings: records that belong to the store or a tenant, stored by kind and name and opaque to the catalog.

use bytes::Bytes;
use cairn_types::records::{KindChange, OfStore};

/// The maximum length of a store setting's name, in bytes. PostgreSQL limits the size of an index entry.
pub const STORE_SETTING_NAME_LENGTH_MAX: usize = 1024;
/// The size limit of a store setting, encoded.
pub const STORE_SETTING_LENGTH_MAX: usize = 64 * 1024;

/// Identifies a store setting.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StoreSettingName {
    /// The kind's number.
    pub kind: u8,
    /// The name within the kind. It may be empty.
    pub name: String,
}

/// See [`crate::Commits::change_store_setting`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeStoreSetting {
    /// The name within the kind.
    pub name: String,
    /// The kind, and the new record or its deletion.
    pub change: KindChange<OfStore>,
    /// The precondition, which is evaluated in the commit.
    pub condition: SettingCondition,
}

/// The precondition of a change to a store setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum SettingCondition {
    /// No condition.
    #[default]
    None,
    /// The setting does not exist.
    Absent,
    /// The setting has this encoded record.
    Equals(Bytes),
}

impl SettingCondition {
    /// Whether the condition holds for a setting that currently has this value.
    #[must_use]
    pub fn holds(&self, current: Option<&Bytes>) -> bool {
        match self {
            Self::None => true,
            Self::Absent => current.is_none(),
            Self::Equals(expected) => current == Some(expected),
        }
    }
}

/// See [`crate::Catalog::list_store_settings`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListStoreSettings {
    /// The kind's number.
    pub kind: u8,
    /// Lists only names with this prefix; empty for all.
    pub prefix: String,
    /// Lists only names after this one.
    pub after: Option<String>,
    /// The maximum number of settings.
    pub limit: u32,
}

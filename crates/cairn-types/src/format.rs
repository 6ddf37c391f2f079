//! The version of everything that a store writes (rule U1).

use std::fmt;

/// The format of a store. It only rises, and only when an administrator finalizes an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreFormat(pub u32);

impl StoreFormat {
    /// What release 0.1.0 writes.
    pub const V1: Self = Self(1);
    /// What release 0.2.0 writes. Adds the bucket configuration table and the extended attributes of object versions.
    pub const V2: Self = Self(2);
    /// What release 0.3.0 writes. Allows the records that release 0.2.0 cannot read, or would ignore.
    pub const V3: Self = Self(3);
    /// What release 0.4.0 writes. Allows the records and fields that release 0.3.0 cannot read, or would not keep current.
    pub const V4: Self = Self(4);
    /// What release 0.5.0 writes. Allows the records and fields that release 0.4.0 cannot read, or would not keep current.
    pub const V5: Self = Self(5);
    /// What release 0.8.0 writes. Locks out release 0.7.0, whose start would restore access that has ended.
    pub const V6: Self = Self(6);
    /// The newest format that this build supports.
    pub const CURRENT: Self = Self::V6;
}

impl fmt::Display for StoreFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

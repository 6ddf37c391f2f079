//! The version of everything that a store writes (rule U1).

use std::fmt;

/// The format of a store. It only rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreFormat(pub u32);

impl StoreFormat {
    /// The format of release 0.1.0, and of a catalog that has not been given one yet.
    pub const V1: Self = Self(1);
    /// The first format that records the gaps in a bucket's version history.
    pub const V4: Self = Self(4);
    /// The format of the previous release, and the oldest that this build writes. An older store rises to it when it is opened.
    pub const OLDEST: Self = Self(5);
    /// What release 0.8.0 writes. Has fields for what format 5 keeps in [`crate::sentences`].
    pub const V6: Self = Self(6);
    /// The newest format that this build supports.
    pub const CURRENT: Self = Self::V6;
}

impl fmt::Display for StoreFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

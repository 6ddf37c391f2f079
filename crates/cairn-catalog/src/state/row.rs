//! What the state machine and its backends exchange: table numbers and row changes.

use bytes::Bytes;

/// A logical table: a separate, ordered key space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Table(pub(crate) u8);

impl Table {
    /// The lowest table number. The one below is reserved for the key-value engines.
    pub const MINIMUM: u8 = 1;
    /// The highest table number. The one above is reserved for the key-value engines.
    pub const MAXIMUM: u8 = 254;

    /// The table with this number.
    ///
    /// # Panics
    /// If `number` is 0 or above [`Table::MAXIMUM`]. Tables are constants, so this is normally a compile error.
    pub const fn new(number: u8) -> Self {
        assert!(number >= Self::MINIMUM && number <= Self::MAXIMUM, "this table number is reserved");
        Self(number)
    }

    /// The table's number.
    pub const fn number(self) -> u8 {
        self.0
    }
}

/// One change of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets the value of a key, whether or not it had one.
    Put {
        /// The table of the key.
        table: Table,
        /// The key; it may be empty.
        key: Bytes,
        /// The value; it may be empty.
        value: Bytes,
    },
    /// Removes a key if it exists.
    Delete {
        /// The table of the key.
        table: Table,
        /// The key.
        key: Bytes,
    },
}

impl Write {
    /// The table and key which this write changes.
    pub fn target(&self) -> (Table, &Bytes) {
        match self {
            Self::Put { table, key, .. } | Self::Delete { table, key } => (*table, key),
        }
    }
}

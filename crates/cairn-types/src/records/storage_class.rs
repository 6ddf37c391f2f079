//! The store setting that selects the layout of a storage class (ADR 42).

use super::Layout;
use crate::codec::{fields, record};

/// The layout of a storage class. The setting's name is the name of the class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageClassRecord {
    /// The layout of its large blobs.
    pub layout: Layout,
    /// Whether shards of one chunk may share a disk, if a zone has too few.
    pub accepts_shared_disks: bool,
}

fields!(StorageClassRecord { layout, accepts_shared_disks });
record!(StorageClassRecord, "storage class");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3.
    #[test]
    fn a_storage_class_keeps_its_encoding() {
        assert_encoding(&StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: true }, &[1, 2, 1]);
    }
}

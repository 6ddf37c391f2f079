//! What `cairn admin apply` remembers between its runs (ADR 100). No S3 request reads these records.

use crate::WallTime;
use crate::codec::{fields, record};

/// The fields of a manifest that were applied to the bucket. It corresponds to a Bucket resource's `status.applied`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedFieldsRecord {
    /// The name of each field, with a value that only the command interprets.
    pub entries: Vec<(String, String)>,
}

fields!(AppliedFieldsRecord { entries });
record!(AppliedFieldsRecord, "applied fields");

/// Records that a manifest has declared an access key. The setting's name is the access key ID. The record outlives the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeclaredKeyRecord {
    /// When the key was first declared, or zero in [`Self::ADOPTED`].
    pub since: WallTime,
}

impl DeclaredKeyRecord {
    /// The key existed before a manifest declared it, so someone else has written its description.
    pub const ADOPTED: Self = Self { since: WallTime(0) };
}

fields!(DeclaredKeyRecord { since });
record!(DeclaredKeyRecord, "declared key");

/// Records that a bucket or a tenant has existed while a manifest declared it. The setting's name is `TENANT/BUCKET` or `TENANT`.
/// The record outlives the bucket and the tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredBucketRecord {
    /// The bucket's users who have had a key, the most recently recorded last. The default user has the empty name.
    pub users: Vec<String>,
}

fields!(DeclaredBucketRecord { users });
record!(DeclaredBucketRecord, "declared bucket");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8.
    #[test]
    fn the_records_of_manifests_keep_their_encoding() {
        assert_encoding(&AppliedFieldsRecord { entries: vec![("cors".to_owned(), "a".to_owned())] }, b"\x01\x01\x04cors\x01a");
        assert_encoding(&DeclaredKeyRecord { since: WallTime(5) }, &[1, 5]);
        assert_encoding(&DeclaredBucketRecord { users: vec![String::new(), "a".to_owned()] }, b"\x01\x02\x00\x01a");
    }
}

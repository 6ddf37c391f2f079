//! Features that Cairn lacks, and that a client has turned off for a bucket (ADR 90).
//!
//! AWS reports such a setting only after a client has sent it, and Terraform compares the two. The records have no other effect.

use crate::codec::{fields, record};

/// A versioning configuration has named MFA delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MfaDeleteRecord {
    /// Always false.
    pub is_enabled: bool,
}

/// The bucket has a Transfer Acceleration configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccelerationRecord {
    /// Always false.
    pub is_enabled: bool,
}

fields!(MfaDeleteRecord { is_enabled });
fields!(AccelerationRecord { is_enabled });
record!(MfaDeleteRecord, "MFA delete");
record!(AccelerationRecord, "acceleration");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8.
    #[test]
    fn disabled_features_keep_their_encoding() {
        assert_encoding(&MfaDeleteRecord { is_enabled: false }, b"\x01\x00");
        assert_encoding(&AccelerationRecord { is_enabled: false }, b"\x01\x00");
    }
}

//! What an entry says beside its operation and its effect (ADR 85).
//!
//! A row stores it after the operation's name, as in `SetBucketConfig setting=lifecycle`. Release 0.5.0 shows that text as it is.

use std::collections::BTreeSet;

use cairn_types::records::Kind;

use crate::api::BucketSetting;

/// The bucket operations that concern every key. They remove or restore all keys, or separate the bucket from a later bucket of
/// the same name.
const OF_ALL_KEYS: [&str; 4] = ["DeleteBucket", "TrashBucket", "RestoreBucket", "PurgeTrashedBucket"];

/// What a change did, where its operation does not say so.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// The operation says it all.
    None,
    /// It changed these settings. Commas separate their names.
    Setting(String),
    /// It gave a key or a role access to the bucket. The text is for people.
    Access(String),
    /// It moved the bucket to the trash.
    Trashed,
    /// It deleted the bucket.
    Deleted,
    /// The bucket was in the trash, so another one may have had its name by then.
    InTrash,
    /// It restored the bucket, whose earlier history is under this name.
    RestoredFrom(String),
    /// It restored the bucket, whose later history is under this name.
    RestoredAs(String),
}

impl Detail {
    pub(crate) fn of_setting(setting: &BucketSetting) -> Self {
        Self::Setting(name_of(setting))
    }

    /// The stored form of an operation with this detail.
    pub(super) fn join(&self, operation: &str) -> String {
        let (name, value) = match self {
            Self::None => return operation.to_owned(),
            // Release 0.5.0 recognizes these operations only by their plain names.
            Self::Trashed | Self::Deleted if OF_ALL_KEYS.contains(&operation) => return operation.to_owned(),
            Self::Trashed => ("bucket", "trashed"),
            Self::Deleted => ("bucket", "deleted"),
            Self::InTrash => ("bucket", "in-trash"),
            Self::Setting(names) => ("setting", names.as_str()),
            Self::Access(text) => ("access", text.as_str()),
            Self::RestoredFrom(bucket) => ("from", bucket.as_str()),
            Self::RestoredAs(bucket) => ("as", bucket.as_str()),
        };
        format!("{operation} {name}={value}")
    }

    /// The inverse of [`Self::join`]. An unknown detail, which a later release has written, stays part of the operation.
    pub(super) fn split(stored: &str) -> (&str, Self) {
        let (operation, rest) = stored.split_once(' ').unwrap_or((stored, ""));
        let detail = match rest.split_once('=') {
            Some(("bucket", "trashed")) => Self::Trashed,
            Some(("bucket", "deleted")) => Self::Deleted,
            Some(("bucket", "in-trash")) => Self::InTrash,
            Some(("setting", names)) => Self::Setting(names.to_owned()),
            Some(("access", text)) => Self::Access(text.to_owned()),
            Some(("from", bucket)) => Self::RestoredFrom(bucket.to_owned()),
            Some(("as", bucket)) => Self::RestoredAs(bucket.to_owned()),
            _ => return (stored, Self::None),
        };
        (operation, detail)
    }

    /// Whether a change of the bucket belongs to the history of each of its keys.
    pub(super) fn concerns_all_keys(&self, operation: &str) -> bool {
        match self {
            Self::Trashed | Self::Deleted | Self::RestoredFrom(_) | Self::RestoredAs(_) => true,
            Self::None => OF_ALL_KEYS.contains(&operation),
            Self::Setting(_) | Self::Access(_) | Self::InTrash => false,
        }
    }
}

fn name_of(setting: &BucketSetting) -> String {
    match setting {
        BucketSetting::Config(change) => name_of_kind(change.kind),
        BucketSetting::PublicAccessBlock(_) => "public-access-block",
        BucketSetting::ObjectOwnership(_) => "ownership",
        BucketSetting::ObjectLock(_) => "object-lock",
        BucketSetting::Quota(_) => "quota",
        BucketSetting::AtRevision { settings, .. } => {
            let names: BTreeSet<_> = settings.iter().map(name_of).collect();
            return Vec::from_iter(names).join(",");
        }
    }
    .to_owned()
}

/// Returns the short name of a kind of configuration. A kind without a short name gets the name that error messages use.
fn name_of_kind(kind: Kind) -> &'static str {
    use cairn_types::records::{self, OfBucket, Registered};

    fn of<T: Registered<OfBucket>>(name: &str) -> (Kind, &str) {
        (T::KIND, name)
    }
    let names = [
        of::<records::AccelerationRecord>("acceleration"),
        of::<records::AclRecord>("acl"),
        of::<records::AppliedFieldsRecord>("manifest"),
        of::<records::BucketTagsRecord>("tagging"),
        of::<records::CorsRecord>("cors"),
        of::<records::EncryptionRecord>("encryption"),
        of::<records::ImportRecord>("import"),
        of::<records::LifecycleRecord>("lifecycle"),
        of::<records::LoggingRecord>("logging"),
        of::<records::MetadataQuotaRecord>("quota"),
        of::<records::MfaDeleteRecord>("versioning"),
        of::<records::NotificationRecord>("notification"),
        of::<records::OwnershipRecord>("ownership"),
        of::<records::PolicyRecord>("policy"),
        of::<records::PublicPrefixesRecord>("public-access"),
        of::<records::RateLimitRecord>("rate-limit"),
        of::<records::ReplicationRecord>("replication"),
        of::<records::UndoRecord>("undo-period"),
        of::<records::WebsiteRecord>("website"),
    ];
    // Only the numbers are compared. If a record needs a later store format, its kind has the same number, but another name and
    // format.
    names.into_iter().find(|(known, _)| known.number == kind.number).map_or(kind.name, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant 8.
    #[test]
    fn a_detail_keeps_its_stored_form() {
        for (stored, detail) in [
            ("Op", Detail::None),
            ("Op bucket=trashed", Detail::Trashed),
            ("Op bucket=deleted", Detail::Deleted),
            ("Op bucket=in-trash", Detail::InTrash),
            ("Op setting=cors,quota", Detail::Setting("cors,quota".to_owned())),
            ("Op access=a bucket=deleted", Detail::Access("a bucket=deleted".to_owned())),
            ("Op from=abc", Detail::RestoredFrom("abc".to_owned())),
            ("Op as=abc", Detail::RestoredAs("abc".to_owned())),
        ] {
            assert_eq!(detail.join("Op"), stored);
            assert_eq!(Detail::split(stored), ("Op", detail));
        }
        assert_eq!(Detail::Deleted.join("DeleteBucket"), "DeleteBucket");
        assert_eq!(Detail::split("Op later=1"), ("Op later=1", Detail::None));
    }
}

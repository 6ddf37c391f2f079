//! Translates the identities of MinIO and SeaweedFS to access keys with key policies. See `docs/how-to/import-users.md`.
//!
//! Each policy is meant for a key that administers its whole tenant, so the policy alone decides (A1, A2). What has no exact
//! translation is removed from an `Allow` and added to a `Deny`, with a note.

mod minio;
mod minio_bucket;
mod minio_condition;
mod minio_policy;
mod rules;
mod seaweedfs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserialize;

pub use self::minio::from_minio;
pub use self::minio_bucket::from_minio_bucket_policy;
pub use self::seaweedfs::from_seaweedfs;

/// An export cannot be read. The text never quotes the export, which holds secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidExport(String);

impl InvalidExport {
    fn json(name: &str, error: &serde_json::Error) -> Self {
        let problem = if error.is_data() { "has a missing or unexpected value" } else { "is not valid JSON" };
        Self(format!("{name} {problem} at line {}, column {}", error.line(), error.column()))
    }
}

/// One access key of the source, or a user that has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignIdentity {
    /// The user. For a service account, it is the parent.
    pub user: String,
    /// The access key ID.
    pub access_key_id: Option<String>,
    /// The key to create, or why there is none.
    pub key: Result<ForeignKey, String>,
    /// What the source allows and the key does not.
    pub notes: BTreeSet<String>,
}

/// The translation of an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// The secret access key.
    pub secret: ForeignSecret,
    /// A valid key policy. The same permissions always give the same text.
    pub policy: String,
    /// When the key expires, in seconds since 1970. It may be in the past.
    pub expires: Option<u64>,
}

/// A secret access key. It is never logged.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ForeignSecret(pub String);

impl fmt::Debug for ForeignSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ForeignSecret(…)")
    }
}

type Notes = BTreeSet<String>;

impl ForeignIdentity {
    fn new(user: &str, access_key_id: Option<&str>, translate: impl FnOnce(&mut Notes) -> Result<ForeignKey, String>) -> Self {
        let mut notes = Notes::new();
        let key = translate(&mut notes);
        Self { user: user.to_owned(), access_key_id: access_key_id.map(str::to_owned), key, notes }
    }
}

/// Sorts by user, and skips an access key ID that appears twice, because its permissions are ambiguous.
fn finish(mut identities: Vec<ForeignIdentity>) -> Vec<ForeignIdentity> {
    let mut uses = BTreeMap::<String, usize>::new();
    for id in identities.iter().filter_map(|identity| identity.access_key_id.clone()) {
        *uses.entry(id).or_default() += 1;
    }
    for identity in &mut identities {
        if identity.access_key_id.as_ref().is_some_and(|id| uses[id] > 1) {
            identity.key = Err("The access key ID appears more than once in the file.".to_owned());
        }
    }
    identities.sort_by(|one, other| one.user.cmp(&other.user));
    identities
}

#[cfg(test)]
mod tests;

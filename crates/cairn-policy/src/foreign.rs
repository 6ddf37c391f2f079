//! Translates the identities of MinIO and SeaweedFS. See `docs/how-to/import-users.md`.
//!
//! Each key has two translations. [`ForeignUserKey`] is a key of an imported user. [`ForeignKey`] has no user, and its key policy
//! holds all its permissions. Anything without an exact translation is removed from an `Allow` and added to a `Deny`, with a
//! note.

mod minio;
mod minio_bucket;
mod minio_condition;
mod minio_entities;
mod minio_policy;
mod rules;
mod seaweedfs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cairn_types::records::EntityKind;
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

/// A translated export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignExport {
    /// The access keys, sorted by user.
    pub identities: Vec<ForeignIdentity>,
    /// The users, groups and policies.
    pub entities: Vec<ForeignEntity>,
}

/// A user, a group or a policy of the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignEntity {
    /// What it is.
    pub kind: EntityKind,
    /// Its name at the source, which may be invalid here.
    pub name: String,
    /// False for a user whose requests the source denies.
    pub enabled: bool,
    /// Its groups and attached policies.
    pub links: BTreeSet<(EntityKind, String)>,
    /// The names and texts of its inline policies, or the one text of a policy. The same permissions give the same text.
    pub documents: Vec<(String, String)>,
    /// Why it has no translation.
    pub problem: Option<String>,
    /// What the source allows and the translation does not.
    pub notes: BTreeSet<String>,
}

impl ForeignEntity {
    fn new(kind: EntityKind, name: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            enabled: true,
            links: BTreeSet::new(),
            documents: Vec::new(),
            problem: None,
            notes: Notes::new(),
        }
    }

    /// Adds a policy that may have no statement, or no translation.
    fn with_document(mut self, name: &str, text: Result<Option<String>, String>) -> Self {
        match text {
            Ok(text) => self.documents.extend(text.map(|text| (name.to_owned(), text))),
            Err(problem) => self.problem = Some(problem),
        }
        self
    }
}

/// The translation of an access key as the key of its user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignUserKey {
    /// A key policy, if the key has less than its user.
    pub policy: Option<String>,
    /// When the key expires, in seconds since 1970.
    pub expires: Option<u64>,
    /// Whether the key itself is enabled.
    pub enabled: bool,
}

/// One access key of the source, or a user that has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignIdentity {
    /// The user. For a service account, it is the parent.
    pub user: String,
    /// The access key ID.
    pub access_key_id: Option<String>,
    /// The secret access key.
    pub secret: ForeignSecret,
    /// The key to create if its user does not exist here, or why there is none.
    pub key: Result<ForeignKey, String>,
    /// The key to create otherwise.
    pub of_user: Option<ForeignUserKey>,
    /// What the source allows and the key does not.
    pub notes: BTreeSet<String>,
}

/// The translation of an access key as a key without a user. Its grant administers the whole tenant, so that its key policy alone
/// decides (A1, A2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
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
        Self {
            user: user.to_owned(),
            access_key_id: access_key_id.map(str::to_owned),
            secret: ForeignSecret::default(),
            key,
            of_user: None,
            notes,
        }
    }

    fn with(self, secret: &ForeignSecret, of_user: Option<ForeignUserKey>) -> Self {
        Self { secret: secret.clone(), of_user, ..self }
    }
}

/// Sorts by user, and skips an access key ID that appears twice, because its permissions are ambiguous.
fn finish(mut identities: Vec<ForeignIdentity>, entities: Vec<ForeignEntity>) -> ForeignExport {
    let mut uses = BTreeMap::<String, usize>::new();
    for id in identities.iter().filter_map(|identity| identity.access_key_id.clone()) {
        *uses.entry(id).or_default() += 1;
    }
    for identity in &mut identities {
        if identity.access_key_id.as_ref().is_some_and(|id| uses[id] > 1) {
            identity.key = Err("The access key ID appears more than once in the file.".to_owned());
            identity.of_user = None;
        }
    }
    identities.sort_by(|one, other| one.user.cmp(&other.user));
    ForeignExport { identities, entities }
}

#[cfg(test)]
mod tests;

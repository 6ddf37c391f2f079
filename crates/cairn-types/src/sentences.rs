//! The sentences in which store format 5 keeps three facts: a key's issuer, an accepted loss, and an emptied source (U3).
//!
//! Format 6 has a field for each. Only this module reads a sentence, and only in a record that lacks the field. The previous
//! release reads the sentences too, so they must not change.

use crate::records::{AccessKeyRecord, ImportProgress, ImportedKeyRecord, KeyIssuer};

/// The start of the error of an import whose source is emptied.
pub const EMPTIED: &str = "the source is much emptier";
/// The start of an accepted finding of an import.
pub const ACCEPTED: &str = "an administrator accepted that ";
/// The start of the description of a manifest's key.
pub const MANIFEST: &str = "Manifest (";
/// What precedes the source's name in the creator of an imported key.
pub const IMPORT: &str = "import ";
/// The account and the description of a root key that a gateway has registered.
pub const ROOT: &str = "root";
const USER: &str = ", user ";
const FIXED: &str = ", fixed";

/// Whether an import has stopped at an emptied source (I7).
#[must_use]
pub fn is_emptied(progress: &ImportProgress) -> bool {
    progress.error.as_ref().is_some_and(|(error, _)| progress.is_emptied.unwrap_or_else(|| error.starts_with(EMPTIED)))
}

/// Whether an administrator has accepted the key without its unreadable versions.
#[must_use]
pub fn is_accepted(record: &ImportedKeyRecord) -> bool {
    record.unreadable.as_ref().is_some_and(|text| record.is_accepted.unwrap_or_else(|| text.starts_with(ACCEPTED)))
}

/// Whether a gateway has registered this root key. Up to release 0.5.0, only the description marks such a key.
#[must_use]
pub fn is_registered_root(key: &AccessKeyRecord) -> bool {
    key.details.origin.creator.is_none() && key.description == ROOT
}

/// The issuer of a stored key or role.
#[must_use]
pub fn issuer(key: &AccessKeyRecord) -> KeyIssuer {
    let origin = &key.details.origin;
    origin.issuer.clone().unwrap_or_else(|| described_issuer(&key.description, origin.creator.as_deref()))
}

/// The issuer that a key's description names. The client that creates a key chooses its description, so the description is
/// ignored if that client used a tenant's token, a person's session or an access key. Releases before 0.4.0 recorded no creator.
#[must_use]
pub fn described_issuer(description: &str, creator: Option<&str>) -> KeyIssuer {
    let issuer = match creator.and_then(|creator| creator.split_once(' ')) {
        None if creator.is_none() => program(description).or_else(|| import(description, None)),
        Some(("import", source)) => import(description, Some(source)),
        Some(("uid" | "certificate" | "token", name)) if !name.contains('@') => program(description),
        _ => None,
    };
    issuer.unwrap_or(KeyIssuer::Administrator)
}

fn import(description: &str, source: Option<&str>) -> Option<KeyIssuer> {
    let (product, user) = description.strip_prefix("Imported from ")?.split_once(": ")?;
    Some(KeyIssuer::Import { product: product.to_owned(), source: source.map(str::to_owned), user: user.to_owned() })
}

fn program(description: &str) -> Option<KeyIssuer> {
    let (start, rest) = description.split_once(" (")?;
    let (id, rest) = rest.split_once(')')?;
    let id = id.to_owned();
    let is_fixed = start == "Manifest" && rest.ends_with(FIXED);
    let rest = if is_fixed { rest.strip_suffix(FIXED)? } else { rest };
    let user = if rest.is_empty() { None } else { Some(rest.strip_prefix(USER)?.to_owned()) };
    match start.split_once(' ') {
        None if start == "Manifest" => Some(KeyIssuer::Manifest { bucket: id, user, is_fixed }),
        Some(("Kubernetes", resource)) => {
            let (namespace, name) = resource.split_once('/')?;
            Some(KeyIssuer::Operator { namespace: namespace.to_owned(), name: name.to_owned(), uid: id, user })
        }
        Some(("COSI", bucket)) if bucket.contains('/') && user.is_none() => {
            Some(KeyIssuer::Cosi { bucket: bucket.to_owned(), account: id })
        }
        _ => None,
    }
}

impl KeyIssuer {
    /// The description of the issuer's keys. It is empty for an administrator, who chooses their own.
    #[must_use]
    pub fn description(&self) -> String {
        let of = |user: &Option<String>| user.as_ref().map_or_default(|user| format!("{USER}{user}"));
        match self {
            Self::Administrator => String::new(),
            Self::Manifest { bucket, user, is_fixed } => {
                format!("{MANIFEST}{bucket}){}{}", of(user), if *is_fixed { FIXED } else { "" })
            }
            Self::Operator { namespace, name, uid, user } => format!("Kubernetes {namespace}/{name} ({uid}){}", of(user)),
            Self::Cosi { bucket, account } => format!("COSI {bucket} ({account})"),
            Self::Import { product, user, .. } => format!("Imported from {product}: {user}"),
        }
    }
}

#[cfg(test)]
mod tests;

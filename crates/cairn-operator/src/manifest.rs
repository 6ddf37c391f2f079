//! Bucket resources in files, for stores without Kubernetes (ADR 100).
//!
//! [`read`] validates the files with the CRD's schema. [`apply`] compares them with a store and reconciles it through the
//! operator's own steps. [`export`] writes the manifests of existing buckets. The namespace is the tenant, and a directory with
//! one file for each field takes the place of a Secret.

mod access;
mod blanks;
mod buckets;
mod declared;
mod export;
mod key_files;
mod keys;
mod list;
mod outcome;
mod placeholders;
mod read;
mod run;
mod schema;
mod yaml;

use cairn_types::BucketName;

pub use self::export::{Export, export};
pub use self::list::BucketList;
pub use self::outcome::{Action, Change, Outcome};
pub use self::read::{Checks, Manifests, Source, parse, read, read_at_start};
pub use self::run::{Mode, apply};
use crate::bucket::BucketSpec;
use crate::gateway::Credentials;

/// With the value `skip`, this annotation keeps [`apply`] from issuing a key for the default user. The operator ignores it.
const DEFAULT_KEY: &str = "apps.cozystack.io/default-key";
const SKIP: &str = "skip";
/// The fields and users, such as `public,users.app`, that an export has omitted. While the spec omits one, [`apply`] keeps it.
const NOT_EXPORTED: &str = "apps.cozystack.io/not-exported";
/// The tenant of a manifest without a namespace.
const DEFAULT_TENANT: &str = "default";
/// How many buckets a command works on at once.
const CONCURRENCY: usize = 8;

/// One valid Bucket resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub name: BucketName,
    /// The name of the option whose [`BucketList`] declares the bucket, if there is one. Such a manifest has no file that a
    /// message could refer to.
    pub list: Option<String>,
    spec: BucketSpec,
    skips_default_key: bool,
    not_exported: std::collections::BTreeSet<String>,
    /// The keys that Secrets supply, by user. `None` is the default user.
    fixed_keys: std::collections::BTreeMap<Option<String>, Credentials>,
    refused: Refused,
}

/// The parts of a manifest that a gateway skips when it applies the file at startup. Release 0.6.0 accepted them, so they must
/// not prevent the start, although a command now refuses the whole file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Refused {
    bucket: bool,
    /// The users who get no key.
    users: std::collections::BTreeSet<Option<String>>,
}

/// A named user in [`NOT_EXPORTED`].
fn user_path(name: &str) -> String {
    format!("users.{name}")
}

impl Manifest {
    /// From now on, a run only reports whether the bucket is still deleted. An administrator may create it from a newer file.
    pub fn stop_creating(&mut self) {
        self.refused.bucket = true;
    }

    fn is_public(&self) -> bool {
        self.spec.public.as_ref().is_some_and(|public| !public.prefixes.is_empty())
    }

    /// Whether a run neither issues nor deletes a key of this user, because of an annotation.
    fn leaves_keys_of(&self, user: Option<&str>) -> bool {
        match user {
            Some(name) => !self.spec.users.contains_key(name) && self.not_exported.contains(&user_path(name)),
            None => self.skips_default_key && self.spec.has_default_user() && self.fixed_key(None).is_none(),
        }
    }

    fn fixed_key(&self, user: Option<&str>) -> Option<&Credentials> {
        self.fixed_keys.get(&user.map(str::to_owned))
    }

    /// Whether this user of the spec gets a generated key.
    fn generates_key(&self, user: Option<&str>) -> bool {
        self.fixed_key(user).is_none() && (user.is_some() || !self.skips_default_key)
    }

    fn needs_files(&self) -> bool {
        crate::credentials::users(&self.spec).into_keys().any(|user| self.generates_key(user))
    }
}

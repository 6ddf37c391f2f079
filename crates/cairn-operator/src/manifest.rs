//! Bucket resources in files, for stores without Kubernetes (ADR 100).
//!
//! [`read`] validates the files with the CRD's schema. [`apply`] compares them with a store and reconciles it through the
//! operator's own steps. [`export`] writes the manifests of existing buckets. The namespace is the tenant, and a directory with
//! one file for each field takes the place of a Secret.

mod access;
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
mod withdraw;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use cairn_types::BucketName;

pub use self::export::{Export, export};
pub use self::list::BucketList;
pub use self::outcome::{Action, Change, Outcome};
pub use self::read::{Checks, Manifests, Source, parse, read};
pub use self::run::{Mode, apply};
pub use self::withdraw::Declaration;
use crate::bucket::BucketSpec;
use crate::configuration::document;
use crate::gateway::{Credentials, Field};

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
    /// The `--manifest` of a start that has one, as it follows `-f` in a suggested `apply`.
    pub file: Option<String>,
    spec: BucketSpec,
    skips_default_key: bool,
    not_exported: BTreeSet<String>,
    /// The keys that Secrets supply, by user. `None` is the default user.
    fixed_keys: BTreeMap<Option<String>, Credentials>,
    stage: Stage,
}

/// What a starting gateway has left to do for a bucket. It repeats a run until there is nothing to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It withdraws what earlier versions have granted, and creates what is missing.
    Fresh,
    /// It withdraws nothing more, because an administrator may meanwhile apply a newer file.
    Withdrawn,
    /// The bucket was deleted. The gateway creates nothing, because an administrator may create it from a newer file.
    Deleted,
    /// The declaration no longer has the bucket, so the gateway only withdraws.
    Dropped,
}

/// A named user in [`NOT_EXPORTED`].
fn user_path(name: &str) -> String {
    format!("users.{name}")
}

impl Manifest {
    fn new(tenant: String, name: BucketName) -> Self {
        Self {
            tenant,
            name,
            list: None,
            file: None,
            spec: BucketSpec::default(),
            skips_default_key: false,
            not_exported: BTreeSet::new(),
            fixed_keys: BTreeMap::new(),
            stage: Stage::Fresh,
        }
    }

    /// Prepares the next run of a start.
    pub fn advance(&mut self, outcome: &Outcome) {
        if outcome.is_deleted && self.stage != Stage::Dropped {
            self.stage = Stage::Deleted;
        } else if outcome.has_withdrawn && self.stage == Stage::Fresh {
            self.stage = Stage::Withdrawn;
        }
    }

    /// The command that applies all of the manifest, between backticks.
    fn apply_command(&self) -> String {
        format!("`cairn admin apply -f {} --apply`", self.file.as_deref().unwrap_or("FILE"))
    }

    fn is_public(&self) -> bool {
        document::wanted(Field::Public, &self.spec).is_some()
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

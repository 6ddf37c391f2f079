//! Withdraws at a start what earlier versions of the declaration have granted, and the current one does not (K7).

use std::collections::BTreeSet;

use cairn_admin_api::{self as api, UNFINISHED, endpoints};
use futures::{StreamExt as _, stream};

use super::buckets::StoreRecord;
use super::declared::is_in_trash;
use super::keys::{self, holder};
use super::outcome::{Action, Change, Outcome};
use super::{CONCURRENCY, DEFAULT_TENANT, Manifest, Stage};
use crate::configuration::{Applied, Parts, Record as _, Target, document, narrow, stored};
use crate::credentials::{Users, users};
use crate::gateway::{Field, Gateway, GatewayError, GatewayResult, Key};
use crate::operator::Failure;
use crate::secrets::credentials_name;

/// Who has declared a bucket. The store keeps it among the bucket's applied fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Only `cairn admin apply`, so a start needs a manifest of the bucket to withdraw anything.
    Command,
    /// The list of a start, which can only have granted public access.
    List,
    /// A manifest of a start. That includes what the command applies, which is how a manifest widens access.
    File,
}

impl Origin {
    pub const ENTRY: &str = "origin";

    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::List => "list",
            Self::File => "file",
        }
    }

    pub fn recorded(applied: &Applied) -> Option<Self> {
        let name = applied.get(Self::ENTRY)?;
        [Self::Command, Self::List, Self::File].into_iter().find(|origin| origin.name() == name)
    }

    /// The origin that a start with this declaration records.
    pub fn of_start(manifest: &Manifest) -> Self {
        if manifest.list.is_some() || manifest.stage == Stage::Dropped { Self::List } else { Self::File }
    }

    /// Releases before 0.8.0 recorded no origin. Such a bucket counts as a list's if it has nothing that a list cannot declare.
    fn inferred(manifest: &Manifest, applied: &Applied, had_users: bool) -> Self {
        let whole_bucket = format!("{}/", Parts::of(Field::Public, Some(r#"[""]"#)));
        let is_of_list = |(name, entry): (&String, &String)| {
            name == UNFINISHED || (name == Field::Public.name() && entry.starts_with(&whole_bucket))
        };
        let may_be_listed = manifest.list.is_some() && manifest.tenant == DEFAULT_TENANT;
        if may_be_listed && !had_users && applied.iter().all(is_of_list) { Self::List } else { Self::Command }
    }
}

/// What a start declares.
pub struct Declaration {
    /// The tenant and the name of each bucket.
    names: BTreeSet<[String; 2]>,
    list: Option<String>,
    file: Option<String>,
}

impl Declaration {
    /// Summarizes all manifests of a start.
    #[must_use]
    pub fn of(manifests: &[Manifest]) -> Self {
        Self {
            names: manifests.iter().map(|one| [one.tenant.clone(), one.name.to_string()]).collect(),
            list: manifests.iter().find_map(|one| one.list.clone()),
            file: manifests.iter().find_map(|one| one.file.clone()),
        }
    }

    /// Returns an empty manifest for each bucket that an earlier start may have granted something, and that this one lacks.
    pub async fn dropped(&self, gateway: &Gateway) -> Result<Vec<Manifest>, api::Failure> {
        let mut checks = Vec::new();
        for found in gateway.admin.list(endpoints::ListDeclaredBuckets(api::Page::default())).await? {
            let Ok(name) = found.name.parse() else { continue };
            if !self.names.contains(&[found.tenant.clone(), found.name]) {
                let manifest = Manifest {
                    list: self.list.clone(),
                    file: self.file.clone(),
                    skips_default_key: true,
                    stage: Stage::Dropped,
                    ..Manifest::new(found.tenant, name)
                };
                checks.push(unless_settled(gateway, manifest, found.had_users));
            }
        }
        let manifests: Vec<_> = stream::iter(checks).buffered(CONCURRENCY).collect().await;
        Ok(manifests.into_iter().flatten().collect())
    }
}

/// After a failure it returns the manifest, so that the run reports the failure for this bucket alone, and retries.
async fn unless_settled(gateway: &Gateway, manifest: Manifest, had_users: bool) -> Option<Manifest> {
    let may_grant = match gateway.applied_fields(&manifest.tenant, &manifest.name).await {
        Ok(applied) => match Scope::of(&manifest, &applied, had_users) {
            Scope::Nothing => false,
            Scope::Public => applied.contains_key(Field::Public.name()),
            Scope::Everything => true,
        },
        Err(GatewayError::NotFound(_)) => is_in_trash(gateway, &manifest).await.unwrap_or(true),
        Err(_) => true,
    };
    may_grant.then_some(manifest)
}

/// What a start may withdraw of the things that manifests have granted in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Nothing,
    Public,
    Everything,
}

impl Scope {
    fn of(manifest: &Manifest, applied: &Applied, had_users: bool) -> Self {
        let recorded = Origin::recorded(applied);
        match recorded.unwrap_or_else(|| Origin::inferred(manifest, applied, had_users)) {
            // An administrator has created the bucket again, possibly from a newer file.
            _ if manifest.stage == Stage::Deleted && recorded == Some(Origin::Command) => Self::Nothing,
            _ if Origin::of_start(manifest) == Origin::File => Self::Everything,
            Origin::File if manifest.file.is_some() => Self::Everything,
            // A missing `--manifest` is no narrower version of it. A list's entry only says whether its bucket is public.
            Origin::File if manifest.stage == Stage::Dropped => Self::Nothing,
            Origin::File | Origin::List => Self::Public,
            Origin::Command => Self::Nothing,
        }
    }
}

/// The withdrawal from one existing bucket.
pub struct Withdrawal<'a> {
    pub target: Target<'a>,
    pub manifest: &'a Manifest,
    /// Whether a manifest has ever issued a key for a bucket of this name.
    pub had_users: bool,
}

impl Withdrawal<'_> {
    /// Updates `issued`. A field or a key that fails is reported in `outcome`, and does not stop the others.
    pub async fn carry_out(&self, issued: &mut Vec<Key>, outcome: &mut Outcome) -> Result<(), Failure> {
        let Self { target, manifest, had_users } = *self;
        let applied = target.gateway.applied_fields(target.tenant, target.name).await?;
        let own = Origin::of_start(manifest);
        let scope = Scope::of(manifest, &applied, had_users);
        let fields = match scope {
            Scope::Nothing => return Ok(()),
            Scope::Public => [Field::Public].as_slice(),
            Scope::Everything => narrow::FIELDS.as_slice(),
        };
        let mut record = StoreRecord { target, applied };
        let is_exempt =
            |field: Field| manifest.not_exported.contains(field.name()) && !document::is_empty_list(field, &manifest.spec);
        for &field in fields.iter().filter(|field| document::wanted(**field, &manifest.spec).is_some() || !is_exempt(**field)) {
            match target.narrow(field, &manifest.spec, &mut record).await {
                Ok(None) => {}
                Ok(Some([from, to])) => {
                    let shown = |text: String| stored::shown(field, &text);
                    outcome.withdrawn.push(Change::of_field(field.name(), from.map(shown), to.map(shown)));
                }
                Err(failure) => outcome.fail(&failure),
            }
        }
        if scope == Scope::Everything {
            let wanted = if own == Origin::File { users(&manifest.spec) } else { Users::new() };
            for key in std::mem::take(issued) {
                match self.narrow_key(&key, &wanted, outcome).await {
                    Ok(left) => issued.extend(left),
                    Err(error) => {
                        outcome.error(&format!("key {}: {error}", key.access_key_id));
                        issued.push(key);
                    }
                }
            }
        }
        // Until everything that a file has granted is withdrawn, the next start must still find that origin.
        let is_cleared = scope == Scope::Everything && outcome.errors.is_empty();
        if own == Origin::File || is_cleared || Origin::recorded(&record.applied).is_none() {
            record.write(Origin::ENTRY, Some(own.name().to_owned())).await?;
        }
        Ok(())
    }

    /// Returns the key as it is afterwards.
    async fn narrow_key(&self, key: &Key, wanted: &Users<'_>, outcome: &mut Outcome) -> GatewayResult<Option<Key>> {
        let Target { gateway, name, .. } = self.target;
        let (Some(holder), Some((bucket, grant))) = (holder(key), &key.grant) else { return Ok(Some(key.clone())) };
        let subject = format!("key {}", credentials_name(name.as_str(), holder.user));
        let reason = match wanted.get(&holder.user) {
            Some(permissions) if permissions.covers(grant) => return Ok(Some(key.clone())),
            Some(permissions) if permissions.covers_prefix(grant) => {
                let mut grant = grant.clone();
                grant.access = permissions.access;
                gateway.narrow_key(&key.access_key_id, name, &grant).await?;
                outcome.withdrawn.push(Change::new(Action::Update, subject).because(format!("{}, read-only", key.access_key_id)));
                return Ok(Some(Key { grant: Some((bucket.clone(), grant)), ..key.clone() }));
            }
            Some(_) => "it reaches beyond the user's prefix",
            None if holder.user.is_some() && self.manifest.leaves_keys_of(holder.user) => return Ok(Some(key.clone())),
            None => "its user or its bucket is not declared",
        };
        keys::end(gateway, key, &subject, reason, outcome).await
    }
}

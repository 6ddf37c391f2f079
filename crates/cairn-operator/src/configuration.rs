//! Applies the fields of a spec that are bucket configurations ([`Field`]), and removes them again.
//!
//! A [`Record`] has an entry for each configuration that a resource or a manifest has set. The entry is written before the
//! configuration and removed after it, so a crash never leaves such a configuration without an entry. A configuration without an
//! entry is not touched unless the spec names it.
//!
//! An entry has the form `PARTS/STATE`. The [`Parts`] identify what is removed from the configuration when the field is removed
//! from the spec (ADR 109). The state is a digest that shows whether the configuration is up to date. An entry that a release
//! before 0.7.0 wrote consists of the state alone.

pub mod document;
mod ineffective;
pub mod narrow;
mod owned;
pub mod resource;
pub mod stored;

use std::collections::BTreeMap;

use cairn_types::BucketName;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use self::narrow::Narrowed;
pub use self::owned::Parts;
use crate::bucket::BucketSpec;
use crate::gateway::{Block, BlockLevel, BucketState, Field, Gateway, GatewayError};
use crate::operator::Failure;

/// The entries of a [`Record`], by field name.
pub type Applied = BTreeMap<String, String>;

/// Where the entries are kept: in a resource's `status.applied`, or for a manifest in the store.
pub trait Record: Send {
    fn applied(&self) -> &Applied;

    /// The state after a write.
    fn state(wanted: &str, stored: Option<&str>) -> String {
        confirmed(wanted, stored)
    }

    /// The entry after a write.
    fn entry(field: Field, wanted: &str, stored: Option<&str>) -> String {
        format!("{}/{}", Parts::of(field, stored), Self::state(wanted, stored))
    }

    /// Whether an entry without parts covers the whole stored document.
    fn covers(state: &str, stored: Option<&str>) -> bool {
        is_ours(state, stored)
    }

    /// The parts that the spec has set.
    fn owned(applied: &Applied, field: Field, stored: Option<&str>) -> Parts {
        let Some(entry) = applied.get(field.name()) else { return Parts::default() };
        match entry.split_once('/') {
            Some((parts, _)) => Parts::parse(parts),
            None => Parts::of(field, stored.filter(|_| Self::covers(entry, stored))),
        }
    }

    /// What remains of a stored document when the spec omits its field.
    fn remainder(applied: &Applied, field: Field, stored: &str) -> Option<String> {
        Self::owned(applied, field, Some(stored)).removed_from(field, stored)
    }

    /// Sets or removes an entry.
    fn write(&mut self, field: &'static str, entry: Option<String>) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// An entry without its parts.
pub fn state_of(entry: &str) -> &str {
    entry.split_once('/').map_or(entry, |(_, state)| state)
}

/// The start of the state of a configuration that may not have been written.
pub const PENDING: &str = "pending-";

/// The state before the first write. It identifies the document that the gateway already had, which the operator must not remove.
fn pending(before: Option<&str>) -> String {
    format!("{PENDING}{}", digest(&[before]))
}

/// The entry that is right whether or not the write of `wanted` succeeds. An entry of an earlier release stays without parts.
fn entry_before_write(field: Field, entry: Option<String>, wanted: &str, stored: Option<&str>) -> String {
    let entry = entry.unwrap_or_else(|| format!("/{}", pending(stored)));
    let Some((parts, state)) = entry.split_once('/') else { return entry };
    let parts = Parts::parse(parts).before_write(&Parts::of(field, Some(wanted)), &Parts::of(field, stored));
    format!("{parts}/{state}")
}

/// The state after a write. The gateway normalizes documents, so the state is a digest of both the wanted and the stored
/// document. It changes if either of them changes.
pub fn confirmed(wanted: &str, stored: Option<&str>) -> String {
    digest(&[Some(wanted), stored])
}

pub fn digest(documents: &[Option<&str>]) -> String {
    hex::encode(&Sha256::digest(json!(documents).to_string())[..8])
}

/// Whether the stored configuration of a field with this state may come from the operator.
pub fn is_ours(state: &str, stored: Option<&str>) -> bool {
    stored.is_some() && state != pending(stored)
}

/// The bucket of a resource or a manifest.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub gateway: &'a Gateway,
    pub tenant: &'a str,
    pub name: &'a BucketName,
}

impl Target<'_> {
    /// Sets those of `fields` that the spec has, and removes the others. A field that fails does not stop the others.
    pub async fn apply(
        &self,
        fields: &[Field],
        spec: &BucketSpec,
        found: &BucketState,
        record: &mut impl Record,
    ) -> Vec<Failure> {
        let mut failures = Vec::new();
        for &field in fields {
            let Some(wanted) = document::wanted(field, spec) else {
                failures.extend(self.unset(field, document::is_empty_list(field, spec), record).await.err());
                continue;
            };
            let failure = self.set(field, &wanted, spec, found, record).await.err();
            // If the new value cannot be applied, remove the previous one, which may expose or delete more than the spec now
            // allows.
            let must_unset = matches!((field, &failure), (Field::Public | Field::Lifecycle, Some(Failure::Stalled { .. })));
            failures.extend(failure);
            if must_unset {
                failures.extend(self.unset(field, false, record).await.err());
            }
        }
        failures
    }

    async fn set<R: Record>(
        &self,
        field: Field,
        wanted: &str,
        spec: &BucketSpec,
        found: &BucketState,
        record: &mut R,
    ) -> Result<(), Failure> {
        let Self { gateway, tenant, name } = *self;
        let stored = gateway.configuration(tenant, name, field).await?;
        let entry = record.applied().get(field.name()).cloned();
        let is_current = entry.as_deref().is_some_and(|entry| state_of(entry) == R::state(wanted, stored.as_deref()));
        if field == Field::Public {
            let mut blocks = gateway.blocks(Some(tenant), Some(name)).await?;
            // Every block prevents a write, but only some blocks affect public prefixes that are already stored.
            blocks.retain(|block| block.restricts_existing || !is_current);
            if !blocks.is_empty() {
                return Err(Failure::Stalled { reason: "PublicAccessBlocked", message: blocked(&blocks, tenant, name) });
            }
        }
        if is_current {
            // Write the entry anyway, to add the parts if an earlier release wrote it without them.
            return record.write(field.name(), Some(R::entry(field, wanted, stored.as_deref()))).await;
        }
        if matches!(field, Field::Lifecycle | Field::Replication)
            && spec.wanted_versioning() == Some(true)
            && found.versioning != Some(true)
        {
            // Without versioning, an expiration is permanent.
            let message = format!("spec.{} is applied after versioning is enabled", field.name());
            return Err(Failure::Pending { reason: "VersioningPending", message });
        }
        let claim = entry_before_write(field, entry, wanted, stored.as_deref());
        record.write(field.name(), Some(claim)).await?;
        let stored = match gateway.set_configuration(tenant, name, field, wanted).await {
            Err(GatewayError::Invalid(cause)) => {
                return Err(Failure::Stalled {
                    reason: "InvalidConfiguration",
                    message: format!("spec.{}: {cause}", field.name()),
                });
            }
            outcome => outcome?,
        };
        record.write(field.name(), Some(R::entry(field, wanted, stored.as_deref()))).await
    }

    /// Removes the parts that the record lists, or with `removes_all` the whole configuration.
    async fn unset<R: Record>(&self, field: Field, removes_all: bool, record: &mut R) -> Result<(), Failure> {
        let Self { gateway, tenant, name } = *self;
        let may_remove = record.applied().contains_key(field.name()) || removes_all;
        if may_remove && let Some(stored) = gateway.configuration(tenant, name, field).await? {
            let rest = if removes_all { None } else { R::remainder(record.applied(), field, &stored) };
            if rest.as_ref() != Some(&stored) {
                gateway.reduce_configuration(tenant, name, field, &stored, rest).await?;
            }
        }
        record.write(field.name(), None).await
    }

    /// Withdraws from a configuration what the record lists and the spec lacks, and adds nothing (K7). If the document changes,
    /// it returns the old and the new one.
    pub async fn narrow<R: Record>(
        &self,
        field: Field,
        spec: &BucketSpec,
        record: &mut R,
    ) -> Result<Option<[Option<String>; 2]>, Failure> {
        let Self { gateway, tenant, name } = *self;
        let wanted = document::wanted(field, spec);
        let entry = record.applied().get(field.name()).cloned();
        if wanted.is_none() && entry.is_none() {
            return Ok(None);
        }
        let before = gateway.configuration(tenant, name, field).await?;
        let mut after = before.clone();
        let mut owned = R::owned(record.applied(), field, before.as_deref());
        let state = entry.map_or_else(|| pending(before.as_deref()), |entry| state_of(&entry).to_owned());
        if let Some(old) = &before
            && let Some(Narrowed { document, fallback }) = narrow::narrowed(field, &owned, spec, old)
        {
            owned = owned.union(&Parts::of(field, document.as_deref()).difference(&Parts::of(field, Some(old))));
            record.write(field.name(), Some(format!("{owned}/{state}"))).await?;
            after = match gateway.reduce_configuration(tenant, name, field, old, document.clone()).await {
                // Block Public Access refuses even a narrower prefix, for example.
                Err(GatewayError::Invalid(_)) if document != fallback => {
                    gateway.reduce_configuration(tenant, name, field, old, fallback.clone()).await.map(|()| fallback)?
                }
                result => result.map(|()| document)?,
            };
        }
        // The spec also owns the parts that it names and the bucket lacks, because `cairn status` has an administrator add them.
        let owned = owned.intersection(&Parts::of(field, after.as_deref())).union(&Parts::of(field, wanted.as_deref()));
        record.write(field.name(), (owned != Parts::default()).then(|| format!("{owned}/{state}"))).await?;
        Ok((before != after).then_some([before, after]))
    }

    /// Removes the configurations that a deleted resource applied, with all their parts. Its default encryption, its replication
    /// and its logging stay, because the bucket may still receive requests.
    pub async fn release(&self, applied: &Applied) -> Result<(), GatewayError> {
        let Self { gateway, tenant, name } = *self;
        for field in
            Field::ALL.into_iter().filter(|field| !matches!(field, Field::Encryption | Field::Replication | Field::Logging))
        {
            if let Some(entry) = applied.get(field.name())
                && let Some(stored) = gateway.configuration(tenant, name, field).await?
                && is_ours(state_of(entry), Some(&stored))
            {
                gateway.reduce_configuration(tenant, name, field, &stored, None).await?;
            }
        }
        Ok(())
    }
}

/// Explains the blocks, with the commands that lift them.
pub fn blocked(blocks: &[Block], tenant: &str, name: &BucketName) -> String {
    let command = |block: &Block| match block.level {
        BlockLevel::Service => "`cairn admin public-access unblock --all`".to_owned(),
        BlockLevel::Tenant => format!("`cairn admin public-access unblock --tenant {tenant}`"),
        BlockLevel::Bucket => format!("`cairn admin public-access unblock --tenant {tenant} --bucket {name}`"),
    };
    let commands: Vec<String> = blocks.iter().map(command).collect();
    format!(
        "spec.public: Block Public Access keeps this bucket private. An administrator lifts it with {}",
        commands.join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_operator_may_have_written_is_removed() {
        assert!(!is_ours(&pending(Some("theirs")), Some("theirs")), "the write was refused or never sent");
        assert!(is_ours(&pending(Some("theirs")), Some("ours")), "the operator crashed after the write");
        assert!(is_ours(&pending(None), Some("ours")));
        assert!(is_ours(&confirmed("wanted", Some("ours")), Some("ours")));
        assert!(!is_ours(&confirmed("wanted", Some("ours")), None), "it is already gone");
    }

    #[test]
    fn an_entry_changes_with_the_spec_and_with_the_stored_document() {
        let entry = confirmed("ab", Some("c"));
        assert_eq!(entry, confirmed("ab", Some("c")));
        for (wanted, stored) in [("x", Some("c")), ("ab", Some("x")), ("ab", None), ("a", Some("bc"))] {
            assert_ne!(entry, confirmed(wanted, stored));
        }
    }
}

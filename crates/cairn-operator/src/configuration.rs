//! Applies the fields of a spec that are bucket configurations ([`Field`]), and removes them again.
//!
//! A [`Record`] lists the configurations that a resource or a manifest has set. An entry is written before the configuration and
//! removed after it, so a crash never leaves one behind. A configuration without an entry is not touched unless the spec sets it.

pub mod document;
pub mod resource;
pub mod stored;

use std::collections::BTreeMap;

use cairn_types::BucketName;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::bucket::BucketSpec;
use crate::gateway::{Block, BlockLevel, BucketState, Field, Gateway, GatewayError};
use crate::operator::Failure;

/// The entries of a [`Record`], by field name.
pub type Applied = BTreeMap<String, String>;

/// Where the entries are kept: in a resource's `status.applied`, or for a manifest in the store.
pub trait Record: Send {
    fn applied(&self) -> &Applied;

    /// The entry after a write.
    fn entry(wanted: &str, stored: Option<&str>) -> String {
        confirmed(wanted, stored)
    }

    /// Sets or removes an entry.
    fn write(&mut self, field: &'static str, entry: Option<String>) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// The start of the entry of a configuration that may not have been written.
pub const PENDING: &str = "pending-";

/// The entry before the first write. It identifies what the gateway had, which is not the operator's to remove.
fn pending(before: Option<&str>) -> String {
    format!("{PENDING}{}", digest(&[before]))
}

/// The entry after a write. The gateway normalizes documents, so the entry covers both forms and changes with either.
pub fn confirmed(wanted: &str, stored: Option<&str>) -> String {
    digest(&[Some(wanted), stored])
}

pub fn digest(documents: &[Option<&str>]) -> String {
    hex::encode(&Sha256::digest(json!(documents).to_string())[..8])
}

/// Whether the stored configuration of a field with this entry may come from the operator.
pub fn is_ours(entry: &str, stored: Option<&str>) -> bool {
    stored.is_some() && entry != pending(stored)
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
                failures.extend(self.unset(field, record).await.err());
                continue;
            };
            let failure = self.set(field, &wanted, spec, found, record).await.err();
            // The previous value may expose or delete more than the spec now allows.
            let must_go = matches!((field, &failure), (Field::Public | Field::Lifecycle, Some(Failure::Stalled { .. })));
            failures.extend(failure);
            if must_go {
                failures.extend(self.unset(field, record).await.err());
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
        gateway.require_upgrade(&format!("spec.{}", field.name())).await?;
        let stored = gateway.configuration(tenant, name, field).await?;
        let is_current = record.applied().get(field.name()) == Some(&R::entry(wanted, stored.as_deref()));
        if field == Field::Public {
            let mut blocks = gateway.blocks(Some(tenant), Some(name)).await?;
            blocks.retain(|block| block.restricts_existing || !is_current);
            if !blocks.is_empty() {
                return Err(Failure::Stalled { reason: "PublicAccessBlocked", message: blocked(&blocks, tenant, name) });
            }
        }
        if is_current {
            return Ok(());
        }
        if matches!(field, Field::Lifecycle | Field::Replication)
            && spec.wanted_versioning() == Some(true)
            && found.versioning != Some(true)
        {
            // Without versioning, an expiration is permanent.
            let message = format!("spec.{} is applied after versioning is enabled", field.name());
            return Err(Failure::Pending { reason: "VersioningPending", message });
        }
        if !record.applied().contains_key(field.name()) {
            record.write(field.name(), Some(pending(stored.as_deref()))).await?;
        }
        let stored = match gateway.set_configuration(tenant, name, field, wanted).await {
            Err(GatewayError::Invalid(cause)) => {
                return Err(Failure::Stalled {
                    reason: "InvalidConfiguration",
                    message: format!("spec.{}: {cause}", field.name()),
                });
            }
            outcome => outcome?,
        };
        record.write(field.name(), Some(R::entry(wanted, stored.as_deref()))).await
    }

    async fn unset(&self, field: Field, record: &mut impl Record) -> Result<(), Failure> {
        self.remove(field, record.applied()).await?;
        record.write(field.name(), None).await
    }

    async fn remove(&self, field: Field, applied: &Applied) -> Result<(), GatewayError> {
        let Self { gateway, tenant, name } = *self;
        let Some(entry) = applied.get(field.name()) else { return Ok(()) };
        let stored = gateway.configuration(tenant, name, field).await?;
        if is_ours(entry, stored.as_deref()) {
            gateway.delete_configuration(tenant, name, field, stored.as_deref()).await?;
        }
        Ok(())
    }

    /// Removes what a deleted resource applied. Its default encryption, its replication and its logging stay, because the
    /// bucket may still receive requests.
    pub async fn release(&self, applied: &Applied) -> Result<(), GatewayError> {
        for field in
            Field::ALL.into_iter().filter(|field| !matches!(field, Field::Encryption | Field::Replication | Field::Logging))
        {
            self.remove(field, applied).await?;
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

//! Applies the fields of a spec that are bucket configurations ([`Field`]), and removes them again.
//!
//! `status.applied` records the configurations that the operator has set. An entry is written before the configuration and
//! removed after it, so a crash never leaves one behind. A configuration without an entry is not touched unless the spec sets it.

mod document;

use std::collections::BTreeMap;

use cairn_types::BucketName;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::bucket::{Bucket, BucketStatus};
use crate::gateway::{Block, BlockLevel, BucketState, Field, GatewayError};
use crate::operator::{Failure, MANAGER, Operator};
use crate::roles;
use crate::status::{CONFIGURED, ConditionUpdate};

/// The entries of `status.applied`, by field name.
pub type Applied = BTreeMap<String, String>;

/// The configurations that can expose or delete data. If an earlier resource vanished without being finalized, its record is
/// lost, so its successor takes these over.
const INHERITED: [Field; 4] = [Field::Public, Field::Lifecycle, Field::ObjectOwnership, Field::Website];

/// The entry before the first write. It identifies what the gateway had, which is not the operator's to remove.
fn pending(before: Option<&str>) -> String {
    format!("pending-{}", digest(&[before]))
}

/// The entry after a write. The gateway normalizes documents, so the entry covers both forms and changes with either.
fn confirmed(wanted: &str, stored: Option<&str>) -> String {
    digest(&[Some(wanted), stored])
}

fn digest(documents: &[Option<&str>]) -> String {
    hex::encode(&Sha256::digest(json!(documents).to_string())[..8])
}

/// Whether the stored configuration of a field with this entry may come from the operator.
fn is_ours(entry: &str, stored: Option<&str>) -> bool {
    stored.is_some() && entry != pending(stored)
}

/// The bucket of a resource.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub operator: &'a Operator,
    pub tenant: &'a str,
    pub name: &'a BucketName,
}

/// What the status says about the configurations and roles.
pub struct Report {
    /// The `Configured` condition.
    pub condition: ConditionUpdate,
    /// Whether a user or an administrator must act.
    pub is_stalled: bool,
    public_url: Option<String>,
    website_url: Option<String>,
    /// `None` if the roles could not be read.
    role_arns: Option<BTreeMap<String, String>>,
}

impl Report {
    pub fn fill(&self, status: &mut BucketStatus) {
        status.public_url.clone_from(&self.public_url);
        status.website_url.clone_from(&self.website_url);
        if let Some(arns) = &self.role_arns {
            status.role_arns.clone_from(arns);
        }
    }
}

impl Target<'_> {
    /// Reconciles the configurations and roles. A field that fails does not stop the others. Also returns the first failed
    /// request, which the caller must retry.
    pub async fn configure(
        &self,
        bucket: &Bucket,
        found: &BucketState,
        has_predecessor: bool,
    ) -> Result<(Report, Option<Failure>), Failure> {
        let mut record = Record::read(self.operator, bucket).await?;
        if has_predecessor && self.operator.gateway.is_upgraded().await? {
            for field in INHERITED {
                record.write(field, Some("inherited".to_owned())).await?;
            }
        }
        let mut failures = Vec::new();
        for field in Field::ALL {
            let Some(wanted) = document::wanted(field, &bucket.spec) else {
                failures.extend(self.unset(field, &mut record).await.err());
                continue;
            };
            let failure = self.set(field, &wanted, found, &mut record).await.err();
            // The previous value may expose or delete more than the spec now allows.
            let must_go = matches!((field, &failure), (Field::Public | Field::Lifecycle, Some(Failure::Stalled { .. })));
            failures.extend(failure);
            if must_go {
                failures.extend(self.unset(field, &mut record).await.err());
            }
        }
        let mut website_url = found.website_url.clone().filter(|_| bucket.spec.website.is_some());
        if bucket.spec.website.is_some() && website_url.is_none() {
            // The gateway reports the URL only once the bucket has a website.
            website_url = self.operator.gateway.bucket(self.tenant, self.name).await?.and_then(|found| found.website_url);
        }
        let role_arns = roles::reconcile(self.operator, self.tenant, bucket, &mut failures).await;
        let warnings = self.warnings(bucket, &mut failures).await;
        let is_stalled = |failure: &Failure| matches!(failure, Failure::Stalled { .. });
        failures.sort_by_key(|failure| !is_stalled(failure));
        let mut messages: Vec<String> = failures.iter().map(ToString::to_string).collect();
        messages.dedup();
        if failures.is_empty() && bucket.spec.website.is_some() && website_url.is_none() {
            let message = "the website has no URL: an administrator must set the chart's s3.websiteDomain or map a domain";
            messages.push(message.to_owned());
        }
        messages.extend(warnings);
        let message = cairn_config::command::complete_for(self.tenant, &messages.join("; "));
        let reason = failures.first().map_or("Applied", Failure::reason);
        let condition = ConditionUpdate::new(CONFIGURED, failures.is_empty(), reason, message);
        let report = Report {
            condition,
            is_stalled: failures.iter().any(is_stalled),
            public_url: found.alias.as_ref().map(|alias| format!("{}/{alias}/", self.operator.endpoint.url())),
            website_url,
            role_arns,
        };
        Ok((report, failures.into_iter().find(Failure::is_request)))
    }

    /// Names the lifecycle rules and the CORS origins of the spec that have no effect.
    async fn warnings(&self, bucket: &Bucket, failures: &mut Vec<Failure>) -> Vec<String> {
        let mut all = Vec::new();
        for field in [Field::Lifecycle, Field::Cors] {
            if document::wanted(field, &bucket.spec).is_some() {
                match self.operator.gateway.warnings(self.tenant, self.name, field).await {
                    Ok(warnings) => all.extend(summary(field, &warnings)),
                    Err(error) => failures.push(error.into()),
                }
            }
        }
        all
    }

    async fn set(&self, field: Field, wanted: &str, found: &BucketState, record: &mut Record<'_>) -> Result<(), Failure> {
        let Self { operator, tenant, name } = *self;
        operator.require_upgrade(&format!("spec.{}", field.name())).await?;
        let stored = operator.gateway.configuration(tenant, name, field).await?;
        let is_current = record.applied.get(field.name()) == Some(&confirmed(wanted, stored.as_deref()));
        if field == Field::Public {
            let mut blocks = operator.gateway.blocks(tenant, name).await?;
            blocks.retain(|block| block.restricts_existing || !is_current);
            if !blocks.is_empty() {
                return Err(Failure::Stalled { reason: "PublicAccessBlocked", message: blocked(&blocks, tenant, name) });
            }
        }
        if is_current {
            return Ok(());
        }
        if matches!(field, Field::Lifecycle | Field::Replication)
            && record.bucket.spec.wanted_versioning() == Some(true)
            && found.versioning != Some(true)
        {
            // Without versioning, an expiration is permanent.
            let message = format!("spec.{} is applied after versioning is enabled", field.name());
            return Err(Failure::Pending { reason: "VersioningPending", message });
        }
        if !record.applied.contains_key(field.name()) {
            record.write(field, Some(pending(stored.as_deref()))).await?;
        }
        let stored = match operator.gateway.set_configuration(tenant, name, field, wanted).await {
            Err(GatewayError::Invalid(cause)) => {
                return Err(Failure::Stalled {
                    reason: "InvalidConfiguration",
                    message: format!("spec.{}: {cause}", field.name()),
                });
            }
            outcome => outcome?,
        };
        record.write(field, Some(confirmed(wanted, stored.as_deref()))).await
    }

    async fn unset(&self, field: Field, record: &mut Record<'_>) -> Result<(), Failure> {
        self.remove(field, &record.applied).await?;
        record.write(field, None).await
    }

    async fn remove(&self, field: Field, applied: &Applied) -> Result<(), GatewayError> {
        let Self { operator: Operator { gateway, .. }, tenant, name } = *self;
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

/// The first warnings about a field. Kubernetes limits a condition's message to 32 KiB.
fn summary(field: Field, warnings: &[String]) -> Option<String> {
    const SHOWN_MAX: usize = 5;
    let mut shown: Vec<_> = warnings.iter().take(SHOWN_MAX).map(|warning| format!("{warning:.600}")).collect();
    shown.extend((warnings.len() > SHOWN_MAX).then(|| format!("There are {} warnings in all.", warnings.len())));
    (!shown.is_empty()).then(|| format!("spec.{}: {}", field.name(), shown.join(" ").trim_end_matches('.')))
}

/// Explains the blocks, with the commands that lift them.
fn blocked(blocks: &[Block], tenant: &str, name: &BucketName) -> String {
    let command = |block: &Block| match block.level {
        BlockLevel::Service => "`cairn admin public-access unblock --all`".to_owned(),
        BlockLevel::Tenant => format!("`cairn admin public-access unblock --tenant {tenant}`"),
        BlockLevel::Bucket => format!("`cairn admin public-access unblock --tenant {tenant} --bucket {name}`"),
    };
    let commands: Vec<String> = blocks.iter().map(command).collect();
    format!(
        "spec.public: Block Public Access keeps this bucket private. An administrator lifts it in a gateway pod with {}",
        commands.join(" and ")
    )
}

/// `status.applied` of one resource.
struct Record<'a> {
    operator: &'a Operator,
    buckets: Api<Bucket>,
    bucket: &'a Bucket,
    applied: Applied,
}

impl<'a> Record<'a> {
    /// Reads from the API server, because the cached status may lack an entry that the previous reconcile wrote.
    async fn read(operator: &'a Operator, bucket: &'a Bucket) -> Result<Self, Failure> {
        let buckets: Api<Bucket> =
            Api::namespaced_with(operator.client.clone(), &bucket.namespace().unwrap_or_default(), &operator.group);
        let found = buckets.get_status(&bucket.name_any()).await?;
        if found.uid() != bucket.uid() {
            return Err(Failure::Pending { reason: "Replaced", message: "the Bucket was deleted and created again".to_owned() });
        }
        Ok(Self { operator, buckets, bucket, applied: found.status.unwrap_or_default().applied })
    }

    /// Sets or removes an entry. The record is not part of the server-side apply of the other status fields, which could
    /// overwrite it with an older version.
    async fn write(&mut self, field: Field, entry: Option<String>) -> Result<(), Failure> {
        let mut applied = self.applied.clone();
        applied.remove(field.name());
        applied.extend(entry.map(|entry| (field.name().to_owned(), entry)));
        if applied == self.applied {
            return Ok(());
        }
        let operations = json!([
            { "op": "test", "path": "/metadata/uid", "value": self.bucket.uid() },
            { "op": "add", "path": "/status/applied", "value": applied },
        ]);
        let patch = Patch::<()>::Json(serde_json::from_value(operations).map_err(kube::Error::SerdeError)?);
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        self.operator.failpoint.before_write();
        self.buckets.patch_status(&self.bucket.name_any(), &parameters, &patch).await?;
        self.applied = applied;
        Ok(())
    }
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
    fn warnings_fit_into_a_condition() {
        assert_eq!(summary(Field::Cors, &[]), None);
        let text = summary(Field::Lifecycle, &vec!["é".repeat(9000); 1000]).unwrap();
        assert!(text.starts_with("spec.lifecycle: é") && text.ends_with("1000 warnings in all") && text.len() < 16_000);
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

//! Applies the configurations and roles of a Kubernetes resource, and reports the result in its status.

use std::collections::BTreeMap;

use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{Applied, Record, Target, document, narrow, state_of};
use crate::bucket::{Bucket, BucketStatus};
use crate::gateway::{BucketState, Field};
use crate::operator::{Failure, MANAGER, Operator};
use crate::roles;
use crate::status::{CONFIGURED, ConditionUpdate};

const WITH_PARTS: &str = ".parts";

/// Reads `status.applied`. Release 0.7.0 has stored the state alone under a field's name, and the whole entry under that name
/// plus [`WITH_PARTS`]. The entry counts only if it has that state.
fn from_stored_form(stored: &Applied) -> Applied {
    let entry = |(field, state): (&String, &String)| {
        let with_parts = stored.get(&format!("{field}{WITH_PARTS}")).filter(|entry| state_of(entry) == state);
        (field.clone(), with_parts.unwrap_or(state).clone())
    };
    stored.iter().filter(|(field, _)| !field.ends_with(WITH_PARTS)).map(entry).collect()
}

/// What the status says about the configurations and roles.
pub struct ConfigurationReport {
    /// The `Configured` condition.
    pub condition: ConditionUpdate,
    /// Whether a user or an administrator must act.
    pub is_stalled: bool,
    public_url: Option<String>,
    website_url: Option<String>,
    /// `None` if the roles could not be read.
    role_arns: Option<BTreeMap<String, String>>,
}

impl ConfigurationReport {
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
        operator: &Operator,
        bucket: &Bucket,
        found: &BucketState,
        has_predecessor: bool,
    ) -> Result<(ConfigurationReport, Option<Failure>), Failure> {
        let mut record = StatusRecord::read(operator, bucket).await?;
        if has_predecessor {
            // An earlier resource vanished without being finalized, so its record is lost.
            for field in narrow::FIELDS {
                record.write(field.name(), Some("inherited".to_owned())).await?;
            }
        }
        let mut failures = self.apply(&Field::ALL, &bucket.spec, found, &mut record).await;
        // The gateway reports the URL only once the bucket has a website.
        let website_url = match &found.website_url {
            _ if bucket.spec.website.is_none() => None,
            Some(url) => Some(url.clone()),
            None => self.gateway.bucket(self.tenant, self.name).await?.and_then(|found| found.website_url),
        };
        let role_arns = roles::reconcile(operator, self.tenant, bucket, &mut failures).await;
        let warnings = self.warnings(bucket, found, &mut failures).await;
        let is_stalled = |failure: &Failure| matches!(failure, Failure::Stalled { .. });
        // Stalled failures come first, because the first failure gives the condition its reason.
        failures.sort_by_key(|failure| !is_stalled(failure));
        let lacks_website_url = bucket.spec.website.is_some() && website_url.is_none();
        let condition = self.configured_condition(&failures, warnings, lacks_website_url);
        let report = ConfigurationReport {
            condition,
            is_stalled: failures.iter().any(is_stalled),
            public_url: found.alias.as_ref().map(|alias| format!("{}/{alias}/", operator.endpoint.url())),
            website_url,
            role_arns,
        };
        Ok((report, failures.into_iter().find(Failure::is_request)))
    }

    /// Takes the place of [`Self::configure`] for a spec that cannot be applied. It exposes and deletes nothing more.
    pub async fn withdraw(&self, operator: &Operator, bucket: &Bucket) -> Result<(), Failure> {
        let mut record = StatusRecord::read(operator, bucket).await?;
        let mut failures = Vec::new();
        for field in narrow::FIELDS {
            failures.extend(self.narrow(field, &bucket.spec, &mut record).await.err());
        }
        roles::reconcile(operator, self.tenant, bucket, &mut failures).await;
        failures.into_iter().find(Failure::is_request).map_or(Ok(()), Err)
    }

    fn configured_condition(&self, failures: &[Failure], warnings: Vec<String>, lacks_website_url: bool) -> ConditionUpdate {
        let mut messages: Vec<String> = failures.iter().map(ToString::to_string).collect();
        messages.dedup();
        if failures.is_empty() && lacks_website_url {
            let message = "the website has no URL: an administrator must set the chart's s3.websiteDomain or map a domain";
            messages.push(message.to_owned());
        }
        messages.extend(warnings);
        let message = cairn_config::command::complete_for(self.tenant, &messages.join("; "));
        let reason = failures.first().map_or("Applied", Failure::reason);
        ConditionUpdate::new(CONFIGURED, failures.is_empty(), reason, message)
    }

    /// Names the settings, the lifecycle rules and the CORS origins of the spec that have no effect.
    async fn warnings(&self, bucket: &Bucket, found: &BucketState, failures: &mut Vec<Failure>) -> Vec<String> {
        let mut all = self.ineffective_settings(&bucket.spec, found).await.unwrap_or_else(|error| {
            failures.push(error.into());
            Vec::new()
        });
        for field in [Field::Lifecycle, Field::Cors] {
            if document::wanted(field, &bucket.spec).is_some() {
                match self.gateway.warnings(self.tenant, self.name, field).await {
                    Ok(warnings) => all.extend(summary(field, &warnings)),
                    Err(error) => failures.push(error.into()),
                }
            }
        }
        all
    }
}

/// The first warnings about a field. Kubernetes limits a condition's message to 32 KiB.
fn summary(field: Field, warnings: &[String]) -> Option<String> {
    const SHOWN_MAX: usize = 5;
    let mut shown: Vec<_> = warnings.iter().take(SHOWN_MAX).map(|warning| format!("{warning:.600}")).collect();
    if warnings.len() > SHOWN_MAX {
        shown.push(format!("There are {} warnings in all.", warnings.len()));
    }
    (!shown.is_empty()).then(|| format!("spec.{}: {}", field.name(), shown.join(" ").trim_end_matches('.')))
}

/// `status.applied` of one resource.
struct StatusRecord<'a> {
    operator: &'a Operator,
    buckets: Api<Bucket>,
    bucket: &'a Bucket,
    applied: Applied,
}

impl<'a> StatusRecord<'a> {
    /// Reads from the API server, because the cached status may lack an entry that the previous reconcile wrote.
    async fn read(operator: &'a Operator, bucket: &'a Bucket) -> Result<Self, Failure> {
        let buckets: Api<Bucket> =
            Api::namespaced_with(operator.client.clone(), &bucket.namespace().unwrap_or_default(), &operator.group);
        let found = buckets.get_status(&bucket.name_any()).await?;
        if found.uid() != bucket.uid() {
            return Err(Failure::Pending { reason: "Replaced", message: "the Bucket was deleted and created again".to_owned() });
        }
        let applied = from_stored_form(&found.status.unwrap_or_default().applied);
        Ok(Self { operator, buckets, bucket, applied })
    }
}

impl Record for StatusRecord<'_> {
    fn applied(&self) -> &Applied {
        &self.applied
    }

    /// Uses a separate JSON patch. The server-side apply of the other status fields leaves the record out, because it could
    /// overwrite the record with an older version.
    async fn write(&mut self, field: &'static str, entry: Option<String>) -> Result<(), Failure> {
        let mut applied = self.applied.clone();
        applied.remove(field);
        applied.extend(entry.map(|entry| (field.to_owned(), entry)));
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
    fn a_status_of_release_0_7_keeps_its_current_parts() {
        let of =
            |entries: &[(&str, &str)]| entries.iter().map(|&(field, entry)| (field.into(), entry.into())).collect::<Applied>();
        let stored = of(&[("cors", "1b"), ("cors.parts", "0a/1b"), ("public", "4e"), ("public.parts", "2c/3d")]);
        let applied = of(&[("cors", "0a/1b"), ("public", "4e")]);
        assert_eq!(from_stored_form(&stored), applied);
        assert_eq!(from_stored_form(&applied), applied);
    }

    #[test]
    fn warnings_fit_into_a_condition() {
        assert_eq!(summary(Field::Cors, &[]), None);
        let text = summary(Field::Lifecycle, &vec!["é".repeat(9000); 1000]).unwrap();
        assert!(text.starts_with("spec.lifecycle: é") && text.ends_with("1000 warnings in all") && text.len() < 16_000);
    }
}

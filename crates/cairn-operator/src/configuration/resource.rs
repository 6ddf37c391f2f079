//! Applies the configurations and roles of a Kubernetes resource, and reports the result in its status.

use std::collections::BTreeMap;

use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{Applied, Record, Target, document, state_of, stored};
use crate::bucket::{Bucket, BucketSpec, BucketStatus};
use crate::gateway::{BucketState, Field};
use crate::operator::{Failure, MANAGER, Operator};
use crate::roles;
use crate::status::{CONFIGURED, ConditionUpdate};

/// The configurations that can expose or delete data. If an earlier resource vanished without being finalized, its record is
/// lost, so its successor takes these over.
const INHERITED: [Field; 4] = [Field::Public, Field::Lifecycle, Field::ObjectOwnership, Field::Website];

/// The key in `status.applied` that holds the generation of the spec for which empty lists are accepted. An accepted empty list
/// removes its configuration.
const EMPTY_LISTS: &str = "emptyLists";

/// `status.applied` stores each entry under two keys: the state alone under the field's name, and the whole entry under that name
/// plus this suffix. After a rollback to 0.6.0, the operator thus finds its configurations up to date, and changes none.
const WITH_PARTS: &str = ".parts";

fn stored_form(applied: &Applied) -> Applied {
    let mut stored: Applied = applied.iter().map(|(field, entry)| (field.clone(), state_of(entry).to_owned())).collect();
    for (field, entry) in applied {
        let has_parts = state_of(entry) != entry.as_str();
        if has_parts {
            stored.insert(format!("{field}{WITH_PARTS}"), entry.clone());
        }
    }
    stored
}

/// The inverse of [`stored_form`]. If an operator of an earlier release has since replaced a field's state, the stored parts are
/// outdated and are dropped.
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
        if has_predecessor && self.gateway.is_upgraded().await? {
            for field in INHERITED {
                record.write(field.name(), Some("inherited".to_owned())).await?;
            }
        }
        let mut failures = if record.accept_empty_lists().await? {
            self.apply(&Field::ALL, &bucket.spec, found, &mut record).await
        } else {
            let mut failures = self.apply(&Field::ALL, &bucket.spec.without_empty_lists(), found, &mut record).await;
            failures.extend(self.check_empty_lists(&bucket.spec).await.err());
            failures
        };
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

    /// Fails if the bucket has a configuration whose field is an empty list.
    async fn check_empty_lists(&self, spec: &BucketSpec) -> Result<(), Failure> {
        let mut differences = Vec::new();
        for field in Field::ALL.into_iter().filter(|field| document::is_empty_list(*field, spec)) {
            if self.gateway.is_upgraded().await?
                && let Some(text) = self.gateway.configuration(self.tenant, self.name, field).await?
            {
                let value = stored::shown(field, &text).to_string();
                differences.push(format!("spec.{} is empty, but the bucket has {value:.2000}", field.name()));
            }
        }
        if differences.is_empty() {
            return Ok(());
        }
        let advice = "An earlier operator ignored empty lists. The next edit of the spec removes this, unless it omits the field";
        Err(Failure::Pending { reason: "EditRequired", message: format!("{}. {advice}", differences.join("; ")) })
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
    /// The generation of the spec for which an operator last configured the bucket.
    configured: Option<i64>,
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
        let BucketStatus { applied, conditions, .. } = found.status.unwrap_or_default();
        let applied = from_stored_form(&applied);
        let condition = conditions.iter().find(|condition| condition.type_ == CONFIGURED);
        Ok(Self { operator, buckets, bucket, applied, configured: condition.and_then(|condition| condition.observed_generation) })
    }

    /// Returns whether the spec's empty lists remove configurations. They do not if a release that ignored empty lists has
    /// already configured this generation, because an upgrade must change no bucket.
    ///
    /// The [`EMPTY_LISTS`] entry is written before the `Configured` condition. If the condition covers this generation and the
    /// entry does not, an earlier release must have written the condition.
    async fn accept_empty_lists(&mut self) -> Result<bool, Failure> {
        let generation = self.bucket.metadata.generation;
        let has_empty_list = Field::ALL.into_iter().any(|field| document::is_empty_list(field, &self.bucket.spec));
        let entry = has_empty_list.then(|| generation.unwrap_or_default().to_string());
        let is_configured = self.configured >= generation;
        let was_accepted = self.applied.get(EMPTY_LISTS) == entry.as_ref();
        if has_empty_list && is_configured && !was_accepted {
            return Ok(false);
        }
        self.write(EMPTY_LISTS, entry).await.map(|()| true)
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
            { "op": "add", "path": "/status/applied", "value": stored_form(&applied) },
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
    fn an_earlier_operator_reads_and_replaces_only_the_states() {
        let applied = Applied::from([("cors", "0a/1b"), ("public", "2c/3d")].map(|(field, entry)| (field.into(), entry.into())));
        let mut stored = stored_form(&applied);
        assert_eq!((stored["cors"].as_str(), from_stored_form(&stored)), ("1b", applied));
        stored.insert("cors".to_owned(), "4e".to_owned());
        stored.remove("public");
        assert_eq!(from_stored_form(&stored), Applied::from([("cors".to_owned(), "4e".to_owned())]));
    }

    #[test]
    fn warnings_fit_into_a_condition() {
        assert_eq!(summary(Field::Cors, &[]), None);
        let text = summary(Field::Lifecycle, &vec!["é".repeat(9000); 1000]).unwrap();
        assert!(text.starts_with("spec.lifecycle: é") && text.ends_with("1000 warnings in all") && text.len() < 16_000);
    }
}

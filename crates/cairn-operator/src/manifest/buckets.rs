//! Compares the settings of one bucket with its manifest, and applies them through the operator's steps.

use std::collections::BTreeSet;

use cairn_admin_api::{AppliedField, DefaultRetention, PlannedSettings, RetentionMode, UNFINISHED};
use serde_json::{Value, json};

use super::Manifest;
use super::outcome::{Action, Change};
use super::run::Mode;
use super::withdraw::Origin;
use crate::bucket::BucketSpec;
use crate::configuration::{self, Applied, Record, Target, document, state_of, stored};
use crate::gateway::{BucketState, Field, GatewayError, Quota};
use crate::operator::Failure;
use crate::settings;

/// The entry that says that a manifest has set the quota.
const QUOTA: &str = "quota";
const LOCK_IS_PERMANENT: &str = "Object Lock cannot be turned off again";

/// The entries that the store keeps for a bucket.
pub struct StoreRecord<'a> {
    pub target: Target<'a>,
    pub applied: Applied,
}

impl Record for StoreRecord<'_> {
    fn applied(&self) -> &Applied {
        &self.applied
    }

    /// Appends a digest of the stored document alone to the usual state, for [`Self::covers`].
    fn state(wanted: &str, stored: Option<&str>) -> String {
        configuration::confirmed(wanted, stored) + &configuration::digest(&[stored])
    }

    /// True only if a manifest has written this very document. An administrator may have replaced the document since, because
    /// nothing reverts such a change between runs.
    fn covers(state: &str, stored: Option<&str>) -> bool {
        if state.starts_with(configuration::PENDING) {
            return configuration::is_ours(state, stored);
        }
        state.ends_with(&configuration::digest(&[stored]))
    }

    async fn write(&mut self, field: &'static str, entry: Option<String>) -> Result<(), Failure> {
        if self.applied.get(field) != entry.as_ref() {
            let Target { gateway, tenant, name } = self.target;
            gateway.set_applied_field(tenant, name, AppliedField { field: field.to_owned(), entry: entry.clone() }).await?;
            self.applied.remove(field);
            self.applied.extend(entry.map(|entry| (field.to_owned(), entry)));
        }
        Ok(())
    }
}

/// What an administrator must know before the bucket gets Object Lock with this default retention.
fn retention_effect(found: &BucketState, wanted: Option<DefaultRetention>) -> String {
    let Some(wanted) = wanted else { return LOCK_IS_PERMANENT.to_owned() };
    if let Some(old) = found.default_retention() {
        let ends_compliance = old.mode != wanted.mode && found.compliance_days() > 0;
        if wanted.days < old.days || ends_compliance {
            return "new versions get LESS protection".to_owned();
        }
    }
    match wanted.mode {
        RetentionMode::Compliance => format!("no one can delete a new version for {} days; this cannot be undone", wanted.days),
        RetentionMode::Governance => LOCK_IS_PERMANENT.to_owned(),
    }
}

/// What applying a manifest changes in its bucket.
pub struct Plan<'a> {
    pub target: Target<'a>,
    spec: &'a BucketSpec,
    not_exported: &'a BTreeSet<String>,
    /// The bucket before the changes.
    pub found: BucketState,
    pub is_new: bool,
    pub changes: Vec<Change>,
    /// The settings that the bucket has, and that no manifest has named.
    pub unnamed: Vec<&'static str>,
    /// The documents of the `unnamed` settings that are configurations, as they will be after the changes.
    pub kept: Vec<(Field, String)>,
    applied: Applied,
    /// The entries for configurations that already have the effect of the spec. They are recorded, and not written again.
    adopted: Vec<(Field, String)>,
    planned: PlannedSettings,
    /// The configurations to set or remove.
    fields: Vec<Field>,
    /// Whether a field that was applied before stays as it is.
    only_adds: bool,
    /// The origin to record, unless the recorded one stays.
    origin: Option<Origin>,
    /// Whether the bucket holds no data.
    is_empty: bool,
}

impl<'a> Plan<'a> {
    /// `found` is `None` if the bucket does not exist.
    pub async fn new(
        target: Target<'a>,
        manifest: &'a Manifest,
        found: Option<BucketState>,
        mode: Mode,
    ) -> Result<Self, Failure> {
        let Target { gateway, tenant, name } = target;
        let is_new = found.is_none();
        let mut plan = Self {
            target,
            spec: &manifest.spec,
            not_exported: &manifest.not_exported,
            is_new,
            changes: if is_new { vec![Change::new(Action::Create, "bucket")] } else { Vec::new() },
            unnamed: Vec::new(),
            kept: Vec::new(),
            found: found.clone().unwrap_or_default(),
            applied: if is_new { Applied::new() } else { gateway.applied_fields(tenant, name).await? },
            adopted: Vec::new(),
            planned: PlannedSettings { is_new, ..PlannedSettings::default() },
            fields: Vec::new(),
            only_adds: false,
            origin: None,
            is_empty: found.as_ref().is_none_or(|found| found.objects == 0 && found.bytes == 0),
        };
        plan.only_adds = mode == Mode::Start && plan.is_unfinished();
        plan.origin = match mode {
            Mode::Start => is_new.then(|| Origin::of_start(manifest)),
            _ => (Origin::recorded(&plan.applied) != Some(Origin::File)).then_some(Origin::Command),
        };
        plan.compare_settings(&found.unwrap_or_default())?;
        for field in Field::ALL {
            let stored = if is_new { None } else { gateway.configuration(tenant, name, field).await? };
            plan.compare(field, stored.as_deref());
        }
        Ok(plan)
    }

    /// Whether the bucket is new, or still empty after the run that created it has failed.
    pub fn is_unfinished(&self) -> bool {
        self.is_new || (self.is_empty && self.applied.contains_key(UNFINISHED))
    }

    /// The quota to apply if the spec has none. A quota that a manifest has set is removed. Any other quota stays, and the result
    /// is `None`.
    fn unnamed_quota(&self) -> Option<Quota> {
        self.applied.contains_key(QUOTA).then(Quota::default)
    }

    fn compare_settings(&mut self, found: &BucketState) -> Result<(), Failure> {
        if self.spec.locking == Some(false) && self.spec.retention.is_none() && found.object_lock.is_some() {
            let message = "spec.locking: the bucket has Object Lock, which cannot be turned off. Remove the field".to_owned();
            return Err(Failure::Stalled { reason: "InvalidConfiguration", message });
        }
        self.planned.versioning = settings::new_versioning(self.spec, found);
        if let Some(wanted) = self.planned.versioning {
            self.changes.push(Change::of_field("versioning", found.versioning.map(Value::from), Some(wanted.into())));
        }
        if let Some(lock) = settings::new_lock(self.spec, found) {
            let wanted = lock.default_retention;
            let change = match self.spec.retention {
                Some(_) => Change::of_field("retention", found.default_retention().map(|old| json!(old)), Some(json!(wanted))),
                None => Change::of_field("locking", None, Some(true.into())),
            };
            self.changes.push(change.because(retention_effect(found, wanted)));
        }
        let value = |quota| settings::quota_field(quota).map(|field| json!(field));
        match settings::new_quota(self.spec, found, self.unnamed_quota())? {
            Some(quota) => self.changes.push(Change::of_field(QUOTA, value(found.quota), value(quota))),
            None if self.spec.quota.is_none() && found.quota != Quota::default() => self.unnamed.push(QUOTA),
            None => {}
        }
        Ok(())
    }

    fn compare(&mut self, field: Field, stored: Option<&str>) {
        let wanted = document::wanted(field, self.spec);
        let entry = self.applied.get(field.name());
        if self.only_adds && entry.is_some_and(|entry| !state_of(entry).starts_with(configuration::PENDING)) {
            return;
        }
        let Some(wanted) = wanted else {
            if let Some(text) = stored {
                self.reduce(field, text);
            } else if entry.is_some() {
                // Only the entry is left to remove.
                self.fields.push(field);
            }
            return;
        };
        if let Some(text) = stored {
            let is_current = entry.is_some_and(|entry| state_of(entry) == StoreRecord::state(&wanted, stored));
            if is_current || stored::is_same(field, &wanted, text) {
                self.adopted.push((field, StoreRecord::entry(field, &wanted, stored)));
                return;
            }
        }
        let from = stored.map(|text| stored::shown(field, text));
        let to = match json!(self.spec)[field.name()].take() {
            // `publicRead` stands for a value of `public`.
            Value::Null => stored::shown(field, &wanted),
            written => written,
        };
        let mut change = Change::of_field(field.name(), from, Some(to));
        if field == Field::Lifecycle && !self.is_new {
            change = change.because("the rules also delete existing data");
        }
        self.changes.push(change);
        self.fields.push(field);
        self.planned.documents.extend(field.kind().map(|kind| (kind.to_owned(), Some(wanted))));
    }

    /// Plans a field for which the spec has no document. An empty list removes the whole configuration. An omitted field removes
    /// only the parts that a manifest has set.
    fn reduce(&mut self, field: Field, text: &str) {
        if self.only_adds {
            return;
        }
        let removes_all = document::is_empty_list(field, self.spec);
        if !removes_all && self.not_exported.contains(field.name()) {
            self.unnamed.push(field.name());
            return self.kept.push((field, text.to_owned()));
        }
        let rest = if removes_all { None } else { StoreRecord::remainder(&self.applied, field, text) };
        if let Some(rest) = &rest {
            self.unnamed.push(field.name());
            self.kept.push((field, rest.clone()));
        }
        if rest.as_deref() == Some(text) {
            if self.applied.contains_key(field.name()) {
                self.fields.push(field);
            }
            return;
        }
        let to = rest.as_deref().map(|rest| stored::shown(field, rest));
        self.changes.push(Change::of_field(field.name(), Some(stored::shown(field, text)), to));
        self.fields.push(field);
        self.planned.documents.extend(field.kind().map(|kind| (kind.to_owned(), rest)));
    }

    /// Names the settings of the manifest that cannot work.
    pub async fn warnings(&self) -> Result<Vec<String>, GatewayError> {
        let Target { gateway, tenant, name } = self.target;
        let mut warnings = self.target.ineffective_settings(self.spec, &self.found).await?;
        // Only unchanged public prefixes need this warning. `check` refuses changed ones if they are blocked.
        if self.adopted.iter().any(|(field, _)| *field == Field::Public) {
            let mut blocks = gateway.blocks(Some(tenant), Some(name)).await?;
            blocks.retain(|block| block.restricts_existing);
            if !blocks.is_empty() {
                warnings.push(configuration::blocked(&blocks, tenant, name));
            }
        }
        Ok(warnings)
    }

    /// Asks the gateway whether it would accept the changes. A logging target that the run creates cannot be checked.
    pub async fn check(&self, has_tenant: bool, creates_logging_target: bool) -> Result<(), Failure> {
        let Target { gateway, tenant, name } = self.target;
        if self.fields.contains(&Field::Public) && document::wanted(Field::Public, self.spec).is_some() {
            let existing_tenant = has_tenant.then_some(tenant);
            let existing_bucket = if self.is_new { None } else { Some(name) };
            let blocks = gateway.blocks(existing_tenant, existing_bucket).await?;
            if !blocks.is_empty() {
                let message = configuration::blocked(&blocks, tenant, name);
                return Err(Failure::Stalled { reason: "PublicAccessBlocked", message });
            }
        }
        if has_tenant && !self.changes.is_empty() {
            let mut planned = self.planned.clone();
            planned.documents.retain(|kind, _| !creates_logging_target || Some(kind.as_str()) != Field::Logging.kind());
            gateway.check_settings(tenant, name, planned).await?;
        }
        Ok(())
    }

    async fn current(&self) -> Result<BucketState, GatewayError> {
        let Target { gateway, tenant, name } = self.target;
        gateway.bucket(tenant, name).await?.ok_or_else(|| GatewayError::NotFound("the bucket was deleted meanwhile".to_owned()))
    }

    /// Makes the changes, and returns the failures of single fields.
    pub async fn carry_out(&self) -> Result<Vec<Failure>, Failure> {
        let Self { target, spec, .. } = *self;
        let mut record = StoreRecord { target, applied: self.applied.clone() };
        if self.is_new {
            target.gateway.declare_bucket(target.tenant, target.name).await?;
        }
        if let Some(origin) = self.origin {
            record.write(Origin::ENTRY, Some(origin.name().to_owned())).await?;
        }
        let mut found = self.current().await?;
        for (field, entry) in &self.adopted {
            record.write(field.name(), Some(entry.clone())).await?;
        }
        if spec.quota.is_some() {
            record.write(QUOTA, Some(String::new())).await?;
        }
        let is_set = target.apply_settings(spec, &mut found, self.unnamed_quota()).await.is_ok();
        let mut failures = target.apply(&self.fields, spec, &found, &mut record).await;
        if !is_set {
            // Try again, now that the configurations are applied. Versioning can be suspended only after replication has ended,
            // and another run may have changed the bucket.
            found = self.current().await?;
            target.apply_settings(spec, &mut found, self.unnamed_quota()).await?;
            failures = target.apply(&self.fields, spec, &found, &mut record).await;
        }
        if spec.quota.is_none() {
            record.write(QUOTA, None).await?;
        }
        Ok(failures)
    }

    /// Records that a new bucket has its settings and its keys. From then on, a start adds nothing to it.
    pub async fn finish(&self) -> Result<(), GatewayError> {
        let Target { gateway, tenant, name } = self.target;
        if self.is_new || self.applied.contains_key(UNFINISHED) {
            gateway.set_applied_field(tenant, name, AppliedField { field: UNFINISHED.to_owned(), entry: None }).await?;
        }
        Ok(())
    }
}

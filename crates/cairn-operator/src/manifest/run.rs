//! Applies manifests to a store, or previews that. It never deletes a bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cairn_admin_api::{self as api, FailureCode, endpoints};
use cairn_disk::{Environment, Random};
use cairn_types::sentences;
use futures::{StreamExt as _, stream};

use super::access::Clients;
use super::buckets::Plan;
use super::declared::{Declared, is_in_trash};
use super::keys::{Keys, holder};
use super::outcome::{Action, Change, Outcome};
use super::withdraw::Withdrawal;
use super::{CONCURRENCY, Manifest, Stage, key_files};
use crate::configuration::{Target, narrow};
use crate::gateway::{Field, Gateway, GatewayError, GatewayResult, Key};
use crate::operator::Failure;
use crate::secrets::Endpoint;

/// The longest chain of buckets that log to each other and are created in one run.
const LOGGING_DEPTH_MAX: usize = 8;

/// What a run may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Nothing.
    Preview,
    /// Everything that differs from the manifests.
    Apply,
    /// The mode of a starting gateway, which comments call a *start*. It creates the tenants and buckets that have never existed,
    /// with their keys. It only withdraws from an existing bucket (K7).
    Start,
}

/// What all buckets of a run share.
pub struct Run<'a> {
    pub gateway: &'a Gateway,
    pub mode: Mode,
    pub endpoint: Endpoint,
    /// Where generated keys are.
    pub directory: Option<&'a Path>,
    /// Why a start cannot use that directory. It must still withdraw.
    directory_failure: Option<String>,
    pub random: Arc<dyn Random>,
    /// The access key IDs in all Secrets.
    pub fixed_ids: BTreeSet<&'a str>,
    /// Who has access, by tenant. A start does not read it.
    clients: BTreeMap<&'a str, GatewayResult<Clients>>,
    /// The manifests by tenant and name.
    declared: BTreeMap<[&'a str; 2], &'a Manifest>,
}

/// A tenant at the start of a run.
#[derive(Default)]
pub struct Tenant {
    exists: bool,
    /// Whether it is bound to a Kubernetes namespace.
    is_bound: bool,
    /// The keys that manifests have issued, by bucket. One listing serves all buckets.
    keys: BTreeMap<String, Vec<Key>>,
}

impl Tenant {
    pub async fn read(gateway: &Gateway, name: &str) -> GatewayResult<Self> {
        Self::read_for(gateway, name, |_| true).await
    }

    /// Leaves out the keys of other buckets, which then need no check.
    async fn read_for(gateway: &Gateway, name: &str, is_wanted: impl Fn(&str) -> bool) -> GatewayResult<Self> {
        let Some(found) = gateway.tenant(name).await? else { return Ok(Self::default()) };
        let mut wanted = gateway.keys(name, sentences::MANIFEST).await?;
        wanted.retain(|key| holder(key).is_some_and(|holder| is_wanted(holder.bucket)));
        let ids: Vec<String> = wanted.iter().map(|key| key.access_key_id.clone()).collect();
        let issued = gateway.issued(&ids).await?;
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for key in wanted {
            if let Some(bucket) = holder(&key).map(|holder| holder.bucket.to_owned())
                && issued.contains(&key.access_key_id)
            {
                keys.entry(bucket).or_default().push(key);
            }
        }
        Ok(Self { exists: true, is_bound: found.uid.is_some(), keys })
    }

    pub fn keys_of(&self, bucket: &str) -> &[Key] {
        self.keys.get(bucket).map_or(&[], Vec::as_slice)
    }
}

/// Passes the outcome of each bucket to `report`. An error means that no bucket was tried.
pub async fn apply(
    gateway: &Gateway,
    manifests: &[Manifest],
    mode: Mode,
    directory: Option<&Path>,
    mut report: impl FnMut(Outcome),
) -> Result<(), api::Failure> {
    let api::S3Endpoint { url, region } = gateway.admin.call(endpoints::GetS3Endpoint()).await?;
    let writes_files = mode != Mode::Preview && manifests.iter().any(Manifest::needs_files);
    let lock = match directory {
        Some(directory) if writes_files => key_files::lock(directory)
            .await
            .map(Some)
            .map_err(|error| format!("Cannot use {} for keys: {error}. Choose another --credentials-dir.", directory.display())),
        _ => Ok(None),
    };
    let directory_failure = lock.as_ref().err().cloned();
    if let Some(message) = directory_failure.as_ref().filter(|_| mode != Mode::Start) {
        return Err(api::Failure::new(FailureCode::Internal, message.clone()));
    }
    let clients = Clients::of_manifests(gateway, if mode == Mode::Start { &[] } else { manifests }).await;
    let run = Run {
        gateway,
        clients,
        mode,
        endpoint: Endpoint::parse(&url, &region, None).map_err(api::Failure::invalid)?,
        directory,
        directory_failure,
        random: Environment::real().random,
        fixed_ids: manifests.iter().flat_map(|one| one.fixed_keys.values()).map(|key| key.access_key_id.as_str()).collect(),
        declared: manifests.iter().map(|one| ([one.tenant.as_str(), one.name.as_str()], one)).collect(),
    };
    let names: BTreeSet<&str> = manifests.iter().map(|one| one.tenant.as_str()).collect();
    let reads: Vec<_> = names.iter().map(|name| run.tenant(name)).collect();
    let tenants: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).collect().await;
    let tenants: BTreeMap<_, _> = names.into_iter().zip(tenants).collect();
    // The target of a bucket's logs must exist first.
    for depth in 0..=LOGGING_DEPTH_MAX {
        let level = manifests.iter().filter(|one| run.logging_depth(one) == depth);
        let buckets: Vec<_> = level.map(|one| run.bucket(one, &tenants[one.tenant.as_str()])).collect();
        let mut outcomes = stream::iter(buckets).buffered(CONCURRENCY);
        while let Some(outcome) = outcomes.next().await {
            report(outcome);
        }
    }
    Ok(())
}

impl Run<'_> {
    async fn tenant(&self, name: &str) -> GatewayResult<Tenant> {
        let buckets: BTreeSet<&str> =
            self.declared.values().filter(|one| one.tenant == name).map(|one| one.name.as_str()).collect();
        Tenant::read_for(self.gateway, name, |bucket| buckets.contains(bucket)).await
    }

    /// The length of the chain of logging targets that starts at this bucket. Only targets that this run declares count.
    fn logging_depth(&self, manifest: &Manifest) -> usize {
        let target =
            |one: &Manifest| self.declared.get(&[one.tenant.as_str(), one.spec.logging.as_ref()?.bucket.as_str()]).copied();
        std::iter::successors(target(manifest), |one| target(one)).take(LOGGING_DEPTH_MAX).count()
    }

    async fn bucket(&self, manifest: &Manifest, tenant: &GatewayResult<Tenant>) -> Outcome {
        let mut outcome = Outcome::of(manifest);
        match tenant {
            Err(error) => outcome.error(&error.to_string()),
            Ok(Tenant { is_bound: true, .. }) if manifest.stage == Stage::Dropped => {}
            Ok(Tenant { is_bound: true, .. }) => {
                outcome.error(
                    "the tenant belongs to a Kubernetes namespace, so its buckets are left alone. Use kubectl apply there",
                );
            }
            Ok(tenant) => {
                if let Err(failure) = Box::pin(self.reconcile_and_record(manifest, tenant, &mut outcome)).await {
                    outcome.fail(&failure);
                }
            }
        }
        outcome
    }

    async fn reconcile_and_record(&self, manifest: &Manifest, tenant: &Tenant, outcome: &mut Outcome) -> Result<(), Failure> {
        let mut declared = Declared::read(self, manifest, tenant).await?;
        let mut issued = tenant.keys_of(manifest.name.as_str()).to_vec();
        if self.mode == Mode::Start && manifest.stage != Stage::Withdrawn {
            let target = self.target(manifest);
            if self.gateway.bucket(target.tenant, target.name).await?.is_some() {
                Withdrawal { target, manifest, had_users: declared.had_users() }.carry_out(&mut issued, outcome).await?;
            } else if manifest.stage == Stage::Dropped {
                // An administrator can restore it with all that it was granted.
                outcome.is_deleted = is_in_trash(self.gateway, manifest).await?;
            }
            if manifest.stage == Stage::Dropped || !outcome.errors.is_empty() {
                return Ok(());
            }
        }
        if let Some(failure) = self.directory_failure.as_ref().filter(|_| manifest.needs_files()) {
            outcome.error(failure);
            outcome.has_withdrawn = true;
            return Ok(());
        }
        let deletion = if self.mode == Mode::Start { declared.deletion().await? } else { None };
        let mut result = Ok(());
        if let Some(cause) = deletion {
            outcome.skip(&cause);
            outcome.is_deleted = true;
        } else if manifest.stage != Stage::Deleted {
            result = Box::pin(self.reconcile(manifest, tenant, &issued, &mut declared, outcome)).await;
        }
        // Record even after a failure, because the run may have created the tenant or the bucket.
        let recorded = declared.record().await;
        result.and(recorded.map_err(Failure::from))
    }

    fn target<'a>(&'a self, manifest: &'a Manifest) -> Target<'a> {
        Target { gateway: self.gateway, tenant: &manifest.tenant, name: &manifest.name }
    }

    async fn reconcile(
        &self,
        manifest: &Manifest,
        tenant: &Tenant,
        issued: &[Key],
        declared: &mut Declared<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let target = self.target(manifest);
        // The first bucket of a tenant reports what concerns the tenant.
        let is_first = self.declared.range([target.tenant, ""]..).next().is_some_and(|(_, first)| first.name == manifest.name);
        if !tenant.exists {
            if self.mode != Mode::Preview {
                self.create_tenant(target.tenant).await?;
            }
            if is_first {
                outcome.changes.push(Change::new(Action::Create, "tenant"));
            }
        }
        let found = self.gateway.bucket(target.tenant, target.name).await?;
        let plan = Plan::new(target, manifest, found, self.mode).await?;
        let only_withdraws = self.mode == Mode::Start && !plan.is_unfinished();
        outcome.has_withdrawn = plan.is_unfinished();
        if only_withdraws {
            report_differences(&plan, manifest, outcome);
        } else {
            let has_tenant = tenant.exists || self.mode != Mode::Preview;
            let creates_logging_target = self.logging_depth(manifest) > 0;
            plan.check(has_tenant, creates_logging_target).await?;
            outcome.changes.extend(plan.changes.iter().cloned());
            if !plan.unnamed.is_empty() {
                outcome.note(&format!("left as they are, because the manifest does not name them: {}", plan.unnamed.join(", ")));
            }
            if self.mode != Mode::Preview {
                plan.carry_out().await?.iter().for_each(|failure| outcome.fail(failure));
            }
        }
        // A new bucket gets its keys only after all its settings were applied, so that even its first object is encrypted.
        if plan.is_unfinished() && !outcome.errors.is_empty() {
            return Ok(());
        }
        let has_settings = outcome.errors.is_empty();
        // A list has no users, and says nothing about those of `cairn admin apply`.
        if manifest.list.is_none() {
            let replaceable = if manifest.stage == Stage::Fresh { tenant.keys_of(manifest.name.as_str()) } else { &[] };
            Keys { run: self, manifest, issued, replaceable, only_withdraws }.reconcile(declared, outcome).await;
        }
        outcome.has_withdrawn |= outcome.errors.is_empty();
        // A start retries the keys of a new bucket, which it could not add to a finished one.
        let is_finished = if self.mode == Mode::Start { only_withdraws || outcome.errors.is_empty() } else { has_settings };
        if is_finished && self.mode != Mode::Preview {
            plan.finish().await?;
        }
        // These reads come last, so that their failure does not keep a key from being revoked.
        for warning in plan.warnings().await? {
            outcome.warn(&warning);
        }
        if let Some(clients) = self.clients.get(target.tenant) {
            let clients = clients.as_ref().map_err(GatewayError::clone)?;
            clients.report_bucket(&plan, manifest, issued, self.mode == Mode::Apply, outcome).await?;
            if is_first {
                clients.report_tenant(outcome);
            }
        }
        Ok(())
    }

    async fn create_tenant(&self, name: &str) -> GatewayResult<()> {
        if self.gateway.tenant(name).await?.is_some() {
            return Ok(());
        }
        match self.gateway.create_tenant(name, None).await {
            Ok(_) | Err(GatewayError::Exists(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Reports how an existing bucket still differs from its manifest after a start has withdrawn.
fn report_differences(plan: &Plan<'_>, manifest: &Manifest, outcome: &mut Outcome) {
    let fields: Vec<_> = plan.changes.iter().map(|change| change.subject.as_str()).collect();
    if manifest.list.is_some() {
        if fields.contains(&Field::Public.name()) {
            report_other_access(manifest, outcome);
        }
    } else if !fields.is_empty() {
        let (names, apply) = (fields.join(", "), manifest.apply_command());
        let text =
            format!("the bucket differs from the manifest in {names}, and a start only withdraws. To change it, run {apply}");
        if narrow::FIELDS.iter().any(|field| fields.contains(&field.name())) {
            outcome.skip(&text);
        } else {
            outcome.note(&text);
        }
    }
}

/// Reports an existing bucket whose public prefixes are not those of its entry in a list.
fn report_other_access(manifest: &Manifest, outcome: &mut Outcome) {
    let name = &manifest.name;
    outcome.skip(&if manifest.is_public() {
        format!(
            "a start does not apply wider access. To make all of the bucket public, run `cairn admin bucket publish {name} --all`"
        )
    } else {
        format!(
            "the bucket is still public, because an administrator has published it. Run `cairn admin bucket make-private {name}`"
        )
    });
}

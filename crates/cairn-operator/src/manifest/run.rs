//! Applies manifests to a store, or previews that. It never deletes a bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cairn_admin_api::{self as api, FailureCode, endpoints};
use cairn_disk::{Environment, Random};
use cairn_types::StoreFormat;
use futures::{StreamExt as _, stream};

use super::buckets::Plan;
use super::keys::{DESCRIPTION_START, Keys, holder};
use super::outcome::{Action, Change, Outcome};
use super::{CONCURRENCY, Manifest, key_files};
use crate::configuration::Target;
use crate::gateway::{Gateway, GatewayError, GatewayResult, Key};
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
    /// It creates tenants, buckets and first keys. It changes no existing bucket, and revokes no key.
    CreateMissing,
}

/// What all buckets of a run share.
pub struct Run<'a> {
    pub gateway: &'a Gateway,
    pub mode: Mode,
    pub endpoint: Endpoint,
    /// Where generated keys are.
    pub directory: Option<&'a Path>,
    pub random: Arc<dyn Random>,
    /// The IDs in all Secrets.
    pub fixed_ids: BTreeSet<&'a str>,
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
        let Some(found) = gateway.tenant(name).await? else { return Ok(Self::default()) };
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for key in gateway.keys(name, DESCRIPTION_START).await? {
            if let Some(bucket) = holder(&key).map(|holder| holder.bucket.to_owned()) {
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
    if gateway.admin.call(endpoints::GetUpgrade()).await?.format < StoreFormat::V5.0 {
        return Err(api::Failure::invalid("Manifests need store format 5. Run `cairn admin upgrade finalize-format` first."));
    }
    let _lock = match directory.filter(|_| mode != Mode::Preview && manifests.iter().any(Manifest::needs_files)) {
        Some(directory) => Some(key_files::lock(directory).await.map_err(|error| {
            let message = format!("Cannot use {} for keys: {error}. Choose another --credentials-dir.", directory.display());
            api::Failure::new(FailureCode::Internal, message)
        })?),
        None => None,
    };
    let run = Run {
        gateway,
        mode,
        endpoint: Endpoint::parse(&url, &region, None).map_err(api::Failure::invalid)?,
        directory,
        random: Environment::real().random,
        fixed_ids: manifests.iter().flat_map(|one| one.fixed_keys.values()).map(|key| key.access_key_id.as_str()).collect(),
        declared: manifests.iter().map(|one| ([one.tenant.as_str(), one.name.as_str()], one)).collect(),
    };
    let names: BTreeSet<&str> = manifests.iter().map(|one| one.tenant.as_str()).collect();
    let reads: Vec<_> = names.iter().map(|name| Tenant::read(gateway, name)).collect();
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
    fn logging_depth(&self, manifest: &Manifest) -> usize {
        let target =
            |one: &Manifest| self.declared.get(&[one.tenant.as_str(), one.spec.logging.as_ref()?.bucket.as_str()]).copied();
        std::iter::successors(target(manifest), |one| target(one)).take(LOGGING_DEPTH_MAX).count()
    }

    async fn bucket(&self, manifest: &Manifest, tenant: &GatewayResult<Tenant>) -> Outcome {
        let mut outcome = Outcome::of(manifest);
        match tenant {
            Err(error) => outcome.error(&error.to_string()),
            Ok(Tenant { is_bound: true, .. }) => {
                outcome.error(
                    "the tenant belongs to a Kubernetes namespace, so its buckets are left alone. Use kubectl apply there",
                );
            }
            Ok(tenant) => {
                if let Err(failure) = Box::pin(self.reconcile(manifest, tenant, &mut outcome)).await {
                    outcome.fail(&failure);
                }
            }
        }
        outcome
    }

    async fn reconcile(&self, manifest: &Manifest, tenant: &Tenant, outcome: &mut Outcome) -> Result<(), Failure> {
        let target = Target { gateway: self.gateway, tenant: &manifest.tenant, name: &manifest.name };
        if !tenant.exists {
            if self.mode != Mode::Preview {
                self.create_tenant(target.tenant).await?;
            }
            // The first bucket of a tenant reports it.
            let first = self.declared.range([target.tenant, ""]..).next();
            let is_first = first.is_some_and(|(_, first)| first.name == manifest.name);
            outcome.changes.extend(is_first.then(|| Change::new(Action::Create, "tenant")));
        }
        let found = self.gateway.bucket(target.tenant, target.name).await?;
        let plan = Plan::new(target, manifest, found, self.mode).await?;
        if self.mode == Mode::CreateMissing && !plan.is_unfinished() {
            let fields: Vec<_> = plan.changes.iter().map(|change| change.subject.as_str()).collect();
            if !fields.is_empty() {
                outcome.note(&format!("{} differ from the manifest. See `cairn admin apply -f FILE`", fields.join(", ")));
            }
        } else {
            plan.check(tenant.exists || self.mode != Mode::Preview, self.logging_depth(manifest) > 0).await?;
            outcome.changes.extend(plan.changes.iter().cloned());
            if !plan.unnamed.is_empty() {
                outcome.note(&format!("left as they are, because the manifest does not name them: {}", plan.unnamed.join(", ")));
            }
            if self.mode != Mode::Preview {
                plan.carry_out().await?.iter().for_each(|failure| outcome.fail(failure));
            }
        }
        // A new bucket gets its keys last, so that the first object is already encrypted.
        if plan.is_unfinished() && !outcome.errors.is_empty() {
            return Ok(());
        }
        let issued = tenant.keys_of(manifest.name.as_str());
        Keys { run: self, manifest, issued, is_new_bucket: plan.is_unfinished() }.reconcile(outcome).await;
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

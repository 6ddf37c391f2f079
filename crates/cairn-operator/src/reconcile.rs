//! Reconciles one Bucket resource with its bucket, keys and Secrets. Every step is idempotent, so the operator can crash after
//! any of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_types::object::InvalidBucketName;
use cairn_types::{Backoff, BucketName};
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType};
use kube::runtime::finalizer::{self, finalizer};
use kube::runtime::reflector::Store;
use kube::{Api, Resource, ResourceExt};
use tokio::time::Instant;

use crate::bucket::{Bucket, BucketStatus};
use crate::configuration::resource::ConfigurationReport;
use crate::configuration::{Applied, Target};
use crate::credentials::{self, Owner, Plan, Users, plan};
use crate::finalizer::{Cleanup, CleanupResult};
use crate::gateway::{BucketState, Credentials, Key, Permissions, Quota};
use crate::metrics::DONE;
use crate::operator::{Failure, MANAGER, Operator};
use crate::provision::{provide_bucket, suspension};
use crate::secrets::{self, Ownership};
use crate::status::{self, COZYSTACK_SECRETS_READY, CREDENTIALS_READY, ConditionUpdate, READY, STALLED};
use crate::{cosi, cozystack};

/// Keeps a deleted resource until its bucket is cleaned up.
const FINALIZER: &str = "apps.cozystack.io/bucket";
/// How often an unchanged resource is reconciled.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Replaces [`RESYNC_INTERVAL`] while a field is refused, after a conflict over a Cozystack Secret, and for a bucket with a
/// quota. The status of such a bucket then soon explains a `QuotaExceeded` error.
const SHORT_RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The spacing between the first reconciles of Buckets that were already ready at startup.
const STARTUP_SPACING: Duration = Duration::from_millis(30);
/// The delay after the API server failed to write a Cozystack Secret, which may still hold a replaced key.
const COPY_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The backoff after failures, before jitter.
const BACKOFF: Backoff = Backoff { min: Duration::from_millis(250), max: Duration::from_secs(60) };
/// The HTTP status of a JSON patch whose `test` operation fails.
const UNPROCESSABLE: u16 = 422;
/// Long enough for the watch to deliver the current version of a resource.
const STALE_CACHE_DELAY: Duration = Duration::from_millis(500);
/// How long a resource's failure count is kept. This exceeds any backoff, so a failing resource that has not been retried for
/// this long was deleted.
const FAILURE_EXPIRY: Duration = Duration::from_secs(600);
/// At most this many keys are issued for one user within [`KEY_RATE_WINDOW`].
const KEYS_MAX: usize = 6;
const KEY_RATE_WINDOW: Duration = Duration::from_secs(60);

/// The Secrets that carry a Bucket's label, by name.
type Listed = BTreeMap<String, Secret>;

/// One reconcile of one resource.
struct Reconcile<'a> {
    operator: &'a Operator,
    bucket: &'a Bucket,
    owner: Owner,
    name: BucketName,
    tenant: String,
}

/// Reconciles or finalizes a resource.
pub async fn reconcile(bucket: Arc<Bucket>, operator: Arc<Operator>) -> Result<Action, Failure> {
    let buckets: Api<Bucket> =
        Api::namespaced_with(operator.client.clone(), &bucket.namespace().unwrap_or_default(), &operator.group);
    let uid = bucket.uid().unwrap_or_default();
    let started = Instant::now();
    if let Some(delay) = operator.startup_delay(&bucket, &uid) {
        return Ok(Action::requeue(delay));
    }
    // If the resource has no finalizer yet, the call below adds it, which is a write.
    if bucket.finalizers().is_empty() {
        operator.failpoint.before_write();
    }
    let done = finalizer(&buckets, FINALIZER, bucket, |event| async {
        match event {
            finalizer::Event::Apply(bucket) => operator.apply(&buckets, &bucket).await,
            finalizer::Event::Cleanup(bucket) => operator.clean_up(&buckets, &bucket).await,
        }
    })
    .await;
    let outcome = match done {
        Ok(action) => Ok(action),
        Err(finalizer::Error::ApplyFailed(failure) | finalizer::Error::CleanupFailed(failure)) => Err(failure),
        // Another client removed the finalizer, and the resource is gone.
        Err(
            finalizer::Error::AddFinalizer(kube::Error::Api(status))
            | finalizer::Error::RemoveFinalizer(kube::Error::Api(status)),
        ) if status.is_not_found() => Ok(Action::await_change()),
        // The cached list of finalizers is stale.
        Err(finalizer::Error::AddFinalizer(kube::Error::Api(status))) if status.code == UNPROCESSABLE => {
            Ok(Action::requeue(STALE_CACHE_DELAY))
        }
        Err(error) => Err(Failure::Finalizer(error.to_string())),
    };
    operator.metrics.record(outcome.as_ref().map_or_else(Failure::reason, |_| DONE), started.elapsed());
    if outcome.is_ok() {
        let mut failures = operator.failures.lock();
        failures.remove(&uid);
        // A deleted resource is not retried, so its entry has to expire.
        failures.retain(|_, (_, last)| last.elapsed() < FAILURE_EXPIRY);
        operator.metrics.failing.set(failures.len() as u64);
    }
    outcome
}

/// Schedules the retry of a failed reconcile.
pub fn after_failure(bucket: &Bucket, failure: &Failure, operator: &Operator) -> Action {
    let uid = bucket.uid().unwrap_or_default();
    let mut failures = operator.failures.lock();
    let (count, last) = failures.entry(uid.clone()).or_insert_with(|| (0, Instant::now()));
    *count = count.saturating_add(1);
    *last = Instant::now();
    let backoff = backoff(*count, &uid);
    operator.metrics.failing.set(failures.len() as u64);
    tracing::warn!(bucket = %bucket.name_any(), namespace = bucket.namespace(), %failure, pause = ?backoff, "reconcile failed; retrying");
    Action::requeue(backoff)
}

/// Exponential backoff from 250 ms, shortened by up to half with jitter derived from the UID.
fn backoff(failures: u32, uid: &str) -> Duration {
    let whole = BACKOFF.nth(failures.saturating_sub(1));
    let hash = uid.bytes().fold(failures, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(byte)));
    // A share from 0 to just below one half.
    let jitter = f64::from(hash % 1000) / 2000.0;
    whole.mul_f64(1.0 - jitter)
}

impl Operator {
    /// Returns a delay for the first reconcile of a Bucket that is already ready. Spreading these out after startup keeps a new
    /// Bucket from waiting behind thousands of others.
    fn startup_delay(&self, bucket: &Bucket, uid: &str) -> Option<Duration> {
        let mut seen = self.seen.lock();
        let is_deleted = bucket.metadata.deletion_timestamp.is_some();
        let is_ready = |condition: &Condition| condition.type_ == READY && condition.status == "True";
        let is_settled = bucket.status.as_ref().is_some_and(|status| {
            status.observed_generation == bucket.metadata.generation && status.conditions.iter().any(is_ready)
        });
        let is_first = seen.insert(uid.to_owned());
        if is_deleted {
            seen.remove(uid);
            return None;
        }
        let delay = STARTUP_SPACING.saturating_mul(u32::try_from(seen.len()).unwrap_or(u32::MAX));
        (is_first && is_settled).then_some(delay)
    }

    async fn apply(&self, buckets: &Api<Bucket>, bucket: &Bucket) -> Result<Action, Failure> {
        if bucket.status.as_ref().is_none_or(|status| status.conditions.is_empty()) {
            // Some tools treat a resource without conditions as healthy.
            let updates = [ConditionUpdate::new(READY, None, "Creating", "creating the bucket")];
            // Skip the write if the cache was stale and the stored status already has other conditions.
            self.update_status(buckets, bucket, &updates, |status| status.conditions.len() == updates.len()).await?;
        }
        let mut report = None;
        match self.provision(bucket, &mut report).await {
            Ok((found, copy_failure)) => {
                self.report_success(buckets, bucket, &found, copy_failure.as_ref(), report.as_ref()).await
            }
            Err(failure) => {
                self.report_failure(buckets, bucket, &failure, report.as_ref()).await;
                Err(failure)
            }
        }
    }

    /// Validates the resource, provides its tenant and calls [`Reconcile::run`].
    async fn provision(
        &self,
        bucket: &Bucket,
        report: &mut Option<ConfigurationReport>,
    ) -> Result<(BucketState, Option<Failure>), Failure> {
        let namespace = self.namespace(bucket).await?;
        if namespace.metadata.deletion_timestamp.is_some() {
            let message = "the namespace is terminating".to_owned();
            return Err(Failure::Pending { reason: "NamespaceEnds", message });
        }
        let name = bucket.name_any().parse().map_err(|error: InvalidBucketName| Failure::Stalled {
            reason: "InvalidName",
            message: format!("{error}; create a Bucket with another name"),
        })?;
        if self.reserves_cosi_names && has_cosi_name(bucket) {
            let message = "names of the form bucket-UID are reserved for COSI; create a Bucket with another name".to_owned();
            return Err(Failure::Stalled { reason: "InvalidName", message });
        }
        self.check_pool(bucket)?;
        let tenant = self.tenants.provide(&self.gateway, &namespace).await?;
        let suspension = suspension(&tenant);
        match Reconcile::new(self, bucket, name, tenant.name).run(report).await {
            // The spec still applies to a suspended tenant, but the probes of its keys fail. The suspension is therefore reported
            // instead of a failed probe or a success. Any other failure is reported as it is.
            Err(failure) if failure.reason() != NOT_ANSWERING => Err(failure),
            outcome => suspension.map_or(outcome, Err),
        }
    }

    /// Marks the resource as ready, and returns when to reconcile it again.
    async fn report_success(
        &self,
        buckets: &Api<Bucket>,
        bucket: &Bucket,
        found: &BucketState,
        copy_failure: Option<&Failure>,
        report: Option<&ConfigurationReport>,
    ) -> Result<Action, Failure> {
        let copies = match copy_failure {
            None => ConditionUpdate::new(COZYSTACK_SECRETS_READY, true, "Issued", ""),
            Some(failure) => ConditionUpdate::new(COZYSTACK_SECRETS_READY, false, failure.reason(), failure.to_string()),
        };
        let refusal = report.filter(|report| report.is_stalled).map(|report| report.condition.clone());
        let stalled = match &refusal {
            Some(refusal) => ConditionUpdate::new(STALLED, true, refusal.reason, &refusal.message),
            None => ConditionUpdate::new(STALLED, false, "Available", ""),
        };
        let remark = if bucket.spec.has_default_user() { "" } else { "; the default user is turned off" };
        let mut updates = vec![
            ConditionUpdate::new(READY, true, "Available", "a request with the key in the Secret succeeded"),
            ConditionUpdate::new(CREDENTIALS_READY, true, "Issued", format!("every user has a Secret with a key{remark}")),
            stalled,
            status::quota_condition(found),
            copies,
        ];
        updates.extend(report.map(|report| report.condition.clone()));
        let now = Timestamp::now();
        let name = bucket.name_any();
        let change = |status: &mut BucketStatus| {
            if let Some(report) = report {
                report.fill(status);
            }
            status.endpoint = Some(self.endpoint.url());
            status.bucket_name = Some(name);
            status.usage = Some(status::usage(status.usage.as_ref(), found, now));
            true
        };
        if self.update_status(buckets, bucket, &updates, change).await?
            && let Some(refusal) = &refusal
        {
            self.publish_event(bucket, refusal.reason, refusal.message.clone()).await;
        }
        Ok(Action::requeue(match copy_failure {
            Some(Failure::Kubernetes(_)) => COPY_RETRY_INTERVAL,
            None if found.quota == Quota::default() && refusal.is_none() => RESYNC_INTERVAL,
            _ => SHORT_RESYNC_INTERVAL,
        }))
    }

    /// Reports a failure in the status and, if the status changed, in an event.
    async fn report_failure(
        &self,
        buckets: &Api<Bucket>,
        bucket: &Bucket,
        failure: &Failure,
        report: Option<&ConfigurationReport>,
    ) {
        let reason = failure.reason();
        let message = failure.to_string();
        let is_stalled = matches!(failure, Failure::Stalled { .. });
        let stalled = ConditionUpdate::new(STALLED, is_stalled, reason, if is_stalled { message.clone() } else { String::new() });
        let mut updates = vec![ConditionUpdate::new(READY, false, reason, message.clone()), stalled];
        if reason == CONFLICT {
            updates.push(ConditionUpdate::new(CREDENTIALS_READY, false, reason, message.clone()));
        }
        updates.extend(report.map(|report| report.condition.clone()));
        let change = |status: &mut BucketStatus| {
            if let Some(report) = &report {
                report.fill(status);
            }
            true
        };
        match self.update_status(buckets, bucket, &updates, change).await {
            Ok(false) => {}
            Ok(true) => self.publish_event(bucket, reason, message).await,
            Err(error) => tracing::warn!(bucket = %bucket.name_any(), %error, "cannot update the Bucket's status"),
        }
    }

    /// Writes the status if it differs from the stored one. `change` can modify it, or return false to skip the write. Returns
    /// whether it was written.
    async fn update_status(
        &self,
        buckets: &Api<Bucket>,
        bucket: &Bucket,
        updates: &[ConditionUpdate],
        change: impl FnOnce(&mut BucketStatus) -> bool,
    ) -> Result<bool, kube::Error> {
        let generation = bucket.metadata.generation;
        // The cached status may be stale.
        let found = buckets.get_status(&bucket.name_any()).await?;
        let before = found.status;
        let mut after = before.clone().unwrap_or_default();
        after.conditions = status::conditions(&after.conditions, updates, generation, Timestamp::now());
        after.observed_generation = generation;
        if found.metadata.uid != bucket.uid() {
            return Ok(false);
        }
        let may_write = change(&mut after);
        if !may_write || before.as_ref() == Some(&after) {
            return Ok(false);
        }
        // `configuration` writes this field separately.
        after.applied = Applied::new();
        let patch = serde_json::json!({
            "apiVersion": Bucket::api_version(&self.group),
            "kind": Bucket::kind(&self.group),
            // Keeps the patch from applying to a recreated resource.
            "metadata": { "uid": bucket.uid() },
            "status": after,
        });
        let parameters = PatchParams::apply(MANAGER).force();
        self.failpoint.before_write();
        buckets.patch_status(&bucket.name_any(), &parameters, &Patch::Apply(patch)).await.map(|_| true)
    }

    async fn publish_event(&self, bucket: &Bucket, reason: &'static str, message: String) {
        let note = Some(message.chars().take(1000).collect());
        let event =
            Event { type_: EventType::Warning, reason: reason.to_owned(), note, action: "Reconcile".to_owned(), secondary: None };
        if let Err(error) = self.recorder.publish(&event, &bucket.object_ref(&self.group)).await {
            tracing::debug!(%error, "cannot publish an event");
        }
    }

    /// Rate-limits new keys. Two programs that overwrite each other's Secret would otherwise create keys in a tight loop.
    fn check_key_rate(&self, uid: &str, user: Option<&str>) -> Result<(), Failure> {
        let mut all = self.issued_at.lock();
        all.retain(|_, issued_at| issued_at.last().is_some_and(|last| last.elapsed() < KEY_RATE_WINDOW));
        let issued_at = all.entry((uid.to_owned(), user.unwrap_or_default().to_owned())).or_default();
        issued_at.retain(|one| one.elapsed() < KEY_RATE_WINDOW);
        if issued_at.len() < KEYS_MAX {
            issued_at.push(Instant::now());
            return Ok(());
        }
        let message = format!(
            "issued {KEYS_MAX} keys for one Secret within {} s and paused. Check whether another program also writes this Secret",
            KEY_RATE_WINDOW.as_secs()
        );
        Err(Failure::Pending { reason: "TooManyKeys", message })
    }

    /// Refuses a Bucket that names another store. Changing `spec.storagePool` never migrates data.
    fn check_pool(&self, bucket: &Bucket) -> Result<(), Failure> {
        let Some(requested) = bucket.spec.storage_pool.as_ref().filter(|requested| self.pool.as_ref() != Some(requested)) else {
            return Ok(());
        };
        let instead = match &self.pool {
            None => "remove spec.storagePool".to_owned(),
            Some(pool) => format!("remove spec.storagePool, or set it to {pool}"),
        };
        Err(Failure::Stalled { reason: "UnknownStoragePool", message: format!("unknown storage pool {requested:?}: {instead}") })
    }

    pub(crate) async fn namespace(&self, bucket: &Bucket) -> Result<Namespace, kube::Error> {
        Api::<Namespace>::all(self.client.clone()).get(&bucket.namespace().unwrap_or_default()).await
    }

    async fn clean_up(&self, buckets: &Api<Bucket>, bucket: &Bucket) -> Result<Action, Failure> {
        let outcome = async {
            let namespace = self.namespace(bucket).await?;
            let is_terminating = namespace.metadata.deletion_timestamp.is_some();
            // Another operator may have finalized the resource, and a user may have recreated it since.
            let Some(current) = buckets.get_opt(&bucket.name_any()).await?.filter(|found| found.uid() == bucket.uid()) else {
                return Ok(());
            };
            if self.reserves_cosi_names && has_cosi_name(&current) {
                return Ok(());
            }
            let cleanup = Cleanup::of(&current, namespace.uid().unwrap_or_default());
            match self.finalize(&cleanup, is_terminating).await {
                Ok(CleanupResult::Complete) => Ok(()),
                Ok(CleanupResult::Retained) => Ok(self.defer(&cleanup).await?),
                // A terminating namespace must not wait for the gateway.
                Err(Failure::Gateway(error)) if is_terminating => {
                    tracing::warn!(bucket = %bucket.name_any(), namespace = bucket.namespace(), %error, "deferring the cleanup of a bucket in a terminating namespace");
                    Ok(self.defer(&cleanup).await?)
                }
                Err(failure) => Err(failure),
            }
        }
        .await;
        if let Err(failure) = &outcome {
            self.report_failure(buckets, bucket, failure, None).await;
        }
        // The next write removes the finalizer.
        self.failpoint.before_write();
        outcome.map(|()| Action::await_change())
    }
}

/// Whether the resource would adopt, and later delete, the bucket of a COSI claim. False for a resource that
/// already has its bucket, so that it keeps the bucket.
fn has_cosi_name(bucket: &Bucket) -> bool {
    cosi::first_claim_uid(&bucket.name_any()).is_some()
        && bucket.status.as_ref().is_none_or(|status| status.bucket_name.is_none())
}

/// The condition reason for a Secret name that is taken.
const CONFLICT: &str = "SecretNameConflict";
/// The condition reason for a probe that has failed.
const NOT_ANSWERING: &str = "NotAnswering";

impl<'a> Reconcile<'a> {
    fn new(operator: &'a Operator, bucket: &'a Bucket, name: BucketName, tenant: String) -> Self {
        Self { operator, bucket, owner: Owner::of(bucket), name, tenant }
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.operator.client.clone(), &self.owner.namespace)
    }

    /// Reconciles the bucket, its keys and its Secrets. A failure to write a Cozystack Secret is returned beside the bucket,
    /// because it must not make the Bucket unready. `report` is set even if a later step fails.
    async fn run(&self, report: &mut Option<ConfigurationReport>) -> Result<(BucketState, Option<Failure>), Failure> {
        let gateway = &self.operator.gateway;
        let target = Target { gateway, tenant: &self.tenant, name: &self.name };
        if let Some(failure) = self.bucket.blanks.failure().filter(|_| self.bucket.blanks.allows_only_withdrawing) {
            if gateway.bucket(&self.tenant, &self.name).await?.is_some() {
                let keys = gateway.keys(&self.tenant, &self.owner.description_prefix()).await?;
                self.revoke_excess(&keys, &self.users().0).await?;
                target.withdraw(self.operator, self.bucket).await?;
            }
            return Err(failure);
        }
        let mut found = provide_bucket(gateway, &self.tenant, &self.name).await?;
        let keys = gateway.keys(&self.tenant, &self.owner.description_prefix()).await?;
        // An invalid quota must not keep a bucket public, so its failure is returned later.
        let configured = target.apply_settings(&self.bucket.spec, &mut found, Some(Quota::default())).await;
        // The configurations precede the keys, so that the first object is already encrypted.
        let has_predecessor = keys.iter().any(|key| self.owner.is_predecessor_key(key));
        let (outcome, failure) = target.configure(self.operator, self.bucket, &found, has_predecessor).await?;
        *report = Some(outcome);
        let (users, problem) = self.users();
        if let Err(failure) = configured {
            self.revoke_excess(&keys, &users).await?;
            return Err(failure);
        }
        let mut problem = problem.or(failure);
        let selector = ListParams::default().labels(&format!("{}={}", secrets::BUCKET_LABEL, self.owner.name));
        let listed = self.secrets().list(&selector).await?.items;
        let mut listed: Listed = listed.into_iter().map(|secret| (secret.name_any(), secret)).collect();
        self.prune(&mut listed, &keys, &users).await?;
        // A failure for one user must not block the others.
        let mut issued = Vec::new();
        for (&user, permissions) in &users {
            let credentials = match self.credentials(user, permissions, &listed, &keys).await {
                Ok(credentials) => credentials,
                Err(failure) => {
                    problem.get_or_insert(failure);
                    continue;
                }
            };
            if let Err(failure) = self.publish_and_probe(user, permissions, &listed, &credentials).await {
                problem.get_or_insert(failure);
            }
            if let Some(user) = user {
                issued.push((user, credentials));
            }
        }
        // The Cozystack copies come last, so that the primary Secrets get what is left of a ResourceQuota.
        let mut copy_failure = None;
        for (user, credentials) in issued {
            for copy in cozystack::copies(self.bucket, &self.operator.group, user, &self.operator.endpoint, &credentials) {
                if let Err(failure) = self.write_copy(user, &listed, copy).await {
                    copy_failure.get_or_insert(failure);
                }
            }
        }
        problem.map_or(Ok((found, copy_failure)), Err)
    }

    /// Writes one of a user's Cozystack Secrets, under the rules of [`cozystack`].
    async fn write_copy(&self, user: &str, listed: &Listed, copy: Secret) -> Result<(), Failure> {
        let name = copy.name_any();
        let is_incumbent =
            listed.get(&name).is_some_and(|found| self.is_ours(found) && cozystack::user_of_copy(found) == Some(user));
        if !is_incumbent {
            let cached: Vec<_> = self.operator.caches.lock().iter().flat_map(Store::state).collect();
            let neighbors =
                cached.iter().map(AsRef::as_ref).filter(|other| other.metadata.namespace == self.bucket.metadata.namespace);
            if let Some(message) = cozystack::rival(&name, self.bucket, user, neighbors) {
                return Err(Failure::Stalled { reason: CONFLICT, message });
            }
        }
        let found = self.lookup(listed, &name).await?;
        self.write(self.claim(found).await?, copy).await
    }

    fn is_ours(&self, secret: &Secret) -> bool {
        secrets::ownership(secret, self.bucket, &self.operator.group) == Ownership::Ours
    }

    /// Returns the valid users, and a failure if any name is invalid or a field is blank.
    fn users(&self) -> (Users<'_>, Option<Failure>) {
        let mut users = credentials::users(&self.bucket.spec);
        let mut problem = self.bucket.blanks.failure();
        let names: Vec<&str> = users.keys().copied().flatten().collect();
        for name in names {
            if let Err(cause) = credentials::check_user_name(name) {
                users.remove(&Some(name));
                problem = Some(Failure::Stalled { reason: "InvalidUser", message: format!("spec.users: {cause}") });
            }
        }
        (users, problem)
    }

    /// Writes the COSI Secret for the default user, and probes the bucket with the user's key.
    async fn publish_and_probe(
        &self,
        user: Option<&str>,
        permissions: &Permissions,
        listed: &Listed,
        credentials: &Credentials,
    ) -> Result<(), Failure> {
        let Operator { gateway, endpoint, group, .. } = self.operator;
        if user.is_none() {
            let wanted = secrets::cosi(self.bucket, group, endpoint, credentials);
            self.write(self.primary_secret(listed, &wanted.name_any()).await?, wanted).await?;
        }
        let outcome = gateway.probe(endpoint, &self.name, permissions, credentials).await;
        outcome.map_err(|message| Failure::Pending { reason: NOT_ANSWERING, message })
    }

    /// Revokes the keys that allow more than the spec, for a reconcile that cannot issue their successors.
    async fn revoke_excess(&self, keys: &[Key], users: &Users<'_>) -> Result<(), Failure> {
        for key in keys {
            if let (Some(user), Some((_, grant))) = (self.owner.user_of(key), &key.grant)
                && !users.get(&user).is_some_and(|permissions| permissions.covers(grant))
            {
                self.operator.gateway.revoke_key(&key.access_key_id).await?;
            }
        }
        Ok(())
    }

    /// Deletes the Secrets and keys of removed users, and the keys of earlier resources with the same name.
    async fn prune(&self, listed: &mut Listed, keys: &[Key], users: &Users<'_>) -> Result<(), Failure> {
        let is_wanted = |name: &str, found: &Secret| {
            let is_primary = secrets::is_primary_name(self.bucket, name);
            match cozystack::user_of_copy(found) {
                // A copy gives up its name to a primary Secret.
                Some(user) => !is_primary && users.contains_key(&Some(user)),
                None => is_primary,
            }
        };
        let unwanted: Vec<_> = listed.extract_if(.., |name, found| self.is_ours(found) && !is_wanted(name, found)).collect();
        for (_, found) in unwanted {
            self.delete(&found).await?;
        }
        for key in keys {
            let is_of_removed_user = self.owner.user_of(key).is_some_and(|user| !users.contains_key(&user));
            if is_of_removed_user || self.owner.is_predecessor_key(key) {
                self.operator.gateway.revoke_key(&key.access_key_id).await?;
            }
        }
        Ok(())
    }

    /// Deletes this version of the Secret, and not one that has replaced it.
    async fn delete(&self, secret: &Secret) -> Result<(), kube::Error> {
        let preconditions = Preconditions { uid: secret.uid(), resource_version: secret.resource_version() };
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        self.operator.failpoint.before_write();
        match self.secrets().delete(&secret.name_any(), &parameters).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn lookup(&self, listed: &Listed, name: &str) -> Result<Option<Secret>, kube::Error> {
        match listed.get(name) {
            Some(found) => Ok(Some(found.clone())),
            None => self.secrets().get_opt(name).await,
        }
    }

    /// Returns this Bucket's primary Secret of that name, if it exists. Another Bucket's Cozystack copy gives up the name.
    async fn primary_secret(&self, listed: &Listed, name: &str) -> Result<Option<Secret>, Failure> {
        let mut found = self.lookup(listed, name).await?;
        if let Some(copy) = found.take_if(|found| cozystack::user_of_copy(found).is_some()) {
            self.delete(&copy).await?;
        }
        self.claim(found).await
    }

    /// Returns the Secret if this Bucket owns it, and deletes it if an earlier Bucket of the same name left it behind.
    async fn claim(&self, found: Option<Secret>) -> Result<Option<Secret>, Failure> {
        let Some(found) = found else { return Ok(None) };
        match secrets::ownership(&found, self.bucket, &self.operator.group) {
            Ownership::Ours => Ok(Some(found)),
            Ownership::Predecessor => {
                self.delete(&found).await?;
                Ok(None)
            }
            Ownership::Foreign => Err(Failure::Stalled {
                reason: CONFLICT,
                message: format!(
                    "the Secret {} already exists and does not belong to this Bucket. Delete that Secret, or choose another bucket or user name",
                    found.name_any()
                ),
            }),
        }
    }

    /// Makes sure that the user's Secret holds a valid key, and returns that key.
    async fn credentials(
        &self,
        user: Option<&str>,
        permissions: &Permissions,
        listed: &Listed,
        keys: &[Key],
    ) -> Result<Credentials, Failure> {
        let name = secrets::credentials_name(&self.owner.name, user);
        let keys: Vec<&Key> = keys.iter().filter(|key| self.owner.user_of(key) == Some(user)).collect();
        let found = self.primary_secret(listed, &name).await?;
        if found.as_ref().is_some_and(|found| found.metadata.deletion_timestamp.is_some()) {
            // Deleting a Secret revokes its key at once, even while a finalizer holds the Secret.
            for key in keys {
                self.operator.gateway.revoke_key(&key.access_key_id).await?;
            }
            let message = format!("the Secret {name} was deleted, but a finalizer holds it. It is recreated once it is gone");
            return Err(Failure::Pending { reason: "SecretEnds", message });
        }
        let held = found.as_ref().and_then(secrets::held);
        let Plan { revoke, mut keep } = plan(self.name.as_str(), permissions, held.as_ref(), &keys);
        let needs_rotation = found.as_ref().is_some_and(|found| secrets::needs_rotation(self.bucket, found));
        let Operator { endpoint, group, .. } = self.operator;
        if !keep || needs_rotation {
            self.operator.check_key_rate(&self.owner.uid, user)?;
            if found.is_none() {
                // Test the Secret's creation before issuing a key. Otherwise, if a quota or a webhook rejects the Secret, every
                // retry would create and revoke a key.
                let placeholder = Credentials { access_key_id: "none".to_owned(), secret_access_key: "none".to_owned() };
                self.dry_run_create(&secrets::credentials(self.bucket, group, user, endpoint, &placeholder)).await?;
            }
        }
        if keep
            && needs_rotation
            && let Some(held) = &held
        {
            // Set the expiry first. After a crash, the next reconcile replaces a key that has an expiry.
            self.operator.gateway.expire_key(&held.access_key_id, self.operator.overlap).await?;
            keep = false;
        }
        for key in revoke {
            self.operator.gateway.revoke_key(&key).await?;
        }
        let credentials = if keep && let Some(held) = held {
            held
        } else {
            self.operator.gateway.create_key(&self.tenant, &self.name, permissions, self.owner.issuer(user)).await?
        };
        self.write(found, secrets::credentials(self.bucket, group, user, endpoint, &credentials)).await?;
        Ok(credentials)
    }

    /// Creates the Secret, or updates the existing one.
    async fn write(&self, found: Option<Secret>, mut wanted: Secret) -> Result<(), Failure> {
        match found {
            Some(found) if secrets::is_current(&found, &wanted) => Ok(()),
            Some(found) if secrets::needs_replacement(&found, &wanted) => {
                wanted.immutable = found.immutable;
                // The replacement has the same key. A crash between the two calls looks like a deletion by the user, and so
                // results in a new key.
                self.delete(&found).await?;
                Ok(self.create(&wanted).await.map(drop)?)
            }
            Some(found) => {
                // The update fails if the Secret changed after it was read.
                wanted.metadata.resource_version = found.resource_version();
                wanted.metadata.uid = found.uid();
                let parameters = PatchParams::apply(MANAGER).force();
                self.operator.failpoint.before_write();
                Ok(self.secrets().patch(&wanted.name_any(), &parameters, &Patch::Apply(&wanted)).await.map(drop)?)
            }
            None => Ok(self.create(&wanted).await.map(drop)?),
        }
    }

    /// Checks with a dry run that the API server would accept the Secret.
    async fn dry_run_create(&self, secret: &Secret) -> Result<(), kube::Error> {
        let parameters = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
        self.secrets().create(&parameters, secret).await.map(drop)
    }

    /// Uses create, because apply would overwrite a Secret that another client creates concurrently.
    async fn create(&self, secret: &Secret) -> Result<Secret, kube::Error> {
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        self.operator.failpoint.before_write();
        self.secrets().create(&parameters, secret).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_and_has_jitter() {
        assert!(backoff(1, "a") <= Duration::from_millis(250) && backoff(1, "a") >= Duration::from_millis(125));
        assert!(backoff(30, "a") <= BACKOFF.max && backoff(30, "a") >= BACKOFF.max / 2);
        assert_ne!(backoff(5, "0f1e"), backoff(5, "0f1f"));
    }
}

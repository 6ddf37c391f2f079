//! Brings one resource, its bucket, keys and Secrets to where they should be. Every step can be the last one, and is found done or not done by the next attempt.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_types::BucketName;
use cairn_types::object::InvalidBucketName;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::runtime::finalizer::{self, finalizer};
use kube::runtime::reflector::Store;
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bucket::{ApiGroup, Bucket, BucketStatus};
use crate::credentials::{Holder, Plan, plan};
use crate::ending::{Ended, Ending};
use crate::fuse::Fuse;
use crate::gateway::{Access, Credentials, Found, Gateway, GatewayError, Key, Probed, Quota, Tenant};
use crate::secrets::{self, Belongs, Endpoint};
use crate::status::{self, COZYSTACK_SECRETS_READY, CREDENTIALS_READY, READY, STALLED, Says};
use crate::tally::{DONE, Tally};
use crate::{cozystack, quantity};

/// Keeps a resource until its bucket is seen to.
const FINALIZER: &str = "apps.cozystack.io/bucket";
/// Whose fields are whose.
const MANAGER: &str = "cairn-operator";
/// How often a resource is looked at when nothing happens.
const LOOKED_AT_EVERY: Duration = Duration::from_secs(300);
/// The same where a bucket has a quota: whoever is refused looks whether it is full.
const BOUNDED_LOOKED_AT_EVERY: Duration = Duration::from_secs(60);
/// The time between two looks at what was as it should be when the operator started.
const FIRST_LOOK_EVERY: Duration = Duration::from_millis(30);
/// The delay after the API server failed to write a Cozystack Secret, which may still hold a replaced key.
const COPY_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The longest pause after failures.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The status of a patch whose tests do not hold.
const UNPROCESSABLE: u16 = 422;
/// When the watch will have told what is new.
const SOON: Duration = Duration::from_millis(500);
/// What has not failed for longer than any pause is gone.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// So many keys are made for one user within [`KEYS_COUNTED_FOR`], and then the next one waits.
const KEYS_MAX: usize = 6;
/// See [`KEYS_MAX`].
const KEYS_COUNTED_FOR: Duration = Duration::from_secs(60);
/// Longer names make no label, and no name of a Secret.
const USER_LENGTH_MAX: usize = 63;

/// Why a resource is not where it should be.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The API server did not do something.
    #[error("the Kubernetes API: {0}")]
    Kubernetes(#[from] kube::Error),
    /// The gateway did not.
    #[error("the gateway: {0}")]
    Gateway(#[from] GatewayError),
    /// Something else has to happen first, that is expected to.
    #[error("{message}")]
    Waits {
        /// One word for programs.
        reason: &'static str,
        /// A sentence for people.
        message: String,
    },
    /// Somebody has to change something.
    #[error("{message}")]
    Stalls {
        /// One word for programs.
        reason: &'static str,
        /// A sentence for people: what, and how.
        message: String,
    },
    /// A finalizer could not be written or taken away.
    #[error("the Kubernetes API: {0}")]
    Finalizer(String),
}

impl Failure {
    fn reason(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) | Self::Finalizer(_) => "KubernetesError",
            Self::Gateway(_) => "GatewayError",
            Self::Waits { reason, .. } | Self::Stalls { reason, .. } => reason,
        }
    }
}

/// What the operator works with.
pub struct Operator {
    /// The API server.
    pub client: Client,
    /// The API group in which buckets are served.
    pub group: ApiGroup,
    /// The gateway.
    pub gateway: Arc<dyn Gateway>,
    /// What users are told.
    pub endpoint: Endpoint,
    /// How long a key lives on that was replaced on demand.
    pub overlap: Duration,
    /// The name of this Kubernetes cluster among those of the gateway.
    pub cluster: String,
    /// The storage pool that buckets may ask for by name.
    pub pool: Option<String>,
    /// The Lease by which this operator works: its notes are told from those of others by that.
    pub lease: String,
    /// For events.
    pub recorder: Recorder,
    /// How often resources have failed in a row, by their UIDs, and when they did last.
    pub failures: Mutex<HashMap<String, (u32, Instant)>>,
    /// When keys were made last, by the resource's UID and the user.
    pub made: Mutex<HashMap<(String, String), Vec<Instant>>>,
    /// The resources that this operator has met, by their UIDs.
    pub met: Mutex<HashSet<String>>,
    /// The cached Buckets of each watch.
    pub caches: Mutex<Vec<Store<Bucket>>>,
    /// What was done, in numbers.
    pub tally: Arc<Tally>,
    /// Burns before each change.
    pub fuse: Fuse,
}

/// The Secrets that are labelled with a bucket, by name.
type Listed = BTreeMap<String, Secret>;

/// A resource that is being seen to.
struct Work<'a> {
    operator: &'a Operator,
    bucket: &'a Bucket,
    holder: Holder,
    name: BucketName,
    tenant: String,
}

/// Sees to a resource.
pub async fn reconcile(bucket: Arc<Bucket>, operator: Arc<Operator>) -> Result<Action, Failure> {
    let buckets: Api<Bucket> =
        Api::namespaced_with(operator.client.clone(), &bucket.namespace().unwrap_or_default(), &operator.group);
    let (uid, began) = (bucket.uid().unwrap_or_default(), Instant::now());
    if let Some(pause) = operator.may_wait(&bucket, &uid) {
        return Ok(Action::requeue(pause));
    }
    if bucket.finalizers().is_empty() {
        operator.fuse.burn();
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
        // It is gone: somebody else has taken the finalizer away.
        Err(
            finalizer::Error::AddFinalizer(kube::Error::Api(status))
            | finalizer::Error::RemoveFinalizer(kube::Error::Api(status)),
        ) if status.is_not_found() => Ok(Action::await_change()),
        // Its finalizers are no longer what the watch has last told.
        Err(finalizer::Error::AddFinalizer(kube::Error::Api(status))) if status.code == UNPROCESSABLE => {
            Ok(Action::requeue(SOON))
        }
        Err(error) => Err(Failure::Finalizer(error.to_string())),
    };
    operator.tally.saw(outcome.as_ref().map_or_else(Failure::reason, |_| DONE), began.elapsed());
    if outcome.is_ok() {
        let mut failures = operator.failures.lock();
        failures.remove(&uid);
        // One that is gone is not tried again, and nobody says so.
        failures.retain(|_, (_, last)| last.elapsed() < FORGOTTEN_AFTER);
        operator.tally.failing.set(failures.len() as u64);
    }
    outcome
}

/// When a resource that failed is seen to again: later and later, and not all at one time.
pub fn after_failure(bucket: &Bucket, failure: &Failure, operator: &Operator) -> Action {
    let uid = bucket.uid().unwrap_or_default();
    let mut failures = operator.failures.lock();
    let (count, last) = failures.entry(uid.clone()).or_insert_with(|| (0, Instant::now()));
    (*count, *last) = (count.saturating_add(1), Instant::now());
    let pause = pause(*count, &uid);
    operator.tally.failing.set(failures.len() as u64);
    tracing::warn!(bucket = %bucket.name_any(), namespace = bucket.namespace(), %failure, ?pause, "a bucket is not where it should be");
    Action::requeue(pause)
}

/// From a quarter of a second on, doubled each time; shorter by up to a half, as the resource has it.
fn pause(failures: u32, uid: &str) -> Duration {
    let whole = Duration::from_millis(250).saturating_mul(1 << failures.min(10).saturating_sub(1)).min(PAUSE_MAX);
    let share = uid.bytes().fold(failures, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(byte))) % 1000;
    whole.mul_f64(1.0 - f64::from(share) / 2000.0)
}

impl Operator {
    /// An operator that starts finds all resources at once. Those that were as they should be are looked at one by one, so that whoever makes another one does not wait behind thousands.
    fn may_wait(&self, bucket: &Bucket, uid: &str) -> Option<Duration> {
        let mut met = self.met.lock();
        let is_settled = bucket.metadata.deletion_timestamp.is_none()
            && bucket.status.as_ref().is_some_and(|status| {
                let is_ready = |condition: &Condition| condition.type_ == READY && condition.status == "True";
                status.observed_generation == bucket.metadata.generation && status.conditions.iter().any(is_ready)
            });
        let is_first = met.insert(uid.to_owned());
        if bucket.metadata.deletion_timestamp.is_some() {
            met.remove(uid);
        }
        let pause = FIRST_LOOK_EVERY.saturating_mul(u32::try_from(met.len()).unwrap_or(u32::MAX));
        (is_first && is_settled).then_some(pause)
    }

    async fn apply(&self, buckets: &Api<Bucket>, bucket: &Bucket) -> Result<Action, Failure> {
        if bucket.status.as_ref().is_none_or(|status| status.conditions.is_empty()) {
            // What waits for it must not take silence for success.
            let says = [Says::new(READY, None, "Creating", "the bucket is being made")];
            self.say(buckets, bucket, &says, |status| status.conditions.len() == says.len()).await?;
        }
        let outcome = async {
            let namespace = self.namespace(bucket).await?;
            if namespace.metadata.deletion_timestamp.is_some() {
                let message = "its namespace is being deleted, and nothing is made in it any more".to_owned();
                return Err(Failure::Waits { reason: "NamespaceEnds", message });
            }
            let name = bucket.name_any().parse().map_err(|error: InvalidBucketName| Failure::Stalls {
                reason: "InvalidName",
                message: format!("{error}; make a resource with another name"),
            })?;
            self.check_pool(bucket)?;
            let uid = namespace.uid().unwrap_or_default();
            let tenant = self.tenant(&namespace.name_any(), &uid, true).await?.ok_or_else(|| Failure::Stalls {
                reason: "TenantTaken",
                message: format!(
                    "the gateway's tenants for the namespace {} of the cluster {} belong to other namespaces",
                    namespace.name_any(),
                    self.cluster
                ),
            })?;
            Work::new(self, bucket, name, tenant).settle().await
        }
        .await;
        match outcome {
            Ok((found, copy_failure)) => {
                let copies = match &copy_failure {
                    None => Says::new(COZYSTACK_SECRETS_READY, true, "Issued", ""),
                    Some(failure) => Says::new(COZYSTACK_SECRETS_READY, false, failure.reason(), failure.to_string()),
                };
                let says = [
                    Says::new(READY, true, "Available", "a request with the key of its Secret was answered"),
                    Says::new(CREDENTIALS_READY, true, "Issued", "every user has a Secret with a key"),
                    Says::new(STALLED, false, "Available", ""),
                    status::room(&found),
                    copies,
                ];
                let (now, name) = (Timestamp::now(), bucket.name_any());
                self.say(buckets, bucket, &says, |status| {
                    status.endpoint = Some(self.endpoint.url());
                    status.bucket_name = Some(name);
                    status.usage = Some(status::usage(status.usage.as_ref(), &found, now));
                    true
                })
                .await?;
                Ok(Action::requeue(match copy_failure {
                    Some(Failure::Kubernetes(_)) => COPY_RETRY_INTERVAL,
                    None if found.quota == Quota::default() => LOOKED_AT_EVERY,
                    _ => BOUNDED_LOOKED_AT_EVERY,
                }))
            }
            Err(failure) => {
                self.say_failure(buckets, bucket, &failure).await;
                Err(failure)
            }
        }
    }

    /// Says in the resource, and in an event, why it is not ready. What is said already is not said again.
    async fn say_failure(&self, buckets: &Api<Bucket>, bucket: &Bucket, failure: &Failure) {
        let (reason, message) = (failure.reason(), failure.to_string());
        let stalls = matches!(failure, Failure::Stalls { .. });
        let stalled = Says::new(STALLED, stalls, reason, if stalls { message.clone() } else { String::new() });
        let mut says = vec![Says::new(READY, false, reason, message.clone()), stalled];
        if reason == CONFLICT {
            says.push(Says::new(CREDENTIALS_READY, false, reason, message.clone()));
        }
        match self.say(buckets, bucket, &says, |_| true).await {
            Ok(false) => {}
            Ok(true) => self.tell(bucket, reason, message).await,
            Err(error) => tracing::warn!(bucket = %bucket.name_any(), %error, "its status could not be written"),
        }
    }

    /// Writes a status where it says something new, and where `change` agrees, which may add to it. Whether it was written.
    async fn say(
        &self,
        buckets: &Api<Bucket>,
        bucket: &Bucket,
        says: &[Says],
        change: impl FnOnce(&mut BucketStatus) -> bool,
    ) -> Result<bool, kube::Error> {
        let generation = bucket.metadata.generation;
        // As it is now, and not as the watch has last seen it.
        let found = buckets.get_status(&bucket.name_any()).await?;
        let before = found.status;
        let mut now = before.clone().unwrap_or_default();
        now.conditions = status::conditions(&now.conditions, says, generation, Timestamp::now());
        now.observed_generation = generation;
        if found.metadata.uid != bucket.uid() || !change(&mut now) || before.as_ref() == Some(&now) {
            return Ok(false);
        }
        let patch = serde_json::json!({
            "apiVersion": Bucket::api_version(&self.group),
            "kind": Bucket::kind(&self.group),
            // Of this very resource.
            "metadata": { "uid": bucket.uid() },
            "status": now,
        });
        let parameters = PatchParams::apply(MANAGER).force();
        self.fuse.burn();
        buckets.patch_status(&bucket.name_any(), &parameters, &Patch::Apply(patch)).await.map(|_| true)
    }

    async fn tell(&self, bucket: &Bucket, reason: &'static str, message: String) {
        let note = Some(message.chars().take(1000).collect());
        let event =
            Event { type_: EventType::Warning, reason: reason.to_owned(), note, action: "Reconcile".to_owned(), secondary: None };
        if let Err(error) = self.recorder.publish(&event, &bucket.object_ref(&self.group)).await {
            tracing::debug!(%error, "an event could not be published");
        }
    }

    /// Two programs that each put their own key into a Secret would go on for ever, as fast as they can.
    fn may_make_key(&self, uid: &str, user: Option<&str>) -> Result<(), Failure> {
        let mut all = self.made.lock();
        all.retain(|_, made| made.last().is_some_and(|last| last.elapsed() < KEYS_COUNTED_FOR));
        let made = all.entry((uid.to_owned(), user.unwrap_or_default().to_owned())).or_default();
        made.retain(|one| one.elapsed() < KEYS_COUNTED_FOR);
        if made.len() < KEYS_MAX {
            made.push(Instant::now());
            return Ok(());
        }
        let message = format!(
            "{KEYS_MAX} keys were made for one Secret within {} s: does another program write it, too? The next one follows after that time",
            KEYS_COUNTED_FOR.as_secs()
        );
        Err(Failure::Waits { reason: "TooManyKeys", message })
    }

    /// Nothing moves from one store to another because a resource says so.
    fn check_pool(&self, bucket: &Bucket) -> Result<(), Failure> {
        let Some(asked) = bucket.spec.storage_pool.as_ref().filter(|asked| self.pool.as_ref() != Some(asked)) else {
            return Ok(());
        };
        let instead = match &self.pool {
            None => "leave spec.storagePool out".to_owned(),
            Some(pool) => format!("leave spec.storagePool out, or make it {pool}"),
        };
        Err(Failure::Stalls {
            reason: "UnknownStoragePool",
            message: format!("there is no storage pool {asked:?} here: {instead}"),
        })
    }

    pub(crate) async fn namespace(&self, bucket: &Bucket) -> Result<Namespace, kube::Error> {
        Api::<Namespace>::all(self.client.clone()).get(&bucket.namespace().unwrap_or_default()).await
    }

    /// What the tenant of a namespace may be called.
    pub(crate) fn tenant_names(&self, namespace: &str, uid: &str) -> [String; 2] {
        let short = uid.split('-').next().unwrap_or_default();
        [format!("{namespace}.{}", self.cluster), format!("{namespace}-{short}.{}", self.cluster)]
    }

    /// The tenant of a namespace: the one that carries its UID. A namespace that was made again under the same name gets another tenant.
    pub(crate) async fn tenant(&self, namespace: &str, uid: &str, is_made: bool) -> Result<Option<String>, Failure> {
        let is_it = |found: &Tenant| found.uid.as_deref() == Some(uid);
        // Both are looked at before one is made: the first may have become free since the second was taken.
        let mut free = None;
        for candidate in self.tenant_names(namespace, uid) {
            match self.gateway.tenant(&candidate).await? {
                Some(found) if is_it(&found) => return Ok(Some(candidate)),
                Some(_) => {}
                None => free = free.or(Some(candidate)),
            }
        }
        let Some(free) = free.filter(|_| is_made) else { return Ok(None) };
        match self.gateway.create_tenant(&free, uid).await {
            // Of many buckets that a new namespace has at once, each finds no tenant.
            Err(GatewayError::Exists(_)) if self.gateway.tenant(&free).await?.as_ref().is_some_and(is_it) => {}
            outcome => outcome?,
        }
        Ok(Some(free))
    }

    async fn clean_up(&self, buckets: &Api<Bucket>, bucket: &Bucket) -> Result<Action, Failure> {
        let outcome = async {
            let namespace = self.namespace(bucket).await?;
            let namespace_ends = namespace.metadata.deletion_timestamp.is_some();
            // Another operator may have done this, and somebody made another resource of that name since.
            if buckets.get_opt(&bucket.name_any()).await?.is_none_or(|found| found.uid() != bucket.uid()) {
                return Ok(());
            }
            let ending = Ending::of(bucket, namespace.uid().unwrap_or_default());
            match self.end(&ending, namespace_ends).await {
                Ok(Ended::Wholly) => Ok(()),
                Ok(Ended::Retained) => Ok(self.note(&ending).await?),
                // A namespace does not wait until the gateway is back.
                Err(Failure::Gateway(error)) if namespace_ends => {
                    tracing::warn!(bucket = %bucket.name_any(), namespace = bucket.namespace(), %error, "a bucket whose namespace ends is seen to later");
                    Ok(self.note(&ending).await?)
                }
                Err(failure) => Err(failure),
            }
        }
        .await;
        if let Err(failure) = &outcome {
            self.say_failure(buckets, bucket, failure).await;
        }
        // The finalizer is taken away next.
        self.fuse.burn();
        outcome.map(|()| Action::await_change())
    }
}

/// For how long a bucket with locking retains its versions.
const RETENTION_DAYS: u32 = 365;

/// A quota as the gateway takes it.
fn wanted_quota(quota: &crate::bucket::Quota) -> Result<Quota, Failure> {
    let bytes = quota
        .size
        .as_deref()
        .map(quantity::parse)
        .transpose()
        .map_err(|error| Failure::Stalls { reason: "InvalidQuota", message: format!("spec.quota.size: {error}") })?;
    Ok(Quota { objects: quota.objects.map(|objects| u64::try_from(objects).unwrap_or(0)), bytes })
}

/// The reason where a Secret belongs to somebody else.
const CONFLICT: &str = "SecretNameConflict";

impl<'a> Work<'a> {
    fn new(operator: &'a Operator, bucket: &'a Bucket, name: BucketName, tenant: String) -> Self {
        Self { operator, bucket, holder: Holder::of(bucket), name, tenant }
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.operator.client.clone(), &self.holder.namespace)
    }

    /// Reconciles the bucket, its keys and its Secrets. A failure to write a Cozystack Secret is returned beside the bucket,
    /// because it must not make the Bucket unready.
    async fn settle(&self) -> Result<(Found, Option<Failure>), Failure> {
        let gateway = &*self.operator.gateway;
        let mut found = gateway.bucket(&self.tenant, &self.name).await?;
        if found.is_none() {
            match gateway.create_bucket(&self.tenant, &self.name).await {
                Ok(()) | Err(GatewayError::Exists(_)) => {}
                Err(GatewayError::TooMany(message)) => return Err(Failure::Stalls { reason: "TooManyBuckets", message }),
                Err(error) => return Err(error.into()),
            }
            found = gateway.bucket(&self.tenant, &self.name).await?;
        }
        let found = found.ok_or_else(|| GatewayError::Other("the bucket was made, and is not there".to_owned()))?;
        let found = self.configure(found).await?;
        let (users, mut problem) = self.users();
        let keys = gateway.keys(&self.tenant, &self.holder.begins()).await?;
        let of_ours = ListParams::default().labels(&format!("{}={}", secrets::BUCKET_LABEL, self.holder.name));
        let listed = self.secrets().list(&of_ours).await?.items;
        let mut listed: Listed = listed.into_iter().map(|secret| (secret.name_any(), secret)).collect();
        self.forget_others(&mut listed, &keys, &users).await?;
        // What is wrong with one user keeps no other from its key.
        let mut issued = Vec::new();
        for (&user, &access) in &users {
            let outcome = async {
                let credentials = self.credentials(user, access, &listed, &keys).await?;
                issued.extend(user.map(|user| (user, credentials.clone())));
                self.serve(user, access, &listed, &credentials).await
            };
            problem = problem.or(outcome.await.err());
        }
        // The copies come last, so that the primary Secrets get what is left of a ResourceQuota.
        let mut copy_failure = None;
        for (user, credentials) in issued {
            for copy in cozystack::copies(self.bucket, &self.operator.group, user, &self.operator.endpoint, &credentials) {
                copy_failure = copy_failure.or(self.write_copy(user, &listed, copy).await.err());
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
                return Err(Failure::Stalls { reason: CONFLICT, message });
            }
        }
        let found = self.lookup(listed, &name).await?;
        self.write(self.claim(found).await?, copy).await
    }

    fn is_ours(&self, secret: &Secret) -> bool {
        secrets::belongs(secret, self.bucket, &self.operator.group) == Belongs::ToUs
    }

    /// What the bucket does with what is in it, and how much that may be.
    async fn configure(&self, mut found: Found) -> Result<Found, Failure> {
        let (gateway, spec) = (&*self.operator.gateway, &self.bucket.spec);
        let is_locked = spec.locking.unwrap_or(false);
        if let Some(wanted) = spec.versioning.or(is_locked.then_some(true))
            && wanted != found.versioning.unwrap_or(false)
        {
            gateway.set_versioning(&self.tenant, &self.name, wanted).await?;
        }
        if is_locked && found.retained_days < RETENTION_DAYS {
            gateway.set_lock(&self.tenant, &self.name, RETENTION_DAYS).await?;
        }
        let quota = spec.quota.as_ref().map(wanted_quota).transpose()?.unwrap_or_default();
        if quota != found.quota {
            gateway.set_quota(&self.tenant, &self.name, quota).await?;
            found.quota = quota;
        }
        Ok(found)
    }

    /// The users of the bucket, `None` being its own, and what is wrong with a name of another.
    fn users(&self) -> (BTreeMap<Option<&str>, Access>, Option<Failure>) {
        let mut problem = None;
        let mut users: BTreeMap<Option<&str>, Access> = BTreeMap::from([(None, Access::Write)]);
        for (user, settings) in &self.bucket.spec.users {
            let is_name = user.len() <= USER_LENGTH_MAX
                && user.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
                && !user.starts_with('-')
                && !user.ends_with('-');
            if !is_name || user.is_empty() {
                let message = format!(
                    "spec.users: {user:?} is no name for a user; it has 1 to {USER_LENGTH_MAX} characters of a-z, 0-9 and '-', and neither begins nor ends with '-'"
                );
                problem = Some(Failure::Stalls { reason: "InvalidUser", message });
                continue;
            }
            users.insert(Some(user), if settings.readonly { Access::Read } else { Access::Write });
        }
        (users, problem)
    }

    /// Writes the COSI Secret for the default user, and probes the bucket with the user's key.
    async fn serve(&self, user: Option<&str>, access: Access, listed: &Listed, credentials: &Credentials) -> Result<(), Failure> {
        let Operator { gateway, endpoint, group, .. } = self.operator;
        if user.is_none() {
            let wanted = secrets::container_object_storage(self.bucket, group, endpoint, credentials);
            self.write(self.own(listed, &wanted.name_any()).await?, wanted).await?;
        }
        match gateway.probe(endpoint, &self.name, access, credentials).await {
            Probed::Opens => Ok(()),
            Probed::Not(message) => Err(Failure::Waits { reason: "NotAnswering", message }),
        }
    }

    /// Takes away what users had who are not named any more, and an earlier resource of this name.
    async fn forget_others(
        &self,
        listed: &mut Listed,
        keys: &[Key],
        users: &BTreeMap<Option<&str>, Access>,
    ) -> Result<(), Failure> {
        let is_wanted = |name: &str, found: &Secret| {
            let is_primary = secrets::is_primary_name(self.bucket, name);
            cozystack::user_of_copy(found).map_or(is_primary, |user| !is_primary && users.contains_key(&Some(user)))
        };
        let unwanted: Vec<_> = listed.extract_if(.., |name, found| self.is_ours(found) && !is_wanted(name, found)).collect();
        for (_, found) in unwanted {
            self.delete(&found).await?;
        }
        for key in keys {
            let is_left = self.holder.user_of(key).is_some_and(|user| !users.contains_key(&user));
            if is_left || self.holder.is_after(key) {
                self.operator.gateway.revoke_key(&key.access_key_id).await?;
            }
        }
        Ok(())
    }

    /// Removes this very Secret, and no other that has its name by now.
    async fn delete(&self, secret: &Secret) -> Result<(), kube::Error> {
        let preconditions = Preconditions { uid: secret.uid(), resource_version: secret.resource_version() };
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        self.operator.fuse.burn();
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
    async fn own(&self, listed: &Listed, name: &str) -> Result<Option<Secret>, Failure> {
        let mut found = self.lookup(listed, name).await?;
        if let Some(copy) = found.take_if(|found| cozystack::user_of_copy(found).is_some()) {
            self.delete(&copy).await?;
        }
        self.claim(found).await
    }

    /// Returns the Secret if this Bucket owns it, and deletes it if an earlier Bucket of the same name left it behind.
    async fn claim(&self, found: Option<Secret>) -> Result<Option<Secret>, Failure> {
        let Some(found) = found else { return Ok(None) };
        match secrets::belongs(&found, self.bucket, &self.operator.group) {
            Belongs::ToUs => Ok(Some(found)),
            Belongs::ToOneBefore => {
                self.delete(&found).await?;
                Ok(None)
            }
            Belongs::ToOthers => Err(Failure::Stalls {
                reason: CONFLICT,
                message: format!(
                    "the Secret {} already exists and does not belong to this Bucket. Delete that Secret, or choose another bucket or user name",
                    found.name_any()
                ),
            }),
        }
    }

    /// The key of a user, which its Secret has when this returns.
    async fn credentials(
        &self,
        user: Option<&str>,
        access: Access,
        listed: &Listed,
        keys: &[Key],
    ) -> Result<Credentials, Failure> {
        let name = secrets::credentials_name(&self.holder.name, user);
        let keys: Vec<&Key> = keys.iter().filter(|key| self.holder.user_of(key) == Some(user)).collect();
        let found = self.own(listed, &name).await?;
        if found.as_ref().is_some_and(|found| found.metadata.deletion_timestamp.is_some()) {
            // Whoever deletes a Secret wants its key to end, and not when somebody's finalizer is done.
            for key in keys {
                self.operator.gateway.revoke_key(&key.access_key_id).await?;
            }
            let message = format!("the Secret {name} is deleted, and a finalizer keeps it: another one is made when it is gone");
            return Err(Failure::Waits { reason: "SecretEnds", message });
        }
        let held = found.as_ref().and_then(secrets::held);
        let Plan { revoke, mut keep } = plan(self.name.as_str(), access, held.as_ref(), &keys);
        let is_to_rotate = found.as_ref().is_some_and(|found| secrets::is_to_rotate(self.bucket, found));
        let Operator { endpoint, group, .. } = self.operator;
        if !keep || is_to_rotate {
            self.operator.may_make_key(&self.holder.uid, user)?;
            if found.is_none() {
                // A key that no Secret can take, because of a quota or a webhook, would be revoked and made again for ever.
                let nothing = Credentials { access_key_id: "none".to_owned(), secret_access_key: "none".to_owned() };
                self.try_to_create(&secrets::credentials(self.bucket, group, user, endpoint, &nothing)).await?;
            }
        }
        if let Some(held) = held.as_ref().filter(|_| keep && is_to_rotate) {
            // First, so that it ends whatever comes: one that ends is replaced.
            self.operator.gateway.expire_key(&held.access_key_id, self.operator.overlap).await?;
            keep = false;
        }
        for key in revoke {
            self.operator.gateway.revoke_key(&key).await?;
        }
        let credentials = if let Some(held) = held.filter(|_| keep) {
            held
        } else {
            let description = self.holder.description(user);
            self.operator.gateway.create_key(&self.tenant, &self.name, access, &description).await?
        };
        self.write(found, secrets::credentials(self.bucket, group, user, endpoint, &credentials)).await?;
        Ok(credentials)
    }

    /// Makes a Secret, or puts right what the one that was found says.
    async fn write(&self, found: Option<Secret>, mut wanted: Secret) -> Result<(), Failure> {
        match found {
            Some(found) if secrets::says(&found, &wanted) => Ok(()),
            Some(found) if secrets::is_to_replace(&found, &wanted) => {
                wanted.immutable = found.immutable;
                // With the same key. Where this ends in between, the Secret is one that was deleted, and gets another key: nobody could tell that from a user who wants the old one to end.
                self.delete(&found).await?;
                Ok(self.create(&wanted).await.map(drop)?)
            }
            Some(found) => {
                // Only over what was looked at.
                wanted.metadata.resource_version = found.resource_version();
                wanted.metadata.uid = found.uid();
                let parameters = PatchParams::apply(MANAGER).force();
                self.operator.fuse.burn();
                Ok(self.secrets().patch(&wanted.name_any(), &parameters, &Patch::Apply(&wanted)).await.map(drop)?)
            }
            None => Ok(self.create(&wanted).await.map(drop)?),
        }
    }

    /// Asks whether a Secret could be made, and makes none.
    async fn try_to_create(&self, secret: &Secret) -> Result<(), kube::Error> {
        let parameters = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
        self.secrets().create(&parameters, secret).await.map(drop)
    }

    /// Not by applying it, which would write over one that is made at this moment.
    async fn create(&self, secret: &Secret) -> Result<Secret, kube::Error> {
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        self.operator.fuse.burn();
        self.secrets().create(&parameters, secret).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_differ() {
        assert!(pause(1, "a") <= Duration::from_millis(250) && pause(1, "a") >= Duration::from_millis(125));
        assert!(pause(30, "a") <= PAUSE_MAX && pause(30, "a") >= PAUSE_MAX / 2);
        assert_ne!(pause(5, "0f1e"), pause(5, "0f1f"));
    }
}

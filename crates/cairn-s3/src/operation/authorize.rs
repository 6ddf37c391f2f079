//! Authorizes requests. Every decision is made by [`cairn_policy::decide`] (A1).
//!
//! Most requests are decided before their handler runs. A decision stays *pending* if it depends on the version's ACL or tags, or
//! on the request body. Handlers therefore reach versions only through [`S3Call::head_version`], [`S3Call::check_lookup`] and
//! [`S3Call::change_version`], which decide with the very version that is served or changed. While a decision is pending,
//! [`S3Call::conclude`] turns whatever the handler returns into a denial, so a handler that omits the check discloses nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use cairn_policy::{Allowance, Authority, BucketFacts, Decision, Object, Policy, Reason, Unreadable, decide_within};
use cairn_store::api::{
    Bucket, ChangeVersion, Changed, ExpectedVersion, GetObject, ObjectHead, PublicAccessBlock, StoreError, StoreResult,
    StoreSettings as _, VersionChange, alias_bucket_id,
};
use cairn_types::{BucketName, ObjectKey, TenantId};
use tokio::time::Instant;

use super::context::{FormSignature, RequestContext, Values};
use super::explain::Trace;
use super::{Operation, S3Call, cors_rules, tagging, unconfigured, upload_access};
use crate::auth::authorizer::{self, AccessRequest, Action};
use crate::error::{S3Error, S3Result, code};
use crate::http::response::S3Response;
use crate::observe::{AllowedByAcl, RequestInfo};

/// How many times a change is attempted if the version changes between its authorization and its commit.
const ATTEMPTS: u32 = 4;
/// A decision of fewer steps is not costly, even if the kernel has interrupted it for long.
const COSTLY_STEPS_MIN: usize = 2048;

/// The state of a request's authorization.
pub(super) struct Authorization {
    pub(super) operation: Operation,
    /// Set for a POST Object upload with a signed form.
    pub(super) form_signature: Option<FormSignature>,
    /// The values of condition keys that are in the request body, once it has been parsed.
    pub(super) body: OnceLock<Values>,
    /// Set if the request is only explained.
    pub(super) trace: Option<Arc<Trace>>,
    /// The work that the request's decisions may still cause (A9).
    pub(super) allowance: Allowance,
    is_pending: AtomicBool,
    is_allowed_by_acl: AtomicBool,
    /// Whether a policy has needed the client's address, and it was unknown.
    pub(super) lacked_address: AtomicBool,
    /// The inherited Block Public Access of the request's bucket and of a copy's source.
    inherited_blocks: [OnceLock<(TenantId, PublicAccessBlock)>; 2],
}

impl Authorization {
    pub(super) fn new(operation: Operation) -> Self {
        Self {
            operation,
            form_signature: None,
            body: OnceLock::new(),
            trace: None,
            allowance: Allowance::default(),
            is_pending: AtomicBool::new(false),
            is_allowed_by_acl: AtomicBool::new(false),
            lacked_address: AtomicBool::new(false),
            inherited_blocks: Default::default(),
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Relaxed)
    }

    fn set_pending(&self, is_pending: bool) {
        self.is_pending.store(is_pending, Ordering::Relaxed);
    }
}

impl From<Unreadable> for S3Error {
    fn from(error: Unreadable) -> Self {
        denied(error.to_string())
    }
}

/// Returns `AccessDenied`. The reason is only logged, because it can reveal that a private bucket exists.
pub(super) fn denied(reason: impl Into<String>) -> S3Error {
    S3Error::new(&code::ACCESS_DENIED).detail(reason)
}

/// Returns the error for an authorized client whose change Block Public Access refuses.
pub(super) fn blocked(what: &str, setting: &str) -> S3Error {
    let message = format!(
        "Access Denied because public {what} are blocked by the {setting} setting of Block Public Access. Turn it off with \
         PutPublicAccessBlock or DeletePublicAccessBlock. If the bucket does not set it, an administrator has blocked public \
         access for the tenant or the service."
    );
    S3Error::with_message(&code::ACCESS_DENIED, message)
}

impl S3Call<'_> {
    // -- before the handler -----------------------------------------------------------------------------------------------------

    /// Looks up the request's bucket, decides the operation's IAM action, and records the bucket for metrics and CORS.
    pub(super) async fn authorize(&self, info: &mut RequestInfo, cors_bucket: &OnceLock<Arc<Bucket>>) -> S3Result<Arc<Bucket>> {
        let addressed = self.find_bucket(self.bucket_name).await?;
        info.resolved(addressed.as_ref());
        self.charge_key(info, addressed.as_deref()).await?;
        self.authorize_in(addressed, info, cors_bucket).await
    }

    /// The part of [`Self::authorize`] that follows the lookup and the rate limits.
    pub(super) async fn authorize_in(
        &self,
        addressed: Option<Arc<Bucket>>,
        info: &mut RequestInfo,
        cors_bucket: &OnceLock<Arc<Bucket>>,
    ) -> S3Result<Arc<Bucket>> {
        // An anonymous request or a form has not joined its party yet, but its policies must not be evaluated out of turn (A9).
        if let Some(bucket) = &addressed
            && upload_access::has_policy(self, bucket)
        {
            let waited = self.permit.wait_undecided(self.party_in(bucket.tenant), bucket.tenant).await;
            waited.map_err(|refused| self.shared.slow_down(refused))?;
            self.wait_to_decide(bucket).await;
        }
        let found = self.allow(addressed).await;
        // A client that retries DeleteBucket treats NoSuchBucket as success, so every gateway must know of the deletion first.
        if self.authorization.operation == Operation::DeleteBucket
            && found.as_ref().is_err_and(|error| error.code() == &code::NO_SUCH_BUCKET)
        {
            self.store().wait_for_cache_expiry().await;
        }
        let bucket = found?;
        info.bucket = self.shared.metrics.buckets.slot(&bucket);
        if matches!(cors_rules(&bucket), Ok(Some(_))) {
            cors_bucket.get_or_init(|| Arc::clone(&bucket));
        }
        Ok(bucket)
    }

    /// Returns the request's bucket unless the operation is denied. A denied client does not learn whether the bucket exists.
    pub(super) async fn allowed_bucket(&self) -> S3Result<Arc<Bucket>> {
        self.allow(self.find_bucket(self.bucket_name).await?).await
    }

    async fn allow(&self, bucket: Option<Arc<Bucket>>) -> S3Result<Arc<Bucket>> {
        let operation = self.authorization.operation;
        let is_batch = operation == Operation::DeleteObjects;
        // The keys of a batch are in its body, and its handler decides each of them.
        let key = if is_batch { Some("") } else { self.key.as_ref().map(ObjectKey::as_str) };
        let request = self.access_request(self.action(), bucket.as_deref(), key);
        let Some(bucket) = &bucket else { return Err(self.missing_bucket(&request, None)) };
        let is_pending = match self.decide(&request, None) {
            Decision::Allow(_) => false,
            Decision::NeedsObject => true,
            // The body can still change the decision. Reading it reveals that the bucket exists, so the client must be allowed to
            // know that. A batch is not pending, because its handler decides each key.
            Decision::Deny(_) if operation.has_condition_values_in_body() && self.knows_of(bucket) => !is_batch,
            Decision::Deny(reason) if upload_access::is_allowed_by_upload(self, &request, reason).await? => false,
            Decision::Deny(reason) => return Err(self.denial(&request, None, reason)),
        };
        self.check_owner(bucket, "x-amz-expected-bucket-owner")?;
        self.authorization.set_pending(is_pending);
        Ok(Arc::clone(bucket))
    }

    /// Returns the IAM action of the request's operation.
    fn action(&self) -> Action {
        if let Some(trace) = &self.authorization.trace {
            return trace.action;
        }
        let general = self.authorization.operation.action(self.query.has("versionId"));
        unconfigured::specific_action(general, self.query)
    }

    /// Whether the client may learn that the bucket exists, although this request may yet be denied.
    pub(super) fn knows_of(&self, bucket: &Bucket) -> bool {
        if let Some(key) = self.access_key() {
            match authorizer::key_facts(key, Some(bucket)).authority {
                Authority::Grants(level) => return level >= Some(self.action().access()),
                Authority::Account | Authority::User if key.tenant == bucket.tenant => return true,
                Authority::Account | Authority::User => {}
            }
        }
        self.bucket_facts(bucket).is_public() == Ok(true)
    }

    /// Looks up a bucket by the name that the client sent, and loads what decisions about it need. It authorizes nothing.
    pub(super) async fn find_bucket(&self, name: &str) -> S3Result<Option<Arc<Bucket>>> {
        if !BucketName::is_valid(name) {
            return Ok(None);
        }
        let trace = self.authorization.trace.as_deref();
        let tenant = trace.map_or_else(|| self.tenant(), |trace| trace.tenant);
        let found = if trace.is_none() && self.access_key().is_none() {
            self.shared.resolve_public_bucket(name).await?
        } else {
            self.shared.resolve_bucket(tenant, name).await?
        };
        let Some(bucket) = found else { return Ok(None) };
        if trace.is_some_and(|trace| !trace.may_reveal(&bucket)) {
            return Ok(None);
        }
        if self.needs_inherited_block(&bucket) {
            let block = self.shared.store.inherited_block(bucket.tenant).await?;
            self.keep_inherited_block(bucket.tenant, block);
        }
        Ok(Some(bucket))
    }

    /// Whether a decision can depend on the inherited Block Public Access, which costs a lookup. A block affects a user, and a
    /// key with grants that lifts a legal hold, only if the bucket's policy is public. It affects no other key with grants.
    fn needs_inherited_block(&self, bucket: &Bucket) -> bool {
        let Some(key) = self.access_key() else { return true };
        let has_public_policy = || self.bucket_facts(bucket).policy().is_ok_and(|policy| policy.is_some_and(Policy::is_public));
        let may_need_policy = key.user.is_some() || self.authorization.operation == Operation::PutObjectLegalHold;
        key.own_buckets || (may_need_policy && has_public_policy())
    }

    /// Stores a tenant's block in the first free slot, unless the tenant has one already.
    fn keep_inherited_block(&self, tenant: TenantId, block: PublicAccessBlock) {
        for slot in &self.authorization.inherited_blocks {
            let (slot_tenant, _) = slot.get_or_init(|| (tenant, block));
            if *slot_tenant == tenant {
                break;
            }
        }
    }

    /// Returns the error for a bucket that does not exist: 404 if the client could have used it, and 403 otherwise.
    pub(super) fn missing_bucket(&self, request: &AccessRequest<'_>, values: Option<&Values>) -> S3Error {
        let name = request.bucket_name;
        match self.decide(request, values) {
            Decision::Deny(reason) => self.denial(request, values, reason),
            // An alias can name a bucket of another tenant, for which the client would get 403 (A3).
            _ if alias_bucket_id(name).is_some() => denied(format!("{}: no bucket has this alias", request.action)),
            _ if BucketName::is_valid(name) => S3Error::new(&code::NO_SUCH_BUCKET).field("BucketName", name),
            _ => S3Error::new(&code::INVALID_BUCKET_NAME).field("BucketName", name),
        }
    }

    /// Checks an expected-owner header.
    pub(super) fn check_owner(&self, bucket: &Bucket, header: &str) -> S3Result<()> {
        match self.header(header) {
            Some(owner) if !bucket.owner.is_named_by(&String::from_utf8_lossy(owner)) => {
                Err(denied(format!("{header} is not the account number or the canonical ID of the bucket's owner")))
            }
            _ => Ok(()),
        }
    }

    // -- decisions --------------------------------------------------------------------------------------------------------------

    /// Describes an action of this client. In an upload, object actions apply to the version that it creates.
    pub(super) fn access_request<'r>(
        &'r self,
        action: Action,
        bucket: Option<&'r Bucket>,
        key: Option<&'r str>,
    ) -> AccessRequest<'r> {
        AccessRequest {
            access_key: self.access_key(),
            action,
            bucket_name: self.bucket_name,
            bucket,
            inherited_block: bucket.map_or(PublicAccessBlock::ALL, |bucket| self.inherited_block(bucket)),
            key,
            object: if self.authorization.operation.describes_new_object() { Object::New } else { Object::Unknown },
        }
    }

    /// The inherited Block Public Access of a bucket. If it was not loaded, all its settings count as enabled.
    fn inherited_block(&self, bucket: &Bucket) -> PublicAccessBlock {
        let mut loaded = self.authorization.inherited_blocks.iter().filter_map(OnceLock::get);
        loaded.find(|(tenant, _)| *tenant == bucket.tenant).map_or(PublicAccessBlock::ALL, |(_, block)| *block)
    }

    /// Returns a bucket's policy, ACL and ownership. To check a change against the block, use [`Self::effective_block`].
    pub(super) fn bucket_facts<'b>(&self, bucket: &'b Bucket) -> BucketFacts<'b> {
        authorizer::bucket_facts(bucket, self.inherited_block(bucket))
    }

    /// Returns the union of the Block Public Access settings of the service, the tenant and the bucket.
    pub(super) async fn effective_block(&self, bucket: &Bucket) -> S3Result<PublicAccessBlock> {
        Ok(authorizer::bucket_facts(bucket, self.shared.store.inherited_block(bucket.tenant).await?).block)
    }

    /// Call it between a lookup and a decision. Otherwise the costly decisions of many requests could run back to back (A9).
    pub(super) async fn wait_to_decide(&self, bucket: &Bucket) {
        self.permit.wait_if_costly(self.party_in(bucket.tenant)).await;
    }

    /// Makes an access decision. `values` replaces the values of condition keys for this one decision.
    pub(super) fn decide(&self, request: &AccessRequest<'_>, values: Option<&Values>) -> Decision {
        let context = RequestContext::new(self, request, values);
        let allowance = &self.authorization.allowance;
        let (began, remaining) = (Instant::now(), allowance.remaining());
        let decision = match &self.authorization.trace {
            None => decide_within(&request.in_context(&context), allowance),
            Some(trace) => trace.decide(request, &context, allowance),
        };
        if allowance.remaining() + COSTLY_STEPS_MIN <= remaining {
            self.permit.count_work(self.party_in(request.bucket.map_or(self.tenant(), |bucket| bucket.tenant)), began);
        }
        if matches!(decision, Decision::Allow(Reason::BucketAcl(_) | Reason::ObjectAcl(_))) && request.action == self.action() {
            self.authorization.is_allowed_by_acl.store(true, Ordering::Relaxed);
        }
        decision
    }

    pub(super) fn denial(&self, request: &AccessRequest<'_>, values: Option<&Values>, reason: Reason) -> S3Error {
        let why = reason.describe(&request.in_context(&RequestContext::new(self, request, values)));
        let lacked_address = self.authorization.lacked_address.load(Ordering::Relaxed);
        let remedy = self.client.unknown_address_remedy().filter(|_| lacked_address).map_or_default(|text| format!(". {text}"));
        let detail = format!("{}: {why}{remedy}", request.action);
        match reason {
            // The client has write access to the bucket, so the message reveals nothing.
            Reason::LiftsLegalHold => S3Error::with_message(&code::ACCESS_DENIED, format!("Access Denied: {reason}."))
                .detail(detail)
                .with_reason(reason),
            Reason::TooCostly if request.bucket.is_some_and(|bucket| self.key_in(bucket).is_some() && self.knows_of(bucket)) => {
                S3Error::with_message(&code::ACCESS_DENIED, format!("Access Denied: {reason}."))
                    .detail(detail)
                    .with_reason(reason)
            }
            Reason::OwnerOnly if request.bucket.is_some_and(|bucket| self.key_in(bucket).is_some()) => {
                S3Error::new(&code::METHOD_NOT_ALLOWED).detail(detail)
            }
            _ => denied(detail).with_reason(reason),
        }
    }

    /// Fails unless the request is allowed.
    pub(super) fn check(&self, request: &AccessRequest<'_>, values: Option<&Values>) -> S3Result<()> {
        match self.decide(request, values) {
            Decision::Allow(_) => Ok(()),
            Decision::Deny(reason) => Err(self.denial(request, values, reason)),
            Decision::NeedsObject => Err(denied(format!("{}: the decision depends on an object", request.action))),
        }
    }

    /// Fails unless the client may also perform `action`, whatever the object's ACL and tags are.
    pub(super) fn require(&self, action: Action, bucket: Option<&Bucket>, key: Option<&str>) -> S3Result<()> {
        self.check(&self.access_request(action, bucket, key), None)
    }

    /// Whether the client may also perform `action` on the version that the request reads.
    pub(super) fn is_allowed_on(&self, action: Action, bucket: &Bucket, head: &ObjectHead) -> bool {
        let request = self.access_request(action, Some(bucket), self.key.as_ref().map(ObjectKey::as_str));
        self.decide(&AccessRequest { object: authorizer::found(head), ..request }, None).is_allowed()
    }

    // -- versions ---------------------------------------------------------------------------------------------------------------

    /// Looks up the version that the request names. The outer error is a denial or bad input. The inner one is the store's error,
    /// which the client is allowed to see.
    pub(super) async fn head_version(&self, bucket: &Bucket) -> S3Result<StoreResult<ObjectHead>> {
        let request =
            GetObject { bucket: bucket.id, key: self.key()?.clone(), version_id: self.version_id(bucket)?, part_number: None };
        let found = self.shared.store.head_object(request).await;
        self.check_lookup(bucket, found.as_ref()).await?;
        Ok(found)
    }

    /// Decides the request with the result of its lookup. Call it before anything about that result reaches the client.
    pub(super) async fn check_lookup(&self, bucket: &Bucket, found: Result<&ObjectHead, &StoreError>) -> S3Result<()> {
        let object = match found {
            Ok(_) if !self.authorization.is_pending() && self.authorization.body.get().is_none() => return Ok(()),
            Ok(head) => authorizer::found(head),
            Err(error) if is_missing(error) => Object::Missing,
            Err(_) => return Ok(()),
        };
        self.wait_to_decide(bucket).await;
        let request = self.access_request(self.action(), Some(bucket), Some(self.key()?.as_str()));
        let outcome = self.check(&AccessRequest { object, ..request }, None);
        self.authorization.set_pending(outcome.is_err());
        outcome
    }

    /// Changes the version that the request names, if the request is allowed for that version and for `values` from its body.
    pub(super) async fn change_version(&self, bucket: &Bucket, values: Values, change: VersionChange) -> S3Result<Changed> {
        self.authorization.body.get_or_init(|| values);
        let key = self.key()?;
        let request = self.access_request(self.action(), Some(bucket), Some(key.as_str()));
        match self.decide(&request, None) {
            Decision::Deny(reason) => Err(self.denial(&request, None, reason)),
            Decision::NeedsObject => self.change_found_version(bucket, |_| Ok(Some(change.clone()))).await,
            Decision::Allow(_) => {
                self.authorization.set_pending(false);
                let request = ChangeVersion {
                    bucket: bucket.id,
                    key: key.clone(),
                    version_id: self.version_id(bucket)?,
                    change,
                    expected: None,
                };
                let changed = self.store().change_object(self.author(), request).await;
                if let Err(error) = &changed {
                    self.check_lookup(bucket, Err(error)).await?;
                }
                changed.map_err(tagging::version_error)
            }
        }
    }

    /// Reads and authorizes the version that the request names, and commits the change that `change_of` derives from it, if any.
    /// The commit succeeds only if the version has not changed since that read.
    pub(super) async fn change_found_version(
        &self,
        bucket: &Bucket,
        change_of: impl Fn(&ObjectHead) -> S3Result<Option<VersionChange>>,
    ) -> S3Result<Changed> {
        let key = self.key()?;
        let version_id = self.version_id(bucket)?;
        for _ in 0..ATTEMPTS {
            // Each attempt finds another state, which needs its own decision.
            self.authorization.set_pending(true);
            let head = self.head_version(bucket).await?.map_err(tagging::version_error)?;
            let Some(change) = change_of(&head)? else {
                return Ok(Changed { version_id: head.version_id, versioning: head.versioning });
            };
            let expected =
                Some(ExpectedVersion { sequence: head.sequence, tags: head.tags, attributes: head.metadata.attributes });
            let request = ChangeVersion { bucket: bucket.id, key: key.clone(), version_id, change, expected };
            match self.store().change_object(self.author(), request).await {
                Err(error) if error == StoreError::SourceChanged || is_missing(&error) => {}
                outcome => return Ok(outcome?),
            }
        }
        Err(S3Error::new(&code::OPERATION_ABORTED))
    }

    // -- after the handler ------------------------------------------------------------------------------------------------------

    /// Returns the handler's result only if the request was allowed in the end.
    pub(super) fn conclude(&self, bucket: &Bucket, result: S3Result<S3Response>) -> S3Result<S3Response> {
        let reveals_nothing = |error: &S3Error| {
            matches!(error.reason(), Some(Reason::LiftsLegalHold | Reason::TooCostly))
                || (error.code().status.is_server_error() && error.code().status != http::StatusCode::NOT_IMPLEMENTED)
                || (*error.code() == code::ACCESS_DENIED && error.message() == code::ACCESS_DENIED.message)
        };
        match result {
            Err(error) if reveals_nothing(&error) => Err(error),
            // Until the decision is made, a 400 can only be about the request itself.
            Err(error) if error.code().status == http::StatusCode::BAD_REQUEST && self.knows_of(bucket) => {
                Err(self.add_error_fields(error))
            }
            _ if self.authorization.is_pending() => {
                Err(denied(format!("{}: the request failed before it was allowed", self.action())))
            }
            result => result.map(|response| self.with_acl_mark(response)).map_err(|error| self.add_error_fields(error)),
        }
    }

    /// Tells the request's record whether an ACL was needed.
    pub(super) fn with_acl_mark(&self, mut response: S3Response) -> S3Response {
        if self.authorization.is_allowed_by_acl.load(Ordering::Relaxed) {
            response.extensions_mut().insert(AllowedByAcl);
        }
        response
    }
}

/// Whether a lookup found no version to read.
pub(super) fn is_missing(error: &StoreError) -> bool {
    matches!(error, StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. })
}

impl Operation {
    /// Whether the request sets the headers, tags, ACL and lock of a version that it creates.
    pub(super) fn describes_new_object(self) -> bool {
        matches!(self, Self::PutObject | Self::PostObject | Self::CopyObject | Self::CreateMultipartUpload)
    }

    pub(super) fn has_condition_values_in_body(self) -> bool {
        matches!(self, Self::DeleteObjects | Self::PutObjectTagging | Self::PutObjectRetention | Self::PutObjectLegalHold)
    }
}

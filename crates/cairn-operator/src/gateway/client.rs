//! The operator's client of the gateways: admin API requests, and signed S3 requests that probe a user's key.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{
    self as api, DEFAULT_ACCOUNT, ExpireKey, Failure, FailureCode, Grant, NewBucket, NewKey, NewTenant, Scope, SetVersioning,
    Tenant, Versioning, endpoints,
};
use cairn_admin_client::Client;
use cairn_config::tls;
use cairn_disk::{Clock, Environment};
use cairn_http::{Limits, Origin, Server};
use cairn_types::records::KeyIssuer;

use cairn_s3_wire::client::{ErrorResponse, Request, Signer};
use cairn_s3_wire::text::date::iso8601_string;
use cairn_types::{BucketName, StoreFormat, sentences};

use http::Method;
use http::header::CONTENT_LENGTH;
use tokio_rustls::rustls::ClientConfig;

use super::{
    Access, Block, BlockLevel, BucketState, Credentials, Field, GatewayError, GatewayResult, Key, Permissions, Quota, Role,
};
use crate::failpoint::Failpoint;
use crate::secrets::Endpoint;

/// The timeout of each request of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes that a probe reads from a response.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The object key of the write probe. Its precondition always fails, so the object is never written.
const PROBED_KEY: &str = ".cairn-operator-probe";
/// The claim of a Kubernetes token that holds the UID of its service account.
const ACCOUNT_UID_CLAIM: &str = "/kubernetes.io/serviceaccount/uid";

/// The key policy that limits [`Access::Administer`] to objects and to Object Lock. It does not allow bypassing a retention.
const LOCKING_POLICY: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Resource":"*","Action":[
    "s3:Get*","s3:List*","s3:RestoreObject","s3:PutObject","s3:AbortMultipartUpload","s3:DeleteObject*",
    "s3:PutObjectTagging","s3:PutObjectVersionTagging",
    "s3:PutObjectRetention","s3:PutObjectLegalHold","s3:PutBucketObjectLockConfiguration"]}]}"#;

/// A client of the gateways behind one address.
pub struct Gateway {
    pub(crate) admin: Client,
    /// `None` if the client sends no probes.
    tls: Option<Arc<ClientConfig>>,
    clock: Arc<dyn Clock>,
    failpoint: Failpoint,
}

/// Maps "not found" to `None`.
pub(super) fn found<T>(response: Result<T, Failure>) -> GatewayResult<Option<T>> {
    match response {
        Ok(found) => Ok(Some(found)),
        Err(failure) if failure.code == FailureCode::NotFound => Ok(None),
        Err(failure) => Err(failure.into()),
    }
}

pub(super) fn in_tenant(tenant: &str) -> api::InTenant {
    api::InTenant { tenant: Some(tenant.to_owned()) }
}

/// `created` keeps a delayed request from reaching a recreated bucket.
fn removal(tenant: &str, created: &str) -> api::BucketRemoval {
    api::BucketRemoval { tenant: Some(tenant.to_owned()), created: Some(created.to_owned()) }
}

pub(super) fn prefixes_document(public: api::PublicPrefixes) -> Option<String> {
    (!public.prefixes.is_empty()).then(|| serde_json::Value::from(public.prefixes).to_string())
}

/// Converts permissions to the admin API's form.
pub(super) fn grant_and_scope(bucket: &str, permissions: &Permissions) -> (Grant, api::KeyScope) {
    let policy = (permissions.access == Access::Administer).then(|| LOCKING_POLICY.to_owned());
    let scope = api::KeyScope { prefix: permissions.prefix.clone(), policy, ..api::KeyScope::default() };
    (Grant { scope: Scope::Bucket, bucket: Some(bucket.to_owned()), access: permissions.access }, scope)
}

impl From<&Credentials> for api::Credentials {
    fn from(credentials: &Credentials) -> Self {
        let Credentials { access_key_id, secret_access_key } = credentials.clone();
        Self { access_key_id, secret_access_key: api::Secret(secret_access_key) }
    }
}

/// The inverse of [`grant_and_scope`]. Returns `None` for anything that it cannot produce.
fn permissions(grants: &[Grant], scope: &api::KeyScope) -> Option<(String, Permissions)> {
    let &[Grant { scope: Scope::Bucket, bucket: Some(ref bucket), access }] = grants else { return None };
    let permissions = Permissions { access, prefix: scope.prefix.clone() };
    let (_, expected) = grant_and_scope(bucket, &permissions);
    (*scope == expected).then(|| (bucket.clone(), permissions))
}

/// A gateway of the previous release sends only the description (U3).
fn issuer(managed_by: Option<api::ManagedBy>, description: &str, creator: Option<&str>) -> KeyIssuer {
    managed_by.map_or_else(|| sentences::described_issuer(description, creator), Into::into)
}

fn role(mut found: api::Role) -> (Role, String) {
    let account_uid = found.claims.remove(ACCOUNT_UID_CLAIM);
    let grant = permissions(&found.grants, &found.scope);
    let managed_by = issuer(found.managed_by, &found.description, None);
    let api::Role { name, issuer, subjects, arn, .. } = found;
    (Role { name, managed_by, issuer, subjects, account_uid, grant }, arn)
}

/// Converts a key from the admin API. `now` is in ISO 8601. An expired key has no grant, so it is revoked like an orphaned one.
/// A disabled key keeps its grant, because a replacement would undo what the administrator has done.
pub(super) fn key(found: api::Key, now: &str) -> Key {
    let has_expired = found.expires.as_deref().is_some_and(|ends| ends <= now);
    let grant = permissions(&found.grants, &found.scope);
    Key {
        access_key_id: found.access_key_id,
        issuer: issuer(found.managed_by, &found.description, found.created_by.as_deref()),
        enabled: found.enabled,
        expires: found.expires.is_some() && !has_expired,
        grant: if has_expired { None } else { grant },
    }
}

impl Gateway {
    /// Creates a client. `ca_cert` is the CA certificate file that verifies the S3 endpoint.
    pub fn new(admin: Client, ca_cert: Option<&Path>, failpoint: Failpoint) -> Result<Self, String> {
        let config = tls::client_config(ca_cert, None).map_err(|error| error.to_string())?;
        Ok(Self { tls: Some(Arc::new(config)), failpoint, ..Self::without_probes(admin) })
    }

    /// Creates a client that uses only the admin API.
    pub fn without_probes(admin: Client) -> Self {
        let clock = Environment::real().clock;
        Self { admin, tls: None, clock, failpoint: Failpoint::default() }
    }

    /// The current time in ISO 8601.
    pub(super) fn now(&self) -> String {
        iso8601_string(self.clock.wall_time().0)
    }

    /// Sends a mutation, after passing the failpoint.
    async fn write<E: api::Endpoint>(&self, request: E) -> Result<E::Response, Failure> {
        self.failpoint.before_write();
        self.admin.call(request).await
    }

    /// Sends a mutation whose response is not needed.
    pub(super) async fn change(&self, request: impl api::Endpoint) -> GatewayResult<()> {
        Ok(self.write(request).await.map(drop)?)
    }

    /// Like [`Self::change`], for a mutation that depends on a read (R4). After a conflict, the next reconciliation reads again.
    pub(super) async fn change_if(&self, revision: api::Revision, request: impl api::Endpoint) -> GatewayResult<()> {
        self.failpoint.before_write();
        Ok(self.admin.call_if(Some(&revision), request).await.map(drop)?)
    }

    /// Returns a client of the S3 endpoint. Each probe has its own, so that it also tests connecting.
    fn s3_client(&self, endpoint: &Endpoint) -> Result<cairn_http::Client, Box<dyn std::error::Error>> {
        let server = Server::tcp(&Origin::of(&endpoint.url().parse()?)?, self.tls.clone());
        Ok(cairn_http::Client::new(server, Limits::new(PROBE_TIMEOUT, RESPONSE_BYTES_MAX)))
    }

    /// Tests a user's key at the published endpoint, and explains a failure.
    ///
    /// It sends an empty listing and, for a read-write key, a PUT whose precondition always fails. The gateway checks permissions
    /// before preconditions, so that failure proves write access and leaves no object behind.
    pub(crate) async fn probe(
        &self,
        endpoint: &Endpoint,
        bucket: &BucketName,
        permissions: &Permissions,
        credentials: &Credentials,
    ) -> Result<(), String> {
        let url = endpoint.url();
        let host = &endpoint.authority();
        let unreachable = |error: &dyn std::fmt::Display| format!("cannot reach {url}: {error}");
        let access_key_id = &*credentials.access_key_id;
        let secret = credentials.secret_access_key.as_bytes();
        let signer = Signer { access_key_id, secret, region: &endpoint.region, host, now: self.clock.wall().as_secs() };
        let client = self.s3_client(endpoint).map_err(|error| unreachable(&error))?;
        let bucket = bucket.as_str();
        let prefix = permissions.prefix.as_deref();
        let list = Request::bucket(Method::GET, bucket).query("list-type", "2").query("max-keys", "0").query("prefix", prefix);
        let write = Request::object(Method::PUT, bucket, &format!("{}{PROBED_KEY}", prefix.unwrap_or_default()))
            .header("if-match", "\"00000000000000000000000000000000\"");
        let mut requests = vec![(list, false)];
        if permissions.access >= Access::Write {
            requests.push((write, true));
        }
        for (request, is_write) in requests {
            let mut request = request.sign(&signer).map_err(|error| unreachable(&error))?;
            // A proxy may drop this header, so it is not signed.
            if is_write {
                request.headers_mut().append(CONTENT_LENGTH, 0.into());
            }
            let response = client.send(request).await.map_err(|error| match error {
                cairn_http::Error::TimedOut(deadline) => format!("{url} did not respond within {} s", deadline.as_secs()),
                error => unreachable(&error),
            })?;
            let ErrorResponse { status, code, .. } = ErrorResponse::read(response.status(), response.headers(), response.body());
            let is_expected = if is_write {
                matches!(status.as_u16(), 404 | 412) && matches!(&*code, "PreconditionFailed" | "NoSuchKey")
            } else {
                status.is_success()
            };
            if !is_expected {
                let is_suspended = matches!(&*code, "AllAccessDisabled" | "AccountProblem");
                let cause = if is_suspended { ", because a store administrator has suspended the tenant" } else { "" };
                return Err(format!("{url} returned {status} {code} for a request with the bucket's key{cause}"));
            }
        }
        Ok(())
    }

    /// Returns the tenant with this name.
    pub(crate) async fn tenant(&self, name: &str) -> GatewayResult<Option<Tenant>> {
        found(self.admin.call(endpoints::GetTenant(name.to_owned())).await)
    }

    /// Creates a tenant. Errors: [`GatewayError::Exists`], and [`GatewayError::InUse`] for the name of a deleted tenant.
    pub(crate) async fn create_tenant(&self, name: &str, uid: Option<&str>) -> GatewayResult<Tenant> {
        let new = NewTenant { name: name.to_owned(), uid: uid.map(str::to_owned), reuse_name: false };
        Ok(self.write(endpoints::CreateTenant(new)).await?)
    }

    /// Returns a bucket of a tenant.
    pub(crate) async fn bucket(&self, tenant: &str, name: &BucketName) -> GatewayResult<Option<BucketState>> {
        let found = found(self.admin.call(endpoints::GetBucket(name.to_string(), in_tenant(tenant))).await)?;
        let Some(found) = found else { return Ok(None) };
        if let Some(problem) = found.problem {
            return Err(GatewayError::Other(problem));
        }
        let versioning = match found.versioning {
            Versioning::Unversioned => None,
            Versioning::Enabled => Some(true),
            Versioning::Suspended => Some(false),
        };
        Ok(Some(BucketState {
            versioning,
            object_lock: found.object_lock,
            quota: found.quota,
            objects: found.usage.objects,
            bytes: found.usage.total_bytes,
            created: found.created,
            owner: found.owner,
            is_public: found.public,
            alias: found.alias,
            website_url: found.urls.website,
        }))
    }

    /// Creates a bucket. Errors: [`GatewayError::Exists`], [`GatewayError::TooMany`].
    pub(crate) async fn create_bucket(&self, tenant: &str, name: &BucketName) -> GatewayResult<()> {
        let new = NewBucket { name: name.to_string(), tenant: Some(tenant.to_owned()), account: None };
        self.change(endpoints::CreateBucket(new)).await
    }

    /// Enables or suspends versioning.
    pub(crate) async fn set_versioning(&self, tenant: &str, name: &BucketName, enabled: bool) -> GatewayResult<()> {
        self.change(endpoints::SetVersioning(name.to_string(), in_tenant(tenant), SetVersioning { enabled })).await
    }

    /// Enables Object Lock on a versioned bucket, unless its retention has changed since `found`.
    pub(crate) async fn set_lock(
        &self,
        tenant: &str,
        name: &BucketName,
        found: &BucketState,
        lock: api::ObjectLock,
    ) -> GatewayResult<()> {
        let revision = api::Revision::of_bucket(found.quota, found.object_lock);
        self.change_if(revision, endpoints::SetObjectLock(name.to_string(), in_tenant(tenant), lock)).await
    }

    /// Sets a bucket's quota.
    pub(crate) async fn set_quota(&self, tenant: &str, name: &BucketName, quota: Quota) -> GatewayResult<()> {
        self.change(endpoints::SetQuota(name.to_string(), in_tenant(tenant), quota)).await
    }

    /// Deletes an empty bucket. Errors: [`GatewayError::NotFound`], [`GatewayError::InUse`].
    pub(crate) async fn delete_bucket(&self, tenant: &str, name: &BucketName, created: &str) -> GatewayResult<()> {
        self.change(endpoints::DeleteBucket(name.to_string(), removal(tenant, created))).await
    }

    /// Moves a bucket with its contents to the trash. Errors: [`GatewayError::NotFound`], [`GatewayError::Retained`].
    pub(crate) async fn trash_bucket(&self, tenant: &str, name: &BucketName, created: &str) -> GatewayResult<()> {
        self.change(endpoints::TrashBucket(name.to_string(), removal(tenant, created), api::Empty {})).await
    }

    /// Returns a bucket's stored document.
    pub(crate) async fn configuration(&self, tenant: &str, name: &BucketName, field: Field) -> GatewayResult<Option<String>> {
        let name = name.to_string();
        let tenant = in_tenant(tenant);
        Ok(match field.kind().map(str::to_owned) {
            Some(kind) => self.admin.call(endpoints::GetBucketConfig(name, kind, tenant)).await?.document,
            None => prefixes_document(self.admin.call(endpoints::GetPublicPrefixes(name, tenant)).await?),
        })
    }

    /// The gateway's warnings about a stored document.
    pub(crate) async fn warnings(&self, tenant: &str, name: &BucketName, field: Field) -> GatewayResult<Vec<String>> {
        let Some(kind) = field.kind().map(str::to_owned) else { return Ok(Vec::new()) };
        Ok(self.admin.call(endpoints::GetBucketConfig(name.to_string(), kind, in_tenant(tenant))).await?.warnings)
    }

    /// Stores a document, and returns it as [`Self::configuration`] will. Errors: [`GatewayError::Invalid`].
    pub(crate) async fn set_configuration(
        &self,
        tenant: &str,
        name: &BucketName,
        field: Field,
        document: &str,
    ) -> GatewayResult<Option<String>> {
        let name = name.to_string();
        let tenant = in_tenant(tenant);
        if let Some(kind) = field.kind().map(str::to_owned) {
            let body = api::SetBucketConfig { document: document.to_owned() };
            return Ok(self.write(endpoints::SetBucketConfig(name, kind, tenant, body)).await?.document);
        }
        let prefixes = serde_json::from_str(document).map_err(|error| GatewayError::Invalid(error.to_string()))?;
        Ok(prefixes_document(self.write(endpoints::SetPublicPrefixes(name, tenant, api::PublicPrefixes { prefixes })).await?))
    }

    /// Replaces a document with a part of it, or deletes it, if [`Self::configuration`] would still return `stored`.
    pub(crate) async fn reduce_configuration(
        &self,
        tenant: &str,
        name: &BucketName,
        field: Field,
        stored: &str,
        rest: Option<String>,
    ) -> GatewayResult<()> {
        let name = name.to_string();
        let tenant = in_tenant(tenant);
        if let Some(kind) = field.kind() {
            let revision = api::Revision::of_document(Some(stored));
            let Some(document) = rest else {
                return self.change_if(revision, endpoints::DeleteBucketConfig(name, kind.to_owned(), tenant)).await;
            };
            // Unlike `lifecycle`, the kind `lifecycle-rules` keeps the minimum object size for transitions, which is not in the
            // document.
            let kind = if field == Field::Lifecycle { "lifecycle-rules" } else { kind };
            let request = endpoints::SetBucketConfig(name, kind.to_owned(), tenant, api::SetBucketConfig { document });
            return self.change_if(revision, request).await;
        }
        let parse = |text: &str| match serde_json::from_str(text) {
            Ok(prefixes) => Ok(api::PublicPrefixes { prefixes }),
            Err(error) => Err(GatewayError::Other(error.to_string())),
        };
        let revision = api::Setting::revision(&parse(stored)?);
        match rest {
            Some(rest) => self.change_if(revision, endpoints::SetPublicPrefixes(name, tenant, parse(&rest)?)).await,
            None => self.change_if(revision, endpoints::DeletePublicPrefixes(name, tenant)).await,
        }
    }

    /// Whether a tenant's KMS key is enabled. `None` if the key or the tenant does not exist.
    pub(crate) async fn is_kms_key_enabled(&self, tenant: &str, name: &str) -> GatewayResult<Option<bool>> {
        let keys = found(self.admin.list(endpoints::ListKmsKeys(api::BucketFilter::of(Some(tenant.to_owned())))).await)?;
        Ok(keys.into_iter().flatten().find(|key| key.name == name).map(|key| key.enabled))
    }

    /// Returns the blocks that affect the public prefixes of a bucket, or of a future one in a tenant or the service.
    pub(crate) async fn blocks(&self, tenant: Option<&str>, name: Option<&BucketName>) -> GatewayResult<Vec<Block>> {
        let level = api::BlockLevel { tenant: tenant.map(str::to_owned), bucket: name.map(ToString::to_string) };
        let found = self.admin.call(endpoints::GetPublicAccessBlock(level)).await?;
        let levels =
            [(BlockLevel::Service, Some(found.service)), (BlockLevel::Tenant, found.tenant), (BlockLevel::Bucket, found.bucket)];
        let blocks = levels.into_iter().filter_map(|(level, block)| {
            let block = block.filter(|block| block.block_public_policy || block.restrict_public_buckets)?;
            Some(Block { level, restricts_existing: block.restrict_public_buckets })
        });
        Ok(blocks.collect())
    }

    /// Ends all anonymous access to a bucket.
    pub(crate) async fn make_private(&self, tenant: &str, name: &BucketName, created: &str) -> GatewayResult<()> {
        found(self.write(endpoints::MakeBucketPrivate(name.to_string(), removal(tenant, created), api::Empty {})).await).map(drop)
    }

    /// Lists the tenant's roles whose description starts with `description`, with their ARNs.
    pub(crate) async fn roles(&self, tenant: &str, description: &str) -> GatewayResult<Vec<(Role, String)>> {
        let tenant = Some(tenant.to_owned());
        let description = Some(description.to_owned());
        let filter = api::RoleFilter { tenant, description, ..Default::default() };
        let roles = found(self.admin.list(endpoints::ListRoles(filter)).await)?;
        Ok(roles
            .unwrap_or_default()
            .into_iter()
            .map(role)
            .filter(|(role, _)| role.managed_by != KeyIssuer::Administrator)
            .collect())
    }

    /// Creates a role and returns its ARN. Errors: [`GatewayError::Exists`], [`GatewayError::Invalid`].
    pub(crate) async fn create_role(&self, tenant: &str, role: &Role) -> GatewayResult<String> {
        let (grant, scope) = role.grant.as_ref().map(|(bucket, permissions)| grant_and_scope(bucket, permissions)).unzip();
        let new = api::NewRole {
            name: role.name.clone(),
            tenant: Some(tenant.to_owned()),
            account: Some(DEFAULT_ACCOUNT.to_owned()),
            description: Some(role.managed_by.description()),
            managed_by: self.managed_by(role.managed_by.clone()).await?,
            issuer: Some(role.issuer.clone()),
            subjects: role.subjects.clone(),
            claims: role.account_uid.iter().map(|uid| (ACCOUNT_UID_CLAIM.to_owned(), uid.clone())).collect(),
            grants: grant.into_iter().collect(),
            scope: scope.unwrap_or_default(),
        };
        Ok(self.write(endpoints::CreateRole(new)).await?.arn)
    }

    /// Deletes a role, which ends its sessions. Succeeds if the role does not exist.
    pub(crate) async fn delete_role(&self, tenant: &str, name: &str) -> GatewayResult<()> {
        found(self.write(endpoints::DeleteRole(name.to_owned(), in_tenant(tenant))).await).map(drop)
    }

    /// Lists the tenant's keys that a program has issued, and whose description starts with `description`.
    pub(crate) async fn keys(&self, tenant: &str, description: &str) -> GatewayResult<Vec<Key>> {
        let tenant = Some(tenant.to_owned());
        let description = Some(description.to_owned());
        let filter = api::KeyFilter { tenant, account: Some(DEFAULT_ACCOUNT.to_owned()), description, ..Default::default() };
        let keys = found(self.admin.list(endpoints::ListKeys(filter)).await)?;
        let now = self.now();
        Ok(keys
            .unwrap_or_default()
            .into_iter()
            .map(|found| key(found, &now))
            .filter(|key| key.issuer != KeyIssuer::Administrator)
            .collect())
    }

    /// The issuer for a request. Before store format 6 only the description names it, because a gateway of the previous release
    /// rejects the field (U3).
    async fn managed_by(&self, issuer: KeyIssuer) -> GatewayResult<Option<api::ManagedBy>> {
        let status = self.admin.call(endpoints::GetUpgrade()).await?;
        Ok(status.databases.iter().any(|database| database.format >= StoreFormat::V6.0).then(|| issuer.into()))
    }

    pub(super) async fn new_key(
        &self,
        tenant: &str,
        bucket: &BucketName,
        permissions: &Permissions,
        issuer: KeyIssuer,
    ) -> GatewayResult<NewKey> {
        let (grant, scope) = grant_and_scope(bucket.as_str(), permissions);
        Ok(NewKey {
            grants: vec![grant],
            scope,
            tenant: Some(tenant.to_owned()),
            // `Gateway::keys` lists this account, so use it even if another account owns the bucket.
            account: Some(DEFAULT_ACCOUNT.to_owned()),
            description: Some(issuer.description()),
            managed_by: self.managed_by(issuer).await?,
            ..NewKey::default()
        })
    }

    /// Creates a key for one bucket.
    pub(crate) async fn create_key(
        &self,
        tenant: &str,
        bucket: &BucketName,
        permissions: &Permissions,
        issuer: KeyIssuer,
    ) -> GatewayResult<Credentials> {
        let new = self.new_key(tenant, bucket, permissions, issuer).await?;
        let made = self.write(endpoints::CreateKey(new)).await?;
        let secret = made
            .secret_access_key
            .ok_or_else(|| GatewayError::Other("the gateway returned a new key without its secret".to_owned()))?;
        Ok(Credentials { access_key_id: made.key.access_key_id, secret_access_key: secret.0 })
    }

    /// Like [`Self::create_key`], with given credentials. Errors: [`GatewayError::Exists`].
    pub(crate) async fn import_key(
        &self,
        tenant: &str,
        bucket: &BucketName,
        permissions: &Permissions,
        issuer: KeyIssuer,
        credentials: &Credentials,
    ) -> GatewayResult<()> {
        let credentials = Some(credentials.into());
        self.change(endpoints::CreateKey(NewKey { credentials, ..self.new_key(tenant, bucket, permissions, issuer).await? }))
            .await
    }

    /// Sets a key to expire after a delay. Errors: [`GatewayError::NotFound`].
    pub(crate) async fn expire_key(&self, access_key_id: &str, after: Duration) -> GatewayResult<()> {
        let body = ExpireKey { seconds: after.as_secs() };
        self.change(endpoints::ExpireKey(access_key_id.to_owned(), api::KeyOwner::default(), body)).await
    }

    /// Revokes a key. Succeeds if the key does not exist.
    pub(crate) async fn revoke_key(&self, access_key_id: &str) -> GatewayResult<()> {
        found(self.write(endpoints::RevokeKey(access_key_id.to_owned(), api::KeyOwner::default())).await).map(drop)
    }
}

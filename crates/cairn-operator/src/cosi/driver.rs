//! COSI's five calls, and the checks that keep a bucket with the namespace that owns it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Random;
use cairn_types::BucketName;
use kube::ResourceExt as _;
use prost::Message;

use super::grpc::{Code, Status};
use super::keys::{GRANT_TIMEOUT, Grant};
use super::resources::{self, Resources, first_claim_uid};
use super::{Settings, parameters, wire};
use crate::gateway::{Credentials, Gateway, GatewayError};
use crate::provision::{Tenants, provide_bucket, remove_bucket};

/// The state that all calls share.
pub struct Driver {
    pub settings: Settings,
    pub gateway: Gateway,
    pub tenants: Tenants,
    pub resources: Resources,
    pub random: Arc<dyn Random>,
}

/// A bucket's ID, `NAMESPACE/NAME`. It is a stored format, which records the owner in the Bucket's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketId {
    pub owner: String,
    pub name: BucketName,
}

impl fmt::Display for BucketId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.owner, self.name)
    }
}

impl FromStr for BucketId {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self, Status> {
        let parts = text.split_once('/').filter(|(owner, _)| is_namespace_name(owner));
        let id = parts.and_then(|(owner, name)| Some(Self { owner: owner.to_owned(), name: name.parse().ok()? }));
        id.ok_or_else(|| {
            Code::InvalidArgument.because(format!(
                "{text:?} is not a bucket ID of Cairn, which is NAMESPACE/NAME. To move a bucket of SeaweedFS's driver to Cairn, \
                 see docs/how-to/cozystack.md"
            ))
        })
    }
}

/// Whether the text is safe as a namespace in a URL. The API server applies the remaining rules.
fn is_namespace_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Decodes a request, runs the call and encodes its response.
async fn unary<Request: Message + Default, Response: Message, Calling: Future<Output = Result<Response, Status>>>(
    message: Bytes,
    call: impl FnOnce(Request) -> Calling,
) -> Result<Vec<u8>, Status> {
    let request = Request::decode(message).map_err(|error| Code::InvalidArgument.because(error.to_string()))?;
    Ok(call(request).await?.encode_to_vec())
}

impl Driver {
    /// Runs the call with this gRPC path.
    pub async fn call(&self, path: String, message: Bytes) -> Result<Vec<u8>, Status> {
        let (method, outcome) = match path.strip_prefix("/cosi.v1alpha1.").unwrap_or_default() {
            "Identity/DriverGetInfo" => {
                ("DriverGetInfo", Ok(wire::InfoResponse { name: self.settings.name.clone() }.encode_to_vec()))
            }
            "Provisioner/DriverCreateBucket" => ("DriverCreateBucket", unary(message, |request| self.create(request)).await),
            "Provisioner/DriverDeleteBucket" => ("DriverDeleteBucket", unary(message, |request| self.delete(request)).await),
            "Provisioner/DriverGrantBucketAccess" => {
                ("DriverGrantBucketAccess", unary(message, |request| self.grant_in_time(request)).await)
            }
            "Provisioner/DriverRevokeBucketAccess" => {
                ("DriverRevokeBucketAccess", unary(message, |request| self.revoke(request)).await)
            }
            _ => {
                ("unknown", Err(Code::Unimplemented.because(format!("unknown method {path}; this driver serves COSI v1alpha1"))))
            }
        };
        self.settings.metrics.record(method, outcome.as_ref().err().map(|status| status.code));
        outcome.inspect_err(|status| tracing::warn!(method, code = ?status.code, error = status.message, "a COSI call failed"))
    }

    async fn create(&self, request: wire::CreateRequest) -> Result<wire::CreateResponse, Status> {
        let name = request.name.parse::<BucketName>().map_err(|error| Code::InvalidArgument.because(error.to_string()))?;
        let lock = parameters::bucket(&request.parameters, &self.settings.disks)?;
        let id = BucketId { owner: self.first_owner(&name).await?, name };
        let namespace = self.resources.namespace(&id.owner).await?.ok_or_else(|| {
            Code::FailedPrecondition.because(format!("the namespace {} of the Bucket's claim does not exist", id.owner))
        })?;
        let tenant = self.tenants.provide(&self.gateway, &namespace).await?.name;
        let found = provide_bucket(&self.gateway, &tenant, &id.name).await?;
        if lock != found.object_lock {
            // The bucket is new, or an earlier call stopped before this step.
            let is_unfinished = found.object_lock.is_none() && found.objects == 0 && found.bytes == 0;
            if is_unfinished && let Some(lock) = lock {
                self.gateway.set_versioning(&tenant, &id.name, true).await?;
                self.gateway.set_lock(&tenant, &id.name, &found, lock).await?;
            } else {
                return Err(Code::AlreadyExists.because(format!("the bucket {id} exists with other Object Lock settings")));
            }
        }
        tracing::info!(bucket = %id, tenant, "provisioned a bucket");
        let s3 = wire::S3 { region: self.settings.endpoint.region.clone(), signature_version: wire::S3V4 };
        Ok(wire::CreateResponse { bucket_id: id.to_string(), bucket_info: Some(wire::Protocol { s3: Some(s3) }) })
    }

    /// Returns the namespace that owns a Bucket. If the Bucket has no ID yet, that is the namespace of its claim.
    async fn first_owner(&self, name: &BucketName) -> Result<String, Status> {
        let bucket = self.bucket_resource(name).await?;
        if !bucket.id.is_empty() {
            return Ok(bucket.id.parse::<BucketId>()?.owner);
        }
        if first_claim_uid(name.as_str()).is_some_and(|uid| uid != bucket.claim_uid) {
            return Err(Code::PermissionDenied.because(format!(
                "another claim took over the Bucket {name} before it was created. Restore its spec.bucketClaim"
            )));
        }
        if !is_namespace_name(&bucket.claim_namespace) {
            return Err(Code::FailedPrecondition.because(format!("the Bucket {name} needs a namespace in spec.bucketClaim")));
        }
        Ok(bucket.claim_namespace)
    }

    async fn bucket_resource(&self, name: &BucketName) -> Result<resources::Bucket, Status> {
        self.resources.bucket(name.as_str()).await?.ok_or_else(|| {
            Code::FailedPrecondition
                .because(format!("there is no Bucket {name} in objectstorage.k8s.io. A Bucket must have its S3 bucket's name"))
        })
    }

    /// Returns the tenant that is bound to a namespace, if both exist.
    pub async fn tenant_of(&self, namespace: &str) -> Result<Option<String>, Status> {
        let Some(found) = self.resources.namespace(namespace).await? else { return Ok(None) };
        Ok(self.tenants.find(&self.gateway, namespace, &found.uid().unwrap_or_default()).await?)
    }

    /// Returns the tenant of the bucket's owner. A recreated namespace is not that owner, unless it has adopted the tenant.
    async fn tenant(&self, id: &BucketId) -> Result<String, Status> {
        self.tenant_of(&id.owner).await?.ok_or_else(|| {
            Code::PermissionDenied.because(format!(
                "the namespace that owns the bucket {id} no longer exists. A new one can take over with `cairn admin tenant \
                 adopt TENANT --uid UID`"
            ))
        })
    }

    async fn delete(&self, request: wire::DeleteRequest) -> Result<(), Status> {
        let id: BucketId = request.bucket_id.parse()?;
        let tenant = self.tenant(&id).await?;
        let Some(found) = self.gateway.bucket(&tenant, &id.name).await? else { return Ok(()) };
        if self.bucket_resource(&id.name).await?.claim_namespace != id.owner {
            return Err(Code::PermissionDenied.because(format!(
                "the Bucket {} is bound to a claim outside the namespace that owns it. The data is kept. Remove the Bucket's finalizers, and create it again with existingBucketID",
                id.name
            )));
        }
        // COSI deletes a Bucket when any claim that names it is deleted, so another claim may still use the bucket.
        if let Some(claim) = self.resources.live_claim(&id.owner, id.name.as_str()).await? {
            return Err(Code::FailedPrecondition.because(format!(
                "the BucketClaim {claim} still uses the bucket {id}. Delete that claim too, or remove the Bucket's finalizers to keep the data"
            )));
        }
        match remove_bucket(&self.gateway, &tenant, &id.name, &found).await {
            Err(GatewayError::Retained(message) | GatewayError::InUse(message)) => Err(Code::FailedPrecondition
                .because(format!("{message} Set the Bucket's spec.deletionPolicy to Retain to keep the bucket without it"))),
            outcome => Ok(outcome.inspect(|()| tracing::info!(bucket = %id, tenant, "deleted a bucket"))?),
        }
    }

    async fn grant_in_time(&self, request: wire::GrantRequest) -> Result<wire::GrantResponse, Status> {
        let timed_out = |_| Code::Unavailable.because(format!("the grant timed out after {} s", GRANT_TIMEOUT.as_secs()));
        tokio::time::timeout(GRANT_TIMEOUT, Box::pin(self.grant(request))).await.map_err(timed_out)?
    }

    /// Never fails with [`Code::AlreadyExists`], on which the sidecar of v0.2.2 dereferences a nil response.
    async fn grant(&self, request: wire::GrantRequest) -> Result<wire::GrantResponse, Status> {
        let id: BucketId = request.bucket_id.parse()?;
        // Reject only IAM instead of requiring `Key`, because the sidecar sends "unknown" for the `KEY` of Cozystack's classes.
        if request.authentication_type == wire::IAM {
            return Err(Code::InvalidArgument.because("authenticationType IAM is not supported; use a class with Key"));
        }
        let policy = parameters::access(&request.parameters)?;
        let live = || self.resources.live_accounts(Some(&id.owner));
        let denied = || {
            Code::PermissionDenied
                .because(format!("the bucket {} belongs to another namespace, or the BucketAccess is being deleted", id.name))
        };
        if !live().await?.contains(&request.name) {
            return Err(denied());
        }
        let tenant = self.tenant(&id).await?;
        // Check that a Bucket resource has the bucket's name, because the sidecar gives clients the resource's name as the name
        // of the bucket.
        let permissions = policy.permissions(&self.bucket_resource(&id.name).await?.parameters, &self.settings.name);
        if self.gateway.bucket(&tenant, &id.name).await?.is_none() {
            return Err(Code::NotFound.because(format!("the tenant {tenant} has no bucket {}", id.name)));
        }
        let grant = Grant { is_public: permissions.is_none(), ..Grant::new(tenant, &id, &request.name) };
        let credentials = if let Some(permissions) = &permissions {
            self.provide_key(&grant, &id.name, permissions).await?
        } else {
            self.publish(&grant, &id.name).await?;
            Credentials { access_key_id: String::new(), secret_access_key: String::new() }
        };
        // Check again. If the BucketAccess was deleted meanwhile, its cleanup may have run before the key existed.
        if !live().await?.contains(&request.name) {
            self.withdraw(&grant).await?;
            return Err(denied());
        }
        // The sidecar never updates a Secret, so it must not get a key or an endpoint that does not work.
        let endpoint = &self.settings.endpoint;
        if let Some(permissions) = &permissions {
            let probed = self.gateway.probe(endpoint, &id.name, permissions, &credentials).await;
            probed.map_err(|message| Code::Unavailable.because(message))?;
        }
        tracing::info!(bucket = %id, account = request.name, access = ?policy, "granted an access");
        let secrets = [
            ("endpoint", endpoint.url()),
            ("region", endpoint.region.clone()),
            ("accessKeyID", credentials.access_key_id),
            ("accessSecretKey", credentials.secret_access_key),
        ];
        let details = wire::CredentialDetails { secrets: secrets.map(|(name, value)| (name.to_owned(), value)).into() };
        Ok(wire::GrantResponse { account_id: request.name, credentials: [("s3".to_owned(), details)].into() })
    }

    async fn revoke(&self, request: wire::RevokeRequest) -> Result<(), Status> {
        // An empty ID means that the sidecar recorded no grant. If a key exists anyway, the watch of BucketAccesses revokes it.
        if request.account_id.is_empty() {
            return Ok(());
        }
        // The sidecar also sends the BucketAccesses of other drivers. A foreign bucket ID must fail here, because success would
        // release the BucketAccess before its own driver has seen it.
        let id: BucketId = request.bucket_id.parse()?;
        let tenant = self.tenant(&id).await?;
        let account = &request.account_id;
        let key = Grant::new(tenant.clone(), &id, account);
        let public = Grant { is_public: true, ..key.clone() };
        if self.public_grants().await?.contains(&public) {
            return self.withdraw(&public).await;
        }
        self.withdraw(&key).await?;
        self.withdraw(&Grant::imported(tenant, account, account)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_id_is_a_namespace_and_a_name() {
        let id: BucketId = "shop/photos".parse().unwrap();
        assert_eq!((id.owner.as_str(), id.name.as_str(), id.to_string().as_str()), ("shop", "photos", "shop/photos"));
        for other in ["", "bucket-1", "/photos", "shop/", "shop/a/b", "../photos", "shop?a/photos"] {
            assert_eq!(other.parse::<BucketId>().unwrap_err().code, Code::InvalidArgument, "{other}");
        }
    }
}

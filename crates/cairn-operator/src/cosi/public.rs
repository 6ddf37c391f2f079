//! The access policy `public-read`: a bucket is public while it has such a BucketAccess (ADR 129).
//!
//! A grant creates its Secret before it publishes the bucket. A withdrawal reads the Secrets again after each change, so it never
//! undoes a concurrent grant for good.

use cairn_types::records::KeyIssuer;
use cairn_types::{BucketName, ends_with_uid};

use super::driver::{BucketId, Driver};
use super::grpc::Status;
use super::keys::Grant;
use crate::gateway::GatewayError;

/// The ID of the grant's bucket. An imported key has none.
fn bucket_of(grant: &Grant) -> Option<BucketId> {
    if let KeyIssuer::Cosi { bucket, .. } = &grant.issuer { bucket.parse().ok() } else { None }
}

impl Driver {
    /// Lets anyone download the bucket's objects.
    pub async fn publish(&self, grant: &Grant, bucket: &BucketName) -> Result<(), Status> {
        self.record(grant).await?;
        // A name that an administrator has chosen could be another tenant's too, so such a bucket has only its alias.
        if ends_with_uid(bucket.as_str()) {
            self.gateway.add_public_name(&grant.tenant, bucket).await?;
        }
        Ok(self.gateway.set_public(&grant.tenant, bucket, true).await?)
    }

    /// Undoes [`Self::publish`], unless the bucket has another public access. The bucket keeps its public name, so that the URLs
    /// never lead to another bucket (A3).
    pub async fn unpublish(&self, grant: &Grant) -> Result<(), Status> {
        let Some(id) = bucket_of(grant) else { return Ok(()) };
        let mut applied = None;
        loop {
            let is_public = self.has_other_public_access(grant, &id).await?;
            if applied == Some(is_public) {
                return Ok(());
            }
            match self.gateway.set_public(&grant.tenant, &id.name, is_public).await {
                Err(GatewayError::NotFound(_)) => return Ok(()),
                // Block Public Access refuses the other access, whose own grant reports that.
                Err(GatewayError::Invalid(_)) if is_public => return Ok(()),
                outcome => outcome?,
            }
            applied = Some(is_public);
        }
    }

    async fn has_other_public_access(&self, grant: &Grant, id: &BucketId) -> Result<bool, Status> {
        let grants = self.public_grants().await?;
        let live = self.resources.live_accounts(Some(&id.owner)).await?;
        let mut others = grants.iter().filter(|other| other.account != grant.account && live.contains(&other.account));
        Ok(others.any(|other| other.tenant == grant.tenant && bucket_of(other).as_ref() == Some(id)))
    }
}

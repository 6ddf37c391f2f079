//! Authorizes the precondition of a write or delete, and adds what the commit must check for the access decision to hold.

use cairn_policy::{Decision, Object};
use cairn_store::api::{Bucket, GetObject, WriteCondition};
use cairn_types::{ETag, ObjectKey};

use super::authorize::is_missing;
use super::context::Values;
use super::{Operation, S3Call};
use crate::auth::authorizer::{self, AccessRequest, Action};
use crate::error::S3Result;
use crate::http::condition::write_condition;

impl S3Call<'_> {
    /// Returns the precondition for the commit of a new version. Every operation that creates a version must use it.
    ///
    /// A key that cannot delete must not destroy data by an overwrite (A5). The commit evaluates that, because the cached bucket
    /// may still show versioning as enabled after it was suspended (R3).
    pub(super) async fn write_precondition(&self, bucket: &Bucket) -> S3Result<WriteCondition> {
        // A form has no fields for preconditions.
        let headers = if self.authorization.operation == Operation::PostObject { &self.parts.headers } else { self.headers };
        let condition = self.authorize_precondition(bucket, self.key()?, write_condition(headers)?).await?;
        let is_no_delete = self.access_key().is_some_and(|key| key.scope.no_delete);
        Ok(if is_no_delete { condition.and(WriteCondition::NoOverwrite) } else { condition })
    }

    /// As on AWS, a precondition that compares ETags needs `s3:GetObject`, because its result reveals the current version's ETag.
    ///
    /// If that permission depends on the version's ACL or tags, the returned condition holds only for the ETag of the version
    /// that was authorized. The client thus learns nothing about a version that replaces it before the commit.
    pub(super) async fn authorize_precondition(
        &self,
        bucket: &Bucket,
        key: &ObjectKey,
        condition: WriteCondition,
    ) -> S3Result<WriteCondition> {
        if !compares_etags(&condition) {
            return Ok(condition);
        }
        // ETags are compared with the current version, even if a delete names another.
        let values = Some(&Values::default());
        let read = self.access_request(Action::GetObject, Some(bucket), Some(key.as_str()));
        let read = AccessRequest { object: Object::Unknown, ..read };
        match self.decide(&read, values) {
            Decision::Allow(_) => return Ok(condition),
            Decision::Deny(reason) => return Err(self.denial(&read, values, reason)),
            Decision::NeedsObject => {}
        }
        let request = GetObject { bucket: bucket.id, key: key.clone(), version_id: None, part_number: None };
        let head = match self.store().head_object(request).await {
            Err(error) if is_missing(&error) => None,
            found => Some(found?),
        };
        self.check(&AccessRequest { object: head.as_ref().map_or(Object::Missing, authorizer::found), ..read }, values)?;
        Ok(restrict_to(condition, head.map(|head| head.etag)))
    }
}

fn compares_etags(condition: &WriteCondition) -> bool {
    match condition {
        WriteCondition::Present | WriteCondition::Matches(_) | WriteCondition::DiffersFrom(_) => true,
        WriteCondition::All(conditions) => conditions.iter().any(compares_etags),
        _ => false,
    }
}

/// Makes every comparison of ETags fail unless the current version still has the ETag `current`, or is still missing.
fn restrict_to(condition: WriteCondition, current: Option<ETag>) -> WriteCondition {
    match condition {
        WriteCondition::Matches(etags) => {
            WriteCondition::Matches(current.filter(|own| etags.contains(own)).into_iter().collect())
        }
        WriteCondition::DiffersFrom(_) => match current {
            Some(own) => WriteCondition::Matches(vec![own]).and(condition),
            None => WriteCondition::Absent,
        },
        WriteCondition::All(all) => WriteCondition::All(all.into_iter().map(|one| restrict_to(one, current)).collect()),
        other => other,
    }
}

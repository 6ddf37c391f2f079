//! Explains why a bucket cannot be deleted.

use cairn_catalog::UPLOADS_ABORTED_MAX;
use cairn_types::BucketId;

use super::{ListScope, ListUploads, ObjectStore};

/// Returns the cause and the next step if the bucket has more open uploads than a deletion of the bucket aborts. The client needs
/// this explanation, because no listing of objects shows those uploads.
pub async fn too_many_uploads(store: &dyn ObjectStore, bucket: BucketId) -> Option<String> {
    let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: UPLOADS_ABORTED_MAX as u32 };
    let page = store.list_uploads(ListUploads { scope, after: None }).await.ok()?;
    if !page.is_truncated {
        return None;
    }
    Some(format!(
        "It has more than {UPLOADS_ABORTED_MAX} incomplete multipart uploads. Abort them with AbortMultipartUpload or the \
         lifecycle action AbortIncompleteMultipartUpload, and delete any objects and versions."
    ))
}

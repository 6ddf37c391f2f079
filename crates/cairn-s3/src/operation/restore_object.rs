//! RestoreObject. Every object is readable at once, so an object in an archive class is always already restored.

use cairn_store::api::Bucket;
use http::StatusCode;

use super::{S3Call, tagging};
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::reader;

/// The `x-amz-restore` header of an object in an archive class. Clients wait for it before they download.
pub(super) const RESTORED: &str = "ongoing-request=\"false\", expiry-date=\"Fri, 01 Jan 2100 00:00:00 GMT\"";

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let head = call.head_version(bucket).await?.map_err(tagging::version_error)?;
    if !document.is_empty() {
        let request = reader::parse(&document, "RestoreRequest")?;
        if request.child("SelectParameters").or(request.child("OutputLocation")).is_some() {
            return Err(S3Error::not_implemented("A restore with a query", &feature::SELECT));
        }
        let is_positive_integer = |text: &str| text.trim().parse::<u32>().is_ok_and(|number| number > 0);
        if request.child_text("Days").is_some_and(|days| !is_positive_integer(days)) {
            return Err(reader::malformed());
        }
    }
    if !head.storage_class.is_archive() {
        return Err(S3Error::new(&code::INVALID_OBJECT_STATE).field("StorageClass", head.storage_class.name()));
    }
    Ok(response::empty(StatusCode::OK))
}

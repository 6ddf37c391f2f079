//! `UploadPart`.

use cairn_store::api::{Bucket, UploadName, UploadPart};
use cairn_types::{ChecksumAlgorithm, ChecksumType};
use http::StatusCode;
use http::header::HeaderName;

use super::encryption::{self, Encryption};
use super::put_object::DEFAULT_CHECKSUM;
use super::{S3Call, body_or_store_error};
use crate::checksum::headers::{self, DeclaredDigests};
use crate::checksum::to_text;
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let part_number = call.part_number()?;
    let upload_name = UploadName { bucket: bucket.id, key: call.key()?.clone(), upload_id: call.upload_id()? };
    let declared = DeclaredDigests::parse(call.headers)?;
    let upload = call.store().upload(upload_name.clone()).await?;
    let wanted = upload.attributes.checksum.map(|(algorithm, _)| algorithm);
    if let (Some(expected), Some(actual)) = (wanted, declared.algorithm())
        && expected != actual
    {
        return Err(mismatch(expected, &actual.name().to_ascii_lowercase()));
    }
    if let Some((algorithm, ChecksumType::Composite)) = upload.attributes.checksum
        && declared.algorithm().is_none()
    {
        return Err(mismatch(algorithm, "null"));
    }
    let encryption = Encryption::of_part(call, &upload)?;
    let key = encryption.part_key(call, &upload).await?;
    let shared = call.shared;
    let author = call.author();
    // An upload created without an algorithm stores AWS's default checksum, whatever checksum the part is sent with.
    let stored_algorithm = wanted.unwrap_or(DEFAULT_CHECKSUM);
    let mut body = call.object_body(declared, Some(stored_algorithm))?.storing_checksum(stored_algorithm);
    let outcome =
        encryption::put_part(author, &*shared.store, key, UploadPart { upload: upload_name, part_number }, &mut body).await;
    let part = outcome.map_err(|error| body_or_store_error(&mut body, error))?;
    let mut response = response::empty(StatusCode::OK);
    response::set_etag(response.headers_mut(), part.etag);
    if let Some(checksum) = &body.declared_checksum().or(part.checksum) {
        let name = HeaderName::from_static(headers::header_name(checksum.algorithm()));
        response::set(response.headers_mut(), name, to_text(checksum));
    }
    encryption.set_headers(response.headers_mut());
    Ok(response)
}

fn mismatch(expected: ChecksumAlgorithm, actual: &str) -> S3Error {
    let expected = expected.name().to_ascii_lowercase();
    S3Error::invalid_request(format!(
        "Checksum Type mismatch occurred, expected checksum Type: {expected}, actual checksum Type: {actual}"
    ))
}

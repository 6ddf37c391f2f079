//! `CreateMultipartUpload`.

use cairn_store::api::{Bucket, CreateUpload, UploadAttributes};
use http::HeaderValue;

use super::encryption::Encryption;
use super::unsupported::storage_class;
use super::{S3Call, acl, object_lock, tagging, upload_access};
use crate::checksum::{headers, multipart};
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};
use crate::xml::writer::XmlWriter;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let Some(initiator) = call.key_in(bucket).map(|key| key.account) else {
        return Err(S3Error::with_message(
            &code::ACCESS_DENIED,
            "Anonymous users cannot initiate multipart uploads. Please authenticate.",
        ));
    };
    let checksum = match headers::requested(call.headers)? {
        None => None,
        Some((algorithm, kind)) => {
            let kind = kind.unwrap_or_else(|| multipart::default_kind(algorithm));
            if !multipart::is_supported(algorithm, kind) {
                return Err(S3Error::invalid_request(format!(
                    "The {} checksum type cannot be used with the {} checksum algorithm.",
                    kind.name(),
                    algorithm.name().to_ascii_lowercase()
                )));
            }
            Some((algorithm, kind))
        }
    };
    let key = call.key()?.clone();
    let mut attributes = UploadAttributes {
        metadata: upload_access::keep_headers(call, bucket, acl::new_metadata(call, bucket).await?),
        tags: tagging::parse_for_write(call, bucket)?,
        checksum,
        lock: object_lock::parse_for_write(call, bucket)?,
        storage_class: storage_class(call.headers),
    };
    let encryption = Encryption::of_write(call, bucket).await?;
    encryption.new_key(call.store(), &mut attributes.metadata).await?;
    let upload_id = call
        .store()
        .create_upload(call.author(), CreateUpload { bucket: bucket.id, key: key.clone(), initiator, attributes })
        .await?;
    let mut writer = XmlWriter::new(256 + key.as_bytes().len());
    writer.open_root("InitiateMultipartUploadResult");
    writer.text("Bucket", bucket.name.as_str());
    writer.text("Key", key.as_str());
    writer.value("UploadId", upload_id);
    writer.close("InitiateMultipartUploadResult");
    let mut response = response::xml(writer);
    super::lifecycle::set_abort(response.headers_mut(), bucket, &key, call.shared.clock.wall_time().0);
    if let Some((algorithm, kind)) = checksum {
        response.headers_mut().insert("x-amz-checksum-algorithm", HeaderValue::from_static(algorithm.name()));
        response.headers_mut().insert("x-amz-checksum-type", HeaderValue::from_static(kind.name()));
    }
    encryption.set_headers(response.headers_mut());
    Ok(response)
}

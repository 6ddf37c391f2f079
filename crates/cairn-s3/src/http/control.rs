//! Parses the paths of the S3 Control API, which shares the S3 endpoint, and writes its errors (ADR 37).

use http::HeaderValue;

use super::request_id::RequestId;
use super::response::{self, S3Response};
use super::target::Target;
use crate::error::{S3Error, S3Result};
use crate::feature;
use crate::text::percent;
use crate::xml::writer::XmlWriter;

/// The header that every S3 Control request has, and no S3 request.
pub(crate) const ACCOUNT_HEADER: &str = "x-amz-account-id";
pub(super) const PATH_PREFIX: &str = "/v20180820/";

/// Returns the bucket in `/v20180820/tags/ARN`.
pub(super) fn target(raw_path: &str) -> S3Result<Target> {
    let Some(arn) = raw_path.strip_prefix(PATH_PREFIX).and_then(|rest| rest.strip_prefix("tags/")) else {
        return Err(S3Error::not_implemented("This S3 Control operation", &feature::OTHER_CONTROL));
    };
    let arn = percent::decode_path(arn).unwrap_or_default();
    match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "s3", "", "", bucket] if !bucket.is_empty() && !bucket.contains('/') => {
            Ok(Target { bucket: Some(bucket.to_owned()), key: None })
        }
        _ => Err(S3Error::invalid_request("The resource must be the ARN of a bucket: arn:aws:s3:::BUCKET.")),
    }
}

/// Converts an error to a response. Unlike S3, S3 Control wraps the `Error` element.
pub(super) fn error_response(error: &S3Error, request_id: &RequestId, host_id: &HeaderValue) -> S3Response {
    let mut writer = XmlWriter::new(512);
    writer.open("ErrorResponse");
    writer.open("Error");
    writer.text("Code", error.code().name);
    writer.excerpt("Message", error.message());
    writer.close("Error");
    writer.text("RequestId", request_id.as_str());
    writer.bytes("HostId", host_id.as_bytes());
    writer.close("ErrorResponse");
    let mut response = response::xml(writer);
    *response.status_mut() = error.code().status;
    response
}

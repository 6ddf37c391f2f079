//! `GetBucketLocation`. AWS returns an empty constraint for `us-east-1`, and clients rely on that.

use super::S3Call;
use crate::error::S3Result;
use crate::http::response::{self, S3Response};
use crate::xml::writer::XmlWriter;

#[allow(clippy::unnecessary_wraps, reason = "all handlers return a result")]
pub(super) fn run(call: &S3Call<'_>) -> S3Result<S3Response> {
    let mut writer = XmlWriter::new(160);
    writer.open_root("LocationConstraint");
    if call.shared.config.region != "us-east-1" {
        writer.content(&call.shared.config.region);
    }
    writer.close("LocationConstraint");
    Ok(response::xml(writer))
}

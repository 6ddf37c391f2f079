//! `GetBucketVersioning` and `PutBucketVersioning`.

use cairn_store::api::{Bucket, Versioning};
use http::StatusCode;

use super::S3Call;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::writer::XmlWriter;
use crate::xml::{documents, reader};

pub(super) fn get(bucket: &Bucket) -> S3Response {
    let mut writer = XmlWriter::new(160);
    writer.open_root("VersioningConfiguration");
    match bucket.versioning {
        Versioning::Unversioned => {}
        Versioning::Enabled => writer.text("Status", "Enabled"),
        Versioning::Suspended => writer.text("Status", "Suspended"),
    }
    writer.close("VersioningConfiguration");
    response::xml(writer)
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let versioning = parse_versioning(&document)?;
    call.store().set_versioning(bucket.id, versioning).await?;
    Ok(response::empty(StatusCode::OK))
}

/// Parses a `VersioningConfiguration`.
pub fn parse_versioning(document: &[u8]) -> S3Result<Versioning> {
    let root = documents::VERSIONING.parse(document)?;
    if ["MfaDelete", "MFADelete"].iter().filter_map(|name| root.child_text(name)).any(|text| !matches!(text, "" | "Disabled")) {
        return Err(S3Error::not_implemented("MfaDelete", &feature::MFA_DELETE));
    }
    if root.child("ExcludedPrefixes").is_some() || root.child("ExcludeFolders").is_some() {
        return Err(S3Error::not_implemented("Excluding prefixes or folders", &feature::PREFIX_EXCLUSION));
    }
    match root.child_text("Status") {
        Some("Enabled") => Ok(Versioning::Enabled),
        Some("Suspended") => Ok(Versioning::Suspended),
        None => Err(S3Error::new(&code::ILLEGAL_VERSIONING_CONFIGURATION)),
        Some(_) => Err(reader::malformed()),
    }
}

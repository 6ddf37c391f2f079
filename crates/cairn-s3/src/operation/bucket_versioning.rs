//! `GetBucketVersioning` and `PutBucketVersioning`.

use cairn_store::api::{Bucket, Versioning};
use cairn_types::records::MfaDeleteRecord;
use http::StatusCode;

use super::{S3Call, unconfigured};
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
    writer.optional("MfaDelete", unconfigured::is_recorded::<MfaDeleteRecord>(bucket).then_some("Disabled"));
    writer.close("VersioningConfiguration");
    response::xml(writer)
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let VersioningConfiguration { versioning, disables_mfa_delete } = parse_versioning(&document)?;
    call.store().set_versioning(call.author(), bucket.id, versioning).await?;
    if disables_mfa_delete {
        unconfigured::record_disabled(call, bucket, &MfaDeleteRecord { is_enabled: false }).await?;
    }
    Ok(response::empty(StatusCode::OK))
}

/// The body of `PutBucketVersioning`.
#[derive(Debug)]
pub struct VersioningConfiguration {
    versioning: Versioning,
    disables_mfa_delete: bool,
}

/// Parses a `VersioningConfiguration`.
pub fn parse_versioning(document: &[u8]) -> S3Result<VersioningConfiguration> {
    let root = documents::VERSIONING.parse(document)?;
    let mfa_delete = ["MfaDelete", "MFADelete"].map(|name| root.child_text(name));
    if mfa_delete.into_iter().flatten().any(|text| !matches!(text, "" | "Disabled")) {
        return Err(S3Error::not_implemented("MfaDelete", &feature::MFA_DELETE));
    }
    let excludes_prefixes =
        root.children_named("ExcludedPrefixes").any(|list| !list.children.is_empty() || !list.word().is_empty());
    if excludes_prefixes || root.child("ExcludeFolders").is_some_and(|flag| flag.word() != "false") {
        return Err(S3Error::not_implemented("Excluding prefixes or folders", &feature::PREFIX_EXCLUSION));
    }
    let versioning = match root.child_text("Status") {
        Some("Enabled") => Ok(Versioning::Enabled),
        Some("Suspended") => Ok(Versioning::Suspended),
        None => Err(S3Error::new(&code::ILLEGAL_VERSIONING_CONFIGURATION)),
        Some(_) => Err(reader::malformed()),
    }?;
    Ok(VersioningConfiguration { versioning, disables_mfa_delete: mfa_delete.contains(&Some("Disabled")) })
}

//! The Block Public Access and Object Ownership configurations of a bucket.
//!
//! They have no effect: ACLs and policies are rejected, so nothing is public and the bucket owner owns every object. They are
//! stored because provisioning tools read back what they wrote, and wait until a deleted configuration is gone.

use cairn_store::api::{Bucket, ObjectOwnership, PublicAccessBlock};
use http::StatusCode;

use super::Call;
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};
use crate::xml::reader::{self, Element};
use crate::xml::writer::XmlWriter;

// -- public access --------------------------------------------------------------------------------------------------------------

pub(super) fn get_block(call: &Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let Some(block) = &bucket.public_access_block else {
        return Err(S3Error::new(&code::NO_SUCH_PUBLIC_ACCESS_BLOCK_CONFIGURATION).field("BucketName", call.bucket_name));
    };
    let mut writer = XmlWriter::new(384);
    writer.open_root("PublicAccessBlockConfiguration");
    writer.value("BlockPublicAcls", block.block_public_acls);
    writer.value("IgnorePublicAcls", block.ignore_public_acls);
    writer.value("BlockPublicPolicy", block.block_public_policy);
    writer.value("RestrictPublicBuckets", block.restrict_public_buckets);
    writer.close("PublicAccessBlockConfiguration");
    Ok(response::xml(writer))
}

pub(super) async fn put_block(call: &mut Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let block = parse_public_access_block(&document)?;
    call.store().set_public_access_block(bucket.id, Some(block)).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete_block(call: &Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.store().set_public_access_block(bucket.id, None).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Parses a `PublicAccessBlockConfiguration`. Missing settings are false.
pub fn parse_public_access_block(document: &[u8]) -> S3Result<PublicAccessBlock> {
    let root = reader::parse(document, "PublicAccessBlockConfiguration")?;
    if root.children.is_empty() {
        return Err(S3Error::invalid_request("Must specify at least one configuration."));
    }
    let is_set = |name: &str| is_true(&root, name);
    Ok(PublicAccessBlock {
        block_public_acls: is_set("BlockPublicAcls")?,
        ignore_public_acls: is_set("IgnorePublicAcls")?,
        block_public_policy: is_set("BlockPublicPolicy")?,
        restrict_public_buckets: is_set("RestrictPublicBuckets")?,
    })
}

fn is_true(root: &Element, name: &str) -> S3Result<bool> {
    match root.child_text(name) {
        None => Ok(false),
        Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
        Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
        Some(_) => Err(reader::malformed()),
    }
}

// -- ownership ------------------------------------------------------------------------------------------------------------------

/// The S3 names of the ownership settings.
const OWNERSHIPS: &[(&str, ObjectOwnership)] = &[
    ("BucketOwnerEnforced", ObjectOwnership::BucketOwnerEnforced),
    ("BucketOwnerPreferred", ObjectOwnership::BucketOwnerPreferred),
    ("ObjectWriter", ObjectOwnership::ObjectWriter),
];

/// Parses an ownership setting.
pub(super) fn ownership_named(name: &str) -> Option<ObjectOwnership> {
    OWNERSHIPS.iter().find(|(known, _)| *known == name).map(|(_, ownership)| *ownership)
}

pub(super) fn get_controls(call: &Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let Some((name, _)) = OWNERSHIPS.iter().find(|(_, ownership)| *ownership == bucket.object_ownership) else {
        return Err(S3Error::new(&code::OWNERSHIP_CONTROLS_NOT_FOUND).field("BucketName", call.bucket_name));
    };
    let mut writer = XmlWriter::new(256);
    writer.open_root("OwnershipControls");
    writer.open("Rule");
    writer.text("ObjectOwnership", name);
    writer.close("Rule");
    writer.close("OwnershipControls");
    Ok(response::xml(writer))
}

pub(super) async fn put_controls(call: &mut Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let root = reader::parse(&document, "OwnershipControls")?;
    let rules: Vec<_> = root.children_named("Rule").map(|rule| rule.child_text("ObjectOwnership")).collect();
    let [Some(name)] = rules.as_slice() else { return Err(reader::malformed()) };
    let ownership = ownership_named(name).ok_or_else(reader::malformed)?;
    call.store().set_object_ownership(bucket.id, ownership).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete_controls(call: &Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.store().set_object_ownership(bucket.id, ObjectOwnership::Undefined).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

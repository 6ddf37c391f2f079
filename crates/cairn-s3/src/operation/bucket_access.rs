//! The Block Public Access and Object Ownership configurations of a bucket.
//!
//! Only an [`OwnershipRecord`] enables ACLs. Store format 1 has only an ownership setting in the bucket's own record, which has
//! no effect. Cairn returns that setting until the ownership is set again.

use cairn_store::api::{
    Author, Bucket, BucketConfigChange, BucketSetting, ObjectOwnership, ObjectStore, PublicAccessBlock, StoreError, update_bucket,
};
use cairn_types::records::{AclRecord, Grantee, OwnershipRecord};
use http::StatusCode;

use super::{ConfigDocument, S3Call};
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::{self, Element};
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

/// Returns the bucket with its configuration as the catalog has it now. The cached copy can lag behind another gateway (R3).
pub(super) async fn current(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<Bucket> {
    Ok(Bucket { config: call.store().bucket_config(bucket.id).await?, ..bucket.clone() })
}

// -- public access --------------------------------------------------------------------------------------------------------------

pub(super) fn get_block(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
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

pub(super) async fn put_block(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let block = parse_public_access_block(&document)?;
    call.configure(bucket, BucketSetting::PublicAccessBlock(Some(block))).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete_block(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.configure(bucket, BucketSetting::PublicAccessBlock(None)).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Parses a `PublicAccessBlockConfiguration`. Missing settings are false.
pub fn parse_public_access_block(document: &[u8]) -> S3Result<PublicAccessBlock> {
    let root = documents::PUBLIC_ACCESS_BLOCK.parse(document)?;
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

/// Administrators see only the setting that is in effect, and can disable ACLs whatever the bucket's ACL grants.
pub(super) const OWNERSHIP_DOCUMENT: ConfigDocument = ConfigDocument {
    name: "ownership",
    schema: documents::OWNERSHIP,
    read: |bucket| if bucket.config.get::<OwnershipRecord>() == Ok(None) { Ok(None) } else { ownership_document(bucket) },
    parse: |imported| Ok(BucketConfigChange::put(&OwnershipRecord { ownership: parse_ownership_controls(&imported.to_xml())? })),
    delete: BucketConfigChange::delete::<OwnershipRecord>,
};

/// Parses an ownership setting.
pub(super) fn ownership_named(name: &str) -> Option<ObjectOwnership> {
    OWNERSHIPS.iter().find(|(known, _)| *known == name).map(|(_, ownership)| *ownership)
}

pub(super) async fn get_controls(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = ownership_document(&current(call, bucket).await?)?;
    let absent = || S3Error::new(&code::OWNERSHIP_CONTROLS_NOT_FOUND).field("BucketName", call.bucket_name);
    document.map(response::xml).ok_or_else(absent)
}

pub(super) async fn put_controls(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    set_ownership(call.author(), call.store(), bucket, parse_ownership_controls(&document)?).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete_controls(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    delete_ownership(call.author(), call.store(), bucket).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Returns the bucket's `OwnershipControls`, or `None` if they were deleted.
pub fn ownership_document(bucket: &Bucket) -> S3Result<Option<XmlWriter>> {
    let record = bucket.config.get::<OwnershipRecord>().map_err(StoreError::from)?;
    let stored = record.map_or(bucket.object_ownership, |record| record.ownership);
    let Some((name, _)) = OWNERSHIPS.iter().find(|(_, ownership)| *ownership == stored) else { return Ok(None) };
    let mut writer = XmlWriter::new(256);
    writer.open_root("OwnershipControls");
    writer.open("Rule");
    writer.text("ObjectOwnership", name);
    writer.close("Rule");
    writer.close("OwnershipControls");
    Ok(Some(writer))
}

/// Parses `OwnershipControls`.
pub fn parse_ownership_controls(document: &[u8]) -> S3Result<ObjectOwnership> {
    let root = documents::OWNERSHIP.parse(document)?;
    let rules: Vec<_> = root.children_named("Rule").map(|rule| rule.child_text("ObjectOwnership")).collect();
    let [Some(name)] = rules.as_slice() else {
        return Err(invalid("The configuration must have exactly one rule, with an ObjectOwnership"));
    };
    ownership_named(name)
        .ok_or_else(|| invalid("ObjectOwnership must be BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter"))
}

/// Sets a bucket's Object Ownership. As on AWS, ACLs cannot be disabled while the bucket's ACL grants access to others.
pub async fn set_ownership(
    author: &Author,
    store: &dyn ObjectStore,
    bucket: &Bucket,
    ownership: ObjectOwnership,
) -> S3Result<()> {
    let change = || BucketConfigChange::put(&OwnershipRecord { ownership });
    let outcome = if ownership == ObjectOwnership::BucketOwnerEnforced {
        let settings = |Bucket { config, owner, .. }| {
            // An unreadable ACL is no obstacle, because disabling ACLs only removes access.
            let grants = config.get::<AclRecord>().ok().flatten().map_or(&[][..], |acl| &acl.grants);
            let is_private = grants.iter().all(|grant| grant.grantee == Grantee::Account(owner));
            std::future::ready(Ok(if is_private { vec![BucketSetting::Config(change())] } else { Vec::new() }))
        };
        match update_bucket(author, store, bucket.id, settings).await {
            // Nothing was committed, so the ACL grants access to others.
            Ok(committed) if committed.is_empty() => return Err(S3Error::new(&code::INVALID_BUCKET_ACL_WITH_OBJECT_OWNERSHIP)),
            outcome => outcome.map(drop),
        }
    } else {
        store.change_bucket_config(author, bucket.id, change()).await
    };
    Ok(outcome?)
}

/// Deletes a bucket's ownership controls and its ACL, which disables ACLs.
///
/// AWS enables ACLs instead. That would make old public object ACLs effective again when a tool removes its configuration.
pub async fn delete_ownership(author: &Author, store: &dyn ObjectStore, bucket: &Bucket) -> S3Result<()> {
    let settings = |Bucket { config, .. }| async move {
        let mut settings = Vec::new();
        if config.get::<AclRecord>() != Ok(None) {
            settings.push(BucketSetting::Config(BucketConfigChange::delete::<AclRecord>()));
        }
        if config.get::<OwnershipRecord>() != Ok(None) {
            settings.push(BucketSetting::Config(BucketConfigChange::delete::<OwnershipRecord>()));
        }
        settings.push(BucketSetting::ObjectOwnership(ObjectOwnership::Undefined));
        Ok(settings)
    };
    update_bucket(author, store, bucket.id, settings).await.map(drop)
}

//! The tab Settings: versioning, encryption, Object Lock, access logs and the deletion of the bucket.

use cairn_policy::Action;
use cairn_s3::operation::kms_key_name;
use cairn_s3_wire::xml::{leaf, node};
use cairn_store::api::StoreError;
use cairn_store::encryption::{EncryptionMode, NewKey, WrappingKey};

use super::BucketPage;
use super::backend::{self, Change, ENCRYPTION, LOGGING, OBJECT_LOCK, VERSIONING};
use crate::admin::bucket::ManagedBucket;
use crate::reply::{Outcome, Problem, Reply};
use crate::user::xml;
use crate::values::{Values, values};

pub async fn page(page: &BucketPage<'_>) -> Outcome<impl Values> {
    // Only the errors of this read matter: it refuses a key that may not read settings, and reports a missing bucket.
    page.stored(&VERSIONING).await?;
    let warnings = match page.known(LOGGING.read) {
        Some(found) => page.visit.services()?.server_logs.warnings_of(found).await,
        None => Vec::new(),
    };
    let may_empty = page.writer().await.is_ok_and(|writer| writer.offers(Action::DeleteObject, ""));
    Ok(values! {
        warnings, encryption: page.form(&ENCRYPTION).await, lock: page.form(&OBJECT_LOCK).await,
        logging: page.form(&LOGGING).await, administered: page.admin.as_ref().map(ManagedBucket::details),
        lacks: values! {
            versioning: page.lacks(&VERSIONING), empty: (!may_empty).then(|| Action::DeleteObject.name()),
            delete: page.key_lacks(Action::DeleteBucket),
        },
    })
}

pub async fn change(page: &BucketPage<'_>, action: &str) -> Outcome {
    let fields = &page.visit.fields;
    match action {
        "versioning" => {
            let status = fields.required("status")?;
            if !matches!(status, "Enabled" | "Suspended") {
                return Err(Problem::invalid("The status must be Enabled or Suspended."));
            }
            let document = node(VERSIONING.root, [leaf("Status", status)]);
            page.unread(&VERSIONING).await?.replace(Change::Document(document)).await?;
            Ok(Reply::done("Versioning saved."))
        }
        "encryption" => set_encryption(page).await.map(|()| Reply::done("Encryption saved.")),
        "lock" => {
            let stored = page.unchanged(&OBJECT_LOCK).await?;
            if fields.has("days") && !fields.has("mode") {
                return Err(Problem::invalid("The days need a default retention. Choose its mode, or clear the days."));
            }
            let retention = fields.typed("mode").map(|mode| backend::retention_from(mode, fields.typed("days"))).transpose()?;
            stored.replace(Change::Document(backend::lock_document(retention))).await?;
            Ok(Reply::done("Object Lock saved."))
        }
        "logging" => set_logging(page).await.map(|()| Reply::done("Access logs saved.")),
        "delete" => page.own_key()?.delete().await.map(|()| Reply::done_at("/", "Bucket deleted.")),
        _ => Err(Problem::no_page()),
    }
}

/// Sets the target of the access logs, or turns them off. The format of the logs' names stays as it is.
async fn set_logging(page: &BucketPage<'_>) -> Outcome<()> {
    let fields = &page.visit.fields;
    let stored = page.unchanged(&LOGGING).await?;
    if fields.has("target_prefix") && !fields.has("target") {
        return Err(Problem::invalid("The prefix needs a target bucket. Enter one, or clear the prefix."));
    }
    let Some(target) = fields.typed("target") else { return stored.replace(Change::Delete).await };
    let mut document = stored.document()?;
    xml::set(&mut document, &["LoggingEnabled", "TargetBucket"], Some(target));
    xml::set(&mut document, &["LoggingEnabled", "TargetPrefix"], Some(fields.typed("target_prefix").unwrap_or_default()));
    stored.replace(Change::Document(document)).await
}

async fn set_encryption(page: &BucketPage<'_>) -> Outcome<()> {
    let fields = &page.visit.fields;
    let stored = page.unchanged(&ENCRYPTION).await?;
    let kms_key = fields.typed("kms_key");
    if let Some(id) = kms_key {
        if fields.exact("algorithm") != "aws:kms" {
            return Err(Problem::invalid("Only SSE-KMS uses a KMS key. Choose SSE-KMS, or clear the key."));
        }
        check_kms_key(page, id).await?;
    }
    let default = fields.typed("algorithm").map(|algorithm| {
        let key = kms_key.map(|key| leaf("KMSMasterKeyID", key));
        node("ApplyServerSideEncryptionByDefault", [leaf("SSEAlgorithm", algorithm)].into_iter().chain(key))
    });
    let blocked = fields.has("block_sse_c").then(|| node("BlockedEncryptionTypes", [leaf("EncryptionType", "SSE-C")]));
    if default.is_none() && blocked.is_none() {
        return stored.replace(Change::Delete).await;
    }
    let rule = [default, Some(leaf("BucketKeyEnabled", fields.exact("bucket_key") == "true")), blocked];
    stored.replace(Change::Document(node(ENCRYPTION.root, [node("Rule", rule.into_iter().flatten())]))).await
}

/// Checks a KMS key by generating a data key with it, as an upload would. Like AWS, Cairn's S3 service accepts a default key that
/// is missing or disabled, and then fails every upload.
async fn check_kms_key(page: &BucketPage<'_>, id: &str) -> Outcome<()> {
    let Some(tenant) = page.known(ENCRYPTION.write).map(|found| found.tenant) else { return Ok(()) };
    if page.admin.is_none() && page.key.as_ref().is_none_or(|key| key.user.key.tenant != tenant) {
        return Ok(());
    }
    let Some(name) = kms_key_name(id).map_err(StoreError::Key)? else { return Ok(()) };
    let mode = EncryptionMode::Kms { tenant, key: Some(name), context: None, bucket_key: false };
    NewKey::generate(mode, WrappingKey::Managed(page.visit.services()?.objects.key_service())).await?;
    Ok(())
}

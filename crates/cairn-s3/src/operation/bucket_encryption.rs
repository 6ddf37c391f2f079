//! `GetBucketEncryption`, `PutBucketEncryption` and `DeleteBucketEncryption`. [`super::encryption`] applies the configuration.

use cairn_store::api::{Bucket, BucketConfigChange, StoreError, StoreSettings};
use cairn_store::encryption::{DefaultEncryption, EncryptionRecord, StoreEncryptionRecord};
use http::StatusCode;

use super::encryption::key_name;
use super::{ConfigDocument, S3Call};
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

const ROOT: &str = documents::ENCRYPTION.name;
/// AWS's limit on the length of a KMS key's ID or ARN.
const KEY_ID_LENGTH_MAX: usize = 2048;

pub(super) const DOCUMENT: ConfigDocument = ConfigDocument {
    name: "encryption",
    schema: documents::ENCRYPTION,
    read: |bucket| Ok(bucket.config.get().map_err(StoreError::from)?.map(write)),
    parse: |imported| Ok(BucketConfigChange::put(&parse_encryption(&imported.to_xml())?)),
    delete: BucketConfigChange::delete::<EncryptionRecord>,
};

pub(super) async fn get(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    if let Some(record) = bucket.config.get().map_err(StoreError::from)? {
        return Ok(response::xml(write(record)));
    }
    // AWS reports SSE-S3 for every bucket. Cairn does so only if the store-wide setting, whose name is empty, encrypts all new
    // objects.
    match call.store().setting("").await? {
        Some(StoreEncryptionRecord { encrypts_new_objects: true }) => {
            let default = Some(DefaultEncryption::Store);
            Ok(response::xml(write(&EncryptionRecord { default, bucket_key: false, blocks_customer_keys: None })))
        }
        _ => Err(S3Error::new(&code::SERVER_SIDE_ENCRYPTION_CONFIGURATION_NOT_FOUND).field("BucketName", call.bucket_name)),
    }
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    call.change_config(bucket, BucketConfigChange::put(&parse_encryption(&document)?)).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, BucketConfigChange::delete::<EncryptionRecord>()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn write(record: &EncryptionRecord) -> XmlWriter {
    let mut writer = XmlWriter::new(512);
    writer.open_root(ROOT);
    writer.open("Rule");
    if let Some(default) = &record.default {
        writer.open("ApplyServerSideEncryptionByDefault");
        match default {
            DefaultEncryption::Store => writer.text("SSEAlgorithm", "AES256"),
            DefaultEncryption::Kms(key) => {
                writer.text("SSEAlgorithm", "aws:kms");
                writer.optional("KMSMasterKeyID", key.as_deref());
            }
        }
        writer.close("ApplyServerSideEncryptionByDefault");
    }
    writer.value("BucketKeyEnabled", record.bucket_key);
    if let Some(is_blocked) = record.blocks_customer_keys {
        writer.open("BlockedEncryptionTypes");
        writer.text("EncryptionType", if is_blocked { "SSE-C" } else { "NONE" });
        writer.close("BlockedEncryptionTypes");
    }
    writer.close("Rule");
    writer.close(ROOT);
    writer
}

/// Parses a `ServerSideEncryptionConfiguration`. Like AWS, it does not check that the KMS key exists.
pub fn parse_encryption(document: &[u8]) -> S3Result<EncryptionRecord> {
    let root = documents::ENCRYPTION.parse(document)?;
    let mut rules = root.children_named("Rule");
    let (Some(rule), None) = (rules.next(), rules.next()) else {
        return Err(invalid("The configuration must have exactly one rule"));
    };
    let default = rule.child("ApplyServerSideEncryptionByDefault").map(parse_default).transpose()?;
    let bucket_key = match rule.child("BucketKeyEnabled").map(Element::word) {
        Some(word) if word.eq_ignore_ascii_case("true") => true,
        Some(word) if !word.eq_ignore_ascii_case("false") => return Err(invalid("BucketKeyEnabled must be true or false")),
        _ => false,
    };
    let blocked = rule.child("BlockedEncryptionTypes").into_iter().flat_map(|types| types.children_named("EncryptionType"));
    let blocks_customer_keys = match blocked.map(Element::word).collect::<Vec<_>>().as_slice() {
        [] => None,
        ["NONE"] => Some(false),
        ["SSE-C"] => Some(true),
        _ => return Err(invalid("BlockedEncryptionTypes must have one EncryptionType: SSE-C or NONE")),
    };
    if default.is_none() && blocks_customer_keys.is_none() {
        return Err(invalid("The rule needs ApplyServerSideEncryptionByDefault or BlockedEncryptionTypes"));
    }
    Ok(EncryptionRecord { default, bucket_key, blocks_customer_keys })
}

fn parse_default(element: &Element) -> S3Result<DefaultEncryption> {
    let invalid_key =
        |message| S3Error::with_message(&code::INVALID_ARGUMENT, message).field("ArgumentName", element.name.as_str());
    let key = element.child("KMSMasterKeyID").map(Element::word).filter(|key| !key.is_empty());
    match element.child("SSEAlgorithm").map(Element::word) {
        Some("AES256") => {
            if key.is_some() {
                let message = "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms or aws:kms:dsse";
                return Err(invalid_key(message));
            }
            Ok(DefaultEncryption::Store)
        }
        Some("aws:kms") => {
            if key.is_some_and(|key| key.len() > KEY_ID_LENGTH_MAX || key_name(key).is_err()) {
                let message = "KMSMasterKeyID must be the name, alias or ARN of a key from `cairn admin kms create NAME`";
                return Err(invalid_key(message));
            }
            Ok(DefaultEncryption::Kms(key.map(str::to_owned)))
        }
        Some("aws:kms:dsse") => Err(S3Error::not_implemented("The algorithm aws:kms:dsse", &feature::OTHER_ENCRYPTION)),
        _ => Err(invalid("SSEAlgorithm must be AES256 or aws:kms")),
    }
}

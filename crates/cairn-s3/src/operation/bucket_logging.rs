//! `GetBucketLogging` and `PutBucketLogging`. [`crate::server_log`] writes the logs.

use cairn_policy::Object;
use cairn_store::api::{Bucket, BucketConfigChange, StoreError};
use cairn_types::BucketId;
use cairn_types::records::{LogKeyFormat, LoggingRecord};
use http::StatusCode;

use super::authorize::denied;
use super::context::Values;
use super::{ConfigDocument, S3Call};
use crate::auth::authorizer::{AccessRequest, Action};
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

const ROOT: &str = documents::LOGGING.name;
/// The limit on `TargetPrefix`. It leaves room in a log object's key for the longest key format.
const PREFIX_BYTES_MAX: usize = 512;

/// The changes that it parses have only the target bucket's name. [`with_target`] adds the target's ID.
pub(super) const DOCUMENT: ConfigDocument = ConfigDocument {
    name: "logging",
    schema: documents::LOGGING,
    read: |bucket| Ok(bucket.config.get().map_err(StoreError::from)?.map(|record| write(Some(record)))),
    parse: |imported| Ok(change_to(parse(&imported.to_xml())?.as_ref())),
    delete: BucketConfigChange::delete::<LoggingRecord>,
};

fn change_to(record: Option<&LoggingRecord>) -> BucketConfigChange {
    record.map_or_else(BucketConfigChange::delete::<LoggingRecord>, BucketConfigChange::put)
}

pub(super) fn get(bucket: &Bucket) -> S3Result<S3Response> {
    Ok(response::xml(write(bucket.config.get().map_err(StoreError::from)?)))
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let record = match parse(&call.document(call.limits().xml_bytes_max).await?)? {
        Some(record) => Some(authorize_target(call, bucket, record).await?),
        None => None,
    };
    call.change_config(bucket, change_to(record.as_ref())).await?;
    Ok(response::empty(StatusCode::OK))
}

/// Fails unless the client may write every key under the prefix (H1). A denied client does not learn whether the target exists.
async fn authorize_target(call: &S3Call<'_>, source: &Bucket, record: LoggingRecord) -> S3Result<LoggingRecord> {
    call.key_in(source).ok_or_else(|| denied("only an access key of the bucket's tenant can configure logging"))?;
    let name = record.target.as_str();
    let prefix = record.prefix.as_str();
    let target = call.find_bucket(name).await?.filter(|target| target.tenant == source.tenant);
    let write = call.access_request(Action::PutObject, target.as_deref(), Some(prefix));
    let every_key = Values { key_is_prefix: true, ..Values::default() };
    if !call.decide(&AccessRequest { bucket_name: name, object: Object::New, ..write }, Some(&every_key)).is_allowed() {
        let message = format!("Access Denied. Logging needs s3:PutObject on every possible key under {prefix:?} in {name}.");
        return Err(S3Error::with_message(&code::ACCESS_DENIED, message));
    }
    with_target(record, source, target.as_deref())
}

/// Binds a parsed configuration to the bucket that has the target's name in the source's tenant.
pub fn with_target(record: LoggingRecord, source: &Bucket, target: Option<&Bucket>) -> S3Result<LoggingRecord> {
    let name = record.target.as_str();
    match target {
        None => Err(invalid_target(name, "The target bucket for logging does not exist. Create it in the same tenant.")),
        Some(target) if target.id == source.id => {
            Err(invalid_target(name, "A bucket cannot be its own target. Use another one."))
        }
        Some(target) => Ok(LoggingRecord { target: target.name.clone(), target_id: target.id, ..record }),
    }
}

fn invalid_target(name: &str, message: &'static str) -> S3Error {
    let name: String = name.chars().take(256).collect();
    S3Error::with_message(&code::INVALID_TARGET_BUCKET_FOR_LOGGING, message).field("TargetBucket", name)
}

/// Parses a `BucketLoggingStatus`. An empty one turns logging off.
pub(crate) fn parse(document: &[u8]) -> S3Result<Option<LoggingRecord>> {
    let root = documents::LOGGING.parse(document)?;
    let Some(enabled) = root.child("LoggingEnabled") else { return Ok(None) };
    if enabled.child("TargetGrants").is_some_and(|grants| !grants.children.is_empty()) {
        return Err(S3Error::not_implemented("TargetGrants", &feature::TARGET_GRANTS));
    }
    let name = enabled.child("TargetBucket").map(Element::word).ok_or_else(|| invalid("LoggingEnabled needs a TargetBucket"))?;
    let target = name.parse().map_err(|_| invalid_target(name, "The TargetBucket must be a valid bucket name, not an ARN."))?;
    let prefix = enabled.child("TargetPrefix").map_or_default(|prefix| prefix.text.clone());
    if prefix.len() > PREFIX_BYTES_MAX || prefix.contains(char::is_control) {
        let message = format!("The TargetPrefix must have at most {PREFIX_BYTES_MAX} bytes, and no control character.");
        return Err(S3Error::with_message(&code::INVALID_ARGUMENT, message).field("ArgumentName", "TargetPrefix"));
    }
    let key_format = match enabled.child("TargetObjectKeyFormat").map_or(&[][..], |format| &format.children) {
        [] => None,
        [simple] if simple.name == "SimplePrefix" => Some(LogKeyFormat::Simple),
        [partitioned] => Some(match partitioned.child("PartitionDateSource").map(Element::word) {
            Some("EventTime") => LogKeyFormat::PartitionedByEventTime,
            Some("DeliveryTime") | None => LogKeyFormat::PartitionedByDeliveryTime,
            Some(_) => return Err(invalid("PartitionDateSource must be EventTime or DeliveryTime")),
        }),
        _ => return Err(invalid("TargetObjectKeyFormat must have either SimplePrefix or PartitionedPrefix")),
    };
    // `with_target` replaces the placeholder ID.
    Ok(Some(LoggingRecord { target, target_id: BucketId(0), prefix, key_format }))
}

pub(crate) fn write(record: Option<&LoggingRecord>) -> XmlWriter {
    let mut writer = XmlWriter::new(512);
    writer.open_root(ROOT);
    if let Some(record) = record {
        writer.open("LoggingEnabled");
        writer.text("TargetBucket", record.target.as_str());
        writer.text("TargetPrefix", &record.prefix);
        if let Some(format) = record.key_format {
            let (name, date_source) = match format {
                LogKeyFormat::Simple => ("SimplePrefix", None),
                LogKeyFormat::PartitionedByEventTime => ("PartitionedPrefix", Some("EventTime")),
                LogKeyFormat::PartitionedByDeliveryTime => ("PartitionedPrefix", Some("DeliveryTime")),
            };
            writer.open("TargetObjectKeyFormat");
            writer.open(name);
            writer.optional("PartitionDateSource", date_source);
            writer.close(name);
            writer.close("TargetObjectKeyFormat");
        }
        writer.close("LoggingEnabled");
    }
    writer.close(ROOT);
    writer
}

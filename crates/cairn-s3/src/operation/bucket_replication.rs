//! `GetBucketReplication`, `PutBucketReplication` and `DeleteBucketReplication`, and the header `x-amz-replication-status`. The
//! store checks the destination (N6).

use cairn_store::api::{Bucket, BucketConfigChange, ObjectHead, StorageClass, StoreError};
use cairn_types::records::{AttributeChange, Candidate, FilterForm, ReplicaRecord, ReplicationRecord, ReplicationRule};
use cairn_types::{BucketName, ObjectKey, ObjectMetadata};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::authorize::denied;
use super::bucket_notification::{NAME_BYTES_MAX, assign_ids};
use super::context::Values;
use super::lifecycle::document::{parse_filter, write_filter};
use super::{ConfigDocument, S3Call};
use crate::auth::authorizer::Action;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::admission::TimeSlice;
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::Element;
use crate::xml::schema::invalid;
use crate::xml::writer::XmlWriter;

const ROOT: &str = documents::REPLICATION.name;
const STATUS: &str = "x-amz-replication-status";
/// The number of rules is limited, because every commit to the bucket evaluates every rule's prefix.
const RULES_MAX: usize = 100;
/// What replication reads of a version.
const READS: &[Action] = &[Action::GetObject, Action::GetObjectVersion, Action::GetObjectVersionTagging];
/// What it also reads in a bucket with Object Lock.
const LOCK_READS: &[Action] = &[Action::GetObjectRetention, Action::GetObjectLegalHold];

pub(super) const DOCUMENT: ConfigDocument = ConfigDocument {
    name: "replication",
    schema: documents::REPLICATION,
    read: |bucket| Ok(bucket.config.get().map_err(StoreError::from)?.map(write)),
    parse: |imported| Ok(BucketConfigChange::put(&parse(&imported.to_xml())?)),
    delete: BucketConfigChange::delete::<ReplicationRecord>,
};

pub(super) fn get(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let missing = || S3Error::new(&code::REPLICATION_CONFIGURATION_NOT_FOUND).field("BucketName", call.bucket_name);
    (DOCUMENT.read)(bucket)?.map(response::xml).ok_or_else(missing)
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let record = parse(&call.document(call.limits().xml_bytes_max).await?)?;
    // Replication uses the tenant's KMS keys, which only the tenant's own access keys may use (C6).
    call.key_in(bucket).ok_or_else(|| denied("only an access key of the bucket's tenant can configure replication"))?;
    let every_key = Values { key_is_prefix: true, ..Values::default() };
    let lock_reads: &[Action] = if bucket.lock.is_some() { LOCK_READS } else { &[] };
    let mut slice = TimeSlice::new(call.permit);
    for rule in &record.rules {
        let prefix = rule.filter.prefix.as_deref().unwrap_or_default();
        for &action in READS.iter().chain(lock_reads) {
            slice.yield_if_ended().await;
            call.authorization.allowance.add_item();
            if !call.decide(&call.access_request(action, Some(bucket), Some(prefix)), Some(&every_key)).is_allowed() {
                let message = format!("Access Denied. A replication rule needs {action} on every possible key under {prefix:?}.");
                return Err(S3Error::with_message(&code::ACCESS_DENIED, message));
            }
        }
    }
    call.change_config(bucket, BucketConfigChange::put(&record)).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, (DOCUMENT.delete)()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Marks a new version as a replica if the request says that it is one.
pub(super) fn mark_replica(call: &S3Call<'_>, bucket: &Bucket, metadata: &mut ObjectMetadata) -> S3Result<()> {
    if call.header(STATUS) == Some(b"REPLICA") {
        call.require(Action::ReplicateObject, Some(bucket), Some(call.key()?.as_str()))?;
        metadata.attributes.apply(AttributeChange::put(&ReplicaRecord::Received));
    }
    Ok(())
}

/// Sets `x-amz-replication-status` for a version that has one.
pub(super) fn set_status(headers: &mut HeaderMap, bucket: &Bucket, key: &ObjectKey, head: &ObjectHead) {
    let tags = &head.tags;
    let attributes = &head.metadata.attributes;
    let version = Candidate { key: key.as_bytes(), sequence: head.sequence, tags, lock: head.lock, attributes };
    if let Some(status) = version.status(bucket.config.get().ok().flatten()) {
        headers.insert(STATUS, HeaderValue::from_static(status.name()));
    }
}

fn parse(document: &[u8]) -> S3Result<ReplicationRecord> {
    let root = documents::REPLICATION.parse(document)?;
    let role = root.child("Role").map_or_default(Element::word);
    let remote = role.rsplit_once(":role/").map_or(role, |(_, name)| name);
    if remote.is_empty() || remote.contains([':', '/']) || role.len() > NAME_BYTES_MAX {
        let message = "The Role must be arn:aws:iam:::role/NAME, where NAME is a remote that an administrator has defined";
        return Err(S3Error::invalid_argument("Role", role, message));
    }
    if !(1..=RULES_MAX).contains(&root.children_named("Rule").count()) {
        return Err(invalid(format_args!("The configuration must have 1 to {RULES_MAX} rules")));
    }
    let parsed: Vec<_> = root.children_named("Rule").map(parse_rule).collect::<S3Result<_>>()?;
    let (mut rules, mut buckets): (Vec<_>, Vec<_>) = parsed.into_iter().unzip();
    assign_ids("ID", rules.iter_mut().map(|rule| &mut rule.id).collect())?;
    buckets.dedup();
    let [bucket] = buckets[..] else {
        return Err(S3Error::not_implemented("A second destination bucket", &feature::OTHER_REPLICATION));
    };
    Ok(ReplicationRecord {
        role: role.to_owned(),
        remote: remote.to_owned(),
        bucket: bucket.to_owned(),
        // The catalog assigns the queue's ID.
        queue: 0,
        rules,
        restarted: None,
        received_through: None,
    })
}

fn is_enabled(parent: &Element) -> S3Result<bool> {
    match parent.child("Status").map(Element::word) {
        Some("Enabled") => Ok(true),
        Some("Disabled") => Ok(false),
        _ => Err(invalid(format_args!("The Status of {} must be Enabled or Disabled", parent.name))),
    }
}

/// Whether the option `name` of `parent` is enabled. `None` if either element is missing.
fn option_status(parent: Option<&Element>, name: &str) -> S3Result<Option<bool>> {
    parent.and_then(|parent| parent.child(name)).map(is_enabled).transpose()
}

/// Fails if the rule uses an option that Cairn does not support.
fn check_supported(rule: &Element, destination: &Element) -> S3Result<()> {
    for (parent, name) in [
        (Some(rule), "DeleteReplication"),
        (rule.child("SourceSelectionCriteria"), "ReplicaModifications"),
        (Some(destination), "ReplicationTime"),
        (Some(destination), "Metrics"),
    ] {
        if option_status(parent, name)? == Some(true) {
            return Err(S3Error::not_implemented(name, &feature::OTHER_REPLICATION));
        }
    }
    if let Some(name) = ["Account", "AccessControlTranslation"].into_iter().find(|name| destination.child(name).is_some()) {
        return Err(S3Error::not_implemented(name, &feature::OTHER_REPLICATION));
    }
    Ok(())
}

/// Returns a rule and its destination bucket.
fn parse_rule(rule: &Element) -> S3Result<(ReplicationRule, &str)> {
    let destination = rule.child("Destination").ok_or_else(|| invalid("A Rule needs a Destination"))?;
    check_supported(rule, destination)?;
    let arn = destination.child("Bucket").map_or_default(Element::word);
    let bucket = arn.strip_prefix("arn:aws:s3:::").unwrap_or(arn);
    if !BucketName::is_valid(bucket) {
        return Err(S3Error::invalid_argument("Bucket", arn, "The destination must be arn:aws:s3:::BUCKET"));
    }
    let word = |parent: Option<&Element>, name| Some(parent?.child(name)?.word().to_owned()).filter(|word| !word.is_empty());
    let storage_class = word(Some(destination), "StorageClass");
    if let Some(name) = storage_class.as_deref()
        && !StorageClass::ALL.iter().any(|class| class.name() == name)
    {
        return Err(S3Error::new(&code::INVALID_STORAGE_CLASS).field("StorageClassRequested", name));
    }
    let kms_key = word(destination.child("EncryptionConfiguration"), "ReplicaKmsKeyID");
    if kms_key.as_ref().is_some_and(|key| key.len() > 2048 || !key.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(invalid("ReplicaKmsKeyID must be the ID or the ARN of a key at the destination"));
    }
    let filter = parse_filter(rule)?;
    // As on AWS, the older form of a rule always replicates delete markers.
    let delete_markers = option_status(Some(rule), "DeleteMarkerReplication")?.unwrap_or(filter.form == FilterForm::Rule);
    if delete_markers && !filter.tags.is_empty() {
        return Err(S3Error::invalid_request("Delete marker replication is not supported if any Tag filter is specified."));
    }
    let priority = word(Some(rule), "Priority").map(|text| text.parse()).transpose();
    let parsed = ReplicationRule {
        id: rule.child("ID").map_or_default(|id| id.text.clone()),
        priority: priority.map_err(|_| invalid("Priority must be a nonnegative integer"))?,
        is_enabled: is_enabled(rule)?,
        filter,
        delete_markers,
        existing_objects: option_status(Some(rule), "ExistingObjectReplication")?,
        kms_objects: option_status(rule.child("SourceSelectionCriteria"), "SseKmsEncryptedObjects")?,
        storage_class,
        kms_key,
    };
    Ok((parsed, bucket))
}

fn write(record: &ReplicationRecord) -> XmlWriter {
    let status = |is_enabled| if is_enabled { "Enabled" } else { "Disabled" };
    let nested = |writer: &mut XmlWriter, parents: &[&str], name, text: Option<&str>| {
        let Some(text) = text else { return };
        for parent in parents {
            writer.open(parent);
        }
        writer.text(name, text);
        for parent in parents.iter().rev() {
            writer.close(parent);
        }
    };
    let mut writer = XmlWriter::new(256 + record.rules.len() * 384);
    writer.open_root(ROOT);
    writer.text("Role", &record.role);
    for rule in &record.rules {
        writer.open("Rule");
        writer.text("ID", &rule.id);
        if let Some(priority) = rule.priority {
            writer.value("Priority", priority);
        }
        write_filter(&mut writer, &rule.filter);
        writer.text("Status", status(rule.is_enabled));
        if !rule.delete_markers || rule.filter.form != FilterForm::Rule {
            nested(&mut writer, &["DeleteMarkerReplication"], "Status", Some(status(rule.delete_markers)));
        }
        nested(&mut writer, &["ExistingObjectReplication"], "Status", rule.existing_objects.map(status));
        nested(&mut writer, &["SourceSelectionCriteria", "SseKmsEncryptedObjects"], "Status", rule.kms_objects.map(status));
        writer.open("Destination");
        writer.value("Bucket", format_args!("arn:aws:s3:::{}", record.bucket));
        writer.optional("StorageClass", rule.storage_class.as_deref());
        nested(&mut writer, &["EncryptionConfiguration"], "ReplicaKmsKeyID", rule.kms_key.as_deref());
        writer.close("Destination");
        writer.close("Rule");
    }
    writer.close(ROOT);
    writer
}

//! The Object Lock operations on buckets and versions, and the lock headers of writes (AWS, "Locking objects with Object Lock").
//! The catalog enforces the locks (K3).

use cairn_store::api::{
    Bucket, BucketSetting, DefaultRetention, LegalHold, LockConfiguration, LockRefusal, ObjectHead, ObjectLock, Retention,
    RetentionMode, RetentionPeriod, StoreError, VersionChange,
};
use cairn_types::{ObjectKey, WallTime};
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::context::Values;
use super::{S3Call, object_headers, tagging};
use crate::auth::authorizer::Action;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::documents;
use crate::xml::reader::{self, Element};
use crate::xml::writer::XmlWriter;

pub(super) const MODE: &str = "x-amz-object-lock-mode";
pub(super) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(super) const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
const BYPASS: &str = "x-amz-bypass-governance-retention";

// -- buckets --------------------------------------------------------------------------------------------------------------------

pub(super) fn get_configuration(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let Some(lock) = bucket.lock else {
        return Err(S3Error::new(&code::OBJECT_LOCK_CONFIGURATION_NOT_FOUND).field("BucketName", call.bucket_name));
    };
    let mut writer = XmlWriter::new(320);
    writer.open_root("ObjectLockConfiguration");
    writer.text("ObjectLockEnabled", "Enabled");
    if let Some(DefaultRetention { mode, period }) = lock.default_retention {
        writer.open("Rule");
        writer.open("DefaultRetention");
        writer.text("Mode", mode.name());
        match period {
            RetentionPeriod::Days(days) => writer.value("Days", days),
            RetentionPeriod::Years(years) => writer.value("Years", years),
        }
        writer.close("DefaultRetention");
        writer.close("Rule");
    }
    writer.close("ObjectLockConfiguration");
    Ok(response::xml(writer))
}

pub(super) async fn put_configuration(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    call.configure(bucket, BucketSetting::ObjectLock(parse_lock_configuration(&document)?)).await?;
    Ok(response::empty(StatusCode::OK))
}

/// Parses an `ObjectLockConfiguration`.
pub fn parse_lock_configuration(document: &[u8]) -> S3Result<LockConfiguration> {
    let root = documents::OBJECT_LOCK.parse(document)?;
    if root.child_text("ObjectLockEnabled") != Some("Enabled") {
        return Err(reader::malformed());
    }
    let Some(rule) = root.child("Rule") else { return Ok(LockConfiguration::default()) };
    let retention = rule.child("DefaultRetention").ok_or_else(reader::malformed)?;
    if retention.child("DefaultEventHold").is_some() {
        return Err(S3Error::not_implemented("DefaultEventHold", &feature::EVENT_HOLDS));
    }
    let mode = retention.child_text("Mode").and_then(RetentionMode::parse).ok_or_else(reader::malformed)?;
    let period = match (retention.child("Days"), retention.child("Years")) {
        (Some(days), None) => RetentionPeriod::Days(count(days, "Days", RetentionPeriod::DAYS_MAX)?),
        (None, Some(years)) => RetentionPeriod::Years(count(years, "Years", RetentionPeriod::DAYS_MAX / 365)?),
        _ => return Err(reader::malformed()),
    };
    Ok(LockConfiguration { default_retention: Some(DefaultRetention { mode, period }) })
}

fn count(element: &Element, name: &'static str, most: u32) -> S3Result<u32> {
    let number: i64 = element.text.trim().parse().map_err(|_| reader::malformed())?;
    let invalid = |message: &'static str| S3Error::invalid_argument(name, number.to_string(), message);
    match u32::try_from(number) {
        Ok(count) if (1..=most).contains(&count) => Ok(count),
        _ if number > 0 => Err(invalid("Default retention period too large.")),
        _ => Err(invalid("Default retention period must be a positive integer value.")),
    }
}

// -- versions -------------------------------------------------------------------------------------------------------------------

async fn head(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<ObjectHead> {
    let head = call.head_version(bucket).await?.map_err(tagging::version_error)?;
    if bucket.lock.is_none() {
        return Err(StoreError::ObjectLock(LockRefusal::NotEnabled).into());
    }
    Ok(head)
}

async fn change(call: &S3Call<'_>, bucket: &Bucket, change: VersionChange) -> S3Result<S3Response> {
    // Policies see the body's values under the names of the headers that set them in an upload.
    let headers = match &change {
        VersionChange::Retention { retention: Some(Retention { mode, until }), .. } => {
            vec![(MODE, mode.name().to_owned()), (UNTIL, date::iso8601_string(until.0))]
        }
        VersionChange::LegalHold(is_on) => vec![(LEGAL_HOLD, if *is_on { "ON" } else { "OFF" }.to_owned())],
        _ => Vec::new(),
    };
    let changed = call.change_version(bucket, Values { headers, ..Values::default() }, change).await?;
    let mut response = response::empty(StatusCode::OK);
    object_headers::set_version(response.headers_mut(), changed.version_id, changed.versioning);
    Ok(response)
}

pub(super) async fn get_retention(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let retention = head(call, bucket).await?.lock.and_then(|lock| lock.retention);
    let Retention { mode, until } = retention.ok_or_else(|| S3Error::new(&code::NO_SUCH_OBJECT_LOCK_CONFIGURATION))?;
    let mut writer = XmlWriter::new(192);
    writer.open_root("Retention");
    writer.text("Mode", mode.name());
    writer.bytes("RetainUntilDate", &date::iso8601(until.0));
    writer.close("Retention");
    Ok(response::xml(writer))
}

pub(super) async fn put_retention(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let retention = parse_retention(&document)?;
    let bypasses_governance = bypasses_governance(call, bucket, call.key()?, None);
    change(call, bucket, VersionChange::Retention { retention, bypasses_governance }).await
}

/// Parses a `Retention`. An empty document removes the retention.
pub fn parse_retention(document: &[u8]) -> S3Result<Option<Retention>> {
    let root = documents::RETENTION.parse(document)?;
    if root.children.is_empty() {
        return Ok(None);
    }
    if root.child("EventHold").is_some_and(|hold| hold.word() != "OFF") || root.child("EventHoldDuration").is_some() {
        return Err(S3Error::not_implemented("EventHold", &feature::EVENT_HOLDS));
    }
    let mode = root.child_text("Mode").and_then(RetentionMode::parse).ok_or_else(reader::malformed)?;
    let until = root.child_text("RetainUntilDate").and_then(date::parse_iso8601).ok_or_else(reader::malformed)?;
    Ok(Some(Retention { mode, until: WallTime(until) }))
}

pub(super) async fn get_legal_hold(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let hold = head(call, bucket).await?.lock.unwrap_or_default().legal_hold;
    let status = status_of(hold).ok_or_else(|| S3Error::new(&code::NO_SUCH_OBJECT_LOCK_CONFIGURATION))?;
    let mut writer = XmlWriter::new(128);
    writer.open_root("LegalHold");
    writer.text("Status", status);
    writer.close("LegalHold");
    Ok(response::xml(writer))
}

pub(super) async fn put_legal_hold(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let is_on = parse_legal_hold(&document)?;
    change(call, bucket, VersionChange::LegalHold(is_on)).await
}

/// Parses a `LegalHold` and returns whether it is on.
pub fn parse_legal_hold(document: &[u8]) -> S3Result<bool> {
    match documents::LEGAL_HOLD.parse(document)?.child_text("Status") {
        Some("ON") => Ok(true),
        Some("OFF") => Ok(false),
        _ => Err(reader::malformed()),
    }
}

fn status_of(hold: LegalHold) -> Option<&'static str> {
    match hold {
        LegalHold::Never => None,
        LegalHold::On => Some("ON"),
        LegalHold::Off => Some("OFF"),
    }
}

// -- headers --------------------------------------------------------------------------------------------------------------------

/// Whether the request bypasses governance mode. If the client asks for it without permission, the retention simply applies.
pub(super) fn bypasses_governance(call: &S3Call<'_>, bucket: &Bucket, key: &ObjectKey, values: Option<&Values>) -> bool {
    let is_requested = call.header(BYPASS).is_some_and(|value| value.eq_ignore_ascii_case(b"true"));
    if !is_requested {
        return false;
    }
    let request = call.access_request(Action::BypassGovernanceRetention, Some(bucket), Some(key.as_str()));
    call.decide(&request, values).is_allowed()
}

/// Parses and authorizes the lock headers of a write.
pub(super) fn parse_for_write(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<Option<ObjectLock>> {
    let text = |name: &str| call.header(name).map(|value| String::from_utf8_lossy(value).into_owned());
    let mode = text(MODE);
    let until = text(UNTIL);
    let hold = text(LEGAL_HOLD);
    let key = call.key.as_ref().map(ObjectKey::as_str);
    let retention = match (mode, until) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let unknown = || S3Error::invalid_argument(MODE, &mode, "Unknown wormMode directive.");
            let no_date =
                || S3Error::invalid_argument(UNTIL, &until, "The retain until date must be provided in ISO 8601 format");
            call.require(Action::PutObjectRetention, Some(bucket), key)?;
            let mode = RetentionMode::parse(&mode).ok_or_else(unknown)?;
            Some(Retention { mode, until: WallTime(date::parse_iso8601(&until).ok_or_else(no_date)?) })
        }
        (mode, _) => {
            let missing = if mode.is_none() { MODE } else { UNTIL };
            let message = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied";
            return Err(S3Error::invalid_argument(missing, "", message));
        }
    };
    let legal_hold = match hold.as_deref() {
        None => LegalHold::Never,
        Some(status @ ("ON" | "OFF")) => {
            call.require(Action::PutObjectLegalHold, Some(bucket), key)?;
            if status == "ON" { LegalHold::On } else { LegalHold::Off }
        }
        Some(other) => {
            return Err(S3Error::invalid_argument(LEGAL_HOLD, other, "Legal Hold must be either of 'ON' or 'OFF'"));
        }
    };
    Ok((retention.is_some() || hold.is_some()).then_some(ObjectLock { retention, legal_hold }))
}

/// Sets the headers that report a version's lock.
pub(super) fn set_headers(headers: &mut HeaderMap, lock: Option<ObjectLock>) {
    let Some(ObjectLock { retention, legal_hold }) = lock else { return };
    if let Some(Retention { mode, until }) = retention {
        headers.insert(MODE, HeaderValue::from_static(mode.name()));
        response::set(headers, HeaderName::from_static(UNTIL), date::iso8601(until.0).to_vec());
    }
    if let Some(status) = status_of(legal_hold) {
        headers.insert(LEGAL_HOLD, HeaderValue::from_static(status));
    }
}

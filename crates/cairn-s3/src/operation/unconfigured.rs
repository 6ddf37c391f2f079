//! Default responses for bucket configurations that Cairn does not store.
//!
//! Terraform, `mc` and backup tools read these configurations by default. Where AWS's response for an unconfigured bucket is also
//! true for Cairn, they get that response. Setting a configuration to anything but its default returns `NotImplemented`.

use cairn_store::api::{Bucket, BucketConfigChange};
use cairn_types::ObjectKey;
use cairn_types::records::{AccelerationRecord, OfBucket, Registered};
use http::StatusCode;

use super::S3Call;
use super::tagging::version_error;
use crate::auth::authorizer::Action;
use crate::error::{Code, S3Error, S3Result, code};
use crate::feature;
use crate::http::query::Query;
use crate::http::response::{self, S3Response};
use crate::xml::reader;
use crate::xml::writer::XmlWriter;

/// The response to a request about a configuration that Cairn does not store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unconfigured {
    /// A read fails with this "not found" code.
    Absent(&'static Code),
    /// `GetBucketAbac`: disabled.
    Abac,
    /// `GetBucketRequestPayment`: the owner pays.
    RequestPayment,
    /// `GetBucketAccelerateConfiguration`: suspended if a client has set that status, and otherwise empty.
    Acceleration,
    /// A read of configurations with IDs returns an empty list with this root element.
    EmptyList(&'static str),
    /// A delete of a configuration with an ID fails with `NoSuchConfiguration`.
    NoSuchId,
    /// A delete succeeds, because the configuration is absent already.
    Deleted,
    /// A write succeeds only if it sets the default.
    SetDefault(FixedSetting),
}

/// A configuration that may be set only to its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FixedSetting {
    /// `PutBucketAbac`: disabled.
    Abac,
    /// `PutBucketAccelerateConfiguration`: suspended.
    Acceleration,
    /// `PutBucketRequestPayment`: the owner pays.
    RequestPayment,
}

impl Unconfigured {
    /// Whether the request is a write or a delete.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Self::NoSuchId | Self::Deleted | Self::SetDefault(_))
    }
}

/// Replaces the general action of an operation without a handler by the one that AWS names for its subresource.
pub(super) fn specific_action(general: Action, query: &Query<'_>) -> Action {
    use Action as A;
    const ACTIONS: &[(&str, Action, Action)] = &[
        ("accelerate", A::GetAccelerateConfiguration, A::PutAccelerateConfiguration),
        ("analytics", A::GetAnalyticsConfiguration, A::PutAnalyticsConfiguration),
        ("intelligent-tiering", A::GetIntelligentTieringConfiguration, A::PutIntelligentTieringConfiguration),
        ("inventory", A::GetInventoryConfiguration, A::PutInventoryConfiguration),
        ("metrics", A::GetMetricsConfiguration, A::PutMetricsConfiguration),
        ("requestPayment", A::GetBucketRequestPayment, A::PutBucketRequestPayment),
    ];
    let requested = || ACTIONS.iter().find(|(subresource, ..)| query.has(subresource));
    match general {
        A::GetBucketConfiguration => requested().map_or(general, |(_, get, _)| *get),
        A::PutBucketConfiguration => requested().map_or(general, |(.., put)| *put),
        _ => general,
    }
}

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket, what: Unconfigured) -> S3Result<S3Response> {
    let mut writer = XmlWriter::new(512);
    match what {
        Unconfigured::Absent(code) => return Err(S3Error::new(code).field("BucketName", call.bucket_name)),
        Unconfigured::EmptyList(_) if call.query.has("id") => return Err(S3Error::new(&code::NO_SUCH_CONFIGURATION)),
        Unconfigured::NoSuchId => return Err(S3Error::new(&code::NO_SUCH_CONFIGURATION)),
        Unconfigured::SetDefault(what) => return set_default(call, bucket, what).await,
        Unconfigured::Deleted => return Ok(response::empty(StatusCode::NO_CONTENT)),
        Unconfigured::Abac => {
            writer.open_root("AbacStatus");
            writer.text("Status", "Disabled");
            writer.close("AbacStatus");
        }
        Unconfigured::RequestPayment => {
            writer.open_root("RequestPaymentConfiguration");
            writer.text("Payer", "BucketOwner");
            writer.close("RequestPaymentConfiguration");
        }
        Unconfigured::EmptyList(name) => {
            writer.open_root(name);
            writer.value("IsTruncated", false);
            writer.close(name);
        }
        Unconfigured::Acceleration => {
            writer.open_root("AccelerateConfiguration");
            writer.optional("Status", is_recorded::<AccelerationRecord>(bucket).then_some("Suspended"));
            writer.close("AccelerateConfiguration");
        }
    }
    Ok(response::xml(writer))
}

/// Succeeds only if the request sets the configuration to its default.
async fn set_default(call: &mut S3Call<'_>, bucket: &Bucket, what: FixedSetting) -> S3Result<S3Response> {
    let (operation, feature, root_name) = match what {
        FixedSetting::Abac => ("PutBucketAbac", &feature::ABAC, "AbacStatus"),
        FixedSetting::Acceleration => {
            ("PutBucketAccelerateConfiguration", &feature::TRANSFER_ACCELERATION, "AccelerateConfiguration")
        }
        FixedSetting::RequestPayment => ("PutBucketRequestPayment", &feature::REQUESTER_PAYS, "RequestPaymentConfiguration"),
    };
    let root = reader::parse(&call.document(call.limits().xml_bytes_max).await?, root_name)?;
    let is_off = |element: &str, off: &str, on: &str| match root.child_text(element) {
        Some(value) if value == off || value == on => Ok(value == off),
        _ => Err(reader::malformed()),
    };
    let is_default = match what {
        FixedSetting::Abac => is_off("Status", "Disabled", "Enabled")?,
        FixedSetting::Acceleration => is_off("Status", "Suspended", "Enabled")?,
        FixedSetting::RequestPayment => is_off("Payer", "BucketOwner", "Requester")?,
    };
    if !is_default {
        return Err(S3Error::not_implemented(operation, feature));
    }
    if what == FixedSetting::Acceleration {
        record_disabled(call, bucket, &AccelerationRecord { is_enabled: false }).await?;
    }
    Ok(response::empty(StatusCode::OK))
}

/// Whether a client has turned the feature off.
pub(super) fn is_recorded<T: Registered<OfBucket>>(bucket: &Bucket) -> bool {
    matches!(bucket.config.get::<T>(), Ok(Some(_)))
}

/// Records that a client has turned a feature off.
pub(super) async fn record_disabled<T: Registered<OfBucket>>(call: &S3Call<'_>, bucket: &Bucket, record: &T) -> S3Result<()> {
    if is_recorded::<T>(bucket) {
        return Ok(());
    }
    Ok(call.change_config(bucket, BucketConfigChange::put(record)).await?)
}

/// `ListObjectAnnotations`. No object has an annotation.
pub(super) async fn list_annotations(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.head_version(bucket).await?.map_err(version_error)?;
    let mut writer = XmlWriter::new(512);
    writer.open_root("ListObjectAnnotationsOutput");
    writer.text("Annotations", "");
    writer.text("Bucket", call.bucket_name);
    writer.optional("Key", call.key.as_ref().map(ObjectKey::as_str));
    writer.value("AnnotationCount", 0);
    writer.close("ListObjectAnnotationsOutput");
    Ok(response::xml(writer))
}

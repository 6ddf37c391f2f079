//! Default responses for bucket configurations that Cairn does not store.
//!
//! Terraform, `mc` and backup tools read these configurations by default. Where AWS's response for an unconfigured bucket is also
//! true for Cairn, they get that response. Setting a configuration to anything but its default returns `NotImplemented`.

use cairn_store::api::{Bucket, GetObject, StoreError};
use http::StatusCode;

use super::{Call, delete_marker_error};
use crate::error::{Code, S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::xml::reader;
use crate::xml::writer::XmlWriter;

/// The response to a request about a configuration that Cairn does not store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unconfigured {
    /// A read fails with this "not found" code.
    Absent(&'static Code),
    /// A delete succeeds, because there is nothing to delete.
    AlreadyRemoved,
    /// `GetBucketAcl`, `GetObjectAcl`: the owner has full control, and ACLs are disabled.
    Acl,
    /// `GetBucketAbac`: disabled.
    Abac,
    /// `GetBucketRequestPayment`: the owner pays.
    RequestPayment,
    /// A read returns an empty document with this root element.
    Empty(&'static str),
    /// A read of configurations with IDs returns an empty list with this root element.
    EmptyList(&'static str),
    /// A delete of a configuration with an ID fails with `NoSuchConfiguration`.
    NoSuchId,
    /// A write succeeds only if it sets the default.
    SetDefault(FixedSetting),
}

/// A configuration that may be set only to its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FixedSetting {
    /// `PutBucketAcl`, `PutObjectAcl`: only the owner has access.
    Acl,
    /// `PutBucketAbac`: disabled.
    Abac,
    /// `PutBucketLogging`: no target bucket.
    Logging,
    /// `PutBucketNotificationConfiguration`: no destinations.
    Notification,
    /// `PutBucketRequestPayment`: the owner pays.
    RequestPayment,
}

impl Unconfigured {
    /// Whether the request is a write or a delete.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Self::AlreadyRemoved | Self::NoSuchId | Self::SetDefault(_))
    }
}

pub(super) async fn run(call: &mut Call<'_>, bucket: &Bucket, what: Unconfigured) -> S3Result<S3Response> {
    let version = match &call.key {
        // An object subresource requires the object to exist.
        Some(key) => {
            let version_id = call.version_id()?;
            let request = GetObject { bucket: bucket.id, key: key.clone(), version_id, part_number: None };
            let head = call.store().head_object(request).await.map_err(|error| match error {
                StoreError::IsDeleteMarker { version_id: marker, last_modified_ms } => {
                    delete_marker_error(marker, last_modified_ms, version_id.is_some() || what.is_change())
                }
                other => other.into(),
            })?;
            Some(head)
        }
        None => None,
    };
    let mut writer = XmlWriter::new(512);
    match what {
        Unconfigured::Absent(code) => return Err(S3Error::new(code).field("BucketName", call.bucket_name)),
        Unconfigured::AlreadyRemoved => return Ok(response::empty(StatusCode::NO_CONTENT)),
        Unconfigured::EmptyList(_) if call.query.has("id") => return Err(S3Error::new(&code::NO_SUCH_CONFIGURATION)),
        Unconfigured::NoSuchId => return Err(S3Error::new(&code::NO_SUCH_CONFIGURATION)),
        Unconfigured::SetDefault(what) => return set_default(call, bucket, what).await,
        Unconfigured::Acl => {
            writer.open_root("AccessControlPolicy");
            writer.open("Owner");
            writer.value("ID", bucket.owner);
            writer.text("DisplayName", &bucket.owner_name);
            writer.close("Owner");
            writer.open("AccessControlList");
            writer.open("Grant");
            writer.open("Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\"");
            writer.value("ID", bucket.owner);
            writer.text("DisplayName", &bucket.owner_name);
            writer.close("Grantee");
            writer.text("Permission", "FULL_CONTROL");
            writer.close("Grant");
            writer.close("AccessControlList");
            writer.close("AccessControlPolicy");
        }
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
        Unconfigured::Empty(name) => {
            writer.open_root(name);
            writer.close(name);
        }
    }
    let mut response = response::xml(writer);
    if let Some(head) = version {
        super::object_headers::set_version(response.headers_mut(), head.version_id, head.versioning);
    }
    Ok(response)
}

/// Succeeds only if the request sets the configuration to its default.
async fn set_default(call: &mut Call<'_>, bucket: &Bucket, what: FixedSetting) -> S3Result<S3Response> {
    let (operation, feature, root_name) = match what {
        FixedSetting::Acl => return set_default_acl(call, bucket).await,
        FixedSetting::Abac => ("PutBucketAbac", &feature::ABAC, "AbacStatus"),
        FixedSetting::Logging => ("PutBucketLogging", &feature::LOGGING, "BucketLoggingStatus"),
        FixedSetting::Notification => {
            ("PutBucketNotificationConfiguration", &feature::NOTIFICATIONS, "NotificationConfiguration")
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
        FixedSetting::RequestPayment => is_off("Payer", "BucketOwner", "Requester")?,
        // An empty document turns the feature off (AWS).
        _ => root.children.is_empty(),
    };
    if is_default { Ok(response::empty(StatusCode::OK)) } else { Err(S3Error::not_implemented(operation, feature)) }
}

/// Accepts a canned ACL or a document that grants access only to the owner. Headers with other grants have already been rejected.
async fn set_default_acl(call: &mut Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let is_canned = call.header("x-amz-acl").is_some();
    let document = call.document(call.limits().xml_bytes_max).await?;
    match (is_canned, document.is_empty()) {
        (true, true) => {}
        (true, false) => return Err(S3Error::new(&code::UNEXPECTED_CONTENT)),
        (false, true) => return Err(S3Error::new(&code::MISSING_SECURITY_HEADER).field("MissingHeaderName", "x-amz-acl")),
        (false, false) => {
            let malformed = || S3Error::new(&code::MALFORMED_ACL);
            let root = reader::parse(&document, "AccessControlPolicy").map_err(|_| malformed())?;
            let list = root.child("AccessControlList").filter(|_| root.child("Owner").is_some()).ok_or_else(malformed)?;
            let owner = bucket.owner.to_string();
            if list.child("Grant").is_none() {
                // An empty list would take away the owner's access too.
                return Err(S3Error::new(&code::ACCESS_CONTROL_LIST_NOT_SUPPORTED));
            }
            for grant in list.children_named("Grant") {
                let (grantee, permission) = (grant.child("Grantee"), grant.child_text("Permission"));
                let (Some(grantee), Some(permission)) = (grantee, permission) else { return Err(malformed()) };
                if permission != "FULL_CONTROL" || grantee.child_text("ID") != Some(owner.as_str()) {
                    return Err(S3Error::new(&code::ACCESS_CONTROL_LIST_NOT_SUPPORTED));
                }
            }
        }
    }
    Ok(response::empty(StatusCode::OK))
}

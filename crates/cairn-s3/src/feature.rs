//! The S3 features that Cairn does not support, each with its alternative.
//!
//! [`S3Error::not_implemented`](crate::error::S3Error::not_implemented) is the only way to build a 501 response, and it requires
//! one of these. Every 501 therefore names the feature and tells the user what to do instead.

/// An unsupported S3 feature.
#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    /// AWS's name for the feature, as it reads after "Cairn does not support".
    pub(crate) name: &'static str,
    /// What the user can do instead, as a full sentence.
    pub(crate) alternative: &'static str,
}

macro_rules! features {
    ($($constant:ident = $name:literal, $alternative:literal;)*) => {
        $(
            pub(crate) static $constant: Feature = Feature { name: $name, alternative: $alternative };
            const _: () = assert!(!$name.is_empty() && !$alternative.is_empty());
        )*

        #[cfg(test)]
        static ALL: &[&Feature] = &[$(&$constant),*];
    };
}

features! {
    ABAC = "attribute-based access control", "Create a key for each bucket with `cairn admin key create --bucket BUCKET`.";
    ACCOUNT_NAMESPACES = "account regional namespaces", "Omit the header. Each tenant has its own bucket names.";
    ANNOTATIONS = "object annotations", "Use object tags or user metadata.";
    APPEND = "appending to objects", "Upload the whole object again, or extend a copy of it with UploadPartCopy.";
    BUCKET_REPORTS = "storage analytics and request metrics", "Use the gateway's per-bucket Prometheus metrics.";
    DIRECTORY_BUCKETS = "directory buckets", "Use a general purpose bucket and the STANDARD storage class.";
    EVENT_HOLDS = "Object Lock event holds", "Use a legal hold or a retention period.";
    INTELLIGENT_TIERING = "Intelligent-Tiering archive tiers", "Omit the configuration. All objects are stored in one tier.";
    INVENTORY = "S3 Inventory and S3 Metadata", "List the bucket with ListObjectsV2 or ListObjectVersions.";
    MFA_DELETE = "MFA delete", "Protect object versions with Object Lock.";
    MINIO_ADMIN = "MinIO's admin API", "Use `cairn admin`.";
    OTHER_CONDITIONS = "other preconditions on this operation",
        "Use either If-Match with an ETag, or If-None-Match: * for a write. AbortMultipartUpload takes no precondition.";
    OTHER_CONTROL = "other S3 Control operations", "Configure each bucket with the S3 API.";
    OTHER_DESTINATIONS = "other event destinations", "Send events to a webhook or to Kafka with a QueueConfiguration.";
    OTHER_ENCRYPTION = "other encryption options",
        "Use AES256, aws:kms or a customer-provided key. To change an object's key, copy the object onto itself.";
    OTHER_REPLICATION = "other replication options", "Omit the option, and give all rules the same destination bucket.";
    PART_READS = "reading the parts of an upload", "Complete the upload, and use GetObject with partNumber.";
    PREFIX_EXCLUSION = "MinIO's versioning exclusions", "Keep unversioned objects in a separate bucket.";
    RENAME = "renaming objects", "Use CopyObject and DeleteObject. A copy within a bucket moves no data.";
    REQUESTER_PAYS = "Requester Pays", "Keep the payer set to BucketOwner.";
    SELECT = "S3 Select", "Use a query engine that reads byte ranges, such as DuckDB.";
    SIGNATURE_V4A = "Signature Version 4A", "Configure the client to sign with AWS4-HMAC-SHA256.";
    SIGNED_POST = "request signatures on POST Object", "Sign only the policy in the form, or use PutObject.";
    TARGET_GRANTS = "grants on log objects", "Omit TargetGrants, and give access with the target bucket's policy.";
    TORRENT = "BitTorrent downloads", "Use GetObject or a presigned URL.";
    TRANSFER_ACCELERATION = "Transfer Acceleration", "Connect to the nearest gateway.";
    UNKNOWN_OPERATION = "operations outside its S3 compatibility list",
        "Check the method and the query string against docs/reference/s3-compatibility.md.";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::S3Error;

    #[test]
    fn every_501_names_its_feature_and_alternative_and_is_documented() {
        let page = include_str!("../../../docs/reference/s3-compatibility.md").to_lowercase();
        for feature in ALL {
            let error = S3Error::not_implemented("PutThing", feature);
            assert_eq!(error.code().status, 501);
            for part in ["PutThing", feature.name, feature.alternative] {
                assert!(error.message().contains(part), "{error}");
            }
            assert!(page.contains(&format!("| {} |", feature.name.to_lowercase())), "the page has no row for {}", feature.name);
        }
    }
}

//! The IAM actions that Cairn authorizes (AWS, "Actions, resources, and condition keys for Amazon S3").

use cairn_types::records::Access;

/// The type of resource that an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceType {
    /// No particular bucket.
    Service,
    /// `arn:aws:s3:::BUCKET`.
    Bucket,
    /// `arn:aws:s3:::BUCKET/KEY`.
    Object,
}

/// Declares each action: variant, IAM name, resource type, and the access level that a key's grant needs.
macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident => $name:literal, $resource:ident, $access:ident;)*) => {
        /// An IAM action. As on AWS, a configuration without a `Delete` action is deleted with its `Put` action.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "named as in IAM")]
        pub enum Action {
            $($(#[$doc])* $variant,)*
        }

        impl Action {
            /// All actions.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in policies, such as `s3:GetObject`.
            pub fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// The type of resource that the action applies to.
            pub fn resource_type(self) -> ResourceType {
                const TYPES: &[ResourceType] = &[$(ResourceType::$resource),*];
                TYPES[self as usize]
            }

            /// The access level that a key's grant needs for this action.
            pub fn access(self) -> Access {
                const LEVELS: &[Access] = &[$(Access::$access),*];
                LEVELS[self as usize]
            }
        }
    };
}

actions! {
    ListAllMyBuckets => "s3:ListAllMyBuckets", Service, Read;
    CreateBucket => "s3:CreateBucket", Bucket, Administer;
    DeleteBucket => "s3:DeleteBucket", Bucket, Administer;
    ListBucket => "s3:ListBucket", Bucket, Read;
    /// `s3:ListBucket` in policies. It is separate because it lists nothing, so a key with a prefix may use it.
    HeadBucket => "s3:ListBucket", Bucket, Read;
    ListBucketVersions => "s3:ListBucketVersions", Bucket, Read;
    ListBucketMultipartUploads => "s3:ListBucketMultipartUploads", Bucket, Read;
    GetBucketLocation => "s3:GetBucketLocation", Bucket, Read;
    GetBucketPolicyStatus => "s3:GetBucketPolicyStatus", Bucket, Read;
    GetBucketVersioning => "s3:GetBucketVersioning", Bucket, Read;
    PutBucketVersioning => "s3:PutBucketVersioning", Bucket, Administer;
    GetBucketTagging => "s3:GetBucketTagging", Bucket, Read;
    PutBucketTagging => "s3:PutBucketTagging", Bucket, Administer;
    ListTagsForResource => "s3:ListTagsForResource", Bucket, Read;
    TagResource => "s3:TagResource", Bucket, Administer;
    UntagResource => "s3:UntagResource", Bucket, Administer;
    GetBucketObjectLockConfiguration => "s3:GetBucketObjectLockConfiguration", Bucket, Read;
    PutBucketObjectLockConfiguration => "s3:PutBucketObjectLockConfiguration", Bucket, Administer;
    GetBucketCors => "s3:GetBucketCORS", Bucket, Read;
    PutBucketCors => "s3:PutBucketCORS", Bucket, Administer;
    GetBucketPolicy => "s3:GetBucketPolicy", Bucket, Read;
    PutBucketPolicy => "s3:PutBucketPolicy", Bucket, Administer;
    GetBucketAcl => "s3:GetBucketAcl", Bucket, Read;
    PutBucketAcl => "s3:PutBucketAcl", Bucket, Administer;
    GetBucketOwnershipControls => "s3:GetBucketOwnershipControls", Bucket, Read;
    PutBucketOwnershipControls => "s3:PutBucketOwnershipControls", Bucket, Administer;
    GetBucketPublicAccessBlock => "s3:GetBucketPublicAccessBlock", Bucket, Read;
    PutBucketPublicAccessBlock => "s3:PutBucketPublicAccessBlock", Bucket, Administer;
    GetBucketWebsite => "s3:GetBucketWebsite", Bucket, Read;
    PutBucketWebsite => "s3:PutBucketWebsite", Bucket, Administer;
    GetLifecycleConfiguration => "s3:GetLifecycleConfiguration", Bucket, Read;
    PutLifecycleConfiguration => "s3:PutLifecycleConfiguration", Bucket, Administer;
    GetEncryptionConfiguration => "s3:GetEncryptionConfiguration", Bucket, Read;
    PutEncryptionConfiguration => "s3:PutEncryptionConfiguration", Bucket, Administer;
    GetBucketLogging => "s3:GetBucketLogging", Bucket, Read;
    PutBucketLogging => "s3:PutBucketLogging", Bucket, Administer;
    GetBucketNotification => "s3:GetBucketNotification", Bucket, Read;
    PutBucketNotification => "s3:PutBucketNotification", Bucket, Administer;
    GetBucketRequestPayment => "s3:GetBucketRequestPayment", Bucket, Read;
    PutBucketRequestPayment => "s3:PutBucketRequestPayment", Bucket, Administer;
    GetAccelerateConfiguration => "s3:GetAccelerateConfiguration", Bucket, Read;
    PutAccelerateConfiguration => "s3:PutAccelerateConfiguration", Bucket, Administer;
    GetReplicationConfiguration => "s3:GetReplicationConfiguration", Bucket, Read;
    PutReplicationConfiguration => "s3:PutReplicationConfiguration", Bucket, Administer;
    GetAnalyticsConfiguration => "s3:GetAnalyticsConfiguration", Bucket, Read;
    PutAnalyticsConfiguration => "s3:PutAnalyticsConfiguration", Bucket, Administer;
    GetIntelligentTieringConfiguration => "s3:GetIntelligentTieringConfiguration", Bucket, Read;
    PutIntelligentTieringConfiguration => "s3:PutIntelligentTieringConfiguration", Bucket, Administer;
    GetInventoryConfiguration => "s3:GetInventoryConfiguration", Bucket, Read;
    PutInventoryConfiguration => "s3:PutInventoryConfiguration", Bucket, Administer;
    GetMetricsConfiguration => "s3:GetMetricsConfiguration", Bucket, Read;
    PutMetricsConfiguration => "s3:PutMetricsConfiguration", Bucket, Administer;
    DeleteBucketPolicy => "s3:DeleteBucketPolicy", Bucket, Administer;
    DeleteBucketWebsite => "s3:DeleteBucketWebsite", Bucket, Administer;
    /// Reads a bucket configuration that has no action of its own here.
    GetBucketConfiguration => "s3:GetBucketConfiguration", Bucket, Read;
    /// Changes a bucket configuration that has no action of its own here.
    PutBucketConfiguration => "s3:PutBucketConfiguration", Bucket, Administer;
    GetObject => "s3:GetObject", Object, Read;
    GetObjectVersion => "s3:GetObjectVersion", Object, Read;
    GetObjectAcl => "s3:GetObjectAcl", Object, Read;
    GetObjectVersionAcl => "s3:GetObjectVersionAcl", Object, Read;
    GetObjectTagging => "s3:GetObjectTagging", Object, Read;
    GetObjectVersionTagging => "s3:GetObjectVersionTagging", Object, Read;
    GetObjectRetention => "s3:GetObjectRetention", Object, Read;
    GetObjectLegalHold => "s3:GetObjectLegalHold", Object, Read;
    /// It changes nothing, because every object is readable at once.
    RestoreObject => "s3:RestoreObject", Object, Read;
    ListMultipartUploadParts => "s3:ListMultipartUploadParts", Object, Read;
    PutObject => "s3:PutObject", Object, Write;
    AbortMultipartUpload => "s3:AbortMultipartUpload", Object, Write;
    DeleteObject => "s3:DeleteObject", Object, Write;
    DeleteObjectVersion => "s3:DeleteObjectVersion", Object, Write;
    PutObjectAcl => "s3:PutObjectAcl", Object, Write;
    PutObjectVersionAcl => "s3:PutObjectVersionAcl", Object, Write;
    PutObjectTagging => "s3:PutObjectTagging", Object, Write;
    PutObjectVersionTagging => "s3:PutObjectVersionTagging", Object, Write;
    DeleteObjectTagging => "s3:DeleteObjectTagging", Object, Write;
    DeleteObjectVersionTagging => "s3:DeleteObjectVersionTagging", Object, Write;
    PutObjectRetention => "s3:PutObjectRetention", Object, Write;
    PutObjectLegalHold => "s3:PutObjectLegalHold", Object, Write;
    /// Marks a new version as a replica. The request needs `s3:PutObject` too.
    ReplicateObject => "s3:ReplicateObject", Object, Write;
    BypassGovernanceRetention => "s3:BypassGovernanceRetention", Object, Administer;
}

impl Action {
    /// Finds an action by its IAM name. Case and the `s3:` prefix do not matter.
    pub fn parse(text: &str) -> Option<Self> {
        let is_named = |name: &str| name.eq_ignore_ascii_case(text) || name["s3:".len()..].eq_ignore_ascii_case(text);
        Self::ALL.iter().copied().find(|action| is_named(action.name()))
    }

    /// The action that replaces this one when the request names a version.
    #[must_use]
    pub fn on_version(self) -> Self {
        match self {
            Self::GetObject => Self::GetObjectVersion,
            Self::GetObjectAcl => Self::GetObjectVersionAcl,
            Self::PutObjectAcl => Self::PutObjectVersionAcl,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            Self::PutObjectTagging => Self::PutObjectVersionTagging,
            Self::DeleteObjectTagging => Self::DeleteObjectVersionTagging,
            Self::DeleteObject => Self::DeleteObjectVersion,
            other => other,
        }
    }

    /// Whether the action lists keys under a prefix.
    pub fn is_listing(self) -> bool {
        matches!(self, Self::ListBucket | Self::ListBucketVersions | Self::ListBucketMultipartUploads)
    }

    /// Whether the action reads or changes a version that must exist. Only these actions can depend on the version's ACL or tags.
    pub fn needs_existing_object(self) -> bool {
        self.resource_type() == ResourceType::Object
            && !matches!(
                self,
                Self::PutObject
                    | Self::ReplicateObject
                    | Self::DeleteObject
                    | Self::DeleteObjectVersion
                    | Self::AbortMultipartUpload
                    | Self::ListMultipartUploadParts
                    | Self::BypassGovernanceRetention
            )
    }

    pub(crate) fn manages_policy(self) -> bool {
        matches!(self, Self::GetBucketPolicy | Self::PutBucketPolicy | Self::DeleteBucketPolicy)
    }

    /// The bit that represents this action in a set of actions.
    pub(crate) fn bit(self) -> u128 {
        const _: () = assert!(Action::ALL.len() <= 128);
        1 << self as u32
    }
}

impl std::fmt::Display for Action {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

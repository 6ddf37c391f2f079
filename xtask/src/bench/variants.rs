//! Peers that are Cairn itself with one feature enabled on the bucket. Each shows what that feature costs.

/// A policy of 20 statements. Its denials apply to the measured reads until their conditions are evaluated, and the statement
/// that makes `read/` public comes last.
const POLICY: &str = include_str!("policy.json");
const SSE_S3: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
                      </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
const LOGGING: &str = "<BucketLoggingStatus><LoggingEnabled><TargetBucket>bench-logs</TargetBucket>\
                       <TargetPrefix>logs/</TargetPrefix></LoggingEnabled></BucketLoggingStatus>";

/// A feature to measure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Variant {
    /// A bucket policy, with signed requests.
    Policy,
    /// The same policy, with anonymous requests. Only GETs are measured.
    Anonymous,
    /// Default encryption with SSE-S3.
    SseS3,
    /// Server access logs to a second bucket.
    Logging,
}

impl Variant {
    /// The subresource of a bucket that configures the feature.
    pub fn subresource(self) -> &'static str {
        match self {
            Self::Policy | Self::Anonymous => "policy",
            Self::SseS3 => "encryption",
            Self::Logging => "logging",
        }
    }

    /// The document that enables the feature on an empty bucket.
    pub fn document(self) -> &'static str {
        match self {
            Self::Policy | Self::Anonymous => POLICY,
            Self::SseS3 => SSE_S3,
            Self::Logging => LOGGING,
        }
    }

    /// The bucket that the configuration refers to, if any.
    pub fn target_bucket(self) -> Option<&'static str> {
        (self == Self::Logging).then_some("bench-logs")
    }
}

//! S3 errors: a code, an HTTP status, a message and optional fields.
//!
//! They follow AWS's "Error responses" in the S3 API reference, or AWS's observed behaviour where that page is silent. A message
//! is never empty. An error never contains a secret or a value derived from one (invariant 7).

use std::borrow::Cow;
use std::fmt;

use cairn_policy::Reason;
use cairn_store::api::{EndedKey, LockRefusal, StoreError};
use cairn_store::encryption::KeyRefusal;
use cairn_types::VersionId;
use cairn_types::records::Suspension;
use http::StatusCode;

use crate::feature::Feature;

/// The result of an S3 operation.
pub type S3Result<T> = Result<T, S3Error>;

/// An error code with its status and default message.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    /// The `Code` element, which clients match on.
    pub name: &'static str,
    /// The HTTP status.
    pub status: StatusCode,
    /// The default message.
    pub message: &'static str,
}

macro_rules! codes {
    ($($(#[$attribute:meta])* $constant:ident = $name:literal, $status:ident, $message:literal;)*) => {
        /// The error codes that Cairn returns.
        #[allow(missing_docs, reason = "the name, status and message document each code")]
        pub mod code {
            use super::{Code, StatusCode};
            $($(#[$attribute])* pub static $constant: Code = Code { name: $name, status: StatusCode::$status, message: $message };)*

            /// The first code with this name.
            #[must_use]
            pub fn named(name: &str) -> Option<&'static Code> {
                static ALL: &[&Code] = &[$(&$constant),*];
                ALL.iter().copied().find(|code| code.name == name)
            }

            $(const _: () = assert!(!$message.is_empty(), "every error code has a message");)*
        }
    };
}

codes! {
    ACCESS_DENIED = "AccessDenied", FORBIDDEN, "Access Denied";
    ACCOUNT_PROBLEM = "AccountProblem", FORBIDDEN, "The provider has suspended this account, so it is read-only. \
        It can still take access away, but cannot remove a Deny.";
    ALL_ACCESS_DISABLED = "AllAccessDisabled", FORBIDDEN, "The provider has suspended this account.";
    ACCESS_FORBIDDEN = "AccessForbidden", FORBIDDEN, "Access Forbidden";
    AUTHORIZATION_HEADER_MALFORMED = "AuthorizationHeaderMalformed", BAD_REQUEST, "The authorization header you provided is not valid.";
    AUTHORIZATION_QUERY_PARAMETERS_ERROR = "AuthorizationQueryParametersError", BAD_REQUEST,
        "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.";
    BAD_DIGEST = "BadDigest", BAD_REQUEST, "The Content-MD5 you specified did not match what we received.";
    BAD_REQUEST = "BadRequest", BAD_REQUEST, "An error occurred when parsing the HTTP request.";
    BUCKET_ALREADY_EXISTS = "BucketAlreadyExists", CONFLICT,
        "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please select a different name and try again.";
    BUCKET_ALREADY_OWNED_BY_YOU = "BucketAlreadyOwnedByYou", CONFLICT,
        "Your previous request to create the named bucket succeeded and you already own it.";
    BUCKET_NOT_EMPTY = "BucketNotEmpty", CONFLICT, "The bucket you tried to delete is not empty";
    ENTITY_TOO_LARGE = "EntityTooLarge", BAD_REQUEST, "Your proposed upload exceeds the maximum allowed size";
    ENTITY_TOO_SMALL = "EntityTooSmall", BAD_REQUEST, "Your proposed upload is smaller than the minimum allowed size";
    EXPIRED_TOKEN = "ExpiredToken", BAD_REQUEST, "The provided token has expired.";
    INCOMPLETE_BODY = "IncompleteBody", BAD_REQUEST, "You did not provide the number of bytes specified by the Content-Length HTTP header";
    INTERNAL_ERROR = "InternalError", INTERNAL_SERVER_ERROR, "We encountered an internal error. Please try again.";
    INCORRECT_NUMBER_OF_FILES_IN_POST_REQUEST = "IncorrectNumberOfFilesInPostRequest", BAD_REQUEST, "POST requires exactly one file upload per request.";
    INVALID_ACCESS_KEY_ID = "InvalidAccessKeyId", FORBIDDEN, "The AWS Access Key Id you provided does not exist in our records.";
    ACCESS_CONTROL_LIST_NOT_SUPPORTED = "AccessControlListNotSupported", BAD_REQUEST, "The bucket does not allow ACLs";
    ILLEGAL_LOCATION_CONSTRAINT = "IllegalLocationConstraintException", BAD_REQUEST,
        "The location constraint is incompatible for the region specific endpoint this request was sent to.";
    ILLEGAL_VERSIONING_CONFIGURATION = "IllegalVersioningConfigurationException", BAD_REQUEST, "The Versioning element must be specified";
    INVALID_BUCKET_ACL_WITH_OBJECT_OWNERSHIP = "InvalidBucketAclWithObjectOwnership", BAD_REQUEST,
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting";
    INVALID_BUCKET_ACL_WITH_BLOCK_PUBLIC_ACCESS = "InvalidBucketAclWithBlockPublicAccessError", BAD_REQUEST,
        "Bucket cannot have public ACLs set with BlockPublicAccess enabled";
    INVALID_OBJECT_STATE = "InvalidObjectState", FORBIDDEN, "Restore is not allowed for the object's current storage class";
    INVALID_STORAGE_CLASS = "InvalidStorageClass", BAD_REQUEST, "The storage class you specified is not valid";
    MALFORMED_ACL = "MalformedACLError", BAD_REQUEST, "The XML you provided was not well-formed or did not validate against our published schema";
    INVALID_ARGUMENT = "InvalidArgument", BAD_REQUEST, "Invalid Argument";
    INVALID_BUCKET_STATE = "InvalidBucketState", CONFLICT, "The request is not valid for the current state of the bucket.";
    INVALID_BUCKET_NAME = "InvalidBucketName", BAD_REQUEST, "The specified bucket is not valid.";
    INVALID_CHUNK_SIZE = "InvalidChunkSizeError", BAD_REQUEST, "Only the last chunk is allowed to have a size less than 8192 bytes";
    INVALID_DIGEST = "InvalidDigest", BAD_REQUEST, "The Content-MD5 you specified was invalid.";
    INVALID_ENCRYPTION_ALGORITHM = "InvalidEncryptionAlgorithmError", BAD_REQUEST,
        "The Encryption request you specified is not valid. Supported value: AES256.";
    INVALID_LOCATION_CONSTRAINT = "InvalidLocationConstraint", BAD_REQUEST, "The specified location-constraint is not valid";
    INVALID_PART = "InvalidPart", BAD_REQUEST,
        "One or more of the specified parts could not be found.  The part may not have been uploaded, or the specified entity tag may not match the part's entity tag.";
    INVALID_PART_NUMBER = "InvalidPartNumber", RANGE_NOT_SATISFIABLE, "The requested partnumber is not satisfiable";
    INVALID_PART_ORDER = "InvalidPartOrder", BAD_REQUEST,
        "The list of parts was not in ascending order. Parts must be ordered by part number.";
    INVALID_POLICY_DOCUMENT = "InvalidPolicyDocument", BAD_REQUEST,
        "The content of the form does not meet the conditions specified in the policy document.";
    INVALID_RANGE = "InvalidRange", RANGE_NOT_SATISFIABLE, "The requested range is not satisfiable";
    INVALID_REDIRECT_LOCATION = "InvalidRedirectLocation", BAD_REQUEST, "The website redirect location is not valid.";
    INVALID_REQUEST = "InvalidRequest", BAD_REQUEST, "Invalid Request";
    INVALID_TARGET_BUCKET_FOR_LOGGING = "InvalidTargetBucketForLogging", BAD_REQUEST, "The target bucket for logging does not exist";
    INVALID_TAG = "InvalidTag", BAD_REQUEST, "The tag provided was not a valid tag. This error can occur if the tag did not pass input validation.";
    INVALID_TOKEN = "InvalidToken", BAD_REQUEST, "The provided token is malformed or otherwise invalid.";
    INVALID_URI = "InvalidURI", BAD_REQUEST, "Couldn't parse the specified URI.";
    KEY_TOO_LONG = "KeyTooLongError", BAD_REQUEST, "Your key is too long";
    MALFORMED_POLICY = "MalformedPolicy", BAD_REQUEST, "The policy is not valid.";
    KMS_DISABLED = "KMS.DisabledException", BAD_REQUEST, "The KMS key is disabled.";
    KMS_NOT_FOUND = "KMS.NotFoundException", BAD_REQUEST, "The KMS key does not exist.";
    MALFORMED_POST_REQUEST = "MalformedPOSTRequest", BAD_REQUEST, "The body of your POST request is not well-formed multipart/form-data.";
    MALFORMED_TRAILER = "MalformedTrailerError", BAD_REQUEST,
        "The request contained trailing data that was not well-formed or did not conform to our published schema.";
    MALFORMED_XML = "MalformedXML", BAD_REQUEST, "The XML you provided was not well-formed or did not validate against our published schema";
    MAX_MESSAGE_LENGTH_EXCEEDED = "MaxMessageLengthExceeded", BAD_REQUEST, "Your request was too big.";
    MAX_POST_PRE_DATA_LENGTH_EXCEEDED = "MaxPostPreDataLengthExceeded", BAD_REQUEST,
        "Your POST request fields preceding the upload file were too large.";
    METADATA_CONFIGURATION_NOT_FOUND = "MetadataConfigurationNotFound", NOT_FOUND, "The metadata configuration was not found";
    METADATA_TOO_LARGE = "MetadataTooLarge", BAD_REQUEST, "Your metadata headers exceed the maximum allowed metadata size";
    METHOD_NOT_ALLOWED = "MethodNotAllowed", METHOD_NOT_ALLOWED, "The specified method is not allowed against this resource.";
    MISSING_CONTENT_LENGTH = "MissingContentLength", LENGTH_REQUIRED, "You must provide the Content-Length HTTP header.";
    MISSING_REQUEST_BODY = "MissingRequestBodyError", BAD_REQUEST, "Request body is empty.";
    MISSING_SECURITY_HEADER = "MissingSecurityHeader", BAD_REQUEST, "Your request was missing a required header";
    NO_SUCH_BUCKET = "NoSuchBucket", NOT_FOUND, "The specified bucket does not exist";
    NO_SUCH_BUCKET_POLICY = "NoSuchBucketPolicy", NOT_FOUND, "The bucket policy does not exist";
    NO_SUCH_CONFIGURATION = "NoSuchConfiguration", NOT_FOUND, "The specified configuration does not exist.";
    NO_SUCH_CORS_CONFIGURATION = "NoSuchCORSConfiguration", NOT_FOUND, "The CORS configuration does not exist";
    NO_SUCH_KEY = "NoSuchKey", NOT_FOUND, "The specified key does not exist.";
    NO_SUCH_LIFECYCLE_CONFIGURATION = "NoSuchLifecycleConfiguration", NOT_FOUND, "The lifecycle configuration does not exist";
    NO_SUCH_OBJECT_LOCK_CONFIGURATION = "NoSuchObjectLockConfiguration", NOT_FOUND,
        "The specified object does not have a ObjectLock configuration";
    NO_SUCH_PUBLIC_ACCESS_BLOCK_CONFIGURATION = "NoSuchPublicAccessBlockConfiguration", NOT_FOUND, "The public access block configuration was not found";
    NO_SUCH_TAG_SET = "NoSuchTagSet", NOT_FOUND, "The TagSet does not exist";
    NO_SUCH_UPLOAD = "NoSuchUpload", NOT_FOUND,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.";
    NO_SUCH_VERSION = "NoSuchVersion", NOT_FOUND, "The specified version does not exist.";
    NO_SUCH_WEBSITE_CONFIGURATION = "NoSuchWebsiteConfiguration", NOT_FOUND, "The specified bucket does not have a website configuration";
    NOT_MODIFIED = "NotModified", NOT_MODIFIED, "Not Modified";
    OBJECT_LOCK_CONFIGURATION_NOT_FOUND = "ObjectLockConfigurationNotFoundError", NOT_FOUND,
        "Object Lock configuration does not exist for this bucket";
    OPERATION_ABORTED = "OperationAborted", CONFLICT,
        "A conflicting conditional operation is currently in progress against this resource. Please try again.";
    OWNERSHIP_CONTROLS_NOT_FOUND = "OwnershipControlsNotFoundError", NOT_FOUND, "The bucket ownership controls were not found";
    PRECONDITION_FAILED = "PreconditionFailed", PRECONDITION_FAILED, "At least one of the pre-conditions you specified did not hold";
    QUOTA_EXCEEDED = "QuotaExceeded", FORBIDDEN, "The request would exceed the bucket's or the tenant's quota. Delete data or ask the administrator to raise it.";
    REPLICATION_CONFIGURATION_NOT_FOUND = "ReplicationConfigurationNotFoundError", NOT_FOUND, "The replication configuration was not found";
    REQUEST_HEADER_SECTION_TOO_LARGE = "RequestHeaderSectionTooLarge", BAD_REQUEST,
        "Your request header section exceeds the maximum allowed size.";
    REQUEST_TIME_TOO_SKEWED = "RequestTimeTooSkewed", FORBIDDEN, "The difference between the request time and the current time is too large.";
    REQUEST_TIMEOUT = "RequestTimeout", BAD_REQUEST,
        "Your socket connection to the server was not read from or written to within the timeout period. Idle connections will be closed.";
    SERVER_SIDE_ENCRYPTION_CONFIGURATION_NOT_FOUND = "ServerSideEncryptionConfigurationNotFoundError", NOT_FOUND,
        "The server side encryption configuration was not found";
    SERVICE_UNAVAILABLE = "ServiceUnavailable", SERVICE_UNAVAILABLE, "Service is unable to handle request.";
    SIGNATURE_DOES_NOT_MATCH = "SignatureDoesNotMatch", FORBIDDEN,
        "The request signature we calculated does not match the signature you provided. Check your key and signing method.";
    SLOW_DOWN = "SlowDown", SERVICE_UNAVAILABLE, "Please reduce your request rate.";
    STORAGE_FULL = "InsufficientStorage", INSUFFICIENT_STORAGE, "There is not enough free storage space. Delete data or contact the administrator.";
    TOO_MANY_BUCKETS = "TooManyBuckets", BAD_REQUEST, "You have attempted to create more buckets than allowed";
    UNEXPECTED_CONTENT = "UnexpectedContent", BAD_REQUEST, "This request does not support content";
    UNRESOLVABLE_GRANT_BY_EMAIL_ADDRESS = "UnresolvableGrantByEmailAddress", BAD_REQUEST,
        "Accounts have no e-mail address. Name the grantee by its canonical ID.";
    X_AMZ_CONTENT_SHA256_MISMATCH = "XAmzContentSHA256Mismatch", BAD_REQUEST,
        "The provided 'x-amz-content-sha256' header does not match what was computed.";

    // The codes of STS ("Common Errors" and each action's errors, STS API reference).
    EXPIRED_IDENTITY_TOKEN = "ExpiredTokenException", BAD_REQUEST, "The web identity token has expired.";
    EXPIRED_SECURITY_TOKEN = "ExpiredToken", FORBIDDEN, "The security token included in the request is expired";
    IDP_COMMUNICATION_ERROR = "IDPCommunicationError", BAD_REQUEST,
        "The gateway could not get the keys of the token's issuer. Its log has the cause. Please try again.";
    INCOMPLETE_SIGNATURE = "IncompleteSignature", BAD_REQUEST, "The request signature does not conform to AWS standards.";
    INVALID_ACTION = "InvalidAction", BAD_REQUEST, "The action or operation requested is invalid.";
    INVALID_CLIENT_TOKEN_ID = "InvalidClientTokenId", FORBIDDEN, "The security token included in the request is invalid.";
    INVALID_IDENTITY_TOKEN = "InvalidIdentityToken", BAD_REQUEST, "The web identity token could not be validated.";
    PACKED_POLICY_TOO_LARGE = "PackedPolicyTooLarge", BAD_REQUEST, "The session tags are too large.";
    MALFORMED_POLICY_DOCUMENT = "MalformedPolicyDocument", BAD_REQUEST, "The policy document is malformed.";
    MISSING_ACTION = "MissingAction", BAD_REQUEST, "The request is missing the parameter Action.";
    MISSING_AUTHENTICATION_TOKEN = "MissingAuthenticationToken", FORBIDDEN, "Request is missing Authentication Token";
    VALIDATION_ERROR = "ValidationError", BAD_REQUEST, "The input fails to satisfy the constraints of the service.";

    // The further codes of IAM (IAM API reference).
    THROTTLING = "Throttling", BAD_REQUEST, "Rate exceeded";
    CONCURRENT_MODIFICATION = "ConcurrentModification", CONFLICT, "Another request has changed the entity.";
    DELETE_CONFLICT = "DeleteConflict", CONFLICT, "The entity is still in use.";
    ENTITY_ALREADY_EXISTS = "EntityAlreadyExists", CONFLICT, "The entity already exists.";
    LIMIT_EXCEEDED = "LimitExceeded", CONFLICT, "The request exceeds a limit.";
    NO_SUCH_ENTITY = "NoSuchEntity", NOT_FOUND, "The entity cannot be found.";
}

/// Kept out of [`code`], so that every 501 response is built in this file and names its alternative.
static NOT_IMPLEMENTED: Code = Code { name: "NotImplemented", status: StatusCode::NOT_IMPLEMENTED, message: "Not Implemented" };

/// An error to return to the client.
#[derive(Clone)]
pub struct S3Error(Box<ErrorContent>);

#[derive(Clone)]
struct ErrorContent {
    code: &'static Code,
    message: Cow<'static, str>,
    fields: Vec<(&'static str, String)>,
    /// Reported in headers, because a `HEAD` response has no body.
    delete_marker: Option<DeleteMarker>,
    /// Logged, but not sent to the client.
    detail: Option<String>,
    /// Why access was denied. Never sent to the client.
    reason: Option<Reason>,
    /// Why the claimed key cannot sign. Never sent to the client.
    ended_key: Option<EndedKey>,
}

/// The delete marker that caused a 404 or 405 response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteMarker {
    /// The marker's version ID.
    pub version_id: VersionId,
    /// The marker's creation time in Unix milliseconds.
    pub last_modified_ms: u64,
}

impl S3Error {
    /// Creates an error with the code's default message.
    #[must_use]
    pub fn new(code: &'static Code) -> Self {
        Self(Box::new(ErrorContent {
            code,
            message: Cow::Borrowed(code.message),
            fields: Vec::new(),
            delete_marker: None,
            detail: None,
            reason: None,
            ended_key: None,
        }))
    }

    pub(crate) fn with_ended_key(mut self, ended: Option<EndedKey>) -> Self {
        self.0.ended_key = ended;
        if let Some(remedy) = ended.and_then(|ended| ended.remedy) {
            self.0.message = Cow::Borrowed(remedy);
        }
        self
    }

    /// Appends sentences to the message.
    pub(crate) fn with_note(mut self, note: &str) -> Self {
        self.0.message = format!("{}. {note}", self.0.message.trim_end_matches('.')).into();
        self
    }

    pub(crate) fn ended_key(&self) -> Option<EndedKey> {
        self.0.ended_key
    }

    /// Creates an error with a specific message. A blank message is replaced by the code's default.
    #[must_use]
    pub fn with_message(code: &'static Code, message: impl Into<Cow<'static, str>>) -> Self {
        let mut error = Self::new(code);
        let message = message.into();
        if !message.trim().is_empty() {
            error.0.message = message;
        }
        error
    }

    /// Creates `InvalidArgument` with the argument's name and value, as AWS reports them.
    #[must_use]
    pub fn invalid_argument(name: &'static str, value: impl Into<String>, message: impl Into<Cow<'static, str>>) -> Self {
        Self::with_message(&code::INVALID_ARGUMENT, message).field("ArgumentName", name).field("ArgumentValue", value)
    }

    /// Creates `InvalidRequest` with a message.
    #[must_use]
    pub fn invalid_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::with_message(&code::INVALID_REQUEST, message)
    }

    /// Returns `NotImplemented` for `what` the client requested. The message names the feature and its alternative.
    #[must_use]
    pub fn not_implemented(what: impl fmt::Display, feature: &Feature) -> Self {
        let Feature { name, alternative } = feature;
        Self::with_message(&NOT_IMPLEMENTED, format!("{what} is not implemented: Cairn does not support {name}. {alternative}"))
    }

    /// Returns `NotImplemented` for a header, and names the header in the field that AWS uses.
    #[must_use]
    pub fn header_not_implemented(header: &str, feature: &Feature) -> Self {
        Self::not_implemented(format_args!("This use of the {header} header"), feature).field("Header", header)
    }

    /// Appends an element to the XML body.
    #[must_use]
    pub fn field(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.0.fields.push((name, value.into()));
        self
    }

    /// Attaches a detail that is logged but not sent to the client.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.0.detail = Some(detail.into());
        self
    }

    /// Attaches the reason of a denial.
    #[must_use]
    pub fn with_reason(mut self, reason: Reason) -> Self {
        self.0.reason = Some(reason);
        self
    }

    /// Returns why the access decision denied the request, if it did.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        self.0.reason
    }

    /// Attaches the delete marker that caused the error.
    #[must_use]
    pub fn with_delete_marker(mut self, marker: DeleteMarker) -> Self {
        self.0.delete_marker = Some(marker);
        self
    }

    /// Returns the error code.
    #[must_use]
    pub fn code(&self) -> &'static Code {
        self.0.code
    }

    /// Returns the message for the client.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the additional XML elements.
    #[must_use]
    pub fn fields(&self) -> &[(&'static str, String)] {
        &self.0.fields
    }

    /// Returns the detail for the log.
    #[must_use]
    pub fn log_detail(&self) -> Option<&str> {
        self.0.detail.as_deref()
    }

    /// Returns the delete marker that caused the error, if any.
    #[must_use]
    pub fn delete_marker(&self) -> Option<DeleteMarker> {
        self.0.delete_marker
    }
}

impl fmt::Debug for S3Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.0.code.name, self.0.message)?;
        if let Some(detail) = &self.0.detail { write!(formatter, " ({detail})") } else { Ok(()) }
    }
}

impl fmt::Display for S3Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.0.code.name, self.0.message)
    }
}

impl std::error::Error for S3Error {}

impl From<&'static Code> for S3Error {
    fn from(code: &'static Code) -> Self {
        Self::new(code)
    }
}

/// Maps an Object Lock violation to AWS's error.
fn lock_error(refusal: LockRefusal) -> S3Error {
    match refusal {
        LockRefusal::NotEnabled => S3Error::invalid_request("Bucket is missing Object Lock Configuration"),
        LockRefusal::InThePast => {
            S3Error::invalid_argument("RetainUntilDate", "", "The retain until date must be in the future!")
        }
        LockRefusal::TooLong { days_max } => S3Error::invalid_request(format!(
            "The provider limits this account's retention periods to {days_max} days. That includes a bucket's default retention."
        )),
        LockRefusal::Locked { .. } => {
            S3Error::with_message(&code::ACCESS_DENIED, "Access Denied because object protected by object lock.")
        }
        LockRefusal::PeriodNotOver { remaining } => S3Error::with_message(
            &code::ACCESS_DENIED,
            format!(
                "Access Denied because object protected by object lock. The retain-until date has passed by the server's clock, \
                 but the store was stopped or its clock was changed, and that time does not count towards the retention \
                 period. The lock ends in about {}.",
                in_rough_units(remaining.as_secs() + 1)
            ),
        ),
    }
}

/// Formats a period in the largest unit of which it has at least two, rounded up.
fn in_rough_units(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} minutes", seconds.div_ceil(60)),
        7200..172_800 => format!("{} hours", seconds.div_ceil(3600)),
        _ => format!("{} days", seconds.div_ceil(86_400)),
    }
}

/// Maps an unusable encryption key to AWS's error.
fn key_error(refusal: &KeyRefusal) -> S3Error {
    match refusal {
        KeyRefusal::NotFound(name) => S3Error::with_message(
            &code::KMS_NOT_FOUND,
            format!("Invalid keyId '{name}'. An administrator creates keys with `cairn admin kms create NAME`."),
        ),
        KeyRefusal::Disabled(name) => S3Error::with_message(&code::KMS_DISABLED, format!("The KMS key '{name}' is disabled.")),
        KeyRefusal::WrongCustomerKey => S3Error::with_message(
            &code::ACCESS_DENIED,
            "Requests specifying Server Side Encryption with Customer provided keys must provide the correct secret key.",
        ),
    }
}

impl From<StoreError> for S3Error {
    fn from(error: StoreError) -> Self {
        let code = match &error {
            StoreError::NoSuchBucket => &code::NO_SUCH_BUCKET,
            StoreError::BucketExists { .. } => &code::BUCKET_ALREADY_EXISTS,
            StoreError::BucketNotEmpty => &code::BUCKET_NOT_EMPTY,
            StoreError::NoSuchKey | StoreError::IsDeleteMarker { .. } => &code::NO_SUCH_KEY,
            StoreError::NoSuchVersion => &code::NO_SUCH_VERSION,
            StoreError::NoSuchPart => &code::INVALID_PART_NUMBER,
            StoreError::NoSuchUpload => &code::NO_SUCH_UPLOAD,
            StoreError::PreconditionFailed => &code::PRECONDITION_FAILED,
            StoreError::OverwriteForbidden => {
                let message = "This access key may not overwrite objects. Use another object key, or enable versioning.";
                return Self::with_message(&code::ACCESS_DENIED, message);
            }
            StoreError::SourceChanged | StoreError::PartsChanged => &code::OPERATION_ABORTED,
            StoreError::OutOfSpace => &code::STORAGE_FULL,
            StoreError::QuotaExceeded => &code::QUOTA_EXCEEDED,
            StoreError::Suspended(Suspension::ReadOnly) => &code::ACCOUNT_PROBLEM,
            StoreError::Suspended(Suspension::Full) => &code::ALL_ACCESS_DISABLED,
            StoreError::BucketState(why) => return Self::with_message(&code::INVALID_BUCKET_STATE, *why),
            StoreError::Destination(why) => return Self::with_message(&code::INVALID_ARGUMENT, format!("{why}.")),
            StoreError::UpgradeRequired(_) => return Self::with_message(&NOT_IMPLEMENTED, format!("{error}.")),
            StoreError::ObjectLock(refusal) => return lock_error(*refusal),
            StoreError::Key(refusal) => return key_error(refusal),
            StoreError::Busy(_) => &code::SLOW_DOWN,
            StoreError::Unavailable(why) => {
                return Self::with_message(&code::SERVICE_UNAVAILABLE, format!("{} {why}", code::SERVICE_UNAVAILABLE.message));
            }
            StoreError::Body(_) | StoreError::OutcomeUnknown(_) | StoreError::Corrupt(_) | StoreError::Internal(_) => {
                &code::INTERNAL_ERROR
            }
        };
        let mut converted = Self::new(code);
        if let StoreError::IsDeleteMarker { version_id, last_modified_ms } = error {
            converted = converted.with_delete_marker(DeleteMarker { version_id, last_modified_ms });
        }
        if code.status.is_server_error() { converted.detail(error.to_string()) } else { converted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blank_message_falls_back_to_the_default_message() {
        assert_eq!(S3Error::invalid_argument("name", "value", "").message(), "Invalid Argument");
        assert_eq!(S3Error::invalid_request(" ").message(), "Invalid Request");
        assert_eq!(S3Error::from(StoreError::BucketState("")).message(), code::INVALID_BUCKET_STATE.message);
    }
}

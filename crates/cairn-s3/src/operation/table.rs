//! The table of S3 operations. Each operation is declared here once, with its route, IAM action and handler. Its name is its
//! metric label.
//!
//! To implement an operation, add a row to [`operations!`] and remove its row from [`STUBS`], if it has one.

use std::sync::{Arc, OnceLock};

use cairn_store::api::Bucket;
use http::Method;

use super::get_object::Wants;
use super::list_objects::Version;
use super::route::Condition::{Header, Parameter, ParameterIs, Subresource};
use super::route::{Condition, Resource, Route};
use super::unconfigured::Unconfigured::{self, Absent, Deleted, EmptyList, NoSuchId, SetDefault};
use super::unconfigured::{self, FixedSetting};
use super::{
    S3Call, abort_multipart_upload, acl, bucket_access, bucket_cors, bucket_encryption, bucket_policy, bucket_versioning,
    complete_multipart_upload, copy_object, create_bucket, create_multipart_upload, delete_bucket, delete_object, delete_objects,
    get_bucket_location, get_object, get_object_attributes, head_bucket, list_buckets, list_multipart_uploads,
    list_object_versions, list_objects, list_parts, object_lock, post_object, put_object, tagging, upload_part, upload_part_copy,
};
use super::{bucket_logging, bucket_notification, bucket_replication, bucket_website};
use crate::auth::authorizer::Action;
use crate::error::{S3Error, S3Result, code};
use crate::feature::{self, Feature};
use crate::http::response::S3Response;
use crate::observe::RequestInfo;

/// Generates [`Operation`], [`OperationLabel`], [`ROUTES`] and the dispatch from rows of this shape:
///
/// ```text
/// Name: METHOD Resource [conditions] Action (/ Action if the request has a versionId) => handler;
/// ```
///
/// The macro authorizes the action and looks up the bucket before the handler runs; see [`super::authorize`]. A handler in the
/// `self_authorizing` group must authorize the request itself.
macro_rules! operations {
    (
        self_authorizing($call:ident, $info:ident, $cors_bucket:ident) {
            $($own:ident: $own_method:ident $own_resource:ident $own_conditions:tt $own_action:ident => $own_handler:expr;)*
        }
        authorized($bucket_call:ident, $bucket:ident) {
            $($name:ident: $method:ident $resource:ident $conditions:tt $action:ident $(/ $versioned:ident)? => $handler:expr;)*
        }
    ) => {
        operations!(@types $($own)* $($name)*);

        /// The routes of the implemented operations.
        pub(super) static ROUTES: &[Route] = &[
            $(route(Method::$own_method, Resource::$own_resource, &$own_conditions, Operation::$own),)*
            $(route(Method::$method, Resource::$resource, &$conditions, Operation::$name),)*
        ];

        impl Operation {
            /// Returns the IAM action that the operation requires. Naming a version can require a different action.
            #[must_use]
            pub fn action(self, names_version: bool) -> Action {
                match self {
                    $(Self::$own => Action::$own_action,)*
                    $($(Self::$name if names_version => Action::$versioned,)? Self::$name => Action::$action,)*
                    Self::Unconfigured(what) if what.is_change() => Action::PutBucketConfiguration,
                    // A client that may not read the bucket does not learn what is implemented.
                    Self::Unconfigured(_) | Self::NotImplemented(..) => Action::GetBucketConfiguration,
                }
            }

            /// Authorizes the request and runs the operation's handler.
            pub(super) async fn dispatch(
                self,
                $call: &mut S3Call<'_>,
                $info: &mut RequestInfo,
                $cors_bucket: &OnceLock<Arc<Bucket>>,
            ) -> S3Result<S3Response> {
                let bucket = match self {
                    $(Self::$own => return Box::pin(async { $own_handler }).await,)*
                    _ => $call.authorize($info, $cors_bucket).await?,
                };
                let bucket = $call.state_of(bucket)?;
                $call.charge($info, &bucket).await?;
                let $bucket_call = $call;
                let $bucket = &*bucket;
                // The handlers are boxed. Otherwise the future of every request, which is moved twice, would have the size of the
                // largest handler.
                let result = match self {
                    $(Self::$name => Box::pin(async { $handler }).await,)*
                    Self::Unconfigured(what) => Box::pin(unconfigured::run($bucket_call, $bucket, what)).await,
                    Self::NotImplemented(name, feature) => Err(S3Error::not_implemented(name, feature)),
                    $(Self::$own)|* => Err(S3Error::new(&code::INTERNAL_ERROR)),
                };
                $bucket_call.settle($info, $bucket, &result);
                $bucket_call.conclude($bucket, result)
            }
        }
    };
    (@types $($name:ident)*) => {
        /// An S3 operation, named as in the AWS API reference.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "named as in the AWS API reference")]
        pub enum Operation {
            $($name,)*
            /// A request about a configuration that Cairn does not store, and for which AWS has a default response.
            Unconfigured(Unconfigured),
            /// An operation that Cairn rejects with 501: its name, and the feature that it belongs to.
            NotImplemented(&'static str, &'static Feature),
        }

        impl From<Operation> for OperationLabel {
            fn from(operation: Operation) -> Self {
                match operation {
                    $(Operation::$name => Self::$name,)*
                    Operation::Unconfigured(_) => Self::Unconfigured,
                    Operation::NotImplemented(..) => Self::NotImplemented,
                }
            }
        }

        operations!(@labels $($name)* Unconfigured NotImplemented RateLimited Sts Iam Preflight Website Unknown);
    };
    (@labels $($name:ident)*) => {
        /// The `operation` label of metrics and the access log.
        ///
        /// There is one for each [`Operation`]. `Sts` and `Iam` are those APIs, `Preflight` is a CORS preflight, `Website` is any
        /// request to a website endpoint, `RateLimited` is a request that a tenant's or a bucket's limit refused, and `Unknown`
        /// is a request that was rejected before it was routed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        #[allow(missing_docs, reason = "named as in the AWS API reference")]
        pub enum OperationLabel {
            $($name,)*
        }

        impl OperationLabel {
            /// All labels, in the order of their discriminants.
            pub const ALL: [Self; [$(Self::$name),*].len()] = [$(Self::$name),*];

            /// Returns the label's text.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

const COPY: Condition = Header("x-amz-copy-source");
const UPLOAD: Condition = Parameter("uploadId");

operations! {
    self_authorizing(call, info, cors_bucket) {
        // These have no existing bucket to look up, or their credentials are in the request body.
        ListBuckets: GET Service [] ListAllMyBuckets => list_buckets::run(call, info).await;
        CreateBucket: PUT Bucket [] CreateBucket => create_bucket::run(call, info).await;
        PostObject: POST Bucket [] PutObject => post_object::run(call, info, cors_bucket).await;
    }
    authorized(call, bucket) {
        HeadBucket: HEAD Bucket [] HeadBucket => head_bucket::run(call);
        DeleteBucket: DELETE Bucket [] DeleteBucket => delete_bucket::run(call, bucket).await;
        GetBucketLocation: GET Bucket [Parameter("location")] GetBucketLocation => get_bucket_location::run(call);

        GetBucketVersioning: GET Bucket [Parameter("versioning")] GetBucketVersioning => Ok(bucket_versioning::get(bucket));
        PutBucketVersioning: PUT Bucket [Parameter("versioning")] PutBucketVersioning
            => bucket_versioning::put(call, bucket).await;

        GetBucketEncryption: GET Bucket [Subresource("encryption")] GetEncryptionConfiguration
            => bucket_encryption::get(call, bucket).await;
        PutBucketEncryption: PUT Bucket [Subresource("encryption")] PutEncryptionConfiguration
            => bucket_encryption::put(call, bucket).await;
        DeleteBucketEncryption: DELETE Bucket [Subresource("encryption")] PutEncryptionConfiguration
            => bucket_encryption::delete(call, bucket).await;

        GetBucketCors: GET Bucket [Subresource("cors")] GetBucketCors => bucket_cors::get(call, bucket);
        PutBucketCors: PUT Bucket [Subresource("cors")] PutBucketCors => bucket_cors::put(call, bucket).await;
        DeleteBucketCors: DELETE Bucket [Subresource("cors")] PutBucketCors => bucket_cors::delete(call, bucket).await;

        GetBucketNotificationConfiguration: GET Bucket [Subresource("notification")] GetBucketNotification
            => bucket_notification::get(bucket);
        PutBucketNotificationConfiguration: PUT Bucket [Subresource("notification")] PutBucketNotification
            => bucket_notification::put(call, bucket).await;

        GetBucketLogging: GET Bucket [Subresource("logging")] GetBucketLogging => bucket_logging::get(bucket);
        PutBucketLogging: PUT Bucket [Subresource("logging")] PutBucketLogging => bucket_logging::put(call, bucket).await;

        GetBucketReplication: GET Bucket [Subresource("replication")] GetReplicationConfiguration
            => bucket_replication::get(call, bucket);
        PutBucketReplication: PUT Bucket [Subresource("replication")] PutReplicationConfiguration
            => bucket_replication::put(call, bucket).await;
        DeleteBucketReplication: DELETE Bucket [Subresource("replication")] PutReplicationConfiguration
            => bucket_replication::delete(call, bucket).await;

        GetBucketLifecycleConfiguration: GET Bucket [Subresource("lifecycle")] GetLifecycleConfiguration
            => super::lifecycle::get(call, bucket);
        PutBucketLifecycleConfiguration: PUT Bucket [Subresource("lifecycle")] PutLifecycleConfiguration
            => super::lifecycle::put(call, bucket).await;
        DeleteBucketLifecycle: DELETE Bucket [Subresource("lifecycle")] PutLifecycleConfiguration
            => super::lifecycle::delete(call, bucket).await;

        GetBucketWebsite: GET Bucket [Subresource("website")] GetBucketWebsite => bucket_website::get(call, bucket);
        PutBucketWebsite: PUT Bucket [Subresource("website")] PutBucketWebsite => bucket_website::put(call, bucket).await;
        DeleteBucketWebsite: DELETE Bucket [Subresource("website")] DeleteBucketWebsite
            => bucket_website::delete(call, bucket).await;

        GetBucketTagging: GET Bucket [Subresource("tagging")] GetBucketTagging => tagging::get_bucket(call, bucket).await;
        PutBucketTagging: PUT Bucket [Subresource("tagging")] PutBucketTagging => tagging::put_bucket(call, bucket).await;
        DeleteBucketTagging: DELETE Bucket [Subresource("tagging")] PutBucketTagging
            => tagging::delete_bucket(call, bucket).await;

        ListTagsForResource: GET Tags [] ListTagsForResource => super::resource_tags::list(call, bucket).await;
        TagResource: POST Tags [] TagResource => super::resource_tags::tag(call, bucket).await;
        UntagResource: DELETE Tags [] UntagResource => super::resource_tags::untag(call, bucket).await;

        GetPublicAccessBlock: GET Bucket [Subresource("publicAccessBlock")] GetBucketPublicAccessBlock
            => bucket_access::get_block(call, bucket);
        PutPublicAccessBlock: PUT Bucket [Subresource("publicAccessBlock")] PutBucketPublicAccessBlock
            => bucket_access::put_block(call, bucket).await;
        DeletePublicAccessBlock: DELETE Bucket [Subresource("publicAccessBlock")] PutBucketPublicAccessBlock
            => bucket_access::delete_block(call, bucket).await;

        GetBucketOwnershipControls: GET Bucket [Subresource("ownershipControls")] GetBucketOwnershipControls
            => bucket_access::get_controls(call, bucket).await;
        PutBucketOwnershipControls: PUT Bucket [Subresource("ownershipControls")] PutBucketOwnershipControls
            => bucket_access::put_controls(call, bucket).await;
        DeleteBucketOwnershipControls: DELETE Bucket [Subresource("ownershipControls")] PutBucketOwnershipControls
            => bucket_access::delete_controls(call, bucket).await;

        GetBucketPolicy: GET Bucket [Subresource("policy")] GetBucketPolicy => bucket_policy::get(call, bucket).await;
        PutBucketPolicy: PUT Bucket [Subresource("policy")] PutBucketPolicy => bucket_policy::put(call, bucket).await;
        DeleteBucketPolicy: DELETE Bucket [Subresource("policy")] DeleteBucketPolicy => bucket_policy::delete(call, bucket).await;
        GetBucketPolicyStatus: GET Bucket [Subresource("policyStatus")] GetBucketPolicyStatus
            => bucket_policy::status(call, bucket).await;

        GetBucketAcl: GET Bucket [Subresource("acl")] GetBucketAcl => acl::get_bucket(call, bucket).await;
        PutBucketAcl: PUT Bucket [Subresource("acl")] PutBucketAcl => acl::put_bucket(call, bucket).await;
        GetObjectAcl: GET Object [Subresource("acl")] GetObjectAcl / GetObjectVersionAcl => acl::get_object(call, bucket).await;
        PutObjectAcl: PUT Object [Subresource("acl")] PutObjectAcl / PutObjectVersionAcl => acl::put_object(call, bucket).await;

        GetObjectLockConfiguration: GET Bucket [Subresource("object-lock")] GetBucketObjectLockConfiguration
            => object_lock::get_configuration(call, bucket);
        PutObjectLockConfiguration: PUT Bucket [Subresource("object-lock")] PutBucketObjectLockConfiguration
            => object_lock::put_configuration(call, bucket).await;

        ListObjectVersions: GET Bucket [Parameter("versions")] ListBucketVersions
            => list_object_versions::run(call, bucket).await;
        ListMultipartUploads: GET Bucket [Parameter("uploads")] ListBucketMultipartUploads
            => list_multipart_uploads::run(call, bucket).await;
        ListObjectsV2: GET Bucket [ParameterIs("list-type", "2")] ListBucket
            => list_objects::run(call, bucket, Version::Two).await;
        ListObjects: GET Bucket [] ListBucket => list_objects::run(call, bucket, Version::One).await;
        DeleteObjects: POST Bucket [Parameter("delete")] DeleteObject => delete_objects::run(call, bucket, &mut info.deletions).await;

        GetObject: GET Object [] GetObject / GetObjectVersion => get_object::run(call, bucket, Wants::Bytes).await;
        HeadObject: HEAD Object [] GetObject / GetObjectVersion => get_object::run(call, bucket, Wants::Head).await;
        PutObject: PUT Object [] PutObject => put_object::run(call, bucket).await;
        CopyObject: PUT Object [COPY] PutObject => copy_object::run(call, bucket, &mut info.source).await;
        DeleteObject: DELETE Object [] DeleteObject / DeleteObjectVersion => delete_object::run(call, bucket, &mut info.deletions).await;
        GetObjectAttributes: GET Object [Subresource("attributes")] GetObject / GetObjectVersion
            => get_object_attributes::run(call, bucket).await;
        ListObjectAnnotations: GET Object [Subresource("annotation")] GetObject / GetObjectVersion
            => unconfigured::list_annotations(call, bucket).await;

        GetObjectTagging: GET Object [Subresource("tagging")] GetObjectTagging / GetObjectVersionTagging
            => tagging::get_object(call, bucket).await;
        PutObjectTagging: PUT Object [Subresource("tagging")] PutObjectTagging / PutObjectVersionTagging
            => tagging::put_object(call, bucket).await;
        DeleteObjectTagging: DELETE Object [Subresource("tagging")] DeleteObjectTagging / DeleteObjectVersionTagging
            => tagging::delete_object(call, bucket).await;

        GetObjectRetention: GET Object [Subresource("retention")] GetObjectRetention
            => object_lock::get_retention(call, bucket).await;
        PutObjectRetention: PUT Object [Subresource("retention")] PutObjectRetention
            => object_lock::put_retention(call, bucket).await;
        GetObjectLegalHold: GET Object [Subresource("legal-hold")] GetObjectLegalHold
            => object_lock::get_legal_hold(call, bucket).await;
        PutObjectLegalHold: PUT Object [Subresource("legal-hold")] PutObjectLegalHold
            => object_lock::put_legal_hold(call, bucket).await;
        RestoreObject: POST Object [Parameter("restore")] RestoreObject => super::restore_object::run(call, bucket).await;

        CreateMultipartUpload: POST Object [Parameter("uploads")] PutObject => create_multipart_upload::run(call, bucket).await;
        UploadPart: PUT Object [UPLOAD] PutObject => upload_part::run(call, bucket).await;
        UploadPartCopy: PUT Object [UPLOAD, COPY] PutObject => upload_part_copy::run(call, bucket, &mut info.source).await;
        CompleteMultipartUpload: POST Object [UPLOAD] PutObject => complete_multipart_upload::run(call, bucket).await;
        AbortMultipartUpload: DELETE Object [UPLOAD] AbortMultipartUpload => abort_multipart_upload::run(call, bucket).await;
        ListParts: GET Object [UPLOAD] ListMultipartUploadParts => list_parts::run(call, bucket).await;
    }
}

/// Generates [`STUBS`]. A row ends in `default(response)` or in `unsupported(FEATURE)`.
macro_rules! stubs {
    ($($name:ident: $method:ident $resource:ident $conditions:tt $kind:ident($($argument:tt)*);)*) => {
        /// The routes of the operations that have no handler.
        ///
        /// Each either returns AWS's response for a bucket without that configuration, or fails with 501.
        pub(super) static STUBS: &[Route] =
            &[$(route(Method::$method, Resource::$resource, &$conditions, stubs!(@$kind $name $($argument)*)),)*];
    };
    (@default $name:ident $response:expr) => { Operation::Unconfigured($response) };
    (@unsupported $name:ident $feature:ident) => { Operation::NotImplemented(stringify!($name), &feature::$feature) };
}

stubs! {
    GetBucketAbac: GET Bucket [Subresource("abac")] default(Unconfigured::Abac);
    PutBucketAbac: PUT Bucket [Subresource("abac")] default(SetDefault(FixedSetting::Abac));

    GetBucketAccelerateConfiguration: GET Bucket [Subresource("accelerate")] default(Unconfigured::Acceleration);
    PutBucketAccelerateConfiguration: PUT Bucket [Subresource("accelerate")] default(SetDefault(FixedSetting::Acceleration));

    GetBucketAnalyticsConfiguration: GET Bucket [Subresource("analytics")]
        default(EmptyList("ListBucketAnalyticsConfigurationResult"));
    PutBucketAnalyticsConfiguration: PUT Bucket [Subresource("analytics")] unsupported(BUCKET_REPORTS);
    DeleteBucketAnalyticsConfiguration: DELETE Bucket [Subresource("analytics")] default(NoSuchId);

    UpdateObjectEncryption: PUT Object [Subresource("encryption")] unsupported(OTHER_ENCRYPTION);

    GetBucketIntelligentTieringConfiguration: GET Bucket [Subresource("intelligent-tiering")]
        default(EmptyList("ListBucketIntelligentTieringConfigurationsOutput"));
    PutBucketIntelligentTieringConfiguration: PUT Bucket [Subresource("intelligent-tiering")] unsupported(INTELLIGENT_TIERING);
    DeleteBucketIntelligentTieringConfiguration: DELETE Bucket [Subresource("intelligent-tiering")] default(NoSuchId);

    GetBucketInventoryConfiguration: GET Bucket [Subresource("inventory")] default(EmptyList("ListInventoryConfigurationsResult"));
    PutBucketInventoryConfiguration: PUT Bucket [Subresource("inventory")] unsupported(INVENTORY);
    DeleteBucketInventoryConfiguration: DELETE Bucket [Subresource("inventory")] default(NoSuchId);

    GetBucketMetadataConfiguration: GET Bucket [Subresource("metadataConfiguration")]
        default(Absent(&code::METADATA_CONFIGURATION_NOT_FOUND));
    CreateBucketMetadataConfiguration: POST Bucket [Subresource("metadataConfiguration")] unsupported(INVENTORY);
    DeleteBucketMetadataConfiguration: DELETE Bucket [Subresource("metadataConfiguration")] default(Deleted);
    GetBucketMetadataTableConfiguration: GET Bucket [Subresource("metadataTable")]
        default(Absent(&code::METADATA_CONFIGURATION_NOT_FOUND));
    CreateBucketMetadataTableConfiguration: POST Bucket [Subresource("metadataTable")] unsupported(INVENTORY);
    DeleteBucketMetadataTableConfiguration: DELETE Bucket [Subresource("metadataTable")] default(Deleted);

    GetBucketMetricsConfiguration: GET Bucket [Subresource("metrics")] default(EmptyList("ListMetricsConfigurationsResult"));
    PutBucketMetricsConfiguration: PUT Bucket [Subresource("metrics")] unsupported(BUCKET_REPORTS);
    DeleteBucketMetricsConfiguration: DELETE Bucket [Subresource("metrics")] default(NoSuchId);

    ListenNotification: GET Bucket [Subresource("events")] unsupported(OTHER_DESTINATIONS);

    GetBucketRequestPayment: GET Bucket [Subresource("requestPayment")] default(Unconfigured::RequestPayment);
    PutBucketRequestPayment: PUT Bucket [Subresource("requestPayment")] default(SetDefault(FixedSetting::RequestPayment));

    GetObjectAnnotation: GET Object [Subresource("annotation"), Parameter("annotationName")] unsupported(ANNOTATIONS);
    PutObjectAnnotation: PUT Object [Subresource("annotation")] unsupported(ANNOTATIONS);
    DeleteObjectAnnotation: DELETE Object [Subresource("annotation")] unsupported(ANNOTATIONS);

    CreateSession: GET Bucket [Subresource("session")] unsupported(DIRECTORY_BUCKETS);
    RenameObject: PUT Object [Subresource("renameObject")] unsupported(RENAME);
    GetPart: GET Object [Parameter("part"), UPLOAD] unsupported(PART_READS);
    GetObjectTorrent: GET Object [Subresource("torrent")] unsupported(TORRENT);
    AppendObject: PUT Object [Parameter("append")] unsupported(APPEND);
    SelectObjectContent: POST Object [Parameter("select")] unsupported(SELECT);
}

const fn route(method: Method, resource: Resource, conditions: &'static [Condition], operation: Operation) -> Route {
    Route { method, resource, conditions, operation }
}

impl Operation {
    /// Whether the request body is object data. Only object data may be `aws-chunked`.
    #[must_use]
    pub fn takes_object_bytes(self) -> bool {
        matches!(self, Self::PutObject | Self::UploadPart)
    }
}

impl super::ConfigDocument {
    /// All kinds.
    pub const ALL: &[Self] = &[
        bucket_cors::DOCUMENT,
        super::lifecycle::DOCUMENT,
        bucket_access::OWNERSHIP_DOCUMENT,
        bucket_website::DOCUMENT,
        bucket_encryption::DOCUMENT,
        bucket_notification::DOCUMENT,
        bucket_replication::DOCUMENT,
        bucket_logging::DOCUMENT,
    ];
}

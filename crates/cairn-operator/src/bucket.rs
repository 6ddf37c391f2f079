//! The `Bucket` resource and its CRD. Doc comments on the spec and status types become the CRD's descriptions.

pub(crate) mod blanks;
mod fields;
pub(crate) mod path;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, JSONSchemaProps};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use kube::core::DynamicResourceScope;
use kube::{CustomResource, CustomResourceExt as _, KubeSchema, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::blanks::Blanks;
pub use self::fields::{
    CorsMethod, CorsRule, Encryption, LifecycleRule, Logging, Notification, ObjectOwnership, PartitionDate, Prefix, Public,
    Replication, Retention, RetentionMode, ServiceAccount, Transition, Website,
};

/// The default API group. Annotations and the finalizer always use this prefix.
pub const GROUP: &str = "apps.cozystack.io";
const VERSION: &str = "v1alpha1";
const KIND: &str = "Bucket";
const PLURAL: &str = "buckets";
/// The maximum length of a DNS name (RFC 1123).
const GROUP_LENGTH_MAX: usize = 253;

/// The API group of the resource: [`GROUP`], or another one if Cozystack already serves that group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ApiGroup(String);

impl Default for ApiGroup {
    fn default() -> Self {
        Self(GROUP.to_owned())
    }
}

/// Whether the text has the characters of a label in a DNS name (RFC 1123), whatever its length.
pub(crate) fn is_dns_label(label: &str) -> bool {
    let is_end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    is_end(label.as_bytes().first())
        && is_end(label.as_bytes().last())
        && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

impl FromStr for ApiGroup {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_group = text.len() <= GROUP_LENGTH_MAX && text.contains('.') && text.split('.').all(is_dns_label);
        if is_group { Ok(Self(text.to_owned())) } else { Err("expected a DNS name such as storage.example.com".to_owned()) }
    }
}

impl ApiGroup {
    /// Returns the group's name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the resource's qualified name, such as `buckets.apps.cozystack.io`.
    #[must_use]
    pub fn buckets(&self) -> String {
        format!("{PLURAL}.{}", self.0)
    }
}

/// A `Bucket` resource in an API group that is chosen at run time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "StoredBucket")]
pub struct Bucket {
    /// Standard object metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: BucketSpec,
    /// The observed state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<BucketStatus>,
    #[serde(skip)]
    pub(crate) blanks: Blanks,
}

/// A resource whose spec still has its nulls.
#[derive(Deserialize)]
struct StoredBucket {
    #[serde(default)]
    metadata: ObjectMeta,
    #[serde(default)]
    spec: serde_json::Value,
    status: Option<BucketStatus>,
}

impl TryFrom<StoredBucket> for Bucket {
    type Error = serde_json::Error;

    fn try_from(StoredBucket { metadata, spec, status }: StoredBucket) -> serde_json::Result<Self> {
        let last_applied = metadata.annotations.as_ref().and_then(|annotations| annotations.get(blanks::LAST_APPLIED));
        let (spec, blanks) = blanks::read_spec(spec, last_applied.map(String::as_str))?;
        Ok(Self { metadata, spec, status, blanks })
    }
}

impl Bucket {
    /// A resource that no API server has stored.
    pub(crate) fn new(metadata: ObjectMeta, spec: BucketSpec) -> Self {
        Self { metadata, spec, status: None, blanks: Blanks::default() }
    }
}

impl Resource for Bucket {
    type DynamicType = ApiGroup;
    type Scope = DynamicResourceScope;

    fn kind(_: &ApiGroup) -> Cow<'_, str> {
        KIND.into()
    }

    fn group(group: &ApiGroup) -> Cow<'_, str> {
        group.as_str().into()
    }

    fn version(_: &ApiGroup) -> Cow<'_, str> {
        VERSION.into()
    }

    fn plural(_: &ApiGroup) -> Cow<'_, str> {
        PLURAL.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The desired state of the bucket. All fields are optional.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[kube(
    group = "apps.cozystack.io",
    version = "v1alpha1",
    kind = "Bucket",
    root = "Defined",
    plural = "buckets",
    shortname = "s3b",
    namespaced,
    status = "BucketStatus",
    doc = "An S3 bucket with the same name as the resource, its access keys, and Secrets that hold them.",
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Endpoint", type_ = "string", json_path = ".status.endpoint"),
    printcolumn(name = "Objects", type_ = "integer", json_path = ".status.usage.objects"),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.usage.size"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() >= 3 && self.metadata.name.size() <= 63")
        .message("a bucket name must have 3 to 63 characters")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.locking) || !self.locking || !has(self.versioning) || self.versioning")
        .message("locking requires versioning: omit versioning or set it to true"),
    validation = Rule::new("(has(oldSelf.locking) && oldSelf.locking) == (has(self.locking) && self.locking)")
        .message("locking cannot be changed after the bucket is created"),
    validation = Rule::new("(!has(oldSelf.lockingDefaultRetention) || oldSelf.lockingDefaultRetention) == \
        (!has(self.lockingDefaultRetention) || self.lockingDefaultRetention) || !has(self.locking) || !self.locking")
        .message("lockingDefaultRetention cannot be changed after the bucket is created"),
    validation = Rule::new("!has(self.retention) || !has(self.versioning) || self.versioning")
        .message("retention requires versioning: omit versioning or set it to true"),
    // Otherwise an edit could weaken the retention that `locking` promises.
    validation = Rule::new("!has(self.retention) || !has(self.locking) || !self.locking || \
        (has(self.lockingDefaultRetention) && !self.lockingDefaultRetention)")
        .message("locking has a fixed retention: set either locking or retention"),
    validation = Rule::new("!has(self.replication) || !has(self.versioning) || self.versioning")
        .message("replication requires versioning: omit versioning or set it to true"),
    validation = Rule::new("!has(self.publicRead) || !has(self.public)")
        .message("publicRead decides for the whole bucket: set either publicRead or public"),
    // The operator needs a key to probe the bucket, and to recognize a bucket that an earlier resource left behind.
    validation = Rule::new("!has(self.defaultUser) || self.defaultUser || (has(self.users) && size(self.users) > 0)")
        .message("defaultUser: false requires at least one entry in users")
)]
pub struct BucketSpec {
    /// `true` enables versioning. `false` suspends it and keeps existing versions. If unset, the bucket's setting stays as it is,
    /// and a new bucket is unversioned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versioning: Option<bool>,
    /// Additional users by name. Each gets its own access key in the Secret `BUCKET-USER-credentials`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub users: BTreeMap<String, User>,
    /// `false` leaves only the keys of `users`: it revokes the default user's read-write key, and deletes the Secrets
    /// `BUCKET-credentials` and `bucket-BUCKET`. Defaults to `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_user: Option<bool>,
    /// What happens to the bucket when this resource is deleted: `Delete` (the default) or `Retain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
    /// Enables Object Lock in compliance mode: no one can delete a version for 365 days. It cannot change after creation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locking: Option<bool>,
    /// With `false`, `locking` enables Object Lock without a default retention. It cannot change after creation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locking_default_retention: Option<bool>,
    /// Enables Object Lock with this default retention. A change applies only to new versions. Without the field, the bucket
    /// keeps its Object Lock and its default retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Limits on the bucket's size and object count. Unlimited if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
    /// The store that holds the bucket. If set, it must match the operator's storage pool.
    #[serde(default, deserialize_with = "unless_empty", skip_serializing_if = "Option::is_none")]
    pub storage_pool: Option<String>,
    /// Objects that anonymous clients may download from `status.publicURL`. It never overrides a Deny or Block Public Access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<Public>,
    /// With `true`, anyone can download every object from `status.publicURL`, but cannot list the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_read: Option<bool>,
    /// CORS rules. The first rule that matches a request applies. An empty list removes all rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub cors: Option<Vec<CorsRule>>,
    /// Serves the public objects as a static website at `status.websiteURL`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub website: Option<Website>,
    /// `ObjectWriter` and `BucketOwnerPreferred` enable ACLs, so that read-write keys can make objects public.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_ownership: Option<ObjectOwnership>,
    /// Service accounts in this namespace whose pods may use the bucket, through the roles in `status.roleARNs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub service_accounts: Vec<ServiceAccount>,
    /// Lifecycle rules, which delete old objects, versions and uploads. An empty list removes all rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub lifecycle: Option<Vec<LifecycleRule>>,
    /// Encrypts new objects by default. `{}` selects SSE-S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Sends events about the bucket's objects to webhooks or Kafka topics that an administrator has defined. An empty list
    /// removes all notifications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub notifications: Option<Vec<Notification>>,
    /// Keeps a copy in a bucket of another S3 service. It enables versioning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<Replication>,
    /// Writes a log of the requests to this bucket into another one, in the format of S3's server access logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logging: Option<Logging>,
    /// Has no effect. In Cozystack, it deploys a web interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ui: Option<bool>,
    /// Has no effect. In Cozystack, it places the pods of the web interface.
    #[serde(default, deserialize_with = "unless_empty", skip_serializing_if = "Option::is_none")]
    pub scheduling_class: Option<String>,
}

/// Reads an empty string as `None`. Cozystack's API server adds `storagePool: ""` to every Bucket that names no pool.
fn unless_empty<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|text| !text.is_empty()))
}

impl BucketSpec {
    /// Whether the default user gets a key and Secrets.
    #[must_use]
    pub fn has_default_user(&self) -> bool {
        self.default_user.unwrap_or(true)
    }

    /// Whether `locking` asks for its default retention.
    #[must_use]
    pub fn has_fixed_retention(&self) -> bool {
        self.locking == Some(true) && self.locking_default_retention != Some(false)
    }

    /// Whether `objectOwnership` enables ACLs.
    #[must_use]
    pub fn enables_acls(&self) -> bool {
        self.object_ownership.is_some_and(|ownership| ownership != ObjectOwnership::BucketOwnerEnforced)
    }

    /// Whether versioning must be enabled or suspended. `None` leaves it as it is.
    #[must_use]
    pub fn wanted_versioning(&self) -> Option<bool> {
        let is_needed = self.locking == Some(true) || self.retention.is_some() || self.replication.is_some();
        self.versioning.or(is_needed.then_some(true))
    }
}

/// An additional user of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// Restricts the user to reading and listing. Changing this issues a new access key.
    #[serde(default)]
    pub readonly: bool,
    /// Restricts the user to the objects whose keys start with this prefix. Changing this issues a new access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub prefix: Option<Prefix>,
}

/// What happens to a bucket when its resource is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Deletes the bucket and frees its name. An administrator can restore it from the trash, by default for 7 days. While Object
    /// Lock retains a version, the bucket and the resource remain.
    #[default]
    Delete,
    /// Keeps the bucket, makes it private, stops its lifecycle rules and revokes its keys. A new resource with the same name and
    /// namespace adopts it.
    Retain,
}

/// Limits on a bucket's contents.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// Maximum size of all versions and incomplete multipart uploads, as a quantity such as `10Gi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 30))]
    #[x_kube(validation = Rule::new("isQuantity(self) && self.matches('^[0-9.]+([kMGTPE]|[KMGTPE]i|[eE][+]?[0-9]+)?$')").message("expected a quantity such as 10Gi"))]
    pub size: Option<String>,
    /// Maximum number of objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub objects: Option<i64>,
}

/// The observed state of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketStatus {
    /// The generation of the resource that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready`: a request with each user's key succeeded. `CredentialsReady`: every user has a Secret. `CozystackSecretsReady`:
    /// the per-user Secrets for Cozystack are up to date. `Configured`: the bucket's configurations and roles match the spec.
    /// `QuotaExceeded`: the bucket has reached its quota. `Stalled`: the operator cannot continue until you change something.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// URL of the S3 endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Name of the bucket at that endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket_name: Option<String>,
    /// The URL under which anonymous clients find the bucket's public objects. Append an object's key.
    #[serde(default, rename = "publicURL", skip_serializing_if = "Option::is_none")]
    pub public_url: Option<String>,
    /// The URL of the bucket's website.
    #[serde(default, rename = "websiteURL", skip_serializing_if = "Option::is_none")]
    pub website_url: Option<String>,
    /// The value of `AWS_ROLE_ARN` for each service account.
    #[serde(default, rename = "roleARNs", skip_serializing_if = "BTreeMap::is_empty")]
    pub role_arns: BTreeMap<String, String>,
    /// The fields that the operator has applied and will remove again. The values are opaque.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub applied: BTreeMap<String, String>,
    /// The bucket's object count and size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
}

/// A bucket's usage. It is updated at most every five minutes, and only after a change of at least 1 %.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Number of objects.
    pub objects: i64,
    /// Size in bytes, including all versions and incomplete multipart uploads.
    pub bytes: i64,
    /// The size in human-readable form.
    pub size: String,
    /// When the usage was measured.
    pub observed: Time,
}

/// Returns the CRD for this API group.
#[must_use]
pub fn definition(group: &ApiGroup) -> CustomResourceDefinition {
    let mut definition = Defined::crd();
    definition.metadata.name = Some(group.buckets());
    group.as_str().clone_into(&mut definition.spec.group);
    // A missing `spec` defaults to an empty one.
    for version in &mut definition.spec.versions {
        let Some(schema) = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut()) else { continue };
        schema.title = Some(KIND.to_owned());
        schema.required.iter_mut().for_each(|required| required.retain(|name| name != "spec"));
        schema.required.take_if(|required| required.is_empty());
        let description = Some("Has no effect. Cozystack adds it to a resource.".to_owned());
        let app_version = JSONSchemaProps { description, type_: Some("string".to_owned()), ..JSONSchemaProps::default() };
        schema.properties.get_or_insert_default().insert("appVersion".to_owned(), app_version);
        if let Some(spec) = schema.properties.as_mut().and_then(|properties| properties.get_mut("spec")) {
            blanks::refuse_in(spec, "");
            spec.default = Some(k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::JSON(serde_json::json!({})));
        }
    }
    definition
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_group_must_be_a_dns_name() {
        for name in [GROUP, "storage.example.com", "a.b", "a-1.b2"] {
            assert_eq!(name.parse::<ApiGroup>().unwrap().as_str(), name);
        }
        let long = format!("{}.b", "a".repeat(GROUP_LENGTH_MAX));
        for wrong in ["", "apps", "Apps.example", "a..b", ".a.b", "a.b.", "-a.b", "a-.b", "a b.c", "a/b.c", &long] {
            assert!(wrong.parse::<ApiGroup>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn crd_schema_is_the_same_in_every_group() {
        let group: ApiGroup = "storage.example.com".parse().unwrap();
        let own = definition(&ApiGroup::default());
        let other = definition(&group);
        assert_eq!(own.metadata.name.as_deref(), Some("buckets.apps.cozystack.io"));
        assert_eq!(other.metadata.name.as_deref(), Some("buckets.storage.example.com"));
        assert_eq!((other.spec.group.as_str(), &other.spec.versions), ("storage.example.com", &own.spec.versions));
        let [version] = own.spec.versions.as_slice() else { panic!("one version") };
        assert_eq!((own.spec.names.kind.as_str(), own.spec.names.plural.as_str()), (KIND, PLURAL));
        assert_eq!(version.name, VERSION);
        assert_eq!(Bucket::api_version(&group), "storage.example.com/v1alpha1");
    }
}

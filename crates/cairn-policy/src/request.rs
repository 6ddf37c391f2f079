//! The inputs of an access decision.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use cairn_types::records::{Access, ExtendedAttributes};
use cairn_types::{AccountId, TenantId};

use crate::{Action, BucketFacts, Policy, User};

/// One action on one resource. An operation that needs several actions makes several requests.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Who asks.
    pub identity: Identity<'a>,
    /// What they ask to do.
    pub action: Action,
    /// The bucket.
    pub target: Target<'a>,
    /// The object key. An object action without one is denied.
    pub key: Option<&'a str>,
    /// What the caller knows about the object.
    pub object: Object<'a>,
    /// The source of condition keys.
    pub context: &'a dyn Context,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub enum Identity<'a> {
    /// The request is not signed.
    Anonymous,
    /// The request is signed with an access key or with temporary credentials.
    Key(KeyFacts<'a>),
}

impl<'a> Identity<'a> {
    /// The access key, unless the request is anonymous.
    pub fn key(&self) -> Option<&KeyFacts<'a>> {
        match self {
            Self::Anonymous => None,
            Self::Key(key) => Some(key),
        }
    }
}

/// An authenticated access key. Temporary credentials are their parent key with a [`Session`].
#[derive(Debug, Clone, Copy)]
pub struct KeyFacts<'a> {
    /// The ID of the long-term key.
    pub access_key_id: &'a str,
    /// The key's tenant.
    pub tenant: TenantId,
    /// That tenant's name.
    pub tenant_name: &'a str,
    /// The account that the key acts for.
    pub account: AccountId,
    /// That account's name.
    pub account_name: &'a str,
    /// Where the key's permissions come from.
    pub authority: Authority,
    /// Set if the authority is [`Authority::User`].
    pub user: Option<&'a User>,
    /// The restrictions that narrow the key's permissions.
    pub scope: &'a Scope,
    /// Set for temporary credentials.
    pub session: Option<&'a Session>,
}

impl KeyFacts<'_> {
    /// The value of `aws:PrincipalArn`: `arn:aws:iam::ACCOUNT_ID:user/ACCESS_KEY_ID`, or that of the key's user or role.
    pub fn arn(&self) -> String {
        self.arn_in(&self.account)
    }

    pub(crate) fn arn_in(&self, account: &dyn std::fmt::Display) -> String {
        match (self.role(), self.user) {
            (Some(role), _) => format!("arn:aws:iam::{account}:role/{role}"),
            (None, Some(user)) => format!("arn:aws:iam::{account}:user{}{}", user.path, user.name),
            (None, None) => format!("arn:aws:iam::{account}:user/{}", self.access_key_id),
        }
    }

    pub(crate) fn arn_of_key(&self) -> String {
        format!("arn:aws:iam::{}:user/{}", self.account, self.access_key_id)
    }

    /// Whether ListBuckets shows this bucket to the key.
    pub fn sees_bucket(&self, bucket: &BucketFacts<'_>) -> bool {
        self.tenant == bucket.tenant
            && match self.authority {
                Authority::Grants(level) => level.is_some(),
                Authority::Account => self.account == bucket.owner,
                Authority::User => true,
            }
    }

    pub(crate) fn role(&self) -> Option<&str> {
        self.session?.role.as_deref()
    }

    pub(crate) fn session_policy(&self) -> Option<&Policy> {
        self.session?.policy.as_deref()
    }
}

/// Where a key's permissions come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// Its grants, which nothing widens (A2). The value is the highest level among the grants that cover the request's bucket.
    /// Only tenant-wide grants cover a bucket that does not exist.
    Grants(Option<Access>),
    /// The key acts as its account: it has the account's buckets, and what policies and ACLs give the account.
    Account,
    /// The policies of the key's user, and the statements of bucket policies that name it (A2).
    User,
}

/// Restrictions on an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    /// The key reaches only objects whose keys start with this text.
    pub prefix: Option<String>,
    /// The key cannot destroy data. The commit of a write must also refuse to replace a version (A5).
    pub no_delete: bool,
    /// An exception to `no_delete`: `s3:DeleteObject` stays allowed under this prefix, such as that of lock files.
    pub deletable_prefix: Option<String>,
    /// A key policy, which must allow each request too.
    pub policy: Option<Arc<Policy>>,
}

impl Scope {
    /// The scope without restrictions.
    pub const UNRESTRICTED: &'static Self = &Self { prefix: None, no_delete: false, deletable_prefix: None, policy: None };

    /// Whether the scope restricts anything.
    pub fn is_restricted(&self) -> bool {
        self.prefix.is_some() || self.no_delete || self.policy.is_some()
    }
}

/// What temporary credentials add to their parent key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Session {
    /// The session name, which the client chose. It is empty for `GetSessionToken`.
    pub name: String,
    /// The role name, if the parent is a workload binding. It must not come from the client, because policies trust it.
    pub role: Option<String>,
    /// A session policy, which must allow each request too.
    pub policy: Option<Arc<Policy>>,
    /// The values of `aws:PrincipalTag`. The client chose them, and they cannot add to what the parent is allowed (A4).
    pub tags: Vec<(String, String)>,
    /// Whether `GetFederationToken` issued the credentials.
    pub is_federated: bool,
    /// The value of `aws:TokenIssueTime`. It is unknown for a token from before store format 4.
    pub issued: Option<cairn_types::WallTime>,
}

impl Session {
    /// The name of a session whose client chose none. Before store format 5, it is also that of `GetSessionToken`.
    pub const DEFAULT_NAME: &'static str = "session";

    /// Whether the credentials have the identity of their parent key, as those of `GetSessionToken` do.
    pub fn keeps_identity(&self) -> bool {
        self.name.is_empty() && self.role.is_none()
    }
}

/// The bucket that a request names.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// None, as in ListBuckets.
    Service,
    /// No bucket has this name. If the request is allowed, the client may learn that, or create the bucket.
    MissingBucket(&'a str),
    /// An existing bucket.
    Bucket(BucketFacts<'a>),
}

impl<'a> Target<'a> {
    /// The bucket, if it exists.
    pub fn bucket(&self) -> Option<&BucketFacts<'a>> {
        match self {
            Self::Bucket(bucket) => Some(bucket),
            Self::Service | Self::MissingBucket(_) => None,
        }
    }

    pub(crate) fn name(&self) -> Option<&'a str> {
        match self {
            Self::Service => None,
            Self::MissingBucket(name) => Some(name),
            Self::Bucket(bucket) => Some(bucket.name),
        }
    }
}

/// What the caller knows about the object. It matters only if [`Action::needs_existing_object`].
#[derive(Debug, Clone, Copy)]
pub enum Object<'a> {
    /// The caller has not looked it up. Only this value can result in [`crate::Decision::NeedsObject`].
    Unknown,
    /// The action is part of an upload or a copy, and sets the tags, ACL or lock of the version that it creates.
    New,
    /// The lookup found nothing, or a delete marker. The caller must decide with this value before it reports that, even if the
    /// request was allowed before: an allow now means 404, and a denial means 403.
    Missing,
    /// The very version that the caller serves or changes.
    Found(ObjectFacts<'a>),
}

/// The parts of a version that affect access.
#[derive(Debug, Clone, Copy)]
pub struct ObjectFacts<'a> {
    /// Its extended attributes, which hold its ACL.
    pub attributes: &'a ExtendedAttributes,
    /// Its tags.
    pub tags: &'a [(String, String)],
}

/// A value of a request that is not a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter {
    /// The decoded prefix that a listing uses.
    Prefix,
    /// The delimiter of a listing.
    Delimiter,
    /// The `max-keys` of a listing.
    MaxKeys,
    /// The ID of the version that the action applies to, if the request names one.
    VersionId,
    /// The location constraint in the body of CreateBucket.
    LocationConstraint,
    /// `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    AuthType,
    /// `AWS4-HMAC-SHA256`, or `AWS` for Signature Version 2.
    SignatureVersion,
    /// The age of the signature in milliseconds.
    SignatureAge,
    /// `1.2` or `1.3`, if the gateway terminated TLS itself.
    TlsVersion,
    /// The region of the service.
    Region,
    /// `true` if the operation creates an object, and `false` for the earlier steps of a multipart upload.
    ObjectCreation,
}

/// Supplies the values of condition keys. A method is called only if a policy or a scope needs its value.
pub trait Context {
    /// The client's address. If it is unknown, a condition on it cannot be computed.
    fn source_ip(&self) -> Option<IpAddr>;

    /// Whether the client used TLS.
    fn is_secure(&self) -> bool;

    /// The wall time in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// The value that the operation uses for the header with this lower-case name. It can also come from a POST form, the query
    /// of a presigned URL, or, for the `x-amz-object-lock-*` headers, the body of PutObjectRetention or PutObjectLegalHold.
    /// `x-amz-copy-source` must be the decoded `BUCKET/KEY` with the bucket's real name, or another spelling would escape a Deny.
    /// The KMS key is the one that encrypts the new object, even if only the bucket's default names it.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;

    /// The value of a parameter.
    fn parameter(&self, parameter: Parameter) -> Option<Cow<'_, str>>;

    /// The tags that the request sets on an object.
    fn request_tags(&self) -> Cow<'_, [(String, String)]>;

    /// Whether the request's key stands for every key that starts with it. A statement whose resources may include only some of
    /// them then applies if it is a Deny, and not if it is an Allow.
    fn key_is_prefix(&self) -> bool {
        false
    }
}

/// A [`Context`] of plain values, for decisions that have no HTTP request.
#[derive(Debug, Clone, Default)]
pub struct PlainContext {
    /// The client's address.
    pub source_ip: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// The wall time in milliseconds since 1970.
    pub now_ms: u64,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
    /// Parameters and their values.
    pub parameters: Vec<(Parameter, String)>,
    /// The tags that the request sets.
    pub request_tags: Vec<(String, String)>,
}

impl Context for PlainContext {
    fn source_ip(&self) -> Option<IpAddr> {
        self.source_ip
    }

    fn is_secure(&self) -> bool {
        self.is_secure
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.headers.iter().find(|(header, _)| header.eq_ignore_ascii_case(name)).map(|(_, value)| value.into())
    }

    fn parameter(&self, parameter: Parameter) -> Option<Cow<'_, str>> {
        self.parameters.iter().find(|(name, _)| *name == parameter).map(|(_, value)| value.into())
    }

    fn request_tags(&self) -> Cow<'_, [(String, String)]> {
        Cow::Borrowed(&self.request_tags)
    }
}

//! The ACL operations on buckets and objects, and the ACL headers of writes (AWS, "Access control list (ACL) overview").
//!
//! While a bucket's ACLs are disabled, its owner has full control of everything, and only ACLs that say the same are accepted.

use cairn_policy::{CannedAcl, Identity, new_object_owner};
use cairn_store::api::{Bucket, BucketConfigChange, StoreError, VersionChange};
use cairn_types::records::{AclGrant, AclRecord, AttributeChange, Grantee, Permission};
use cairn_types::{AccountId, ObjectMetadata, TenantId};
use http::{HeaderMap, StatusCode};

use super::accounts::AccountNames;
use super::authorize::{blocked, denied};
use super::context::Values;
use super::{S3Call, delete_marker_error, metadata, object_headers};
use crate::auth::authorizer::{self, Action};
use crate::error::{S3Error, S3Result, code};
use crate::http::headers::FindHeader as _;
use crate::http::response::{self, S3Response};
use crate::text::{hexadecimal, latin1};
use crate::xml::reader::{self, Element};
use crate::xml::writer::XmlWriter;

const GRANT_HEADERS: [(&str, Permission); 5] = [
    ("x-amz-grant-read", Permission::Read),
    ("x-amz-grant-write", Permission::Write),
    ("x-amz-grant-read-acp", Permission::ReadAcp),
    ("x-amz-grant-write-acp", Permission::WriteAcp),
    ("x-amz-grant-full-control", Permission::FullControl),
];

const GROUPS: [(&str, Grantee); 3] = [
    ("http://acs.amazonaws.com/groups/global/AllUsers", Grantee::AllUsers),
    ("http://acs.amazonaws.com/groups/global/AuthenticatedUsers", Grantee::AuthenticatedUsers),
    ("http://acs.amazonaws.com/groups/s3/LogDelivery", Grantee::LogDelivery),
];

/// The ACL that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestedAcl {
    /// `x-amz-acl`.
    Canned(CannedAcl),
    /// `x-amz-grant-*` headers, or an `AccessControlPolicy` document.
    Grants {
        /// The owner that a document names, as sent.
        owner: Option<String>,
        /// The grants, which replace all others, the owner's too.
        grants: Vec<AclGrant>,
    },
}

impl RequestedAcl {
    /// Returns the ACL of a resource that belongs to `owner`. An ACL cannot change the owner.
    pub(super) fn record(&self, owner: AccountId, bucket_owner: AccountId) -> S3Result<AclRecord> {
        match self {
            Self::Canned(canned) => Ok(canned.expand(owner, bucket_owner)),
            Self::Grants { owner: Some(claimed), .. } if *claimed != owner.to_string() => {
                Err(denied("the ACL names another owner"))
            }
            Self::Grants { grants, .. } => Ok(AclRecord { owner, grants: grants.clone() }),
        }
    }

    /// Whether a bucket with disabled ACLs accepts it, because it gives full control to the bucket's owner and nothing to others.
    pub(super) fn is_default(&self, bucket_owner: AccountId) -> bool {
        let own = AclGrant { grantee: Grantee::Account(bucket_owner), permission: Permission::FullControl };
        match self {
            Self::Canned(canned) => matches!(canned, CannedAcl::Private | CannedAcl::BucketOwnerFullControl),
            Self::Grants { grants, .. } => !grants.is_empty() && grants.iter().all(|grant| *grant == own),
        }
    }

    pub(super) fn is_public(&self) -> bool {
        let any_account = AccountId([0; 32]);
        match self {
            Self::Canned(canned) => canned.expand(any_account, any_account).is_public(),
            Self::Grants { grants, .. } => grants.iter().any(|grant| grant.grantee.is_public()),
        }
    }

    /// Fails if a grantee is not an account of the tenant.
    pub(super) async fn check_grantees(&self, call: &S3Call<'_>, tenant: TenantId) -> S3Result<()> {
        let Self::Grants { grants, .. } = self else { return Ok(()) };
        let names = AccountNames::load(call, tenant, accounts_of(grants).collect()).await?;
        let unknown = accounts_of(grants).find(|account| names.get(*account).is_none());
        match unknown {
            Some(account) => Err(invalid_id(&account.to_string())),
            None => Ok(()),
        }
    }

    /// Fails unless the bucket accepts this ACL.
    async fn check(&self, call: &S3Call<'_>, bucket: &Bucket) -> S3Result<()> {
        if self.is_public() && call.effective_block(bucket).await?.block_public_acls {
            return Err(blocked("ACLs", "BlockPublicAcls"));
        }
        self.check_grantees(call, bucket.tenant).await
    }
}

fn accounts_of(grants: &[AclGrant]) -> impl Iterator<Item = AccountId> {
    grants.iter().filter_map(|grant| if let Grantee::Account(account) = grant.grantee { Some(account) } else { None })
}

/// Returns `None` if the grantee is not a group.
fn group_uri(grantee: Grantee) -> Option<&'static str> {
    GROUPS.iter().find(|(_, group)| *group == grantee).map(|(uri, _)| *uri)
}

fn acls_disabled() -> S3Error {
    S3Error::with_message(
        &code::ACCESS_CONTROL_LIST_NOT_SUPPORTED,
        "The bucket does not allow ACLs. To enable them, set ObjectWriter or BucketOwnerPreferred with PutBucketOwnershipControls.",
    )
}

// -- writes ---------------------------------------------------------------------------------------------------------------------

/// Returns the headers, owner and ACL of the version that the request creates. A copy never inherits its source's ACL.
pub(super) async fn new_metadata(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<ObjectMetadata> {
    let mut metadata = metadata::parse(call.headers, call.limits().user_metadata_bytes_max)?;
    super::bucket_replication::mark_replica(call, bucket, &mut metadata)?;
    let facts = call.bucket_facts(bucket);
    if !facts.acls_enabled()? {
        // Nothing is stored, so this also works before an upgrade is finalized.
        return match parse_acl_headers(call.headers) {
            Ok(requested) if requested.as_ref().is_none_or(|acl| acl.is_default(bucket.owner)) => Ok(metadata),
            _ => Err(acls_disabled()),
        };
    }
    let requested = parse_acl_headers(call.headers)?.unwrap_or(RequestedAcl::Canned(CannedAcl::Private));
    let canned = if let RequestedAcl::Canned(canned) = requested { Some(canned) } else { None };
    // A default ACL needs no `s3:PutObjectAcl`. Many clients send one with every upload, and it gives nothing to a third party.
    if !requested.is_default(bucket.owner) {
        call.require(Action::PutObjectAcl, Some(bucket), Some(call.key()?.as_str()))?;
    }
    requested.check(call, bucket).await?;
    let identity = call.access_key().map_or(Identity::Anonymous, |key| Identity::Key(authorizer::key_facts(key, Some(bucket))));
    let acl = requested.record(new_object_owner(&identity, &facts, canned)?, bucket.owner)?;
    if acl != AclRecord::private(bucket.owner) {
        metadata.attributes.apply(AttributeChange::put(&acl));
    }
    Ok(metadata)
}

/// Fails unless the client may give a new version the ACL of an earlier one. A rewind does that.
pub(super) async fn check_restored(call: &S3Call<'_>, bucket: &Bucket, metadata: &ObjectMetadata) -> S3Result<()> {
    let acl = of_object(call, bucket, metadata)?;
    if acl.is_public() && call.effective_block(bucket).await?.block_public_acls {
        return Err(blocked("ACLs", "BlockPublicAcls"));
    }
    if acl != AclRecord::private(bucket.owner) {
        let values = Values { headers: headers_of(&acl, bucket.owner), ..Values::default() };
        for action in [Action::PutObjectAcl, Action::PutObject] {
            call.check(&call.access_request(action, Some(bucket), Some(call.key()?.as_str())), Some(&values))?;
        }
    }
    Ok(())
}

/// The headers with which a client would ask for an ACL. Policy conditions read them.
fn headers_of(acl: &AclRecord, bucket_owner: AccountId) -> Vec<(&'static str, String)> {
    // `log-delivery-write` applies only to buckets.
    let mut for_objects = CannedAcl::ALL.into_iter().filter(|canned| *canned != CannedAcl::LogDeliveryWrite);
    if let Some(canned) = for_objects.find(|canned| canned.expand(acl.owner, bucket_owner) == *acl) {
        return vec![("x-amz-acl", canned.name().to_owned())];
    }
    let text = |grant: &AclGrant| match grant.grantee {
        Grantee::Account(account) => format!("id={account}"),
        group => group_uri(group).map_or_default(|uri| format!("uri={uri}")),
    };
    let mut headers = Vec::new();
    for (name, permission) in GRANT_HEADERS {
        let grantees: Vec<String> = acl.grants.iter().filter(|grant| grant.permission == permission).map(text).collect();
        if !grantees.is_empty() {
            headers.push((name, grantees.join(",")));
        }
    }
    headers
}

/// Returns the ACL of a version or an upload that is in effect.
pub(super) fn of_object(call: &S3Call<'_>, bucket: &Bucket, metadata: &ObjectMetadata) -> S3Result<AclRecord> {
    let stored =
        if call.bucket_facts(bucket).acls_enabled()? { metadata.attributes.get().map_err(StoreError::from)? } else { None };
    Ok(stored.cloned().unwrap_or_else(|| AclRecord::private(bucket.owner)))
}

// -- operations -----------------------------------------------------------------------------------------------------------------

pub(super) async fn get_bucket(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let current = super::bucket_access::current(call, bucket).await?;
    let acl = call.bucket_facts(&current).acl()?.cloned().unwrap_or_else(|| AclRecord::private(bucket.owner));
    Ok(response::xml(document_of(call, bucket, &acl).await?))
}

pub(super) async fn put_bucket(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    // Provisioning tools set the ACL right after the ownership, possibly through another gateway.
    let current = super::bucket_access::current(call, bucket).await?;
    let acl = match read_request(call, &current).await? {
        Some(requested) => {
            requested.check(call, bucket).await?;
            requested.record(bucket.owner, bucket.owner)?
        }
        None => AclRecord::private(bucket.owner),
    };
    if acl != AclRecord::private(bucket.owner) {
        call.change_config(bucket, BucketConfigChange::put(&acl)).await?;
    } else if current.config.get::<AclRecord>() != Ok(None) {
        call.change_config(bucket, BucketConfigChange::delete::<AclRecord>()).await?;
    }
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn get_object(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let head = call.head_version(bucket).await?.map_err(|error| match error {
        StoreError::IsDeleteMarker { version_id, last_modified_ms } => {
            delete_marker_error(version_id, last_modified_ms, call.query.has("versionId"))
        }
        other => other.into(),
    })?;
    let mut response = response::xml(document_of(call, bucket, &of_object(call, bucket, &head.metadata)?).await?);
    object_headers::set_version(response.headers_mut(), head.version_id, head.versioning);
    Ok(response)
}

pub(super) async fn put_object(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    // Neither the body nor the grantees are examined for a client that may not change the version.
    call.head_version(bucket).await?.map_err(super::tagging::version_error)?;
    let requested = read_request(call, bucket).await?;
    if let Some(requested) = &requested {
        requested.check(call, bucket).await?;
    }
    let changed = call.change_found_version(bucket, |head| {
        let stored = head.metadata.attributes.get::<AclRecord>();
        let owner = stored.clone().ok().flatten().map_or(bucket.owner, |acl| acl.owner);
        // While ACLs are disabled, the default replaces a stored ACL, which would otherwise return when they are enabled.
        let acl = match &requested {
            Some(requested) => requested.record(owner, bucket.owner)?,
            None => AclRecord::private(bucket.owner),
        };
        let change = if acl != AclRecord::private(bucket.owner) {
            Some(AttributeChange::put(&acl))
        } else if stored == Ok(None) {
            None
        } else {
            // The default is not stored.
            Some(AttributeChange::delete::<AclRecord>())
        };
        Ok(change.map(VersionChange::Attribute))
    });
    let changed = changed.await?;
    let mut response = response::empty(StatusCode::OK);
    object_headers::set_version(response.headers_mut(), changed.version_id, changed.versioning);
    Ok(response)
}

/// Checks the ACL in the headers of `PutBucketAcl` or `PutObjectAcl`, if there is one.
pub(super) async fn check_headers(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<()> {
    let Some(requested) = parse_acl_headers(call.headers)? else { return Ok(()) };
    match if_enabled(call, bucket, requested)? {
        Some(requested) => requested.check(call, bucket).await,
        None => Ok(()),
    }
}

/// Reads the ACL of `PutBucketAcl` or `PutObjectAcl`. Returns `None` if ACLs are disabled and the request sets the default.
async fn read_request(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<Option<RequestedAcl>> {
    let is_enabled = call.bucket_facts(bucket).acls_enabled()?;
    let unless_disabled =
        |error: S3Error| if is_enabled || *error.code() == code::MALFORMED_ACL { error } else { acls_disabled() };
    let in_headers = parse_acl_headers(call.headers).map_err(unless_disabled)?;
    let document = call.document(call.limits().xml_bytes_max).await?;
    let requested = match in_headers {
        Some(requested) if document.is_empty() => requested,
        Some(_) => return Err(S3Error::new(&code::UNEXPECTED_CONTENT)),
        None if document.is_empty() => {
            return Err(S3Error::new(&code::MISSING_SECURITY_HEADER).field("MissingHeaderName", "x-amz-acl"));
        }
        None => parse_acl(&document).map_err(unless_disabled)?,
    };
    if_enabled(call, bucket, requested)
}

/// Returns the ACL if the bucket has ACLs enabled. Otherwise returns `None` for the default ACL, and fails for any other.
fn if_enabled(call: &S3Call<'_>, bucket: &Bucket, requested: RequestedAcl) -> S3Result<Option<RequestedAcl>> {
    if call.bucket_facts(bucket).acls_enabled()? {
        Ok(Some(requested))
    } else if requested.is_default(bucket.owner) {
        Ok(None)
    } else {
        Err(acls_disabled())
    }
}

// -- parsing and serialization --------------------------------------------------------------------------------------------------

async fn document_of(call: &S3Call<'_>, bucket: &Bucket, acl: &AclRecord) -> S3Result<XmlWriter> {
    const GRANTEE: &str = "Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=";
    let names = AccountNames::of_bucket(call, bucket, accounts_of(&acl.grants).chain([acl.owner]).collect()).await?;
    let mut writer = XmlWriter::new(256 + acl.grants.len() * 288);
    writer.open_root("AccessControlPolicy");
    names.write(&mut writer, "Owner", acl.owner);
    writer.open("AccessControlList");
    for grant in &acl.grants {
        writer.open("Grant");
        if let Grantee::Account(account) = grant.grantee {
            writer.open(&format!("{GRANTEE}\"CanonicalUser\""));
            writer.value("ID", account);
            writer.optional("DisplayName", names.get(account));
        } else {
            writer.open(&format!("{GRANTEE}\"Group\""));
            writer.optional("URI", group_uri(grant.grantee));
        }
        writer.close("Grantee");
        writer.text("Permission", grant.permission.name());
        writer.close("Grant");
    }
    writer.close("AccessControlList");
    writer.close("AccessControlPolicy");
    Ok(writer)
}

/// Parses `x-amz-acl`.
pub(super) fn parse_canned(value: &[u8]) -> S3Result<CannedAcl> {
    let text = latin1::decode_unless_utf8(value);
    CannedAcl::parse(&text).ok_or_else(|| {
        S3Error::invalid_argument("x-amz-acl", text, "The x-amz-acl header must name a canned ACL, such as private.")
    })
}

/// Parses `x-amz-acl` or the `x-amz-grant-*` headers, whose values look like `id="…", uri="…"`.
pub fn parse_acl_headers(headers: &HeaderMap) -> S3Result<Option<RequestedAcl>> {
    if let Some(value) = headers.find("x-amz-acl") {
        return parse_canned(value.as_bytes()).map(|canned| Some(RequestedAcl::Canned(canned)));
    }
    let mut grants = Vec::new();
    for (name, permission) in GRANT_HEADERS {
        for line in headers.get_all(name) {
            let line = latin1::decode_unless_utf8(line.as_bytes());
            let invalid = || S3Error::invalid_argument(name, line.as_ref(), "Argument format not recognized");
            for entry in line.split(',') {
                let (kind, value) = entry.split_once('=').ok_or_else(invalid)?;
                let grantee = parse_grantee(kind.trim(), value.trim().trim_matches('"')).ok_or_else(invalid)??;
                grants.push(AclGrant { grantee, permission });
            }
        }
    }
    if grants.is_empty() { Ok(None) } else { limited(None, grants).map(Some) }
}

/// Parses an `AccessControlPolicy`.
pub fn parse_acl(document: &[u8]) -> S3Result<RequestedAcl> {
    let malformed = || S3Error::new(&code::MALFORMED_ACL);
    let root = reader::parse(document, "AccessControlPolicy").map_err(|_| malformed())?;
    let owner = root.child("Owner").ok_or_else(malformed)?;
    let list = root.child("AccessControlList").ok_or_else(malformed)?;
    let grants = list.children_named("Grant").map(parse_grant).collect::<S3Result<_>>()?;
    let owner_id = owner.child_text("ID").map(str::trim).filter(|id| !id.is_empty());
    limited(owner_id.map(str::to_owned), grants)
}

fn parse_grant(grant: &Element) -> S3Result<AclGrant> {
    let malformed = || S3Error::new(&code::MALFORMED_ACL);
    let permission = grant.child_text("Permission").and_then(|text| Permission::parse(text.trim())).ok_or_else(malformed)?;
    // The XML reader drops `xsi:type`, so the name of the child element gives the grantee's type. Some SDKs also send empty
    // elements for the other types.
    for child in &grant.child("Grantee").ok_or_else(malformed)?.children {
        let value = child.text.trim();
        if !value.is_empty()
            && let Some(grantee) = parse_grantee(&child.name, value)
        {
            return Ok(AclGrant { grantee: grantee?, permission });
        }
    }
    Err(malformed())
}

fn limited(owner: Option<String>, grants: Vec<AclGrant>) -> S3Result<RequestedAcl> {
    if grants.len() > AclRecord::GRANTS_MAX {
        let message = format!("An ACL can have at most {} grants.", AclRecord::GRANTS_MAX);
        return Err(S3Error::with_message(&code::MALFORMED_ACL, message));
    }
    Ok(RequestedAcl::Grants { owner, grants })
}

/// Returns `None` if `kind` is not a way to name a grantee.
fn parse_grantee(kind: &str, value: &str) -> Option<S3Result<Grantee>> {
    Some(match kind.to_ascii_lowercase().as_str() {
        "id" => {
            hexadecimal::decode_lower(value.as_bytes()).map(|id| Grantee::Account(AccountId(id))).ok_or_else(|| invalid_id(value))
        }
        "uri" => {
            let group = GROUPS.iter().find(|(uri, _)| *uri == value).map(|(_, group)| *group);
            group.ok_or_else(|| S3Error::invalid_argument("Group/URI", value, "Invalid group uri"))
        }
        "emailaddress" => Err(S3Error::new(&code::UNRESOLVABLE_GRANT_BY_EMAIL_ADDRESS).field("EmailAddress", value)),
        _ => return None,
    })
}

fn invalid_id(id: &str) -> S3Error {
    S3Error::invalid_argument(
        "CanonicalUser/ID",
        id,
        "Invalid id: it must be the canonical ID of an account of the bucket's tenant.",
    )
}

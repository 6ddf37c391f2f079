//! `CreateBucket`.

use cairn_policy::{Authority, Decision, Reason};
use cairn_store::api::{
    BucketConfigChange, CreateBucket, LockConfiguration, ObjectOwnership, StoreError, StoreSettings as _, Tags,
};
use cairn_types::records::{AclRecord, OwnershipRecord};
use cairn_types::{AccountId, BucketName};
use http::StatusCode;
use http::header::{AUTHORIZATION, LOCATION};

use super::bucket_access::ownership_named;
use super::context::Values;
use super::tagging::{TagTarget, parse_tag_set};
use super::{S3Call, acl, head_bucket};
use crate::auth;
use crate::auth::authorizer::{self, Action};
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::response::{self, S3Response};
use crate::observe::RequestInfo;
use crate::xml::reader;

/// The region in which AWS keeps the legacy behaviour of `CreateBucket`.
const LEGACY_REGION: &str = "us-east-1";

pub(super) async fn run(call: &mut S3Call<'_>, info: &mut RequestInfo) -> S3Result<S3Response> {
    call.charge_key(info, None).await?;
    let request = call.access_request(Action::CreateBucket, None, None);
    // A key's policy may depend on the location constraint, which is in the body. Such a denial is not final yet.
    let is_denied_by_policy = matches!(
        call.decide(&request, None),
        Decision::Deny(Reason::DenyStatement(..) | Reason::NotInPolicy(_) | Reason::UserDeny(..) | Reason::NotInUserPolicies)
    );
    if !is_denied_by_policy {
        authorize(call).await?;
    }
    let Some(owner) = call.access_key().map(|key| key.account) else { return Err(S3Error::new(&code::ACCESS_DENIED)) };
    let name = parse_name(call.bucket_name)?;
    let document = call.document(call.limits().xml_bytes_max).await?;
    let NewBucket { location, tags } = parse_configuration(&document)?;
    call.authorization.body.get_or_init(|| Values { location: location.clone(), ..Values::default() });
    admit(call).await?;
    let is_legacy = is_in_legacy_region(call, location.as_deref());
    if let Some(location) = location {
        check_location(call, location)?;
    }
    // `unsupported::reject` has already rejected an invalid value of this header.
    let ownership = call.header("x-amz-object-ownership").and_then(|name| ownership_named(std::str::from_utf8(name).ok()?));
    let is_locked = call.header("x-amz-bucket-object-lock-enabled").is_some_and(|value| value.eq_ignore_ascii_case(b"true"));
    let lock = is_locked.then(LockConfiguration::default);
    let effective_ownership = ownership.unwrap_or(call.shared.config.default_object_ownership);
    let acl = initial_acl(call, owner, effective_ownership).await?;
    let has_settings = !tags.is_empty() || ownership.is_some() || lock.is_some() || acl.is_some();
    // "If you re-create an existing bucket that you already own in us-east-1, Amazon S3 returns 200 OK" (AWS, "CreateBucket").
    // If the request has tags or settings, 200 would falsely claim that they were applied.
    let may_repeat = is_legacy && !has_settings;
    let mut config: Vec<_> = acl.iter().map(BucketConfigChange::put).collect();
    if effective_ownership != ObjectOwnership::BucketOwnerEnforced {
        if ownership.is_some() {
            call.require(Action::PutBucketOwnershipControls, None, None)?;
        }
        config.push(BucketConfigChange::put(&OwnershipRecord { ownership: effective_ownership }));
    }
    let object_ownership = ownership.unwrap_or_default();
    let request = CreateBucket { tenant: call.tenant(), name, owner, tags, config, object_ownership, lock };
    match call.store().create_bucket(call.author(), request).await {
        Ok(bucket) => info.resolved(Some(&bucket)),
        Err(StoreError::BucketExists { owner: other }) if other == owner && may_repeat && !has_acl(call).await? => {}
        Err(StoreError::BucketExists { owner: other }) => {
            let code = if other == owner { &code::BUCKET_ALREADY_OWNED_BY_YOU } else { &code::BUCKET_ALREADY_EXISTS };
            return Err(S3Error::new(code).field("BucketName", call.bucket_name));
        }
        // The bucket does not exist yet, so this is the tenant's quota.
        Err(StoreError::QuotaExceeded) => return Err(S3Error::new(&code::TOO_MANY_BUCKETS)),
        Err(error) => return Err(error.into()),
    }
    let mut response = response::empty(StatusCode::OK);
    response::set(response.headers_mut(), LOCATION, format!("/{}", call.bucket_name));
    head_bucket::set_bucket(call, response.headers_mut());
    Ok(response)
}

fn parse_name(text: &str) -> S3Result<BucketName> {
    let name: BucketName = text.parse().map_err(|_| S3Error::new(&code::INVALID_BUCKET_NAME).field("BucketName", text))?;
    if cairn_store::api::alias_bucket_id(text).is_some() {
        let message = "The name has the form of a bucket alias, which is reserved.";
        return Err(S3Error::with_message(&code::INVALID_BUCKET_NAME, message).field("BucketName", text));
    }
    Ok(name)
}

/// Whether the store's region is [`LEGACY_REGION`], and so are the location constraint and the signature's region, if present.
///
/// The request's regions matter because Terraform expects the behaviour of the region that it asks for, whatever the store's
/// region is.
fn is_in_legacy_region(call: &S3Call<'_>, location: Option<&str>) -> bool {
    call.shared.config.region == LEGACY_REGION
        && location.is_none_or(|name| name == "US" || name == LEGACY_REGION)
        && signed_region(call).is_none_or(|region| region == LEGACY_REGION)
}

fn check_location(call: &S3Call<'_>, location: String) -> S3Result<()> {
    if is_accepted_location(call, &location) {
        return Ok(());
    }
    // AWS returns a different error in us-east-1 than in other regions.
    if call.shared.config.region == LEGACY_REGION {
        return Err(S3Error::new(&code::INVALID_LOCATION_CONSTRAINT).field("LocationConstraint", location));
    }
    let message =
        format!("The {location} location constraint is incompatible for the region specific endpoint this request was sent to.");
    Err(S3Error::with_message(&code::ILLEGAL_LOCATION_CONSTRAINT, message))
}

/// Whether a `LocationConstraint` is this store's region, the region that the client signs for, or shaped like an AWS region.
///
/// Clients send their configured region. A store has one region, so the constraint is validated and then ignored.
fn is_accepted_location(call: &S3Call<'_>, location: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_aws_style = location
        .rsplit_once('-')
        .is_some_and(|(area, number)| area.contains('-') && area.split('-').all(is_word) && number.parse::<u8>().is_ok());
    is_aws_style
        // The legacy names of eu-west-1 and us-east-1.
        || matches!(location, "EU" | "US")
        || location == call.shared.config.region
        || Some(location) == signed_region(call)
}

/// The region of a Version 4 signature.
fn signed_region<'a>(call: &S3Call<'a>) -> Option<&'a str> {
    auth::claimed_region(call.query, call.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()))
}

/// Fails unless the client may create the bucket now.
pub(super) async fn admit(call: &S3Call<'_>) -> S3Result<()> {
    authorize(call).await?;
    let is_change = true;
    call.shared.check_suspension(call.tenant(), is_change).await
}

/// Fails if the client may not create the bucket.
///
/// Many tools create a bucket before they write to it. If the bucket exists and the client may write to it, the error is
/// therefore `BucketAlreadyOwnedByYou`. Other clients get the denial, which does not reveal whether the bucket exists.
async fn authorize(call: &S3Call<'_>) -> S3Result<()> {
    let Err(denial) = call.require(Action::CreateBucket, None, None) else { return Ok(()) };
    let Some(key) = call.access_key() else { return Err(denial) };
    let found = call.find_bucket(call.bucket_name).await?;
    let may_write = found.is_some_and(|found| match authorizer::key_facts(key, Some(&found)).authority {
        Authority::Grants(level) => level.is_some_and(|level| level >= Action::PutObject.access()),
        Authority::Account => key.account == found.owner,
        Authority::User => call.require(Action::PutObject, Some(&found), Some("")).is_ok(),
    });
    Err(if may_write { S3Error::new(&code::BUCKET_ALREADY_OWNED_BY_YOU).field("BucketName", call.bucket_name) } else { denial })
}

/// Returns the ACL that the request's headers set, unless it is the default.
async fn initial_acl(call: &S3Call<'_>, owner: AccountId, ownership: ObjectOwnership) -> S3Result<Option<AclRecord>> {
    let Some(requested) = acl::parse_acl_headers(call.headers).transpose() else { return Ok(None) };
    if requested.as_ref().is_ok_and(|acl| acl.is_default(owner)) {
        return Ok(None);
    }
    if ownership == ObjectOwnership::BucketOwnerEnforced {
        return Err(S3Error::new(&code::INVALID_BUCKET_ACL_WITH_OBJECT_OWNERSHIP));
    }
    let requested = requested?;
    call.require(Action::PutBucketAcl, None, None)?;
    if requested.is_public() && call.store().inherited_block(call.tenant()).await?.block_public_acls {
        return Err(S3Error::new(&code::INVALID_BUCKET_ACL_WITH_BLOCK_PUBLIC_ACCESS));
    }
    requested.check_grantees(call, call.tenant()).await?;
    requested.record(owner, owner).map(Some)
}

/// Whether the existing bucket has an ACL. AWS would reset it, and a 200 must not suggest that this happened.
async fn has_acl(call: &S3Call<'_>) -> S3Result<bool> {
    Ok(call.find_bucket(call.bucket_name).await?.is_some_and(|bucket| bucket.config.get::<AclRecord>() != Ok(None)))
}

/// A parsed `CreateBucketConfiguration`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NewBucket {
    /// The `LocationConstraint`, unless it is missing or empty.
    pub location: Option<String>,
    /// The bucket's tags.
    pub tags: Tags,
}

/// Parses a `CreateBucketConfiguration`. An empty body is valid.
pub fn parse_configuration(document: &[u8]) -> S3Result<NewBucket> {
    if document.is_empty() {
        return Ok(NewBucket::default());
    }
    let root = reader::parse(document, "CreateBucketConfiguration")?;
    for child in &root.children {
        match child.name.as_str() {
            "LocationConstraint" | "Tags" => {}
            other => {
                return Err(S3Error::not_implemented(
                    format!("{other} in CreateBucketConfiguration"),
                    &feature::DIRECTORY_BUCKETS,
                ));
            }
        }
    }
    let location = root.child_text("LocationConstraint").filter(|text| !text.is_empty()).map(str::to_owned);
    let tags = root.child("Tags").map(|set| parse_tag_set(set, TagTarget::NewBucket)).transpose()?.unwrap_or_default();
    Ok(NewBucket { location, tags })
}

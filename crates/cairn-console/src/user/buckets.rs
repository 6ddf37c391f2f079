//! The list of buckets, a bucket's general settings, and the snippets that connect clients.

use cairn_policy::Action;
use cairn_s3::operation::kms_key_name;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::xml::{Element, leaf, node};
use cairn_store::api::StoreError;
use cairn_store::encryption::{EncryptionMode, NewKey, WrappingKey};
use http::{Method, StatusCode};

use super::s3::S3Request;
use super::{InBucket, User};
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};

const PAGE_SIZE: &str = "50";
const ENCRYPTION: &str = "ServerSideEncryptionConfiguration";

pub async fn list(user: &User<'_>) -> Outcome {
    let fields = &user.visit.fields;
    let search = fields.typed("search").map(str::to_lowercase);
    let request = S3Request::new(user, Request::new(Method::GET, "/".to_owned())).query("max-buckets", PAGE_SIZE);
    let request = request.query("prefix", search.as_deref()).query("continuation-token", fields.typed("after"));
    let listing = match (request.parse("ListAllMyBucketsResult").await, &search) {
        // A key policy can forbid the list and still allow a bucket, which the user then opens by its name.
        (Err(problem), None) if problem.status == StatusCode::FORBIDDEN => None,
        (Err(problem), Some(name)) if problem.status == StatusCode::FORBIDDEN => {
            return Ok(Reply::redirect(&format!("/buckets/{}", cairn_admin_api::encode(name))));
        }
        (listing, _) => Some(listing?),
    };
    Ok(Reply::page("user/buckets.html", &listed(user, listing.as_ref(), search).await?))
}

/// `listing` is `None` if the key may not list buckets.
pub async fn listed(user: &User<'_>, listing: Option<&Element>, search: Option<String>) -> Outcome<impl Values> {
    let entries = listing.and_then(|listing| listing.child("Buckets")).map_or(&[][..], |buckets| &buckets.children);
    let rows: Vec<_> = entries.iter().map(|entry| row(user, entry)).collect();
    let buckets = futures::future::join_all(rows).await;
    let may_create = user.bucket("any-name").await.map(|any| InBucket { found: None, ..any })?.offers(Action::CreateBucket, "");
    // A policy may allow only certain names.
    let may_create =
        listing.is_some() && (may_create || user.key.user.is_some() || user.key.scope.policy.is_some() && user.key.own_buckets);
    let (next, after) = (listing.and_then(|listing| listing.child_text("ContinuationToken")), user.visit.fields.has("after"));
    Ok(values! { buckets, next, after, search, may_create, unlisted: listing.is_none() })
}

/// An unavailable catalog database affects only the rows of its own buckets.
async fn row(user: &User<'_>, entry: &Element) -> impl Values {
    let name = entry.child_text("Name").unwrap_or_default();
    let summary = async { user.bucket(name).await?.summary().await }.await;
    let problem = summary.as_ref().err().map(|problem| problem.message.clone());
    values! { name, created: entry.child_text("CreationDate"), problem, ..summary.ok() }
}

pub fn connect(user: &User<'_>) -> Outcome<impl Values> {
    // The snippets are pasted into shells, so a link must not put arbitrary text into them.
    let name = user.visit.fields.typed("bucket").filter(|name| cairn_types::BucketName::is_valid(name)).unwrap_or("my-bucket");
    Ok(values! { endpoint: user.endpoint()?, region: user.region(), name })
}

pub async fn create(bucket: &InBucket<'_>) -> Outcome {
    // In us-east-1, CreateBucket succeeds for an existing bucket of the same owner.
    if bucket.allowed(Action::HeadBucket).is_some() {
        return Err(Problem::new(StatusCode::CONFLICT, "A bucket with this name exists. Choose another name."));
    }
    let locking = bucket.fields.has("locking").then_some("true");
    bucket.request(Method::PUT).header("x-amz-bucket-object-lock-enabled", locking).bytes().await?;
    if bucket.fields.has("versioning") {
        set_versioning(bucket, "Enabled").await.map_err(|Problem { status, message }| {
            Problem::new(status, format!("The bucket was created, but versioning is off. {message}"))
        })?;
    }
    Ok(Reply::done_at(&format!("/buckets/{}", bucket.name), "Bucket created."))
}

pub async fn settings(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    bucket.request(Method::GET).subresource("versioning").bytes().await?;
    let warnings = match bucket.allowed(Action::GetBucketLogging) {
        Some(found) => bucket.user.visit.database()?.server_logs.warnings_of(found).await,
        None => Vec::new(),
    };
    Ok(values! {
        warnings,
        encryption: bucket.configuration("encryption", ENCRYPTION).await,
        lock: bucket.configuration("object-lock", "ObjectLockConfiguration").await,
        may: values! {
            version: bucket.offers(Action::PutBucketVersioning, ""),
            encrypt: bucket.offers(Action::PutEncryptionConfiguration, ""),
            lock: bucket.offers(Action::PutBucketObjectLockConfiguration, ""),
            empty: bucket.offers(Action::DeleteObject, ""),
            delete: bucket.offers(Action::DeleteBucket, ""),
        },
    })
}

pub async fn change(bucket: &InBucket<'_>, action: &str) -> Outcome {
    let fields = bucket.fields;
    match action {
        "versioning" => set_versioning(bucket, fields.required("status")?).await.map(|()| Reply::done("Versioning saved.")),
        "encryption" => set_encryption(bucket).await.map(|()| Reply::done("Encryption saved.")),
        "lock" => {
            bucket.check_form(bucket.request(Method::GET).subresource("object-lock"), "ObjectLockConfiguration").await?;
            let mut document = node("ObjectLockConfiguration", [leaf("ObjectLockEnabled", "Enabled")]);
            if let Some(mode) = fields.typed("mode") {
                let retention = node("DefaultRetention", [leaf("Mode", mode), leaf("Days", fields.required("days")?)]);
                document.children.push(node("Rule", [retention]));
            }
            bucket.request(Method::PUT).subresource("object-lock").document(&document).bytes().await?;
            Ok(Reply::done("Object Lock saved."))
        }
        "delete" => bucket.request(Method::DELETE).bytes().await.map(|_| Reply::done_at("/", "Bucket deleted.")),
        _ => Err(Problem::no_page()),
    }
}

async fn set_versioning(bucket: &InBucket<'_>, status: &str) -> Outcome<()> {
    let document = node("VersioningConfiguration", [leaf("Status", status)]);
    bucket.request(Method::PUT).subresource("versioning").document(&document).bytes().await.map(drop)
}

async fn set_encryption(bucket: &InBucket<'_>) -> Outcome<()> {
    let fields = bucket.fields;
    bucket.check_form(bucket.request(Method::GET).subresource("encryption"), ENCRYPTION).await?;
    let kms_key = fields.typed("kms_key").filter(|_| fields.exact("algorithm") == "aws:kms");
    if let Some(id) = kms_key {
        check_kms_key(bucket, id).await?;
    }
    let default = fields.typed("algorithm").map(|algorithm| {
        let key = kms_key.map(|key| leaf("KMSMasterKeyID", key));
        node("ApplyServerSideEncryptionByDefault", [leaf("SSEAlgorithm", algorithm)].into_iter().chain(key))
    });
    let blocked = fields.has("block_sse_c").then(|| node("BlockedEncryptionTypes", [leaf("EncryptionType", "SSE-C")]));
    let request = if default.is_none() && blocked.is_none() {
        bucket.request(Method::DELETE)
    } else {
        let rule = [default, Some(leaf("BucketKeyEnabled", fields.exact("bucket_key") == "true")), blocked];
        bucket.request(Method::PUT).document(&node(ENCRYPTION, [node("Rule", rule.into_iter().flatten())]))
    };
    request.subresource("encryption").bytes().await.map(drop)
}

/// Tries the key as an upload would. Like AWS, S3 accepts a default key that is missing or disabled, and then fails every upload.
async fn check_kms_key(bucket: &InBucket<'_>, id: &str) -> Outcome<()> {
    let tenant = bucket.user.key.tenant;
    if bucket.allowed(Action::PutEncryptionConfiguration).is_none_or(|found| found.tenant != tenant) {
        return Ok(());
    }
    let Some(name) = kms_key_name(id).map_err(StoreError::Key)? else { return Ok(()) };
    let mode = EncryptionMode::Kms { tenant, key: Some(name), context: None, bucket_key: false };
    NewKey::generate(mode, WrappingKey::Managed(bucket.user.visit.database()?.objects.key_service())).await?;
    Ok(())
}

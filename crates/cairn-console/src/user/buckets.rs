//! The list of a key's buckets, and the snippets that connect clients.

use cairn_policy::Action;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::xml::{Element, leaf, node};
use http::{Method, StatusCode};

use super::s3::S3Request;
use super::{InBucket, User};
use crate::bucket::BucketPage;
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};

const PAGE_SIZE: &str = "50";

pub async fn list(user: &User<'_>) -> Outcome {
    let fields = &user.visit.fields;
    let search = fields.typed("search").map(str::to_lowercase);
    let request = S3Request::new(user, Request::new(Method::GET, "/".to_owned())).query("max-buckets", PAGE_SIZE);
    let request = request.query("prefix", search.as_deref()).query("continuation-token", fields.typed("after"));
    let listing = match request.parse("ListAllMyBucketsResult").await {
        Ok(listing) => Some(listing),
        // A key policy can forbid the list and still allow a bucket, which the user then opens by its name.
        Err(problem) if problem.status == StatusCode::FORBIDDEN => {
            if let Some(name) = &search {
                return Ok(Reply::redirect(&format!("/buckets/{}", cairn_admin_api::encode(name))));
            }
            None
        }
        Err(problem) => return Err(problem),
    };
    Ok(Reply::page("user/buckets.html", &listed(user, listing.as_ref(), search).await?))
}

/// `listing` is `None` if the key may not list buckets.
pub async fn listed(user: &User<'_>, listing: Option<&Element>, search: Option<String>) -> Outcome<impl Values> {
    let entries = listing.and_then(|listing| listing.child("Buckets")).map_or(&[][..], |buckets| &buckets.children);
    let rows: Vec<_> = entries.iter().map(|entry| row(user, entry)).collect();
    let buckets = futures::future::join_all(rows).await;
    let may_create_any = InBucket { found: None, ..user.bucket("any-name").await? }.offers(Action::CreateBucket, "");
    // A policy may allow only certain names, which the check with the placeholder name above would miss.
    let may_create_some = user.key.user.is_some() || (user.key.scope.policy.is_some() && user.key.own_buckets);
    let may_create = listing.is_some() && (may_create_any || may_create_some);
    let next = listing.and_then(|listing| listing.child_text("ContinuationToken"));
    let after = user.visit.fields.has("after");
    Ok(values! { buckets, next, after, search, may_create, unlisted: listing.is_none() })
}

/// An unavailable catalog database affects only the rows of its own buckets.
async fn row(user: &User<'_>, entry: &Element) -> impl Values {
    let name = entry.child_text("Name").unwrap_or_default();
    let summary = async { BucketPage::of_key(user.bucket(name).await?).summary().await }.await;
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
        let document = node("VersioningConfiguration", [leaf("Status", "Enabled")]);
        let enabled = bucket.request(Method::PUT).subresource("versioning").document(&document).bytes().await;
        if let Err(Problem { status, message, .. }) = enabled {
            return Err(Problem::new(status, format!("The bucket was created, but versioning is off. {message}")));
        }
    }
    Ok(Reply::done_at(&format!("/buckets/{}", bucket.name), "Bucket created."))
}

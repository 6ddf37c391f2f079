//! The requests of `assets/upload.js`, whose data streams into the S3 service, and the page of incomplete uploads.

use cairn_policy::Action;
use cairn_s3::body::Inbound;
use cairn_s3_wire::client;
use cairn_s3_wire::xml::{leaf, node};
use http::Method;
use hyper::body::Incoming;
use serde_json::json;

use super::InBucket;
use super::listing::{Entry, Kind, Position, Query};
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};

const PAGE_SIZE: usize = 25;

/// The value of `If-None-Match`. A write replaces an object only if the page says so.
fn unless_confirmed(bucket: &InBucket<'_>) -> Option<&'static str> {
    if bucket.fields.has("replace") { None } else { Some("*") }
}

/// Stores a small object, or one part.
pub async fn data(bucket: &InBucket<'_>, body: Incoming) -> Outcome {
    let fields = bucket.fields;
    let request = bucket.object(Method::PUT, fields.exact("key"))?;
    let request = match fields.typed("upload") {
        Some(upload) => request.query("uploadId", upload).query("partNumber", fields.required("part")?),
        None => request.header("content-type", fields.typed("type")).header("if-none-match", unless_confirmed(bucket)),
    };
    let response = request.stream(Inbound::from_connection(body), bucket.user.visit.header("content-length")).send().await?;
    Ok(Reply::Json(json!({ "etag": client::header(response.headers(), "etag") })))
}

pub async fn multipart(bucket: &InBucket<'_>, step: &str) -> Outcome {
    let fields = bucket.fields;
    let request = |method| bucket.object(method, fields.exact("key"));
    Ok(Reply::Json(match step {
        // Lets the page ask the user about a replacement before it sends the data. The commit checks again.
        "check" => json!({ "exists": request(Method::HEAD)?.send().await.is_ok() }),
        "start" => {
            let request = request(Method::POST)?.subresource("uploads").header("content-type", fields.typed("type"));
            json!({ "upload": request.parse("InitiateMultipartUploadResult").await?.child_text("UploadId") })
        }
        "complete" => {
            let part = |(number, etag)| node("Part", [leaf("PartNumber", number), leaf("ETag", etag)]);
            // The list is cut at one part more than S3 allows, so that S3 still refuses a list that is too long.
            let document = node("CompleteMultipartUpload", (1..=10_001).zip(fields.exact("etags").split(',')).map(part));
            let request = request(Method::POST)?.query("uploadId", fields.required("upload")?).document(&document);
            let request = request.header("if-none-match", unless_confirmed(bucket));
            json!({ "etag": request.parse("CompleteMultipartUploadResult").await?.child_text("ETag") })
        }
        "abort" => {
            request(Method::DELETE)?.query("uploadId", fields.required("upload")?).bytes().await?;
            return Ok(Reply::done("Upload aborted."));
        }
        _ => return Err(Problem::no_page()),
    }))
}

pub async fn incomplete(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let query = Query { kind: Kind::Uploads, prefix: bucket.listable(""), has_folders: false };
    let mut listing = query.page(bucket, Position::of(bucket.fields).as_ref(), PAGE_SIZE).await?;
    for upload in &mut listing.entries {
        // The upload may have ended, or belong to a client whose parts this key cannot list.
        upload.size = uploaded_bytes(bucket, upload).await.ok();
    }
    Ok(values! {
        uploads: listing.entries, next: listing.next.as_ref().map(Position::query), after: bucket.fields.has("after"),
        may: values! { abort: bucket.offers(Action::AbortMultipartUpload, query.prefix) },
    })
}

async fn uploaded_bytes(bucket: &InBucket<'_>, upload: &Entry) -> Outcome<u64> {
    let mut bytes = 0;
    let mut after = None::<String>;
    loop {
        let request = bucket.object(Method::GET, &upload.key)?.query("uploadId", upload.version.as_deref().unwrap_or_default());
        let parts = request.query("part-number-marker", after.as_deref()).parse("ListPartsResult").await?;
        bytes += parts.children_named("Part").filter_map(|part| part.child_text("Size")?.parse::<u64>().ok()).sum::<u64>();
        after = parts.child_text("NextPartNumberMarker").map(Into::into);
        if after.is_none() || parts.child_text("IsTruncated") != Some("true") {
            return Ok(bytes);
        }
    }
}

//! `ListBuckets`. It returns the buckets that the access key has a grant on, or that its account owns.

use cairn_store::api::{AccessKey, ListBuckets};
use cairn_types::BucketName;

use super::{Operation, S3Call};
use crate::auth::authorizer;
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};
use crate::observe::RequestInfo;
use crate::text::{base64, date};
use crate::xml::writer::XmlWriter;

/// AWS's limit on the page size.
const BUCKETS_MAX: u32 = 10_000;
/// The page size for store queries. It is independent of the request's limit, because most buckets may be filtered out.
const PAGE: u32 = 1000;

struct Listed {
    name: BucketName,
    created_ms: u64,
}

/// Returns the client's key if it may list buckets now.
pub(super) async fn admit<'c>(call: &'c S3Call<'_>) -> S3Result<&'c AccessKey> {
    call.require(Operation::ListBuckets.action(false), None, None)?;
    let Some(key) = call.access_key() else { return Err(S3Error::new(&code::ACCESS_DENIED)) };
    let is_change = false;
    call.shared.check_suspension(key.tenant, is_change).await?;
    Ok(key)
}

pub(super) async fn run(call: &S3Call<'_>, info: &mut RequestInfo) -> S3Result<S3Response> {
    call.charge_key(info, None).await?;
    let key = admit(call).await?;
    let limit = match call.query.get_non_empty("max-buckets") {
        None => BUCKETS_MAX,
        Some(text) => text.parse().ok().filter(|limit| (1..=BUCKETS_MAX).contains(limit)).ok_or_else(|| {
            S3Error::invalid_argument("max-buckets", text, "Argument max-buckets must be an integer between 1 and 10000.")
        })?,
    };
    let prefix = call.query.get("prefix").unwrap_or_default();
    let after = match call.query.get_non_empty("continuation-token") {
        None => None,
        Some(token) => Some(parse_token(token)?),
    };
    let is_wanted_region = call.query.get_non_empty("bucket-region").is_none_or(|region| region == call.shared.config.region);
    let (shown, is_truncated) =
        if is_wanted_region { visible_buckets(call, key, prefix, after, limit).await? } else { (Vec::new(), false) };
    // AWS says of `BucketRegion`: "If the request contains at least one valid parameter, it is included in the response" (AWS,
    // "Bucket").
    let reports_region = ["bucket-region", "continuation-token", "max-buckets", "prefix"].iter().any(|name| call.query.has(name));
    let mut writer = XmlWriter::new(256 + shown.len() * 128);
    writer.open_root("ListAllMyBucketsResult");
    writer.open("Owner");
    writer.value("ID", key.account);
    writer.text("DisplayName", &key.account_name);
    writer.close("Owner");
    writer.open("Buckets");
    for bucket in &shown {
        writer.open("Bucket");
        writer.text("Name", bucket.name.as_str());
        writer.bytes("CreationDate", &date::iso8601_whole_seconds(bucket.created_ms));
        if reports_region {
            writer.text("BucketRegion", &call.shared.config.region);
        }
        writer.close("Bucket");
    }
    writer.close("Buckets");
    if is_truncated && let Some(last) = shown.last() {
        writer.text("ContinuationToken", &base64::encode(last.name.as_str().as_bytes()));
    }
    if !prefix.is_empty() {
        writer.text("Prefix", prefix);
    }
    writer.close("ListAllMyBucketsResult");
    Ok(response::xml(writer))
}

/// Returns up to `limit` buckets that the key may see, and whether more follow.
async fn visible_buckets(
    call: &S3Call<'_>,
    key: &AccessKey,
    prefix: &str,
    mut after: Option<String>,
    limit: u32,
) -> S3Result<(Vec<Listed>, bool)> {
    let mut visible = Vec::new();
    loop {
        let request = ListBuckets {
            tenant: key.tenant,
            prefix: prefix.to_owned(),
            after,
            limit: PAGE,
            with_owners: false,
            with_config: false,
        };
        let page = call.store().list_buckets(request).await?;
        after = page.entries.last().map(|bucket| bucket.name.to_string());
        for bucket in page.entries {
            if !authorizer::key_facts(key, Some(&bucket)).sees_bucket(&call.bucket_facts(&bucket)) {
                continue;
            }
            if visible.len() == limit as usize {
                return Ok((visible, true));
            }
            visible.push(Listed { name: bucket.name.clone(), created_ms: bucket.created_ms });
        }
        if !page.is_truncated {
            return Ok((visible, false));
        }
    }
}

fn parse_token(token: &str) -> S3Result<String> {
    base64::decode(token.as_bytes())
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| S3Error::invalid_argument("continuation-token", token, "The continuation token provided is incorrect"))
}

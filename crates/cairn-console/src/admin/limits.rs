//! The quota and the rate limits of a tenant, and the rate limits of its buckets.

use cairn_admin_api::{RateLimit, TenantLimits, encode};
use serde_json::{Value, json};

use super::{Administrator, exact_size, size_with_unit};
use crate::reply::{Outcome, Reply};
use crate::visit::Fields;

pub async fn page(administrator: &Administrator<'_>) -> Outcome {
    let tenant = encode(administrator.tenant());
    let limits: TenantLimits = administrator.get(&format!("/v1/tenants/{tenant}/limits")).await?;
    let mut values = administrator.page_of_tenant("/v1/buckets").await?;
    for row in values["rows"].as_array_mut().into_iter().flatten() {
        let path = format!("/v1/buckets/{}/limits?tenant={tenant}", encode(row["name"].as_str().unwrap_or_default()));
        // An offline catalog database must not hide the buckets of the others.
        row["rate"] = administrator.get(&path).await.ok().map(describe).into();
    }
    values["rate"] = describe(limits.rate);
    values["quota_text"] = limits.bytes_max.map(exact_size).into();
    values["limits"] = json!(limits);
    Ok(Reply::Page("admin/limits.html", values))
}

/// The values of a rate limit, with the exact text that its form needs.
fn describe(RateLimit { requests_per_second: requests, bytes_per_second: bytes }: RateLimit) -> Value {
    json!({ "requests": requests, "bytes": bytes, "text": bytes.map(|bytes| exact_size(bytes) + "/s") })
}

/// Reads the form of a rate limit.
pub fn rate(fields: &Fields) -> Outcome<Value> {
    let bytes_per_second = fields.parsed("bandwidth", |text| {
        // Networks are rated in bits, and sizes ignore the case of a unit.
        if ["bps", "bit", "bit/s"].iter().any(|unit| text.ends_with(unit)) {
            return Err("enter bytes per second, such as 100 MiB/s, and not bits".to_owned());
        }
        size_with_unit(text.strip_suffix("/s").unwrap_or(text).trim_end())
    })?;
    Ok(json!(RateLimit { requests_per_second: fields.count("requests")?, bytes_per_second }))
}

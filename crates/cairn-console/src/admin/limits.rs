//! The quota and the rate limits of a tenant, and the rate limits of its buckets.

use cairn_admin_api::{RateLimit, Setting as _, TenantLimits, endpoints};

use super::{Administrator, exact_size, size_with_unit};
use crate::reply::Outcome;
use crate::revision;
use crate::values::{Values, values};
use crate::visit::Fields;

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let tenant = administrator.tenant();
    let limits = administrator.call(endpoints::GetTenantLimits(tenant.to_owned())).await?;
    let (buckets, pager) = administrator.page(administrator.searched_buckets()).await?;
    let mut rows = Vec::new();
    for bucket in buckets {
        let rate = if bucket.problem.is_none() { Some(describe(bucket.rate.unwrap_or_default())) } else { None };
        rows.push(values! { name: bucket.name, rate });
    }
    let rate = describe(limits.rate);
    let quota_text = limits.bytes_max.map(exact_size);
    let quota_revision = revision::of(&quota_values(&limits));
    administrator.with_tenants(values! { rows, rate, quota_revision, quota_text, limits, ..pager }).await
}

/// What the form of a tenant's quota shows.
pub fn quota_values(limits: &TenantLimits) -> String {
    serde_json::json!([limits.bytes_max, limits.buckets_max]).to_string()
}

/// The values of a rate limit, with the exact text that its form needs.
pub fn describe(rate: RateLimit) -> impl Values {
    let RateLimit { requests_per_second: requests, bytes_per_second: bytes } = rate;
    values! { requests, bytes, revision: rate.revision(), text: bytes.map(|bytes| exact_size(bytes) + "/s") }
}

/// Reads the form of a rate limit.
pub fn rate(fields: &Fields) -> Outcome<RateLimit> {
    let bytes_per_second = fields.parsed("bandwidth", |text| {
        if cairn_config::value::check_not_bits(text).is_err() {
            return Err("enter bytes per second, such as 100 MiB/s, and not bits".to_owned());
        }
        size_with_unit(text.strip_suffix("/s").unwrap_or(text).trim_end())
    })?;
    Ok(RateLimit { requests_per_second: fields.count("requests")?, bytes_per_second })
}

//! Live requests. `assets/requests.js` repeats the query of a trace (ADR 71), and adds each step's rows to its table.

use cairn_admin_api::{TraceQuery, TracedExchange, TracedRequest, endpoints};

use super::{Administrator, keys};
use crate::reply::Outcome;
use crate::values::{Values, values};

/// The rows of the table, and therefore of one step.
const ROWS_MAX: usize = 200;
/// The share of a request's duration that a part must exceed to be listed as a cause.
const SHARE_MIN: f64 = 0.05;

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    // The call only checks access: the admin API refuses it to a tenant's member. A store administrator needs no check.
    if let Some(tenant) = administrator.authority.tenant() {
        administrator.call(endpoints::GetTenantLimits(tenant.to_owned())).await?;
    }
    let fields = &administrator.visit.fields;
    let values = values! {
        only_tenant: fields.typed("tenant"), bucket: fields.typed("bucket"), key: fields.typed("key"),
        bucket_names: keys::bucket_names(administrator).await, ..table()
    };
    administrator.with_tenants(values).await
}

/// The values of the table that the script fills.
pub fn table() -> impl Values {
    values! { rows_max: ROWS_MAX }
}

pub async fn step(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let fields = &administrator.visit.fields;
    let text = |name| fields.typed(name).map(str::to_owned);
    // The field `show` is either `errors` or a minimum duration in milliseconds.
    let show = fields.exact("show");
    let path = fields.typed("bucket").map(split_path);
    let query = TraceQuery {
        tenant: text("tenant"),
        bucket: path.map(|(bucket, _)| bucket.to_owned()),
        prefix: match path {
            Some((_, "")) | None => None,
            Some((_, prefix)) => Some(prefix.to_owned()),
        },
        access_key_id: text("key"),
        statuses: if fields.typed("show") == Some("errors") { vec!["errors".to_owned()] } else { Vec::new() },
        min_duration_ms: show.parse().ok(),
        cursor: text("cursor"),
        last: fields.has("last"),
        ..TraceQuery::default()
    };
    let page = administrator.call(endpoints::TraceRequests(query)).await?;
    let skipped = page.dropped + page.requests.len().saturating_sub(ROWS_MAX) as u64;
    let row = |request: TracedRequest| {
        let http = request.http.as_ref();
        values! { took: http.map(|http| time(http.duration_ms)), causes: http.map(causes), ..request }
    };
    let rows: Vec<_> = page.requests.into_iter().rev().take(ROWS_MAX).map(row).collect();
    Ok(values! { rows, skipped, warnings: page.warnings, cursor: page.cursor })
}

/// Splits a path such as `s3://bucket/prefix*` into its bucket and its prefix.
fn split_path(typed: &str) -> (&str, &str) {
    let path = typed.trim_start_matches("s3://").trim_start_matches('/');
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    (bucket, prefix.trim_end_matches('*'))
}

fn time(milliseconds: f64) -> String {
    if milliseconds < 1000.0 { format!("{milliseconds:.1} ms") } else { format!("{:.2} s", milliseconds / 1000.0) }
}

/// Where a request's time went, the largest part first.
fn causes(TracedExchange { waits, duration_ms, .. }: &TracedExchange) -> Vec<String> {
    let mut parts = vec![
        ("Queued", waits.admission_ms),
        ("Rate limit", waits.rate_limit_ms),
        ("Metadata", waits.catalog_ms),
        ("Storage", waits.zones_ms),
        ("Client or network", waits.client_ms),
    ];
    parts.push(("Gateway", duration_ms - parts.iter().map(|(_, part)| part).sum::<f64>()));
    parts.retain(|(_, part)| *part > duration_ms * SHARE_MIN);
    parts.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    parts.into_iter().map(|(name, part)| format!("{name} {}", time(part))).collect()
}

#[cfg(test)]
mod tests {
    use cairn_admin_api::TracedWaits;

    use super::*;

    #[test]
    fn the_largest_cause_comes_first_and_the_rest_is_the_gateways() {
        let waits = TracedWaits { catalog_ms: 10.0, zones_ms: 200.0, client_ms: 1500.0, ..TracedWaits::default() };
        let exchange = TracedExchange { duration_ms: 2000.0, waits, ..TracedExchange::default() };
        assert_eq!(causes(&exchange), ["Client or network 1.50 s", "Gateway 290.0 ms", "Storage 200.0 ms"]);
    }
}

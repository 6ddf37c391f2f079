//! Samples: summaries that take a single query, so that `cairn status` waits for only one round of the other gateways (ADR 97).

use std::collections::BTreeMap;
use std::time::Duration;

use super::feed::Batch;

/// How long a gateway counts before its first report.
pub(super) const SPAN_MIN: Duration = Duration::from_millis(250);

/// Scales each gateway's totals to the longest time for which any has counted, and returns that time in milliseconds. Returns
/// `None`, and changes nothing, if a gateway has not counted long enough.
pub(super) fn extrapolate(batches: &mut [Batch]) -> Option<u64> {
    // A gateway's span is the time for which it has counted. After the sort, the map keeps that of each gateway's last batch.
    batches.sort_by_key(|batch| batch.elapsed);
    let spans: BTreeMap<_, _> = batches.iter().map(|batch| (batch.source, batch.elapsed)).collect();
    if spans.values().any(|span| *span < SPAN_MIN) {
        return None;
    }
    let longest = batches.last()?.elapsed;
    let longest_ms = longest.as_millis() as u64;
    for batch in batches {
        let span = spans[&batch.source];
        let span_ms = span.as_millis() as u64;
        for counts in batch.totals.iter_mut().map(|total| &mut total.counts) {
            counts.duration_ms *= longest.div_duration_f64(span);
            for count in [
                &mut counts.requests,
                &mut counts.errors,
                &mut counts.slowed_down,
                &mut counts.received_bytes,
                &mut counts.sent_bytes,
            ] {
                // Half the divisor rounds the result to the nearest whole number.
                *count = count.saturating_mul(longest_ms).saturating_add(span_ms / 2) / span_ms;
            }
        }
    }
    Some(longest_ms)
}

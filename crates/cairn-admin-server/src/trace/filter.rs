//! Selects the records of a trace, and what its reader may see of each (K4).

use std::time::Duration;

use cairn_admin_api::{TraceQuery, TracedCaller, TracedDeletion, TracedExchange, TracedLimit, TracedRequest, TracedWaits};
use cairn_s3::observe::OperationLabel;
use cairn_s3::text::date;
use cairn_store::api::{Bucket, alias_bucket_id};
use cairn_store::directory::TenantNames;
use cairn_store::requests::waits::Wait;
use cairn_store::requests::{Caller, DeletionOutcome, Exchange, Origin, Outline, RequestRecord};
use cairn_types::{ObjectKey, TenantId};
use serde::{Deserialize, Serialize};

use crate::error::{ApiError, ApiResult};

/// The most operations and statuses in a filter.
const CHOICES_MAX: usize = 32;

/// A validated query. Gateways share it as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "gateways of older releases read these fields")]
pub(crate) struct TraceFilter {
    pub tenant: Option<u64>,
    /// Whether the reader administers only that tenant.
    pub is_confined: bool,
    bucket: Option<String>,
    prefix: Option<String>,
    key: Option<String>,
    access_key_id: Option<String>,
    operations: Vec<String>,
    statuses: Vec<std::ops::RangeInclusive<u16>>,
    min_duration_ms: Option<u64>,
    pub has_headers: bool,
    pub is_summary: bool,
    /// Whether the trace is a sample: a summary that starts and ends in a single query.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sample: bool,
}

impl TraceFilter {
    /// Validates a query whose tenant has been looked up.
    pub fn new(query: TraceQuery, tenant: Option<TenantId>, is_confined: bool) -> ApiResult<Self> {
        let is_sample = query.summary && query.last && query.cursor.is_none() && !is_confined;
        let TraceQuery { bucket, prefix, key, access_key_id, operations, statuses, min_duration_ms, headers, summary, .. } =
            query;
        if [&bucket, &prefix, &key, &access_key_id].into_iter().flatten().any(|text| text.len() > ObjectKey::LENGTH_MAX) {
            return Err(ApiError::invalid(format!("a name in a filter can have at most {} bytes", ObjectKey::LENGTH_MAX)));
        }
        if [&bucket, &key, &access_key_id].into_iter().flatten().any(String::is_empty) {
            return Err(ApiError::invalid(
                "the bucket, the key and the access key ID of a filter cannot be empty; leave them out",
            ));
        }
        if bucket.as_ref().is_some_and(|name| name.contains('/')) {
            return Err(ApiError::invalid("a bucket's name has no '/'; select its objects with a prefix or a key"));
        }
        if operations.len().max(statuses.len()) > CHOICES_MAX {
            return Err(ApiError::invalid(format!("a filter can have at most {CHOICES_MAX} operations and as many statuses")));
        }
        Ok(Self {
            tenant: tenant.map(|tenant| tenant.0),
            is_confined,
            bucket,
            prefix,
            key,
            access_key_id,
            operations: operations.iter().map(|name| parse_operation(name)).collect::<ApiResult<_>>()?,
            statuses: statuses.iter().map(|text| parse_status(text)).collect::<ApiResult<_>>()?,
            min_duration_ms,
            has_headers: headers,
            is_summary: summary,
            is_sample,
        })
    }

    /// Whether the request's record could match. This check spares the requests of other tenants and buckets the cost of building
    /// a record.
    pub fn may_match(&self, request: &Outline<'_>) -> bool {
        let may_be = |bucket: &Bucket| {
            let may_name = |name: &String| name == bucket.name.as_str() || alias_bucket_id(name) == Some(bucket.id);
            self.has_tenant(Some(bucket.tenant)) && self.bucket.as_ref().is_none_or(may_name)
        };
        self.has_status(Some(request.status)) && request.bucket.is_none_or(may_be)
    }

    pub fn matches(&self, record: &RequestRecord) -> bool {
        let exchange = record.exchange.as_ref();
        let is_bucket = |name: &String| {
            record.bucket_name.as_ref() == Some(name) || record.bucket.as_ref().is_some_and(|bucket| bucket.name.as_str() == name)
        };
        let is_caller = |id: &String| {
            let Some(caller) = self.caller(record) else { return false };
            let temporary_id = caller.identity.as_ref().and_then(|identity| identity.temporary_id.as_ref());
            caller.access_key_id == *id || temporary_id == Some(id)
        };
        let is_operation = |name: &String| name == record.operation || name == record.origin.name();
        let lasted = |least_ms: u64| exchange.is_some_and(|exchange| exchange.duration >= Duration::from_millis(least_ms));
        let mut keys = record.key.iter().chain(record.deletions.iter().map(|deletion| &deletion.key));
        let selects_all_keys = self.prefix.is_none() && self.key.is_none();
        self.has_tenant(record.tenant)
            && self.has_status(exchange.map(|exchange| exchange.status))
            && self.bucket.as_ref().is_none_or(is_bucket)
            && self.access_key_id.as_ref().is_none_or(is_caller)
            && (self.operations.is_empty() || self.operations.iter().any(is_operation))
            && self.min_duration_ms.is_none_or(lasted)
            && (selects_all_keys || keys.any(|key| self.has_key(key)))
    }

    fn has_tenant(&self, tenant: Option<TenantId>) -> bool {
        match self.tenant {
            Some(own) => tenant == Some(TenantId(own)),
            None => !self.is_confined,
        }
    }

    fn has_status(&self, status: Option<u16>) -> bool {
        self.statuses.is_empty() || status.is_some_and(|status| self.statuses.iter().any(|range| range.contains(&status)))
    }

    fn has_key(&self, key: &str) -> bool {
        self.key.as_ref().is_none_or(|own| own == key) && self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
    }

    /// The caller as the reader may see them.
    pub fn caller<'a>(&self, record: &'a RequestRecord) -> Option<&'a Caller> {
        if self.is_confined { record.caller_for_tenant() } else { record.caller.as_ref() }
    }

    /// Converts a matching record. Its tenant is `#ID` until the reader's gateway has looked the name up.
    pub fn show(&self, record: &RequestRecord, gateway: &str) -> TracedRequest {
        let deletions = record.deletions.iter().filter(|deletion| self.has_key(&deletion.key)).map(|deletion| TracedDeletion {
            key: deletion.key.clone(),
            version_id: deletion.version_id.map(|id| id.to_string()),
            result: deletion.result().to_owned(),
            error: if let DeletionOutcome::Failed(code) = deletion.outcome { Some(code.to_owned()) } else { None },
        });
        TracedRequest {
            time: date::iso8601_string(record.time.0),
            gateway: gateway.to_owned(),
            origin: record.origin.name().to_owned(),
            operation: record.operation.to_owned(),
            tenant: record.tenant.map(TenantNames::unknown),
            bucket: bucket_of(record).map(str::to_owned),
            key: record.key.clone(),
            version_id: record.version_id.map(|id| id.to_string()),
            deletions: deletions.collect(),
            caller: self.caller(record).map(show_caller),
            client: record.client.map(|address| address.to_string()),
            http: record.exchange.as_ref().map(|exchange| self.show_exchange(exchange)),
        }
    }

    fn show_exchange(&self, exchange: &Exchange) -> TracedExchange {
        let [admission_ms, rate_limit_ms, catalog_ms, zones_ms, client_ms] =
            Wait::ALL.map(|wait| milliseconds(exchange.waits.of(wait)));
        let failure = exchange.failure.as_ref();
        let is_reason_hidden = self.is_confined && failure.is_some_and(|failure| failure.is_confidential);
        let headers: &[_] = if self.has_headers { &exchange.headers } else { &[] };
        TracedExchange {
            request_id: exchange.request_id.clone(),
            method: exchange.method.clone(),
            status: exchange.status,
            error: failure.map(|failure| failure.code.to_owned()),
            reason: if is_reason_hidden { None } else { failure.map(|failure| failure.reason.clone()) },
            outcome: exchange.ending.name().to_owned(),
            received_bytes: exchange.received,
            sent_bytes: exchange.sent,
            duration_ms: milliseconds(exchange.duration),
            waits: TracedWaits { admission_ms, rate_limit_ms, catalog_ms, zones_ms, client_ms },
            limit: exchange.waits.limit.map(|limit| TracedLimit { name: limit.name().to_owned(), per_second: limit.per_second }),
            user_agent: exchange.user_agent.clone(),
            target: self.has_headers.then(|| exchange.target.clone()),
            headers: headers.iter().map(|(name, value)| format!("{name}: {value}")).collect(),
        }
    }
}

fn show_caller(caller: &Caller) -> TracedCaller {
    let identity = caller.identity.as_ref();
    TracedCaller {
        access_key_id: caller.access_key_id.clone(),
        verified: identity.is_some(),
        account: identity.map(|identity| identity.account_name.clone()),
        user: identity.and_then(|identity| identity.user.clone()),
        role: identity.and_then(|identity| identity.role.clone()),
        session: identity.and_then(|identity| identity.session.clone()),
    }
}

/// The bucket's own name, or else what the client sent.
pub(super) fn bucket_of(record: &RequestRecord) -> Option<&str> {
    record.bucket.as_ref().map(|bucket| bucket.name.as_str()).or(record.bucket_name.as_deref())
}

/// Rounded to microseconds.
pub(super) fn milliseconds(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

fn parse_operation(text: &str) -> ApiResult<String> {
    let name = text.trim().trim_start_matches("s3:");
    // Only the metrics use the label `RateLimited`, so it would match no record.
    let labels = OperationLabel::ALL.into_iter().filter(|label| *label != OperationLabel::RateLimited);
    let mut known = labels.map(OperationLabel::name).chain([Origin::Lifecycle, Origin::Rewind].map(Origin::name));
    known.find(|known| known.eq_ignore_ascii_case(name)).map(str::to_owned).ok_or_else(|| {
        ApiError::invalid(format!(
            "{text:?} is not an operation; use a name of the S3 API, such as GetObject or ListObjectsV2, or Lifecycle or Rewind"
        ))
    })
}

fn parse_status(text: &str) -> ApiResult<std::ops::RangeInclusive<u16>> {
    let lower = text.trim().to_ascii_lowercase();
    let range = match lower.strip_suffix("xx") {
        Some(class) => class.parse::<u8>().ok().map(|class| u16::from(class) * 100).map(|first| first..=first + 99),
        None if matches!(&*lower, "error" | "errors") => Some(400..=599),
        None => lower.parse().ok().map(|status| status..=status),
    };
    range.filter(|range| (200..600).contains(range.start())).ok_or_else(|| {
        ApiError::invalid(format!("{text:?} is not a status; use a number such as 403, a class such as 5xx, or errors"))
    })
}

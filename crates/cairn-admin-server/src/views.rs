//! Conversions between the store's records and the API's types that several handlers need.

use cairn_admin_api::{self as api, Access, List, RateLimit, TenantLimits, TenantState, Usage};
use cairn_store::administration::Tenant;
use cairn_store::api::{Page, StoreError};
use cairn_store::losses::{Amount, Figures};
use cairn_types::records::{self, RateLimitRecord, Size, Suspension, Termination, UsageRecord};

/// Formats milliseconds since the Unix epoch as ISO 8601.
pub fn iso8601(milliseconds: u64) -> String {
    cairn_s3::text::date::iso8601_string(milliseconds)
}

/// Converts a page of the store to a page of the API.
pub fn list_of<T, U>(page: Page<T>, position: impl Fn(&T) -> String, view: impl FnMut(T) -> U) -> List<U> {
    let next = next_position(&page, position);
    List::new(page.entries.into_iter().map(view).collect(), next)
}

/// The position of the page's last entry, if another page follows.
pub fn next_position<T>(page: &Page<T>, position: impl FnOnce(&T) -> String) -> Option<String> {
    if page.is_truncated { page.entries.last().map(position) } else { None }
}

/// The `problem` of an item that could not be read.
pub fn problem_of(error: &StoreError) -> String {
    if let StoreError::Unavailable(cause) = error { cause.clone() } else { error.to_string() }
}

pub fn usage_view(usage: &UsageRecord) -> Usage {
    Usage {
        objects: usage.objects,
        object_bytes: usage.object_bytes,
        noncurrent_versions: usage.noncurrent_versions,
        noncurrent_bytes: usage.noncurrent_bytes,
        delete_markers: usage.delete_markers,
        uploads: usage.uploads,
        part_bytes: usage.part_bytes,
        total_bytes: usage.total_bytes(),
    }
}

pub fn rate_limit(RateLimitRecord { requests, bytes }: RateLimitRecord) -> RateLimit {
    RateLimit { requests_per_second: requests, bytes_per_second: bytes }
}

#[allow(clippy::disallowed_types, reason = "the directory has read the record")]
pub fn tenant_limits(tenant: &Tenant, limits: &cairn_types::records::TenantLimitsRecord, size: Size) -> TenantLimits {
    TenantLimits {
        tenant: tenant.name.to_string(),
        rate: rate_limit(limits.rate),
        buckets_max: tenant.buckets_max,
        bytes_max: limits.size,
        used_bytes: size.data,
        metadata_bytes: size.metadata,
        retention_days_max: limits.retention_days_max,
        termination: limits.termination.map(termination),
        state: tenant_state(limits.suspension),
        unavailable_databases: Vec::new(),
    }
}

pub fn termination(Termination { due, lifts_locks, has_begun, .. }: Termination) -> api::Termination {
    api::Termination { due: iso8601(due.wall.0), lifts_locks, has_begun }
}

pub fn tenant_state(suspension: Option<Suspension>) -> TenantState {
    match suspension {
        None => TenantState::Active,
        Some(Suspension::ReadOnly) => TenantState::ReadOnly,
        Some(Suspension::Full) => TenantState::Suspended,
    }
}

pub fn amount(Amount { chunks, bytes }: Amount) -> api::Amount {
    api::Amount { chunks, bytes }
}

/// The API's form of the figures.
pub fn figures(Figures { unreadable, at_risk, degraded, accepted }: Figures) -> api::Figures {
    let [unreadable, at_risk, degraded, accepted] = [unreadable, at_risk, degraded, accepted].map(amount);
    api::Figures { unreadable, at_risk, degraded, accepted }
}

/// Converts an access level to the form that the store has.
pub fn stored_access(access: Access) -> records::Access {
    match access {
        Access::Read => records::Access::Read,
        Access::Write => records::Access::Write,
        Access::Administer => records::Access::Administer,
    }
}

pub fn shown_access(access: records::Access) -> Access {
    match access {
        records::Access::Read => Access::Read,
        records::Access::Write => Access::Write,
        records::Access::Administer => Access::Administer,
    }
}

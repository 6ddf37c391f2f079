//! Released option names that have a standard replacement. The old flag, variable and key keep working but are hidden from
//! `--help`.

/// The old names of one option.
pub struct Renamed {
    /// The option's clap id, which for `cairn serve` is its key.
    pub id: &'static str,
    /// The old flag, without dashes.
    pub flag: &'static str,
    /// The old key; empty if the key is unchanged or the option has none.
    pub key: &'static str,
    /// The unit of a bare number under the old names; empty if the value is not a quantity.
    pub unit: &'static str,
}

const fn renamed(id: &'static str, flag: &'static str, key: &'static str, unit: &'static str) -> Renamed {
    Renamed { id, flag, key, unit }
}

pub const RENAMED: &[Renamed] = &[
    renamed("health.listen", "admin-listen", "", ""),
    renamed("log.slow_request_threshold", "slow-request-ms", "log.slow_request_ms", "ms"),
    renamed("chunks.cache_size", "chunk-cache-mib", "chunks.cache_mib", "MiB"),
    renamed("catalog.cache_size", "catalog-cache-mib", "catalog.cache_mib", "MiB"),
    renamed("catalog.read_timeout", "read-hangs-after-ms", "catalog.read_hangs_after_ms", "ms"),
    renamed("trash.retention", "trash-days", "trash.days", "d"),
    renamed("garbage.grace_period", "garbage-grace-s", "garbage.grace_s", "s"),
    renamed("scrub.rate", "scrub-mib-per-second", "scrub.mib_per_second", "MiB"),
    renamed("scrub.catalog_rate", "scrub-catalog-mib-per-second", "scrub.catalog_mib_per_second", "MiB"),
    renamed("scrub.interval", "scrub-rest-s", "scrub.rest_s", "s"),
    renamed("limits.max_request_wait", "max-request-wait-ms", "limits.max_request_wait_ms", "ms"),
    renamed("limits.header_timeout", "header-timeout-ms", "limits.header_timeout_ms", "ms"),
    renamed("limits.idle_timeout", "idle-timeout-ms", "limits.idle_timeout_ms", "ms"),
    renamed("limits.body_timeout", "body-timeout-ms", "limits.body_timeout_ms", "ms"),
    renamed("limits.shutdown_timeout", "shutdown-timeout-ms", "limits.shutdown_timeout_ms", "ms"),
    renamed("credentials_overlap", "credentials-overlap-s", "", "s"),
];

impl Renamed {
    /// The old names of the option with this id, if it has any.
    pub fn of(id: &str) -> Option<&'static Self> {
        RENAMED.iter().find(|renamed| renamed.id == id)
    }

    /// The old variable.
    pub fn variable(&self) -> String {
        format!("CAIRN_{}", self.flag.to_ascii_uppercase().replace('-', "_"))
    }
}

//! Checks the settings that decide which standby Patroni promotes (P11).

use cairn_catalog::postgres::{ElectionSettings, PostgresSettings};

use super::finding::Finding;

/// A `maximum_lag_on_failover` of this many bytes counts as unlimited, because no standby is ever this far behind.
const UNLIMITED_LAG: i64 = 1 << 40;

/// Returns no findings for another cluster manager.
pub async fn all(settings: &PostgresSettings) -> Vec<Finding> {
    let Some(witness) = &settings.witness else { return Vec::new() };
    witness.election_settings().await.map_or_default(findings)
}

fn findings(settings: ElectionSettings) -> Vec<Finding> {
    let lag = if settings.lag_max >= UNLIMITED_LAG {
        Finding::good("patroniFailoverLag", "Patroni's maximum_lag_on_failover blocks no failover.")
    } else {
        Finding::problem(
            "patroniFailoverLag",
            format!("Patroni's maximum_lag_on_failover is {} bytes.", settings.lag_max),
            "After a short stall of replication, Patroni can refuse to promote either standby, although one has every commit.",
            "Run `patronictl edit-config -s maximum_lag_on_failover=4611686018427387904`.",
        )
    };
    let timeline = if settings.checks_timeline {
        Finding::good("patroniCheckTimeline", "Patroni promotes only a standby that is on the latest timeline.")
    } else {
        Finding::problem(
            "patroniCheckTimeline",
            "Patroni's check_timeline is off.",
            "A server that missed the last failover can win the next election, and lose the writes in between.",
            "Run `patronictl edit-config -s check_timeline=true`.",
        )
    };
    vec![lag, timeline]
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level::{Good, Problem};
    use super::*;

    /// P11. Patroni takes a limit of 0 or less literally.
    #[test]
    fn each_setting_has_its_own_finding() {
        let levels = |lag_max, checks_timeline| {
            findings(ElectionSettings { lag_max, checks_timeline }).iter().map(|finding| finding.level).collect::<Vec<_>>()
        };
        assert_eq!(levels(1 << 62, true), [Good, Good]);
        assert_eq!(levels(1 << 62, false), [Good, Problem]);
        for limit in [1 << 20, 0, -1] {
            assert_eq!(levels(limit, true), [Problem, Good]);
        }
    }
}

//! Findings about what slows PostgreSQL down over the years: its default sizes, and a vacuum that cannot do its work.

use cairn_catalog::postgres::{HeldSnapshot, Upkeep};

use super::finding::Finding;

/// PostgreSQL's defaults.
const SHARED_BUFFERS_DEFAULT_MIB: i64 = 128;
const MAX_WAL_DEFAULT_MIB: i64 = 1024;
/// PostgreSQL refuses writes when the oldest transaction ID is about 2.1 billion transactions old.
const TRANSACTION_ID_AGE_HIGH: i64 = 1_000_000_000;
const TRANSACTION_ID_AGE_CRITICAL: i64 = 1_500_000_000;
/// A snapshot that is held this long gets a warning, because it is too old to belong to an ordinary query.
const SNAPSHOT_SECONDS_MAX: i64 = 3600;
/// The same limit as a number of transactions. It applies only if the snapshot's age in seconds is unknown.
const SNAPSHOT_TRANSACTIONS_MAX: i64 = 1_000_000;

pub fn all(upkeep: &Upkeep) -> [Finding; 4] {
    [shared_buffers(upkeep.shared_buffers_mib), wal_size(upkeep.max_wal_mib), transaction_ids(upkeep), snapshot(upkeep)]
}

fn shared_buffers(mib: i64) -> Finding {
    let check = "databaseSharedBuffers";
    let found = format!("shared_buffers is {mib} MiB.");
    if mib > SHARED_BUFFERS_DEFAULT_MIB {
        return Finding::good(check, found);
    }
    Finding::note(
        check,
        found,
        "Once the catalog's indexes outgrow it, requests wait for more reads and writes of pages.",
        "Set it to an eighth of the host's memory, or a quarter of the pod's, up to 8GB. With Patroni: patronictl edit-config -p \
         shared_buffers=4GB, and restart each member. With the chart: clusters.cloudNativePG.spec.postgresql.parameters.",
    )
}

fn wal_size(mib: i64) -> Finding {
    let check = "databaseWalSize";
    let found = format!("max_wal_size is {mib} MiB.");
    if mib > MAX_WAL_DEFAULT_MIB {
        return Finding::good(check, found);
    }
    Finding::note(
        check,
        found,
        "Heavy writes cause frequent checkpoints, and each sends more full pages to both standbys.",
        "Set it to a tenth of the database's disk, up to 16GB. No restart is needed. With Patroni: patronictl edit-config -p \
         max_wal_size=8GB. With the chart: clusters.cloudNativePG.spec.postgresql.parameters.",
    )
}

/// Autovacuum starts to freeze a table at `autovacuum_freeze_max_age`, so twice that age means that it does not finish.
fn transaction_ids(upkeep: &Upkeep) -> Finding {
    let check = "databaseTransactionIds";
    let age = upkeep.transaction_id_age;
    let database = upkeep.oldest_database.escape_debug();
    let found = format!("The oldest transaction ID is {age} transactions old, in the database {database}.");
    if age < (2 * upkeep.freeze_age_max).min(TRANSACTION_ID_AGE_HIGH) {
        return Finding::good(check, found);
    }
    let finding = if age < TRANSACTION_ID_AGE_CRITICAL { Finding::warning } else { Finding::problem };
    finding(
        check,
        found,
        "Vacuum is not freezing old rows. At an age of about 2.1 billion, PostgreSQL refuses all writes.",
        "End any old snapshot first. Then run VACUUM in that database as a superuser, and check the log for its errors.",
    )
}

fn snapshot(upkeep: &Upkeep) -> Finding {
    let check = "databaseSnapshot";
    let is_old = |held: &&HeldSnapshot| match held.seconds {
        Some(seconds) => seconds >= SNAPSHOT_SECONDS_MAX,
        None => held.transactions >= SNAPSHOT_TRANSACTIONS_MAX,
    };
    let Some(HeldSnapshot { holder, transactions, seconds }) = upkeep.held_snapshot.as_ref().filter(is_old) else {
        return Finding::good(check, "No old snapshot holds vacuum back.");
    };
    let time = seconds.map_or_default(|seconds| format!(" and {} minutes", seconds / 60));
    Finding::warning(
        check,
        format!("PostgreSQL's {holder} has held a snapshot for {transactions} transactions{time}."),
        "Vacuum cannot remove the row versions that every write and heartbeat leaves, so the catalog grows and slows down.",
        "Unless it is a backup that will finish, end the process with pg_terminate_backend(), or the transaction with ROLLBACK \
         PREPARED. For a standby or its slot, end the long query on that standby, or drop the slot if nothing uses it.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level::{Good, Problem, Warning};

    fn healthy() -> Upkeep {
        Upkeep {
            shared_buffers_mib: 4096,
            max_wal_mib: 8192,
            freeze_age_max: 200_000_000,
            transaction_id_age: 210_000_000,
            oldest_database: "cairn".to_owned(),
            held_snapshot: None,
        }
    }

    #[test]
    fn default_sizes_get_advice_that_fails_no_script() {
        assert!(all(&healthy()).iter().all(|finding| finding.level == Good && finding.remedy.is_empty()));
        let findings = all(&Upkeep { shared_buffers_mib: 128, max_wal_mib: 1024, ..healthy() });
        assert!(findings[..2].iter().all(|finding| finding.level == Good && finding.remedy.contains("edit-config")));
    }

    #[test]
    fn old_transaction_ids_and_snapshots_are_reported() {
        let ids =
            |freeze_age_max, transaction_id_age| transaction_ids(&Upkeep { freeze_age_max, transaction_id_age, ..healthy() });
        assert_eq!(ids(200_000_000, 400_000_000).level, Warning);
        assert_eq!(ids(2_000_000_000, 1_000_000_000).level, Warning);
        assert_eq!(ids(200_000_000, 1_500_000_000).level, Problem);
        let held = |transactions, seconds| {
            let held_snapshot = Some(HeldSnapshot { holder: "process 7 (psql)".to_owned(), transactions, seconds });
            snapshot(&Upkeep { held_snapshot, ..healthy() })
        };
        assert_eq!([held(5_000_000, Some(60)).level, held(900, None).level, held(5_000_000, None).level], [Good, Good, Warning]);
        assert!(held(9, Some(7200)).found.ends_with("(psql) has held a snapshot for 9 transactions and 120 minutes."));
    }
}

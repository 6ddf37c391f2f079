//! Findings about disks that will fill up and stay full: PostgreSQL's WAL behind a replication slot, and a SeaweedFS volume
//! server without room to vacuum.

use std::fmt::Display;

use cairn_catalog::postgres::InactiveSlot;
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::VacuumReserve;

use super::finding::Finding;

/// Evaluates `max_slot_wal_keep_size` and the primary's inactive replication slots.
pub fn wal(limit_mib: Option<u64>, inactive_slots: &[InactiveSlot]) -> Vec<Finding> {
    let limit = match limit_mib {
        Some(mib) => Finding::good("databaseWalLimit", format!("max_slot_wal_keep_size is {mib} MiB.")),
        None => Finding::warning(
            "databaseWalLimit",
            "max_slot_wal_keep_size is unlimited.",
            "While a standby is offline, its replication slot retains WAL until the primary's disk is full. Then the whole store is down.",
            "Set max_slot_wal_keep_size to about a quarter of the database's disk. With Patroni: patronictl edit-config -p \
             max_slot_wal_keep_size=5GB. No restart is needed.",
        ),
    };
    let slots = inactive_slots.iter().map(|InactiveSlot { name, retained_bytes }| match retained_bytes {
        Some(bytes) => Finding::warning(
            "databaseSlot",
            format!("Replication slot {name} is inactive and retains {} MiB of WAL.", bytes >> 20),
            "Its standby is offline. The WAL grows until the standby returns or the slot reaches max_slot_wal_keep_size.",
            "Bring the standby back. If it is gone for good, remove it from Patroni or CloudNativePG, which then drop its slot. Drop \
             any other slot with pg_drop_replication_slot().",
        ),
        None => Finding::warning(
            "databaseSlot",
            format!("Replication slot {name} is inactive and has lost WAL that its standby needs."),
            "The standby cannot catch up by streaming. Without a WAL archive it needs a new copy of the database.",
            "Rebuild the standby. With Patroni: patronictl reinit. With CloudNativePG: delete the instance's pod and volume claims.",
        ),
    });
    std::iter::once(limit).chain(slots).collect()
}

/// Evaluates the vacuum reserves of a zone's volume servers.
pub fn vacuum(zone: &impl Display, reserves: Result<Vec<VacuumReserve>, ZoneError>) -> Vec<Finding> {
    const CHECK: &str = "vacuumReserve";
    let finding = |reserve: VacuumReserve| {
        let VacuumReserve { server, slots, left_bytes, needed_bytes, slots_max } = &reserve;
        let found = format!(
            "{zone}: when its {slots} volume slots are full, volume server {server} has {} MiB free. Vacuum needs {} MiB.",
            left_bytes >> 20,
            needed_bytes >> 20
        );
        if reserve.is_sufficient() {
            return Finding::good(CHECK, found);
        }
        Finding::warning(
            CHECK,
            format!("{found} Its disk has room for {slots_max} slots."),
            "Once the disk is full, vacuum fails and deleting objects frees no space. The zone then refuses writes for good.",
            "Restart the volume server with -max set to the number of slots that its disk has room for. If that is 0, or fewer than \
             its volumes, enlarge the disk or lower the master's -volumeSizeLimitMB. -minFreeSpace does not reserve this space.",
        )
    };
    match reserves {
        Ok(reserves) => reserves.into_iter().map(finding).collect(),
        Err(error) => vec![Finding::warning(
            CHECK,
            format!("{zone}: cannot read the free space of the volume servers: {error}."),
            "It is unknown whether they have room to vacuum.",
            "Check that this machine can reach the HTTP port of every volume server.",
        )],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn unlimited_wal_and_inactive_slots_are_warnings() {
        let levels = |findings: Vec<Finding>| findings.iter().map(|finding| finding.level).collect::<Vec<_>>();
        assert_eq!(levels(wal(None, &[])), [Level::Warning]);
        assert_eq!(levels(wal(Some(5_120), &[])), [Level::Good]);
        let slot = |retained_bytes| InactiveSlot { name: "gland".to_owned(), retained_bytes };
        let findings = wal(Some(5_120), &[slot(Some(48 << 20)), slot(None)]);
        assert_eq!(findings[1].found, "Replication slot gland is inactive and retains 48 MiB of WAL.");
        assert!(findings[2].remedy.starts_with("Rebuild the standby."));
        assert_eq!(levels(findings), [Level::Good, Level::Warning, Level::Warning]);
    }

    #[test]
    fn a_missing_vacuum_reserve_is_a_warning_that_names_the_slots_that_fit() {
        let server =
            |left_bytes| VacuumReserve { server: "a:8080".to_owned(), slots: 34, left_bytes, needed_bytes: 9, slots_max: 30 };
        let findings = vacuum(&"gland", Ok(vec![server(9), server(8)]));
        assert_eq!((findings[0].level, findings[1].level), (Level::Good, Level::Warning));
        assert!(findings[1].found.ends_with("room for 30 slots."), "{}", findings[1].found);
        assert_eq!(vacuum(&"gland", Err(ZoneError::Offline("refused".to_owned())))[0].level, Level::Warning);
    }
}

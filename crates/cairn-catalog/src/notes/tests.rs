//! Tests of the registry and its rules. The module that owns a note's type pins its bytes.

use cairn_disk::Environment;
use cairn_types::SessionId;
use serde_json::{Value, json};

use super::Conflict::{FirstWins, Retry, Yield};
use super::*;
use crate::{InMemoryCatalog, Limits};

fn catalog() -> Box<Catalog> {
    Box::new(InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock))
}

async fn store(catalog: &Catalog, name: &str, text: &'static str) {
    let revision = catalog.note(name.to_owned()).await.unwrap().map_or(0, |note| note.revision);
    assert!(catalog.save_note(SaveNote { name: name.to_owned(), revision, text: text.into() }).await.unwrap());
}

async fn stored(catalog: &Catalog, name: &str) -> Bytes {
    catalog.note(name.to_owned()).await.unwrap().unwrap().text
}

/// U1: stored data and older gateways use these names.
#[test]
fn the_names_are_stable() {
    let protective = [
        (IDENTITY, "store"),
        (ORIGIN, "origin"),
        (DATABASES, "databases"),
        (MEMBERSHIP, "part"),
        (CLUSTER.kind, "cluster "),
        (ROOT_KEY.kind, "root"),
        (MIGRATION.kind, "moving"),
        (BACKUP_RUN.kind, "backup-"),
        (CORRECTIONS.kind, "corrections-1"),
        (LOSSES.kind, "losses"),
    ];
    let disposable = [
        (LAST_BACKUP.kind, "backup"),
        (LATEST_BACKUP_RUN, "latest-backup-1"),
        (BACKUP_SCHEDULE, "scheduled-backup-1"),
        (HOLD.kind, "hold-1"),
        (EXPORTED_KEY.kind, "exported-key-1"),
        (LAST_SERVED.kind, "last-served"),
        (VOLUME_SERVERS_CHECKED.kind, "volume-servers-checked"),
        (RECONCILED_NAMES, "bucket-names-1"),
        (FOLLOWED_SETTINGS, "followed-settings-1"),
        (CENSUS, "census-1"),
        (RECOVERY, "recovery-1"),
        (PREVIEW, "preview-1-"),
        (LOST_ROWS, "lost-rows-1"),
        (CORRUPT_COPIES.kind, "corrupt-copies-1"),
        (SURVEY, "survey-2"),
        (SWEEPS, "sweeps-1"),
        (REPAIR_PACE, "repair-pace-1"),
        (SCRUB, "scrub-2"),
        (VOLUME_INDEX, "volumes-1"),
        (CONVERSIONS.kind, "conversions"),
        (SHARED_DISKS, "shared-disks"),
        (STORAGE_CLASSES, "storage-classes"),
        (BUCKET_CLASSES.kind, "bucket-classes"),
        (AUDIT, "audit-1"),
        (AUDIT_LOST, "audit-1 lost"),
        (AUDIT_DAMAGED, "audit-1 damaged"),
        (JOB_REPORTS, "jobs-1"),
        (TRACES, "traces-1"),
        (REWIND, "rewind-1-"),
        (HISTORY, "history-1"),
        (CONFIGURED_ROOT_KEYS.kind, "root-keys-1"),
        (LOG_GAPS, "log-gaps-1"),
        (IMPORT, "import-1-"),
        (LEFT_OUT_BUCKETS, "left-out-1-"),
        (CONSOLE_SESSIONS, "console/sessions/"),
    ];
    for (kind, name) in protective {
        assert_eq!((kind.name, kind.unreadable), (name, Unreadable::Refuse));
    }
    for (kind, name) in disposable {
        assert_eq!((kind.name, kind.unreadable), (name, Unreadable::Discard));
        assert!(kind.version == 1 || name.contains(&format!("-{}", kind.version)), "a new version of {name} needs a new name");
    }
    let names: std::collections::BTreeSet<_> = protective.iter().chain(&disposable).map(|(_, name)| name).collect();
    assert_eq!(include_str!("registry.rs").matches("Kind::new(").count(), names.len(), "each note needs a name of its own here");
}

#[tokio::test]
async fn the_bytes_of_the_catalogs_own_types_are_stable() {
    let catalog = &*catalog();
    for (mark, text) in [
        (MigrationMark::Clear, ""),
        (MigrationMark::Filling("34b1".to_owned()), "filling 34b1"),
        (MigrationMark::Cutover(SessionId(17)), "ending 17"),
        (MigrationMark::Migrated, "moved"),
        (MigrationMark::Restoring, "restoring"),
    ] {
        assert!(MIGRATION.update(catalog, |_| Some(mark.clone())).await.unwrap());
        assert_eq!(stored(catalog, "moving").await, text);
        assert_eq!(MIGRATION.load(catalog).await.unwrap().1, Some(mark));
    }
    assert!(matches!(MigrationMark::decode(b"unknown"), MigrationMark::Filling(_)));
    assert!(LAST_BACKUP.save(catalog, 0, &1_798_573_048_564).await.unwrap());
    assert_eq!(stored(catalog, "backup").await, "1798573048564");
    assert!(CLUSTER.of("0 1").save(catalog, 0, &"as it is".into()).await.unwrap());
    assert_eq!(stored(catalog, "cluster 0 1").await, "as it is");
}

#[tokio::test]
async fn an_unreadable_note_is_kept_if_it_protects_data_and_replaced_otherwise() {
    let catalog = &*catalog();
    for (text, cause) in [("{", "cannot parse"), (r#"{"format":2}"#, "has format 2")] {
        store(catalog, "databases", text).await;
        let error = DATABASES.json::<Value>().update(catalog, |_| Some(json!({"format": 1}))).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(stored(catalog, "databases").await, text);
    }
    store(catalog, "backup", "{").await;
    assert_eq!(LAST_BACKUP.load(catalog).await, Ok((1, None)));
    assert_eq!(LAST_BACKUP.update(catalog, |_| Some(7)).await, Ok(true));
    assert_eq!(LAST_BACKUP.load(catalog).await, Ok((2, Some(7))));
}

#[tokio::test]
async fn an_update_follows_the_rule_for_conflicts() {
    for (conflict, saved, text) in
        [(Retry(3), Some(true), "41"), (Retry(2), None, "40"), (Yield, Some(false), "40"), (FirstWins, Some(false), "40")]
    {
        let catalog = &*catalog();
        let note = || Kind::new("counter", 1, Unreadable::Discard, conflict).json::<u64>();
        let mut rivals = 0..2;
        let add_one = |count: Option<u64>| {
            if rivals.next().is_some() {
                futures::executor::block_on(store(catalog, "counter", "40"));
            }
            Some(count.unwrap_or(0) + 1)
        };
        assert_eq!(note().update(catalog, add_one).await.ok(), saved, "{conflict:?}");
        assert_eq!(stored(catalog, "counter").await, text, "{conflict:?}");
        assert_eq!(note().update(catalog, |_| None).await, Ok(false));
        assert_eq!(note().update(catalog, |_| Some(0)).await, Ok(conflict != FirstWins));
    }
}

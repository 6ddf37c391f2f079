//! `cairn admin upgrade` with the real binary.

use cairn_types::StoreFormat;
use serde_json::json;

use crate::service::Service;

// U1: a new store starts finalized.
#[test]
fn a_new_store_is_finalized_and_finalizing_is_idempotent() {
    let service = Service::start();
    let latest = StoreFormat::CURRENT.0;
    let expected = json!({
        "format": latest, "latestFormat": latest, "finalized": true, "canRollBack": false, "olderGateways": false,
        "databases": [{ "database": 0, "format": latest, "oldestAllowedFormat": latest, "olderGateways": false }],
    });
    for command in ["status", "finalize-format --apply", "finalize-format --apply", "status"] {
        assert_eq!(service.json(&format!("upgrade {command}")), expected, "{command}");
    }
    assert!(service.text("upgrade status").ends_with("The upgrade is finalized.\n"));
    let entry = r#"operation="finalizeUpgrade""#;
    let log = service.wait_for_log_count(entry, 2);
    assert_eq!(log.matches(entry).count(), 2, "{log}");
}

//! After a restore, an orphan with an ID of release 0.6.0 is used only after a proof (B12, B13).

use std::time::Duration;

use cairn_catalog::state::tables::META_GENERATION;
use cairn_catalog::{ClearLocators, ClearLocatorsBatch, ImportedRow};
use cairn_mutation::{Rule, disable_rule};
use cairn_replica::catalog_port::Blob;
use cairn_store::api::Author;
use cairn_store::encryption::EncryptionMode;
use cairn_types::ZoneIndex;
use tokio::time::sleep;

use crate::common::{Body, sample};
use crate::site::{LENGTH, Site};

/// A store that numbers its blobs from 1. Nothing collects its orphans yet.
async fn site_with_old_ids() -> Site {
    disable_rule(Some(Rule::S8));
    let site = Site::new().await;
    site.store().jobs().set_paused(Author::TEST, "orphans", true).await.unwrap();
    site
}

/// Sweeps the zones as after the review of a restored catalog.
async fn sweep(site: &Site) {
    site.set_meta(META_GENERATION, 1).await;
    site.store().jobs().set_paused(Author::TEST, "orphans", false).await.unwrap();
    sleep(Duration::from_mins(20)).await;
}

async fn delete_copy(site: &Site, blob: &Blob, zone: ZoneIndex) {
    let locator = blob.content.replica(0, zone).unwrap().locator.clone();
    assert!(site.world.zones[zone.get()].inner().delete(&[(locator, blob.chunk_id(0))]).await[0].is_ok());
}

/// Sweeps a store that lacks one copy, and has another history's orphan in its place. Returns the wrong copies that this causes.
async fn wrong_copies_after_a_sweep(without: Option<Rule>) -> u64 {
    let site = site_with_old_ids().await;
    site.store().jobs().set_paused(Author::TEST, "repair", true).await.unwrap();
    let bytes = sample(LENGTH, 1);
    site.put("object", &bytes).await;
    let blob = site.last_blob().await;
    let zone = ZoneIndex(0);
    let replicas = vec![(0, blob.content.replica(0, zone).unwrap().clone())];
    let clearances = vec![ClearLocators { blob: blob.id, zone, replicas }];
    assert_eq!(site.world.catalog.clear_locators(ClearLocatorsBatch { clearances }).await.unwrap(), [true]);
    delete_copy(&site, &blob, zone).await;
    site.write_foreign(&blob, 0, zone).await;
    disable_rule(without);
    sweep(&site).await;
    disable_rule(None);
    let report = site.audit().await;
    assert!(report.is_whole() && site.world.get("object").await.unwrap() == bytes, "{report:?}");
    report.contents.replaced
}

#[tokio::test(start_paused = true)]
async fn b13_another_historys_orphan_does_not_become_a_missing_copy() {
    assert_eq!(wrong_copies_after_a_sweep(None).await, 0);
    assert_eq!(wrong_copies_after_a_sweep(Some(Rule::B13)).await, 1);
}

#[tokio::test(start_paused = true)]
async fn b13_an_unproved_orphan_is_kept_and_never_served() {
    let site = site_with_old_ids().await;
    site.put("object", &sample(LENGTH, 1)).await;
    let blob = site.last_blob().await;
    for zone in ZoneIndex::ALL {
        delete_copy(&site, &blob, zone).await;
        site.write_foreign(&blob, 0, zone).await;
    }
    sweep(&site).await;
    assert!(site.world.get("object").await.is_err());
    for zone in 0..3 {
        assert_eq!(site.world.stored(zone).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn b12_converted_chunks_with_old_ids_are_recovered_through_the_proof() {
    let site = site_with_old_ids().await;
    let bytes = sample(LENGTH, 1);
    site.put("plain", &bytes).await;
    site.world.put_encrypted("encrypted", EncryptionMode::Store, Body::new(&bytes)).await.unwrap();
    site.put_parts("parts", std::slice::from_ref(&bytes)).await;
    let blobs = site.blobs().await;
    assert!(blobs.iter().all(|blob| !blob.id.is_unique()));
    let backup = site.world.catalog.blobs(blobs.iter().map(|blob| blob.id).collect()).await.unwrap();
    site.erasure_code().await;
    // The grace period of the replaced copies ends.
    sleep(Duration::from_mins(15)).await;
    site.store().jobs().set_paused(Author::TEST, "conversion", true).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    site.import_rows(backup.into_iter().flatten().map(|(id, record)| ImportedRow::Blob { id, record: Some(record) }).collect())
        .await;
    // Another history's copies have the same IDs as the right shards.
    for zone in ZoneIndex::ALL {
        site.write_foreign(&blobs[0], 0, zone).await;
    }
    sweep(&site).await;
    for name in ["plain", "parts"] {
        assert!(site.world.get(name).await.unwrap() == bytes, "{name}");
    }
    assert!(site.world.get_encrypted("encrypted").await.unwrap() == bytes);
    assert!(site.audit().await.is_whole());
}

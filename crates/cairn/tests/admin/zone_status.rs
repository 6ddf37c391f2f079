//! What the status and the metrics say about a zone that is being rebuilt.

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::json;

use crate::service::{Service, WAIT, status};

#[tokio::test]
async fn a_zone_is_shown_as_rebuilding_until_it_has_its_chunks() {
    let service = Service::with_bucket("films").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("films", "a")).body(vec![7; 1 << 20])).await, 200);
    service.text("zone wait");
    assert!(service.text("zone can-stop Geneva").contains("can be stopped"));
    assert_eq!(service.run("zone can-stop genva").code, 1);
    // Without an intact source, the rebuild cannot finish before the test has seen it.
    let flip = |data: &std::path::Path| {
        for zone in ["geneva", "lucerne"] {
            crate::audit::flip_bits(&data.join(zone));
        }
    };
    let lose_gland = |data: &std::path::Path| {
        flip(data);
        std::fs::remove_dir_all(data.join("gland")).unwrap();
    };
    let service = service.stop_and_restart(lose_gland).unwrap();
    let found = WAIT
        .until("the scan for lost copies has ended", async || {
            let found = service.json("zone status");
            let is_scanned = found["repair"]["rebuilding"] == false && found["repair"]["incompleteBlobs"] == 1;
            (found["zones"][1]["chunks"].is_object() && found["zones"][1]["phase"] == "voting" && is_scanned).then_some(found)
        })
        .await;
    let total = &found["zones"][0]["chunks"]["bytes"];
    assert_eq!(found["zones"][1]["rebuild"], json!({ "copiedBytes": 0, "totalBytes": total, "percent": 0 }), "{found:#}");
    let text = service.text("zone status");
    assert!(text.contains("gland    rebuilding  incarnation 2  0 chunks, 0 B of 1.00 MiB copied (0%)"), "{text}");
    let refusal = service.run("zone can-stop geneva");
    assert!(refusal.code == 1 && refusal.output.contains("Zone gland is not healthy."), "{refusal:?}");
    let metrics = service.metrics().await.1;
    assert_eq!(["geneva", "gland"].map(|zone| metrics.value("cairn_zone_rebuilding", &[("zone", zone)]) > 0.5), [false, true]);

    // A restart spares the minute after which repair would try again.
    let service = service.stop_and_restart(flip).unwrap();
    let waited = service.text("zone wait --timeout 2m");
    assert!(waited.contains("gland    healthy  1 chunk, 1.00 MiB"), "{waited}");
    assert!(service.text("zone status").contains("gland    voting  incarnation 2  1 chunk, 1.00 MiB"));
}

//! The probes of a zone whose circuit breaker has tripped.

use std::time::Duration;

use cairn_types::ZoneIndex;

use super::drivers::Fixture;

#[tokio::test(start_paused = true)]
async fn an_idle_gateway_notices_that_a_zone_serves_reads_again() {
    let fixture = Fixture::filled(1, 100).await;
    let zone = ZoneIndex::ALL[2];
    let zones = fixture.replicator.zones();
    for _ in 0..10 {
        zones.overtaken(zone);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.replicator.probe(zone).await;
    assert!(!zones.serves_reads(zone), "a client's read may still probe it");
    tokio::time::sleep(Duration::from_secs(10)).await;
    fixture.replicator.probe(zone).await;
    assert!(zones.serves_reads(zone));
}

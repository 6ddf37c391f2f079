//! `cairn admin job`.

use crate::service::{Service, WAIT};

/// The state of each instance of a job.
fn states(service: &Service, name: &str) -> Vec<String> {
    let list = service.json("job list");
    let instances = list["items"].as_array().unwrap().iter().filter(|job| job["name"] == name);
    instances.map(|job| job["state"].as_str().unwrap().to_owned()).collect()
}

fn wait_until_paused(service: &Service, name: &str) {
    WAIT.every(std::time::Duration::from_millis(200)).until_blocking(&format!("{name} is paused"), || {
        let states = states(service, name);
        if states == ["paused"; 3] { Ok(()) } else { Err(format!("{states:?}")) }
    });
}

#[test]
fn a_pause_survives_a_crash_and_mistakes_change_nothing() {
    let service = Service::start();
    for (name, instances) in [("heartbeat", 1), ("repair", 1), ("lifecycle", 1), ("key-shares", 1), ("chunk-store", 3)] {
        assert_eq!(states(&service, name).len(), instances, "{name}");
    }
    service.assert_fails("job pause scrubb", 1, &["there is no job \"scrubb\"", "scrub, storage-classes"]);
    service.assert_fails("job pause heartbeat", 1, &["always runs"]);
    assert!(service.text("job resume compaction").contains("was not paused"));
    assert!(service.text("job pause Compaction").contains("Paused the job compaction"));
    assert!(service.text("job pause compaction").contains("already paused"));
    wait_until_paused(&service, "compaction");
    service.wait_for_log(r#"action="pause a job" job="compaction""#);

    let service = service.kill_and_restart();
    wait_until_paused(&service, "compaction");
    assert_eq!(service.json("job resume compaction")["changed"], true);
    assert_eq!(service.json("job resume compaction")["changed"], false);
    service.stop();
}

#[test]
fn a_rate_survives_a_crash_and_mistakes_change_nothing() {
    let service = Service::start();
    assert!(service.text("job set repair --bandwidth 200MiB").contains("Set the rate of the job repair to 200"));
    service.assert_fails("job set repare --bandwidth 1GiB", 1, &["there is no job", "repair, scrub"]);
    service.assert_fails("job set trash --actions 5", 1, &["has no rate"]);
    service.assert_fails("job set repair --actions 5", 1, &["--bandwidth RATE"]);
    service.assert_fails("job set lifecycle --bandwidth 1GiB", 1, &["--actions COUNT"]);
    service.assert_fails("job set repair --bandwidth unlimited", 2, &["default removes"]);

    let service = service.kill_and_restart();
    assert_eq!(service.json("job set repair --bandwidth 200MiB")["changed"], false);
    assert!(service.text("job list repair").contains("MiB/s (set)"));
    assert_eq!(service.json("job set repair --bandwidth default")["changed"], true);
    let rate = &service.json("job list repair")["items"][0]["rate"];
    assert_eq!(*rate, serde_json::json!({"unit": "bytes", "configured": null, "assigned": null}));
    service.stop();
}

#[test]
fn the_option_fixes_the_rate_of_repair_even_at_its_default() {
    let service = Service::start_with(&["--repair-rate", "64MiB"], &[]);
    assert_eq!(service.json("job list repair")["items"][0]["rate"]["configured"], 64 << 20);
    service.stop();
}

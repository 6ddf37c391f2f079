//! `cairn doctor` with the real binary: its findings, and that it changes nothing.

use std::path::Path;
use std::sync::Arc;

use cairn_disk::RealDisk;
use cairn_disk::zone_directory::{IDENTITY_FORMAT, Inspection, ZoneDirectory, inspect};
use serde_json::Value;

use crate::common::{Outcome, edit_identity};
use crate::service::{Service, cairn};

pub fn doctor(data: &Path, arguments: &[&str]) -> (i32, Value) {
    let outcome = Outcome::of(cairn(data).arg("doctor").arg("--data").arg(data).arg("--json").args(arguments));
    let report = serde_json::from_str(&outcome.output).unwrap_or_else(|error| panic!("{error}: {outcome:?}"));
    (outcome.code, report)
}

pub fn levels<'a>(report: &'a Value, check: &str) -> Vec<&'a str> {
    let findings = report["findings"].as_array().unwrap().iter().filter(|finding| finding["check"] == check);
    findings.map(|finding| finding["level"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_running_gateway_gets_only_the_shared_disk_warning() {
    let service = Service::start();
    let (code, report) = doctor(&service.data, &[]);
    // The open file limit depends on the machine.
    let few_files = levels(&report, "openFiles") == ["warning"];
    assert_eq!(code, 3, "{report:#}");
    assert_eq!(report["level"], "warning");
    assert_eq!(levels(&report, "disks"), ["warning"], "three directories of one disk");
    assert_eq!(levels(&report, "zone"), ["good"; 3], "{report:#}");
    assert_eq!((levels(&report, "service"), levels(&report, "clock")), (vec!["good"], vec!["good"]));
    assert_eq!((levels(&report, "zoneState"), levels(&report, "repair")), (vec!["good"; 3], vec!["good"]), "{report:#}");
    assert!(few_files || levels(&report, "openFiles") == ["good"]);

    // Swapped zone directories are reported.
    let path = |name: &str| service.data.join(name).display().to_string();
    let mixed = ["--zone", &format!("geneva={}", path("gland")), "--zone", &format!("gland={}", path("geneva"))];
    let third = format!("lucerne={}", path("lucerne"));
    let (code, report) = doctor(&service.data, &[mixed[0], mixed[1], mixed[2], mixed[3], "--zone", &third]);
    assert_eq!((code, levels(&report, "zone")), (1, vec!["problem", "problem", "good"]), "{report:#}");
    let text = Outcome::of(cairn(&service.data).arg("doctor").arg("--data").arg(&service.data)).output;
    assert!(text.contains("WARNING  The zones geneva, gland, lucerne are on one file system.\n         It means: "), "{text}");
}

/// U2.
#[tokio::test]
async fn an_upgrade_is_finalized_once_two_zones_have_the_format() {
    let service = Service::start();
    let latest = IDENTITY_FORMAT;
    let previous = IDENTITY_FORMAT - 1;
    for (second, expected) in [(latest, ["good"; 3]), (previous, ["good", "warning", "warning"])] {
        let data = tempfile::tempdir().unwrap();
        for (zone, format) in [("geneva", latest), ("gland", second), ("lucerne", 1)] {
            let Ok(Inspection::Identity(mut identity)) = inspect(&RealDisk, &service.data.join(zone)).await else {
                panic!("{zone} has no identity")
            };
            identity.format = format;
            ZoneDirectory::create(Arc::new(RealDisk), &data.path().join(zone), identity).await.unwrap();
        }
        let (_, report) = doctor(data.path(), &["--listen", "127.0.0.1:0"]);
        assert_eq!(levels(&report, "zone"), expected, "{report:#}");
    }
}

#[tokio::test]
async fn a_stopped_gateway_is_checked_without_changing_anything() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let free = ["--listen", "127.0.0.1:0"];
    let (code, report) = doctor(&data, &free);
    assert_eq!((code, levels(&report, "zone"), levels(&report, "service")), (3, vec!["good"; 3], vec!["good"]), "{report:#}");
    assert!(!data.exists(), "it makes nothing");

    let (code, report) = doctor(&data, &["--listen", &taken.local_addr().unwrap().to_string()]);
    assert_eq!((code, levels(&report, "service")), (1, vec!["problem"]), "{report:#}");

    // A foreign file in a zone's directory.
    std::fs::create_dir_all(data.join("gland")).unwrap();
    std::fs::write(data.join("gland/thesis.tex"), "x").unwrap();
    let (code, report) = doctor(&data, &free);
    assert_eq!((code, levels(&report, "zone")), (1, vec!["good", "problem", "good"]), "{report:#}");
    assert_eq!(std::fs::read_dir(data.join("gland")).unwrap().count(), 1, "it leaves no trace");

    std::fs::write(root.path().join("bad.pem"), "x").unwrap();
    let bad = root.path().join("bad.pem").display().to_string();
    let (_, report) = doctor(&data, &["--tls-cert", &bad, "--tls-key", &bad]);
    assert_eq!(levels(&report, "certificate"), ["problem"]);
    let (code, report) = doctor(&data, &["--zone", "geneva=a"]);
    assert_eq!((code, levels(&report, "zones")), (1, vec!["problem"]));
}

/// K1, B16.
#[tokio::test]
async fn the_shares_of_a_stopped_store_are_checked() {
    let started = Service::start().stop_and_restart(|data| {
        for (zone, expected) in [("geneva", (3, "good")), ("gland", (3, "warning")), ("lucerne", (1, "problem"))] {
            let (code, report) = doctor(data, &["--listen", "127.0.0.1:0"]);
            assert_eq!((code, levels(&report, "masterKeyShares")), (expected.0, vec![expected.1]), "{report:#}");
            std::fs::write(data.join(zone).join("key-share-1"), "corrupt").unwrap();
        }
        assert_eq!(levels(&doctor(data, &["--listen", "127.0.0.1:0"]).1, "masterKeyShares"), ["problem"]);
    });
    assert!(started.is_err(), "the doctor predicted that the start fails");
}

/// L5, B16.
#[tokio::test]
async fn the_logs_of_a_stopped_store_are_verified() {
    let started = Service::start().stop_and_restart(|data| {
        let free = ["--listen", "127.0.0.1:0"];
        assert!(levels(&doctor(data, &free).1, "catalogLog").is_empty());
        for (zone, expected) in [("geneva", (3, "warning")), ("gland", (1, "problem"))] {
            std::fs::write(data.join(zone).join("log-0/0000000000000001.log"), [7; 8192]).unwrap();
            let (code, report) = doctor(data, &free);
            assert_eq!((code, levels(&report, "catalogLog")), (expected.0, vec![expected.1]), "{report:#}");
        }
    });
    assert!(started.is_err(), "the doctor predicted that the start fails");
}

#[tokio::test]
async fn what_would_keep_a_zone_offline_is_a_problem() {
    let free = ["--listen", "127.0.0.1:0"];
    let started = Service::start().stop_and_restart(|data| {
        // A test cannot mount anything, so it records that `gland` was a mount point.
        edit_identity(&data.join("geneva"), |identity| identity["mount_points"][1] = true.into());
        let (code, report) = doctor(data, &free);
        assert_eq!((code, levels(&report, "zone")), (1, vec!["good", "problem", "good"]), "not mounted: {report:#}");
        for zone in ["gland", "lucerne"] {
            std::fs::remove_dir_all(data.join(zone)).unwrap();
        }
        let (code, report) = doctor(data, &free);
        assert_eq!((code, levels(&report, "zone")), (1, vec!["good", "problem", "problem"]), "two are gone: {report:#}");
    });
    // The start fails, as the doctor predicted.
    let (expected_text, _) = started.err().unwrap();
    assert!(expected_text.contains("needs two zones that can vote"), "{expected_text}");
}

#[tokio::test]
async fn the_hardware_test_times_each_disk_before_the_first_start_and_beside_a_gateway() {
    let root = tempfile::tempdir().unwrap();
    let service = Service::start();
    for data in [&root.path().join("data"), &service.data] {
        let (code, report) = doctor(data, &["--hardware"]);
        assert_eq!((code, levels(&report, "disks")), (3, vec!["warning"]), "{report:#}");
        for (index, zone) in ["geneva", "gland", "lucerne"].into_iter().enumerate() {
            let disk = &report["hardware"]["disks"][index];
            assert_eq!(disk["zone"], zone);
            for operation in ["smallWrite", "largeWrite", "smallRead", "largeRead"] {
                assert!(disk["timings"][operation]["medianSeconds"].as_f64() > Some(0.0), "{disk:#}");
            }
        }
        assert!(report["hardware"]["catalogs"][0]["timings"]["commit"]["samples"].as_u64() > Some(0), "{report:#}");
    }
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);

    let (_, report) = doctor(&service.data, &["--hardware", "--only", "gland"]);
    assert_eq!(report["hardware"]["disks"].as_array().unwrap().len(), 1);
    let (code, report) = doctor(&service.data, &["--hardware", "--only", "glnad"]);
    assert_eq!((code, levels(&report, "hardware")), (1, vec!["problem"]));
}

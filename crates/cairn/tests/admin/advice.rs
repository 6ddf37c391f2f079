//! The warnings that commands print, and the commands that they suggest.

use std::path::Path;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::json;

use crate::common::{Outcome, assert_contains, isolated};
use crate::service::{CAIRN, Service, cairn, succeed};

/// Runs a printed command in a shell, away from the store.
fn paste(command: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut shell = isolated("/bin/sh", directory.path());
    shell.args(["-c", command]).current_dir(&directory).env("PATH", Path::new(CAIRN).parent().unwrap());
    let outcome = Outcome::of(&mut shell);
    assert_eq!(outcome.code, 0, "{command}: {outcome:?}");
    outcome.output
}

fn suggested<'a>(text: &'a str, start: &str) -> &'a str {
    text.split('`').find(|part| part.starts_with(start)).unwrap_or_else(|| panic!("{text}"))
}

#[tokio::test]
async fn printed_commands_act_on_the_same_store_and_tenant() {
    let service = Service::start();
    service.text("tenant create acme");
    let created = service.text("bucket create logs --tenant acme --versioning on");
    paste(created.split_once("Next: ").unwrap().1);
    service.text("user create alice --tenant acme");
    assert_contains(&paste(suggested(&service.run("user show alise --tenant acme").error, "cairn admin user list")), &["alice"]);

    let key = service.key("--bucket logs --tenant acme");
    let name = "-it's`$HOME`";
    succeed(&key, S3Request::new("PUT", path("logs", name)).body("a")).await;
    let bucket = service.json("bucket show logs --tenant acme");
    let to = bucket["created"].as_str().unwrap();
    let preview = service.text(&format!("bucket rewind logs --tenant acme --to {to} --prefix={name}"));
    paste(preview.split_once("run: ").unwrap().1);
    assert_eq!(service.json("bucket show logs --tenant acme")["usage"]["deleteMarkers"], 1);
}

#[tokio::test]
async fn the_advice_leads_from_a_deleted_bucket_to_its_objects_and_to_their_erasure() {
    let service = Service::start();
    service.text("bucket create logs --undo-period 3d");
    assert_contains(&service.text("export logs"), &["Not exported: the undo period"]);
    for key in ["a", "a.bak"] {
        succeed(&service.root, S3Request::new("PUT", path("logs", key)).body("old")).await;
    }
    service.assert_fails("bucket rewind logs --to 1h", 1, &["was created at", "bucket history logs"]);
    service.assert_fails("bucket rewind logs --to 0 --prefix=", 1, &["--prefix is empty"]);
    // A preview reports the gateway's time.
    let to = service.json("bucket rewind logs --to 0")["to"].as_str().unwrap().to_owned();
    for target in ["/logs/a", "/logs/a.bak", "/logs"] {
        succeed(&service.root, S3Request::new("DELETE", target)).await;
    }
    assert_contains(&service.text("trash list"), &["0 (2 kept)"]);
    let rewind = format!("bucket rewind logs --to {to} --key a");
    let restored = paste(suggested(&service.run(&rewind).error, "cairn admin trash restore"));
    assert_contains(&restored, &["2 kept versions", "bucket rewind logs --to TIME"]);
    let preview = service.text(&rewind);
    assert_contains(&preview, &["Undo period: 3d", "complete back to"]);
    paste(preview.split_once("run: ").unwrap().1);
    assert_eq!(service.json("bucket show logs")["usage"]["objects"], 1);

    for period in ["none", "2d", "default"] {
        service.assert_fails(&format!("bucket set logs --size 1GB --undo-period {period}"), 1, &["2 kept versions", "--apply"]);
    }
    let before = service.json("bucket show logs");
    assert_contains(&service.text("bucket set logs --size 2GB --dry-run"), &["Nothing was changed"]);
    assert_eq!(service.json("bucket show logs")["quota"], before["quota"]);
    assert!(before["quota"]["bytes"].is_null() && before["undoPeriodSeconds"] == 3 * 86_400, "{before}");
    assert_eq!(service.json("bucket set logs --undo-period 2d --apply")["undoPeriodSeconds"], 2 * 86_400);

    assert_eq!(service.json("trash purge logs --kept-versions")["versions"], 2);
    assert_eq!(service.json("trash purge logs --kept-versions --prefix a. --apply")["versions"], 1);
    assert_eq!(service.json("lifecycle set logs --expire-noncurrent now --apply")["kept"]["versions"], 1);
    assert_eq!(service.json("bucket show logs")["settings"]["undo"]["keptVersions"], 0);
}

#[test]
fn rules_without_effect_are_named_wherever_they_appear() {
    let service = Service::start();
    let file = service.data.with_file_name("cors.json");
    let rule = json!({ "ID": "`cairn status`", "AllowedOrigins": ["http://localhost:3000/"], "AllowedMethods": ["PUT"] });
    std::fs::write(&file, json!({ "CORSRules": [rule] }).to_string()).unwrap();
    let expect = |line: &str, warning: &str| {
        let outcome = service.run(line);
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
        assert_contains(&(outcome.output + &outcome.error), &[warning]);
    };
    for verb in ["create", "set"] {
        expect(&format!("bucket {verb} logs --cors {}", file.display()), "can never match");
    }
    expect("bucket show logs --document cors", "can never match");
    assert_contains(&service.text("bucket show logs --document cors"), &["<ID>`cairn status`</ID>"]);

    expect("lifecycle set logs --expire 30d --apply", "in effect");
    let set = "lifecycle set logs --prefix audit/ --expire 7y";
    for line in [set, &format!("{set} --apply"), "lifecycle show logs", "lifecycle show logs --json", "bucket show logs"] {
        expect(line, "expire after 30 days, so its own expiry after 2555 days has no effect");
    }
    assert_eq!(service.json("lifecycle set logs --expire 7y --apply").get("warnings"), None);
}

#[test]
fn the_start_that_creates_a_root_key_reports_the_replaced_one() {
    let service = Service::start();
    let old = service.root.access_key_id.clone();
    let service = service.stop_and_restart(|data| std::fs::remove_file(data.join("root-credentials")).unwrap()).unwrap();
    assert_contains(&service.gateway.banner, &[&format!("`cairn admin key enable {old} --data ")]);
}

#[test]
fn a_replaced_root_key_that_is_enabled_again_is_reported_until_it_is_deleted() {
    let mut service = Service::start();
    let report =
        |service: &Service, command| Outcome::of(cairn(&service.data).args([command, "--data"]).arg(&service.data)).output;
    let spare = service.key("--root").access_key_id;
    // The gateway has created the first key, and an administrator the second.
    for _ in 0..2 {
        let old = service.root.access_key_id.clone();
        let new = service.key("--root");
        let file = service.data.join("root-credentials");
        let text = format!("aws_access_key_id = {}\naws_secret_access_key = {}\n", new.access_key_id, new.secret_access_key);
        service = service.stop_and_restart(|_| std::fs::write(file, text).unwrap()).unwrap();
        paste(suggested(&service.gateway.banner, "cairn admin key enable"));
        service = service.stop_and_restart(|_| {}).unwrap();
        for text in [&service.gateway.banner, &report(&service, "status"), &report(&service, "doctor")] {
            assert_contains(text, &[&format!("`cairn admin key delete {old} --data ")]);
            assert!(!text.contains(&spare), "{text}");
        }
        paste(suggested(&service.gateway.banner, "cairn admin key delete"));
        assert!(!report(&service, "status").contains("root key"));
    }
}

//! Everyday tasks, with the mistakes of a newcomer. The scenarios share one gateway.

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::json;

use crate::common::{Outcome, assert_contains, get};
use crate::service::{Service, WAIT, cairn, succeed};

#[tokio::test]
async fn everyday_tasks() {
    let service = Service::start_with(&["--access-log", "all"], &[]);
    service.text("bucket create s3://photos/ --versioning --size 10GiB");
    service.text("tenant create acme --buckets 100");
    for (key, size) in [("img/a/1", 300), ("img/a/1", 200), ("img/2", 10), ("readme", 1)] {
        succeed(&service.root, S3Request::new("PUT", path("photos", key)).body(vec![0; size])).await;
    }
    set_changes_only_what_it_names(&service);
    resources_are_shown_and_deleted_by_name(&service);
    mistakes_in_policies_are_reported(&service);
    usage_has_prefixes(&service);
    a_public_bucket_has_a_plain_url(&service).await;
    an_expiry_keeps_the_other_rules(&service).await;
    a_bulk_deletion_is_logged(&service).await;
    a_purge_is_previewed(&service);
    the_status_reports_what_needs_attention(&service).await;
}

fn set_changes_only_what_it_names(service: &Service) {
    assert_contains(&service.run("bucket set photos --size 10").error, &["over its quota"]);
    assert_eq!(service.run("bucket set photos --size 10GiB").error, "");
    service.text("bucket set photos --requests 10k");
    let set = service.json("bucket set photos --objects 1,000 --bandwidth 1GB/s");
    assert_eq!(set["quota"], json!({ "bytes": 10_u64 << 30, "objects": 1000 }));
    assert_eq!(set["settings"]["rate"], json!({ "requestsPerSecond": 10_000, "bytesPerSecond": 1_000_000_000 }));
    assert_eq!(service.json("bucket set photos --objects none")["quota"], json!({ "bytes": 10_u64 << 30 }));
    service.text("tenant set acme --requests 5 --bandwidth 1MB --max-retention 6months");
    let set = service.json("tenant set acme --bandwidth none");
    assert_eq!(json!([set["rate"], set["bucketsMax"], set["retentionDaysMax"]]), json!([{ "requestsPerSecond": 5 }, 100, 180]));
    service.assert_fails("bucket set photos --size 20GiB --cors /dev/null", 1, &["cors", "Nothing was changed."]);
    assert_eq!(service.json("bucket show photos")["quota"], json!({ "bytes": 10_u64 << 30 }));
    service.assert_fails("key create --bucket photos --expires soon --json", 2, &["\"Invalid\"", "--expires"]);
}

fn resources_are_shown_and_deleted_by_name(service: &Service) {
    let id = service.key("--bucket photos --read-only").access_key_id;
    assert_contains(&service.text(&format!("key show {id}")), &["photos (read only)", "default, active"]);
    service.assert_fails(&format!("key delete {id} --tenant acme"), 1, &["there is no key"]);
    service.text(&format!("key delete {id}"));
    service.text("tenant suspend acme --read-only");
    assert_contains(&service.text("tenant show acme"), &["read-only", "180 days"]);
    for (resource, name, options) in
        [("account", "billing", ""), ("domain", "cdn.example.org", " --bucket photos"), ("user", "app", "")]
    {
        service.text(&format!("{resource} create {name}{options}"));
        assert_contains(&service.text(&format!("{resource} show {name}")), &[name]);
        service.text(&format!("{resource} delete {name}"));
        service.assert_fails(&format!("{resource} show {name}"), 1, &[&format!("there is no {resource} {name:?}")]);
    }
}

fn mistakes_in_policies_are_reported(service: &Service) {
    let file = service.data.with_file_name("policy.json");
    let send = |verb: &str, text: &str| {
        std::fs::write(&file, text).unwrap();
        service.run(&format!("policy {verb} readers {}", file.display()))
    };
    let allow = |action: &str, resource: &str| {
        let statement = json!({ "Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::{resource}") });
        json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
    };
    assert_contains(&send("create", "{\u{201c}Version\u{201d}: 1}").error, &["quot"]);
    assert_eq!(send("create", &allow("s3:ListBucket", "photos")).code, 0);
    service.text("user create app");
    service.text("group create web");
    service.assert_fails("group set web --attach readers --user app --user ap", 1, &["there is no user \"ap\""]);
    assert_eq!(service.json("group show web")["policies"], json!([]));
    service.text("group set web --attach readers --user app");
    service.text("user set app --name lister");
    assert!(service.text("access explain photos --user lister").starts_with("Allowed"));
    assert!(service.text("access explain photos/future.jpg --user lister").starts_with("Denied"));
    for (action, resource) in [("s3:GetObject", "photos"), ("s3:ListBucket", "photos/*"), ("s3:GetObject", "photos /*")] {
        assert_contains(&send("set", &allow(action, resource)).output, &["Warning"]);
    }
}

fn usage_has_prefixes(service: &Service) {
    let largest = json!({ "prefix": "img/", "objects": 2, "objectBytes": 210, "noncurrentVersions": 1, "noncurrentBytes": 300 });
    assert_eq!(service.json("usage --bucket photos")["prefixes"][0], largest);
    assert_contains(&service.text("usage --bucket photos --prefix img/"), &["img/a/", "at this level", "photos uses 511 B"]);
}

async fn a_public_bucket_has_a_plain_url(service: &Service) {
    service.assert_fails("bucket publish photos --prefix s3://photos/img/", 2, &["without s3://"]);
    assert_contains(&service.text("bucket publish photos --all"), &[&format!("http://{}/photos/", service.address)]);
    assert_eq!(get(service.address, "/photos/readme").await.status, 200);
    assert_eq!(service.json("bucket unpublish photos --all")["prefixes"], json!([]));
}

async fn an_expiry_keeps_the_other_rules(service: &Service) {
    let file = service.data.with_file_name("rules.json");
    let rule =
        json!({ "ID": "old", "Status": "Enabled", "Prefix": "a", "Transitions": [{ "Days": 90, "StorageClass": "GLACIER" }] });
    let rules = json!({ "TransitionDefaultMinimumObjectSize": "varies_by_storage_class", "Rules": [rule] });
    std::fs::write(&file, rules.to_string()).unwrap();
    service.text(&format!("lifecycle set photos --rules {} --apply", file.display()));
    let before = service.json("lifecycle show photos")["document"].take();
    assert_contains(&service.text("lifecycle set photos --expire 1y"), &["after 365d", "Nothing was changed"]);
    let set = |age| service.json(&format!("lifecycle set photos --prefix <&'é\"/ --expire {age} --apply"));
    for age in ["7d", "30d"] {
        set(age);
    }
    assert_contains(&service.text("bucket show photos"), &["move to GLACIER after 90d", "expire after 30d, under \"<&'é\"/\""]);
    service.assert_fails("lifecycle set photos --expire none --apply", 1, &["Check --prefix"]);
    assert_eq!(set("none")["document"], before);
    let response = succeed(&service.root, S3Request::new("GET", path("photos", "")).query("lifecycle", "")).await;
    assert_eq!(response.header("x-amz-transition-default-minimum-object-size"), Some("varies_by_storage_class"));
}

async fn a_bulk_deletion_is_logged(service: &Service) {
    use base64::Engine as _;
    use md5::Digest as _;
    let body = "<Delete><Object><Key>contract.pdf</Key></Object></Delete>";
    let digest = base64::engine::general_purpose::STANDARD.encode(md5::Md5::digest(body));
    succeed(
        &service.root,
        S3Request::new("POST", path("photos", "")).query("delete", "").header("content-md5", &digest).body(body),
    )
    .await;
    WAIT.until("the key is logged", async || service.log().contains("contract.pdf")).await;
}

fn a_purge_is_previewed(service: &Service) {
    service.text("bucket delete photos");
    service.assert_fails("trash purge photos --tenant acme --apply", 1, &["there is no bucket"]);
    assert_contains(&service.text("trash purge photos"), &["511 B", "--apply"]);
    assert_contains(&service.run("trash restore photos").error, &["is private", "bucket publish"]);
    service.text("bucket delete photos");
    service.text("trash purge photos --apply");
    assert_eq!(service.run("trash restore photos").code, 1);
}

async fn the_status_reports_what_needs_attention(service: &Service) {
    let status = || Outcome::of(cairn(&service.data).args(["status", "--data"]).arg(&service.data));
    service.text("job pause scrub");
    service.text("zone wait --timeout 1min");
    let healthy = status();
    assert!(healthy.code == 0 && healthy.output.lines().count() <= 24 && !healthy.output.contains("unknown"), "{healthy:?}");
    assert_contains(&healthy.output, &["intact, but", "% full", "requests/s", "none pending", "that disk", "scrub (paused)"]);
    service.block_zone("gland").await;
    let degraded = status();
    assert!(degraded.code == 3 && degraded.output.contains("- Zone gland"), "{degraded:?}");
}

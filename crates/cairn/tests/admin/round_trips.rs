//! Each document can be set, and read back in the forms that its command accepts.

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::{Value, json};

use crate::certificates::{Ca, Kind};
use crate::common::{Outcome, assert_contains};
use crate::service::{Service, WAIT, cairn, status, succeed};
use crate::setup_scripts::{public_policy, save, user_policy, webhook};

/// One document of each kind, as the AWS CLI prints it.
fn documents() -> Value {
    let tags = json!([{ "Key": "k", "Value": "true" }]);
    let filter = json!({ "Key": { "FilterRules": [{ "Name": "prefix", "Value": "1" }] } });
    let off = json!({ "Status": "Disabled" });
    json!({
        "cors": { "CORSRules": [{ "ID": "7", "AllowedOrigins": ["*"], "AllowedMethods": ["GET", "PUT"], "MaxAgeSeconds": 60 }] },
        "encryption": {
            "Rules": [{ "ApplyServerSideEncryptionByDefault": { "SSEAlgorithm": "AES256" }, "BucketKeyEnabled": false }],
        },
        "lifecycle": { "TransitionDefaultMinimumObjectSize": "varies_by_storage_class", "Rules": [
            { "ID": "a", "Status": "Enabled", "Filter": {}, "AbortIncompleteMultipartUpload": { "DaysAfterInitiation": 2 } },
            {
                "ID": "b", "Status": "Enabled", "Expiration": { "Days": 90 },
                "Filter": { "And": { "Prefix": " <é&>", "Tags": tags, "ObjectSizeLessThan": 9 } },
                "Transitions": [{ "Days": 30, "StorageClass": "STANDARD_IA" }],
                "NoncurrentVersionExpiration": { "NoncurrentDays": 3, "NewerNoncurrentVersions": 1 },
            },
        ] },
        "logging": {
            "LoggingEnabled": { "TargetBucket": "logs", "TargetPrefix": "", "TargetObjectKeyFormat": { "SimplePrefix": {} } },
        },
        "notification": { "QueueConfigurations": [
            { "Id": "a", "QueueArn": "arn:aws:sqs:::events", "Events": ["s3:ObjectCreated:*"], "Filter": filter },
        ] },
        "ownership": { "Rules": [{ "ObjectOwnership": "ObjectWriter" }] },
        "policy": public_policy("files"),
        "replication": { "Role": "arn:aws:iam:::role/copy", "Rules": [{
            "ID": "a", "Priority": 1, "Status": "Enabled", "Filter": { "Prefix": "a/" }, "DeleteMarkerReplication": off,
            "Destination": { "Bucket": "arn:aws:s3:::copy" },
        }] },
        "website": {
            "IndexDocument": { "Suffix": "i.html" },
            "RoutingRules": [{ "Condition": { "HttpErrorCodeReturnedEquals": "404" }, "Redirect": { "HostName": "a.example" } }],
        },
    })
}

#[test]
fn each_document_of_a_bucket_returns_as_it_was_set() {
    let destination = Service::start();
    destination.text("bucket create copy --versioning on");
    let service = Service::start();
    let credentials = destination.data.join("root-credentials");
    service.text(&format!(
        "remote create copy --s3 http://{} --allow copy --credentials {}",
        destination.address,
        credentials.display()
    ));
    service.text(&format!("remote create events --webhook {}", webhook(&service)));
    service.text("bucket create logs");
    service.text("bucket create files --versioning on");
    for (kind, document) in documents().as_object().unwrap() {
        let set = |file: &str| match kind.as_str() {
            "lifecycle" => service.text(&format!("lifecycle set files --apply --rules {file}")),
            _ => service.text(&format!("bucket set files --{kind} {file}")),
        };
        let show = |options: &str| service.text(&format!("bucket show files --document {kind}{options}"));
        set(&save(&service, "document", document));
        assert_eq!(&serde_json::from_str::<Value>(&show(" --format json")).unwrap(), document);
        let stored = show("");
        assert_eq!(stored.starts_with('{'), kind == "policy", "{stored}");
        for options in ["", " --json", " --format json", " --format json --json"] {
            let file = save(&service, "document", &show(options));
            set("none");
            assert_eq!(show(options.trim_end_matches(" --json")), "", "{kind}");
            set(&file);
            assert_eq!(show(""), stored, "{options}");
        }
    }
}

#[test]
fn each_other_policy_returns_as_it_was_set() {
    let service = Service::start_with(&["--oidc-issuer", "https://127.0.0.1:1", "--oidc-audience", "cairn"], &[]);
    let policy = user_policy("s3:GetObject");
    service.text("user create app");
    service.text("group create web");
    for (set, show) in [
        ("policy create NAME ", "policy show NAME --document"),
        ("user set app --inline NAME=", "user show app --document NAME"),
        ("group set web --inline NAME=", "group show web --document NAME"),
        ("role create NAME --subject a --whole-tenant --policy ", "role show NAME --document"),
        (
            "key import --whole-tenant --access-key-id NAME --secret-access-key a-long-enough-secret --policy ",
            "key show NAME --document",
        ),
    ] {
        let mut text = policy.to_string();
        for (name, options) in [("first", " --json"), ("second", ""), ("third", "")] {
            service.text(&(set.replace("NAME", name) + &save(&service, "document", &text)));
            text = service.text(&(show.replace("NAME", name) + options));
        }
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), policy, "{show}");
    }
    service.assert_fails("user show app --document missing", 1, &["no inline policy"]);
    service.text("role create plain --subject a --whole-tenant");
    assert_eq!(service.text("role show plain --document"), "");
}

#[tokio::test]
async fn a_bucket_policy_follows_the_rules_of_s3() {
    let token = "0123456789abcdef".repeat(4);
    let variables = [("CAIRN_ADMIN_API_TOKEN", &*format!("ci@default {token}"))];
    let directory = tempfile::tempdir().unwrap();
    let ca = Ca::new(directory.path(), "ca");
    let own = ca.issue("service", Kind::Service);
    let options = [
        "--admin-api-listen=127.0.0.1:0".to_owned(),
        format!("--admin-api-tls-cert={}", own.certificate.display()),
        format!("--admin-api-tls-key={}", own.key.display()),
    ];
    let service = Service::start_with(&options, &variables);
    let as_tenant = |line: &str| {
        let mut command = cairn(&service.data);
        command.args(["admin", "--admin-endpoint", &format!("https://{}", service.network.unwrap())]).args(line.split(' '));
        Outcome::of(command.arg("--ca-cert").arg(&ca.file).env("CAIRN_ADMIN_TOKEN", &token))
    };
    let public = save(&service, "public.json", &json!({ "Policy": public_policy("files").to_string() }));
    let statement = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::files/*" });
    let deny = save(&service, "deny.json", &json!({ "Statement": statement }));

    service.assert_fails(&format!("bucket create other --policy {public}"), 1, &["policy", "Nothing was changed"]);
    service.text("public-access block --all");
    service.assert_fails(&format!("bucket create files --policy {public}"), 1, &["blocked for the service"]);
    assert_eq!(service.json("bucket list")["items"], json!([]));
    service.text("public-access unblock --all");
    service.text("bucket create files");
    succeed(&service.root, S3Request::new("PUT", path("files", "a"))).await;
    service.text("public-access block --bucket files");
    assert_contains(&as_tenant(&format!("bucket set files --policy {public}")).error, &["blocked for the bucket"]);
    service.text("public-access unblock --bucket files");
    assert_eq!(as_tenant(&format!("bucket set files --policy {public}")).code, 0);
    assert_eq!(service.json("bucket show files")["public"], true);
    let read = succeed(&service.root, S3Request::new("GET", "/files").query("policy", "")).await;
    assert_eq!(serde_json::from_str::<Value>(&read.text()).unwrap(), public_policy("files"));

    // M6: kept versions are not free storage, and do not let a tenant undo a store administrator's deletion.
    assert_contains(&as_tenant("bucket set files --undo-period 2d").error, &["only a store administrator"]);
    assert_eq!(as_tenant("bucket set files --undo-period 12h").code, 0);
    service.text("bucket create emptied");
    for method in ["PUT", "DELETE"] {
        succeed(&service.root, S3Request::new(method, path("emptied", "a"))).await;
    }
    service.text("bucket delete emptied");
    assert_contains(&as_tenant("trash restore emptied").error, &["a store administrator has deleted this bucket"]);

    // A read-only tenant can only take access away (M4).
    service.text("tenant suspend default --read-only");
    let outcome = as_tenant(&format!("bucket set files --policy {deny}"));
    assert_eq!(outcome.code, 0, "{outcome:?}");
    assert_eq!(status(&service.root, &S3Request::new("GET", path("files", "a"))).await, 403);
    let rules = save(&service, "cors.json", &documents()["cors"]);
    for change in [format!("--policy {public}"), "--policy none".to_owned(), format!("--cors {rules}")] {
        assert_contains(&as_tenant(&format!("bucket set files {change}")).error, &["read-only"]);
    }
    for line in ["bucket set files --undo-period none", "trash purge files --kept-versions --apply"] {
        assert_contains(&as_tenant(line).error, &["read-only"]);
    }
    let is_recorded = async || service.text("bucket history files --settings").contains("policy");
    WAIT.until("the history has the change", is_recorded).await;
    assert_contains(&service.wait_for_log("kind=\"policy\""), &["token=\"ci@default\""]);
}

#[test]
fn the_help_leads_to_browser_uploads_a_webhook_and_a_deleted_object() {
    let service = Service::start();
    let help = service.text("bucket create --help");
    let rules = &help[help.find("{\"CORSRules").unwrap()..help.find("]}]}").unwrap() + 4];
    let outcome = service.run(&format!("bucket create files --cors {}", save(&service, "cors.json", &rules)));
    assert!(outcome.code == 0 && outcome.error.is_empty(), "{outcome:?}");

    for remote in ["events-2", "events", "events"] {
        let added = service.text(&format!("remote create {remote} --replace --webhook {}", webhook(&service)));
        assert_contains(&added, &[&format!("cairn admin bucket set BUCKET --notify {remote} --data")]);
        service.text(&format!("bucket set files --notify {remote}"));
    }
    assert_eq!(service.text("bucket show files --document notification").matches("<Queue>").count(), 2);
    service.assert_fails("bucket create other --notify missing", 1, &["missing"]);
    service.assert_fails("trash restore files/cat.jpg", 1, &["bucket rewind"]);
}

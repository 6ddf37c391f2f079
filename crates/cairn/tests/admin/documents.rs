//! Configurations, policies and secrets in the forms in which administrators export, write and paste them.

use std::fs::File;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::{Value, json};

use crate::common::Outcome;
use crate::service::{Service, status};

/// Saves a file and returns its path.
fn saved(service: &Service, content: impl AsRef<[u8]>) -> String {
    let file = service.data.with_file_name("document");
    std::fs::write(&file, content).unwrap();
    file.display().to_string()
}

/// What `>` writes in Windows PowerShell.
fn as_powershell_saves(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}\n").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// The command that replaces a document with a file, or deletes it with `none`.
fn setter(kind: &str, file: &str) -> String {
    if kind == "lifecycle" {
        format!("lifecycle set files --rules {file} --apply")
    } else {
        format!("bucket set files --{kind} {file}")
    }
}

/// Sets a document. If that succeeds, the output is the stored document.
fn set(service: &Service, kind: &str, content: impl AsRef<[u8]>) -> Outcome {
    let outcome = service.run(&setter(kind, &saved(service, content)));
    if outcome.code == 0 { service.run(&format!("bucket show files --document {kind}")) } else { outcome }
}

/// Asserts that each form stores the document whose root contains `expected`.
#[track_caller]
fn assert_stores(service: &Service, kind: &str, forms: &[Value], expected: &str) {
    for form in forms {
        service.text(&setter(kind, "none"));
        let text = form.as_str().map_or_else(|| format!("{form:#}"), str::to_owned);
        let outcome = set(service, kind, as_powershell_saves(&text));
        let inside = outcome.output.split_once("/\">").and_then(|(_, rest)| rest.rsplit_once("</")).map(|(inside, _)| inside);
        assert_eq!(inside, Some(expected), "{text}: {outcome:?}");
    }
}

#[tokio::test]
async fn each_kind_is_read_as_the_tools_export_it() {
    let service = Service::with_bucket("files").await;
    let rules = json!([{ "AllowedMethods": ["GET"], "AllowedOrigins": ["https://a.example"], "ExposeHeaders": ["ETag"] }]);
    let of_mc = json!([{
        "AllowedHeader": null, "AllowedMethod": ["GET"], "AllowedOrigin": ["https://a.example"], "ExposeHeader": ["ETag"], "ID": "",
    }]);
    let rule = "<CORSRule><AllowedOrigin>https://a.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                <ExposeHeader>ETag</ExposeHeader></CORSRule>";
    let xml = format!("<CORSConfiguration>{rule}</CORSConfiguration>");
    let forms = [
        json!({ "CORSRules": rules }),
        json!({ "Bucket": "other", "CORSConfiguration": { "CORSRules": rules }, "ExpectedBucketOwner": "" }),
        json!({ "status": "success", "cors": { "XMLNS": "", "XMLName": { "Local": "CORSConfiguration" }, "CORSRules": of_mc } }),
        json!({ "document": xml }),
        json!(xml.replace('>', ">\n    ")),
        rules,
    ];
    assert_stores(&service, "cors", &forms, rule);

    let rules = json!([{ "ApplyServerSideEncryptionByDefault": { "SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "archive" } }]);
    let forms = [
        json!({ "Rules": rules }),
        json!({ "ServerSideEncryptionConfiguration": { "Rules": rules } }),
        json!({ "op": "info", "status": "success", "url": "a/b", "encryption": { "algorithm": "aws:kms", "keyId": "archive" } }),
    ];
    let rule = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>archive\
                </KMSMasterKeyID></ApplyServerSideEncryptionByDefault><BucketKeyEnabled>false</BucketKeyEnabled></Rule>";
    assert_stores(&service, "encryption", &forms, rule);

    let controls = json!({ "Rules": [{ "ObjectOwnership": "ObjectWriter" }] });
    let forms = [json!({ "OwnershipControls": controls }), controls];
    assert_stores(&service, "ownership", &forms, "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>");

    let rule = |transition: &str, steps: Value| {
        let filter = json!({ "And": { "Prefix": " <a&b>\r", "Tags": [{ "Key": "k", "Value": "" }], "ObjectSizeLessThan": 9 } });
        json!([{ "ID": "x", "Status": "Enabled", "Filter": filter, transition: steps }])
    };
    let of_aws = rule("Transitions", json!([{ "Date": "2030-01-01T00:00:00+00:00", "StorageClass": "STANDARD_IA" }]));
    let of_mc = rule("Transition", json!({ "Date": "2030-01-01T00:00:00Z", "StorageClass": "STANDARD_IA", "Days": null }));
    let of_python = rule("Transitions", json!([{ "Date": "2030-01-01 00:00:00+0000", "StorageClass": "STANDARD_IA" }]));
    let forms = [
        json!({ "ResponseMetadata": { "HTTPStatusCode": 200 }, "Rules": of_python }).to_string().replace(":9", ":9.0").into(),
        json!({ "status": "success", "target": "a/b", "config": { "Rules": of_mc }, "updatedAt": "0001-01-01T00:00:00Z" }),
        json!({ "TransitionDefaultMinimumObjectSize": "varies_by_storage_class", "Rules": of_aws }),
    ];
    let rule = "<Rule><ID>x</ID><Filter><And><Prefix> &lt;a&amp;b&gt;&#13;</Prefix><Tag><Key>k</Key><Value></Value></Tag>\
                <ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter><Status>Enabled</Status><Transition>\
                <Date>2030-01-01T00:00:00.000Z</Date><StorageClass>STANDARD_IA</StorageClass></Transition></Rule>";
    assert_stores(&service, "lifecycle", &forms, rule);
    let read = service.root.send(&S3Request::new("GET", "/files").query("lifecycle", "")).await.unwrap();
    assert_eq!(read.header("x-amz-transition-default-minimum-object-size"), Some("varies_by_storage_class"));
}

#[tokio::test]
async fn the_redirection_rules_of_the_aws_console_keep_the_rest_of_the_website() {
    let service = Service::with_bucket("files").await;
    let rules = json!([{ "Condition": { "KeyPrefixEquals": "a/" }, "Redirect": { "ReplaceKeyPrefixWith": "b/" } }]);
    assert!(set(&service, "website", rules.to_string()).error.contains("IndexDocument"));
    let index = "<IndexDocument><Suffix>i.html</Suffix></IndexDocument>";
    let list = "<RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a/</KeyPrefixEquals></Condition><Redirect>\
                <ReplaceKeyPrefixWith>b/</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules>";
    let website = json!({ "IndexDocument": { "Suffix": "i.html" }, "RoutingRules": rules });
    assert_stores(&service, "website", &[website], &format!("{index}{list}"));
    for (text, expected) in [(rules.to_string().as_str(), list), ("[]", ""), (list, list)] {
        let outcome = set(&service, "website", text);
        assert!(outcome.output.ends_with(&format!("\">{index}{expected}</WebsiteConfiguration>\n")), "{text}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_mistake_is_named_and_changes_nothing() {
    let service = Service::with_bucket("files").await;
    let rule = |members: &str| format!(r#"{{"Rules": [{{"Status": "Enabled", "Expiration": {{"Days": 1}}, {members}}}]}}"#);
    let misspelled = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms\
        </SSEAlgorithm><KMSMasterKeyId>a</KMSMasterKeyId></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    for (kind, text, expected) in [
        ("encryption", misspelled, r#"unknown element "KMSMasterKeyId". Did you mean KMSMasterKeyID?"#),
        ("encryption", r#"{"Rules": [{"SSEAlgorithm": "AES256"}]}"#, "It belongs in ApplyServerSideEncryptionByDefault."),
        ("encryption", r#"[{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aes"}}]"#, "AES256 or aws:kms"),
        (
            "cors",
            r#"[{}, {"ExposedHeaders": []}]"#,
            r#"CORSRules[2] has an unknown member "ExposedHeaders". Did you mean Expose"#,
        ),
        ("cors", r#"{"CORSConfiguration": {}, "CORSRules": []}"#, r#""CORSRules" beside CORSConfiguration"#),
        ("cors", "<CORSConfiguration>\n<CORSRule>\n</CORSConfiguration>", "Line 3: "),
        ("cors", "[\n{},\n]", "line 3"),
        ("cors", "CORSRules:\n- ID: a", "neither JSON nor XML"),
        ("ownership", r#"{"Rules": [{"ObjectOwnership": "ObjectWriter", "Colour": 1}]}"#, "It can contain ObjectOwnership."),
        ("website", r#"{"IndexDocument": {"Suffix": "i", "Sufix": "j"}}"#, "Did you mean Suffix?"),
        // Each of these would apply a rule to the whole bucket.
        ("lifecycle", &rule(r#""filter": {"Prefix": "a/"}"#), "Did you mean Filter?"),
        ("lifecycle", &rule(r#""Filter": {"And": {"Prefx": "a/"}}"#), "Rules[1].Filter.And has an unknown member"),
        ("lifecycle", &rule(r#""Filter": {"Prefix": null}"#), "Rules[1].Filter.Prefix is null"),
        ("lifecycle", &rule(r#""Filter": null"#), "Rules[1].Filter is null"),
        ("lifecycle", &rule(r#""Filter": []"#), "must be a JSON object"),
        ("lifecycle", &rule(r#""Filter": "a/""#), "must be a JSON object"),
        ("lifecycle", &rule(r#""Filter": {"Prefix": []}"#), "must be a string"),
        ("lifecycle", &rule(r#""Filter": {"Prefix": 1.10}"#), "must be a string"),
        ("lifecycle", &rule(r#""Filter": {"Tag": {}}"#), "Tag needs Key"),
        ("lifecycle", &rule(r#""Filter": {"Prefix": "a/"}, "Filter": {}"#), "appears twice"),
    ] {
        let outcome = set(&service, kind, text);
        assert!(outcome.code != 0 && outcome.error.contains(expected), "{text}: {outcome:?}");
        assert_eq!(service.json(&format!("bucket show files --document {kind}")), json!({}), "{text}");
        if kind == "lifecycle" {
            let outcome = service.run(&format!("lifecycle set files --rules {}", saved(&service, text)));
            assert!(outcome.code != 0 && outcome.error.contains(expected), "{text}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_rule_without_a_filter_covers_the_bucket_and_a_thousand_rules_fit() {
    let service = Service::with_bucket("files").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("files", "old"))).await, 200);
    let past = json!({ "Date": "2020-01-01T00:00:00Z" });
    let file = saved(&service, json!({ "Rules": [{ "Expiration": past, "ID": "all", "Status": "Enabled" }] }).to_string());
    assert_eq!(service.json(&format!("lifecycle set files --rules file://{file}"))["counts"]["deleted"], 1);

    let rule = |number| json!({ "Status": "Enabled", "Filter": { "Prefix": format!("{number}/") }, "Expiration": past });
    let file = saved(&service, as_powershell_saves(&format!("{:#}", json!({ "Rules": (0..1000).map(rule).collect::<Value>() }))));
    assert_eq!(service.json(&format!("lifecycle set files --rules {file}"))["counts"]["deleted"], 0);
    let outcome = Outcome::of(service.command(&setter("lifecycle", "-")).stdin(File::open(file).unwrap()));
    assert_eq!(service.text("bucket show files --document lifecycle").matches("<Rule>").count(), 1000, "{}", outcome.error);
    assert!(service.log().lines().all(|line| line.len() < 100_000), "the audit log shortens the document");

    let origins: Vec<_> = (0..2000).map(|number| format!("https://{number}.example")).collect();
    let outcome = set(&service, "cors", json!([{ "AllowedOrigins": origins, "AllowedMethods": ["GET"] }]).to_string());
    assert!(outcome.error.contains("the limit is 65536"), "{outcome:?}");
}

#[tokio::test]
async fn an_exported_policy_and_a_pasted_secret_make_a_working_key() {
    let service = Service::with_bucket("files").await;
    let policy = json!({ "Statement": { "Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::files/in/*" } });
    let export = saved(&service, as_powershell_saves(&format!("{:#}", json!({ "Policy": policy.to_string() }))));
    let secret = "s".repeat(40);
    let input = service.data.with_file_name("secret");
    std::fs::write(&input, format!("# from the old store\n {secret} \n")).unwrap();
    for (id, argument) in [("PIPED", "-".to_owned()), ("TYPED", format!("\u{a0}{secret} \n"))] {
        let mut import = service.command(&format!("key import --bucket files --policy {export} --secret-access-key"));
        import.args([&argument, "--access-key-id", &format!(" {id}\t")]).stdin(File::open(&input).unwrap());
        let outcome = Outcome::of(&mut import);
        assert_eq!(outcome.code, 0, "{outcome:?}");
        let client = service.root.with_key(id, &secret);
        for (key, expected) in [("in/a", 200), ("out/a", 403)] {
            assert_eq!(status(&client, &S3Request::new("PUT", path("files", key))).await, expected, "{id} {key}");
        }
    }
}

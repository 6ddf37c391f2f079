//! `cairn admin access explain` and the public marks of `bucket list`, compared with what the S3 endpoint does.

use cairn_testkit::s3_client::{S3Client, S3Request, path};
use serde_json::{Value, json};

use crate::service::{Service, status, succeed};

async fn start() -> Service {
    let service = Service::start();
    for key in ["", "img/logo", "img/secret", "private"] {
        succeed(&service.root, S3Request::new("PUT", path("assets", key))).await;
    }
    service
}

async fn set_policy(service: &Service, statements: Value) {
    let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    succeed(&service.root, S3Request::new("PUT", path("assets", "")).query("policy", "").body(policy)).await;
}

fn statement(effect: &str, keys: &str, condition: &Value) -> Value {
    let resource = format!("arn:aws:s3:::assets/{keys}");
    json!({"Effect": effect, "Principal": "*", "Action": "s3:*", "Resource": resource, "Condition": condition})
}

/// Returns the code of the explanation of a GET, after checking that the S3 endpoint agrees (A1).
async fn explain_get(service: &Service, client: Option<&S3Client>, key: &str) -> String {
    let request = S3Request::new("GET", path("assets", key));
    let (actual, who) = match client {
        Some(client) => (status(client, &request).await, format!(" --access-key-id {}", client.access_key_id)),
        None => (service.root.send_raw(&service.root.anonymous(&request), false).await.unwrap().status, String::new()),
    };
    let explanation = service.json(&format!("access explain s3://assets/{key} --source-ip 127.0.0.1{who}"));
    assert_eq!(explanation["allowed"], actual != 403, "{key}{who} got {actual}: {explanation}");
    explanation["code"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_policy_on_the_address_gets_a_warning_behind_a_proxy_that_names_no_client() {
    let proxy = "--public-url=https://s3.example.org";
    let named = [proxy, "--proxy-protocol-listen=127.0.0.1:0", "--proxy-protocol-from=192.0.2.1"];
    for (arguments, is_expected) in [(&[proxy][..], true), (&named, false)] {
        let service = Service::start_with(arguments, &[]);
        succeed(&service.root, S3Request::new("PUT", path("assets", ""))).await;
        let office = json!({"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}});
        set_policy(&service, json!([statement("Allow", "*", &office)])).await;
        let warning = "Statement 1 tests aws:SourceIp";
        if is_expected {
            service.wait_for_log(warning);
        }
        for text in [service.text("bucket show assets"), service.text("access explain assets/logo"), service.log()] {
            assert_eq!(text.contains(warning), is_expected, "{text}");
        }
    }
}

#[tokio::test]
async fn explanation_sees_the_default_kms_key() {
    let service = start().await;
    service.text("kms create app");
    let default = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
        <KMSMasterKeyID>app</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    succeed(&service.root, S3Request::new("PUT", path("assets", "")).query("encryption", "").body(default)).await;
    let condition = json!({"StringEquals": {"s3:x-amz-server-side-encryption-aws-kms-key-id": "alias/app"}});
    set_policy(&service, statement("Deny", "*", &condition)).await;
    assert_eq!(service.json("access explain assets/new --action PutObject")["code"], "deny-statement");
}

fn public_marks(service: &Service) -> (bool, bool, String) {
    let bucket = &service.json("bucket list")["items"][0];
    let column = service.text("bucket list").trim_end().rsplit("  ").next().unwrap().to_owned();
    (bucket["public"] == true, bucket["objectsCanBePublic"] == true, column)
}

#[tokio::test]
async fn explanations_agree_with_the_s3_endpoint() {
    let service = start().await;
    let scoped = service.key("--bucket assets --prefix img/");
    assert_eq!(explain_get(&service, None, "img/logo").await, "nothing-allows");
    assert_eq!(explain_get(&service, Some(&scoped), "img/logo").await, "grant");
    assert_eq!(explain_get(&service, Some(&scoped), "img/missing").await, "grant");
    assert_eq!(explain_get(&service, Some(&scoped), "private").await, "outside-prefix");
    assert_eq!(explain_get(&service, Some(&scoped), "").await, "outside-prefix");
    assert_eq!(public_marks(&service), (false, false, "no".into()));

    succeed(&service.root, S3Request::new("PUT", path("assets", "img/secret")).header("x-amz-tagging", "class=secret")).await;
    let is_secret = json!({"StringEquals": {"s3:ExistingObjectTag/class": "secret", "aws:RequestedRegion": "us-east-1"}});
    set_policy(&service, json!([statement("Allow", "img/*", &json!({})), statement("Deny", "*", &is_secret)])).await;
    assert_eq!(explain_get(&service, None, "img/logo").await, "allow-statement");
    assert_eq!(explain_get(&service, None, "img/missing").await, "missing-key-hidden");
    assert_eq!(explain_get(&service, Some(&scoped), "img/secret").await, "deny-statement");
    assert_eq!(public_marks(&service), (true, false, "yes".into()));

    let ownership = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    succeed(&service.root, S3Request::new("PUT", path("assets", "")).query("ownershipControls", "").body(ownership)).await;
    succeed(&service.root, S3Request::new("PUT", path("assets", "shared")).header("x-amz-acl", "public-read")).await;
    assert_eq!(explain_get(&service, None, "shared").await, "object-acl");

    let block = |flags: &str| {
        let body = format!("<PublicAccessBlockConfiguration>{flags}</PublicAccessBlockConfiguration>");
        S3Request::new("PUT", path("assets", "")).query("publicAccessBlock", "").body(body)
    };
    succeed(&service.root, block("<RestrictPublicBuckets>true</RestrictPublicBuckets>")).await;
    assert_eq!(explain_get(&service, None, "img/logo").await, "restrict-public-buckets");
    assert_eq!(public_marks(&service), (false, true, "by object ACL".into()));
    succeed(&service.root, block("<IgnorePublicAcls>true</IgnorePublicAcls>")).await;
    assert_eq!(explain_get(&service, None, "shared").await, "ignore-public-acls");
}

#[tokio::test]
async fn an_explanation_names_the_statement_and_the_missing_values() {
    let service = start().await;
    let mut require_tls = statement("Deny", "*", &json!({"Bool": {"aws:SecureTransport": false}}));
    require_tls["Sid"] = "RequireTls".into();
    let upload = json!({
        "IpAddress": {"aws:SourceIp": "203.0.113.0/24"},
        "StringEquals": {"aws:Referer": "https://example.com/", "s3:RequestObjectTag/team": "web"},
    });
    set_policy(&service, json!([statement("Allow", "img/*", &upload), require_tls])).await;
    assert_eq!(
        service.text("access explain assets/img/logo"),
        "Denied: s3:GetObject on assets/img/logo for an anonymous client.\n\
         Reason: statement 2 of the bucket policy denies it (Sid \"RequireTls\").\n\
         Note: a policy checks for TLS, and this request has none. Add --tls to change that.\n"
    );
    let mut line = "access explain assets/img/new --action putobject --tls".to_owned();
    for (option, value) in [("--source-ip", "203.0.113.7"), ("--header", "Referer:https://example.com/"), ("--tag", "team=web")] {
        let text = service.text(&line);
        assert!(text.starts_with("Denied: s3:PutObject") && text.contains(&format!("Add {option} ")), "{text}");
        line = format!("{line} {option} {value}");
    }
    let explanation = service.json(&line);
    assert_eq!(
        (&explanation["allowed"], &explanation["statement"], &explanation["notes"]),
        (&json!(true), &json!(1), &json!([]))
    );
    assert_eq!(service.json("access explain assets/img/logo --version-id null")["action"], "s3:GetObjectVersion");
}

#[tokio::test]
async fn a_bucket_is_found_in_the_tenant_of_the_key() {
    let service = start().await;
    service.text("tenant create acme");
    let who = format!("--access-key-id {}", service.key("--whole-tenant --tenant acme").access_key_id);
    assert!(service.text(&format!("access explain assets/private {who}")).contains("the bucket does not exist"));
    assert_eq!(service.json(&format!("access explain assets/private {who} --tenant default"))["code"], "other-tenant");
    assert_eq!(service.json(&format!("access explain --action s3:ListAllMyBuckets {who}"))["allowed"], true);
}

#[tokio::test]
async fn an_invalid_query_is_explained() {
    let service = start().await;
    for (arguments, expected) in [
        ("assets --action s3:Fetch", "is not an action"),
        ("assets --action s3:PutObject", "name it as BUCKET/KEY"),
        ("assets/k --action s3:DeleteBucket", "name only the BUCKET"),
        ("Assets/k", "a bucket name must have"),
        ("assets/k --access-key-id UNKNOWN", "cairn admin key list"),
        ("assets/k --role unknown", "has no role"),
        ("assets/k --tenant unknown", "unknown"),
        ("assets/k --version-id 1", "32 hexadecimal digits"),
        ("assets/k --header Referer", "NAME: VALUE"),
    ] {
        service.assert_fails(&format!("access explain {arguments}"), 1, &[expected]);
    }
}

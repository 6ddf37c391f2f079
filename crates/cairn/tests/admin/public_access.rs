//! Publishing, blocks, custom domains and private restores, with the real binary.

use cairn_testkit::s3_client::{S3Client, S3Request, path};

use crate::service::{Service, status};

/// A gateway with the bucket `assets` in the tenant `acme`, and a client of that tenant.
async fn start(arguments: &[&str]) -> (Service, S3Client) {
    let service = Service::start_with(&[&["--domain", "s3.test", "--website-domain", "web.test"], arguments].concat(), &[]);
    service.text("tenant create acme");
    let owner = service.key("--tenant acme --whole-tenant");
    for key in ["", "img/a", "index.html"] {
        assert_eq!(status(&owner, &S3Request::new("PUT", path("assets", key))).await, 200);
    }
    (service, owner)
}

async fn anonymous(service: &Service, host: &str, target: &str) -> u16 {
    let client = S3Client { host: host.to_owned(), ..service.root.with_key("", "") };
    client.send_raw(&client.anonymous(&S3Request::new("GET", target)), false).await.unwrap().status
}

fn alias(service: &Service, name: &str) -> String {
    service.json(&format!("bucket show {name} --tenant acme"))["alias"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_published_prefix_is_public_until_any_level_blocks_it() {
    let (service, _) = start(&["--public-url", "https://store.example"]).await;
    let alias = alias(&service, "assets");
    let read = async |key| anonymous(&service, "s3.test", &path(&alias, key)).await;
    assert_eq!(read("img/a").await, 403);
    service.assert_fails("bucket publish assets --tenant acme", 2, &["--prefix", "--all"]);
    service.assert_fails("bucket publish assets --tenant acme --prefix img/*", 1, &["wildcard"]);
    let published = service.text("bucket publish assets --tenant acme --prefix img/");
    assert!(published.contains(&format!("https://store.example/{alias}/")), "{published}");
    assert_eq!((read("img/a").await, read("index.html").await), (200, 403));
    for level in ["", " --tenant acme", " --tenant acme --bucket assets"] {
        service.text(&format!("public-access block{level}"));
        assert_eq!(read("img/a").await, 403, "{level}");
        assert_eq!(service.json("public-access show --tenant acme --bucket assets")["effective"]["ignorePublicAcls"], true);
        let advice = format!("`cairn admin public-access unblock{} --data ", if level.is_empty() { " --all" } else { level });
        service.assert_fails("bucket publish assets --tenant acme --all", 1, &[&advice]);
        service.text(&format!("public-access unblock{level}"));
        assert_eq!(read("img/a").await, 200, "{level}");
    }
    service.text("bucket publish assets --tenant acme --all");
    assert!(service.text("bucket show assets --tenant acme").contains("the whole bucket, \"img/\""));
    service.assert_fails("bucket unpublish assets --tenant acme --prefix img", 1, &["not one of the public prefixes"]);
    service.text("bucket unpublish assets --tenant acme");
    assert_eq!(read("img/a").await, 403);
}

/// A3: neither a bucket in the trash nor a restored one is public, and a successor does not inherit a domain.
#[tokio::test]
async fn a_domain_follows_one_bucket_and_a_restored_bucket_is_private() {
    let (service, owner) = start(&[]).await;
    // As an editor on Windows saves it.
    let file = service.data.join("website.xml");
    let document = "\u{feff}<WebsiteConfiguration>\r\n<IndexDocument>\r\n<Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>\r\n";
    std::fs::write(&file, document).unwrap();
    service.assert_fails(
        &format!("bucket set assets --cors {} --tenant acme", file.display()),
        1,
        &["must be CORSConfiguration"],
    );
    service.text(&format!("bucket set assets --website {} --tenant acme", file.display()));
    service.text("bucket publish assets --tenant acme --all");
    for (domain, cause) in
        [("a.s3.test", "itself"), ("web.test", "itself"), ("10.0.0.1", "host name"), ("https://a.example", "host name")]
    {
        service.assert_fails(&format!("domain add {domain} --bucket assets --tenant acme"), 1, &[cause]);
    }
    for _ in 0..2 {
        service.text("domain add WWW.example --bucket assets --tenant acme --website");
    }
    service.assert_fails("domain add www.example --bucket assets --tenant acme", 1, &["in use"]);
    assert_eq!(service.json("domain list")["items"][0]["bucket"], "assets");
    assert_eq!(anonymous(&service, "www.example", "/").await, 200);

    let first = alias(&service, "assets");
    service.text("bucket delete assets --tenant acme");
    assert_eq!(anonymous(&service, "www.example", "/").await, 403);
    service.text("trash restore assets");
    assert_eq!(alias(&service, "assets"), first);
    assert_eq!(anonymous(&service, "s3.test", &path(&first, "img/a")).await, 403);
    assert!(service.run("bucket show assets --document website --tenant acme").error.contains("no website"));

    service.text("bucket delete assets --tenant acme");
    assert_eq!(status(&owner, &S3Request::new("PUT", "/assets")).await, 200);
    assert_ne!(alias(&service, "assets"), first);
    assert!(service.text("domain list").contains("(not found)"));
    service.assert_fails("domain remove www.exam", 1, &["no custom domain"]);
    service.text("domain remove www.example");
    assert_eq!(service.text("domain list"), "No custom domains.\n");
}

/// A3.
#[tokio::test]
async fn the_name_of_a_claims_bucket_leads_anonymous_clients_only_to_that_bucket() {
    const NAME: &str = "bucket-9b1c8a2e-0000-4000-8000-000000000000";
    let (service, owner) = start(&[]).await;
    let photo = path(NAME, "photo");
    for client in [&owner, &service.root] {
        assert_eq!(status(client, &S3Request::new("PUT", path(NAME, ""))).await, 200);
    }
    assert_eq!(status(&owner, &S3Request::new("PUT", path(NAME, "photo"))).await, 200);
    assert_eq!(status(&service.root, &S3Request::new("PUT", path(NAME, "other"))).await, 200);
    service.assert_fails(&format!("domain create {NAME} --bucket assets --tenant acme"), 1, &["can name only"]);
    service.assert_fails("domain create assets --bucket assets --tenant acme", 1, &["host name"]);
    service.text(&format!("domain create {NAME} --bucket {NAME} --tenant acme"));
    service.assert_fails(&format!("domain create {NAME} --bucket {NAME}"), 1, &["in use"]);
    assert_eq!(anonymous(&service, "s3.test", &photo).await, 403);

    service.text(&format!("bucket publish {NAME} --all --tenant acme"));
    service.text(&format!("bucket publish {NAME} --all"));
    assert_eq!(anonymous(&service, "s3.test", &photo).await, 200);
    assert_eq!(anonymous(&service, "s3.test", &path(NAME, "")).await, 403);
    assert_eq!(status(&service.root, &S3Request::new("GET", path(NAME, "other"))).await, 200, "a key stays in its tenant");
    service.text(&format!("bucket delete {NAME} --tenant acme"));
    for key in ["photo", "other"] {
        assert_eq!(anonymous(&service, "s3.test", &path(NAME, key)).await, 403, "{key}");
    }
}

/// A3.
#[tokio::test]
async fn make_private_overrides_policies_and_acls() {
    let (service, owner) = start(&[]).await;
    let target = path(&alias(&service, "assets"), "img/a");
    let policy = |condition: &str| {
        let common = r#""Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::assets"#;
        let statements = format!(r#"{{"Effect": "Allow", {common}/*"{condition}}}, {{"Effect": "Deny", {common}/index.html"}}"#);
        S3Request::new("PUT", "/assets").query("policy", "").body(format!(r#"{{"Statement": [{statements}]}}"#))
    };
    let ownership = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    let file = service.data.join("ownership.xml");
    std::fs::write(&file, ownership).unwrap();
    let acl = S3Request::new("PUT", "/assets/img/a").header("x-amz-acl", "public-read");
    for grant in [policy(""), policy(r#", "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}"#), acl] {
        service.text("public-access unblock --tenant acme --bucket assets");
        if grant.query.is_empty() {
            service.text(&format!("bucket set assets --ownership {} --tenant acme", file.display()));
        }
        assert!(status(&owner, &grant).await < 300, "{grant:?}");
        assert_eq!(anonymous(&service, "s3.test", &target).await, 200, "{grant:?}");
        service.text("bucket make-private assets --tenant acme");
        assert_eq!(anonymous(&service, "s3.test", &target).await, 403, "{grant:?}");
        assert_eq!(status(&owner, &S3Request::new("GET", "/assets/index.html")).await, 403, "the Deny stays");
    }
    service.text("public-access unblock --tenant acme --bucket assets");
    service.text("bucket set assets --ownership none --tenant acme");
    assert_eq!(anonymous(&service, "s3.test", &target).await, 403);
}

#[tokio::test]
async fn buckets_of_the_admin_api_get_the_default_ownership() {
    let service = Service::start_with(&["--default-object-ownership", "object-writer"], &[]);
    service.post("/v1/buckets", r#"{"name":"made"}"#);
    assert!(service.text("bucket show made --document ownership").contains("ObjectWriter"));
}

#[tokio::test]
async fn a_restore_under_another_name_cannot_void_a_deny() {
    let (service, owner) = start(&[]).await;
    let deny = |bucket: &str| {
        let statement =
            format!(r#""Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::{bucket}/img/*""#);
        S3Request::new("PUT", "/assets").query("policy", "").body(format!(r#"{{"Statement":{{{statement}}}}}"#))
    };
    assert_eq!(status(&owner, &deny("assets*")).await, 204);
    service.text("bucket delete assets --tenant acme");
    service.assert_fails("trash restore assets --as old", 1, &["old name"]);
    service.text("trash restore assets");
    assert_eq!(status(&owner, &deny("assets")).await, 204);
    service.text("bucket delete assets --tenant acme");
    service.text("trash restore assets --as old");
    assert_eq!(status(&owner, &S3Request::new("GET", path("old", "index.html"))).await, 200);
    assert_eq!(status(&owner, &S3Request::new("GET", path("old", "img/a"))).await, 403);
}

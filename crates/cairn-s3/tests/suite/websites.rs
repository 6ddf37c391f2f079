//! The website configuration and the website endpoint.

use cairn_store::api::{Author, SettingCondition, StoreSettings as _};
use cairn_testkit::s3_client::{S3Request, TestResponse};
use cairn_types::records::DomainRecord;

use crate::common::{Fixture, bucket, object, refused};
use crate::public_names::{CORS, get};

const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";

impl Fixture {
    /// A website with a few pages, of which those under `public` can be read.
    async fn with_site(configuration: &str, public: &str) -> Self {
        let fixture = Self::with_domains().await;
        for key in ["index.html", "docs/index.html", "docs/page.html", "/evil.example/index.html", "error.html"] {
            fixture.put(key, format!("this is {key}")).await;
        }
        fixture.configure_site(configuration).await;
        fixture.publish(&*fixture.bucket("bucket").await, public).await;
        fixture
    }

    async fn configure_site(&self, inside: &str) {
        let document = format!("<WebsiteConfiguration>{inside}</WebsiteConfiguration>");
        let response = self.send(&bucket("PUT").query("website", "").body(document)).await;
        assert_eq!(response.status, 200, "{}", response.text());
    }

    async fn browse(&self, request: &S3Request) -> TestResponse {
        self.visit("bucket.web.test", request).await
    }

    /// Checks the status of each path, and its `Location` or else a part of its body.
    async fn expect_pages(&self, cases: &[(&str, u16, &str)]) {
        for (target, status, expected) in cases {
            let response = self.browse(&get(*target)).await;
            assert_eq!(response.status, *status, "{target}: {}", response.text());
            match response.header("location") {
                Some(location) => assert_eq!(location, *expected, "{target}"),
                None => assert!(response.text().contains(expected), "{target}: {}", response.text()),
            }
        }
    }
}

#[tokio::test]
async fn the_configuration_is_stored_and_deleted() {
    let fixture = Fixture::with_site(INDEX, "").await;
    let read = bucket("GET").query("website", "");
    let invalid = bucket("PUT").query("website", "").body("<WebsiteConfiguration/>");
    assert_eq!(fixture.outcome(&invalid).await, refused(400, "InvalidArgument"));
    assert_eq!(fixture.send(&read).await.element("Suffix").as_deref(), Some("index.html"));
    assert_eq!(fixture.send(&bucket("DELETE").query("website", "")).await.status, 204);
    assert_eq!(fixture.outcome(&read).await, refused(404, "NoSuchWebsiteConfiguration"));
    fixture.expect_pages(&[("/", 404, "NoSuchWebsiteConfiguration")]).await;
}

#[tokio::test]
async fn serves_index_documents_directories_and_error_pages() {
    let fixture = Fixture::with_site(INDEX, "").await;
    fixture
        .expect_pages(&[
            ("/", 200, "this is index.html"),
            ("/docs/", 200, "this is docs/index.html"),
            ("/docs/page.html?acl&versionId=x&discount=100%", 200, "this is docs/page.html"),
            ("/docs?a=b", 302, "/docs/?a=b"),
            ("//evil.example", 302, "/%2Fevil.example/"),
            ("/none/", 404, "<li>Key: none/index.html</li>"),
            ("/%3Cscript%3E%26", 404, "<li>Key: &lt;script&gt;&amp;</li>"),
        ])
        .await;
    let missing = fixture.browse(&S3Request::new("HEAD", "/none")).await;
    assert_eq!((missing.status, missing.header("content-type")), (404, Some("text/html; charset=utf-8")));
    assert_eq!(fixture.browse(&S3Request::new("PUT", "/index.html")).await.status, 405);

    let alias = fixture.bucket("bucket").await.alias();
    let domain = DomainRecord { alias: alias.clone(), is_website: true };
    fixture.store.put_setting(Author::TEST, "www.example", &domain, SettingCondition::None).await.unwrap();
    for host in [format!("{alias}.web.test"), "www.example".to_owned()] {
        assert_eq!(fixture.visit(&host, &get("/")).await.text(), "this is index.html", "{host}");
    }
}

#[tokio::test]
async fn ranges_and_preconditions_apply_to_the_page_only() {
    let fixture = Fixture::with_site(&format!("{INDEX}<ErrorDocument><Key>error.html</Key></ErrorDocument>"), "").await;
    assert_eq!(fixture.send(&bucket("PUT").query("cors", "").body(CORS)).await.status, 200);
    let moved = object("PUT", "old.html").header("x-amz-website-redirect-location", "/docs/");
    assert_eq!(fixture.send(&moved).await.status, 200);
    for (name, value, status) in
        [("range", "bytes=0-3", 206), ("range", "bytes=99-", 416), ("if-none-match", "*", 304), ("if-match", "\"0\"", 412)]
    {
        let browse =
            async |target: &str| fixture.browse(&get(target).header(name, value).header("origin", "https://app.example")).await;
        let page = browse("/").await;
        let missing = browse("/none").await;
        let moved = browse("/old.html").await;
        assert_eq!(page.status, status, "{name}");
        assert_eq!(
            (missing.status, missing.text().as_str(), missing.header("etag")),
            (404, "this is error.html", None),
            "{name}"
        );
        assert_eq!((moved.status, moved.header("location")), (301, Some("/docs/")), "{name}");
        assert_eq!(browse("/docs").await.status, 302, "{name}");
        for response in [page, missing, moved] {
            assert_eq!(response.header("access-control-allow-origin"), Some("https://app.example"), "{name}");
        }
    }
}

/// A3: the page, the index document and the error document are each authorized as an anonymous read.
#[tokio::test]
async fn private_objects_stay_private() {
    let fixture = Fixture::with_site(&format!("{INDEX}<ErrorDocument><Key>error.html</Key></ErrorDocument>"), "docs/").await;
    fixture.put("private/index.html", "secret").await;
    let denied = "<li>Code: AccessDenied</li>";
    fixture
        .expect_pages(&[
            ("/docs", 302, "/docs/"),
            ("/docs/none", 404, "<li>Code: NoSuchKey</li>"),
            ("/", 403, denied),
            ("/none", 403, denied),
            ("/private", 403, denied),
        ])
        .await;
    let signed =
        cairn_testkit::s3_client::S3Client { host: "bucket.web.test".to_owned(), ..fixture.client_of(crate::common::ROOT) };
    assert_eq!(signed.send(&get("/index.html")).await.unwrap().status, 403);
}

#[tokio::test]
async fn routing_rules_and_redirects_of_all_requests() {
    let rule = |condition: &str, redirect: &str| {
        format!("<RoutingRule><Condition>{condition}</Condition><Redirect>{redirect}</Redirect></RoutingRule>")
    };
    let prefix = |prefix: &str| format!("<KeyPrefixEquals>{prefix}</KeyPrefixEquals>");
    let not_found = "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>";
    let rules = [
        rule(
            &format!("{}{not_found}", prefix("docs/")),
            "<HostName>old.example</HostName><HttpRedirectCode>307</HttpRedirectCode>",
        ),
        rule(not_found, "<ReplaceKeyPrefixWith>#!/</ReplaceKeyPrefixWith>"),
        rule(&prefix("manual/"), "<ReplaceKeyPrefixWith>docs/</ReplaceKeyPrefixWith>"),
        rule(&prefix("strip/"), "<ReplaceKeyPrefixWith/>"),
        rule(&prefix("gone"), "<Protocol>https</Protocol><ReplaceKeyWith>über 1.html</ReplaceKeyWith>"),
    ];
    let fixture = Fixture::with_site(&format!("{INDEX}<RoutingRules>{}</RoutingRules>", rules.concat()), "").await;
    fixture
        .expect_pages(&[
            ("/docs/page.html", 200, "this is docs/page.html"),
            ("/docs/none", 307, "http://old.example/docs/none"),
            ("/app/route", 301, "/#!/app/route"),
            ("/manual/a%0D%0Ab%3F?q=1", 301, "/docs/a%0D%0Ab%3F?q=1"),
            ("/strip//evil.example", 301, "/%2Fevil.example"),
            ("/strip/%5Cevil.example", 301, "/%5Cevil.example"),
            ("/gone/x", 301, "https://bucket.web.test/%C3%BCber%201.html"),
        ])
        .await;
    fixture
        .configure_site(
            "<RedirectAllRequestsTo><HostName>new.example</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>",
        )
        .await;
    fixture.expect_pages(&[("/", 301, "https://new.example/"), ("/a%20b?c=d", 301, "https://new.example/a%20b?c=d")]).await;
}

#[tokio::test]
async fn an_error_document_can_store_a_redirect() {
    let site = format!("{INDEX}<ErrorDocument><Key>error.html</Key></ErrorDocument>");
    // A private error document must not reveal its redirect.
    for (public, status, expected) in [("", 301, "https://search.test/"), ("docs/", 404, "NoSuchKey")] {
        let fixture = Fixture::with_site(&site, public).await;
        let moved = object("PUT", "error.html").header("x-amz-website-redirect-location", "https://search.test/");
        assert_eq!(fixture.send(&moved).await.status, 200);
        fixture.expect_pages(&[("/docs/none", status, expected), ("/docs/", 200, "this is docs/index.html")]).await;
    }
}

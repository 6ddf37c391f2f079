//! `cairn serve --buckets`, the shorthand for manifests (ADR 102).

use cairn_testkit::s3_client::S3Request;

use crate::common::{Outcome, assert_contains};
use crate::service::{Service, cairn, succeed};

async fn anonymous(service: &Service, method: &str, path: &str) -> u16 {
    service.root.send_raw(&service.root.anonymous(&S3Request::new(method, path)), false).await.unwrap().status
}

fn warnings(service: &Service) -> String {
    service.exchange("GET /v1/warnings HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").1
}

#[tokio::test]
async fn the_variable_creates_buckets_and_no_key() {
    let service = Service::start_with::<&str>(&[], &[("CAIRN_BUCKETS", " uploads; logs:none, media : Public,")]);
    for (path, status) in [("/uploads/a", 403), ("/logs/a", 403), ("/media/a", 200)] {
        succeed(&service.root, S3Request::new("PUT", path)).await;
        assert_eq!(anonymous(&service, "GET", path).await, status, "{path}");
    }
    assert_eq!((anonymous(&service, "GET", "/media").await, anonymous(&service, "PUT", "/media/b").await), (403, 403));
    assert!(!service.text("key list").contains("Manifest") && !service.data.join("credentials").exists());
    let service = service.stop_and_restart_with(&["--buckets", "uploads,logs:none,media:public"]);
    assert!(!service.log().contains("the entry") && !warnings(&service).contains("entry"), "{}", service.log());
}

// K6: a start creates no deleted bucket again. K7: it withdraws public access, and grants none.
#[tokio::test]
async fn a_start_only_narrows_an_existing_bucket_and_names_the_command_that_widens_it() {
    let service = Service::start_with(&["--buckets", "uploads,media:public,removed:public,trashed,purged"], &[]);
    for bucket in ["uploads", "media", "removed", "trashed"] {
        succeed(&service.root, S3Request::new("PUT", format!("/{bucket}/a"))).await;
    }
    service.text("bucket delete trashed");
    succeed(&service.root, S3Request::new("DELETE", "/purged")).await;

    let service = service.stop_and_restart_with(&["--buckets", "uploads:public,media,trashed,purged"]);
    for path in ["/uploads/a", "/media/a", "/removed/a"] {
        assert_eq!(anonymous(&service, "GET", path).await, 403, "{path}");
    }
    succeed(&service.root, S3Request::new("GET", "/removed/a")).await;
    let expected = [
        "The entry uploads of --buckets was not applied in full",
        "bucket publish uploads --all",
        "or remove it from --buckets",
        "bucket create purged",
    ];
    assert_contains(&warnings(&service), &expected);
    let buckets = service.text("bucket list");
    assert!(!buckets.contains("trashed") && !buckets.contains("purged"), "{buckets}");

    service.text("bucket publish uploads --all");
    let service = service.stop_and_restart_with(&["--buckets", "uploads:public,media"]);
    assert!(!warnings(&service).contains("entry"), "{}", warnings(&service));
    let service = service.stop_and_restart_with(&["--buckets", "uploads,media"]);
    assert_eq!(anonymous(&service, "GET", "/uploads/a").await, 403);
}

#[test]
fn the_list_adds_to_a_manifest_and_an_error_creates_no_store() {
    let root = tempfile::tempdir().unwrap();
    let manifest = root.path().join("bucket.yaml");
    let config = root.path().join("cairn.toml");
    let text = "apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata: {name: uploads}\n";
    std::fs::write(&manifest, text).unwrap();
    for (list, cause) in [
        ("Media", "for CAIRN_BUCKETS: \"Media\": a bucket name"),
        ("media,media:public", "CAIRN_BUCKETS: media is listed twice"),
        ("uploads:public", "CAIRN_BUCKETS: a manifest declares uploads too"),
    ] {
        let mut serve = cairn(root.path());
        serve.args(["serve", "--listen", "127.0.0.1:0", "--data", "data", "--manifest", "bucket.yaml"]);
        let refused = Outcome::of(serve.env("CAIRN_BUCKETS", list).current_dir(root.path()));
        assert!(refused.code == 2 && refused.error.contains(cause) && !root.path().join("data").exists(), "{refused:?}");
    }
    std::fs::write(&config, "manifest = \"bucket.yaml\"\nbuckets = [\"uploads\", \"media:public\"]\n").unwrap();
    let service = Service::start_with(&["--config", config.to_str().unwrap()], &[("CAIRN_BUCKETS", " ")]);
    assert_contains(&service.text("bucket list"), &["uploads", "media"]);
    assert!(service.data.join("credentials/default/uploads-credentials").exists());
}

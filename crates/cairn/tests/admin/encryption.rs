//! Encryption with the real binary: what the zones hold, the loss of a zone, key rotation under `kill -9`, and the warnings.

use cairn_admin_api::{self as api, endpoints};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_testkit::s3_client::{S3Request, path};
use rand::{Rng, SeedableRng};
use serde_json::Value;

use crate::common::{ZONES, part_list};
use crate::doctor::{doctor, levels};
use crate::service::{Service, WAIT, status, succeed};

pub const SECRET: &str = "plaintext of an encrypted object";
/// Empty, inline, at the inline limit, one frame, and several frames.
const LENGTHS: [usize; 6] = [0, 64, 16_368, 16_384, 65_520, 300_000];
/// The bytes of the customer's key, and their Base64.
pub const CUSTOMER_KEY: [&str; 2] = ["the key of a customer, 32 bytes.", "dGhlIGtleSBvZiBhIGN1c3RvbWVyLCAzMiBieXRlcy4="];

type Headers = &'static [(&'static str, &'static str)];

const KMS: Headers = &[("x-amz-server-side-encryption", "aws:kms"), ("x-amz-server-side-encryption-aws-kms-key-id", "app")];
const CUSTOMER: Headers = &[
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    ("x-amz-server-side-encryption-customer-key", CUSTOMER_KEY[1]),
    ("x-amz-server-side-encryption-customer-key-md5", "vvVWpcK0+rXOoPoinmOj3w=="),
];
/// Each mode's name, and the headers for writing and for reading. SSE-S3 comes from the store's setting.
const MODES: [(&str, Headers, Headers); 3] = [("s3", &[], &[]), ("kms", KMS, &[]), ("customer", CUSTOMER, CUSTOMER)];

/// Bytes that do not compress, with the marker in every KiB.
pub fn marked(length: usize, marker: &str) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand_chacha::ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut bytes);
    for block in bytes.chunks_mut(1024).filter(|block| block.len() >= marker.len()) {
        block[..marker.len()].copy_from_slice(marker.as_bytes());
    }
    bytes
}

fn request(method: &str, key: &str, headers: Headers) -> S3Request {
    headers.iter().fold(S3Request::new(method, path("bucket", key)), |request, (name, value)| request.header(name, *value))
}

/// A new store that encrypts everything, with objects of every size class and a multipart object in every mode.
pub async fn filled() -> Service {
    let service = Service::start_with(&["--encrypt-new-store", "true"], &[]);
    service.text("kms create app");
    succeed(&service.root, request("PUT", "", &[])).await;
    for (mode, writing, reading) in MODES {
        for length in LENGTHS {
            succeed(&service.root, request("PUT", &format!("{mode}/{length}"), writing).body(marked(length, SECRET))).await;
        }
        let key = format!("{mode}/parts");
        let upload =
            succeed(&service.root, request("POST", &key, writing).query("uploads", "")).await.element("UploadId").unwrap();
        let part = request("PUT", &key, reading).query("uploadId", &upload).query("partNumber", "2").body(marked(99_000, SECRET));
        let part = succeed(&service.root, part).await;
        let list = part_list([(2, part.header("etag").unwrap())]);
        succeed(&service.root, request("POST", &key, &[]).query("uploadId", upload).body(list)).await;
    }
    service
}

pub async fn assert_intact(service: &Service) {
    for (mode, _, reading) in MODES {
        let objects = LENGTHS.map(|length| (length.to_string(), length)).into_iter().chain([("parts".to_owned(), 99_000)]);
        for (name, length) in objects {
            let response = succeed(&service.root, request("GET", &format!("{mode}/{name}"), reading)).await;
            assert!(response.body == marked(length, SECRET), "{mode}/{name}");
        }
    }
}

pub fn contains(directory: &Path, text: &str) -> bool {
    let mut grep = Command::new("grep");
    !grep.env("LC_ALL", "C").args(["-r", "-l", "-a", "-F", "-D", "skip", text]).arg(directory).output().unwrap().stdout.is_empty()
}

fn share_count(data: &Path, zone: &str) -> usize {
    let names = std::fs::read_dir(data.join(zone)).into_iter().flatten().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().strip_prefix("key-share-").is_some_and(|rest| rest.parse::<u64>().is_ok())).count()
}

// C1, C5
#[tokio::test]
async fn no_zone_holds_plaintext_and_objects_survive_the_loss_of_each_zone() {
    let mut service = filled().await;
    service.text("master-key rotate");
    for zone in &ZONES[..2] {
        service = service.stop_and_restart(|data| std::fs::remove_dir_all(data.join(zone)).unwrap()).unwrap();
        assert_intact(&service).await;
        WAIT.until("the zone is rebuilt, with shares of both master keys", async || {
            let status = service.json("zone status");
            let is_voting = status["zones"].as_array().unwrap().iter().all(|zone| zone["phase"] == "voting");
            is_voting && ZONES.iter().all(|zone| share_count(&service.data, zone) == 2)
        })
        .await;
        // The zone votes before repair has copied its chunks.
        WAIT.until("every copy is intact", async || service.run("data-audit start --settle 1s").code == 0).await;
    }
    assert_eq!(service.json("master-key status")["masterKeys"].as_array().unwrap().len(), 2);

    // Unencrypted objects show that the search works, for the catalog and for chunks.
    service.text("encryption disable");
    let controls = [(100, "an inline control object"), (100_000, "a large control object")];
    for (length, marker) in controls {
        succeed(&service.root, request("PUT", &length.to_string(), &[]).body(marked(length, marker))).await;
    }
    let restarted = service.stop_and_restart(|data| {
        assert!(controls.iter().all(|(_, marker)| contains(data, marker)));
        // The parent directory also has the log.
        for secret in [SECRET, CUSTOMER_KEY[0], CUSTOMER_KEY[1]] {
            assert!(!contains(data.parent().unwrap(), secret), "{secret}");
        }
    });
    restarted.unwrap();
}

// K1, B16: an administrator erases the next disk as soon as the store is healthy.
#[tokio::test]
async fn a_zone_without_its_share_is_not_healthy() {
    let service = filled().await;
    // A directory in the place of its temporary file makes the write of a share fail.
    let obstacles: Vec<_> = (2..200).map(|number| service.data.join(ZONES[0]).join(format!("key-share-{number}.new"))).collect();
    obstacles.iter().try_for_each(std::fs::create_dir).unwrap();
    service.text("zone wait --timeout 60s");
    std::fs::remove_file(service.data.join(ZONES[0]).join("key-share-1")).unwrap();

    let waited = service.run("zone wait --timeout 1s");
    assert_eq!(waited.code, 1, "{waited:?}");
    assert!(service.text("zone status").contains(&format!("{}: it lacks its share of a master key.", ZONES[0])));
    assert_ne!(service.run(&format!("zone can-stop {}", ZONES[1])).code, 0);
    service.text(&format!("zone can-stop {}", ZONES[0]));

    obstacles.iter().try_for_each(std::fs::remove_dir).unwrap();
    service.text("zone wait --timeout 60s");
    let service = service.stop_and_restart(|data| std::fs::remove_dir_all(data.join(ZONES[1])).unwrap()).unwrap();
    assert_intact(&service).await;
}

// C4, C5
#[tokio::test]
async fn a_rotation_survives_kill_9() {
    let mut service = filled().await;
    for number in 0..20 {
        service.text(&format!("kms create key-{number}"));
    }
    // Each kill follows the first share of the new key, after a delay that lets the rotation get further.
    for delay_ms in [0, 2, 8, 25] {
        let shares = || std::fs::read_dir(service.data.join(ZONES[0])).unwrap().map(|entry| entry.unwrap().file_name());
        let before: Vec<_> = shares().collect();
        let mut rotating = service.command("master-key rotate").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        while shares().all(|name| before.contains(&name)) && rotating.try_wait().unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        service = service.kill_and_restart();
        rotating.wait().unwrap();
        assert_intact(&service).await;
        WAIT.until("a rotation succeeds", async || service.run("master-key rotate").code == 0).await;
    }
    let status = service.json("master-key status");
    let (current, others) = status["masterKeys"].as_array().unwrap().split_first().unwrap();
    let destroy = |key: &Value| service.run(&format!("master-key delete {} --apply", key["id"].as_str().unwrap()));
    assert!(destroy(current).error.contains("still in use"));
    assert!(others.len() >= 4 && others.iter().all(|key| destroy(key).code == 0), "{status}");
    let service = service.kill_and_restart();
    assert_eq!(service.json("master-key status")["masterKeys"], Value::from(vec![current.clone()]));
    assert_intact(&service).await;
}

// C5
#[tokio::test]
async fn a_store_refuses_to_start_with_only_a_retired_master_key() {
    let service = filled().await;
    service.text("master-key rotate");
    let last_share = service.data.join(ZONES[2]).join("key-share-2");
    let refused = service.stop_and_restart(|data| {
        for zone in &ZONES[..2] {
            std::fs::remove_file(data.join(zone).join("key-share-2")).unwrap();
        }
    });
    let Err((printed, _stopped)) = refused else { panic!("it started") };
    assert!(last_share.exists(), "the last share of the current key was removed");
    assert!(printed.contains("the store needs master key") && printed.contains("Nothing was changed"), "{printed}");
}

// C6
#[tokio::test]
async fn a_read_needs_its_key_even_when_the_data_is_cached_or_public() {
    let service = filled().await;
    assert_intact(&service).await;
    let etag = succeed(&service.root, request("HEAD", "customer/300000", CUSTOMER)).await.header("etag").unwrap().to_owned();
    assert_eq!(status(&service.root, &request("GET", "customer/300000", &[]).header("if-none-match", etag)).await, 400);
    for proxied in ["x-forwarded-for", "forwarded", "x-forwarded-proto"] {
        let response = service.root.send(&request("GET", "customer/64", CUSTOMER).header(proxied, "https")).await.unwrap();
        assert!(response.text().contains("must be made over a secure connection"), "{proxied}");
    }

    let policy =
        r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}}"#;
    succeed(&service.root, request("PUT", "", &[]).query("policy", "").body(policy)).await;
    for (key, expected) in [("s3/64", 200), ("kms/64", 400), ("customer/64", 400)] {
        let response = service.root.send_raw(&service.root.anonymous(&request("GET", key, &[])), false).await.unwrap();
        assert_eq!(response.status, expected, "{key}");
    }

    service.text("kms disable app");
    let copy = request("PUT", "copy", KMS).header("x-amz-copy-source", "bucket/kms/64");
    for refused in [request("GET", "kms/0", &[]), request("GET", "kms/300000", &[]), request("PUT", "new", KMS), copy] {
        assert_eq!(service.root.send(&refused).await.unwrap().code(), "KMS.DisabledException", "{refused:?}");
    }
    assert_eq!(status(&service.root, &request("HEAD", "kms/64", &[])).await, 200);
    service.text("kms enable app");
    assert_eq!(service.json("kms rotate app")["versions"], 2);
    assert_intact(&service).await;

    service.text("tenant create other");
    let other = service.key("--whole-tenant --tenant other");
    succeed(&other, request("PUT", "", &[])).await;
    assert_eq!(other.send(&request("PUT", "new", KMS)).await.unwrap().code(), "KMS.NotFoundException");
    assert_eq!(service.json("kms list --tenant other")["items"], Value::Array(Vec::new()));
}

#[tokio::test]
async fn a_post_upload_is_encrypted_by_its_fields_and_refused_with_headers() {
    let service = Service::start();
    let name = "x-amz-server-side-encryption";
    succeed(&service.root, request("PUT", "", &[])).await;
    let mut fields = service.root.form_fields(&format!(r#"{{"bucket": "bucket"}}, {{"key": "a"}}, {{"{name}": "AES256"}}"#), 60);
    fields.extend([("key", "a"), (name, "AES256"), ("file", "data")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    let part =
        |(name, value): &(String, String)| format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
    let body = fields.iter().map(part).collect::<String>() + "--b--\r\n";
    let post = request("POST", "", &[]).header("content-type", "multipart/form-data; boundary=b").body(body);
    for (post, expected) in [(post.clone().header(name, "AES256"), 400), (post, 204)] {
        let response = service.root.send_raw(&service.root.anonymous(&post), false).await.unwrap();
        assert_eq!(response.status, expected, "{}", response.text());
    }
    let found = succeed(&service.root, request("GET", "a", &[])).await;
    assert_eq!((found.header(name), found.text().as_str()), (Some("AES256"), "data"));
}

#[tokio::test]
async fn the_admin_api_sets_and_deletes_the_default_of_a_bucket() {
    let service = Service::start();
    succeed(&service.root, request("PUT", "", &[])).await;
    let client = cairn_admin_client::Client::of_data(&service.data);
    let name = || "bucket".to_owned();
    let kind = || "encryption".to_owned();
    let tenant = api::InTenant::default;
    let document = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                    </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    let body = api::SetBucketConfig { document: document.to_owned() };
    let set = client.call(endpoints::SetBucketConfig(name(), kind(), tenant(), body)).await.unwrap();
    assert_eq!(client.call(endpoints::GetBucketConfig(name(), kind(), tenant())).await.unwrap(), set);
    let header = "x-amz-server-side-encryption";
    assert_eq!(succeed(&service.root, request("PUT", "a", &[])).await.header(header), Some("AES256"));
    client.call(endpoints::DeleteBucketConfig(name(), kind(), tenant())).await.unwrap();
    assert_eq!(succeed(&service.root, request("PUT", "a", &[])).await.header(header), None);
}

#[tokio::test]
async fn the_doctor_warns_until_the_current_master_key_is_backed_up() {
    let service = Service::start_with(&["--allow-sse-c-without-tls", "true"], &[]);
    let level = || levels(&doctor(&service.data, &[]).1, "masterKey")[0].to_owned();
    succeed(&service.root, request("PUT", "", &[])).await;
    assert_eq!(succeed(&service.root, request("PUT", "plain", &[])).await.header("x-amz-server-side-encryption"), None);
    succeed(&service.root, request("PUT", "proxied", CUSTOMER).header("x-forwarded-for", "192.0.2.1")).await;
    assert_eq!(level(), "good");
    for (command, expected) in
        [("encryption enable", "warning"), ("master-key confirm-backup", "good"), ("master-key rotate", "warning")]
    {
        assert_eq!(service.text(command).contains("WARNING: losing the master key"), expected == "warning", "{command}");
        assert_eq!(level(), expected, "{command}");
    }
    succeed(&service.root, request("GET", "plain", &[])).await;
}

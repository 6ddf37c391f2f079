//! Sequences of dependent requests through the S3 layer, the store and the catalog state machine. They reach what no single
//! request can, such as completing an upload, paging through versions or locking.
//!
//! An input is text, as in `conversations.txt`. Each request starts with a line `> MODE METHOD path?query`; see
//! [`Conversation::bytes_of`] for the modes. `$U`, `$V`, `$E`, `$T` and `$O` are the last upload ID, version ID, ETag,
//! continuation token and owner received. Their lowercase forms are the previous values. `$R` is a carriage return, and a body of
//! `$B` is larger than one frame.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_catalog::InMemoryCatalog;
use cairn_s3::observe::AccessLogFormat;
use cairn_store::StoreConfig;
use cairn_store::administration::Credentials;
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::s3_client::{BodyMode, Checksum, S3Request, TestResponse};
use cairn_testkit::sim_environment::{SimClock, SimRandom, simulate};
use cairn_testkit::test_store::{ROOT, SECRET, TestStore};
use cairn_types::frame::FRAME_DATA_LENGTH;

use super::{Fixture, parse_request, with_checksum};

/// The maximum number of requests per input.
const REQUESTS_MAX: usize = 12;
/// The initial buckets. The second has Object Lock and versioning.
const BUCKETS: [&str; 2] = ["/bucket", "/locked"];
/// An object retained in compliance mode.
const RETAINED: &str = "/locked/retained";

/// No request causes a server error. A rejected request changes no listing. Every listed version reads back as listed, the
/// retained object survives, and the catalog's invariants hold.
pub(super) fn run(input: &[u8]) {
    if let Ok(text) = std::str::from_utf8(input) {
        simulate(converse(text));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    examples().map(|(_, text)| text.as_bytes().to_vec()).collect()
}

/// Each seed's expected statuses and text.
fn examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("conversations.txt").split("\n= ").skip(1).filter_map(|example| example.trim_end().split_once('\n'))
}

async fn converse(text: &str) -> Vec<TestResponse> {
    let mut conversation = Conversation::new().await;
    let retained = conversation.populate().await;
    let mut listings = conversation.listings().await;
    let mut responses = Vec::new();
    for step in text.trim_start_matches("> ").split("\n> ").take(REQUESTS_MAX) {
        let step = conversation.values.iter().fold(step.to_owned(), |step, (name, value)| step.replace(name, value));
        let Some((mode, rest)) = step.split_once(' ') else { continue };
        let Some(request) = parse_request(rest.as_bytes()) else { continue };
        let (writes, is_head) = match request.method.as_str() {
            "PUT" | "POST" | "DELETE" => (true, false),
            "GET" | "OPTIONS" => (false, false),
            "HEAD" => (false, true),
            _ => continue,
        };
        let response = conversation.fixture.exchange_one(&conversation.bytes_of(mode, request), is_head).await;
        assert!(mode != "anonymous" || response.status >= 400 || rest.starts_with("OPTIONS"), "served without a key: {step}");
        if writes {
            let before = std::mem::replace(&mut listings, conversation.listings().await);
            assert!(response.status < 400 || before == listings, "{step}\nwas rejected, but changed {before:?} to {listings:?}");
        }
        conversation.remember(&response);
        responses.push(response);
    }
    for (bucket, listing) in BUCKETS.iter().zip(listings) {
        conversation.read_versions(bucket, &listing).await;
    }
    assert_eq!(conversation.fixture.send(retained).await.text(), "retained");
    let rows = conversation.catalog.machine().snapshot().expect("cannot read the catalog");
    assert_eq!(violations(rows.as_ref()), [""; 0]);
    conversation.fixture.check(&responses);
    responses
}

struct Conversation {
    fixture: Fixture,
    catalog: Arc<InMemoryCatalog>,
    /// The values of `$U` and the other variables.
    values: BTreeMap<String, String>,
}

impl Conversation {
    async fn new() -> Self {
        let clock = Arc::new(SimClock::new());
        let random = Arc::new(SimRandom::new(1));
        let TestStore { store, catalog } = TestStore::empty(clock.clone(), random, StoreConfig::default()).await;
        let root = Credentials::existing(ROOT, SECRET).expect("invalid credentials");
        store
            .ensure_root(&"default".parse().expect("invalid tenant name"), "root", &root)
            .await
            .expect("cannot add the root key");
        Self {
            fixture: Fixture::over(store, clock, AccessLogFormat::Logfmt),
            catalog,
            values: [("$R".into(), "\r".into())].into(),
        }
    }

    /// Creates the buckets and the retained object. Returns the request that reads that object.
    async fn populate(&mut self) -> S3Request {
        let [plain, locked] = BUCKETS.map(|bucket| S3Request::new("PUT", bucket));
        let object = S3Request::new("PUT", RETAINED)
            .header("x-amz-object-lock-mode", "COMPLIANCE")
            .header("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z")
            .body("retained");
        for request in [plain, locked.header("x-amz-bucket-object-lock-enabled", "true"), with_checksum(object, Checksum::Crc32)]
        {
            let response = self.fixture.send(request).await;
            assert_eq!(response.status, 200, "{}", response.text());
            self.remember(&response);
        }
        S3Request::new("GET", RETAINED).query("versionId", &self.values["$V"])
    }

    fn remember(&mut self, response: &TestResponse) {
        let header = |name| response.header(name).map(str::to_owned);
        for (name, value) in [
            ("$U", response.element("UploadId")),
            ("$V", header("x-amz-version-id")),
            ("$E", header("etag").or_else(|| etag_in(response))),
            ("$T", response.element("NextContinuationToken")),
            ("$O", response.element("ID")),
        ] {
            // An object body or an error message may contain any of these elements.
            let value = value.filter(|value| value.len() <= 256 && !value.contains('$'));
            if let Some(before) = value.and_then(|value| self.values.insert(name.to_owned(), value)) {
                self.values.insert(name.to_lowercase(), before);
            }
        }
    }

    fn bytes_of(&self, mode: &str, mut request: S3Request) -> Vec<u8> {
        if request.body == b"$B" {
            request.body = b"0123456".repeat(FRAME_DATA_LENGTH / 6);
        }
        let client = &self.fixture.client;
        match mode {
            "anonymous" => client.anonymous(&request),
            "form" => client.anonymous(&self.form_of(request)),
            "presigned" => client.presigned_request(&request, 60),
            "chunked" => client.signed(&request.mode(BodyMode::ChunkedSignedTrailer(8192, Checksum::Crc32c))),
            "trailer" => client.signed(&request.mode(BodyMode::ChunkedUnsignedTrailer(8192, Checksum::Crc64Nvme))),
            "crc32" => client.signed(&with_checksum(request, Checksum::Crc32)),
            "sha256" => client.signed(&with_checksum(request, Checksum::Sha256)),
            _ => client.signed(&request),
        }
    }

    /// Builds a POST form: headers become fields that its policy allows, and the body becomes its file. An `if` header adds a
    /// policy condition.
    fn form_of(&self, request: S3Request) -> S3Request {
        let (extra, fields): (Vec<_>, Vec<_>) = request.headers.into_iter().partition(|(name, _)| name == "if");
        let names = fields.iter().map(|(name, _)| name.as_str()).chain(["bucket"]);
        let allowed = names.map(|name| format!(r#"["starts-with", "${name}", ""]"#));
        let conditions: Vec<String> = allowed.chain(extra.into_iter().map(|(_, condition)| condition)).collect();
        let part = |name: &str, value: &[u8]| {
            [b"--x\r\nContent-Disposition: form-data; name=", name.as_bytes(), b"\r\n\r\n", value, b"\r\n"].concat()
        };
        let fields = self.fixture.client.form_fields(&conditions.join(", "), 60).into_iter().chain(fields);
        let head: Vec<u8> = fields.flat_map(|(name, value)| part(&name, value.as_bytes())).collect();
        let body = [head, part("file; filename=name", &request.body), b"--x--\r\n".to_vec()].concat();
        S3Request::new(&request.method, request.path).header("content-type", "multipart/form-data; boundary=x").body(body)
    }

    /// Lists the versions in each bucket.
    async fn listings(&self) -> Vec<Vec<String>> {
        let mut listings = Vec::new();
        for bucket in BUCKETS {
            let response =
                self.fixture.send(S3Request::new("GET", bucket).query("versions", "").query("encoding-type", "url")).await;
            assert!(response.status == 200 || response.code() == "NoSuchBucket", "{}", response.text());
            listings.push(response.elements("Version"));
        }
        listings
    }

    async fn read_versions(&self, bucket: &str, listing: &[String]) {
        for version in listing {
            let listed = TestResponse { body: version.clone().into_bytes(), ..TestResponse::default() };
            let [key, id, size] = ["Key", "VersionId", "Size"].map(|name| listed.element(name).unwrap_or_default());
            let request = S3Request::new("GET", format!("{bucket}/{}", key.replace('+', "%20"))).query("versionId", id);
            let read = self.fixture.send(request.header("x-amz-checksum-mode", "ENABLED")).await;
            assert_eq!((read.status, read.body.len().to_string()), (200, size), "{version}");
            assert_eq!(read.header("etag"), etag_in(&listed).as_deref(), "{version}");
            for checksum in [Checksum::Crc32, Checksum::Crc32c, Checksum::Crc64Nvme, Checksum::Sha256] {
                // A value with a hyphen is a composite checksum.
                if let Some(reported) = read.header(checksum.header()).filter(|reported| !reported.contains('-')) {
                    assert_eq!(reported, checksum.value(&read.body), "an SDK would reject {version}");
                }
            }
        }
    }
}

fn etag_in(response: &TestResponse) -> Option<String> {
    response.element("ETag").map(|etag| etag.replace("&quot;", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A seed that is rejected early would silently leave its later requests untested.
    #[test]
    fn seeds_get_their_expected_statuses() {
        let mismatches = examples().filter_map(|(expected, text)| {
            let responses = simulate(converse(text));
            let statuses: Vec<String> = responses.iter().map(|response| response.status.to_string()).collect();
            let messages: Vec<String> = responses.iter().filter_map(|response| response.element("Message")).collect();
            (statuses.join(" ") != expected).then(|| format!("{}, not {expected}: {messages:?}", statuses.join(" ")))
        });
        assert_eq!(mismatches.collect::<Vec<_>>(), [""; 0]);
    }
}

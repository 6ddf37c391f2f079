//! Requests that build on each other, through the front, the real store and the catalog's state machine: what no single request reaches,
//! such as the completion of an upload, a page of versions, or a lock.
//!
//! An input is text, as in `conversations.txt`. Each request begins with a line `> WAY METHOD path?query`; [`Conversation::bytes_of`] has the
//! ways. `$U`, `$V`, `$E`, `$T` and `$O` stand for the last upload id, version id, entity tag, continuation token and owner that were
//! answered, the same in lower case for the one before, `$R` for a carriage return, and a body that is `$B` for more bytes than a
//! frame holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_catalog::prelude::*;
use cairn_catalog::{InMemoryCatalog, Limits, RetireIncarnation};
use cairn_s3::observe::Form;
use cairn_s3::serve_connection;
use cairn_store::administration::Credentials;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::s3_client::{Answer, BodyMode, Checksum, S3Request, read_answer};
use cairn_testkit::sim_environment::{SimClock, SimRandom, simulate};
use cairn_types::frame::FRAME_DATA_LENGTH;
use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::sync::watch;

use super::{HANGS_AFTER, KEY, SECRET, World, request_in, summed};

/// The most requests of one input.
const REQUESTS_MAX: usize = 12;
/// The buckets that are there at first; the second has Object Lock, and versions with it.
const BUCKETS: [&str; 2] = ["/bucket", "/locked"];
/// An object that is retained in compliance mode.
const RETAINED: &str = "/locked/retained";

/// Nothing is answered with an error of the service; what is refused changes no listing; every version that is listed in the end is read as
/// it is listed; what is retained stays; and the catalog's rows agree with each other.
pub(super) fn run(input: &[u8]) {
    if let Ok(text) = std::str::from_utf8(input) {
        simulate(converse(text));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    examples().map(|(_, text)| text.as_bytes().to_vec()).collect()
}

/// The statuses that each seed is answered with, and its text.
fn examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("conversations.txt").split("\n= ").skip(1).filter_map(|example| example.trim_end().split_once('\n'))
}

async fn converse(text: &str) -> Vec<Answer> {
    let mut conversation = Conversation::new().await;
    let retained = conversation.furnish().await;
    let (mut listings, mut answers) = (conversation.listings().await, Vec::new());
    for step in text.trim_start_matches("> ").split("\n> ").take(REQUESTS_MAX) {
        let step = conversation.values.iter().fold(step.to_owned(), |step, (name, value)| step.replace(name, value));
        let Some((way, rest)) = step.split_once(' ') else { continue };
        let Some(request) = request_in(rest.as_bytes()) else { continue };
        let (writes, is_head) = match request.method.as_str() {
            "PUT" | "POST" | "DELETE" => (true, false),
            "GET" | "OPTIONS" => (false, false),
            "HEAD" => (false, true),
            _ => continue,
        };
        let answer = conversation.exchange(&conversation.bytes_of(way, request), is_head).await;
        assert!(way != "anonymous" || answer.status >= 400 || rest.starts_with("OPTIONS"), "served without a key: {step}");
        if writes {
            let before = std::mem::replace(&mut listings, conversation.listings().await);
            assert!(answer.status < 400 || before == listings, "{step}\nwas refused, and made {listings:?} of {before:?}");
        }
        conversation.remember(&answer);
        answers.push(answer);
    }
    for (bucket, listing) in BUCKETS.iter().zip(listings) {
        conversation.read_versions(bucket, &listing).await;
    }
    assert_eq!(conversation.ask(retained).await.text(), "retained");
    let rows = conversation.catalog.machine().snapshot().expect("the catalog can be read");
    assert_eq!(violations(rows.as_ref()), [""; 0]);
    conversation.world.check(&answers);
    answers
}

struct Conversation {
    world: World,
    catalog: Arc<InMemoryCatalog>,
    /// What `$U` and the like stand for.
    values: BTreeMap<String, String>,
}

impl Conversation {
    async fn new() -> Self {
        let (clock, random) = (Arc::new(SimClock::new()), Arc::new(SimRandom::new(1)));
        let catalog = Arc::new(InMemoryCatalog::in_memory(Limits::default(), clock.clone()));
        let incarnation = Incarnation(1);
        for zone in ZoneIndex::ALL {
            let first = RetireIncarnation { zone, incarnation, spares_last_copies: false };
            catalog.retire_incarnation(first).await.expect("a zone can begin");
        }
        let store = Store::start(StoreParts {
            catalog: catalog.clone(),
            zones: ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(incarnation)) as Arc<dyn Zone>),
            keys: KeyRing::new(MasterKey::generate(&*random)),
            random,
            config: StoreConfig::default(),
        });
        let root = Credentials::existing(KEY, SECRET).expect("the key is one");
        store.ensure_root(&"default".parse().expect("the name is one"), "root", &root).await.expect("a store takes a key");
        Self { world: World::over(store, clock, Form::Logfmt), catalog, values: [("$R".into(), "\r".into())].into() }
    }

    /// Makes the buckets and what is retained; the request that reads that.
    async fn furnish(&mut self) -> S3Request {
        let [plain, locked] = BUCKETS.map(|bucket| S3Request::new("PUT", bucket));
        let object = S3Request::new("PUT", RETAINED)
            .header("x-amz-object-lock-mode", "COMPLIANCE")
            .header("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z")
            .body("retained");
        for request in [plain, locked.header("x-amz-bucket-object-lock-enabled", "true"), summed(object, Checksum::Crc32)] {
            let answer = self.ask(request).await;
            assert_eq!(answer.status, 200, "{}", answer.text());
            self.remember(&answer);
        }
        S3Request::new("GET", RETAINED).query("versionId", &self.values["$V"])
    }

    fn remember(&mut self, answer: &Answer) {
        let header = |name| answer.header(name).map(str::to_owned);
        for (name, value) in [
            ("$U", answer.element("UploadId")),
            ("$V", header("x-amz-version-id")),
            ("$E", header("etag").or_else(|| etag_in(answer))),
            ("$T", answer.element("NextContinuationToken")),
            ("$O", answer.element("ID")),
        ] {
            // An object's body, or an error that quotes, may look like any of them.
            let value = value.filter(|value| value.len() <= 256 && !value.contains('$'));
            if let Some(before) = value.and_then(|value| self.values.insert(name.to_owned(), value)) {
                self.values.insert(name.to_lowercase(), before);
            }
        }
    }

    fn bytes_of(&self, way: &str, mut request: S3Request) -> Vec<u8> {
        if request.body == b"$B" {
            request.body = b"0123456".repeat(FRAME_DATA_LENGTH / 6);
        }
        let client = &self.world.client;
        match way {
            "anonymous" => client.anonymous(&request),
            "form" => client.anonymous(&self.form_of(request)),
            "presigned" => client.presigned_request(&request, 60),
            "chunked" => client.signed(&request.mode(BodyMode::ChunkedSignedTrailer(8192, Checksum::Crc32c))),
            "trailer" => client.signed(&request.mode(BodyMode::ChunkedUnsignedTrailer(8192, Checksum::Crc64Nvme))),
            "crc32" => client.signed(&summed(request, Checksum::Crc32)),
            "sha256" => client.signed(&summed(request, Checksum::Sha256)),
            _ => client.signed(&request),
        }
    }

    /// Headers as the fields of a form whose policy allows them, and the body as its file. A header `if` is a further condition.
    fn form_of(&self, request: S3Request) -> S3Request {
        let (further, fields): (Vec<_>, Vec<_>) = request.headers.into_iter().partition(|(name, _)| name == "if");
        let names = fields.iter().map(|(name, _)| name.as_str()).chain(["bucket"]);
        let allowed = names.map(|name| format!(r#"["starts-with", "${name}", ""]"#));
        let conditions: Vec<String> = allowed.chain(further.into_iter().map(|(_, condition)| condition)).collect();
        let part = |name: &str, value: &[u8]| {
            [b"--x\r\nContent-Disposition: form-data; name=", name.as_bytes(), b"\r\n\r\n", value, b"\r\n"].concat()
        };
        let fields = self.world.client.form_fields(&conditions.join(", "), 60).into_iter().chain(fields);
        let head: Vec<u8> = fields.flat_map(|(name, value)| part(&name, value.as_bytes())).collect();
        let body = [head, part("file; filename=name", &request.body), b"--x--\r\n".to_vec()].concat();
        S3Request::new(&request.method, request.path).header("content-type", "multipart/form-data; boundary=x").body(body)
    }

    async fn ask(&self, request: S3Request) -> Answer {
        self.exchange(&self.world.client.signed(&request), false).await
    }

    /// One request on a connection of its own. Unlike [`World::exchange`] it lets no time pass, in which the store's workers would run.
    async fn exchange(&self, bytes: &[u8], is_head: bool) -> Answer {
        let (mut near, far) = tokio::io::duplex(bytes.len().max(1 << 20));
        near.write_all(bytes).await.expect("there is room for it");
        let (_stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_connection(far, None, self.world.service.clone(), stopped));
        let answer = tokio::time::timeout(HANGS_AFTER, read_answer(&mut BufReader::new(near), is_head)).await;
        let answer = answer.expect("the connection does not hang").expect("the answer is one");
        serving.await.expect("the service does not panic");
        assert!(answer.status < 500 || answer.status == 501, "nothing is away or busy, and yet: {}", answer.text());
        answer
    }

    /// The versions in each bucket, as they are listed.
    async fn listings(&self) -> Vec<Vec<String>> {
        let mut listings = Vec::new();
        for bucket in BUCKETS {
            let answer = self.ask(S3Request::new("GET", bucket).query("versions", "").query("encoding-type", "url")).await;
            assert!(answer.status == 200 || answer.code() == "NoSuchBucket", "{}", answer.text());
            listings.push(answer.elements("Version"));
        }
        listings
    }

    async fn read_versions(&self, bucket: &str, listing: &[String]) {
        for version in listing {
            let listed = Answer { body: version.clone().into_bytes(), ..Answer::default() };
            let [key, id, size] = ["Key", "VersionId", "Size"].map(|name| listed.element(name).unwrap_or_default());
            let request = S3Request::new("GET", format!("{bucket}/{}", key.replace('+', "%20"))).query("versionId", id);
            let read = self.ask(request.header("x-amz-checksum-mode", "ENABLED")).await;
            assert_eq!((read.status, read.body.len().to_string()), (200, size), "{version}");
            assert_eq!(read.header("etag"), etag_in(&listed).as_deref(), "{version}");
            for checksum in [Checksum::Crc32, Checksum::Crc32c, Checksum::Crc64Nvme, Checksum::Sha256] {
                // One with a hyphen is of the parts' checksums.
                if let Some(told) = read.header(checksum.header()).filter(|told| !told.contains('-')) {
                    assert_eq!(told, checksum.value(&read.body), "an SDK would refuse {version}");
                }
            }
        }
    }
}

fn etag_in(answer: &Answer) -> Option<String> {
    answer.element("ETag").map(|etag| etag.replace("&quot;", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A seed that is refused at its first request would leave all behind it untried, and nobody would know.
    #[test]
    fn seeds_come_as_far_as_they_are_meant_to() {
        let astray = examples().filter_map(|(expected, text)| {
            let answers = simulate(converse(text));
            let statuses: Vec<String> = answers.iter().map(|answer| answer.status.to_string()).collect();
            let messages: Vec<String> = answers.iter().filter_map(|answer| answer.element("Message")).collect();
            (statuses.join(" ") != expected).then(|| format!("{}, not {expected}: {messages:?}", statuses.join(" ")))
        });
        assert_eq!(astray.collect::<Vec<_>>(), [""; 0]);
    }
}

//! A client that sends sequential requests on its own keys and checks each response against an exact model.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_testkit::s3_client::{Checksum, S3Client, S3Request, TestResponse, encode, path};
use rand::RngExt;

use super::model::{INLINE_BYTES_MAX, Keys, Version, current, pieces, stored_bytes};
use super::world::{RequestKind, World};
use crate::common::part_list;
use crate::connection::Connection;
use crate::s3::{
    BUCKETS, Object, PART_BYTES_MIN, Piece, md5_of, parse_objects, parse_versions, random_mode, request_on, unquote,
};
use crate::seed::{self, Random};

/// A request that takes longer counts as hung.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// The most versions that a key keeps.
const VERSIONS_MAX: usize = 4;
/// The most multipart uploads that a client leaves open.
const UPLOADS_MAX: usize = 2;

/// The error describes a response that violates the model.
type Outcome<T = ()> = Result<T, String>;

pub struct Client {
    number: u64,
    world: Arc<World>,
    connection: Connection,
    random: Random,
    /// The number of its keys in each bucket.
    keys_max: u64,
    /// The expected contents of its keys.
    pub buckets: [Keys; 2],
    /// Uploads that were left open: bucket, key, id, and their parts.
    uploads: Vec<(usize, String, String, Vec<Piece>)>,
    next: u64,
}

impl Client {
    pub fn new(number: u64, world: Arc<World>, client: S3Client, keys_max: u64) -> Self {
        let random = seed::random(world.seed, number);
        let connection = Connection::new(client);
        Self { number, world, connection, random, keys_max, buckets: Default::default(), uploads: Vec::new(), next: 0 }
    }

    /// Sends one request per interval until the test ends, then aborts its open uploads.
    pub async fn run(mut self, interval: Duration) -> Self {
        let mut next = tokio::time::Instant::now() + interval.mul_f64(self.random.random_range(0.0..1.0));
        while !self.world.is_over() {
            tokio::time::sleep_until(next).await;
            // A late client does not try to catch up.
            next = (next + interval).max(tokio::time::Instant::now());
            let outcome = self.step().await;
            if let Err(what) = outcome {
                self.world.wrong(format!("client {}: {what}", self.number));
            }
            let live =
                self.buckets.iter().flat_map(pieces).chain(self.uploads.iter().flat_map(|upload| upload.3.iter().copied()));
            let live = stored_bytes(live);
            self.world.live_bytes.lock().insert(self.number, live);
        }
        while let Some((bucket, key, id, _)) = self.uploads.pop() {
            if let Err(what) = self.abort(bucket, &key, &id).await {
                self.world.wrong(format!("client {}: {what}", self.number));
            }
        }
        self
    }

    async fn step(&mut self) -> Outcome {
        let bucket = self.random.random_range(0..BUCKETS.len());
        let key = self.key();
        match self.random.random_range(0..1000) {
            0..330 => self.put(bucket, key).await,
            330..420 => self.delete(bucket, &key).await,
            420..440 => self.delete_many(bucket).await,
            440..500 => self.delete_version(&key).await,
            500..680 => self.get(bucket, &key, false).await,
            680..810 => self.get(bucket, &key, true).await,
            810..890 => self.list(bucket).await,
            890..910 => self.list_versions().await,
            910..980 => self.copy(bucket, key).await,
            980..990 => self.upload(bucket, key).await,
            _ => self.half(bucket, &key).await,
        }
    }

    fn key(&mut self) -> String {
        let number = self.random.random_range(0..self.keys_max);
        // Some keys are nested and need URL encoding.
        match number % 5 {
            0 => format!("c{}/deep/{}/{number:04} + %", self.number, number % 7),
            _ => format!("c{}/{number:04}", self.number),
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.number << 40 | self.next
    }

    fn length(&mut self) -> usize {
        match self.random.random_range(0..1000) {
            0..20 => 0,
            20..570 => self.random.random_range(1..=INLINE_BYTES_MAX),
            570..900 => self.random.random_range(INLINE_BYTES_MAX + 1..200_000),
            900..990 => self.random.random_range(200_000..1_300_000),
            _ => self.random.random_range(8_300_000..12_000_000),
        }
    }

    async fn send(&mut self, request: &S3Request, kind: Option<RequestKind>) -> Outcome<TestResponse> {
        let begun = tokio::time::Instant::now();
        let what = || format!("{} {} {:?} {:?}", request.method, request.path, request.query, request.headers);
        match tokio::time::timeout(REQUEST_MAX, self.connection.send(request)).await {
            Ok(Ok(response)) => {
                if let Some(kind) = kind {
                    self.world.took(kind, begun.elapsed());
                }
                Ok(response)
            }
            Ok(Err(error)) => Err(format!("{}: {error}", what())),
            Err(_) => Err(format!("{}: no response within {REQUEST_MAX:?}", what())),
        }
    }

    /// Sends a request that must return `status`.
    async fn expect(&mut self, request: &S3Request, kind: Option<RequestKind>, status: u16) -> Outcome<TestResponse> {
        let response = self.send(request, kind).await?;
        if response.status == status {
            return Ok(response);
        }
        let S3Request { method, path, query, headers, .. } = request;
        Err(format!("{method} {path} {query:?} {headers:?}: {} and not {status}: {:.600}", response.status, response.text()))
    }

    /// Updates the model after a write or a delete.
    fn wrote(&mut self, bucket: usize, key: &str, response: &TestResponse, object: Option<Object>) -> Outcome {
        let id = response.header("x-amz-version-id").map(str::to_owned);
        if id.is_some() != (bucket == 1) {
            return Err(format!("{key}: the version id is {id:?}"));
        }
        let versions = self.buckets[bucket].entry(key.to_owned()).or_default();
        if bucket == 0 {
            versions.clear();
        }
        if object.is_some() || bucket == 1 {
            versions.insert(0, Version { id, object });
        } else {
            self.buckets[0].remove(key);
        }
        Ok(())
    }

    async fn put(&mut self, bucket: usize, key: String) -> Outcome {
        let number = self.number();
        let length = self.length();
        let body = seed::body(self.world.seed, number, length);
        let object = Object::single((number, length), &body);
        let present = current(&self.buckets[bucket], &key).map(|object| format!("\"{}\"", object.etag));
        let (condition, status) = match (self.random.random_range(0..10), present) {
            (0..2, None) => (Some(("if-none-match", "*".to_owned())), 200),
            (0..2, Some(_)) => (Some(("if-none-match", "*".to_owned())), 412),
            (2, Some(etag)) => (Some(("if-match", etag)), 200),
            (3, Some(_)) => (Some(("if-match", format!("\"{}\"", "0".repeat(32)))), 412),
            (3, None) => (Some(("if-match", format!("\"{}\"", "0".repeat(32)))), 404),
            _ => (None, 200),
        };
        let mut request = request_on("PUT", bucket, &key).mode(random_mode(&mut self.random)).body(body);
        if let Some((name, value)) = condition {
            request = request.header(name, value);
        }
        let kind = match length {
            _ if status != 200 || length > 262_144 => None,
            ..=INLINE_BYTES_MAX => Some(RequestKind::PutInline),
            _ => Some(RequestKind::PutChunk),
        };
        let response = self.expect(&request, kind, status).await?;
        self.world.written_bytes.fetch_add(length as u64, Ordering::Relaxed);
        if status != 200 {
            self.world.count("writes refused by their condition");
            return Ok(());
        }
        self.world.count("writes");
        let etag = response.header("etag").map(unquote);
        if etag.as_deref() != Some(&object.etag) {
            return Err(format!("{key}: written as {etag:?} and not {}", object.etag));
        }
        self.wrote(bucket, &key, &response, Some(object))?;
        self.trim(bucket, &key).await
    }

    /// Sends a truncated body, which must have no effect.
    async fn half(&mut self, bucket: usize, key: &str) -> Outcome {
        let number = self.number();
        let length = self.random.random_range(1000..600_000);
        let request = request_on("PUT", bucket, key).body(seed::body(self.world.seed, number, length));
        let count = self.random.random_range(1..length);
        self.world.count("bodies cut off");
        self.connection.send_half(&request, count).await.map_err(|error| format!("{key}: {error}"))
    }

    async fn delete(&mut self, bucket: usize, key: &str) -> Outcome {
        let request = request_on("DELETE", bucket, key);
        let response = self.expect(&request, None, 204).await?;
        self.world.count("deletes");
        self.wrote(bucket, key, &response, None)?;
        self.trim(bucket, key).await
    }

    /// Deletes keys and versions with one DeleteObjects request.
    async fn multi_delete(&mut self, bucket: usize, targets: &[(String, Option<String>)]) -> Outcome<TestResponse> {
        let mut document = "<Delete>".to_owned();
        for (key, id) in targets {
            let _ = write!(document, "<Object><Key>{key}</Key>");
            if let Some(id) = id {
                let _ = write!(document, "<VersionId>{id}</VersionId>");
            }
            document.push_str("</Object>");
        }
        document.push_str("</Delete>");
        let checksum = Checksum::Crc32;
        let request = request_on("POST", bucket, "")
            .query("delete", "")
            .header(checksum.header(), checksum.value(document.as_bytes()))
            .body(document);
        let response = self.expect(&request, None, 200).await?;
        let deleted = response.text().matches("<Deleted>").count();
        if deleted != targets.len() {
            return Err(format!("{deleted} of {} deleted: {:.600}", targets.len(), response.text()));
        }
        Ok(response)
    }

    /// Deletes several keys of the unversioned bucket, or all versions of several keys of the versioned one.
    async fn delete_many(&mut self, bucket: usize) -> Outcome {
        let mut targets = Vec::new();
        for _ in 0..self.random.random_range(2..12) {
            let key = self.key();
            if targets.iter().any(|(own, _)| *own == key) {
                continue;
            }
            match self.buckets[bucket].get(&key) {
                Some(versions) if bucket == 1 => {
                    targets.extend(versions.iter().map(|version| (key.clone(), version.id.clone())));
                }
                _ if bucket == 0 => targets.push((key, None)),
                _ => {}
            }
        }
        if targets.is_empty() {
            return Ok(());
        }
        self.multi_delete(bucket, &targets).await?;
        self.world.count("deletes of several at once");
        for (key, _) in targets {
            self.buckets[bucket].remove(&key);
        }
        Ok(())
    }

    async fn delete_version(&mut self, key: &str) -> Outcome {
        let Some(versions) = self.buckets[1].get(key).filter(|versions| !versions.is_empty()) else { return Ok(()) };
        let index = self.random.random_range(0..versions.len());
        let id = versions[index].id.clone().unwrap_or_default();
        let request = request_on("DELETE", 1, key).query("versionId", &id);
        self.expect(&request, None, 204).await?;
        self.world.count("deletes of versions");
        let versions = self.buckets[1].entry(key.to_owned()).or_default();
        versions.remove(index);
        if versions.is_empty() {
            self.buckets[1].remove(key);
        }
        Ok(())
    }

    /// Deletes the oldest versions to keep the store's size bounded.
    async fn trim(&mut self, bucket: usize, key: &str) -> Outcome {
        let Some(versions) = self.buckets[bucket].get(key).filter(|versions| versions.len() > VERSIONS_MAX) else {
            return Ok(());
        };
        let targets: Vec<_> = versions[VERSIONS_MAX - 1..].iter().map(|version| (key.to_owned(), version.id.clone())).collect();
        self.multi_delete(bucket, &targets).await?;
        self.world.count("deletes of several at once");
        self.buckets[bucket].entry(key.to_owned()).or_default().truncate(VERSIONS_MAX - 1);
        Ok(())
    }

    async fn get(&mut self, bucket: usize, key: &str, is_ranged: bool) -> Outcome {
        let versions = self.buckets[bucket].get(key).map_or_default(Vec::as_slice);
        let of_version = bucket == 1 && !versions.is_empty() && self.random.random_ratio(1, 3);
        let index = if of_version { self.random.random_range(0..versions.len()) } else { 0 };
        let mut request = request_on("GET", bucket, key);
        if of_version {
            request = request.query("versionId", versions[index].id.clone().unwrap_or_default());
        }
        let Some(object) = versions.get(index).and_then(|version| version.object.clone()) else {
            // AWS, "Working with delete markers": a GET of a delete marker's version id returns 405.
            self.expect(&request, None, if of_version { 405 } else { 404 }).await?;
            self.world.count("reads of what is not there");
            return Ok(());
        };
        let length = object.length();
        let range = (is_ranged && length > 0).then(|| {
            let from = self.random.random_range(0..length);
            (from, (from + self.random.random_range(1..300_000)).min(length))
        });
        if let Some((from, to)) = range {
            request = request.header("range", format!("bytes={from}-{}", to - 1));
        }
        let (from, to) = range.unwrap_or((0, length));
        let kind = (to - from <= 64 << 10).then_some(RequestKind::Get);
        let response = self.expect(&request, kind, if range.is_some() { 206 } else { 200 }).await?;
        object.verify(self.world.seed, &response, range).map_err(|what| format!("{key} {range:?}: {what}"))?;
        self.world.count(if range.is_some() { "ranges read" } else { "reads" });
        Ok(())
    }

    async fn copy(&mut self, bucket: usize, key: String) -> Outcome {
        let from = self.random.random_range(0..BUCKETS.len());
        let source = self.key();
        let Some(object) = current(&self.buckets[from], &source).cloned() else { return Ok(()) };
        if (from, &source) == (bucket, &key) {
            return Ok(());
        }
        let request = request_on("PUT", bucket, &key)
            .header("x-amz-copy-source", format!("/{}/{}", BUCKETS[from], encode(&source, true)))
            .header("x-amz-copy-source-if-match", format!("\"{}\"", object.etag));
        let response = self.expect(&request, None, 200).await?;
        let etag = response.element("ETag").map_or_default(|etag| unquote(&etag));
        // A copy of a multipart object may get a different ETag.
        if etag != object.etag && !object.is_multipart() {
            return Err(format!("{source}: copied as {etag} and not {}", object.etag));
        }
        self.world.count("copies");
        self.wrote(bucket, &key, &response, Some(Object { etag, ..object }))?;
        self.trim(bucket, &key).await
    }

    /// Checks a paginated listing of a prefix, including ETags and sizes.
    pub async fn list(&mut self, bucket: usize) -> Outcome {
        let prefix = match self.random.random_range(0..3) {
            0 => format!("c{}/", self.number),
            1 => format!("c{}/deep/", self.number),
            _ => format!("c{}/0{}", self.number, self.random.random_range(0..3)),
        };
        let page = self.random.random_range(20..300).to_string();
        let mut listed = Vec::new();
        let mut token = None;
        loop {
            let mut request =
                request_on("GET", bucket, "").query("list-type", "2").query("prefix", &prefix).query("max-keys", &page);
            if let Some(token) = &token {
                request = request.query("continuation-token", token);
            }
            let response = self.expect(&request, Some(RequestKind::List), 200).await?;
            listed.extend(parse_objects(&response));
            token = response.element("NextContinuationToken");
            if token.is_none() {
                break;
            }
        }
        self.world.count("lists");
        let held = self.buckets[bucket].iter().filter(|(key, _)| key.starts_with(&prefix));
        let expected: Vec<_> = held
            .filter_map(|(key, versions)| {
                let object = versions.first()?.object.as_ref()?;
                Some((key.clone(), (object.etag.clone(), object.length().to_string())))
            })
            .collect();
        if listed != expected {
            return Err(format!("the list of {prefix} in {} is {listed:?} and not {expected:?}", BUCKETS[bucket]));
        }
        Ok(())
    }

    /// Checks a listing of all of this client's versions.
    pub async fn list_versions(&mut self) -> Outcome {
        let prefix = format!("c{}/", self.number);
        let page = self.random.random_range(50..300).to_string();
        let mut listed = Vec::new();
        let mut marker = None;
        loop {
            let mut request = request_on("GET", 1, "").query("versions", "").query("prefix", &prefix).query("max-keys", &page);
            if let Some((key, id)) = &marker {
                request = request.query("key-marker", key).query("version-id-marker", id);
            }
            let response = self.expect(&request, None, 200).await?;
            let versions = parse_versions(&response)?.into_iter();
            listed.extend(versions.map(|(key, version)| (key, Some(version.id), version.object.map(|(etag, _)| etag))));
            if response.element("IsTruncated").as_deref() != Some("true") {
                break;
            }
            marker = response.element("NextKeyMarker").zip(response.element("NextVersionIdMarker"));
        }
        self.world.count("lists of versions");
        let expected: Vec<_> = self.buckets[1]
            .iter()
            .flat_map(|(key, versions)| versions.iter().map(move |version| (key, version)))
            .map(|(key, version)| (key.clone(), version.id.clone(), version.object.as_ref().map(|object| object.etag.clone())))
            .collect();
        // The model has the listing's order: keys by bytes, and each key's versions newest first.
        if listed != expected {
            return Err(format!("the list of versions of {prefix} is {listed:?} and not {expected:?}"));
        }
        Ok(())
    }

    /// Uploads parts, some of them twice, and then completes the upload, aborts it or leaves it open.
    async fn upload(&mut self, bucket: usize, key: String) -> Outcome {
        if self.uploads.len() >= UPLOADS_MAX {
            let (bucket, key, id, _) = self.uploads.remove(0);
            self.abort(bucket, &key, &id).await?;
        }
        let create = request_on("POST", bucket, &key).query("uploads", "");
        let response = self.expect(&create, None, 200).await?;
        let id = response.element("UploadId").ok_or("an upload without an id")?;
        let mut parts: Vec<(Piece, String)> = Vec::new();
        let count = self.random.random_range(1..=3_u32);
        for number in 1..=count {
            let short = self.random.random_range(100..400_000);
            let length = if number < count { PART_BYTES_MIN + short } else { short };
            for _ in 0..=u32::from(self.random.random_ratio(1, 6)) {
                let piece = (self.number(), length);
                let body = seed::body(self.world.seed, piece.0, piece.1);
                let etag = md5_of(&body);
                let put = request_on("PUT", bucket, &key)
                    .query("partNumber", number.to_string())
                    .query("uploadId", &id)
                    .mode(random_mode(&mut self.random))
                    .body(body);
                let response = self.expect(&put, None, 200).await?;
                if response.header("etag").map(unquote).as_deref() != Some(&etag) {
                    return Err(format!("{key}: a part was written as {:?} and not {etag}", response.header("etag")));
                }
                self.world.written_bytes.fetch_add(length as u64, Ordering::Relaxed);
                self.world.count("parts");
                parts.truncate(number as usize - 1);
                parts.push((piece, etag));
            }
        }
        match self.random.random_range(0..10) {
            0..7 => self.complete(bucket, key, &id, &parts).await,
            7..9 => self.abort(bucket, &key, &id).await,
            _ => {
                let pieces = parts.into_iter().map(|(piece, _)| piece).collect();
                self.uploads.push((bucket, key, id, pieces));
                Ok(())
            }
        }
    }

    async fn complete(&mut self, bucket: usize, key: String, id: &str, parts: &[(Piece, String)]) -> Outcome {
        // Sometimes omit the last part, which the store must then discard.
        let listed = if parts.len() > 1 && self.random.random_ratio(1, 4) { &parts[..parts.len() - 1] } else { parts };
        let document = part_list((1..).zip(listed.iter().map(|(_, etag)| format!("\"{etag}\""))));
        let complete = request_on("POST", bucket, &key).query("uploadId", id).body(document);
        let response = self.expect(&complete, None, 200).await?;
        let object = Object::multipart(listed);
        let etag = response.element("ETag").map(|etag| unquote(&etag));
        if etag.as_deref() != Some(&object.etag) {
            return Err(format!("{key}: completed as {etag:?} and not {}: {:.600}", object.etag, response.text()));
        }
        self.world.count("uploads completed");
        self.wrote(bucket, &key, &response, Some(object))?;
        self.trim(bucket, &key).await
    }

    async fn abort(&mut self, bucket: usize, key: &str, id: &str) -> Outcome {
        let request = request_on("DELETE", bucket, key).query("uploadId", id);
        self.expect(&request, None, 204).await?;
        self.world.count("uploads aborted");
        Ok(())
    }

    /// Verifies every version and listing. Returns the numbers of objects and bytes read.
    pub async fn read_everything(&mut self, client: S3Client) -> Outcome<(u64, u64)> {
        self.connection = Connection::new(client);
        let mut objects = 0;
        let mut bytes = 0;
        for (bucket, name) in BUCKETS.into_iter().enumerate() {
            for (key, versions) in self.buckets[bucket].clone() {
                for Version { id, object } in versions {
                    let Some(object) = object else { continue };
                    let mut request = S3Request::new("GET", path(name, &key));
                    if let Some(id) = &id {
                        request = request.query("versionId", id);
                    }
                    let response = self.expect(&request, None, 200).await?;
                    object.verify(self.world.seed, &response, None).map_err(|what| format!("{key} {id:?}: {what}"))?;
                    objects += 1;
                    bytes += object.length() as u64;
                }
            }
            for _ in 0..6 {
                self.list(bucket).await?;
            }
        }
        self.list_versions().await?;
        let uploads = request_on("GET", 0, "").query("uploads", "").query("prefix", format!("c{}/", self.number));
        let left = self.expect(&uploads, None, 200).await?.elements("UploadId");
        if left.is_empty() { Ok((objects, bytes)) } else { Err(format!("uploads that were ended are there: {left:?}")) }
    }
}

//! A client that sends random requests one at a time and records every response.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, encode};
use rand::RngExt;

use super::model::{Action, Condition, Moment, Operation, ValueId};
use super::values::{NAME, Values};
use super::world::{KEYS, Target, Upload, UploadState, World, key};
use crate::common::part_list;
use crate::connection::Connection;
use crate::s3::{BUCKETS, PART_BYTES_MIN, Piece, parse_objects, random_mode, request_on, unquote};
use crate::seed::{self, Random};

/// A request that takes longer counts as hung.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// The most multipart uploads that are open at once.
const UPLOADS_MAX: usize = 12;
/// Sizes that need more than one chunk.
const LARGE_BYTES: std::ops::Range<usize> = 8_400_000..9_500_000;

pub struct Client {
    world: Arc<World>,
    connection: Connection,
    random: Random,
}

/// A sent request: its start, and its response if that has a definite outcome.
struct Exchange {
    begun: Moment,
    response: Option<(Moment, TestResponse)>,
}

impl Client {
    pub fn new(world: Arc<World>, client: S3Client, random: Random) -> Self {
        Self { world, connection: Connection::new(client), random }
    }

    /// Sends requests until the round ends.
    pub async fn run(mut self) {
        while !self.world.is_over() {
            let target = (self.random.random_range(0..BUCKETS.len()), key(self.random.random_range(0..KEYS)));
            match self.random.random_range(0..100) {
                0..30 => self.put(target).await,
                30..38 => self.delete(target).await,
                38..60 => self.get(target).await,
                60..68 => self.copy(target).await,
                68..74 => self.list(target.0).await,
                74..90 => self.upload(target).await,
                90..93 => self.half(target).await,
                _ => self.delete_version(target).await,
            }
        }
    }

    async fn send(&mut self, request: &S3Request) -> Exchange {
        let begun = self.world.now();
        let response = match tokio::time::timeout(REQUEST_MAX, self.connection.send(request)).await {
            Ok(Ok(response)) if response.status >= 500 => {
                self.world.count(&format!("status {} {}", response.status, response.code()));
                None
            }
            Ok(Ok(response)) => Some((self.world.now(), response)),
            Ok(Err(_)) if self.world.is_over() => None,
            Ok(Err(error)) => {
                self.world.count("connections lost");
                // This is most likely the moment of the kill. The count shows if it happens more often.
                tokio::time::sleep(Duration::from_millis(5)).await;
                if seed::is_verbose() {
                    println!("a connection failed: {error}");
                }
                None
            }
            Err(_) => {
                self.world.wrong(format!(
                    "no response within {REQUEST_MAX:?}: {} {} {:?}",
                    request.method, request.path, request.query
                ));
                None
            }
        };
        Exchange { begun, response }
    }

    fn unexpected(&self, request: &S3Request, response: &TestResponse) {
        let status = response.status;
        let text = response.text();
        self.world.wrong(format!(
            "unexpected: {} {} {:?} {:?}: {status} {text:.600}",
            request.method, request.path, request.query, request.headers
        ));
    }

    fn length(&mut self) -> usize {
        match self.random.random_range(0..1000) {
            0..20 => 0,
            20..700 => self.random.random_range(16..4000),
            700..994 => self.random.random_range(4000..300_000),
            _ => self.random.random_range(LARGE_BYTES),
        }
    }

    /// Picks a write condition and its header.
    fn condition(&mut self, target: &Target) -> (Condition, Option<(&'static str, String)>) {
        match self.random.random_range(0..10) {
            0..2 => (Condition::IfNone, Some(("if-none-match", "*".to_owned()))),
            2..5 => match self.known(target) {
                Some((id, etag)) => (Condition::IfIs(id), Some(("if-match", format!("\"{etag}\"")))),
                None => (Condition::IfNone, Some(("if-none-match", "*".to_owned()))),
            },
            _ => (Condition::Always, None),
        }
    }

    fn known(&self, target: &Target) -> Option<(ValueId, String)> {
        let id = self.world.known.lock().get(target)?.0;
        Some((id, self.world.values.get(id)?.etag.clone()))
    }

    /// Records the outcome of a write.
    fn wrote(&self, target: &Target, request: &S3Request, exchange: &Exchange, condition: Condition, value: ValueId) {
        let operation = |action, version| Operation { begun: exchange.begun, ended: None, action, version };
        let Some((ended, response)) = &exchange.response else {
            self.world.record(target, operation(Action::Put(condition, value), None));
            return;
        };
        let conditional = condition != Condition::Always;
        let version = response.header("x-amz-version-id").map(str::to_owned);
        let action = match (response.status, response.code().as_str()) {
            (200, _) => {
                let expected = self.world.values.get(value).map(|value| value.etag.clone());
                let etag = response.element("ETag").or_else(|| response.header("etag").map(str::to_owned));
                let etag = etag.map(|etag| unquote(&etag));
                if etag != expected || version.is_some() != (target.0 == 1) {
                    self.unexpected(request, response);
                }
                let mut known = self.world.known.lock();
                let entry = known.entry(target.clone()).or_default();
                entry.0 = value;
                entry.1.extend(version.clone());
                Action::Put(condition, value)
            }
            (412, "PreconditionFailed") if conditional => Action::PutRefused(condition),
            (404, "NoSuchKey") if matches!(condition, Condition::IfIs(_)) => Action::PutMissed,
            (409, "ConditionalRequestConflict") if conditional => return,
            _ => return self.unexpected(request, response),
        };
        self.world.record(target, Operation { ended: Some(*ended), ..operation(action, version) });
    }

    async fn put(&mut self, target: Target) {
        let length = self.length();
        let (value, body) = self.world.values.make(length);
        let (condition, header) = self.condition(&target);
        let mut request =
            request_on("PUT", target.0, &target.1).header(NAME, value.to_string()).mode(random_mode(&mut self.random)).body(body);
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let exchange = self.send(&request).await;
        self.world.count("writes");
        self.wrote(&target, &request, &exchange, condition, value);
    }

    /// Sends a truncated body, which must have no effect.
    async fn half(&mut self, target: Target) {
        let (value, body) = self.world.values.make(100_000);
        let request = request_on("PUT", target.0, &target.1).header(NAME, value.to_string()).body(body);
        let count = self.random.random_range(1..100_000);
        self.world.count("bodies cut off");
        let _ = self.connection.send_half(&request, count).await;
    }

    async fn delete(&mut self, target: Target) {
        let request = request_on("DELETE", target.0, &target.1);
        let Exchange { begun, response } = self.send(&request).await;
        let mut ended = None;
        let mut version = None;
        if let Some((moment, response)) = response {
            if response.status != 204 {
                return self.unexpected(&request, &response);
            }
            ended = Some(moment);
            version = response.header("x-amz-version-id").map(str::to_owned);
            if let Some(version) = &version {
                self.world.known.lock().entry(target.clone()).or_default().1.push(version.clone());
            }
        }
        self.world.count("deletes");
        self.world.record(&target, Operation { begun, ended, action: Action::Delete, version });
    }

    async fn delete_version(&mut self, target: Target) {
        let version = {
            let mut known = self.world.known.lock();
            let Some((_, versions)) = known.get_mut(&target).filter(|(_, versions)| !versions.is_empty()) else { return };
            let index = self.random.random_range(0..versions.len());
            versions.swap_remove(index)
        };
        let request = request_on("DELETE", target.0, &target.1).query("versionId", &version);
        let Exchange { begun, response } = self.send(&request).await;
        if let Some((_, response)) = response.as_ref().filter(|(_, response)| response.status != 204) {
            return self.unexpected(&request, response);
        }
        self.world.count("deletes of versions");
        let ended = response.map(|(ended, _)| ended);
        self.world.record(&target, Operation { begun, ended, action: Action::DeleteVersion(version), version: None });
    }

    async fn get(&mut self, target: Target) {
        let mut request = request_on("GET", target.0, &target.1);
        let from = self.random.random_range(0..5000);
        let to = from + self.random.random_range(1..100_000);
        let is_ranged = self.random.random();
        if is_ranged {
            request = request.header("range", format!("bytes={from}-{}", to - 1));
        }
        let Exchange { begun, response: Some((ended, response)) } = self.send(&request).await else { return };
        let range = match response.status {
            200 => None,
            206 if is_ranged => Some((from, to)),
            416 if is_ranged => return,
            404 => {
                self.world.record(&target, Operation { begun, ended: Some(ended), action: Action::Saw(None), version: None });
                return;
            }
            _ => return self.unexpected(&request, &response),
        };
        self.world.count("reads");
        match self.world.values.verify(&response, range) {
            Ok(id) => {
                self.world.known.lock().entry(target.clone()).or_default().0 = id;
                self.world.record(&target, Operation { begun, ended: Some(ended), action: Action::Saw(Some(id)), version: None });
            }
            Err(what) => self.world.wrong(format!("GET {target:?} {range:?}: {what}")),
        }
    }

    async fn copy(&mut self, target: Target) {
        let source = (self.random.random_range(0..BUCKETS.len()), key(self.random.random_range(0..KEYS)));
        let Some((id, etag)) = self.known(&source) else { return };
        let Some(value) = self.world.values.get(id) else { return };
        if source == target || value.pieces.len() != 1 || etag.contains('-') {
            return;
        }
        let copied = self.world.values.copy(id, &value);
        let request = request_on("PUT", target.0, &target.1)
            .header("x-amz-copy-source", format!("/{}/{}", BUCKETS[source.0], encode(&source.1, true)))
            .header("x-amz-copy-source-if-match", format!("\"{etag}\""))
            .header("x-amz-metadata-directive", "REPLACE")
            .header(NAME, copied.to_string());
        let exchange = self.send(&request).await;
        let action = match exchange.response.as_ref().map(|(_, response)| response.status) {
            // The source matched its condition at the time of the copy.
            Some(200) => Some(Action::Listed(Some(super::model::class(id)))),
            Some(412) => Some(Action::SawOther(id)),
            Some(404) => Some(Action::Saw(None)),
            _ => None,
        };
        self.world.count("copies");
        if let (Some(action), Some((ended, _))) = (action, &exchange.response) {
            self.world.record(&source, Operation { begun: exchange.begun, ended: Some(*ended), action, version: None });
        }
        if !matches!(exchange.response.as_ref().map(|(_, response)| response.status), Some(412 | 404)) {
            self.wrote(&target, &request, &exchange, Condition::Always, copied);
        }
    }

    /// Lists a prefix page by page. Each entry must have been true at some moment during the listing.
    async fn list(&mut self, bucket: usize) {
        let prefix = ["a/", "b/", "key-1", "key-2", "\u{1F5FB} "][self.random.random_range(0..5)];
        let page = self.random.random_range(1..9).to_string();
        let mut listed: Vec<(String, String)> = Vec::new();
        let mut begun = None;
        let mut token = None;
        let ended = loop {
            let mut request =
                request_on("GET", bucket, "").query("list-type", "2").query("prefix", prefix).query("max-keys", &page);
            if let Some(token) = &token {
                request = request.query("continuation-token", token);
            }
            let exchange = self.send(&request).await;
            begun = begun.or(Some(exchange.begun));
            let Some((ended, response)) = exchange.response else { return };
            if response.status != 200 {
                return self.unexpected(&request, &response);
            }
            listed.extend(parse_objects(&response).map(|(key, (etag, _))| (key, etag)));
            token = response.element("NextContinuationToken");
            if token.is_none() {
                break ended;
            }
        };
        self.world.count("lists");
        if !listed.is_sorted_by(|one, next| one.0 < next.0) {
            self.world.wrong(format!("a list that is not sorted: {listed:?}"));
        }
        for key in (0..KEYS).map(key).filter(|key| key.starts_with(prefix)) {
            let tag = match listed.iter().find(|(listed, _)| *listed == key) {
                None => None,
                Some((_, etag)) => match self.world.values.class_of(etag) {
                    Some(class) => Some(class),
                    None => return self.world.wrong(format!("a listing shows {key} with the unknown ETag {etag}")),
                },
            };
            let operation =
                Operation { begun: begun.unwrap_or_default(), ended: Some(ended), action: Action::Listed(tag), version: None };
            self.world.record(&(bucket, key), operation);
        }
    }

    /// Advances an open multipart upload by one step, or starts a new one.
    async fn upload(&mut self, target: Target) {
        let taken = {
            let mut uploads = self.world.uploads.lock();
            let open: Vec<usize> = (0..uploads.len()).filter(|index| uploads[*index].state == UploadState::Open).collect();
            let is_new = open.is_empty() || (open.len() < UPLOADS_MAX && self.random.random_ratio(1, 3));
            (!is_new).then(|| uploads.swap_remove(open[self.random.random_range(0..open.len())]))
        };
        let Some(mut upload) = taken else { return self.create_upload(target).await };
        match self.random.random_range(0..10) {
            0..5 => self.upload_part(&mut upload).await,
            5..6 => self.list_parts(&upload).await,
            6..7 => self.abort(&mut upload).await,
            _ => self.complete(&mut upload).await,
        }
        self.world.uploads.lock().push(upload);
    }

    async fn create_upload(&mut self, target: Target) {
        let value = self.world.values.number();
        let request = request_on("POST", target.0, &target.1).query("uploads", "").header(NAME, value.to_string());
        match self.send(&request).await.response {
            None => {
                self.world.uploads_unknown.fetch_add(1, Ordering::SeqCst);
            }
            Some((_, response)) => match response.element("UploadId") {
                Some(id) if response.status == 200 => {
                    self.world.count("uploads");
                    let upload = Upload { target, id, value, parts: std::collections::BTreeMap::new(), state: UploadState::Open };
                    self.world.uploads.lock().push(upload);
                }
                _ => self.unexpected(&request, &response),
            },
        }
    }

    fn to(upload: &Upload, method: &str) -> S3Request {
        request_on(method, upload.target.0, &upload.target.1).query("uploadId", &upload.id)
    }

    async fn upload_part(&mut self, upload: &mut Upload) {
        // Parts that may precede another one must be large, so they are rare.
        let number: u32 = self.random.random_range(1..=3);
        let length = if number < 3 && self.random.random_ratio(1, 12) {
            PART_BYTES_MIN + self.random.random_range(0..1000)
        } else {
            self.random.random_range(16..150_000)
        };
        let piece = (self.world.values.number(), length);
        let body = self.world.values.piece(piece.0, piece.1);
        let request =
            Self::to(upload, "PUT").query("partNumber", number.to_string()).mode(random_mode(&mut self.random)).body(body);
        let exchange = self.send(&request).await;
        let part = upload.parts.entry(number).or_default();
        match exchange.response {
            None => part.unknown.push(piece),
            Some((_, response)) if response.status == 200 => {
                self.world.count("parts");
                part.acknowledged = Some(piece);
            }
            Some((_, response)) => self.unexpected(&request, &response),
        }
    }

    async fn list_parts(&mut self, upload: &Upload) {
        let request = Self::to(upload, "GET");
        let Some((_, response)) = self.send(&request).await.response else { return };
        if response.status != 200 {
            return self.unexpected(&request, &response);
        }
        if let Err(what) = check_parts(&self.world.values, upload, &response) {
            self.world.wrong(what);
        }
    }

    async fn abort(&mut self, upload: &mut Upload) {
        let request = Self::to(upload, "DELETE");
        match self.send(&request).await.response {
            None => upload.state = UploadState::Aborting,
            Some((_, response)) if response.status == 204 => {
                self.world.count("aborts");
                upload.state = UploadState::Aborted;
            }
            Some((_, response)) => self.unexpected(&request, &response),
        }
    }

    async fn complete(&mut self, upload: &mut Upload) {
        // Use only parts with a known state, and only large ones before the last.
        let mut parts: Vec<(u32, Piece)> = Vec::new();
        for (number, part) in &upload.parts {
            let Some(piece) = part.acknowledged else { continue };
            if !part.unknown.is_empty() {
                continue;
            }
            if parts.last().is_none_or(|(_, (_, length))| *length >= PART_BYTES_MIN) {
                parts.push((*number, piece));
            }
        }
        if parts.is_empty() {
            return;
        }
        let pieces: Vec<Piece> = parts.iter().map(|(_, piece)| *piece).collect();
        self.world.values.assemble(upload.value, &pieces);
        let etag = |(piece, length): Piece| format!("\"{}\"", self.world.values.piece_etag(piece, length));
        let document = part_list(parts.iter().map(|(number, piece)| (*number, etag(*piece))));
        let (condition, header) = self.condition(&upload.target);
        let mut request = Self::to(upload, "POST").body(document);
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let exchange = self.send(&request).await;
        upload.state = match exchange.response.as_ref().map(|(_, response)| response.status) {
            None => UploadState::Completing,
            Some(200) => UploadState::Completed,
            Some(_) => UploadState::Open,
        };
        self.world.count("completions");
        let target = upload.target.clone();
        self.wrote(&target, &request, &exchange, condition, upload.value);
    }
}

/// Checks a ListParts response against what is known about the upload.
pub fn check_parts(values: &Values, upload: &Upload, response: &TestResponse) -> Result<(), String> {
    let numbers = response.elements("PartNumber");
    let etags = response.elements("ETag").into_iter().map(|etag| unquote(&etag));
    let sizes = response.elements("Size");
    let listed: Vec<_> = numbers.into_iter().zip(etags.zip(sizes)).collect();
    for (number, part) in &upload.parts {
        let shown = listed.iter().find(|(listed, _)| *listed == number.to_string()).map(|(_, shown)| shown);
        let is = |piece: &Piece| {
            shown.is_some_and(|(etag, size)| *etag == values.piece_etag(piece.0, piece.1) && *size == piece.1.to_string())
        };
        let may_be_missing = part.acknowledged.is_none() && shown.is_none();
        if !(may_be_missing || part.acknowledged.iter().chain(&part.unknown).any(is)) {
            return Err(format!("the part {number} of {upload:?} is listed as {shown:?}"));
        }
    }
    let unknown = listed.iter().find(|(number, _)| !upload.parts.keys().any(|known| known.to_string() == *number));
    unknown.map_or(Ok(()), |unknown| Err(format!("the part {unknown:?} of {upload:?} was never uploaded")))
}

//! After a restart, reads everything back and checks it against the round's history.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_testkit::s3_client::{S3Request, TestResponse};
use rand::RngExt;

use super::client::check_parts;
use super::model::{Action, Content, KeyVersions, Version, explain};
use super::world::{KEYS, Part, Target, UploadState, World, key};
use crate::connection::Connection;
use crate::s3::BUCKETS;
use crate::s3::{Listed, parse_objects, parse_versions, request_on};
use crate::seed::Random;

/// How long a request is retried after a start with only two zones.
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
/// The most versions of a key that are kept for the next round.
const VERSIONS_MAX: usize = 12;
pub struct Verifier<'a> {
    pub world: &'a World,
    pub connection: Connection,
    pub random: Random,
}

type Verdict<T> = Result<T, String>;

impl Verifier<'_> {
    /// Sends a request, and retries server errors and connection failures.
    pub async fn send(&mut self, request: &S3Request) -> Verdict<TestResponse> {
        let end = tokio::time::Instant::now() + RETRY_DEADLINE;
        loop {
            let response = match self.connection.send(request).await {
                Ok(response) if response.status < 500 => return Ok(response),
                Ok(response) => format!("{} {}", response.status, response.text()),
                Err(error) => error.to_string(),
            };
            self.world.count("retries after the restart");
            if tokio::time::Instant::now() > end {
                return Err(format!(
                    "still failing after {RETRY_DEADLINE:?}: {} {} {:?}: {response}",
                    request.method, request.path, request.query
                ));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn expect_status(&mut self, request: S3Request, status: u16) -> Verdict<TestResponse> {
        let response = self.send(&request).await?;
        if response.status == status {
            return Ok(response);
        }
        Err(format!("{} {} {:?}: {} {}", request.method, request.path, request.query, response.status, response.text()))
    }

    /// Checks everything. The observed state becomes the initial state of the next round.
    pub async fn run(&mut self) -> Verdict<()> {
        self.uploads().await?;
        let mut seen: BTreeMap<Target, KeyVersions> = BTreeMap::new();
        for (number, state) in self.plain().await? {
            seen.insert((0, number), state);
        }
        for (number, state) in self.versioned().await? {
            seen.insert((1, number), state);
        }
        let history = std::mem::take(&mut *self.world.history.lock());
        let nothing = KeyVersions::new();
        for target in (0..BUCKETS.len()).flat_map(|bucket| (0..KEYS).map(move |number| (bucket, key(number)))) {
            let states = self.world.states.lock();
            let first = states.get(&target).unwrap_or(&nothing);
            let last = seen.get(&target).unwrap_or(&nothing);
            let operations = history.get(&target).map_or_default(Vec::as_slice);
            explain(first, operations, last, target.0 == 1).map_err(|message| format!("{target:?}: {message}"))?;
        }
        self.trim(&mut seen).await?;
        *self.world.states.lock() = seen;
        Ok(())
    }

    /// Lists the keys, ETags and sizes of a bucket's objects, page by page.
    async fn objects(&mut self, bucket: usize) -> Verdict<Vec<(String, (String, String))>> {
        let page = self.random.random_range(1..KEYS * 2).to_string();
        let mut listed: Vec<(String, (String, String))> = Vec::new();
        let mut token = String::new();
        loop {
            let mut request = request_on("GET", bucket, "").query("list-type", "2").query("max-keys", &page);
            if !token.is_empty() {
                request = request.query("continuation-token", &token);
            }
            let response = self.expect_status(request, 200).await?;
            listed.extend(parse_objects(&response));
            match response.element("NextContinuationToken") {
                Some(next) => token = next,
                None => break,
            }
        }
        if !listed.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(format!("a list that is not sorted: {listed:?}"));
        }
        Ok(listed)
    }

    async fn read(&mut self, target: &Target, version: Option<&str>, listed: &(String, String)) -> Verdict<u64> {
        let mut request = request_on("GET", target.0, &target.1);
        if let Some(version) = version {
            request = request.query("versionId", version);
        }
        let response = self.expect_status(request, 200).await?;
        let wrong = |what: String| format!("{target:?} {version:?}: {what}");
        let id = self.world.values.verify(&response, None).map_err(wrong)?;
        let etag = response.header("etag").unwrap_or_default().trim_matches('"').to_owned();
        if *listed != (etag, response.body.len().to_string()) {
            return Err(wrong(format!("listed as {listed:?}, and read with {:?}", response.headers)));
        }
        self.world.count("objects read whole after a restart");
        Ok(id)
    }

    async fn plain(&mut self) -> Verdict<Vec<(String, KeyVersions)>> {
        let listed = self.objects(0).await?;
        let mut states = Vec::new();
        for number in 0..KEYS {
            let target = (0, key(number));
            if let Some((_, listed)) = listed.iter().find(|(listed, _)| *listed == target.1) {
                let id = self.read(&target, None, listed).await?;
                states.push((target.1, vec![Version { id: None, content: Content::Value(id) }]));
            } else {
                self.expect_status(request_on("GET", 0, &target.1), 404).await?;
            }
        }
        if states.len() == listed.len() { Ok(states) } else { Err(format!("a listing has unknown keys: {listed:?}")) }
    }

    async fn versioned(&mut self) -> Verdict<Vec<(String, KeyVersions)>> {
        let mut versions: Vec<(String, Listed)> = Vec::new();
        let page = self.random.random_range(1..200).to_string();
        let mut marker: Option<(String, String)> = None;
        loop {
            let mut request = request_on("GET", 1, "").query("versions", "").query("max-keys", &page);
            if let Some((key, version)) = &marker {
                request = request.query("key-marker", key).query("version-id-marker", version);
            }
            let response = self.expect_status(request, 200).await?;
            versions.extend(parse_versions(&response)?);
            if response.element("IsTruncated").as_deref() != Some("true") {
                break;
            }
            marker = response.element("NextKeyMarker").zip(response.element("NextVersionIdMarker"));
            if marker.is_none() {
                return Err("a truncated version listing has no markers".to_owned());
            }
        }
        if !versions.is_sorted_by(|one, next| one.0 <= next.0) {
            return Err("a list of versions that is not sorted".to_owned());
        }
        let objects: BTreeMap<_, _> = self.objects(1).await?.into_iter().collect();
        let mut states: Vec<(String, KeyVersions)> = Vec::new();
        for (key, listed) in versions {
            let target = (1, key.clone());
            let is_first = states.last().is_none_or(|(last, _)| *last != key);
            if listed.is_latest != is_first {
                return Err(format!("{key}: {} is listed as the latest: {}", listed.id, listed.is_latest));
            }
            if is_first {
                if objects.get(&key) != listed.object.as_ref() {
                    return Err(format!("{key}: {:?} of versions, {:?} of objects", listed.object, objects.get(&key)));
                }
                if listed.object.is_none() {
                    self.expect_status(request_on("GET", 1, &key), 404).await?;
                }
                states.push((key.clone(), KeyVersions::new()));
            }
            let content = match &listed.object {
                Some(object) => Content::Value(self.read(&target, Some(&listed.id), object).await?),
                None => Content::Marker,
            };
            if let Some((_, state)) = states.last_mut() {
                state.push(Version { id: Some(listed.id), content });
            }
        }
        Ok(states)
    }

    /// Deletes old versions to keep a long run small.
    async fn trim(&mut self, seen: &mut BTreeMap<Target, KeyVersions>) -> Verdict<()> {
        for (target, state) in seen.iter_mut().filter(|(_, state)| state.len() > VERSIONS_MAX) {
            for version in state.split_off(VERSIONS_MAX) {
                let id = version.id.unwrap_or_default();
                if let Some((_, versions)) = self.world.known.lock().get_mut(target) {
                    versions.retain(|known| *known != id);
                }
                let request = request_on("DELETE", target.0, &target.1).query("versionId", &id);
                self.expect_status(request, 204).await?;
            }
        }
        Ok(())
    }

    async fn listed_uploads(&mut self, bucket: usize) -> Verdict<Vec<(Target, String)>> {
        let page = self.random.random_range(1..20).to_string();
        let mut listed = Vec::new();
        let mut marker: Option<(String, String)> = None;
        loop {
            let mut request = request_on("GET", bucket, "").query("uploads", "").query("max-uploads", &page);
            if let Some((key, upload)) = &marker {
                request = request.query("key-marker", key).query("upload-id-marker", upload);
            }
            let response = self.expect_status(request, 200).await?;
            let targets = response.elements("Key").into_iter().map(|key| (bucket, key));
            listed.extend(targets.zip(response.elements("UploadId")));
            if response.element("IsTruncated").as_deref() != Some("true") {
                return Ok(listed);
            }
            marker = response.element("NextKeyMarker").zip(response.element("NextUploadIdMarker"));
        }
    }

    /// Checks that each known upload exists with its parts, or is gone, as its responses imply. What is found resolves unknown
    /// outcomes, also in the key's history.
    async fn uploads(&mut self) -> Verdict<()> {
        let mut listed = self.listed_uploads(0).await?;
        listed.extend(self.listed_uploads(1).await?);
        let uploads = std::mem::take(&mut *self.world.uploads.lock());
        let mut kept = Vec::new();
        for mut upload in uploads {
            let count = listed.len();
            listed.retain(|(target, id)| (target, id) != (&upload.target, &upload.id));
            let exists = match count - listed.len() {
                0 => false,
                1 => true,
                _ => return Err(format!("listed twice: {upload:?}")),
            };
            let request = request_on("GET", upload.target.0, &upload.target.1).query("uploadId", &upload.id);
            let response = self.send(&request).await?;
            if response.status != if exists { 200 } else { 404 } {
                return Err(format!("in the list of uploads: {exists}, its own response: {}; {upload:?}", response.status));
            }
            match (upload.state, exists) {
                (UploadState::Open, false) => return Err(format!("an upload is gone: {upload:?}")),
                (UploadState::Completed | UploadState::Aborted, true) => return Err(format!("an upload is back: {upload:?}")),
                (UploadState::Completing, _) => self.settle(&upload.target, upload.value, !exists),
                _ => {}
            }
            if exists {
                check_parts(&self.world.values, &upload, &response)?;
                upload.state = UploadState::Open;
                for (number, part) in &mut upload.parts {
                    let shown = response.elements("PartNumber").iter().position(|shown| *shown == number.to_string());
                    let etag = shown.and_then(|index| response.elements("ETag").get(index).cloned()).unwrap_or_default();
                    let is = |piece: &(u64, usize)| etag.contains(&self.world.values.piece_etag(piece.0, piece.1));
                    *part = Part {
                        acknowledged: part.acknowledged.iter().chain(&part.unknown).copied().find(is),
                        unknown: Vec::new(),
                    };
                }
                upload.parts.retain(|_, part| part.acknowledged.is_some());
                kept.push(upload);
            }
        }
        // Only requests whose responses were lost can have created other uploads.
        let unknown = self.world.uploads_unknown.swap(0, Ordering::SeqCst);
        if listed.len() as u64 > unknown {
            return Err(format!("unknown uploads: {listed:?}; at most {unknown} are possible"));
        }
        for ((bucket, key), id) in listed {
            let request = request_on("DELETE", bucket, &key).query("uploadId", id);
            self.expect_status(request, 204).await?;
        }
        *self.world.uploads.lock() = kept;
        Ok(())
    }

    /// A completion whose response was lost took effect exactly if the upload is gone.
    fn settle(&self, target: &Target, value: u64, happened: bool) {
        let now = self.world.now();
        let mut history = self.world.history.lock();
        let operations = history.entry(target.clone()).or_default();
        let is_it = |action: &Action| matches!(action, Action::Put(_, id) if *id == value);
        if happened {
            operations.iter_mut().filter(|operation| is_it(&operation.action)).for_each(|operation| operation.ended = Some(now));
        } else {
            operations.retain(|operation| !is_it(&operation.action));
        }
    }
}

//! An in-process master and volume server. They store needles as SeaweedFS does, and inject the faults that a test requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use cairn_types::crc;
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};

use super::super::http_client::next_frame;
use super::super::wire::{
    AssignRequest, AssignResponse, BatchDeleteRequest, BatchDeleteResponse, CopyFileRequest, CopyFileResponse, DataCenterInfo,
    DataNodeInfo, DeleteResult, DiskInfo, EcShardInformation, GrpcRequest, Location, LookupVolumeRequest, LookupVolumeResponse,
    RackInfo, ReadNeedleBlobRequest, ReadNeedleBlobResponse, ReadVolumeFileStatusRequest, ReadVolumeFileStatusResponse,
    TopologyInfo, VolumeGrowRequest, VolumeIdLocation, VolumeInformation, VolumeListRequest, VolumeListResponse,
    VolumeMarkReadonlyRequest,
};
use super::servers::Servers;

/// The volume that the master assigns by default.
pub const VOLUME: u32 = 3;
/// Lower keys belong to seals.
const FIRST_CHUNK: u64 = 1 << 33;

/// The scripted outcome of one write.
#[derive(Debug, Clone, Copy)]
pub enum Put {
    /// Responds with a wrong checksum.
    WrongSum,
    /// Refuses with this message.
    Refused(&'static str),
    /// Reports the needle as unchanged.
    Unchanged,
    /// Closes the connection without a response.
    Cut,
    /// Never responds.
    Hang,
    /// Succeeds, with this `Server` header.
    Server(&'static str),
}

/// The implementation and configuration that the volume server imitates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServerKind {
    #[default]
    Go,
    /// A later Go server might report an unknown volume as `NOT_FOUND`.
    GoWithStatusCodes,
    LevelDb,
    Rust,
}

/// A needle that a test places in the volume.
#[derive(Debug, Clone)]
pub struct Needle {
    pub key: u64,
    /// Byte offset in the data file; a multiple of 8.
    pub offset: u64,
    /// A wrong offset for the index to report.
    pub listed_offset: Option<u64>,
    /// The chunk header.
    pub header: Bytes,
}

impl Needle {
    /// The index entry: key, offset in units of 8 bytes, and an arbitrary size.
    fn entry(&self) -> Vec<u8> {
        let units = (self.listed_offset.unwrap_or(self.offset) / 8) as u32;
        [&self.key.to_be_bytes()[..], &units.to_be_bytes(), &200_u32.to_be_bytes()].concat()
    }

    /// The bytes in the data file: cookie, key, size, data length and data.
    fn bytes(&self) -> Bytes {
        [
            &77_u32.to_be_bytes()[..],
            &self.key.to_be_bytes(),
            &200_u32.to_be_bytes(),
            &164_u32.to_be_bytes(),
            &self.header,
            &[0; 120],
        ]
        .concat()
        .into()
    }
}

/// A needle that was written.
#[derive(Debug, Clone)]
struct Stored {
    cookie: u32,
    data: Bytes,
    offset: u64,
    deleted: bool,
}

/// A volume.
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent fault")]
pub struct FakeVolume {
    collection: String,
    stored: BTreeMap<u64, Stored>,
    /// Bytes written, without the superblock.
    written: u64,
    /// The number of vacuums.
    pub revision: u32,
    /// The master does not list it.
    pub unlisted: bool,
    /// The volume server has lost it, and the master does not know yet.
    pub lost: bool,
    /// Its files are closed.
    pub closed: bool,
    /// It is erasure-coded.
    pub erasure_coded: bool,
    /// It refuses writes.
    pub read_only: bool,
    /// If set, the index lists these instead of the written chunks.
    needles: Option<Vec<Needle>>,
}

impl FakeVolume {
    /// Drops deleted needles and increments the revision.
    pub fn vacuum(&mut self) {
        self.stored.retain(|_, stored| !stored.deleted);
        self.written = self.stored.values().map(|stored| stored.data.len() as u64 + 40).sum();
        self.revision += 1;
    }

    /// Loses the last needle without changing the length.
    pub fn lose_last(&mut self) {
        let last = self.stored.iter().max_by_key(|(_, stored)| stored.offset).map(|(key, _)| *key);
        self.stored.retain(|key, _| Some(*key) != last);
    }

    /// An empty volume with the same number and collection.
    pub fn again(&self) -> Self {
        Self { collection: self.collection.clone(), ..Self::default() }
    }

    /// A volume of the same collection that holds one needle.
    pub fn with_needle(&self, key: u64, cookie: u32, data: Bytes) -> Self {
        let written = data.len() as u64 + 40;
        Self { stored: [(key, Stored { cookie, data, offset: 1 << 20, deleted: false })].into(), written, ..self.again() }
    }

    /// Loses all chunks and keeps the seals.
    pub fn lose_chunks(&mut self) {
        self.stored.retain(|key, _| *key < FIRST_CHUNK);
    }

    fn find(&self, path: &str) -> Option<&Stored> {
        let (key, cookie) = parsed(path)?;
        self.stored.get(&key).filter(|stored| stored.cookie == cookie)
    }

    fn index(&self) -> Vec<u8> {
        let entry = |(key, stored): (&u64, &Stored)| {
            let size = if stored.deleted { u32::MAX } else { 200 };
            [&key.to_be_bytes()[..], &((stored.offset / 8) as u32).to_be_bytes(), &size.to_be_bytes()].concat()
        };
        let is_shown = |key: &u64| self.needles.is_none() || *key < FIRST_CHUNK;
        let stored = self.stored.iter().filter(|(key, _)| is_shown(key)).flat_map(entry);
        stored.chain(self.needles.iter().flatten().flat_map(Needle::entry)).collect()
    }

    fn blob(&self, offset: i64) -> Option<Bytes> {
        let offset = u64::try_from(offset).ok()?;
        if let Some(needle) = self.needles.iter().flatten().find(|needle| needle.offset == offset) {
            return Some(needle.bytes());
        }
        let (key, stored) = self.stored.iter().find(|(_, stored)| stored.offset == offset)?;
        let length = stored.data.len() as u32;
        let blob =
            [&stored.cookie.to_be_bytes()[..], &key.to_be_bytes(), &200_u32.to_be_bytes(), &length.to_be_bytes(), &stored.data];
        Some(blob.concat().into())
    }
}

/// Parses the key and cookie of a file ID without its volume number.
fn parsed(text: &str) -> Option<(u64, u32)> {
    let (key, cookie) = text.split_at_checked(text.len().checked_sub(8)?)?;
    Some((u64::from_str_radix(key, 16).ok()?, u32::from_str_radix(cookie, 16).ok()?))
}

/// State shared by the HTTP and gRPC services.
#[derive(Default)]
struct FakeState {
    log: Mutex<Vec<String>>,
    kind: Mutex<ServerKind>,
    puts: Mutex<VecDeque<Put>>,
    deletion: Mutex<Option<(i32, &'static str)>>,
    syncs_held: Mutex<Option<Arc<Semaphore>>>,
    syncs_failing: AtomicUsize,
    sync_requested: Notify,
    reads_failing: AtomicUsize,
    failed_reads_abort: AtomicBool,
    corrupt: Mutex<BTreeSet<u64>>,
    volumes: Mutex<BTreeMap<u32, FakeVolume>>,
    assigned: AtomicUsize,
    /// Names of other collections in the cluster.
    others: Mutex<Vec<String>>,
    without_servers: AtomicBool,
    http: Mutex<String>,
    grpc_port: AtomicUsize,
    connections: watch::Sender<()>,
    http_connections: watch::Sender<()>,
    listing_held: Mutex<Option<Arc<Semaphore>>>,
    listing_requested: Notify,
    servers: Servers,
}

/// A scripted SeaweedFS cluster.
pub struct Fake {
    /// The master's gRPC address.
    pub grpc: String,
    state: Arc<FakeState>,
}

impl Fake {
    /// Starts a cluster without faults.
    pub async fn start() -> Self {
        let state = Arc::new(FakeState::default());
        state.assigned.store(VOLUME as usize, Ordering::SeqCst);
        let http = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let grpc = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        *state.http.lock() = http.local_addr().expect("its address").to_string();
        let grpc_address = grpc.local_addr().expect("its address");
        state.grpc_port.store(usize::from(grpc_address.port()), Ordering::SeqCst);
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = http.accept().await {
                let _ = stream.set_nodelay(true);
                let state = shared.clone();
                let mut ended = state.http_connections.subscribe();
                let service = service_fn(move |request| serve_http(state.clone(), request));
                tokio::spawn(async move {
                    let serving = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    tokio::select! {
                        _ = serving => {}
                        _ = ended.changed() => {}
                    }
                });
            }
        });
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = grpc.accept().await {
                let _ = stream.set_nodelay(true);
                let state = shared.clone();
                let mut ended = state.connections.subscribe();
                let service = service_fn(move |request| serve_grpc(state.clone(), request));
                tokio::spawn(async move {
                    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    tokio::select! {
                        _ = builder.serve_connection(TokioIo::new(stream), service) => {}
                        _ = ended.changed() => {}
                    }
                });
            }
        });
        Self { grpc: grpc_address.to_string(), state }
    }

    pub fn servers(&self) -> &Servers {
        &self.state.servers
    }

    /// The log lines with this prefix, without the prefix.
    pub fn logged(&self, kind: &str) -> Vec<String> {
        self.state.log.lock().iter().filter_map(|line| line.strip_prefix(kind)).map(ToOwned::to_owned).collect()
    }

    /// The whole log.
    pub fn log(&self) -> Vec<String> {
        self.state.log.lock().clone()
    }

    /// Logs an external event.
    pub fn note(&self, line: &str) {
        self.state.note(line.to_owned());
    }

    /// Clears the log.
    pub fn clear_log(&self) {
        self.state.log.lock().clear();
        let _ = self.state.sync_requested.notified().now_or_never();
    }

    /// Queues faults for the next chunk writes. Later writes succeed.
    pub fn puts(&self, puts: &[Put]) {
        self.state.puts.lock().extend(puts);
    }

    /// Changes the kind of the volume server.
    pub fn run_as(&self, kind: ServerKind) {
        *self.state.kind.lock() = kind;
    }

    /// Sets the response to all later chunk deletions.
    pub fn deletions(&self, status: i32, error: &'static str) {
        *self.state.deletion.lock() = Some((status, error));
    }

    /// Blocks syncs. Each added permit lets one finish.
    pub fn hold_syncs(&self) -> Arc<Semaphore> {
        let gate = Arc::new(Semaphore::new(0));
        *self.state.syncs_held.lock() = Some(gate.clone());
        gate
    }

    /// Waits for a sync request.
    pub async fn sync_requested(&self) {
        self.state.sync_requested.notified().await;
    }

    /// Fails the next syncs.
    pub fn fail_syncs(&self, count: usize) {
        self.state.syncs_failing.store(count, Ordering::SeqCst);
    }

    /// Fails the next chunk reads without a cause.
    pub fn fail_reads(&self, count: usize) {
        self.state.reads_failing.store(count, Ordering::SeqCst);
    }

    /// Whether a failed read closes the connection instead of returning 500.
    pub fn abort_failed_reads(&self, abort: bool) {
        self.state.failed_reads_abort.store(abort, Ordering::SeqCst);
    }

    /// Makes the needle with this key unreadable.
    pub fn corrupt(&self, key: u64) {
        self.state.corrupt.lock().insert(key);
    }

    /// Sets the volume that the master assigns. An assignment creates it if needed.
    pub fn assign(&self, volume: u32) {
        self.state.assigned.store(volume as usize, Ordering::SeqCst);
    }

    /// Changes the default volume.
    pub fn change(&self, change: impl FnOnce(&mut FakeVolume)) {
        self.change_volume(VOLUME, change);
    }

    /// Changes any volume.
    pub fn change_volume(&self, volume: u32, change: impl FnOnce(&mut FakeVolume)) {
        change(self.state.volumes.lock().entry(volume).or_default());
    }

    /// Copies all volumes.
    pub fn snapshot(&self) -> BTreeMap<u32, FakeVolume> {
        self.state.volumes.lock().clone()
    }

    /// Silently replaces all volumes.
    pub fn restore(&self, volumes: BTreeMap<u32, FakeVolume>) {
        *self.state.volumes.lock() = volumes;
    }

    /// Closes all connections, like an exiting process, and waits until they are closed.
    pub async fn end_connections(&self) {
        self.end(&self.state.connections).await;
        self.end_http().await;
    }

    /// Closes the HTTP connections.
    pub async fn end_http(&self) {
        self.end(&self.state.http_connections).await;
    }

    async fn end(&self, connections: &watch::Sender<()>) {
        connections.send_replace(());
        for _ in 0..2_000 {
            if connections.receiver_count() == 0 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // Give the client's tasks time to see the closed connections.
        for _ in 0..50 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Makes the next volume listing wait for a permit.
    pub fn hold_listing(&self) -> Arc<Semaphore> {
        let gate = Arc::new(Semaphore::new(0));
        *self.state.listing_held.lock() = Some(gate.clone());
        gate
    }

    /// Waits until that listing is requested.
    pub async fn listing_requested(&self) {
        self.state.listing_requested.notified().await;
    }

    /// Stops blocking syncs.
    pub fn release_syncs(&self) {
        if let Some(gate) = self.state.syncs_held.lock().take() {
            gate.add_permits(1_000);
        }
    }

    /// Changes the volume server's address.
    pub fn rename_server(&self) {
        let mut http = self.state.http.lock();
        *http = http.replace("127.0.0.1", "localhost");
    }

    /// Hides or shows the volume server in the master's topology.
    pub fn hide_servers(&self, hidden: bool) {
        self.state.without_servers.store(hidden, Ordering::SeqCst);
    }

    /// Adds another collection.
    pub fn add_collection(&self, name: &str) {
        self.state.others.lock().push(name.to_owned());
    }

    /// Replaces the chunks in the default volume's index.
    pub fn hold(&self, needles: Vec<Needle>) {
        self.change(|volume| volume.needles = Some(needles));
    }
}

impl FakeState {
    fn location(&self, volume: u32) -> Location {
        Location { url: Servers::address(&self.http.lock(), volume), grpc_port: self.grpc_port.load(Ordering::SeqCst) as u32 }
    }

    fn note(&self, line: String) {
        self.log.lock().push(line);
    }
}

async fn body_of(body: &mut Incoming) -> Bytes {
    let mut all = BytesMut::new();
    while let Some(Ok(frame)) = next_frame(body).await {
        if let Ok(data) = frame.into_data() {
            all.extend_from_slice(&data);
        }
    }
    all.freeze()
}

async fn serve_http(state: Arc<FakeState>, mut request: Request<Incoming>) -> Result<Response<Frames>, String> {
    state.servers.requests.fetch_add(1, Ordering::SeqCst);
    let bytes = body_of(request.body_mut()).await;
    let path = request.uri().path().trim_start_matches('/').to_owned();
    if path == "healthz" {
        let mut healthy = response(StatusCode::OK, "", Bytes::new());
        if *state.kind.lock() == ServerKind::Rust {
            healthy.headers_mut().insert("x-request-id", HeaderValue::from_static("1"));
        }
        return Ok(healthy);
    }
    let (volume, fid) = path.split_once(',').ok_or("no file id")?;
    let volume: u32 = volume.parse().map_err(|_| "no volume")?;
    drop(state.servers.hung.subscribe().wait_for(|hung| !hung.contains(&volume)).await);
    if request.method() == Method::PUT {
        return put(&state, volume, fid, &bytes, request.uri().query()).await;
    }
    let is_chunk = parsed(fid).is_some_and(|(key, _)| key >= FIRST_CHUNK);
    if !is_chunk {
        state.note(format!("read-seal {volume}"));
    }
    let failing = &state.reads_failing;
    if is_chunk && failing.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
        if state.failed_reads_abort.load(Ordering::SeqCst) {
            return Err("aborted".to_owned());
        }
        return Ok(response(StatusCode::INTERNAL_SERVER_ERROR, "", Bytes::new()));
    }
    if !is_chunk && parsed(fid).is_some_and(|(key, _)| state.corrupt.lock().contains(&key)) {
        return Ok(response(StatusCode::INTERNAL_SERVER_ERROR, "", Bytes::new()));
    }
    let deleted_too = request.uri().query() == Some("readDeleted=true");
    let volumes = state.volumes.lock();
    let found = volumes.get(&volume).filter(|volume| !volume.lost && !volume.closed);
    let Some(stored) = found.and_then(|volume| volume.find(fid)).filter(|stored| deleted_too || !stored.deleted) else {
        return Ok(response(StatusCode::NOT_FOUND, "", Bytes::new()));
    };
    let range =
        request.headers().get(header::RANGE).and_then(|range| range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
    let Some((first, last)) = range else {
        let mut response = response(StatusCode::OK, "", stored.data.clone());
        if request.method() == Method::HEAD {
            response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(stored.data.len()));
            *response.body_mut() = Frames(VecDeque::new());
        }
        return Ok(response);
    };
    let first: usize = first.parse().expect("a number");
    let last: usize = last.parse().expect("a number");
    let mut response = response(StatusCode::PARTIAL_CONTENT, "", stored.data.slice(first..=last));
    let range = format!("bytes {first}-{last}/{}", stored.data.len());
    response.headers_mut().insert(header::CONTENT_RANGE, HeaderValue::from_str(&range).expect("a range"));
    Ok(response)
}

fn response(status: StatusCode, etag: &str, body: Bytes) -> Response<Frames> {
    let mut response = Response::new(Frames(VecDeque::from([Frame::data(body)])));
    *response.status_mut() = status;
    response.headers_mut().insert("etag", HeaderValue::from_str(etag).expect("a tag"));
    response
}

async fn put(state: &FakeState, volume: u32, fid: &str, bytes: &Bytes, query: Option<&str>) -> Result<Response<Frames>, String> {
    if query == Some("fsync=true&type=replicate") {
        state.note(format!("unforwarded {volume},{fid}"));
    } else {
        assert_eq!(query, Some("fsync=true"), "a write that is not synced");
    }
    let (key, cookie) = parsed(fid).ok_or("no file id")?;
    let sum = format!("\"{:08x}\"", crc::of(bytes));
    let kind = if key < FIRST_CHUNK { "seal" } else { "put" };
    state.note(format!("{kind} {volume},{fid}"));
    let next = if key < FIRST_CHUNK { None } else { state.puts.lock().pop_front() };
    match next {
        None | Some(Put::Server(_)) => {}
        Some(Put::WrongSum) => return Ok(response(StatusCode::CREATED, "\"00000000\"", Bytes::from_static(b"{}"))),
        Some(Put::Unchanged) => return Ok(response(StatusCode::NO_CONTENT, &sum, Bytes::new())),
        Some(Put::Refused(why)) => return Ok(refusal(why)),
        Some(Put::Cut) => return Err("cut".to_owned()),
        Some(Put::Hang) => std::future::pending().await,
    }
    let mut volumes = state.volumes.lock();
    let Some(found) = volumes.get_mut(&volume).filter(|found| !found.lost && !found.closed && !found.read_only) else {
        return Ok(refusal("this volume takes no writes"));
    };
    if found.stored.get(&key).is_some_and(|stored| stored.cookie != cookie) {
        return Ok(refusal("mismatching cookie"));
    }
    // A multiple of 8, above the offsets that tests use for their own needles.
    let offset = (1 << 20) + found.written * 8;
    found.written += bytes.len() as u64 + 40;
    found.stored.insert(key, Stored { cookie, data: bytes.clone(), offset, deleted: false });
    let mut created = response(StatusCode::CREATED, &sum, Bytes::from_static(b"{}"));
    if let Some(Put::Server(server)) = next {
        created.headers_mut().insert(header::SERVER, HeaderValue::from_static(server));
    }
    Ok(created)
}

fn refusal(why: &str) -> Response<Frames> {
    response(StatusCode::INTERNAL_SERVER_ERROR, "", serde_json::json!({"error": why}).to_string().into())
}

async fn serve_grpc(state: Arc<FakeState>, mut request: Request<Incoming>) -> Result<Response<Frames>, Infallible> {
    state.servers.requests.fetch_add(1, Ordering::SeqCst);
    let body = body_of(request.body_mut()).await;
    let message = body.get(5..).unwrap_or_default();
    if let Some(response) = inspection(&state, request.uri().path(), message) {
        return Ok(response);
    }
    let response = match request.uri().path() {
        VolumeGrowRequest::PATH => {
            state.note("grow ".to_owned());
            std::future::pending().await
        }
        AssignRequest::PATH if state.servers.is_growth_stuck.load(Ordering::SeqCst) => Err("No writable volumes"),
        AssignRequest::PATH => {
            let request = AssignRequest::decode(message).expect("a message");
            let volume = request.data_node.parse().unwrap_or(state.assigned.load(Ordering::SeqCst) as u32);
            state.note(format!("assign {volume}"));
            let made = || FakeVolume { collection: request.collection.clone(), ..FakeVolume::default() };
            state.volumes.lock().entry(volume).or_insert_with(made);
            let fid = format!("{volume},01aabbccdd");
            Ok(AssignResponse { fid, count: request.count, location: Some(state.location(volume)), ..Default::default() }
                .encode_to_vec())
        }
        LookupVolumeRequest::PATH => {
            let request = LookupVolumeRequest::decode(message).expect("a message");
            let volume_id_locations =
                request.volume_or_file_ids.iter().map(|id| look_up(&state, id, &request.collection)).collect();
            Ok(LookupVolumeResponse { volume_id_locations }.encode_to_vec())
        }
        VolumeListRequest::PATH => {
            let request = VolumeListRequest::decode(message).expect("a message");
            let gate = state.listing_held.lock().take();
            if let Some(gate) = gate {
                state.listing_requested.notify_one();
                gate.acquire().await.expect("open").forget();
            }
            Ok(listing(&state, &request.collection).encode_to_vec())
        }
        BatchDeleteRequest::PATH => {
            let request = BatchDeleteRequest::decode(message).expect("a message");
            let results = request.file_ids.iter().map(|file_id| delete(&state, file_id, request.skip_cookie_check)).collect();
            Ok(BatchDeleteResponse { results }.encode_to_vec())
        }
        CopyFileRequest::PATH => {
            let request = CopyFileRequest::decode(message).expect("a message");
            if state.volumes.lock().get(&request.volume_id).is_none_or(|volume| volume.lost || volume.erasure_coded) {
                return Ok(grpc_response(Err("not found volume id")));
            }
            if request.stop_offset > 0 {
                state.note("index".to_owned());
                let index = state.volumes.lock().get(&request.volume_id).map(FakeVolume::index);
                return Ok(grpc_response(
                    Ok(CopyFileResponse { file_content: index.unwrap_or_default().into() }.encode_to_vec()),
                ));
            }
            state.sync_requested.notify_one();
            let gate = state.syncs_held.lock().clone();
            if let Some(gate) = gate {
                gate.acquire().await.expect("open").forget();
            }
            let failing = &state.syncs_failing;
            let failed = failing.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
            if failed {
                Err("not synced")
            } else {
                state.note(format!("sync {}", request.volume_id));
                let empty = Response::builder().header("grpc-status", "0").body(Frames(VecDeque::new()));
                return Ok(empty.expect("a response"));
            }
        }
        ReadVolumeFileStatusRequest::PATH => {
            let request = ReadVolumeFileStatusRequest::decode(message).expect("a message");
            let volumes = state.volumes.lock();
            let found = volumes.get(&request.volume_id).filter(|found| !found.lost && !found.erasure_coded);
            found
                .map(|found| {
                    let dat_file_size = if found.closed { 0 } else { 8 + found.written };
                    let collection = found.collection.clone();
                    let compaction_revision = found.revision;
                    ReadVolumeFileStatusResponse { dat_file_size, compaction_revision, collection, ..Default::default() }
                        .encode_to_vec()
                })
                .ok_or("not found volume id")
        }
        ReadNeedleBlobRequest::PATH => {
            let request = ReadNeedleBlobRequest::decode(message).expect("a message");
            let volumes = state.volumes.lock();
            let blob = volumes.get(&request.volume_id).and_then(|volume| volume.blob(request.offset));
            blob.map(|needle_blob| ReadNeedleBlobResponse { needle_blob }.encode_to_vec()).ok_or("read past the end")
        }
        VolumeMarkReadonlyRequest::PATH => Ok(Vec::new()),
        other => panic!("{other} is not called"),
    };
    Ok(grpc_response(response))
}

/// The response to a request whose only purpose is to tell the kinds of server apart.
fn inspection(state: &FakeState, path: &str, message: &[u8]) -> Option<Response<Frames>> {
    let status = |code| Response::builder().header("grpc-status", code).body(Frames(VecDeque::new())).expect("a response");
    let kind = *state.kind.lock();
    match path {
        CopyFileRequest::PATH if CopyFileRequest::decode(message).expect("a message").ext == ".ldb" => {
            Some(if kind == ServerKind::LevelDb { grpc_response(Err("read 3.ldb: is a directory")) } else { status("0") })
        }
        ReadVolumeFileStatusRequest::PATH if matches!(kind, ServerKind::Rust | ServerKind::GoWithStatusCodes) => {
            (ReadVolumeFileStatusRequest::decode(message).expect("a message").volume_id == 0).then(|| status("5"))
        }
        _ => None,
    }
}

fn look_up(state: &FakeState, id: &str, collection: &str) -> VolumeIdLocation {
    let volumes = state.volumes.lock();
    let volume = id.parse().expect("a volume");
    let found = volumes.get(&volume).filter(|found| !found.unlisted);
    // A master ignores shards if the given collection has normal volumes.
    let found = found.filter(|found| collection.is_empty() || (!found.erasure_coded && collection == found.collection));
    VolumeIdLocation {
        volume_or_file_id: id.to_owned(),
        locations: Vec::from_iter(found.map(|_| state.location(volume))),
        error: String::new(),
    }
}

fn listing(state: &FakeState, collection: &str) -> VolumeListResponse {
    state.note("list ".to_owned());
    let is_requested = |name: &str| collection.is_empty() || name == collection;
    let volumes = state.volumes.lock();
    let listed = || volumes.iter().filter(|(_, found)| !found.unlisted && is_requested(&found.collection));
    let information = |id: u32, collection: &str, read_only| VolumeInformation {
        id,
        collection: collection.to_owned(),
        read_only,
        ..Default::default()
    };
    let mut volume_infos: Vec<_> = listed()
        .filter(|(_, found)| !found.erasure_coded)
        .map(|(volume, found)| VolumeInformation {
            size: 8 + found.written,
            compact_revision: found.revision,
            ..information(*volume, &found.collection, found.read_only)
        })
        .collect();
    volume_infos.extend(state.others.lock().iter().filter(|name| is_requested(name)).map(|name| information(999, name, false)));
    let shards = |(volume, found): (&u32, &FakeVolume)| EcShardInformation { id: *volume, collection: found.collection.clone() };
    let ec_shard_infos = listed().filter(|(_, found)| found.erasure_coded).map(shards).collect();
    let disk = DiskInfo { volume_infos, ec_shard_infos, ..Default::default() };
    let location = state.location(VOLUME);
    let node = DataNodeInfo {
        id: location.url,
        disk_infos: [(String::new(), disk)].into(),
        grpc_port: location.grpc_port,
        address: String::new(),
    };
    let nodes = if state.without_servers.load(Ordering::SeqCst) { Vec::new() } else { state.servers.nodes(node) };
    let center = DataCenterInfo { id: String::new(), rack_infos: vec![RackInfo { id: String::new(), data_node_infos: nodes }] };
    VolumeListResponse { topology_info: Some(TopologyInfo { data_center_infos: vec![center] }), volume_size_limit_mb: 1 }
}

fn delete(state: &FakeState, file_id: &str, skip_cookie_check: bool) -> DeleteResult {
    let result = |status, error: &str| DeleteResult { file_id: file_id.to_owned(), status, error: error.to_owned() };
    let (volume, fid) = file_id.split_once(',').expect("a file id");
    let (key, cookie) = parsed(fid).expect("a file id");
    let kind = if key < FIRST_CHUNK { "unseal" } else { "delete" };
    state.note(format!("{kind} {file_id}"));
    if let Some((status, error)) = *state.deletion.lock()
        && key >= FIRST_CHUNK
    {
        return result(status, error);
    }
    let mut volumes = state.volumes.lock();
    let Some(found) = volumes.get_mut(&volume.parse().expect("a volume")).filter(|found| !found.lost) else {
        return result(404, &format!("volume {volume} not found"));
    };
    let is_corrupt = state.corrupt.lock().contains(&key);
    assert!(is_corrupt || !skip_cookie_check, "a deletion that would hit whatever has the key (B7)");
    match found.stored.get_mut(&key) {
        _ if found.closed => result(404, "not found"),
        None => result(404, "not found"),
        Some(stored) if stored.deleted => result(404, "already deleted"),
        Some(_) if is_corrupt && !skip_cookie_check => result(404, "invalid CRC for needle"),
        Some(stored) if stored.cookie != cookie => result(400, "File Random Cookie does not match."),
        Some(stored) => {
            stored.deleted = true;
            result(202, "")
        }
    }
}

fn grpc_response(response: Result<Vec<u8>, &'static str>) -> Response<Frames> {
    let mut trailers = HeaderMap::new();
    let mut frames = VecDeque::new();
    match response {
        Ok(message) => {
            let mut framed = BytesMut::new();
            framed.put_u8(0);
            framed.put_u32(message.len() as u32);
            framed.extend_from_slice(&message);
            frames.push_back(Frame::data(framed.freeze()));
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
        }
        Err(why) => {
            trailers.insert("grpc-status", HeaderValue::from_static("2"));
            trailers.insert("grpc-message", HeaderValue::from_static(why));
        }
    }
    frames.push_back(Frame::trailers(trailers));
    Response::new(Frames(frames))
}

/// A body of frames.
struct Frames(VecDeque<Frame<Bytes>>);

impl Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}

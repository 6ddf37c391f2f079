//! A proxy between a gateway and its server that injects network faults.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_catalog::postgres::ConnectionString;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

/// What a cut loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// The request: the server never sees it.
    Request,
    /// The response: the server has executed the request.
    Response,
    /// The response, which is replaced by a FATAL error, as from a pooler that has lost its server.
    Fatal,
    /// The response, silently: both ends keep the connection open.
    Flow,
    /// Nothing, but the gateway is disconnected and its request is delayed until it is [released](Proxy::release).
    Late,
}

struct ProxyState {
    server: Mutex<PathBuf>,
    /// The number of gateway messages that pass before the next cut; negative for none.
    left: AtomicI64,
    kind: Mutex<Cut>,
    /// The delayed requests.
    late: Mutex<Vec<(OwnedWriteHalf, Vec<u8>)>>,
    cuts: AtomicU64,
    /// The latency that is added to responses.
    delay: Mutex<Duration>,
    /// Requests that followed a response, excluding heartbeats.
    round_trips: AtomicU64,
    disconnect: watch::Sender<()>,
}

/// A Unix socket that forwards to a server's socket.
pub struct Proxy {
    directory: tempfile::TempDir,
    state: Arc<ProxyState>,
}

impl Proxy {
    /// Forwards to this socket.
    pub fn start(server: PathBuf) -> Self {
        Self::far(server, Duration::ZERO)
    }

    /// Forwards with added latency, so that all pipelined requests arrive before the first response.
    pub fn far(server: PathBuf, delay: Duration) -> Self {
        let directory = tempfile::Builder::new().prefix("cairn-way-").tempdir().expect("a directory");
        let listener = UnixListener::bind(directory.path().join(".s.PGSQL.5432")).expect("a socket");
        let state = Arc::new(ProxyState {
            server: Mutex::new(server),
            left: AtomicI64::new(-1),
            kind: Mutex::new(Cut::Request),
            late: Mutex::default(),
            cuts: AtomicU64::new(0),
            delay: Mutex::new(delay),
            round_trips: AtomicU64::new(0),
            disconnect: watch::Sender::new(()),
        });
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let mut disconnected = shared.disconnect.subscribe();
                let forwarding = forward(client, shared.clone());
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = disconnected.changed() => {}
                        () = forwarding => {}
                    }
                });
            }
        });
        Self { directory, state }
    }

    /// The proxy's connection string.
    pub fn connection(&self) -> ConnectionString {
        ConnectionString::new(format!("host={} user=cairn dbname=postgres", self.directory.path().display()))
    }

    /// Lets a standby connect. Under root, the servers run as another user.
    pub fn open_to_servers(&self) {
        for (path, mode) in [(self.directory.path(), 0o755), (&self.directory.path().join(".s.PGSQL.5432"), 0o777)] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("permissions");
        }
    }

    /// Forwards new connections to another server. Open connections are not affected.
    pub fn redirect_to(&self, server: PathBuf) {
        *self.state.server.lock().expect("a lock") = server;
    }

    /// Closes the open connections, including those that the server does not list yet.
    pub fn disconnect(&self) {
        self.state.disconnect.send_replace(());
    }

    /// Changes the latency of later responses.
    pub fn set_delay(&self, delay: Duration) {
        *self.state.delay.lock().expect("a lock") = delay;
    }

    /// The proxy's `host` in a connection string.
    pub fn host(&self) -> String {
        self.directory.path().display().to_string()
    }

    /// Lets `messages` pass, and cuts the connection that carries the next one.
    pub fn cut_after(&self, messages: u64, kind: Cut) {
        *self.state.kind.lock().expect("a lock") = kind;
        self.state.left.store(i64::try_from(messages).expect("a small number"), Ordering::SeqCst);
    }

    /// The number of round trips so far, excluding heartbeats.
    pub fn round_trips(&self) -> u64 {
        self.state.round_trips.load(Ordering::SeqCst)
    }

    /// Delivers the delayed requests and returns their number.
    pub async fn release(&self) -> usize {
        let late = std::mem::take(&mut *self.state.late.lock().expect("a lock"));
        let count = late.len();
        for (mut to_server, message) in late {
            // The server executes the request before it notices the disconnect, unless it has already closed its end.
            if to_server.write_all(&message).await.is_ok() {
                let _ = to_server.shutdown().await;
            }
        }
        count
    }

    /// The number of cuts so far.
    pub fn cuts(&self) -> u64 {
        self.state.cuts.load(Ordering::SeqCst)
    }
}

async fn forward(client: UnixStream, state: Arc<ProxyState>) {
    let server = state.server.lock().expect("a lock").clone();
    let Ok(server) = UnixStream::connect(&server).await else { return };
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let (silence, mut is_silent) = watch::channel(false);
    let has_response = Arc::new(AtomicBool::new(true));
    let responded = has_response.clone();
    let shared = state.clone();
    let responses = tokio::spawn(async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(count) = from_server.read(&mut buffer).await {
            if count == 0 {
                break;
            }
            // Once a response is to be lost, nothing more is forwarded.
            if *is_silent.borrow_and_update() && *shared.kind.lock().expect("a lock") == Cut::Flow {
                continue;
            }
            if *is_silent.borrow_and_update() {
                if *shared.kind.lock().expect("a lock") == Cut::Fatal {
                    let fields = b"SFATAL\0VFATAL\0C08P01\0Mserver conn crashed?\0\0";
                    let length = u32::try_from(fields.len() + 4).expect("a short text").to_be_bytes();
                    let _ = to_client.write_all(&[b"E".as_slice(), &length, fields].concat()).await;
                }
                break;
            }
            let delay = *shared.delay.lock().expect("a lock");
            tokio::time::sleep(delay).await;
            responded.store(true, Ordering::SeqCst);
            if to_client.write_all(buffer.get(..count).unwrap_or_default()).await.is_err() {
                break;
            }
        }
        from_server
    });
    let mut buffer = vec![0; 64 * 1024];
    let mut is_heartbeat = false;
    while let Ok(count) = from_client.read(&mut buffer).await {
        if count == 0 {
            break;
        }
        let sent = buffer.get(..count).unwrap_or_default();
        is_heartbeat = is_heartbeat || sent.windows(5).any(|word| word == b"beat(");
        if has_response.swap(false, Ordering::SeqCst) && !is_heartbeat {
            state.round_trips.fetch_add(1, Ordering::SeqCst);
        }
        let is_last = state.left.fetch_sub(1, Ordering::SeqCst) == 0;
        if is_last {
            state.cuts.fetch_add(1, Ordering::SeqCst);
            let kind = *state.kind.lock().expect("a lock");
            match kind {
                Cut::Request => break,
                Cut::Response | Cut::Fatal | Cut::Flow => drop(silence.send(true)),
                Cut::Late => {
                    state.late.lock().expect("a lock").push((to_server, sent.to_vec()));
                    responses.abort();
                    return;
                }
            }
        }
        if to_server.write_all(buffer.get(..count).unwrap_or_default()).await.is_err() {
            break;
        }
        if is_last {
            let Ok(mut from_server) = responses.await else { return };
            drop(from_client);
            // The server responds to a pipeline in pieces. It would stop before the COMMIT if it could not send one of them.
            let _ = to_server.shutdown().await;
            let _ = tokio::io::copy(&mut from_server, &mut tokio::io::sink()).await;
            return;
        }
    }
    responses.abort();
}

//! The TCP proxy between a lab's networks. It accepts connections in the source's border and forwards them from the destination's
//! border, with added latency.
//!
//! Like a real link, it delivers bytes in order after half the round trip, charges a new connection one more round trip, and
//! propagates resets and half-closes. Unlike a real link, `connect` succeeds before the far end is tried, so a refused connection
//! looks like an immediate reset, and the near border responds to `ping`. Partitions (see [`super::namespaces`]) and hangs happen
//! outside the proxy.
//!
//! It can also drop a response. It discards the next response from a port that contains given bytes and resets the client's
//! connection, while the server completes the request. This makes the outcome of a COMMIT unknown.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener as StdListener};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::component::{self, Component, Home};
use super::namespaces;
use super::plan::{Link, Name, Place, ports};

/// Size of one read.
const READ_BYTES_MAX: usize = 64 * 1024;
/// Maximum reads in flight per direction. With [`READ_BYTES_MAX`] this bounds a connection's buffer.
const READS_IN_FLIGHT_MAX: usize = 64;
/// The maximum round-trip time.
const ROUND_TRIP_MS_MAX: u64 = 10_000;
/// How long the server may continue after its response was dropped.
const FINISHING: Duration = Duration::from_secs(10);
/// The TCP keepalive interval and probe count.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEPALIVE_PROBES: u32 = 60;
/// The precision of extra latency.
const SLOWED_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A real link drops no connection of a surge, whereas the standard library's backlog of 128 would.
const BACKLOG: i32 = 4096;
/// Backoff after `accept` fails because the process is out of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// The proxy's component.
pub fn component(lab: &Name, round_trip_ms: u64, link: Link) -> anyhow::Result<Component> {
    // Run a copy, because this binary may be rebuilt while the lab is running.
    let own = lab.directory().join("xtask");
    std::fs::copy("/proc/self/exe", &own).with_context(|| format!("this program cannot be copied to {}", own.display()))?;
    let link = if link == Link::Packets { "--link=packets" } else { "--link=proxy" };
    let command =
        [&*own.to_string_lossy(), "lab", "--name", &lab.to_string(), "wire", link, "--round-trip-ms", &round_trip_ms.to_string()]
            .map(str::to_owned);
    Ok(Component {
        home: Home::Between,
        name: "wire".to_owned(),
        command: command.to_vec(),
        environment: Vec::new(),
        as_postgres: false,
        phase: 0,
    })
}

/// Sends a command to a lab's proxy: `round-trip MS`, `slow FROM TO PORT MS`, `unslow`, `lose PORT HEX TIMES` or `lost`.
///
/// # Errors
/// If the proxy is not running or rejects the command.
pub fn ask(lab: &Name, what: &str) -> anyhow::Result<String> {
    let path = socket(lab);
    let mut stream = UnixStream::connect(&path).with_context(|| format!("cannot reach the proxy at {}", path.display()))?;
    writeln!(stream, "{what}")?;
    let mut response = String::new();
    BufReader::new(stream).read_line(&mut response)?;
    match response.trim_end().strip_prefix("ok") {
        Some(rest) => Ok(rest.trim_start().to_owned()),
        None => bail!("the proxy rejects {what:?}: {}", response.trim_end()),
    }
}

fn socket(lab: &Name) -> PathBuf {
    component::directory(lab, Home::Between, "wire").join("control")
}

/// Settings that can change while connections are open.
#[derive(Default)]
struct Settings {
    /// One-way latency, microseconds.
    one_way_us: AtomicU64,
    /// The responses to drop, by port.
    losses: Mutex<BTreeMap<u16, Loss>>,
    /// The number of responses dropped so far.
    lost: AtomicU64,
    /// Extra latency in one direction. Port 0 stands for all ports.
    slowed: Mutex<BTreeMap<Direction, Duration>>,
}

/// One direction of the connections to a port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Direction {
    from: IpAddr,
    to: IpAddr,
    server_port: u16,
}

/// A rule for dropping responses.
struct Loss {
    holding: Vec<u8>,
    times: u64,
}

impl Settings {
    fn one_way(&self) -> Duration {
        Duration::from_micros(self.one_way_us.load(Ordering::Relaxed))
    }

    fn extra_latency(&self, direction: Direction) -> Duration {
        let slowed = self.slowed.lock().unwrap_or_else(PoisonError::into_inner);
        let all_ports = Direction { server_port: 0, ..direction };
        slowed.get(&direction).or_else(|| slowed.get(&all_ports)).copied().unwrap_or_default()
    }

    fn set_round_trip(&self, round_trip_ms: u64) -> anyhow::Result<()> {
        ensure!(round_trip_ms <= ROUND_TRIP_MS_MAX, "a round trip takes at most {ROUND_TRIP_MS_MAX} ms");
        self.one_way_us.store(round_trip_ms * 1000 / 2, Ordering::Relaxed);
        Ok(())
    }

    /// The bytes that mark a response from this port for dropping, if any drops remain.
    fn to_lose(&self, port: u16) -> Option<Vec<u8>> {
        let losses = self.losses.lock().unwrap_or_else(PoisonError::into_inner);
        losses.get(&port).filter(|loss| loss.times > 0).map(|loss| loss.holding.clone())
    }

    /// Uses up one drop for this port. Returns false if none remains.
    fn lose(&self, port: u16) -> bool {
        let mut losses = self.losses.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(loss) = losses.get_mut(&port).filter(|loss| loss.times > 0) else {
            return false;
        };
        loss.times -= 1;
        self.lost.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn execute(&self, line: &str) -> anyhow::Result<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["round-trip", milliseconds] => {
                self.set_round_trip(milliseconds.parse().context("invalid milliseconds")?)?;
                Ok(String::new())
            }
            ["lose", port, holding, times] => {
                let port = port.parse().context("invalid port")?;
                let loss = Loss { holding: from_hex(holding)?, times: times.parse().context("invalid count")? };
                self.losses.lock().unwrap_or_else(PoisonError::into_inner).insert(port, loss);
                Ok(String::new())
            }
            ["slow", from, to, port, milliseconds] => {
                let direction = Direction { from: from.parse()?, to: to.parse()?, server_port: port.parse()? };
                let latency = Duration::from_millis(milliseconds.parse()?);
                self.slowed.lock().unwrap_or_else(PoisonError::into_inner).insert(direction, latency);
                Ok(String::new())
            }
            ["unslow"] => {
                self.slowed.lock().unwrap_or_else(PoisonError::into_inner).clear();
                Ok(String::new())
            }
            ["lost"] => Ok(self.lost.load(Ordering::Relaxed).to_string()),
            _ => bail!("unknown command {line:?}"),
        }
    }
}

fn from_hex(text: &str) -> anyhow::Result<Vec<u8>> {
    ensure!(
        !text.is_empty() && text.len().is_multiple_of(2) && text.is_ascii(),
        "bytes are written as pairs of hexadecimal digits"
    );
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).context("not hexadecimal")).collect()
}

/// Creates sockets in one namespace.
type Maker = std::sync::mpsc::Sender<oneshot::Sender<std::io::Result<TcpSocket>>>;

/// Runs a lab's link. Never returns on success.
///
/// # Errors
/// If a border cannot be entered or a port cannot be bound.
pub fn run(lab: &Name, round_trip_ms: u64, link: Link) -> anyhow::Result<()> {
    let settings = Arc::new(Settings::default());
    settings.set_round_trip(round_trip_ms)?;
    let control = control(&socket(lab))?;
    let _runtime = if link == Link::Packets {
        let settings = settings.clone();
        super::packets::start(lab, move || settings.one_way())?;
        None
    } else {
        Some(start_proxy(lab, &settings)?)
    };
    println!("the link is ready");
    for stream in control.incoming() {
        let Ok(stream) = stream else { continue };
        // A client that leaves without reading the response is not an error.
        let _ = response(&stream, &settings);
    }
    Ok(())
}

/// The proxy runs until the returned runtime is dropped.
fn start_proxy(lab: &Name, settings: &Arc<Settings>) -> anyhow::Result<tokio::runtime::Runtime> {
    // Each connection takes two sockets, so raise the limit to its maximum.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum })
        .context("cannot raise the limit on open files")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut makers = BTreeMap::new();
    let mut listeners = Vec::new();
    for place in Place::ALL {
        let border = lab.border_namespace(place);
        listeners.extend(listen(&border)?);
        makers.insert(place, maker(border)?);
    }
    let makers = Arc::new(makers);
    for listener in listeners {
        let settings = settings.clone();
        let makers = makers.clone();
        let listener = {
            let _in_runtime = runtime.enter();
            TcpListener::from_std(listener)?
        };
        runtime.spawn(accept(listener, makers, settings));
    }
    Ok(runtime)
}

fn control(path: &Path) -> anyhow::Result<UnixListener> {
    // Remove the socket of a killed proxy.
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path).with_context(|| format!("{} cannot be listened on", path.display()))
}

fn response(stream: &UnixStream, settings: &Settings) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let mut stream = stream;
    match settings.execute(line.trim_end()) {
        Ok(response) => writeln!(stream, "ok {response}"),
        Err(error) => writeln!(stream, "error {error:#}"),
    }
}

/// Listens in a border on all forwarded ports and all addresses.
fn listen(border: &str) -> anyhow::Result<Vec<StdListener>> {
    namespaces::within(border, || {
        let mut listeners = Vec::new();
        for port in ports::carried() {
            let listener = StdListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
            rustix::net::listen(&listener, BACKLOG)?;
            listener.set_nonblocking(true)?;
            listeners.push(listener);
        }
        Ok::<_, std::io::Error>(listeners)
    })?
    .with_context(|| format!("{border}: a port cannot be listened on"))
}

/// Starts a thread inside a border that creates outgoing sockets there.
fn maker(border: String) -> anyhow::Result<Maker> {
    let (maker, wanted) = std::sync::mpsc::channel::<oneshot::Sender<std::io::Result<TcpSocket>>>();
    let (ready, is_ready) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let ended = namespaces::within(&border, || {
            // The receiver is gone only if the process is exiting.
            let _ = ready.send(());
            for response in wanted {
                let _ = response.send(TcpSocket::new_v4());
            }
        });
        if let Err(error) = ended {
            eprintln!("{error:#}");
        }
    });
    is_ready.recv().context("a border cannot be entered")?;
    Ok(maker)
}

async fn accept(listener: TcpListener, makers: Arc<BTreeMap<Place, Maker>>, settings: Arc<Settings>) {
    loop {
        match listener.accept().await {
            Ok((near, _)) => {
                tokio::spawn(carry(near, makers.clone(), settings.clone()));
            }
            Err(error) => {
                eprintln!("accepting: {error}");
                sleep(ACCEPT_AGAIN).await;
            }
        }
    }
}

/// Forwards one connection until it ends.
async fn carry(near: TcpStream, makers: Arc<BTreeMap<Place, Maker>>, settings: Arc<Settings>) {
    let Ok(SocketAddr::V4(to)) = near.local_addr() else { return };
    match reach(&near, to, &makers, &settings).await {
        Ok(far) => join(near, far, to.port(), &settings).await,
        Err(_) => reset(&near),
    }
}

async fn reach(
    near: &TcpStream,
    to: SocketAddrV4,
    makers: &BTreeMap<Place, Maker>,
    settings: &Settings,
) -> anyhow::Result<TcpStream> {
    near.set_nodelay(true)?;
    enable_keepalive(near)?;
    let place = Place::of_address(*to.ip()).context("unknown destination")?;
    let maker = makers.get(&place).context("unknown destination")?;
    // Charge the round trip of the TCP handshake.
    sleep(2 * settings.one_way()).await;
    let (response, made) = oneshot::channel();
    maker.send(response).ok().context("the border is gone")?;
    let far = made.await??.connect(SocketAddr::new(IpAddr::V4(*to.ip()), to.port())).await?;
    far.set_nodelay(true)?;
    enable_keepalive(&far)?;
    Ok(far)
}

/// Enables TCP keepalive. A peer that exits during a partition cannot notify the other end. Keepalive makes that end learn of it
/// after the heal, as it would without the proxy. The timeout is longer than any partition in the lab.
fn enable_keepalive(stream: &TcpStream) -> std::io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?)
}

/// Makes closing the socket send a reset.
fn reset(stream: &TcpStream) {
    // This fails only if the connection has already ended.
    let _ = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

/// An event in flight in one direction of a connection.
enum InFlight {
    Bytes(Vec<u8>),
    /// The sender closed its side.
    Close,
    /// The sender reset the connection.
    Reset,
    /// A dropped response. Nothing after it is delivered.
    Loss,
}

/// How one direction of a connection ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The sender closed its side, and that was forwarded.
    Closed,
    /// One end failed.
    Broken,
    /// A response was dropped.
    Lost,
}

/// Forwards between the two ends of a connection.
async fn join(mut near: TcpStream, mut far: TcpStream, port: u16, settings: &Settings) {
    let (Ok(client), Ok(server)) = (near.peer_addr(), near.local_addr()) else { return reset(&far) };
    let to_server = Direction { from: client.ip(), to: server.ip(), server_port: port };
    let to_client = Direction { from: server.ip(), to: client.ip(), server_port: port };
    let end = {
        let (near_reads, near_writes) = near.split();
        let (far_reads, far_writes) = far.split();
        let mut there = pin!(travel(near_reads, far_writes, to_server, None, settings));
        let mut back = pin!(travel(far_reads, near_writes, to_client, Some(port), settings));
        // After one side closes, the other may still send.
        tokio::select! {
            end = &mut there => if end == End::Closed { back.await } else { end },
            end = &mut back => if end == End::Closed { there.await } else { end },
        }
    };
    if end != End::Closed {
        reset(&near);
    }
    match end {
        End::Closed => {}
        End::Broken => reset(&far),
        End::Lost => {
            // The client gets nothing more, and the server finishes its request.
            drop(near);
            let mut rest = vec![0; READ_BYTES_MAX];
            // Discard the rest of the response.
            let _ = timeout(FINISHING, async { while far.read(&mut rest).await.is_ok_and(|count| count > 0) {} }).await;
        }
    }
}

/// Forwards one direction with the one-way latency.
async fn travel(
    from: ReadHalf<'_>,
    to: WriteHalf<'_>,
    direction: Direction,
    answers_of: Option<u16>,
    settings: &Settings,
) -> End {
    let (departing, arriving) = mpsc::channel(READS_IN_FLIGHT_MAX);
    tokio::select! {
        end = arrive(to, arriving, || settings.extra_latency(direction)) => end,
        () = depart(from, departing, answers_of, settings) => End::Broken,
    }
}

async fn arrive(
    mut to: WriteHalf<'_>,
    mut arriving: mpsc::Receiver<(Instant, InFlight)>,
    extra_latency: impl Fn() -> Duration,
) -> End {
    while let Some((due, what)) = arriving.recv().await {
        sleep_until(due).await;
        // Polled, so that `unslow` also releases what is already in flight.
        while due.elapsed() < extra_latency() {
            sleep(SLOWED_POLL_INTERVAL).await;
        }
        match what {
            InFlight::Bytes(bytes) => {
                if to.write_all(&bytes).await.is_err() {
                    return End::Broken;
                }
            }
            InFlight::Close => return if to.shutdown().await.is_ok() { End::Closed } else { End::Broken },
            InFlight::Reset => return End::Broken,
            InFlight::Loss => return End::Lost,
        }
    }
    End::Broken
}

/// Reads and queues events. Never returns, because only their delivery ends a direction.
async fn depart(
    mut from: ReadHalf<'_>,
    departing: mpsc::Sender<(Instant, InFlight)>,
    answers_of: Option<u16>,
    settings: &Settings,
) {
    let mut buffer = vec![0; READ_BYTES_MAX];
    // The tail of the previous read, because the text may span two reads.
    let mut before: Vec<u8> = Vec::new();
    loop {
        let mut what = match from.read(&mut buffer).await {
            Ok(0) => InFlight::Close,
            Ok(count) => InFlight::Bytes(buffer.get(..count).unwrap_or_default().to_vec()),
            Err(_) => InFlight::Reset,
        };
        if let InFlight::Bytes(bytes) = &what
            && let Some((port, holding)) = answers_of.and_then(|port| Some((port, settings.to_lose(port)?)))
        {
            before.extend_from_slice(bytes);
            if before.windows(holding.len()).any(|window| window == holding) && settings.lose(port) {
                what = InFlight::Loss;
            }
            before.drain(..before.len().saturating_sub(holding.len() - 1));
        }
        let is_last = !matches!(what, InFlight::Bytes(_));
        let sent = departing.send((Instant::now() + settings.one_way(), what)).await;
        if is_last || sent.is_err() {
            return std::future::pending().await;
        }
    }
}

#[cfg(test)]
mod tests;

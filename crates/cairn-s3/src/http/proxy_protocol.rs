//! The PROXY protocol, versions 1 and 2, with which a load balancer names the client of a TCP connection (ADR 68).
//!
//! The gateway reads the header only on a dedicated port, and only from listed addresses. That port requires the header. If it
//! were optional, a load balancer that sends no header would pass on one that a client has forged.

use std::net::SocketAddr;
use std::time::Duration;

use ipnet::IpNet;
use parking_lot::Mutex;
use ppp::{v1, v2};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

use super::client::parse_network;
use crate::observe::RequestMetrics;

/// The size limit of a header. Load balancers add a few hundred bytes of extensions at most.
pub(crate) const HEADER_BYTES_MAX: usize = 4096;
/// The shortest header of either version, which is `PROXY UNKNOWN` with its line end.
const HEADER_BYTES_MIN: usize = 15;
/// The longest header of version 1.
const LINE_BYTES_MAX: usize = 107;
/// The size of a header of version 2, up to and including its length field.
const FIXED_BYTES: usize = 16;
/// At most one rejection is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const NO_HEADER: &str = "it did not start with a valid header; enable the PROXY protocol on the load balancer";

/// A listener whose connections start with a PROXY protocol header.
pub struct ProxyPort {
    /// The listener.
    pub listener: TcpListener,
    /// The load balancers. Each can claim any client's address.
    pub from: Vec<IpNet>,
}

/// Parses the address or network of a load balancer.
pub fn parse_balancer(text: &str) -> Result<IpNet, &'static str> {
    let network = parse_network(text)?;
    if network.prefix_len() == 0 {
        return Err("this would let every client choose its own address; list only the load balancers");
    }
    Ok(network)
}

/// Decides which connections of a [`ProxyPort`] are served, and for which client.
pub(super) struct Balancers {
    networks: Vec<IpNet>,
    logged: Mutex<Option<Instant>>,
}

/// The connection must be closed.
pub(super) struct Rejected;

impl Balancers {
    pub(super) fn new(networks: Vec<IpNet>) -> Self {
        Self { networks, logged: Mutex::default() }
    }

    /// Reads the header and nothing after it, and returns the client that it names. If it names none, the result is `None` and
    /// never the load balancer's own address, because a policy may allow the load balancer's network.
    pub(super) async fn client(
        &self,
        stream: &mut TcpStream,
        peer: SocketAddr,
        time_max: Duration,
        metrics: &RequestMetrics,
    ) -> Result<Option<SocketAddr>, Rejected> {
        let reason = if self.networks.iter().any(|network| network.contains(&peer.ip().to_canonical())) {
            match timeout(time_max, read(stream)).await {
                // A client on the load balancer's host must not get what the gateway allows on its own loopback.
                Ok(Ok(client)) => return Ok(client.filter(|client| !client.ip().to_canonical().is_loopback())),
                // A TCP health check sends nothing.
                Ok(Err(ReadError::NoBytes)) => return Err(Rejected),
                Ok(Err(ReadError::Invalid(reason))) => reason,
                Err(_) => "its header did not arrive in time",
            }
        } else {
            "its address is not in s3.proxy_protocol_from"
        };
        metrics.proxy_protocol_rejected.add(1);
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(%peer, reason, "closed a connection to the PROXY protocol port");
        }
        Err(Rejected)
    }
}

/// Why a connection has no header.
enum ReadError {
    /// The connection ended before its first byte.
    NoBytes,
    /// The header is invalid or incomplete, for this reason.
    Invalid(&'static str),
}

async fn read(stream: &mut TcpStream) -> Result<Option<SocketAddr>, ReadError> {
    let mut header = Vec::with_capacity(LINE_BYTES_MAX);
    loop {
        let missing = match parse(&header).map_err(ReadError::Invalid)? {
            Parsed::Complete(client) => return Ok(client),
            Parsed::Lacks(bytes) => bytes,
        };
        let received = (&mut *stream).take(missing as u64).read_buf(&mut header).await;
        if matches!(received, Ok(0) | Err(_)) {
            return Err(if header.is_empty() { ReadError::NoBytes } else { ReadError::Invalid(NO_HEADER) });
        }
    }
}

/// The state of a header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// At least this many more bytes belong to it.
    Lacks(usize),
    /// The header is complete. It names no client for the load balancer's own connections, or for protocols other than TCP.
    Complete(Option<SocketAddr>),
}

/// Parses the start of a connection, which must not be longer than earlier calls have asked for.
pub(crate) fn parse(header: &[u8]) -> Result<Parsed, &'static str> {
    if header.len() < HEADER_BYTES_MIN {
        return Ok(Parsed::Lacks(HEADER_BYTES_MIN - header.len()));
    }
    if header.starts_with(b"PROXY ") {
        if !header.ends_with(b"\n") && header.len() < LINE_BYTES_MAX {
            return Ok(Parsed::Lacks(1));
        }
        let line = v1::Header::try_from(header).ok().filter(|line| line.header.len() == header.len());
        return Ok(Parsed::Complete(match line.ok_or(NO_HEADER)?.addresses {
            v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
            v1::Addresses::Tcp6(ends) => Some((ends.source_address, ends.source_port).into()),
            v1::Addresses::Unknown => None,
        }));
    }
    match v2::Header::try_from(header) {
        Ok(v2::Header { command: v2::Command::Proxy, protocol: v2::Protocol::Stream, addresses, .. }) => {
            Ok(Parsed::Complete(match addresses {
                v2::Addresses::IPv4(ends) => Some((ends.source_address, ends.source_port).into()),
                v2::Addresses::IPv6(ends) => Some((ends.source_address, ends.source_port).into()),
                v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
            }))
        }
        Ok(_) => Ok(Parsed::Complete(None)),
        Err(v2::ParseError::Incomplete(length)) => Ok(Parsed::Lacks(FIXED_BYTES - length)),
        Err(v2::ParseError::Partial(_, length)) if FIXED_BYTES + length > HEADER_BYTES_MAX => Err("its header exceeds 4 KiB"),
        Err(v2::ParseError::Partial(received, length)) => Ok(Parsed::Lacks(length - received)),
        Err(_) => Err(NO_HEADER),
    }
}

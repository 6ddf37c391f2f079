//! An HTTP client that runs inside one of a lab's networks. It uses HTTP/1.0, so a response ends with its connection.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, SocketAddrV4, TcpStream};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use super::namespaces::within;
use super::plan::{Name, Place};

/// Timeout for connecting and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A response.
pub struct Response {
    pub status: u16,
    pub body: Vec<u8>,
}

impl Response {
    /// The body as JSON, or null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Sends a GET.
///
/// # Errors
/// On a connection error or timeout.
pub fn get(lab: &Name, from: Place, to: SocketAddrV4, path: &str) -> anyhow::Result<Response> {
    request(lab, from, to, "GET", path, b"")
}

/// Sends a request with a body.
///
/// # Errors
/// On a connection error or timeout.
pub fn request(lab: &Name, from: Place, to: SocketAddrV4, method: &str, path: &str, body: &[u8]) -> anyhow::Result<Response> {
    let exchange = || -> std::io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect_timeout(&SocketAddr::V4(to), TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let head = format!(
            "{method} {path} HTTP/1.0\r\nHost: {to}\r\nContent-Type: application/octet-stream\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes())?;
        stream.write_all(body)?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(response)
    };
    let response =
        within(&lab.namespace(from), exchange)?.with_context(|| format!("{method} http://{to}{path} got no response"))?;
    parse(response).with_context(|| format!("the response to {method} http://{to}{path} is not HTTP"))
}

/// Whether a request timed out, as opposed to being refused or reset.
pub fn is_timeout(error: &anyhow::Error) -> bool {
    let kind = error.root_cause().downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::TimedOut | ErrorKind::WouldBlock))
}

/// A persistent connection.
pub struct Connection {
    stream: TcpStream,
    to: SocketAddrV4,
}

impl Connection {
    /// Connects.
    ///
    /// # Errors
    /// On a connection error or timeout.
    pub fn open(lab: &Name, from: Place, to: SocketAddrV4) -> anyhow::Result<Self> {
        let stream = within(&lab.namespace(from), || TcpStream::connect_timeout(&SocketAddr::V4(to), TIMEOUT))?;
        Ok(Self { stream: stream.with_context(|| format!("cannot connect to {to}"))?, to })
    }

    /// Sends a GET and reads the start of the response.
    ///
    /// # Errors
    /// On timeout. The response may still arrive later.
    pub fn exchange(&mut self, path: &str, seconds_max: u64) -> anyhow::Result<String> {
        self.stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", self.to).as_bytes())?;
        self.read(seconds_max)
    }

    /// Reads the start of a response and returns its first and last lines.
    ///
    /// # Errors
    /// On timeout.
    pub fn read(&mut self, seconds_max: u64) -> anyhow::Result<String> {
        self.stream.set_read_timeout(Some(Duration::from_secs(seconds_max)))?;
        let mut piece = vec![0; 4096];
        let count = self.stream.read(&mut piece)?;
        let text = String::from_utf8_lossy(piece.get(..count).unwrap_or_default()).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        Ok(format!("{} {}", lines.first().unwrap_or(&""), lines.last().unwrap_or(&"")))
    }
}

fn parse(response: Vec<u8>) -> Option<Response> {
    let end = response.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&response[..end]).ok()?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    let mut body = response;
    body.drain(..end + 4);
    Some(Response { status, body })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_response_is_parsed() {
        let response = parse(b"HTTP/1.1 503 Service Unavailable\r\nA: b\r\n\r\n{\"a\": 1}".to_vec()).expect("a response");
        assert_eq!((response.status, response.json()["a"].as_u64()), (503, Some(1)));
        assert!(parse(b"HTTP/1.1 200 OK\r\n".to_vec()).is_none());
        assert!(parse(b"SSH-2.0\r\n\r\n".to_vec()).is_none());
    }
}

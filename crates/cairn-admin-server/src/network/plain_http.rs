//! Tells a client that sends plain HTTP to a TLS port what is wrong. Such a client could not read a TLS alert.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The time limit of [`linger`].
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// The size limit of [`linger`].
const LINGER_BYTES_MAX: u64 = 64 << 10;
/// The first byte of a TLS connection (RFC 8446, section 5.1).
const TLS_HANDSHAKE_RECORD: u8 = 22;

/// What a listener responds to plain HTTP, with status 400.
#[derive(Clone, Copy)]
pub struct PlainHttpResponse {
    /// The media type of the body.
    pub content_type: &'static str,
    /// The cause and the next step.
    pub body: &'static str,
}

/// Returns the connection unread if it starts with a TLS handshake. Otherwise sends the response, and closes it.
pub async fn require_tls(mut stream: TcpStream, response: PlainHttpResponse) -> io::Result<TcpStream> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || first == [TLS_HANDSHAKE_RECORD] {
        return Ok(stream);
    }
    let PlainHttpResponse { content_type, body } = response;
    let headers = format!("content-type: {content_type}; charset=utf-8\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
    linger(stream).await;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
}

/// Discards input briefly before closing. Closing a socket with unread input sends a reset, which can destroy the rejection
/// before the client reads it.
pub(super) async fn linger(mut stream: TcpStream) {
    let reading = async {
        let _ = stream.shutdown().await;
        let mut rest = (&mut stream).take(LINGER_BYTES_MAX);
        let _ = tokio::io::copy(&mut rest, &mut tokio::io::sink()).await;
    };
    let _ = tokio::time::timeout(LINGER_TIMEOUT, reading).await;
}

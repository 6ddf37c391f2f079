//! Sends requests that were written as HTTP/1.1 over HTTP/2.
//!
//! A test registers an address as HTTP/2 once. All HTTP/1.1 bytes sent there are then translated.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::wire::TestResponse;

static HTTP2_ADDRESSES: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());

/// Keeps an address registered. The registration must end with its server, because a later server may get the same port.
#[must_use]
pub struct Registration(SocketAddr);

impl Drop for Registration {
    fn drop(&mut self) {
        let mut addresses = HTTP2_ADDRESSES.lock();
        if let Some(position) = addresses.iter().position(|address| *address == self.0) {
            addresses.swap_remove(position);
        }
    }
}

/// Uses cleartext HTTP/2 for this address.
pub fn enable_for(address: SocketAddr) -> Registration {
    HTTP2_ADDRESSES.lock().push(address);
    Registration(address)
}

/// Whether this address uses HTTP/2.
#[must_use]
pub fn is_enabled_for(address: SocketAddr) -> bool {
    HTTP2_ADDRESSES.lock().contains(&address)
}

/// A connection. A background task drives it until it and its streams are dropped.
#[derive(Clone)]
pub struct Connection(SendRequest<Bytes>);

/// Parses an HTTP/1.1 request into its headers and body.
pub fn request(bytes: &[u8]) -> io::Result<(Request<()>, Bytes)> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n").ok_or_else(|| io::Error::other("no end of the head"))?;
    let head = std::str::from_utf8(&bytes[..end]).map_err(io::Error::other)?;
    let mut lines = head.split("\r\n");
    let mut first = lines.next().unwrap_or_default().split(' ');
    let method = first.next().unwrap_or_default();
    let target = first.next().unwrap_or_default();
    let headers = lines.filter_map(|line| line.split_once(':')).map(|(name, value)| (name.to_ascii_lowercase(), value.trim()));
    let headers: Vec<_> = headers.collect();
    let host = headers.iter().find(|(name, _)| name == "host").map_or("localhost", |(_, value)| *value);
    let mut request = Request::builder().method(method).uri(format!("http://{host}{target}"));
    // `Host` becomes the authority, and HTTP/2 forbids connection-specific headers.
    for (name, value) in headers.iter().filter(|(name, _)| !matches!(name.as_str(), "host" | "connection" | "transfer-encoding"))
    {
        request = request.header(name, *value);
    }
    let request = request.body(()).map_err(io::Error::other)?;
    Ok((request, Bytes::copy_from_slice(&bytes[end + 4..])))
}

impl Connection {
    /// Connects.
    pub async fn open(address: SocketAddr) -> io::Result<Self> {
        Self::over(TcpStream::connect(address).await?).await
    }

    /// Starts HTTP/2 on an existing stream.
    pub async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<Self> {
        let mut builder = h2::client::Builder::new();
        // A large window, so that an unread response does not block the others.
        builder.initial_connection_window_size(16 << 20);
        let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Sends the headers. The caller sends any body on the returned stream.
    pub async fn begin(&mut self, head: Request<()>, has_body: bool) -> io::Result<(ResponseFuture, SendStream<Bytes>)> {
        let mut ready = self.0.clone().ready().await.map_err(io::Error::other)?;
        ready.send_request(head, !has_body).map_err(io::Error::other)
    }

    /// Sends a request that was written as HTTP/1.1, and reads the response.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<TestResponse> {
        let (head, body) = request(bytes)?;
        let (pending_response, mut sending) = self.begin(head, !body.is_empty()).await?;
        let body = async {
            // A server that has responded may reset the rest of the body.
            let _ = send_all(&mut sending, body).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            result = read_response(pending_response) => result,
            () = body => unreachable!("it is pending"),
        }
    }
}

/// Sends a whole body and ends the stream, subject to flow control.
pub async fn send_all(stream: &mut SendStream<Bytes>, mut body: Bytes) -> Result<(), h2::Error> {
    while !body.is_empty() {
        stream.reserve_capacity(body.len());
        while stream.capacity() == 0 {
            match std::future::poll_fn(|context| stream.poll_capacity(context)).await {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            }
        }
        let count = stream.capacity().min(body.len());
        stream.send_data(body.split_to(count), body.is_empty())?;
    }
    Ok(())
}

/// Reads a whole response.
pub async fn read_response(pending_response: ResponseFuture) -> io::Result<TestResponse> {
    let (head, mut body) = pending_response.await.map_err(io::Error::other)?.into_parts();
    let mut result = head_of(&Response::from_parts(head, ()));
    while let Some(piece) = next_piece(&mut body).await? {
        result.body.extend_from_slice(&piece);
    }
    Ok(result)
}

/// The next bytes of a response body, or `None` at its end.
pub async fn next_piece(body: &mut RecvStream) -> io::Result<Option<Bytes>> {
    let Some(piece) = body.data().await else { return Ok(None) };
    let piece = piece.map_err(io::Error::other)?;
    let _ = body.flow_control().release_capacity(piece.len());
    Ok(Some(piece))
}

/// The status and headers of a response.
#[must_use]
pub fn head_of(response: &Response<()>) -> TestResponse {
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let headers = response.headers().iter().map(|(name, value)| (name.as_str().to_owned(), text(value))).collect();
    TestResponse { status: response.status().as_u16(), headers, body: Vec::new() }
}

/// Opens a connection for one request that was written as HTTP/1.1.
pub(super) async fn exchange(address: SocketAddr, bytes: &[u8]) -> io::Result<TestResponse> {
    Connection::open(address).await?.send(bytes).await
}

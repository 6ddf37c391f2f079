//! A minimal HTTP/1.1 client.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// An HTTP response.
#[derive(Debug, Clone, Default)]
pub struct TestResponse {
    /// The status.
    pub status: u16,
    /// The headers in order, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl TestResponse {
    /// The first header with this name.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The raw text of the first XML element with this name.
    #[must_use]
    pub fn element(&self, name: &str) -> Option<String> {
        self.elements(name).into_iter().next()
    }

    /// The raw text of all XML elements with this name.
    #[must_use]
    pub fn elements(&self, name: &str) -> Vec<String> {
        let text = self.text();
        let open = format!("<{name}>");
        let close = format!("</{name}>");
        text.split(&open).skip(1).filter_map(|rest| rest.split(&close).next()).map(str::to_owned).collect()
    }

    /// The S3 error code, or an empty string.
    #[must_use]
    pub fn code(&self) -> String {
        self.element("Code").unwrap_or_default()
    }
}

pub(super) fn request_bytes(method: &str, target: &str, headers: &[(String, String)], body: &[u8]) -> Vec<u8> {
    let mut out = format!("{method} {target} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        out.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
    out
}

/// Opens a connection, sends bytes and reads one response, which may arrive before everything is sent. If the address uses HTTP/2
/// ([`super::http2::enable_for`]), the request is translated.
pub async fn exchange(address: SocketAddr, bytes: &[u8], is_head: bool) -> io::Result<TestResponse> {
    if super::http2::is_enabled_for(address) {
        return super::http2::exchange(address, bytes).await;
    }
    let stream = TcpStream::connect(address).await?;
    let (reader, mut writer) = stream.into_split();
    let bytes = bytes.to_vec();
    let sending = tokio::spawn(async move {
        // A server that has responded may close the connection early.
        let _ = writer.write_all(&bytes).await;
        writer
    });
    let response = read_response(&mut BufReader::new(reader), is_head).await;
    sending.abort();
    response
}

/// Reads one response, skipping `100 Continue`.
pub async fn read_response(reader: &mut (impl AsyncBufRead + Unpin), is_head: bool) -> io::Result<TestResponse> {
    loop {
        let mut response = read_head(reader).await?;
        if response.status == 100 {
            continue;
        }
        if is_head || response.status == 204 || response.status == 304 {
            return Ok(response);
        }
        if response.header("transfer-encoding").is_some_and(|coding| coding.eq_ignore_ascii_case("chunked")) {
            response.body = read_chunks(reader).await?;
        } else if let Some(length) = response.header("content-length") {
            let length = length.parse().map_err(io::Error::other)?;
            response.body = vec![0; length];
            reader.read_exact(&mut response.body).await?;
        } else {
            reader.read_to_end(&mut response.body).await?;
        }
        return Ok(response);
    }
}

async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    if reader.read_line(&mut line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}

/// Reads the status and headers of a response, and leaves the body to the caller.
pub async fn read_head(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<TestResponse> {
    let line = read_line(reader).await?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok());
    let mut response = TestResponse { status: status.ok_or_else(|| io::Error::other(line))?, ..TestResponse::default() };
    loop {
        let line = read_line(reader).await?;
        if line.is_empty() {
            return Ok(response);
        }
        let (name, value) = line.split_once(':').ok_or_else(|| io::Error::other(line.clone()))?;
        response.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
}

async fn read_chunks(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let length = usize::from_str_radix(&read_line(reader).await?, 16).map_err(io::Error::other)?;
        let mut chunk = vec![0; length];
        reader.read_exact(&mut chunk).await?;
        body.extend_from_slice(&chunk);
        read_line(reader).await?;
        if length == 0 {
            return Ok(body);
        }
    }
}

//! A gRPC server for unary calls on a Unix socket (<https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>).

use std::convert::Infallible;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::net::UnixListener;

use crate::gateway::GatewayError;
use crate::operator::Failure;

/// The size limit of a request.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Each message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;
/// The backoff after `accept` fails.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// The ASCII characters that `grpc-message` must escape.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The status codes of a failed call (<https://grpc.io/docs/guides/status-codes/>).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    InvalidArgument = 3,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    FailedPrecondition = 9,
    Unimplemented = 12,
    Unavailable = 14,
}

impl Code {
    /// Returns a status with this code.
    pub fn because(self, message: impl Into<String>) -> Status {
        Status { code: self, message: message.into() }
    }
}

/// A failed call. The sidecar shows its message to users, in an event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    pub code: Code,
    pub message: String,
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let code = if matches!(failure, Failure::Stalled { .. }) { Code::FailedPrecondition } else { Code::Unavailable };
        code.because(failure.to_string())
    }
}

impl From<GatewayError> for Status {
    fn from(error: GatewayError) -> Self {
        Failure::from(error).into()
    }
}

impl From<kube::Error> for Status {
    fn from(error: kube::Error) -> Self {
        Failure::from(error).into()
    }
}

/// Creates a socket for this user and group. It replaces a socket that an earlier process left behind, and nothing else.
pub fn bind(path: &Path) -> io::Result<UnixListener> {
    if let Ok(found) = std::fs::symlink_metadata(path) {
        if !found.file_type().is_socket() {
            return Err(io::Error::other("it exists and is not a socket"));
        }
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::Error::other("another process listens there"));
        }
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o660))?;
    Ok(listener)
}

/// Passes the path and the message of each call to `handler`. Never returns.
pub async fn serve<Calling>(listener: UnixListener, handler: impl Fn(String, Bytes) -> Calling + Clone + Send + 'static)
where
    Calling: Future<Output = Result<Vec<u8>, Status>> + Send + 'static,
{
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let handler = handler.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let handler = handler.clone();
            async move {
                let path = request.uri().path().to_owned();
                let outcome = match read(request.into_body()).await {
                    Ok(message) => handler(path, message).await,
                    Err(status) => Err(status),
                };
                let frames = frames(outcome).into_iter().map(Ok::<_, Infallible>);
                Response::builder()
                    .header(header::CONTENT_TYPE, "application/grpc")
                    .body(StreamBody::new(futures::stream::iter(frames)))
            }
        });
        cairn_jobs::spawn_bounded(async move {
            if let Err(error) = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await {
                tracing::debug!(%error, "a COSI connection ended with an error");
            }
        });
    }
}

async fn read(body: Incoming) -> Result<Bytes, Status> {
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.map_err(|error| {
        Code::InvalidArgument.because(format!("cannot read the request, which may have {REQUEST_BYTES_MAX} bytes: {error}"))
    })?;
    only_message(&body.to_bytes())
}

fn only_message(body: &Bytes) -> Result<Bytes, Status> {
    match body.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], rest)) if u32::from_be_bytes(*length) as usize == rest.len() => Ok(body.slice(PREFIX_BYTES..)),
        Some(([1, ..], _)) => Err(Code::Unimplemented.because("compressed messages are not supported")),
        _ => Err(Code::InvalidArgument.because("the request must hold exactly one gRPC message")),
    }
}

/// Returns the body and the trailers of a response.
fn frames(outcome: Result<Vec<u8>, Status>) -> Vec<Frame<Bytes>> {
    let mut trailers = HeaderMap::new();
    match outcome {
        Ok(message) => {
            trailers.insert("grpc-status", 0.into());
            let data = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            vec![Frame::data(data.into()), Frame::trailers(trailers)]
        }
        Err(Status { code, message }) => {
            trailers.insert("grpc-status", (code as u16).into());
            if let Ok(escaped) = HeaderValue::try_from(utf8_percent_encode(&message, ESCAPED).to_string()) {
                trailers.insert("grpc-message", escaped);
            }
            vec![Frame::trailers(trailers)]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_holds_exactly_one_uncompressed_message() {
        let read = |body: &'static [u8]| only_message(&Bytes::from_static(body)).map_err(|status| status.code);
        assert_eq!(read(b"\0\0\0\0\x02ab"), Ok(Bytes::from_static(b"ab")));
        assert_eq!(read(b"\0\0\0\0\0"), Ok(Bytes::new()));
        assert_eq!(read(b"\x01\0\0\0\x02ab"), Err(Code::Unimplemented));
        for malformed in [&b""[..], b"\0\0\0", b"\0\0\0\0\x03ab", b"\0\0\0\0\0\0\0\0\0\0"] {
            assert_eq!(read(malformed), Err(Code::InvalidArgument), "{malformed:?}");
        }
    }

    #[test]
    fn status_message_is_percent_encoded() {
        let frames = frames(Err(Code::NotFound.because("100 % é\n")));
        let trailers = frames[0].trailers_ref().unwrap();
        assert_eq!(trailers["grpc-status"], "5");
        assert_eq!(trailers["grpc-message"], "100 %25 %C3%A9%0A");
    }

    #[tokio::test]
    async fn only_an_abandoned_socket_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let file = directory.path().join("file");
        let first = bind(&socket).unwrap();
        assert!(bind(&socket).unwrap_err().to_string().contains("another process"));
        drop(first);
        bind(&socket).unwrap();
        std::fs::write(&file, "kept").unwrap();
        assert!(bind(&file).unwrap_err().to_string().contains("not a socket"));
        assert_eq!(std::fs::read(&file).unwrap(), b"kept");
    }
}

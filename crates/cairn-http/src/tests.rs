//! Tests of the client against scripted servers. The admin client's tests cover certificates.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixListener, UnixStream};

use super::*;

const LIMITS: Limits = Limits::new(Duration::from_secs(10), 8);
const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n12345678";

/// The request headers that each connection carried.
type Received = Arc<Mutex<Vec<String>>>;

/// Sends `response` for each request. Closes the connection after `count` of them.
async fn respond(stream: impl server::Stream, response: &str, count: usize, received: Received) {
    let position = received.lock().len();
    received.lock().push(String::new());
    let mut stream = BufReader::new(stream);
    for _ in 0..count {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await.unwrap_or(0) == 0 {
                return;
            }
        }
        received.lock()[position].push_str(&head);
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

async fn serve(response: &'static str, count: usize) -> (Origin, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = Origin::of(&format!("http://{}", listener.local_addr().unwrap()).parse().unwrap()).unwrap();
    let received = Received::default();
    let log = received.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, response, count, log.clone()));
        }
    });
    (origin, received)
}

async fn get(client: &Client) -> Result<Response<Bytes>, Error> {
    client.send(Request::get("/a?b").body(Bytes::new()).unwrap()).await
}

#[tokio::test]
async fn requests_share_a_connection_and_name_the_host() {
    let (origin, received) = serve(OK, 2).await;
    let client = Client::new(Server::tcp(&origin, None), LIMITS);
    for _ in 0..2 {
        assert_eq!(get(&client).await.unwrap().body(), "12345678");
    }
    assert_eq!(*received.lock(), [format!("GET /a?b HTTP/1.1\r\nhost: 127.0.0.1:{}\r\n\r\n", origin.port).repeat(2)]);
}

/// `a/../b` and `b` are different keys of a bucket.
#[tokio::test]
async fn a_path_is_sent_as_it_is() {
    let (origin, received) = serve(OK, 1).await;
    let path = "/bucket/a/../%2E/.//b";
    Client::new(Server::tcp(&origin, None), LIMITS).send(Request::get(path).body(Bytes::new()).unwrap()).await.unwrap();
    assert!(received.lock()[0].starts_with(&format!("GET {path} HTTP/1.1\r\n")));
}

#[tokio::test]
async fn a_proxy_that_refuses_is_not_bypassed() {
    let (origin, reached) = serve(OK, 1).await;
    let (address, asked) = serve("HTTP/1.1 403 Forbidden\r\n\r\n", 1).await;
    let proxy = Proxy { origin: address, authorization: Some(HeaderValue::from_static("Basic bWU6cA==")) };
    let error = get(&Client::new(Server::tcp_through(&origin, None, Some(proxy)), LIMITS)).await.unwrap_err();
    assert!(matches!(error, Error::Connect(_)) && error.to_string().contains("NO_PROXY"), "{error}");
    let head = asked.lock().concat();
    assert!(head.starts_with(&format!("CONNECT 127.0.0.1:{} ", origin.port)) && head.contains("Basic bWU6cA=="), "{head}");
    assert!(reached.lock().is_empty());
}

#[tokio::test]
async fn a_redirect_is_returned_and_a_closed_connection_is_replaced() {
    let (origin, received) =
        serve("HTTP/1.1 302 Found\r\nlocation: /c\r\nconnection: close\r\ncontent-length: 0\r\n\r\n", 1).await;
    let client = Client::new(Server::tcp(&origin, None), LIMITS);
    for _ in 0..2 {
        assert_eq!(get(&client).await.unwrap().status(), 302);
    }
    assert_eq!(received.lock().len(), 2);
}

#[tokio::test]
async fn each_failure_has_its_own_error_and_is_not_retried() {
    let error = async |response, count, limits| {
        let (origin, received) = serve(response, count).await;
        let error = get(&Client::new(Server::tcp(&origin, None), limits)).await.unwrap_err();
        assert_eq!(received.lock().len(), 1, "{error}");
        error
    };
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\n123456789\r\n0\r\n\r\n";
    assert!(matches!(error(chunked, 1, LIMITS).await, Error::TooLarge(8)));
    assert!(matches!(error("", 1, LIMITS).await, Error::NoResponse(_)));
    let partial = &OK[..OK.len() - 1];
    assert!(matches!(error(partial, 1, LIMITS).await, Error::Incomplete(_)));
    let stalled = error(partial, 2, Limits::new(Duration::from_millis(500), 8)).await;
    assert_eq!(stalled.to_string(), "no response within 0.5 s");
}

#[tokio::test]
async fn https_never_falls_back_to_plain_text() {
    let (origin, received) = serve(OK, 1).await;
    let client = Client::new(Server::tcp(&Origin { is_https: true, ..origin }, None), LIMITS);
    assert!(matches!(get(&client).await, Err(Error::Tls(_))));
    assert_eq!(received.lock().concat(), "");
}

#[tokio::test]
async fn a_unix_socket_is_opened_on_first_use() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("socket");
    let address = path.clone();
    let client = Client::new(Server::unix(move || UnixStream::connect(address.clone())), LIMITS);
    assert!(matches!(get(&client).await, Err(Error::Connect(error)) if error.kind() == io::ErrorKind::NotFound));
    let listener = UnixListener::bind(path).unwrap();
    tokio::spawn(async move { respond(listener.accept().await.unwrap().0, OK, 1, Received::default()).await });
    assert_eq!(get(&client).await.unwrap().body(), "12345678");
}

#[tokio::test]
async fn a_slow_connection_attempt_is_a_failure_to_connect() {
    let limits = Limits { connect_timeout: Some(Duration::from_millis(10)), ..LIMITS };
    let client = Client::new(Server::unix(std::future::pending), limits);
    assert!(matches!(get(&client).await, Err(Error::Connect(error)) if error.kind() == io::ErrorKind::TimedOut));
}

#[test]
fn origins_are_validated() {
    let of = |url: &str| Origin::of(&url.parse().unwrap()).map(|origin| (origin.is_https, origin.host, origin.port));
    assert_eq!(of("http://a.example/path?query"), Ok((false, "a.example".to_owned(), 80)));
    assert_eq!(of("HTTPS://[2001:db8::1]"), Ok((true, "2001:db8::1".to_owned(), 443)));
    assert_eq!(of("ftp://a.example"), Err(OriginError::Scheme));
    assert_eq!(of("http://:1"), Err(OriginError::Host));
    assert_eq!(of("http://me@a.example"), Err(OriginError::UserInfo));
    assert_eq!(of("http://a.example:99999"), Err(OriginError::Port));
}

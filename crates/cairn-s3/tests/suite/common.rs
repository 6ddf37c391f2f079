//! The shared fixture: a server on loopback with an in-memory store.

#![allow(dead_code, reason = "not every test uses all of it")]

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::InMemoryCatalog;
use cairn_disk::Environment;
use cairn_s3::{Config, GatewayParts, Handshake, HandshakeResult, Limits, Protocol, S3Service, Server};
use cairn_store::Store;
use cairn_store::api::{Author, Bucket, Grant, ObjectStore as _};
use cairn_store::test_support::Unchecked as _;
use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, http2, path};
use cairn_testkit::test_store::{self, ACCOUNT, SECRET, TestStore};
use cairn_types::records::KeyDetails;
use cairn_types::{AccountId, StoreFormat, TenantId};
use futures::future::BoxFuture;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub const WAIT: Wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(5));

/// A running server.
pub struct Fixture {
    /// A client with full access.
    pub client: S3Client,
    /// The server's store.
    pub store: Arc<Store>,
    /// The store's catalog.
    pub catalog: Arc<InMemoryCatalog>,
    /// The server's S3 service.
    pub service: S3Service,
    /// Stops the server.
    pub stop: watch::Sender<bool>,
    /// The server's task.
    pub server: JoinHandle<()>,
}

pub use cairn_testkit::test_store::ROOT;

/// Whether this test program uses HTTP/2. `tests/http2` includes the modules of `tests/suite`.
pub const IS_HTTP2: bool = matches!(env!("CARGO_CRATE_NAME").as_bytes(), b"http2");

/// Selects HTTP/2 without TLS. The binary's tests cover ALPN.
pub struct PlainHttp2;

impl Handshake for PlainHttp2 {
    fn accept(&self, stream: TcpStream) -> BoxFuture<'static, std::io::Result<HandshakeResult>> {
        Box::pin(async move { Ok(HandshakeResult { stream: Box::new(stream), protocol: Protocol::Http2, tls: None }) })
    }
}

/// Returns limits that are small enough for tests to reach.
pub fn small_limits() -> Limits {
    Limits {
        body_idle_timeout: Duration::from_secs(1),
        header_timeout: Duration::from_secs(1),
        part_bytes_min: 100,
        object_bytes_max: 1 << 20,
        put_bytes_max: 1 << 20,
        drain_bytes_max: 64 << 10,
        shutdown_timeout: Duration::from_secs(10),
        ..Limits::default()
    }
}

impl Fixture {
    /// Starts a server.
    pub async fn start() -> Self {
        Self::with(Config { domains: vec!["s3.test".to_owned()], limits: small_limits(), ..Config::default() }).await
    }

    /// Starts a server with this configuration and creates the bucket `bucket`.
    pub async fn with(config: Config) -> Self {
        Self::of_format(config, StoreFormat::CURRENT).await
    }

    /// Like [`Fixture::with`], for a store of this format.
    pub async fn of_format(config: Config, format: StoreFormat) -> Self {
        let environment = Environment::real();
        let region = config.region.clone();
        let TestStore { store, catalog } =
            TestStore::with_root(environment.clock.clone(), environment.random.clone(), format).await;
        let service = S3Service::new(store.clone(), config, environment.clock.clone(), &*environment.random, GatewayParts::NONE);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = watch::channel(false);
        let mut server = Server::new(service.clone());
        if IS_HTTP2 {
            server = server.with_handshake(Arc::new(PlainHttp2));
        }
        let registration = IS_HTTP2.then(|| http2::enable_for(address));
        let server = tokio::spawn(async move {
            server.run(listener, stopped).await;
            drop(registration);
        });
        let client = S3Client {
            address,
            host: address.to_string(),
            access_key_id: ROOT.to_owned(),
            secret_access_key: SECRET.to_owned(),
            region,
            clock: environment.clock,
        };
        let fixture = Self { client, store, catalog, service, stop, server };
        assert_eq!(fixture.send(&S3Request::new("PUT", "/bucket")).await.status, 200);
        fixture
    }

    /// Adds an access key of the root key's account. All keys share one secret.
    pub async fn add_key(&self, id: &str, grants: Vec<Grant>) {
        self.add_key_of(ACCOUNT, id, grants).await;
    }

    /// Adds an access key of any account.
    pub async fn add_key_of(&self, account: AccountId, id: &str, grants: Vec<Grant>) {
        test_store::add_key(&self.store, id, account, grants, KeyDetails::default()).await;
    }

    /// Creates a second tenant with one account.
    pub async fn add_tenant(&self) -> (TenantId, AccountId) {
        let tenant = self.store.create_tenant(Author::TEST, "other".parse().unwrap(), None).await.unwrap().id;
        (tenant, self.store.create_account(Author::TEST, tenant, "foreign").await.unwrap().id)
    }

    /// Returns a client that signs with another access key.
    pub fn client_of(&self, id: &str) -> S3Client {
        self.client.with_key(id, SECRET)
    }

    /// Looks up a bucket in the store.
    pub async fn bucket(&self, name: &str) -> Arc<Bucket> {
        self.store.bucket(TenantId::DEFAULT, name).await.unwrap().unwrap()
    }

    /// Sends a signed request.
    pub async fn send(&self, request: &S3Request) -> TestResponse {
        self.client.send(request).await.unwrap()
    }

    /// Sends a signed request and returns the status and error code.
    pub async fn outcome(&self, request: &S3Request) -> (u16, String) {
        let response = self.send(request).await;
        (response.status, response.code())
    }

    /// Sends a request without its last `count` bytes, and disconnects.
    pub async fn send_all_but(&self, bytes: &[u8], count: usize) {
        let mut stream = TcpStream::connect(self.client.address).await.unwrap();
        if !IS_HTTP2 {
            return stream.write_all(&bytes[..bytes.len() - count]).await.unwrap();
        }
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        let connection = tokio::spawn(connection);
        let (head, body) = http2::request(bytes).unwrap();
        let (_pending, mut sending) = sender.send_request(head, false).unwrap();
        sending.send_data(body.slice(..body.len() - count), false).unwrap();
        while self.service.running() == 0 {
            tokio::task::yield_now().await;
        }
        connection.abort();
    }

    /// Writes an object.
    pub async fn put(&self, key: &str, body: impl Into<Vec<u8>>) -> TestResponse {
        let response = self.send(&S3Request::new("PUT", path("bucket", key)).body(body)).await;
        assert_eq!(response.status, 200, "{}", response.text());
        response
    }

    /// Reads an object.
    pub async fn get(&self, key: &str) -> TestResponse {
        self.send(&S3Request::new("GET", path("bucket", key))).await
    }
}

/// Builds a request for an object in `bucket`.
pub fn object(method: &str, key: &str) -> S3Request {
    S3Request::new(method, path("bucket", key))
}

/// Builds a request for `bucket`.
pub fn bucket(method: &str) -> S3Request {
    S3Request::new(method, "/bucket")
}

/// Builds the expected result of [`Fixture::outcome`].
pub fn refused(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

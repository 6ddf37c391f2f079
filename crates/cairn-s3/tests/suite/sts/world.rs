//! A gateway with clocks that can jump, an independent STS signer, and a mock OpenID Connect issuer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_catalog::InMemoryCatalog;
use cairn_disk::{Clock, Environment};
use cairn_s3::sts::{Issuer, IssuerConfig};
use cairn_s3::{Config, GatewayParts, S3Service, Server};
use cairn_store::administration::{Credentials, NewAccessKey, role_id};
use cairn_store::api::Author;
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Store, StoreConfig};
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, encode};
use cairn_testkit::test_store::TestStore;
use cairn_types::records::{Access, Grant, GrantScope, KeyDetails, RoleRecord};
use cairn_types::{AccountId, CatalogTime, StoreFormat};
use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;

pub const ROLE: &str = "arn:aws:iam::default:role/web";
pub const SUBJECT: &str = "system:serviceaccount:shop:web";

/// A clock that moves only when a test moves it.
#[derive(Default)]
pub struct ManualClock(Mutex<Duration>);

impl ManualClock {
    pub fn advance(&self, seconds: u64) {
        *self.0.lock() += Duration::from_secs(seconds);
    }
}

impl Clock for ManualClock {
    fn monotonic(&self) -> Duration {
        *self.0.lock()
    }

    /// Starts at 2026-01-01T00:00:00Z.
    fn wall(&self) -> Duration {
        Duration::from_secs(1_767_225_600) + self.monotonic()
    }
}

/// An ES256 key that signs tokens without the library under test.
pub struct TokenSigner(pub &'static str, EcdsaKeyPair);

impl TokenSigner {
    pub fn new(id: &'static str) -> Self {
        Self(id, EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    pub fn jwk(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.0, "x": base64url(x), "y": base64url(y)})
    }

    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({"alg": "ES256", "kid": self.0}), claims)
    }

    pub fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let message = signing_input(header, claims);
        let signature = self.1.sign(&aws_lc_rs::rand::SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", base64url(signature.as_ref()))
    }
}

pub fn base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn signing_input(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| base64url(part.to_string().as_bytes())).join(".")
}

pub fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    Hmac::<Sha256>::new_from_slice(key).unwrap().chain_update(text).finalize().into_bytes().to_vec()
}

/// An issuer's web server on loopback.
pub struct MockIssuer {
    pub url: String,
    pub signer: TokenSigner,
    /// The status line with any further headers, and the body, by path.
    responses: Arc<Mutex<BTreeMap<String, (String, String)>>>,
    /// The head of every request.
    pub requests: Arc<Mutex<Vec<String>>>,
    /// While a test holds this lock, the server reads requests and does not respond.
    pub stall: Arc<tokio::sync::Mutex<()>>,
}

impl MockIssuer {
    pub const DISCOVERY: &str = "/.well-known/openid-configuration";

    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let signer = TokenSigner::new("first");
        let issuer = Self { url, signer, responses: Arc::default(), requests: Arc::default(), stall: Arc::default() };
        issuer.serve(Self::DISCOVERY, "200 OK", &json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", issuer.url)}));
        issuer.publish(&[issuer.signer.jwk()]);
        let responses = Arc::clone(&issuer.responses);
        let requests = Arc::clone(&issuer.requests);
        let stall = Arc::clone(&issuer.stall);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap_or(0) > 0 {}
                let (status, body) =
                    responses.lock().get(head.split(' ').nth(1).unwrap_or_default()).cloned().unwrap_or_default();
                requests.lock().push(head);
                drop(stall.lock().await);
                let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        issuer
    }

    pub fn serve(&self, path: &str, status: &str, body: &Value) {
        self.responses.lock().insert(path.to_owned(), (status.to_owned(), body.to_string()));
    }

    pub fn publish(&self, keys: &[Value]) {
        self.serve("/keys", "200 OK", &json!({"keys": keys}));
    }

    pub fn request_count(&self) -> usize {
        self.requests.lock().len()
    }

    pub fn config(&self) -> IssuerConfig {
        IssuerConfig { issuer: self.url.clone(), audience: "cairn".to_owned(), ..IssuerConfig::default() }
    }
}

/// An access key, or temporary credentials.
#[derive(Clone)]
pub struct Signer {
    pub id: String,
    pub secret: String,
    pub token: Option<String>,
}

impl Signer {
    pub fn of(credentials: &Credentials) -> Self {
        let secret = String::from_utf8(credentials.secret.expose().to_vec()).unwrap();
        Self { id: credentials.access_key_id.clone(), secret, token: None }
    }

    pub fn issued(response: &TestResponse) -> Self {
        assert_eq!(response.status, 200, "{}", response.text());
        let [id, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| response.element(name).unwrap());
        Self { id, secret, token: Some(token) }
    }
}

pub struct World {
    pub store: Arc<Store>,
    pub catalog: Arc<InMemoryCatalog>,
    pub wall: Arc<ManualClock>,
    pub catalog_clock: Arc<ManualClock>,
    pub root: Signer,
    client: S3Client,
    account: AccountId,
    _stop: watch::Sender<bool>,
}

impl World {
    /// A store with the object `bucket/a/1`.
    pub async fn new(issuers: &[IssuerConfig]) -> Self {
        let wall = Arc::new(ManualClock::default());
        let catalog_clock = Arc::new(ManualClock::default());
        let random = Environment::real().random;
        let mut config = StoreConfig { runs_jobs: false, ..StoreConfig::default() };
        // Every request then sees a jump of catalog time.
        config.settings.refresh_after = Duration::ZERO;
        let TestStore { store, catalog } = TestStore::empty(catalog_clock.clone(), random.clone(), config).await;
        store.raise_format(StoreFormat::CURRENT).await.unwrap();
        let root = Credentials::generate(&*random);
        let account = store.ensure_root(&"default".parse().unwrap(), "root", &root).await.unwrap();
        let oidc_issuers = issuers.iter().map(|config| Arc::new(Issuer::new(config).unwrap())).collect();
        let service = S3Service::new(
            store.clone(),
            Config { oidc_issuers, ..Config::default() },
            wall.clone(),
            &*random,
            GatewayParts::NONE,
        );
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(Server::new(service).run(listener, stopped));
        let access_key_id = String::new();
        let secret_access_key = String::new();
        let region = "us-east-1".to_owned();
        let client =
            S3Client { address, host: address.to_string(), access_key_id, secret_access_key, region, clock: wall.clone() };
        let world = Self { store, catalog, wall, catalog_clock, root: Signer::of(&root), client, account, _stop: stop };
        for path in ["/bucket", "/bucket/a/1"] {
            assert_eq!(world.s3(&world.root, S3Request::new("PUT", path)).await.status, 200);
        }
        world
    }

    /// A key that may write to every bucket.
    pub fn new_key(&self, details: KeyDetails) -> NewAccessKey {
        let grants = vec![Grant { scope: GrantScope::Tenant, access: Access::Write }];
        let expires = details.expires_wall.map(|time| CatalogTime(time.0));
        NewAccessKey { account: self.account, grants, expires, description: String::new(), details }
    }

    pub async fn key(&self, details: KeyDetails) -> Signer {
        Signer::of(&self.store.create_access_key(Author::TEST, self.new_key(details)).await.unwrap())
    }

    /// Creates [`ROLE`], and returns the credentials of the key that stores it.
    pub async fn role(&self, issuer: &str, claims: &[(&str, &str)]) -> Signer {
        let claims = claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let role = RoleRecord { name: "web".to_owned(), issuer: issuer.to_owned(), subjects: vec![SUBJECT.to_owned()], claims };
        let credentials =
            Credentials { access_key_id: role_id("default", "web"), ..Credentials::generate(&*Environment::real().random) };
        self.store
            .import_access_key(Author::TEST, self.new_key(KeyDetails { role: Some(role), ..KeyDetails::default() }), &credentials)
            .await
            .unwrap();
        Signer::of(&credentials)
    }

    /// The claims of a token that is valid for ten minutes.
    pub fn claims(&self, issuer: &str) -> Value {
        json!({"iss": issuer, "sub": SUBJECT, "aud": ["other", "cairn"], "exp": self.wall.wall().as_secs() + 600})
    }

    pub async fn s3(&self, signer: &Signer, mut request: S3Request) -> TestResponse {
        if let Some(token) = &signer.token {
            request = request.header("x-amz-security-token", token);
        }
        self.client.with_key(&signer.id, &signer.secret).send(&request).await.unwrap()
    }

    /// Reads `bucket/a/1`, and returns the error code or an empty text.
    pub async fn read(&self, signer: &Signer) -> String {
        self.s3(signer, S3Request::new("GET", "/bucket/a/1")).await.code()
    }

    pub async fn unsigned(&self, request: &S3Request) -> TestResponse {
        self.client.send_raw(&self.client.anonymous(request), false).await.unwrap()
    }

    /// Signs an STS request as SDKs do, without `x-amz-content-sha256`.
    pub fn signed(&self, signer: &Signer, service: &str, parameters: &[(&str, &str)]) -> S3Request {
        let mut request = form(parameters);
        let time = String::from_utf8(cairn_s3::text::date::compact(self.wall.wall().as_secs()).to_vec()).unwrap();
        let mut headers = vec![("host", &self.client.host), ("x-amz-date", &time)];
        headers.extend(signer.token.as_ref().map(|token| ("x-amz-security-token", token)));
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect::<Vec<_>>().join("\n");
        let canonical = format!("POST\n/\n\n{lines}\n\n{names}\n{}", hex::encode(Sha256::digest(&request.body)));
        let scope = format!("{}/eu-west-1/{service}/aws4_request", &time[..8]);
        let key = scope.split('/').fold(format!("AWS4{}", signer.secret).into_bytes(), |key, part| hmac_sha256(&key, part));
        let signature =
            hmac_sha256(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex::encode(Sha256::digest(canonical))));
        for (name, value) in &headers[1..] {
            request = request.header(name, *value);
        }
        let id = &signer.id;
        let signature = hex::encode(signature);
        request.header(
            "authorization",
            format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"),
        )
    }

    pub async fn assume(&self, signer: &Signer, parameters: &[(&str, &str)]) -> TestResponse {
        self.unsigned(&self.signed(signer, "sts", &[&[("Action", "AssumeRole")], parameters].concat())).await
    }

    pub async fn assume_with_token(&self, role: &str, token: &str) -> TestResponse {
        self.unsigned(&form(&[("Action", "AssumeRoleWithWebIdentity"), ("RoleArn", role), ("WebIdentityToken", token)])).await
    }
}

pub fn form(parameters: &[(&str, &str)]) -> S3Request {
    let pairs: Vec<_> = parameters.iter().map(|(name, value)| format!("{name}={}", encode(value, false))).collect();
    S3Request::new("POST", "/").header("content-type", "application/x-www-form-urlencoded; charset=utf-8").body(pairs.join("&"))
}

//! A client of etcd's JSON API, version 3.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cairn_http::{Client, Limits, Origin, Server};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::postgres::Members;
use crate::postgres::tls::TlsSettings;

/// etcd's client port.
const DEFAULT_PORT: u16 = 2379;
/// The timeout for one endpoint, after which the next is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);
/// The maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An etcd user. The password is kept out of logs (invariant 7).
#[derive(Clone)]
pub struct EtcdUser {
    /// The user's name.
    pub name: String,
    /// The user's password.
    pub password: String,
}

impl std::fmt::Debug for EtcdUser {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("EtcdUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An etcd cluster.
pub struct Etcd {
    endpoints: Vec<EtcdEndpoint>,
    /// The index of the endpoint to try first, which is the one that responded last.
    first: AtomicUsize,
    user: Option<EtcdUser>,
}

/// One member of etcd.
pub(super) struct EtcdEndpoint {
    pub origin: Origin,
    client: Client,
    /// The authentication token. It is locked while one is requested, because etcd checks passwords slowly.
    token: Mutex<Option<String>>,
}

/// Why a request to etcd has failed.
#[derive(Debug)]
pub enum Error {
    /// A member responded with an error.
    Refused(String),
    /// No member responded.
    Unreachable(String),
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        let (Error::Refused(message) | Error::Unreachable(message)) = error;
        message
    }
}

impl Etcd {
    /// Returns an error message if an endpoint is invalid or its scheme does not match `tls`.
    pub fn new(endpoints: &[String], tls: Option<&TlsSettings>, user: Option<EtcdUser>) -> Result<Self, String> {
        let checked = |text: &String| {
            let endpoint = EtcdEndpoint::of(text, tls)?;
            if !endpoint.origin.is_https && tls.is_some() {
                return Err(format!(
                    "a CA certificate is configured, but {text} is not encrypted: use https://, or remove the certificate"
                ));
            }
            if endpoint.origin.is_https && tls.is_none() {
                return Err(format!(
                    "no CA certificate is configured to verify {text}: set patroni.etcd_ca (or patroni_etcd_ca, for an additional database)"
                ));
            }
            Ok(endpoint)
        };
        let endpoints = endpoints.iter().map(checked).collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err("no etcd endpoint is configured".to_owned());
        }
        Ok(Self { endpoints, first: AtomicUsize::new(0), user })
    }

    /// Tries the endpoints in turn and returns the first response. The request may therefore run more than once.
    pub async fn post(&self, path: &str, query: Value) -> Result<Value, Error> {
        let first = self.first.load(Ordering::Relaxed);
        let mut refusal = None;
        let mut last_error = String::new();
        for (position, endpoint) in self.endpoints.iter().enumerate().cycle().skip(first).take(self.endpoints.len()) {
            match endpoint.post_as(self.user.as_ref(), path, &query).await {
                Ok(response) => {
                    self.first.store(position, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(Error::Refused(reason)) => refusal = Some(reason),
                Err(Error::Unreachable(reason)) => last_error = reason,
            }
        }
        Err(refusal.map_or(Error::Unreachable(last_error), Error::Refused))
    }

    /// The voting members that serve a linearizable read of this key. Only the configured endpoints are asked.
    pub(super) async fn members(&self, key: &str) -> Result<Members, String> {
        let list = self.post("/v3/cluster/member/list", json!({})).await?;
        let members = list["members"].as_array().ok_or_else(|| parse_error("the members"))?;
        let mut voters: Vec<_> = members.iter().filter(|member| member["isLearner"] != true).collect();
        let expected = voters.len();
        let query = json!({ "key": key });
        let mut working = Vec::new();
        let reads = self.endpoints.iter().map(|endpoint| endpoint.post_as(self.user.as_ref(), "/v3/kv/range", &query));
        for (endpoint, response) in self.endpoints.iter().zip(futures::future::join_all(reads).await) {
            let Ok(response) = response else { continue };
            // Two endpoints can reach one member.
            if let Some(at) = voters.iter().position(|voter| voter["ID"] == response["header"]["member_id"]) {
                voters.remove(at);
                working.push(endpoint.origin.host.clone());
            }
        }
        // A member that has never started has no name.
        let missing = voters.iter().filter_map(|voter| voter["name"].as_str().map(str::to_owned)).collect();
        Ok(Members { expected, needed: expected / 2 + 1, working, missing })
    }
}

impl EtcdEndpoint {
    pub(super) fn of(text: &str, tls: Option<&TlsSettings>) -> Result<Self, String> {
        let origin = text.parse().ok().and_then(|uri| Origin::with_default_port(&uri, DEFAULT_PORT).ok());
        let origin =
            origin.ok_or_else(|| format!("{text} is not a valid etcd endpoint: use http://host:port or https://host:port"))?;
        let server = Server::tcp(&origin, tls.map(TlsSettings::config));
        Ok(Self {
            origin,
            client: Client::new(server, Limits::new(REQUEST_TIMEOUT, RESPONSE_BYTES_MAX)),
            token: Mutex::default(),
        })
    }

    async fn post_as(&self, user: Option<&EtcdUser>, path: &str, query: &Value) -> Result<Value, Error> {
        let Some(user) = user else { return self.post(None, path, query).await };
        let token = self.token(user, None).await?;
        match self.post(token.as_deref(), path, query).await {
            // A token ends when it expires, when the member restarts, and when users or roles change.
            Err(Error::Refused(reason)) if reason.contains("invalid auth token") || reason.contains("auth store is old") => {
                self.post(self.token(user, token.as_deref()).await?.as_deref(), path, query).await
            }
            response => response,
        }
    }

    /// Returns a token other than `rejected`. Returns `None` instead of an error while etcd's authentication is off, so
    /// that an administrator can configure the gateways' password before turning authentication on.
    async fn token(&self, user: &EtcdUser, rejected: Option<&str>) -> Result<Option<String>, Error> {
        let mut token = self.token.lock().await;
        if token.is_none() || token.as_deref() == rejected {
            let credentials = json!({ "name": user.name, "password": user.password });
            *token = match self.post(None, "/v3/auth/authenticate", &credentials).await {
                Err(Error::Refused(reason)) if reason.contains("authentication is not enabled") => None,
                response => Some(text(&response?, "/token").map_err(Error::Refused)?.to_owned()),
            };
        }
        Ok(token.clone())
    }

    async fn post(&self, token: Option<&str>, path: &str, query: &Value) -> Result<Value, Error> {
        use cairn_http::Error::{Connect, Incomplete, NoResponse, TimedOut, Tls, TooLarge};
        let failed = |what: &str| format!("etcd at {}: {what}", self.origin.host);
        let mut request = Request::post(path).header(CONTENT_TYPE, "application/json");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token);
        }
        let request = request.body(Bytes::from(query.to_string())).map_err(|_| Error::Refused(failed("invalid request")))?;
        let response = self.client.send(request).await.map_err(|error| {
            Error::Unreachable(match error {
                Connect(_) => failed("cannot connect"),
                Tls(_) => failed("its certificate is not trusted, or it needs a client certificate (patroni.etcd_cert)"),
                // With TLS 1.3, a server rejects the client's certificate after the handshake.
                NoResponse(_) if self.origin.is_https => {
                    failed("no response; it may need a client certificate (patroni.etcd_cert)")
                }
                NoResponse(_) => failed("no response"),
                Incomplete(_) | TooLarge(_) => failed("incomplete or oversized response"),
                TimedOut(_) => "the request to etcd timed out".to_owned(),
            })
        })?;
        let body = serde_json::from_slice::<Value>(response.body());
        if response.status() == StatusCode::OK {
            return body.map_err(|_| Error::Refused(failed("the response is not JSON")));
        }
        let message: String = match &body {
            Ok(body) => body["message"].as_str().unwrap_or_default().to_owned(),
            Err(_) => String::from_utf8_lossy(response.body()).trim().chars().take(200).collect(),
        };
        let needs_user = message.contains("user name is empty") || message.contains("authentication failed");
        let advice = if needs_user { "; check patroni.etcd_user and patroni.etcd_password_file" } else { "" };
        Err(Error::Refused(failed(&format!("HTTP status {}: {message}{advice}", response.status()))))
    }
}

/// Encodes a key or a value.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

pub(super) fn parse_error(what: &str) -> String {
    format!("cannot parse {what} in etcd")
}

/// Returns the string at this JSON pointer.
pub fn text<'a>(response: &'a Value, position: &str) -> Result<&'a str, String> {
    response.pointer(position).and_then(Value::as_str).ok_or_else(|| parse_error(position))
}

/// Decodes one key and value of a range response.
pub fn row(row: &Value) -> Result<(String, Bytes), String> {
    let decode = |position: &str| STANDARD.decode(text(row, position)?).map_err(|_| parse_error(position));
    Ok((String::from_utf8(decode("/key")?).map_err(|_| parse_error("a key"))?, decode("/value")?.into()))
}

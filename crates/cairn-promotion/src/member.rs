//! The member on which this process runs, with its clients for etcd, PostgreSQL and Patroni's REST API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::postgres::etcd::encode;
use cairn_catalog::postgres::gate::WalReport;
use cairn_catalog::postgres::{ReportSession, ServerLogin, TlsSettings};
use cairn_http::{Client, Limits, Origin, Server};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, Uri};
use serde_json::{Value, json};

use crate::address::Address;
use crate::cluster::Cluster;
use crate::config::{PatroniConfig, Role};
use crate::keys::Keys;
use crate::tls::Tls;

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const API_LIMITS: Limits = Limits::new(Duration::from_secs(5), 1 << 20);

pub struct Member {
    pub name: String,
    pub config: PatroniConfig,
    pub keys: Keys,
    /// Both logins have an empty host and port, which [`connect`] fills in.
    superuser: ServerLogin,
    replication: Option<ServerLogin>,
}

impl Member {
    /// Reads Patroni's configuration and the certificates that it names.
    pub fn load(path: &Path) -> Result<Self, String> {
        let config = PatroniConfig::load(path)?;
        let login = |role: &Role| {
            Ok::<_, String>(ServerLogin {
                host: String::new(),
                port: 0,
                database: config.database.clone(),
                user: role.user.clone(),
                password: role.password.clone(),
                tls: role.tls.as_ref().map(Tls::client).transpose()?.map(TlsSettings::with_config),
                requires_tls: role.requires_tls,
            })
        };
        Ok(Self {
            name: config.name.clone(),
            keys: Keys::new(&config)?,
            superuser: login(&config.superuser)?,
            replication: config.replication.as_ref().map(login).transpose()?,
            config,
        })
    }

    /// Queries a server for its WAL report. If that fails as the superuser, it tries the replication role, because the members'
    /// superuser passwords differ while an administrator rotates them.
    pub async fn report(&self, cluster: &Cluster, name: &str) -> Result<WalReport<String>, String> {
        let query = async |login: &ServerLogin| connect(cluster, name, login.clone()).await?.report(name.to_owned()).await;
        in_time(async {
            match (query(&self.superuser).await, &self.replication) {
                (Err(first), Some(replication)) => query(replication).await.map_err(|second| {
                    if second == first { first } else { format!("{first}; as {}: {second}", replication.user) }
                }),
                (result, _) => result,
            }
        })
        .await
    }

    /// Runs statements as the superuser, and returns their rows. A null is empty.
    pub async fn sql(&self, cluster: &Cluster, name: &str, database: &str, statements: &str) -> Result<Vec<Vec<String>>, String> {
        let login = ServerLogin { database: database.to_owned(), ..self.superuser.clone() };
        let rows = in_time(async { connect(cluster, name, login).await?.rows(statements).await }).await;
        let rows = rows.map_err(|error| format!("the query of {name} failed: {error}"))?;
        Ok(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }

    /// The standbys that replay this primary's WAL.
    pub async fn followers(&self, cluster: &Cluster, name: &str) -> Result<Vec<String>, String> {
        let followers = in_time(async { connect(cluster, name, self.superuser.clone()).await?.followers().await }).await;
        followers.map_err(|error| format!("the query of {name} failed: {error}"))
    }

    /// Calls a member's Patroni, and returns the body of a successful response. Patroni may go on after a timeout.
    pub async fn api(
        &self,
        cluster: &Cluster,
        name: &str,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Bytes, String> {
        let failed = |cause: String| format!("the request {path} to Patroni on {name} failed: {cause}");
        let url = cluster.member(name)["api_url"].as_str().and_then(|url| url.parse::<Uri>().ok());
        let origin = url.and_then(|url| Origin::of(&url).ok()).ok_or_else(|| failed("etcd has no api_url for it".to_owned()))?;
        let tls = if origin.is_https { Some(self.config.api_tls.client().map_err(failed)?) } else { None };
        let mut request = Request::builder().uri(path).header(CONTENT_TYPE, "application/json");
        if method != Method::GET
            && let Some(user) = &self.config.api_user
        {
            request = request.header(AUTHORIZATION, format!("Basic {}", encode(user)));
        }
        let body = body.map_or_default(|body| Bytes::from(body.to_string()));
        let request = request.method(method).body(body).map_err(|error| failed(error.to_string()))?;
        let client = Client::new(Server::tcp(&origin, tls.map(Arc::new)), API_LIMITS);
        let response = client.send(request).await.map_err(|error| failed(error.to_string()))?;
        if !response.status().is_success() {
            let text: String = String::from_utf8_lossy(response.body()).chars().take(200).collect();
            return Err(failed(format!("{}: {}", response.status(), text.escape_debug())));
        }
        Ok(response.into_body())
    }

    /// Ends a server's incarnation. Patroni refuses while it promotes that server.
    pub async fn restart(&self, cluster: &Cluster, name: &str) -> Result<(), String> {
        tracing::info!("restarting {name}, which could still use its approval");
        self.api(cluster, name, Method::POST, "/restart", Some(json!({}))).await.map(drop)
    }
}

async fn connect(cluster: &Cluster, name: &str, login: ServerLogin) -> Result<ReportSession, String> {
    let Address { host, port } =
        cluster.servers().get(name).and_then(|url| Address::of(url)).ok_or("etcd has no address for it")?;
    ReportSession::connect(&ServerLogin { host, port, ..login }).await
}

async fn in_time<T>(query: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let result = tokio::time::timeout(QUERY_TIMEOUT, Box::pin(query)).await;
    result.unwrap_or_else(|_| Err(format!("no response within {} s", QUERY_TIMEOUT.as_secs())))
}

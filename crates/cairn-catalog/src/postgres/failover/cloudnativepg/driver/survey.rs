//! Queries the instances with the credentials that CloudNativePG has made for them, and proves that every lease has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::super::api::POSTGRESQL_PORT;
use super::super::status::ClusterStatus;
use super::GateDriver;
use crate::postgres::decisions::Lsn;
use crate::postgres::gate::{Incarnation, WalReport};
use crate::postgres::settings::LEASE_DURATION;
use crate::postgres::tls::TlsSettings;
use crate::postgres::{ReportSession, ServerLogin};

const TIMEOUT: Duration = Duration::from_secs(3);
/// Added to a lease's duration, to allow for clocks that run at different rates.
const LEASE_MARGIN: Duration = Duration::from_millis(100);
/// The view has a row from when a WAL receiver has connected until it exits.
const RECEIVERS: &str = "SELECT pid FROM pg_stat_wal_receiver";
/// The catalog's schema can have any name, and a new catalog has none.
const HOLD_TABLES: &str = "SELECT oid::regclass FROM pg_class WHERE relname = 'holds' AND relkind = 'r'";
/// The question only orders the candidates, so an election waits for it only briefly.
const SPACE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Survey {
    started: Instant,
    ended: Instant,
    pub reports: Vec<WalReport<String>>,
    /// The instances that have failed to respond, with the error.
    pub silent: BTreeMap<String, String>,
    /// The instances whose pod is not being deleted.
    pub active: BTreeSet<String>,
    /// The instances that have a connected WAL receiver.
    pub receiving: BTreeSet<String>,
    addresses: BTreeMap<String, IpAddr>,
}

impl Survey {
    pub(super) fn standbys(&self) -> impl Iterator<Item = &WalReport<String>> {
        self.reports.iter().filter(|report| !report.is_primary)
    }

    pub(super) fn report(&self, server: &str) -> Option<&WalReport<String>> {
        self.reports.iter().find(|report| report.server == server)
    }
}

/// Each standby's incarnation and received position.
type Marks = BTreeMap<String, (Incarnation, Option<Lsn>)>;

/// The proof that no gateway has a lease, or can take one behind a fence.
///
/// A gateway that cannot read the fence still renews its lease while the standbys stream, and takes a new one while a WAL
/// receiver that it knows is running (P9). The standbys must therefore have lost their receivers, and have received nothing for a
/// lease.
#[derive(Default)]
pub(super) struct Quiescence(Option<Unchanged>);

/// What every survey has found since a point in time.
struct Unchanged {
    fence: String,
    marks: Marks,
    since: Instant,
}

impl Quiescence {
    /// Whether at least `needed` standbys prove that every lease had ended when the survey began. The caller must have started
    /// the survey after it read `fence`.
    pub(super) fn observe(&mut self, fence: &str, survey: &Survey, needed: usize) -> bool {
        let stopped = survey.standbys().filter(|report| !survey.receiving.contains(&report.server));
        let marks: Marks = stopped.map(|report| (report.server.clone(), (report.incarnation, report.received))).collect();
        if marks.len() < needed {
            return false;
        }
        if let Some(earlier) = &self.0
            && earlier.fence == fence
            && earlier.marks == marks
        {
            return survey.started >= earlier.since + LEASE_DURATION + LEASE_MARGIN;
        }
        self.0 = Some(Unchanged { fence: fence.to_owned(), marks, since: survey.ended });
        false
    }
}

impl GateDriver {
    /// Queries every instance. With a `candidate`, the survey ends as soon as the candidate and two standbys have responded. The
    /// candidate can be one of the two.
    pub(super) async fn survey(&self, status: &ClusterStatus, candidate: Option<&str>) -> Result<Survey, String> {
        let started = Instant::now();
        let (pods, tls) = futures::try_join!(self.api.pods(), self.tls(status))?;
        let login = &ServerLogin {
            host: self.host(),
            port: POSTGRESQL_PORT,
            database: "postgres".to_owned(),
            user: "streaming_replica".to_owned(),
            password: None,
            tls: Some(tls),
            requires_tls: true,
        };
        let pods = &pods;
        let mut queries: FuturesUnordered<_> = status
            .instances()
            .into_keys()
            .map(|name| async move {
                let address = pods.get(&name).and_then(|pod| pod.address);
                // A pod's status can show an address that another pod has by now.
                let is_unique = pods.values().filter(|pod| pod.address == address).count() == 1;
                let address = if is_unique { address } else { None };
                let result = timeout(TIMEOUT, query(login, &name, address)).await;
                (name, result.unwrap_or_else(|_| Err("it does not respond".to_owned())))
            })
            .collect();
        let active = pods.iter().filter(|(_, pod)| !pod.is_deleted).map(|(name, _)| name.clone()).collect();
        let mut survey = Survey {
            started,
            ended: started,
            reports: Vec::new(),
            silent: BTreeMap::new(),
            active,
            receiving: BTreeSet::new(),
            addresses: pods.iter().filter_map(|(name, pod)| Some((name.clone(), pod.address?))).collect(),
        };
        while let Some((name, result)) = queries.next().await {
            match result {
                Ok((report, is_receiving)) => {
                    survey.reports.push(report);
                    if is_receiving {
                        survey.receiving.insert(name);
                    }
                }
                Err(error) => drop(survey.silent.insert(name, error)),
            }
            if survey.standbys().count() >= 2 && candidate.is_some_and(|candidate| survey.report(candidate).is_some()) {
                break;
            }
        }
        survey.reports.sort_by(|one, other| one.server.cmp(&other.server));
        Ok(Survey { ended: Instant::now(), ..survey })
    }

    /// Whether an earlier release has left an unaccepted hold in this instance's catalog.
    pub(super) async fn is_held(&self, status: &ClusterStatus, survey: &Survey, instance: &str) -> Result<bool, String> {
        let read = async {
            let session = self.owner_session(status, survey, instance).await?;
            for table in session.rows(HOLD_TABLES).await?.into_iter().flatten().flatten() {
                if !session.rows(&format!("SELECT 1 FROM {table} WHERE NOT is_accepted")).await?.is_empty() {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        within(TIMEOUT, instance, read).await
    }

    /// See [`ReportSession::followers`]. CloudNativePG names each standby's connection after its pod.
    pub(super) async fn followers(&self, status: &ClusterStatus, survey: &Survey, primary: &str) -> Result<Vec<String>, String> {
        within(2 * TIMEOUT, primary, async { self.owner_session(status, survey, primary).await?.followers().await }).await
    }

    /// Whether the instance reports that a promotion would fill its volume. It would then never start again, and its approval
    /// could not be withdrawn. Without a response, or without the SQL function, the instance gets its turn.
    pub(super) async fn lacks_wal_space(&self, status: &ClusterStatus, survey: &Survey, instance: &str) -> bool {
        let read = async {
            self.owner_session(status, survey, instance).await?.rows("SELECT 1 WHERE NOT cloudnativepg.has_wal_space()").await
        };
        within(SPACE_TIMEOUT, instance, read).await.is_ok_and(|rows| !rows.is_empty())
    }

    /// Only the catalog's owner may read the catalog and the statistics of replication, and call the chart's functions.
    async fn owner_session(&self, status: &ClusterStatus, survey: &Survey, instance: &str) -> Result<ReportSession, String> {
        let address = survey.addresses.get(instance).ok_or("it has no running pod")?;
        let secret = status.owner_secret.clone().unwrap_or_else(|| format!("{}-app", self.api.name()));
        let ([password], tls) = futures::try_join!(self.secret(&secret, ["password"]), self.tls(status))?;
        let mut config = Config::new();
        config.host(self.host()).hostaddr(*address).port(POSTGRESQL_PORT).ssl_mode(SslMode::Require);
        config.user("cairn").password(password).dbname("cairn");
        ReportSession::connect_ordinary(&config, tls).await
    }

    /// A name in the certificate of every instance.
    fn host(&self) -> String {
        format!("{}-rw", self.api.name())
    }

    /// The TLS settings for a connection to an instance. They are read for each survey, because CloudNativePG renews the
    /// certificates.
    async fn tls(&self, status: &ClusterStatus) -> Result<TlsSettings, String> {
        let authority = &status.certificates.authority;
        let client = &status.certificates.replication;
        let ([authority], [certificate, key]) =
            futures::try_join!(self.secret(authority, ["ca.crt"]), self.secret(client, ["tls.crt", "tls.key"]))?;
        let trusted = TlsSettings::trusting(&authority).map_err(|error| error.to_string())?;
        let mut config = Arc::unwrap_or_clone(trusted.config());
        let identity =
            identity(&certificate, &key, &config).ok_or_else(|| format!("the Secret {client} has no usable certificate"))?;
        config.client_auth_cert_resolver = Arc::new(identity);
        Ok(TlsSettings::with_config(config))
    }

    async fn secret<const COUNT: usize>(&self, name: &str, keys: [&str; COUNT]) -> Result<[Vec<u8>; COUNT], String> {
        let secret = self.api.core(&format!("secrets/{name}")).await?.ok_or_else(|| format!("there is no Secret {name}"))?;
        let values = keys.map(|key| secret["data"][key].as_str().and_then(|value| BASE64_STANDARD.decode(value).ok()));
        if values.contains(&None) {
            return Err(format!("the Secret {name} must have {}", keys.join(" and ")));
        }
        Ok(values.map(Option::unwrap_or_default))
    }
}

async fn within<T>(limit: Duration, instance: &str, read: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let result = timeout(limit, read).await.unwrap_or_else(|_| Err("it does not respond".to_owned()));
    result.map_err(|error| format!("Cairn's operator cannot query {instance}: {error}"))
}

fn identity(certificate: &[u8], key: &[u8], config: &ClientConfig) -> Option<SingleCertAndKey> {
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>().ok()?;
    let key = PrivateKeyDer::from_pem_slice(key).ok()?;
    let certified = CertifiedKey::from_der(chain, key, config.crypto_provider()).ok()?;
    Some(certified.into())
}

/// Returns the instance's report, and whether a WAL receiver was connected just before the report was read.
async fn query(login: &ServerLogin, name: &str, address: Option<IpAddr>) -> Result<(WalReport<String>, bool), String> {
    let session = ReportSession::connect_at(login, &address.ok_or("it has no running pod")?.to_string()).await?;
    let is_receiving = !session.rows(RECEIVERS).await?.is_empty();
    Ok((session.report(name.to_owned()).await?, is_receiving))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two standbys at this position, queried from `second` on for half a second.
    fn survey(origin: Instant, second: u64, received: Lsn, receiving: &[&str]) -> Survey {
        let report = |server: &str| WalReport {
            server: server.to_owned(),
            incarnation: 1,
            system: 7,
            is_primary: false,
            is_waiting_for_wal: false,
            received: Some(received),
            replayed: 0,
            timeline: 1,
            newest_timeline: 1,
        };
        let started = origin + Duration::from_secs(second);
        Survey {
            started,
            ended: started + Duration::from_millis(500),
            reports: vec![report("db-2"), report("db-3")],
            silent: BTreeMap::new(),
            active: BTreeSet::new(),
            receiving: receiving.iter().map(|name| (*name).to_owned()).collect(),
            addresses: BTreeMap::new(),
        }
    }

    /// P14
    #[test]
    fn leases_have_ended_once_both_standbys_were_cut_off_for_a_lease_behind_one_fence() {
        let origin = Instant::now();
        let mut quiescence = Quiescence::default();
        for (second, fence, received, receiving, expected) in [
            (0, "a", 10, ["db-3"].as_slice(), false),
            (4, "a", 10, &["db-3"], false),
            (5, "a", 10, &[], false),
            (8, "a", 10, &[], false),
            (9, "a", 10, &[], true),
            (10, "a", 20, &[], false),
            (14, "b", 20, &[], false),
            (18, "b", 20, &[], true),
        ] {
            assert_eq!(quiescence.observe(fence, &survey(origin, second, received, receiving), 2), expected, "{second}");
        }
    }
}

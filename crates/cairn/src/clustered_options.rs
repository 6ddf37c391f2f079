//! Converts the options of clustered mode into the settings of its engines.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Limits;
use cairn_catalog::postgres::{
    ConnectionString, EtcdUser, Failover, Patroni, PatroniSettings, PostgresSettings, Replication, TlsSettings,
};
use cairn_config::file::{read_pem, read_secret_line};
use cairn_config::tls;
use cairn_engines::ServeError;
use cairn_engines::clustered::settings::{ClusteredSettings, ClusteredZone, Database};
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::seaweedfs::{Changeover, Cluster, Settings, SigningKeys, Tls};
use tokio_rustls::rustls::pki_types::ServerName;
use zeroize::Zeroizing;

use crate::cli::{PostgresqlFailover, PostgresqlOptions, PostgresqlReplication, ServeOptions};
use crate::config::{ClusterSettings, DatabaseSettings, TlsFiles, ZoneSettings};

/// The default distance between a SeaweedFS server's HTTP port and its gRPC port.
const GRPC_OFFSET: u16 = 10_000;
/// How often a gateway probes each cluster.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns `None` in embedded mode. Reads files but contacts no server.
pub fn settings(options: &ServeOptions, limits: Limits) -> Result<Option<ClusteredSettings>, ServeError> {
    if options.test_backup && options.postgresql.connection.is_none() {
        return Err(ServeError(
            "--test-backup is for a copy of a PostgreSQL catalog. To test a backup of an embedded store, serve a copy of its \
             directories without this option (docs/operations/backup-and-restore.md)"
                .to_owned(),
        ));
    }
    let Some(connection) = &options.postgresql.connection else { return Ok(None) };
    let zones = options.file_zones.iter().map(zone).collect::<Result<Vec<_>, _>>()?;
    let zones = <[ClusteredZone; ZONE_COUNT]>::try_from(zones).map_err(|_| {
        ServeError("a catalog on PostgreSQL needs three zones with SeaweedFS masters in the configuration file".to_owned())
    })?;
    let own_zone = options.own_zone.as_ref();
    let settings = ClusteredSettings {
        database: Database {
            postgres: options.cloudnativepg.apply(postgres(connection, &options.postgresql, own_zone)?, own_zone)?,
            takes_buckets: options.postgresql.new_buckets,
        },
        additional: options
            .file_databases
            .iter()
            .map(|database| additional(database, &options.postgresql, own_zone))
            .collect::<Result<_, _>>()?,
        limits,
        zones,
        chunks: Settings::default(),
        probe_interval: PROBE_INTERVAL,
        is_backup_test: options.test_backup,
    };
    for (number, database) in std::iter::once(&settings.database).chain(&settings.additional).enumerate() {
        let which = if settings.additional.is_empty() { String::new() } else { format!("catalog database {number}: ") };
        let own =
            if number == 0 { "" } else { ". Its table [[additional_databases]] can have its own patroni_etcd and failover" };
        database.postgres.check_failover().map_err(|reason| ServeError(format!("{which}{reason}{own}")))?;
    }
    Ok(Some(settings))
}

fn secret(purpose: &str, file: &Path) -> Result<Zeroizing<String>, ServeError> {
    let secret = read_secret_line(file).map_err(|error| ServeError(format!("{purpose} {error}")))?;
    if secret.starts_with("# ") {
        tracing::warn!(file = %file.display(), "the first line looks like a comment, but is used as {purpose}; move comments below the secret");
    }
    Ok(secret)
}

/// An additional database inherits every setting that it omits from the first one.
fn additional(
    database: &DatabaseSettings,
    first: &PostgresqlOptions,
    own_zone: Option<&ZoneName>,
) -> Result<Database, ServeError> {
    let own = database.clone();
    let mut first = first.clone();
    let patroni_etcd = own.patroni_etcd.unwrap_or(first.patroni_etcd);
    let is_encrypted = patroni_etcd.iter().any(|endpoint| !is_plain(endpoint));
    // Without an encrypted etcd endpoint, this database does not inherit the first one's TLS files for etcd.
    if !is_encrypted {
        first.patroni_etcd_ca = None;
        first.patroni_etcd_cert = None;
        first.patroni_etcd_key = None;
    }
    let options = PostgresqlOptions {
        password_file: own.password_file.or(first.password_file),
        ca: own.ca.or(first.ca),
        schema: own.schema.unwrap_or(first.schema),
        failover: own.failover.unwrap_or(first.failover),
        patroni_etcd_ca: own.patroni_etcd_ca.or(first.patroni_etcd_ca),
        patroni_early_failover: first.patroni_early_failover && !patroni_etcd.is_empty(),
        patroni_etcd,
        patroni_scope: own.patroni_scope.unwrap_or(first.patroni_scope),
        patroni_namespace: own.patroni_namespace.unwrap_or(first.patroni_namespace),
        ..first
    };
    Ok(Database { postgres: postgres(&own.connection, &options, own_zone)?, takes_buckets: own.new_buckets })
}

fn postgres(connection: &str, options: &PostgresqlOptions, own_zone: Option<&ZoneName>) -> Result<PostgresSettings, ServeError> {
    let mut connection = ConnectionString::new(connection);
    if let Some(file) = &options.password_file {
        connection = connection.with_password(secret("the password of the catalog database", file)?.as_str());
    }
    let mut settings = PostgresSettings::new(connection);
    if let Some(file) = &options.ca {
        settings.tls = Some(ca_certificates("the PostgreSQL CA certificate", file)?);
    }
    settings.schema.clone_from(&options.schema);
    settings.connections_max = options.connections;
    settings.wait_max = options.primary_wait;
    settings.has_watchdog = options.watchdog;
    settings.replication = match options.replication {
        PostgresqlReplication::Required => Replication::Required,
        PostgresqlReplication::Waived => Replication::Waived,
    };
    settings.failover = match options.failover {
        PostgresqlFailover::Gated => Failover::Gated,
        PostgresqlFailover::External => Failover::External,
    };
    if let Some(patroni) = patroni(options, own_zone)? {
        settings.witness = Some(Arc::new(patroni));
    }
    Ok(settings)
}

fn patroni(options: &PostgresqlOptions, own_zone: Option<&ZoneName>) -> Result<Option<Patroni>, ServeError> {
    let invalid = |message: &str| ServeError(format!("invalid settings for Patroni's etcd: {message}"));
    let endpoints: Vec<_> = options.patroni_etcd.iter().map(|url| url.trim().to_owned()).filter(|url| !url.is_empty()).collect();
    if options.patroni_early_failover && (endpoints.is_empty() || own_zone.is_none()) {
        return Err(invalid("patroni.early_failover needs patroni.etcd, and own_zone because each zone has one vote"));
    }
    if endpoints.is_empty() {
        return Ok(None);
    }
    let tls = match (&options.patroni_etcd_ca, &options.patroni_etcd_cert, &options.patroni_etcd_key) {
        (ca, None, None) => ca.as_deref().map(|file| ca_certificates("the etcd CA certificate", file)).transpose()?,
        (Some(ca), Some(cert), Some(key)) => {
            let config = tls::client_config(Some(ca), Some((cert, key))).map_err(|error| invalid(&error.to_string()))?;
            Some(TlsSettings::with_config(config))
        }
        _ => return Err(invalid("a client certificate needs patroni.etcd_cert, patroni.etcd_key and patroni.etcd_ca")),
    };
    let user = match (options.patroni_etcd_user.clone(), &options.patroni_etcd_password_file) {
        (Some(name), Some(file)) => Some(EtcdUser { name, password: secret("the etcd password", file)?.to_string() }),
        (None, None) => None,
        _ => return Err(invalid("set both patroni.etcd_user and patroni.etcd_password_file, or neither")),
    };
    let namespace = options.patroni_namespace.clone();
    let scope = options.patroni_scope.clone();
    let voting_zone = if options.patroni_early_failover { own_zone.map(|zone| zone.as_str().to_ascii_lowercase()) } else { None };
    Patroni::new(PatroniSettings { endpoints, namespace, scope, tls, user, voting_zone })
        .map(Some)
        .map_err(|message| invalid(&message))
}

fn zone(zone: &ZoneSettings) -> Result<ClusteredZone, ServeError> {
    let Some(settings) = &zone.cluster else {
        return Err(ServeError(format!(
            "zone {} has no masters: with a catalog on PostgreSQL, every zone is a SeaweedFS cluster",
            zone.name
        )));
    };
    let ClusterSettings {
        masters,
        replication,
        disk_type,
        data_center,
        skip_index_sync,
        write_key_file,
        read_key_file,
        grpc_tls,
        https_tls,
        plain_text_file,
    } = settings;
    let of_zone = |message: String| ServeError(format!("zone {}: {message}", zone.name));
    let addresses = masters.iter().map(|master| grpc_address(master)).collect::<Result<Vec<_>, _>>().map_err(of_zone)?;
    let mut cluster = Cluster::new(addresses);
    cluster.replication.clone_from(replication);
    cluster.disk_type.clone_from(disk_type);
    cluster.data_center.clone_from(data_center);
    cluster.skip_index_sync = *skip_index_sync;
    let key = |file: &Option<std::path::PathBuf>| {
        file.as_deref().map(|file| secret("SeaweedFS's signing key", file).map(|text| text.as_bytes().to_vec())).transpose()
    };
    cluster.keys = SigningKeys { write: key(write_key_file)?, read: key(read_key_file)? };
    cluster.grpc_tls = tls(grpc_tls).map_err(of_zone)?;
    cluster.http_tls = tls(https_tls).map_err(of_zone)?;
    if let Some(file) = plain_text_file.clone() {
        let (Some(grpc), Some(http)) = (&mut cluster.grpc_tls, &mut cluster.http_tls) else {
            return Err(of_zone("plain_text_file is for a changeover to TLS: set grpc_ca and https_ca, or remove it".to_owned()));
        };
        let is_permitted = move || std::fs::read_to_string(&file).is_ok_and(|text| text.trim() == "true");
        grpc.changeover = Some(Arc::new(Changeover::new(cluster.masters.clone(), is_permitted)));
        http.changeover.clone_from(&grpc.changeover);
    }
    Ok(ClusteredZone { name: zone.name.clone(), masters: masters.clone(), cluster })
}

fn tls(files: &TlsFiles) -> Result<Option<Tls>, String> {
    let TlsFiles { ca, cert, key, name } = files;
    let Some(ca) = ca else {
        return if cert.is_some() || key.is_some() || name.is_some() {
            Err("TLS settings need a CA certificate: set grpc_ca or https_ca".to_owned())
        } else {
            Ok(None)
        };
    };
    let certificate = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        (None, None) => None,
        _ => return Err("set both the client certificate and its key, or neither".to_owned()),
    };
    let config = tls::client_config(Some(ca), certificate).map_err(|error| error.to_string())?;
    let server_name =
        name.as_ref().map(|name| ServerName::try_from(name.clone()).map_err(|_| format!("{name:?} is not a valid server name")));
    Ok(Some(Tls::new(config, server_name.transpose()?)))
}

fn ca_certificates(what: &str, file: &Path) -> Result<TlsSettings, ServeError> {
    let pem = read_pem(file).map_err(|error| ServeError(format!("{what} {error}")))?;
    TlsSettings::trusting(pem.as_bytes()).map_err(|error| ServeError(format!("{what} {}: {error}", file.display())))
}

fn is_plain(endpoint: &str) -> bool {
    endpoint.to_ascii_lowercase().starts_with("http://")
}

/// Returns a master's gRPC address. As in SeaweedFS's tools, `host:9333` implies port 19333 and `host:9333.19400` names the port.
pub fn grpc_address(master: &str) -> Result<String, String> {
    let wrong = || format!("invalid master address {master:?}: expected host:9333 or host:9333.19333");
    let (host, ports) = master.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/')).ok_or_else(wrong)?;
    let port = match ports.split_once('.') {
        Some((http, grpc)) => http.parse::<u16>().and_then(|_| grpc.parse::<u16>()).map_err(|_| wrong())?,
        None => ports.parse::<u16>().ok().and_then(|port| port.checked_add(GRPC_OFFSET)).ok_or_else(wrong)?,
    };
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_addresses_follow_seaweedfs_syntax() {
        assert_eq!(grpc_address("10.0.0.1:9333").unwrap(), "10.0.0.1:19333");
        assert_eq!(grpc_address("weed.geneva:9333.20000").unwrap(), "weed.geneva:20000");
        assert_eq!(grpc_address("[::1]:9333").unwrap(), "[::1]:19333");
        for wrong in ["10.0.0.1", ":9333", "http://10.0.0.1:9333", "a:b", "a:60000", "a:1.b", ""] {
            assert!(grpc_address(wrong).unwrap_err().contains("host:9333"), "{wrong}");
        }
    }
}

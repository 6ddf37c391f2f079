//! What the configuration says of a store on several machines, made into what its engines take.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Limits;
use cairn_catalog::postgres::{ConnectionString, Patroni, PatroniSettings, PostgresSettings, Replication, TlsSettings};
use cairn_config::file::{read_pem, read_secret_line};
use cairn_config::tls;
use cairn_store::secrets::{KeyRing, MASTER_KEY_LENGTH, MasterKey};
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::seaweedfs::{Cluster, Settings, SigningKeys, Tls};
use tokio_rustls::rustls::pki_types::ServerName;
use zeroize::Zeroizing;

use crate::cli::{PostgresqlOptions, PostgresqlReplication, ServeOptions};
use crate::config::{ClusterSettings, DatabaseSettings, TlsFiles, ZoneSettings};
use crate::serve::ServeError;

/// How far SeaweedFS's gRPC is from its HTTP where nothing else is said.
const GRPC_OFFSET: u16 = 10_000;
/// How often a gateway looks at each cluster.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A zone and its cluster.
pub struct ClusteredZone {
    /// Its name.
    pub name: ZoneName,
    /// Its masters as they were given, for people.
    pub masters: String,
    /// Its cluster.
    pub cluster: Cluster,
}

/// A database of the catalog.
#[derive(Clone)]
pub struct Database {
    /// Where it is.
    pub postgres: PostgresSettings,
    /// Whether new buckets are given to it.
    pub takes_buckets: bool,
}

/// Everything that the engines need.
pub struct ClusteredSettings {
    /// The catalog's database; where there are several, the first.
    pub database: Database,
    /// The others, in the order of their numbers.
    pub further: Vec<Database>,
    /// The catalog's bounds.
    pub limits: Limits,
    /// The zones, in their order.
    pub zones: [ClusteredZone; ZONE_COUNT],
    /// What secrets in the catalog are sealed under.
    pub keys: KeyRing,
    /// The zones' engine.
    pub chunks: Settings,
    /// How often each cluster is looked at.
    pub look_every: Duration,
}

impl ClusteredSettings {
    /// What these options say; `None` where the store stands in directories of this machine. Files are read; nobody is asked.
    pub fn of(options: &ServeOptions, limits: Limits) -> Result<Option<Self>, ServeError> {
        let Some(connection) = &options.postgresql.connection else { return Ok(None) };
        let zones = options.file_zones.iter().map(zone).collect::<Result<Vec<_>, _>>()?;
        let zones = <[ClusteredZone; ZONE_COUNT]>::try_from(zones).map_err(|_| {
            ServeError("a catalog on PostgreSQL goes with zones on SeaweedFS: name the three zones and their masters in the configuration file (docs/getting-started/three-datacentres.md)".to_owned())
        })?;
        let key_file = options.master_key_file.as_deref().ok_or_else(|| {
            ServeError(
                "a store on several machines needs the master key that all of its gateways share: give --master-key-file"
                    .to_owned(),
            )
        })?;
        Ok(Some(Self {
            database: Database {
                postgres: postgres(connection, &options.postgresql)?,
                takes_buckets: options.postgresql.new_buckets,
            },
            further: options.file_databases.iter().map(|of_it| further(of_it, &options.postgresql)).collect::<Result<_, _>>()?,
            limits,
            zones,
            keys: KeyRing::new(master_key(key_file)?),
            chunks: Settings::default(),
            look_every: LOOK_EVERY,
        }))
    }
}

fn secret(purpose: &str, file: &Path) -> Result<Zeroizing<String>, ServeError> {
    read_secret_line(file).map_err(|error| ServeError(format!("{purpose} {error}")))
}

/// 32 bytes, written as 64 hexadecimal digits.
fn master_key(file: &Path) -> Result<MasterKey, ServeError> {
    let text = secret("the master key", file)?;
    let mut key = Zeroizing::new([0; MASTER_KEY_LENGTH]);
    let digits: Option<Vec<u8>> =
        text.chars().map(|digit| digit.to_digit(16).and_then(|digit| u8::try_from(digit).ok())).collect();
    let digits = Zeroizing::new(digits.unwrap_or_default());
    if digits.len() != 2 * MASTER_KEY_LENGTH {
        return Err(ServeError(format!(
            "the master key {} is invalid: it must be 64 hexadecimal digits, and its first line has {} characters. If the store \
             already exists, restore its original key, because no other key can decrypt it. Only for a new store, generate one \
             key for all gateways: (umask 077; openssl rand -hex 32 > FILE)",
            file.display(),
            text.chars().count()
        )));
    }
    for (byte, pair) in key.iter_mut().zip(digits.chunks_exact(2)) {
        *byte = pair[0] << 4 | pair[1];
    }
    Ok(MasterKey::new(key))
}

/// A further database: as the first one where nothing else is said.
fn further(database: &DatabaseSettings, first: &PostgresqlOptions) -> Result<Database, ServeError> {
    let DatabaseSettings {
        connection,
        password_file,
        ca,
        schema,
        patroni_etcd,
        patroni_etcd_ca,
        patroni_scope,
        patroni_namespace,
        new_buckets,
    } = database.clone();
    let first = first.clone();
    let patroni_etcd = patroni_etcd.unwrap_or(first.patroni_etcd);
    let options = PostgresqlOptions {
        password_file: password_file.or(first.password_file),
        ca: ca.or(first.ca),
        schema: schema.unwrap_or(first.schema),
        patroni_etcd_ca: patroni_etcd_ca
            .or(first.patroni_etcd_ca.filter(|_| patroni_etcd.iter().any(|endpoint| !is_plain(endpoint)))),
        patroni_etcd,
        patroni_scope: patroni_scope.unwrap_or(first.patroni_scope),
        patroni_namespace: patroni_namespace.unwrap_or(first.patroni_namespace),
        connection: Some(connection.clone()),
        new_buckets,
        ..first
    };
    Ok(Database { postgres: postgres(&connection, &options)?, takes_buckets: new_buckets })
}

fn postgres(connection: &str, options: &PostgresqlOptions) -> Result<PostgresSettings, ServeError> {
    let mut connection = ConnectionString::new(connection);
    if let Some(file) = &options.password_file {
        connection = connection.with_password(secret("the password of the catalog database", file)?.as_str());
    }
    let mut settings = PostgresSettings::new(connection);
    if let Some(file) = &options.ca {
        settings.tls = Some(authorities("the catalog database's authority", file)?);
    }
    settings.schema.clone_from(&options.schema);
    settings.connections_max = options.connections;
    settings.wait_max = options.primary_wait;
    settings.has_watchdog = options.watchdog;
    settings.replication = match options.replication {
        PostgresqlReplication::Required => Replication::Required,
        PostgresqlReplication::Waived => Replication::Waived,
    };
    let endpoints: Vec<_> = options.patroni_etcd.iter().map(|url| url.trim().to_owned()).filter(|url| !url.is_empty()).collect();
    if !endpoints.is_empty() {
        let tls = options.patroni_etcd_ca.as_deref().map(|file| authorities("etcd's authority", file)).transpose()?;
        let patroni = PatroniSettings {
            endpoints,
            namespace: options.patroni_namespace.clone(),
            scope: options.patroni_scope.clone(),
            tls,
        };
        let witness = Patroni::new(patroni).map_err(|words| ServeError(format!("Patroni's etcd cannot be asked: {words}")))?;
        settings.witness = Some(Arc::new(witness));
    }
    Ok(settings)
}

fn zone(zone: &ZoneSettings) -> Result<ClusteredZone, ServeError> {
    let Some(settings) = &zone.cluster else {
        return Err(ServeError(format!(
            "the zone {} has no masters: with a catalog on PostgreSQL each zone is a SeaweedFS cluster (docs/getting-started/three-datacentres.md)",
            zone.name
        )));
    };
    let ClusterSettings { masters, replication, disk_type, data_center, write_key_file, read_key_file, grpc_tls, https_tls } =
        settings;
    let of_zone = |words: String| ServeError(format!("the zone {}: {words}", zone.name));
    let addresses = masters.iter().map(|master| grpc_address(master)).collect::<Result<Vec<_>, _>>().map_err(of_zone)?;
    let mut cluster = Cluster::new(addresses);
    cluster.replication.clone_from(replication);
    cluster.disk_type.clone_from(disk_type);
    cluster.data_center.clone_from(data_center);
    let key = |file: &Option<std::path::PathBuf>| {
        file.as_deref().map(|file| secret("SeaweedFS's signing key", file).map(|text| text.as_bytes().to_vec())).transpose()
    };
    cluster.keys = SigningKeys { write: key(write_key_file)?, read: key(read_key_file)? };
    cluster.grpc_tls = tls(grpc_tls).map_err(of_zone)?;
    cluster.http_tls = tls(https_tls).map_err(of_zone)?;
    Ok(ClusteredZone { name: zone.name.clone(), masters: masters.join(", "), cluster })
}

fn tls(files: &TlsFiles) -> Result<Option<Tls>, String> {
    let TlsFiles { ca, cert, key, name } = files;
    let Some(ca) = ca else {
        return if cert.is_some() || key.is_some() || name.is_some() {
            Err("TLS needs the authority's certificate, too".to_owned())
        } else {
            Ok(None)
        };
    };
    let certificate = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        (None, None) => None,
        _ => return Err("a client certificate and its key go together".to_owned()),
    };
    let config = tls::client_config(Some(ca), certificate).map_err(|error| error.to_string())?;
    let server_name =
        name.as_ref().map(|name| ServerName::try_from(name.clone()).map_err(|_| format!("{name:?} is no name of a server")));
    Ok(Some(Tls { config: Arc::new(config), server_name: server_name.transpose()? }))
}

fn authorities(what: &str, file: &Path) -> Result<TlsSettings, ServeError> {
    let pem = read_pem(file).map_err(|error| ServeError(format!("{what} {error}")))?;
    TlsSettings::trusting(pem.as_bytes()).map_err(|error| ServeError(format!("{what} {}: {error}", file.display())))
}

fn is_plain(endpoint: &str) -> bool {
    endpoint.to_ascii_lowercase().starts_with("http://")
}

/// Where a master's gRPC is: `host:9333` is written as SeaweedFS's own tools take it, which has it at 19333; `host:9333.19400` says another port.
pub fn grpc_address(master: &str) -> Result<String, String> {
    let wrong = || format!("{master:?} is no address of a master: write it as SeaweedFS does, host:9333, or host:9333.19333");
    let (host, ports) = master.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/')).ok_or_else(wrong)?;
    let port = match ports.split_once('.') {
        Some((http, grpc)) => http.parse::<u16>().and_then(|_| grpc.parse::<u16>()).map_err(|_| wrong())?,
        None => ports.parse::<u16>().ok().and_then(|port| port.checked_add(GRPC_OFFSET)).ok_or_else(wrong)?,
    };
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn masters_are_named_as_seaweedfs_names_them() {
        assert_eq!(grpc_address("10.0.0.1:9333").unwrap(), "10.0.0.1:19333");
        assert_eq!(grpc_address("weed.geneva:9333.20000").unwrap(), "weed.geneva:20000");
        assert_eq!(grpc_address("[::1]:9333").unwrap(), "[::1]:19333");
        for wrong in ["10.0.0.1", ":9333", "http://10.0.0.1:9333", "a:b", "a:60000", "a:1.b", ""] {
            assert!(grpc_address(wrong).unwrap_err().contains("host:9333"), "{wrong}");
        }
    }

    #[test]
    fn a_master_key_is_one_or_says_how_to_make_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("key");
        let write = |text: &str| {
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        };
        write(&format!("{}\n", "0f".repeat(32)));
        assert_eq!(*master_key(&file).unwrap().expose(), [15; 32]);
        write(&format!("\u{feff} {}\r\n", "0F".repeat(32)));
        assert_eq!(*master_key(&file).unwrap().expose(), [15; 32]);
        for wrong in ["0f".repeat(31), "0g".repeat(32), "é".repeat(32), "0f".repeat(33)] {
            write(&wrong);
            let words = master_key(&file).unwrap_err().0;
            assert!(words.contains("openssl rand -hex 32") && !words.contains(&wrong), "{words}");
        }
        write("\n");
        assert!(master_key(&file).unwrap_err().0.contains("is empty"));
        write(&"0f".repeat(32));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(master_key(&file).is_err(), "others can read it");
    }
}

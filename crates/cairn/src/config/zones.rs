//! Parses the `[[zones]]` tables.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use toml::de::DeTable;

use super::values::{ParseError, Value, entries, error_at, path, scalar, string, strings, tables, unknown_key};

/// One `[[zones]]` table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneSettings {
    pub name: ZoneName,
    /// Defaults to the zone's name in the data directory.
    pub directory: Option<PathBuf>,
    /// Set in clustered mode, in place of a directory.
    pub cluster: Option<ClusterSettings>,
}

/// The configuration of a zone's SeaweedFS cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Addresses in the syntax of SeaweedFS's tools.
    pub masters: Vec<String>,
    /// SeaweedFS's replication code within the zone; empty for the masters' default.
    pub replication: String,
    /// SeaweedFS's disk type; empty for any.
    pub disk_type: String,
    /// SeaweedFS's data center; empty for any.
    pub data_center: String,
    /// Whether the volume servers are trusted to sync their index with each write.
    pub skip_index_sync: bool,
    /// The file with the JWT signing key for writes.
    pub write_key_file: Option<PathBuf>,
    /// The file with the JWT signing key for reads.
    pub read_key_file: Option<PathBuf>,
    /// TLS for gRPC.
    pub grpc_tls: TlsFiles,
    /// TLS for the volume servers' HTTP.
    pub https_tls: TlsFiles,
    /// The file that says whether the servers may still lack TLS.
    pub plain_text_file: Option<PathBuf>,
}

/// Client TLS settings for one protocol. Without a CA, TLS is off.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsFiles {
    pub ca: Option<PathBuf>,
    /// This gateway's client certificate.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// The name in the servers' certificates, if it differs from their address.
    pub name: Option<String>,
}

/// The keys of a zone. Those from `masters` on apply only to SeaweedFS zones.
pub const KEYS: [&str; 18] = [
    "name",
    "directory",
    "masters",
    "replication",
    "disk_type",
    "data_center",
    SKIP_INDEX_SYNC,
    "write_key_file",
    "read_key_file",
    "grpc_ca",
    "grpc_cert",
    "grpc_key",
    "grpc_name",
    "https_ca",
    "https_cert",
    "https_key",
    "https_name",
    "plain_text_file",
];
const SKIP_INDEX_SYNC: &str = "skip_index_sync";
/// The keys whose values are paths.
const PATHS: [&str; 10] = [
    "directory",
    "write_key_file",
    "read_key_file",
    "grpc_ca",
    "grpc_cert",
    "grpc_key",
    "https_ca",
    "https_cert",
    "https_key",
    "plain_text_file",
];
const ADVICE: &str = "write three [[zones]] tables, each with a name, or none";

/// Returns the zones in file order.
pub fn settings(value: &Value<'_>, offset: usize, directory: &Path) -> Result<Vec<ZoneSettings>, ParseError> {
    let mut zones: Vec<ZoneSettings> = Vec::new();
    for table in tables("zones", "a zone", ADVICE, value, offset)? {
        let (keys, offset) = table?;
        let zone = zone(keys, offset, directory)?;
        if zones.iter().any(|other| other.name == zone.name) {
            return error_at(offset, format!("zone {} is listed twice", zone.name));
        }
        if let Some(other) = zones.iter().find(|other| other.cluster.is_some() != zone.cluster.is_some()) {
            return error_at(
                offset,
                format!("only one of {} and {} has masters: either all three zones have masters, or none", other.name, zone.name),
            );
        }
        let masters = |zone: &ZoneSettings| zone.cluster.as_ref().map_or_default(|cluster| cluster.masters.clone());
        for other in &zones {
            if let Some(master) = masters(&zone).into_iter().find(|master| masters(other).contains(master)) {
                let message =
                    format!("master {master} also belongs to zone {}: each zone needs its own SeaweedFS cluster", other.name);
                return error_at(offset, message);
            }
        }
        zones.push(zone);
    }
    if zones.len() != ZONE_COUNT {
        return error_at(offset, format!("a store has three zones, but the file has {}: {ADVICE}", zones.len()));
    }
    Ok(zones)
}

fn zone(table: &DeTable<'_>, offset: usize, directory: &Path) -> Result<ZoneSettings, ParseError> {
    let mut name = None;
    let mut masters = None;
    let mut skip_index_sync = None;
    let mut texts: BTreeMap<&'static str, String> = BTreeMap::new();
    for (key, value) in entries(table) {
        match &**key.get_ref() {
            "name" => {
                let given: Result<ZoneName, _> = string("name", value)?.parse();
                name = Some(given.or_else(|error| error_at(value.span().start, error.to_string()))?);
            }
            "masters" => masters = Some(strings("masters", value)?),
            SKIP_INDEX_SYNC => {
                let given = cairn_config::value::boolean(&scalar(value.get_ref()).unwrap_or_default());
                let message = "skip_index_sync must be true or false";
                skip_index_sync = Some(given.or_else(|_| error_at(value.span().start, message))?);
            }
            other => {
                let Some(known) = KEYS.into_iter().find(|known| *known == other) else {
                    return unknown_key("zones", key, &KEYS);
                };
                let given = string(known, value)?;
                let text = if PATHS.contains(&known) { path(known, given, directory) } else { Ok(given.to_owned()) };
                texts.insert(known, text.or_else(|message| error_at(value.span().start, message))?);
            }
        }
    }
    let Some(name) = name else { return error_at(offset, "this zone has no name: write name = \"…\" below [[zones]]") };
    let zone_directory = texts.remove("directory").map(PathBuf::from);
    let Some(masters) = masters else {
        let mut cluster_keys: Vec<&str> = texts.keys().copied().collect();
        if skip_index_sync.is_some() {
            cluster_keys.push(SKIP_INDEX_SYNC);
        }
        if let Some(key) = cluster_keys.first() {
            return error_at(
                offset,
                format!("{key} applies only to SeaweedFS zones, and {name} has no masters: add masters = [\"host:9333\"]"),
            );
        }
        return Ok(ZoneSettings { name, directory: zone_directory, cluster: None });
    };
    if zone_directory.is_some() {
        return error_at(offset, format!("{name} has both a directory and masters; keep one of them"));
    }
    let grpc_name = texts.remove("grpc_name");
    let https_name = texts.remove("https_name");
    let mut file = |key| texts.remove(key).map(PathBuf::from);
    let write_key_file = file("write_key_file");
    let read_key_file = file("read_key_file");
    let plain_text_file = file("plain_text_file");
    let grpc_tls = TlsFiles { ca: file("grpc_ca"), cert: file("grpc_cert"), key: file("grpc_key"), name: grpc_name };
    let https_tls = TlsFiles { ca: file("https_ca"), cert: file("https_cert"), key: file("https_key"), name: https_name };
    let mut text = |key| texts.remove(key).unwrap_or_default();
    let replication = text("replication");
    let disk_type = text("disk_type");
    let data_center = text("data_center");
    let cluster = ClusterSettings {
        masters,
        replication,
        disk_type,
        data_center,
        skip_index_sync: skip_index_sync.unwrap_or(false),
        write_key_file,
        read_key_file,
        grpc_tls,
        https_tls,
        plain_text_file,
    };
    Ok(ZoneSettings { name, directory: None, cluster: Some(cluster) })
}

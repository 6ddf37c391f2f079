//! Parses the `[backup]` table of the cluster file. Its values need no escaping in pgBackRest's or the gateway's configuration.

use std::path::Path;
use std::time::Duration;

use cairn_admin_server::check_backup_schedule;
use cairn_config::file::{read_pem, read_text};
use cairn_config::suggest::{did_you_mean, nearest};
use cairn_config::value::{count_in, duration_in, region};
use cairn_http::Origin;
use cairn_types::BucketName;
use serde::Serialize;
use toml::de::DeTable;

use super::layout::{ClusterFile, directory, is_dns_name, is_plain_name, misplaced_key};
use crate::config::values::{ParseError, Value, entries, error_at, file, scalar, string};

const KEYS: [&str; 6] = ["destination", "interval", "retention", "store_schedule", "restore_from", "restore_generation"];
const BUCKET_KEYS: [&str; 4] = ["endpoint", "region", "credentials_file", "ca_file"];
/// The directory of the store's backup in the destination. pgBackRest's repository is `cairn-ID` beside it.
const STORE: &str = "store";
const DAY: Duration = Duration::from_hours(24);
const CREDENTIALS_RULE: &str = "use the format of ~/.aws/credentials, with one profile, no quotes and no comment after a value";
const CREDENTIALS_BYTES_MAX: u64 = 64 << 10;

/// Where and how pgBackRest backs up the catalog, and the gateways the whole store.
#[derive(Debug, Serialize)]
pub struct Backup {
    /// A directory that the hosts mount, or a prefix in the bucket.
    pub path: String,
    pub bucket: Option<Bucket>,
    interval_seconds: u64,
    retention_days: u64,
    pub store: Option<StoreBackup>,
    pub restore: Option<Restore>,
    /// Only then do the gateways get the bucket's access key.
    gateways_use_bucket: bool,
}

/// The gateways' backup of the whole store.
#[derive(Debug, Serialize)]
pub struct StoreBackup {
    pub address: String,
    schedule: String,
}

/// The backup that a new installation restores.
#[derive(Debug, Serialize)]
pub struct Restore {
    pub address: String,
    generation: Option<u64>,
    #[serde(skip)]
    pub offset: usize,
}

/// A directory, or a prefix in a bucket.
struct Address {
    bucket: Option<String>,
    /// It starts with a slash, or is empty for a whole bucket.
    path: String,
}

#[derive(Serialize)]
pub struct Bucket {
    name: String,
    host: String,
    port: u16,
    region: String,
    access_key_id: String,
    secret: String,
    /// The CA certificates in PEM.
    pub ca: Option<String>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Bucket").field("name", &self.name).finish_non_exhaustive()
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.bucket {
            Some(bucket) => write!(formatter, "s3://{bucket}{}", self.path),
            None => formatter.write_str(&self.path),
        }
    }
}

/// Parses a value with one of the gateway's parsers.
fn parsed<T, E: std::fmt::Display>(
    keys: &DeTable<'_>,
    key: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, ParseError> {
    let Some(value) = keys.get(key) else { return Ok(None) };
    let text = scalar(value.get_ref()).unwrap_or_default();
    match parse(text.trim()) {
        Ok(parsed) => Ok(Some(parsed)),
        Err(error) => error_at(value.span().start, format!("{key}: {error}")),
    }
}

impl Backup {
    /// The paths of files in the table are relative to `base`. If `base` is `None`, no file is read.
    pub fn parse(table: &Value<'_>, layout: &ClusterFile, base: Option<&Path>) -> Result<Self, ParseError> {
        let offset = table.span().start;
        let Some(keys) = table.get_ref().as_table() else {
            return error_at(offset, "backup must be one table: write backup.destination = \"/mnt/backup\"");
        };
        let known: Vec<&str> = KEYS.into_iter().chain(BUCKET_KEYS).collect();
        for (key, _) in entries(keys).into_iter().filter(|(key, _)| !known.contains(&&**key.get_ref())) {
            misplaced_key(key, "[backup]")?;
            let suggestion = did_you_mean(nearest(key.get_ref(), known.iter().copied()));
            error_at::<()>(key.span().start, format!("unknown key {} in [backup].{suggestion}", key.get_ref()))?;
        }
        let Some(destination) = keys.get("destination") else {
            return error_at(offset, "backup has no destination, such as \"/mnt/backup\" or \"s3://bucket/prefix\"");
        };
        let interval = parsed(keys, "interval", duration_in(Duration::from_hours(1)..=7 * DAY))?.unwrap_or(DAY);
        let retention = parsed(keys, "retention", duration_in(DAY..=3650 * DAY))?.unwrap_or(14 * DAY);
        let address = Address::parse("destination", destination)?;
        let schedule = parsed(keys, "store_schedule", |text| {
            check_backup_schedule(text).map(|()| text.split_whitespace().collect::<Vec<_>>().join(" "))
        })?;
        let store = schedule.map(|schedule| StoreBackup { address: format!("{address}/{STORE}"), schedule });
        let bucket = address.bucket.as_ref().map(|name| Bucket::parse(name, keys, offset, layout, base)).transpose()?;
        if bucket.is_none() {
            check_directory(&address.path, destination, keys, layout)?;
        }
        let restore = Restore::parse(keys, &address, store.as_ref())?;
        let restores_from_bucket = restore.as_ref().is_some_and(|restore| !restore.address.starts_with('/'));
        Ok(Self {
            gateways_use_bucket: bucket.is_some() && (store.is_some() || restores_from_bucket),
            path: address.path,
            bucket,
            interval_seconds: interval.as_secs(),
            retention_days: retention.as_secs().div_ceil(DAY.as_secs()),
            store,
            restore,
        })
    }

    /// The bucket, if the gateways back up to it or restore from its service.
    pub fn gateway_bucket(&self) -> Option<&Bucket> {
        if self.gateways_use_bucket { self.bucket.as_ref() } else { None }
    }

    /// The directory to which the gateways write, unless they write to a bucket.
    pub fn store_directory(&self) -> Option<&Path> {
        if self.bucket.is_some() { None } else { self.store.as_ref().map(|store| Path::new(&store.address)) }
    }
}

impl Address {
    fn parse(key: &str, value: &Value<'_>) -> Result<Self, ParseError> {
        let text = string(key, value)?.trim();
        let advice = match text.split_once("://") {
            None => return Ok(Self { bucket: None, path: directory(text, value)? }),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let parts = prefix.split('/').filter(|part| !part.is_empty());
                if name.parse::<BucketName>().is_ok() && parts.clone().all(is_plain_name) {
                    return Ok(Self { bucket: Some(name.to_owned()), path: parts.flat_map(|part| ["/", part]).collect() });
                }
                "write s3://BUCKET or s3://BUCKET/PREFIX, with letters, digits, '-', '_' and '.'"
            }
            Some(_) => "write a mounted directory, or s3://BUCKET with the server's URL as endpoint",
        };
        error_at(value.span().start, format!("invalid {key} {text:?}: {advice}"))
    }
}

impl Restore {
    fn parse(keys: &DeTable<'_>, destination: &Address, store: Option<&StoreBackup>) -> Result<Option<Self>, ParseError> {
        let Some(value) = keys.get("restore_from") else {
            return match keys.get("restore_generation") {
                Some(value) => error_at(value.span().start, "restore_generation applies only with restore_from"),
                None => Ok(None),
            };
        };
        let offset = value.span().start;
        let source = Address::parse("restore_from", value)?;
        if source.bucket.is_some() && destination.bucket.is_none() {
            return error_at(offset, "restore_from is a bucket, so destination must be a bucket of the same service");
        }
        let address = source.to_string();
        let is_reused = store.is_some_and(|store| store.address == address);
        if is_reused || Path::new(&destination.to_string()).starts_with(&address) {
            let advice = format!("Set a new destination. The address of a backup by store_schedule ends in /{STORE}");
            return error_at(offset, format!("the new store's backups would be written into {address}. {advice}"));
        }
        let generation = parsed(keys, "restore_generation", count_in(0..=u64::MAX))?;
        Ok(Some(Self { address, generation, offset }))
    }
}

fn check_directory(path: &str, destination: &Value<'_>, keys: &DeTable<'_>, layout: &ClusterFile) -> Result<(), ParseError> {
    if let Some((key, value)) = BUCKET_KEYS.iter().find_map(|key| Some((key, keys.get(*key)?))) {
        return error_at(value.span().start, format!("{key} applies only to a destination that starts with s3://"));
    }
    // pgBackRest runs on the database hosts, but every host has a gateway.
    let writers = layout.hosts.iter().filter(|host| host.database.is_some() || keys.get("store_schedule").is_some());
    let mut own = writers.flat_map(|host| host.disks.iter().map(|disk| &disk.path).chain(&host.database));
    match own.find(|own| Path::new(path).starts_with(own)) {
        Some(own) => error_at(destination.span().start, format!("{path} is in {own}, which holds the store. Use other storage")),
        None => Ok(()),
    }
}

impl Bucket {
    fn parse(
        name: &str,
        keys: &DeTable<'_>,
        offset: usize,
        layout: &ClusterFile,
        base: Option<&Path>,
    ) -> Result<Self, ParseError> {
        let region = parsed(keys, "region", plain_region)?.unwrap_or_else(|| "us-east-1".to_owned());
        let (host, port) = parsed(keys, "endpoint", |text| endpoint(text, layout))?
            .unwrap_or_else(|| (format!("s3.{region}.amazonaws.com"), 443));
        let Some(credentials) = keys.get("credentials_file") else {
            return error_at(offset, "a bucket needs credentials_file, with an aws_access_key_id and an aws_secret_access_key");
        };
        let read_file = |key: &str, value: &Value<'_>, read: &dyn Fn(&Path) -> Result<String, String>| {
            let Some(base) = base else { return Ok(String::new()) };
            read(&file(key, value, base)?).or_else(|error| error_at(value.span().start, format!("{key}: {error}")))
        };
        let text = read_file("credentials_file", credentials, &|path| {
            read_text(path, CREDENTIALS_BYTES_MAX).map(|text| text.to_string()).map_err(|error| error.to_string())
        })?;
        if crate::root_key::values_of(&text, "aws_session_token").next().is_some() {
            return error_at(
                credentials.span().start,
                "credentials_file has temporary credentials, which expire. Use a permanent key",
            );
        }
        let ca = keys.get("ca_file").map(|value| {
            read_file("ca_file", value, &|path| {
                // This only checks that the file holds usable CA certificates.
                cairn_config::tls::client_config(Some(path), None).map_err(|error| error.to_string())?;
                read_pem(path).map(|text| text.to_string()).map_err(|error| error.to_string())
            })
        });
        let access_key_id = single_value(&text, "aws_access_key_id", credentials.span().start)?;
        let secret = single_value(&text, "aws_secret_access_key", credentials.span().start)?;
        Ok(Self { name: name.to_owned(), host, port, region, access_key_id, secret, ca: ca.transpose()? })
    }

    /// The access key as an AWS credentials file.
    pub fn credentials(&self) -> String {
        format!("[default]\naws_access_key_id = {}\naws_secret_access_key = {}\n", self.access_key_id, self.secret)
    }
}

fn plain_region(text: &str) -> Result<String, String> {
    let name = region(text).map_err(|error| error.to_string())?;
    if name.contains(['"', '\\']) { Err("write a region such as eu-central-1".to_owned()) } else { Ok(name) }
}

/// The value of the only line `name = value` in the text of a credentials file. An error points to `offset`.
fn single_value(text: &str, name: &str, offset: usize) -> Result<String, ParseError> {
    let is_unquoted_word =
        |value: &str| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"'".contains(&byte));
    let values: Vec<_> = crate::root_key::values_of(text, name).collect();
    if let [value] = values[..]
        && is_unquoted_word(value)
    {
        return Ok(value.to_owned());
    }
    error_at(offset, format!("credentials_file must have one line `{name} = ...`: {CREDENTIALS_RULE}"))
}

fn endpoint(text: &str, layout: &ClusterFile) -> Result<(String, u16), String> {
    let url = if text.contains("://") { text.to_ascii_lowercase() } else { format!("https://{}", text.to_ascii_lowercase()) };
    let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.path() == "/" && uri.query().is_none());
    let origin = Origin::of(&uri.ok_or("write a URL without a path, such as https://s3.example.net")?);
    let Origin { is_https, host, port, .. } = origin.map_err(|error| error.to_string())?;
    if !is_https || !is_dns_name(&host) {
        return Err("pgBackRest needs https and a host name, such as https://s3.example.net".to_owned());
    }
    let is_own_host = layout.hosts.iter().any(|own| own.name == host || own.address.to_string() == host);
    if is_own_host || layout.endpoints.contains(&host) {
        return Err(format!("{host} is this store, which cannot serve its backup once the catalog is lost. Use another store"));
    }
    Ok((host, port))
}

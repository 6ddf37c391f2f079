//! Parses the `[backup]` table of the cluster file. Its values need no quoting in pgBackRest's configuration.

use std::path::Path;
use std::time::Duration;

use cairn_config::file::{read_pem, read_text};
use cairn_config::suggest::{did_you_mean, nearest};
use cairn_config::value::{duration_in, region};
use cairn_http::Origin;
use cairn_types::BucketName;
use serde::Serialize;
use toml::de::DeTable;

use super::layout::{ClusterFile, directory, is_dns_name, is_plain_name, misplaced_key};
use crate::config::values::{ParseError, Value, entries, error_at, file, scalar, string};

const KEYS: [&str; 7] = ["destination", "interval", "retention", "endpoint", "region", "credentials_file", "ca_file"];
const DAY: Duration = Duration::from_hours(24);
const CREDENTIALS_RULE: &str = "use the format of ~/.aws/credentials, with one profile, no quotes and no comment after a value";
const CREDENTIALS_BYTES_MAX: u64 = 64 << 10;

/// Where and how the catalog is backed up.
#[derive(Debug, Serialize)]
pub struct Backup {
    /// A directory on each zone's database host, or a prefix in the bucket.
    pub path: String,
    pub bucket: Option<Bucket>,
    interval_seconds: u64,
    retention_days: u64,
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
        for (key, _) in entries(keys).into_iter().filter(|(key, _)| !KEYS.contains(&&**key.get_ref())) {
            misplaced_key(key, "[backup]")?;
            let suggestion = did_you_mean(nearest(key.get_ref(), KEYS));
            error_at::<()>(key.span().start, format!("unknown key {} in [backup].{suggestion}", key.get_ref()))?;
        }
        let Some(destination) = keys.get("destination") else {
            return error_at(offset, "backup has no destination, such as \"/mnt/backup\" or \"s3://bucket/prefix\"");
        };
        let interval = parsed(keys, "interval", duration_in(Duration::from_hours(1)..=7 * DAY))?.unwrap_or(DAY);
        let retention = parsed(keys, "retention", duration_in(DAY..=3650 * DAY))?.unwrap_or(14 * DAY);
        let text = string("destination", destination)?.trim();
        let invalid = |advice: &str| ParseError {
            offset: destination.span().start,
            message: format!("invalid destination {text:?}: {advice}"),
        };
        let (path, bucket) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let parts = prefix.split('/').filter(|part| !part.is_empty());
                if name.parse::<BucketName>().is_err() || !parts.clone().all(is_plain_name) {
                    return Err(invalid("write s3://BUCKET or s3://BUCKET/PREFIX, with letters, digits, '-', '_' and '.'"));
                }
                let path: String = parts.flat_map(|part| ["/", part]).collect();
                (path, Some(Bucket::parse(name, keys, offset, layout, base)?))
            }
            Some(_) => return Err(invalid("write a mounted directory, or s3://BUCKET with the server's URL as endpoint")),
            None => (mounted_path(text, destination, keys, layout)?, None),
        };
        Ok(Self {
            path,
            bucket,
            interval_seconds: interval.as_secs(),
            retention_days: retention.as_secs().div_ceil(DAY.as_secs()),
        })
    }
}

fn mounted_path(text: &str, destination: &Value<'_>, keys: &DeTable<'_>, layout: &ClusterFile) -> Result<String, ParseError> {
    // The keys from `endpoint` on describe a bucket.
    if let Some((key, value)) = KEYS.iter().skip(3).find_map(|key| Some((key, keys.get(*key)?))) {
        return error_at(value.span().start, format!("{key} applies only to a destination that starts with s3://"));
    }
    let path = directory(text, destination)?;
    let mut own = layout.first_hosts().flat_map(|host| host.disks.iter().map(|disk| &disk.path).chain(&host.database));
    match own.find(|own| Path::new(&path).starts_with(own)) {
        Some(own) => error_at(destination.span().start, format!("{path} is in {own}, which holds the store. Use other storage")),
        None => Ok(path),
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
        let region = parsed(keys, "region", region)?.unwrap_or_else(|| "us-east-1".to_owned());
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

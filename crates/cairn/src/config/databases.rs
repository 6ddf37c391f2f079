//! Parses the `[[additional_databases]]` tables: the catalog databases after the first (ADR 16).

use std::path::{Path, PathBuf};

use clap::ValueEnum as _;
use toml::de::DeTable;

use super::values::{ParseError, Value, any_strings, entries, error_at, file, scalar, string, tables, unknown_key};
use crate::cli::PostgresqlFailover;

/// One table. Each field is the option of the same name for the first database, and `None` inherits its value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DatabaseSettings {
    pub connection: String,
    pub password_file: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub schema: Option<String>,
    pub failover: Option<PostgresqlFailover>,
    pub patroni_etcd: Option<Vec<String>>,
    pub patroni_etcd_ca: Option<PathBuf>,
    pub patroni_scope: Option<String>,
    pub patroni_namespace: Option<String>,
    pub new_buckets: bool,
}

const LIST: &str = "additional_databases";
/// The keys of an additional database.
pub const KEYS: [&str; 10] = [
    "connection",
    "password_file",
    "ca",
    "schema",
    "failover",
    "patroni_etcd",
    "patroni_etcd_ca",
    "patroni_scope",
    "patroni_namespace",
    "new_buckets",
];

/// Returns the databases in file order, which is the order of their numbers.
pub fn settings(value: &Value<'_>, offset: usize, directory: &Path) -> Result<Vec<DatabaseSettings>, ParseError> {
    let advice = format!("write one [[{LIST}]] table with a connection for each database");

    let mut databases: Vec<DatabaseSettings> = Vec::new();
    for table in tables(LIST, "a database", &advice, value, offset)? {
        let (keys, offset) = table?;
        let database = database(keys, offset, directory)?;
        if databases.iter().any(|other| other.connection == database.connection && other.schema == database.schema) {
            return error_at(offset, "this database and schema are listed twice");
        }
        databases.push(database);
    }
    Ok(databases)
}

fn database(table: &DeTable<'_>, offset: usize, directory: &Path) -> Result<DatabaseSettings, ParseError> {
    let mut found = DatabaseSettings { new_buckets: true, ..DatabaseSettings::default() };
    for (key, value) in entries(table) {
        let name = &**key.get_ref();
        let text = || string(name, value).map(str::to_owned);
        match name {
            "connection" => found.connection = text()?,
            "password_file" => found.password_file = Some(file(name, value, directory)?),
            "ca" => found.ca = Some(file(name, value, directory)?),
            "schema" => found.schema = Some(text()?),
            "failover" => {
                let parsed = PostgresqlFailover::from_str(&text()?, true);
                found.failover = Some(parsed.or_else(|_| error_at(value.span().start, "failover must be gated or external"))?);
            }
            "patroni_etcd" => found.patroni_etcd = Some(any_strings(name, value)?),
            "patroni_etcd_ca" => found.patroni_etcd_ca = Some(file(name, value, directory)?),
            "patroni_scope" => found.patroni_scope = Some(text()?),
            "patroni_namespace" => found.patroni_namespace = Some(text()?),
            "new_buckets" => {
                let parsed = cairn_config::value::boolean(&scalar(value.get_ref()).unwrap_or_default());
                found.new_buckets = parsed.or_else(|error| error_at(value.span().start, format!("new_buckets: {error}")))?;
            }
            _ => return unknown_key(LIST, key, &KEYS),
        }
    }
    if found.connection.is_empty() {
        return error_at(
            offset,
            format!("this database has no connection: write connection = \"host=… dbname=…\" below [[{LIST}]]"),
        );
    }
    Ok(found)
}

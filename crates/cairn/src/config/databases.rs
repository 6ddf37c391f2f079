//! Parses the `[[additional_databases]]` tables: the catalog databases after the first (ADR 16).

use std::path::{Path, PathBuf};

use cairn_config::suggest::{did_you_mean, nearest};
use toml::de::{DeTable, DeValue};

use super::read::{ParseError, Value, entries, error_at, path, scalar, string, strings};

/// One table. Each field is the option of the same name for the first database, and `None` inherits its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseSettings {
    pub connection: String,
    pub password_file: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub schema: Option<String>,
    pub patroni_etcd: Option<Vec<String>>,
    pub patroni_etcd_ca: Option<PathBuf>,
    pub patroni_scope: Option<String>,
    pub patroni_namespace: Option<String>,
    pub new_buckets: bool,
}

/// The keys of an additional database.
pub const KEYS: [&str; 9] = [
    "connection",
    "password_file",
    "ca",
    "schema",
    "patroni_etcd",
    "patroni_etcd_ca",
    "patroni_scope",
    "patroni_namespace",
    "new_buckets",
];

/// Returns the databases in file order, which is the order of their numbers. `list` is the name that the file uses for the
/// tables.
pub fn settings(list: &str, value: &Value<'_>, offset: usize, directory: &Path) -> Result<Vec<DatabaseSettings>, ParseError> {
    let advice = format!("write one [[{list}]] table with a connection for each database");
    let DeValue::Array(tables) = value.get_ref() else {
        return error_at(offset, format!("{list} must be an array of tables: {advice}"));
    };
    let mut databases: Vec<DatabaseSettings> = Vec::new();
    for table in tables {
        let offset = table.span().start;
        let DeValue::Table(keys) = table.get_ref() else {
            return error_at(offset, format!("a database must be a table: {advice}"));
        };
        let database = database(list, keys, offset, directory)?;
        if databases.iter().any(|other| other.connection == database.connection && other.schema == database.schema) {
            return error_at(offset, "this database and schema are listed twice");
        }
        databases.push(database);
    }
    Ok(databases)
}

fn database(list: &str, table: &DeTable<'_>, offset: usize, directory: &Path) -> Result<DatabaseSettings, ParseError> {
    let mut found = DatabaseSettings {
        connection: String::new(),
        password_file: None,
        ca: None,
        schema: None,
        patroni_etcd: None,
        patroni_etcd_ca: None,
        patroni_scope: None,
        patroni_namespace: None,
        new_buckets: true,
    };
    let file = |key: &str, value: &Value<'_>| string(key, value).map(|given| Some(PathBuf::from(path(given, directory))));
    for (key, value) in entries(table) {
        match &**key.get_ref() {
            "connection" => string("connection", value)?.clone_into(&mut found.connection),
            "password_file" => found.password_file = file("password_file", value)?,
            "ca" => found.ca = file("ca", value)?,
            "schema" => found.schema = Some(string("schema", value)?.to_owned()),
            "patroni_etcd" => found.patroni_etcd = Some(strings("patroni_etcd", value)?),
            "patroni_etcd_ca" => found.patroni_etcd_ca = file("patroni_etcd_ca", value)?,
            "patroni_scope" => found.patroni_scope = Some(string("patroni_scope", value)?.to_owned()),
            "patroni_namespace" => found.patroni_namespace = Some(string("patroni_namespace", value)?.to_owned()),
            "new_buckets" => {
                let parsed = cairn_config::value::boolean(&scalar(value.get_ref()).unwrap_or_default());
                found.new_buckets = parsed.or_else(|error| error_at(value.span().start, format!("new_buckets: {error}")))?;
            }
            other => {
                let suggestion = nearest(other, KEYS);
                return error_at(key.span().start, format!("unknown key {other} in [[{list}]].{}", did_you_mean(suggestion)));
            }
        }
    }
    if found.connection.is_empty() {
        return error_at(
            offset,
            format!("this database has no connection: write connection = \"host=… dbname=…\" below [[{list}]]"),
        );
    }
    Ok(found)
}

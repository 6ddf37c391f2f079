//! Parses `cairn.toml`.
//!
//! Its keys are the ids of the options of `cairn serve`, plus the `[[zones]]`, `[[additional_databases]]` and
//! `[[oidc_issuers]]` tables. An unknown key is an error. The file holds no secrets, only paths to them. Relative paths start at
//! the file's directory.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use cairn_config::suggest::{did_you_mean, nearest};
use clap::{Arg, Args};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::setting::Setting;
use super::values::{ParseError, Value, document, entries, error_at, path, scalar};
use super::{DatabaseSettings, ZoneSettings, databases, issuers, zones};
use crate::cli::ServeOptions;

/// The contents of a configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSettings {
    /// Values by option id.
    pub options: BTreeMap<String, Setting>,
    /// Either no zones, or three in file order.
    pub zones: Vec<ZoneSettings>,
    /// The additional catalog databases, in the order of their numbers.
    pub databases: Vec<DatabaseSettings>,
    /// The OpenID Connect issuers besides the one in `[oidc]`.
    pub issuers: Vec<cairn_s3::sts::IssuerConfig>,
}

/// The options that have a key: those of `cairn serve` with a variable, except the one that names the file.
pub fn keyed_options() -> Vec<Arg> {
    let serve = ServeOptions::augment_args(clap::Command::new("serve"));
    serve.get_arguments().filter(|arg| arg.get_env().is_some() && arg.get_id() != "config").cloned().collect()
}

/// Splits a key into its table, which is empty at the top level, and its name.
fn split(key: &str) -> (&str, &str) {
    key.split_once('.').unwrap_or(("", key))
}

/// Returns `log.format` even from a file that has errors.
pub fn log_format(text: &str) -> Option<String> {
    let (table, _) = DeTable::parse_recoverable(text);
    Some(table.get_ref().get("log")?.get_ref().get("format")?.get_ref().as_str()?.to_owned())
}

/// Parses the text of a file in `directory`.
pub fn settings(text: &str, directory: &Path) -> Result<FileSettings, ParseError> {
    let table = document(text)?;
    let options = keyed_options();
    let tables: Vec<_> = options.iter().map(|arg| split(arg.get_id().as_str()).0).filter(|table| !table.is_empty()).collect();
    let mut reader = Reader { options: &options, directory, settings: FileSettings::default() };
    for (name, value) in entries(table.get_ref()) {
        let offset = name.span().start;
        match (&**name.get_ref(), value.get_ref()) {
            ("zones", _) => reader.settings.zones = zones::settings(value, offset, directory)?,
            ("oidc_issuers", _) => reader.settings.issuers = issuers::settings(value, offset, directory)?,
            ("additional_databases", _) => reader.settings.databases = databases::settings(value, offset, directory)?,
            (table, DeValue::Table(keys)) if tables.contains(&table) => {
                for (name, value) in entries(keys) {
                    reader.read_key(table, name, value)?;
                }
            }
            (table, _) if tables.contains(&table) => {
                return error_at(offset, format!("{table} is a table: write [{table}] with its keys below it"));
            }
            (table, DeValue::Table(_)) => {
                let suggestion = nearest(table, tables).map(|table| format!("[{table}]"));
                return error_at(offset, format!("unknown table [{table}].{}", did_you_mean(suggestion)));
            }
            _ => reader.read_key("", name, value)?,
        }
    }
    Ok(reader.settings)
}

/// A key of the file, and the flag of the same option.
struct KnownKey<'a> {
    table: &'a str,
    name: &'a str,
    flag: &'a str,
}

impl<'a> KnownKey<'a> {
    fn new(key: &'a str, flag: &'a str) -> Self {
        let (table, name) = split(key);
        Self { table, name, flag }
    }
}

struct Reader<'a> {
    options: &'a [Arg],
    directory: &'a Path,
    settings: FileSettings,
}

impl Reader<'_> {
    fn read_key(&mut self, table: &str, name: &Spanned<Cow<'_, str>>, value: &Value<'_>) -> Result<(), ParseError> {
        let offset = name.span().start;
        let name = &**name.get_ref();
        let key = if table.is_empty() { name.to_owned() } else { format!("{table}.{name}") };
        let Some(arg) = self.options.iter().find(|arg| arg.get_id() == key.as_str()) else {
            return error_at(offset, self.unknown_key(table, name));
        };
        let setting = self.flag_value(arg, &key, value.get_ref()).and_then(|text| Setting::new(arg, key.clone(), text.as_ref()));
        let setting = setting.or_else(|message| error_at(value.span().start, message))?;
        self.settings.options.insert(key, setting);
        Ok(())
    }

    /// Converts a TOML value to the text that the option's flag would take.
    fn flag_value(&self, arg: &Arg, key: &str, value: &DeValue<'_>) -> Result<String, String> {
        let is_path = super::is_path(arg);
        let is_text = is_path || arg.get_value_parser().type_id() == std::any::TypeId::of::<String>();
        let is_list = arg.get_value_delimiter().is_some();
        let text = match value {
            DeValue::String(text) if is_path => Some(path(key, text, self.directory)?),
            DeValue::String(text) => Some(text.to_string()),
            DeValue::Array(values) if is_list => {
                let texts: Option<Vec<&str>> = values.iter().map(|value| value.get_ref().as_str()).collect();
                texts.filter(|texts| texts.iter().all(|text| !text.contains(','))).map(|texts| texts.join(","))
            }
            _ if is_text => None,
            other => scalar(other),
        };
        match text {
            Some(text) => Ok(text),
            None if is_list => Err(format!("{key} must be a list of strings, such as [\"a\", \"b\"]")),
            None if is_text => Err(format!("{key} must be a string in quotes")),
            None => Err(format!("{key} must be a single value")),
        }
    }

    fn unknown_key(&self, table: &str, name: &str) -> String {
        let location = |table: &str| if table.is_empty() { "at the top level".to_owned() } else { format!("in [{table}]") };
        let mut keys = self.options.iter().map(|arg| KnownKey::new(arg.get_id().as_str(), arg.get_long().unwrap_or_default()));
        let names_in_table = keys.clone().filter(|key| key.table == table).map(|key| key.name);
        let mut suggestion = nearest(name, names_in_table).map(str::to_owned);
        // The key may belong in another table, or have the name of its flag.
        let as_flag = name.replace('_', "-");
        if suggestion.is_none()
            && let Some(key) = keys.find(|key| key.name == name || key.flag == as_flag)
        {
            suggestion = Some(format!("{} {}", key.name, location(key.table)));
        }
        let looks_secret = ["secret", "password", "token", "access_key"].iter().any(|word| name.contains(word));
        let advice = if suggestion.is_none() && looks_secret {
            " Secrets do not belong in this file: pass them in files or variables (docs/reference/configuration.md).".to_owned()
        } else {
            did_you_mean(suggestion)
        };
        format!("unknown key {name} {}.{advice}", location(table))
    }
}

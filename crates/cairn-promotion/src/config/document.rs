//! Patroni's YAML files as one document. No error quotes a value, because it may be a password.

use std::path::{Path, PathBuf};

use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

use crate::cluster::is_on;

/// Its methods take a key with its sections, such as `etcd3.hosts`.
pub struct Document(Value);

impl Document {
    /// Merges the files of a directory in the order of their names, as Patroni does. With `strict_booleans`, an unquoted word
    /// such as `no` or `off` is text. Otherwise it is a Boolean, as in Patroni.
    pub fn read(path: &Path, strict_booleans: bool) -> Result<Self, String> {
        let unreadable = |path: &Path, error: std::io::Error| {
            format!("cannot read {}: {error}. Name Patroni's configuration, and run as Patroni's user", path.display())
        };
        let mut files = vec![path.to_owned()];
        if path.is_dir() {
            let entries = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            files = entries.map_err(|error| unreadable(path, error))?;
            files.retain(|file| file.is_file() && file.extension().is_some_and(|ending| ending == "yml" || ending == "yaml"));
            files.sort();
        }
        let mut merged = Value::Null;
        for file in files {
            let text = std::fs::read_to_string(&file).map_err(|error| unreadable(&file, error))?;
            let options =
                serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins, strict_booleans: strict_booleans };
            let parsed: Value =
                serde_saphyr::from_str_with_options(text.trim_start_matches('\u{feff}'), options).map_err(|error| {
                    let line = error.location().map_or_default(|location| format!(" in line {}", location.line()));
                    format!("{} has invalid YAML{line}. Check it with `patroni --validate-config`", file.display())
                })?;
            if !parsed.is_object() {
                return Err(format!("{} has no settings. Name Patroni's configuration", file.display()));
            }
            merge(&mut merged, parsed);
        }
        Ok(Self(merged))
    }

    pub fn get(&self, key: &str) -> &Value {
        key.split('.').fold(&self.0, |section, name| &section[name])
    }

    pub fn has(&self, key: &str) -> bool {
        !self.get(key).is_null()
    }

    pub fn is_on(&self, key: &str) -> bool {
        is_on(self.get(key))
    }

    /// `None` if the value is missing or empty.
    pub fn text(&self, key: &str) -> Result<Option<String>, String> {
        match self.get(key) {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string())),
            _ => Err(format!("{key} must be text. Put its value in quotes")),
        }
    }

    pub fn required(&self, key: &str) -> Result<String, String> {
        self.text(key)?
            .ok_or_else(|| format!("{key} is missing. Set it in this file: Patroni hides its variables from its hooks"))
    }

    pub fn path(&self, key: &str) -> Result<Option<PathBuf>, String> {
        Ok(self.text(key)?.map(PathBuf::from))
    }

    /// A YAML list, or text with commas.
    pub fn list(&self, key: &str) -> Result<Vec<String>, String> {
        let text = match self.get(key) {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","),
            _ => self.text(key)?.unwrap_or_default(),
        };
        Ok(text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }

    pub fn reject(&self, key: &str) -> Result<(), String> {
        match self.text(key) {
            Ok(None) => Ok(()),
            _ => Err(format!("the promotion gate does not support {key}. Remove that setting")),
        }
    }
}

fn merge(earlier: &mut Value, later: Value) {
    match (earlier, later) {
        (Value::Object(earlier), Value::Object(later)) => {
            for (name, value) in later {
                merge(earlier.entry(name).or_insert(Value::Null), value);
            }
        }
        (earlier, later) => *earlier = later,
    }
}

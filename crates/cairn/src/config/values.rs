//! Reads TOML values, with errors that carry a position.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use cairn_config::suggest::{did_you_mean, nearest};
use cairn_config::value::{self, character};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// An error at a byte offset of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseError {
    pub offset: usize,
    pub message: String,
}

impl ParseError {
    /// Formats the error as `FILE, line N: MESSAGE`. `text` is the file's contents.
    pub fn located(&self, file: &Path, text: &str) -> String {
        let line = text.get(..self.offset).map_or(1, |before| before.matches('\n').count() + 1);
        format!("{}, line {line}: {}", file.display(), self.message)
    }
}

pub fn error_at<T>(offset: usize, message: impl Into<String>) -> Result<T, ParseError> {
    Err(ParseError { offset, message: message.into() })
}

/// Parses a file. A syntax error names its likely cause, and does not quote the line, which may hold a password.
pub fn document(text: &str) -> Result<Spanned<DeTable<'_>>, ParseError> {
    DeTable::parse(text).or_else(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let start = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
        let line = cairn_config::file::before_comment(text[start..].lines().next().unwrap_or_default());
        error_at(offset, format!("invalid TOML: {}", likely_cause(line, error.message()).as_deref().unwrap_or(error.message())))
    })
}

fn likely_cause(line: &str, message: &str) -> Option<String> {
    // Any character is valid between straight quotes, so this keeps only every other piece: the text outside them.
    let unquoted: String = line.split(['"', '\'']).step_by(2).collect();
    if let Some(found) = unquoted.chars().find(|c| !c.is_ascii()) {
        let advice = match found {
            '\u{2018}'..='\u{201f}' | '«' | '»' => "a curly quote. Replace it with a straight one (\")",
            '\u{a0}' | '\u{202f}' => "a no-break space. Replace it with a plain one",
            _ => "valid only between quotes, and may be invisible. Type the line again",
        };
        return Some(format!("{} is {advice}", character(found)));
    }
    if let Some(name) = line.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let is_list = ["hosts", "zones", "additional_databases", "oidc_issuers"].contains(&name.trim());
        return if is_list { Some(format!("write [[{name}]], with two brackets, above each entry")) } else { None };
    }
    let is_bare = |word: &str| !word.is_empty() && DeValue::parse(word).is_err();
    let (_, value) = unquoted.split_once('=')?;
    let has_bare_word = value.split([',', '[', ']']).map(str::trim).any(is_bare);
    if has_bare_word && !message.contains("duplicate") {
        return Some(format!("{message}. Put text and addresses in quotes"));
    }
    None
}

/// A TOML value with its position.
pub type Value<'a> = Spanned<DeValue<'a>>;

/// The entries of a table in file order.
pub fn entries<'a, 'b>(table: &'b DeTable<'a>) -> Vec<(&'b Spanned<Cow<'a, str>>, &'b Value<'a>)> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(name, _)| name.span().start);
    entries
}

/// Formats a string, number or boolean as it would be written after a flag.
pub fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(i128::from_str_radix(number.as_str(), number.radix()).ok()?.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(value) => Some(value.to_string()),
        _ => None,
    }
}

/// Resolves a path against the file's directory. If that directory's name is not UTF-8, the path stays as written.
pub fn path(key: &str, text: &str, directory: &Path) -> Result<String, String> {
    let path = value::path(Path::new(text), directory).map_err(|error| format!("invalid value '{text}' for {key}: {error}"))?;
    Ok(path.to_str().unwrap_or(text).to_owned())
}

/// Reads a string that must not be empty.
pub fn string<'a>(key: &str, value: &'a Value<'_>) -> Result<&'a str, ParseError> {
    match value.get_ref().as_str() {
        Some(text) if !text.is_empty() => Ok(text),
        _ => error_at(value.span().start, format!("{key} must be a string in quotes")),
    }
}

/// Reads a list of at least one string: an array, or one string with commas as a flag takes it.
pub fn strings(key: &str, value: &Value<'_>) -> Result<Vec<String>, ParseError> {
    let texts: Vec<&str> = match value.get_ref() {
        DeValue::String(text) => text.split(',').map(str::trim).filter(|text| !text.is_empty()).collect(),
        other => other.as_array().into_iter().flatten().map(|value| string(key, value)).collect::<Result<_, _>>()?,
    };
    if is_empty_list(value) {
        return error_at(value.span().start, format!("{key} is empty: list at least one value, or remove the key"));
    }
    if texts.is_empty() {
        return error_at(value.span().start, format!("{key} must be a list of strings, such as [\"a\", \"b\"]"));
    }
    Ok(texts.into_iter().map(str::to_owned).collect())
}

/// Like [`strings`], for a list that may be empty.
pub fn any_strings(key: &str, value: &Value<'_>) -> Result<Vec<String>, ParseError> {
    if is_empty_list(value) { Ok(Vec::new()) } else { strings(key, value) }
}

fn is_empty_list(value: &Value<'_>) -> bool {
    value.get_ref().as_array().is_some_and(|items| items.is_empty())
}

/// Reads a path, relative to the file's directory.
pub fn file(key: &str, value: &Value<'_>, directory: &Path) -> Result<PathBuf, ParseError> {
    path(key, string(key, value)?, directory).map(PathBuf::from).or_else(|message| error_at(value.span().start, message))
}

/// Yields each table of the array `list` with its offset. `item` and `advice` complete the error messages.
pub fn tables<'a, 'b>(
    list: &str,
    item: &'b str,
    advice: &'b str,
    value: &'b Value<'a>,
    offset: usize,
) -> Result<impl Iterator<Item = Result<(&'b DeTable<'a>, usize), ParseError>> + use<'a, 'b>, ParseError> {
    let DeValue::Array(tables) = value.get_ref() else {
        return error_at(offset, format!("{list} must be an array of tables: {advice}"));
    };
    Ok(tables.iter().map(move |table| match table.get_ref() {
        DeValue::Table(keys) => Ok((keys, table.span().start)),
        _ => error_at(table.span().start, format!("{item} must be a table: {advice}")),
    }))
}

/// The error for a key that the tables of `list` do not have.
pub fn unknown_key<T>(list: &str, key: &Spanned<Cow<'_, str>>, known: &[&str]) -> Result<T, ParseError> {
    let suggestion = did_you_mean(nearest(key.get_ref(), known.iter().copied()));
    error_at(key.span().start, format!("unknown key {} in [[{list}]].{suggestion}", key.get_ref()))
}

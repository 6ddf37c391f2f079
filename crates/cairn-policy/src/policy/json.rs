//! A JSON tree that rejects duplicate keys. Keeping only the last one would silently drop a condition or a statement.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

#[derive(Debug)]
pub(super) enum Json {
    Null,
    String(String),
    /// A number or a boolean, as text.
    Scalar(String),
    Array(Vec<Json>),
    Object(Members),
}

pub(super) type Members = BTreeMap<String, Json>;

impl Json {
    /// The items of an array, or else the value itself: the policy grammar accepts both.
    pub fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) => items,
            other => std::slice::from_ref(other),
        }
    }

    /// The value of `element` as one or more strings.
    pub fn strings(&self, element: &str) -> Result<Vec<&str>, String> {
        let strings = self.items().iter().map(|item| if let Self::String(text) = item { Some(text.as_str()) } else { None });
        let strings = strings.collect::<Option<Vec<_>>>().filter(|strings| !strings.is_empty());
        strings.ok_or_else(|| format!("{element} must be a string or a non-empty array of strings"))
    }
}

/// Follows the strings of a JSON text, one character at a time.
#[derive(Default)]
struct StringTracker {
    is_in_string: bool,
    is_escaped: bool,
}

impl StringTracker {
    fn advance(&mut self, character: char) {
        if self.is_escaped {
            self.is_escaped = false;
        } else if character == '"' {
            self.is_in_string = !self.is_in_string;
        } else if character == '\\' {
            self.is_escaped = self.is_in_string;
        }
    }
}

/// The characters of a JSON text, without the white space outside its strings.
pub(super) fn without_white_space(text: &str) -> impl Iterator<Item = char> {
    let mut tracker = StringTracker::default();
    text.chars().filter(move |character| {
        tracker.advance(*character);
        tracker.is_in_string || !matches!(character, ' ' | '\t' | '\r' | '\n')
    })
}

/// The offset of each object that is directly inside the policy's own. These are its statements.
fn statement_starts(text: &str) -> Vec<usize> {
    let mut tracker = StringTracker::default();
    let mut depth = 0_u32;
    let mut starts = Vec::new();
    for (offset, character) in text.char_indices() {
        tracker.advance(character);
        if tracker.is_in_string {
            continue;
        }
        if character == '{' {
            depth += 1;
            if depth == 2 {
                starts.push(offset);
            }
        } else if character == '}' {
            depth -= 1;
        }
    }
    starts
}

/// The line of a mistake in the statement with this index. It is the line of the text that `problem` quotes, or else the
/// statement's first line.
pub(super) fn line_of(text: &str, statement: usize, problem: &str) -> Option<usize> {
    let starts = statement_starts(text);
    let start = *starts.get(statement)?;
    let end = starts.get(statement + 1).copied().unwrap_or(text.len());
    // Every second piece of the message is between quotation marks.
    let mut quoted = problem.split('"').skip(1).step_by(2);
    let offset = quoted.find_map(|quoted| text[start..end].find(&format!("\"{quoted}\""))).unwrap_or(0);
    Some(text[..start + offset].matches('\n').count() + 1)
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut members = Members::new();
        while let Some(name) = map.next_key::<String>()? {
            if members.contains_key(&name) {
                return Err(A::Error::custom(format!("the key {} appears twice in one object", super::message::quote(&name))));
            }
            members.insert(name, map.next_value()?);
        }
        Ok(Json::Object(members))
    }
}

//! Parses YAML and JSON into trees that keep the line of each value.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::Spanned;

/// The limit on the documents of one file. It is above what fits into the largest file.
const DOCUMENTS_MAX: usize = 1_000_000;
/// The limit on the keys and values of one file.
const NODES_MAX: usize = 4_000_000;

/// One level of the way to a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Key(String),
    Index(usize),
}

impl From<&str> for Step {
    fn from(key: &str) -> Self {
        Self::Key(key.to_owned())
    }
}

/// Writes a path as kubectl does, such as `spec.cors[0].allowedMethods`.
pub fn path_text(path: &[Step]) -> String {
    let step = |step: &Step| match step {
        Step::Key(key) => format!(".{:.80}", key.escape_debug().to_string()),
        Step::Index(index) => format!("[{index}]"),
    };
    path.iter().map(step).collect::<String>().trim_start_matches('.').to_owned()
}

/// A value, with the line of its key if it has one.
pub struct Node {
    pub line: u64,
    content: Content,
}

enum Content {
    Scalar(Value),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// The items of a list, and otherwise none.
    pub fn items(&self) -> &[Self] {
        if let Content::List(items) = &self.content { items } else { &[] }
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        let Content::Map(entries) = &self.content else { return None };
        entries.iter().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// The line of the value at a path, or of its nearest ancestor that exists.
    pub fn line_of(&self, path: &[Step]) -> u64 {
        let Some((first, rest)) = path.split_first() else { return self.line };
        let child = match first {
            Step::Key(key) => self.get(key),
            Step::Index(index) => self.items().get(*index),
        };
        child.map_or(self.line, |child| child.line_of(rest))
    }

    pub fn to_json(&self) -> Value {
        match &self.content {
            Content::Scalar(value) => value.clone(),
            Content::List(items) => items.iter().map(Self::to_json).collect(),
            Content::Map(entries) => Value::Object(entries.iter().map(|(name, node)| (name.clone(), node.to_json())).collect()),
        }
    }
}

/// Text that is not YAML.
pub struct SyntaxError {
    pub line: u64,
    pub message: String,
}

/// Returns the documents that are not empty. An error quotes no line of the text, which may hold a secret.
pub fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let budget = serde_saphyr::budget! {
        max_documents: DOCUMENTS_MAX,
        max_nodes: NODES_MAX,
        max_events: 2 * NODES_MAX,
        enforce_alias_anchor_ratio: false,
    };
    let options = serde_saphyr::options! { budget: budget, with_snippet: false };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let message = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
        let message = message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause).to_owned();
        // It looks like a space, and the parser fails only on a later line.
        if let Some((line, _)) = (1..).zip(text.lines()).find(|(_, line)| line.contains(":\u{a0}") || line.starts_with('\u{a0}'))
        {
            return SyntaxError { line, message: "the line has a no-break space. Replace it with a plain one".to_owned() };
        }
        SyntaxError { line: error.location().map_or(1, |location| location.line()), message }
    })
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let found = Spanned::<Content>::deserialize(deserializer)?;
        Ok(Self { line: found.referenced.line(), content: found.value })
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Content;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value that JSON can hold")
    }

    fn visit_unit<E>(self) -> Result<Content, E> {
        Ok(Content::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Content, E> {
        Ok(Content::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Content, E> {
        Ok(Content::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Content, E> {
        Ok(Content::Scalar(value.into()))
    }

    /// Infinity must not become null, which means that a field is absent.
    fn visit_f64<E>(self, value: f64) -> Result<Content, E> {
        Ok(Content::Scalar(if value.is_finite() { value } else { f64::MAX }.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Content, E> {
        Ok(Content::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Content, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            items.push(item);
        }
        Ok(Content::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Content, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, content)) = map.next_entry::<Spanned<String>, Content>()? {
            entries.push((key.value, Node { line: key.referenced.line(), content }));
        }
        Ok(Content::Map(entries))
    }
}

//! Parses YAML and JSON into trees that keep the line of each value.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{Error, NonFiniteFloatPolicy, Spanned};

use crate::bucket::path::Step;

/// The limit on the documents of one file. It is above what fits into the largest file.
const DOCUMENTS_MAX: usize = 1_000_000;
/// The limit on the keys and values of one file.
const NODES_MAX: usize = 4_000_000;
/// The limits on what the anchors of one file hold, and on what its aliases add. Each anchor around a value has a copy of it.
const ANCHORED_NODES_MAX: usize = 250_000;
const ANCHORED_BYTES_MAX: usize = 16 << 20;

/// A value, with the line of its key if it has one.
pub struct Node {
    pub line: u64,
    content: Content,
}

enum Content {
    /// A null that is not spelled `null`, such as a key without a value.
    Blank,
    Scalar(Value),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// The items of a list, and otherwise none.
    pub fn items(&self) -> &[Self] {
        if let Content::List(items) = &self.content { items } else { &[] }
    }

    /// The entries of a map, and otherwise none.
    pub fn entries(&self) -> &[(String, Self)] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    pub fn is_blank(&self) -> bool {
        matches!(self.content, Content::Blank)
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, node)| node)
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
            Content::Blank => Value::Null,
            Content::Scalar(value) => value.clone(),
            Content::List(items) => items.iter().map(Self::to_json).collect(),
            Content::Map(entries) => Value::Object(entries.iter().map(|(name, node)| (name.clone(), node.to_json())).collect()),
        }
    }
}

/// Text that is not YAML, or that exceeds a limit.
pub struct SyntaxError {
    pub line: u64,
    pub message: String,
}

/// Returns the documents that are not empty. An error quotes no line of the text, which may hold a secret.
pub fn parse(text: &str) -> impl Iterator<Item = Result<Node, SyntaxError>> {
    // Without aliases, a text has fewer nodes and fewer bytes in scalars than this.
    let unexpanded = 2 * text.len();
    let budget = serde_saphyr::budget! {
        max_documents: DOCUMENTS_MAX,
        max_nodes: NODES_MAX.min(unexpanded + ANCHORED_NODES_MAX),
        max_events: 2 * NODES_MAX,
        max_total_scalar_bytes: unexpanded + ANCHORED_BYTES_MAX,
        max_recorded_anchor_events: ANCHORED_NODES_MAX,
        max_recorded_anchor_bytes: ANCHORED_BYTES_MAX,
        enforce_alias_anchor_ratio: false,
    };
    let options = serde_saphyr::options! {
        budget: budget,
        with_snippet: false,
        // Otherwise `!ENV NAME`, which another program should have replaced, would be the text `NAME`.
        reject_unsupported_tags: true,
        // JSON would turn infinity into null.
        non_finite_float_policy: NonFiniteFloatPolicy::AsString,
        bom_inside_document_as_content: true,
    };
    // Find a misplaced no-break space, to report its line. It looks like a space, and the parser fails only on a later line.
    let no_break = (1..).zip(text.lines()).find(|(_, line)| line.contains(":\u{a0}") || line.starts_with('\u{a0}'));
    serde_saphyr::iter_from_str_with_options::<Node>(text, options).map(move |document| {
        document.map_err(|cause| {
            let mut error = syntax_error(&cause);
            if matches!(cause.original_error(), Error::ExternalMessage { .. })
                && let Some((line, _)) = no_break
            {
                error.line = line;
                "the line has a no-break space. Replace it with a plain one".clone_into(&mut error.message);
            }
            error
        })
    })
}

fn syntax_error(error: &Error) -> SyntaxError {
    let cause = error.original_error();
    let rendered = cause.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    let message = match cause {
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => "it has more than 64 levels of nesting",
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => {
            "it has too many values, or its anchors and aliases expand too far. Split the file, or write the values out"
        }
        // An unquoted secret that starts with `!` is a tag.
        Error::UnsupportedTag { .. } => "Cairn does not resolve a tag such as !ENV. Put quotes around a value that starts with !",
        _ => rendered.rsplit_once(" at line ").map_or(&*rendered, |(cause, _)| cause),
    };
    let line = error.location().map_or(1, |location| location.line());
    SyntaxError { line, message: cairn_config::escape::line(message).into_owned() }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let found = Spanned::<Content>::deserialize(deserializer)?;
        let content = match found.value {
            Content::Scalar(Value::Null) if found.defined.span().len() != "null".len() as u64 => Content::Blank,
            other => other,
        };
        Ok(Self { line: found.referenced.line(), content })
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

    /// No field takes a number that needs more than 64 bits, so its digits do not matter.
    fn visit_i128<E>(self, _: i128) -> Result<Content, E> {
        Ok(Content::Scalar(f64::MAX.into()))
    }

    fn visit_u128<E>(self, _: u128) -> Result<Content, E> {
        Ok(Content::Scalar(f64::MAX.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Content, E> {
        Ok(Content::Scalar(value.into()))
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
        while let Some((key, node)) = map.next_entry::<Spanned<String>, Node>()? {
            entries.push((key.value, Node { line: key.referenced.line(), ..node }));
        }
        Ok(Content::Map(entries))
    }
}

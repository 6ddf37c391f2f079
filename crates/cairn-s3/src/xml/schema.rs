//! Checks the structure of a request document against its schema. [`super::documents`] has the schemas.
//!
//! Like AWS, the check rejects an unknown or repeated element. Ignoring one would change the meaning of the document: a
//! misspelled condition would apply a lifecycle rule to the whole bucket.

use std::fmt;

use cairn_config::suggest::nearest;

use super::reader::{self, Element};
use crate::error::{S3Error, S3Result, code};

/// How much of an unknown name an error repeats.
const QUOTED_CHARACTERS_MAX: usize = 64;

/// The description of an element.
#[derive(Debug, Clone, Copy)]
pub struct Schema {
    /// The element's name.
    pub name: &'static str,
    /// Its name in JSON exports, which may use [`Schema::name`] too.
    pub(super) json_name: &'static str,
    pub(super) content: Content,
    pub(super) is_repeated: bool,
    /// Whether a rule affects more objects, or uses another key, if the element is missing.
    pub(super) is_restriction: bool,
    /// Whether the AWS CLI takes its value only as a number or a boolean.
    pub(super) is_unquoted: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// A keyword, a number or a name. White space around it has no meaning.
    Word,
    /// A date, with or without a time.
    Date,
    /// An object key, a prefix or a tag. Every character counts.
    Exact,
    Elements(&'static [Schema]),
    /// The parser of the document decides, usually by rejecting the element as not implemented.
    Unchecked,
}

impl Schema {
    pub(super) const fn new(name: &'static str, content: Content) -> Self {
        Self { name, json_name: name, content, is_repeated: false, is_restriction: false, is_unquoted: false }
    }

    pub(super) const fn json(self, json_name: &'static str) -> Self {
        Self { json_name, ..self }
    }

    pub(super) const fn repeated(self) -> Self {
        Self { is_repeated: true, ..self }
    }

    pub(super) const fn restriction(self) -> Self {
        Self { is_restriction: true, ..self }
    }

    pub(super) const fn unquoted(self) -> Self {
        Self { is_unquoted: true, ..self }
    }

    /// The elements that this one can contain.
    pub fn children(&self) -> &'static [Self] {
        if let Content::Elements(children) = self.content { children } else { &[] }
    }

    /// Parses a document that has this root element.
    pub fn parse(&self, document: &[u8]) -> S3Result<Element> {
        let root = reader::parse(document, self.name)?;
        self.check(&root, &Path::root(self.name))?;
        Ok(root)
    }

    pub(super) fn check(&self, element: &Element, path: &Path<'_>) -> S3Result<()> {
        // Clients put various attributes on the root, and nothing depends on them.
        if let Some(name) = element.attribute.as_deref()
            && path.parent.is_some()
        {
            return Err(invalid(format_args!("{path} has the attribute {:?}, but values belong in elements", excerpt(name))));
        }
        let known = match self.content {
            Content::Unchecked => return Ok(()),
            Content::Word | Content::Date | Content::Exact if element.children.is_empty() => return Ok(()),
            Content::Word | Content::Date | Content::Exact => {
                return Err(invalid(format_args!("{path} must contain text, not elements")));
            }
            Content::Elements(_) if !element.text.trim().is_empty() => {
                return Err(invalid(format_args!("{path} must contain elements, not text")));
            }
            Content::Elements(known) => known,
        };
        let mut counts = vec![0; known.len()];
        for child in &element.children {
            let Some((schema, count)) = known.iter().zip(&mut counts).find(|(schema, _)| schema.name == child.name) else {
                return Err(self.unknown(path, "element", &child.name, |schema| schema.name));
            };
            *count += 1;
            if *count > 1 && !schema.is_repeated {
                return Err(invalid(format_args!("{path} contains {} twice", schema.name)));
            }
            let position = schema.is_repeated.then_some(*count);
            schema.check(child, &path.join(schema.name, position))?;
        }
        Ok(())
    }

    /// Reports a child that this element cannot have. It suggests another place or spelling, or lists the valid children.
    pub(super) fn unknown(&self, path: &Path<'_>, what: &str, name: &str, name_of: fn(&Self) -> &'static str) -> S3Error {
        let name = excerpt(name);
        let known = self.children();
        let names: Vec<_> = known.iter().filter(|schema| !matches!(schema.content, Content::Unchecked)).map(name_of).collect();
        let holder = known.iter().find(|schema| schema.children().iter().any(|inner| name_of(inner) == name));
        let advice = match (holder, nearest(&name, names.iter().copied())) {
            (Some(holder), _) => format!("It belongs in {}.", name_of(holder)),
            (None, Some(suggestion)) => format!("Did you mean {suggestion}?"),
            (None, None) => format!("It can contain {}.", names.join(", ")),
        };
        S3Error::with_message(&code::MALFORMED_XML, format!("{path} has an unknown {what} {name:?}. {advice}"))
    }
}

/// The position of an element, such as `Rule[2].Filter`. Positions in a list start at 1.
pub(super) struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    name: &'a str,
    position: Option<usize>,
}

impl<'a> Path<'a> {
    pub(super) fn root(name: &'a str) -> Self {
        Self { parent: None, name, position: None }
    }

    pub(super) fn join(&'a self, name: &'a str, position: Option<usize>) -> Self {
        Self { parent: Some(self), name, position }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The root's name is omitted from the path of any other element.
        if let Some(parent) = self.parent.filter(|parent| parent.parent.is_some()) {
            write!(formatter, "{parent}.")?;
        }
        formatter.write_str(self.name)?;
        self.position.map_or(Ok(()), |position| write!(formatter, "[{position}]"))
    }
}

/// Returns a `MalformedXML` error that gives the reason.
pub(crate) fn invalid(reason: impl fmt::Display) -> S3Error {
    S3Error::with_message(&code::MALFORMED_XML, format!("{reason}."))
}

pub(super) fn excerpt(name: &str) -> String {
    name.chars().take(QUOTED_CHARACTERS_MAX).collect()
}

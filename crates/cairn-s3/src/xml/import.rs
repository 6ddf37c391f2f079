//! Reads a bucket configuration from a file or a form: S3's XML, or the JSON that the AWS CLI, the AWS console and mc export.
//!
//! The [`Schema`] drives the translation, so every kind of configuration is read the same way. Only the members in
//! [`ENVELOPE_MEMBERS`] are skipped. Any other member that the schema lacks is an error.

use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::documents::LIFECYCLE;
use super::reader::{self, Element};
use super::schema::{Content, Path, Schema, excerpt, invalid};
use super::writer::XmlWriter;
use crate::error::S3Result;

/// What tools write beside a configuration: the input and output fields of the AWS CLI and boto3, and those of `mc --json`.
const ENVELOPE_MEMBERS: &[&str] = &[
    "Bucket",
    "ChecksumAlgorithm",
    "ContentMD5",
    "ExpectedBucketOwner",
    "ResponseMetadata",
    "op",
    "status",
    "target",
    "updatedAt",
    "url",
    "XMLName",
    "XMLNS",
];
/// The members under which `mc --json` puts a configuration. The AWS CLI uses the name of the root element.
const WRAPPERS: &[&str] = &["config", "cors"];
/// The part of a lifecycle configuration that S3 has in a header, and the AWS CLI in a member.
pub(crate) const MINIMUM_SIZE: &str = "TransitionDefaultMinimumObjectSize";

/// A configuration whose structure matches its schema. Its values are not validated yet.
#[derive(Debug)]
pub struct Imported {
    /// The root element.
    pub root: Element,
    /// The value of `TransitionDefaultMinimumObjectSize`.
    pub minimum_size: Option<String>,
    /// Whether the text was only the list of rules, as the AWS console shows it.
    is_list: bool,
}

impl Imported {
    /// Reads a configuration in any of the supported forms.
    pub fn read(schema: &Schema, text: &str) -> S3Result<Self> {
        let text = text.trim_start_matches('\u{feff}');
        let mut imported = match text.trim_start().chars().next() {
            Some('<') => Self::from_xml(schema, text)?,
            Some('{' | '[') => {
                let value = cairn_policy::parse_json(text).map_err(|error| invalid(format_args!("Invalid JSON: {error}")))?;
                Self::from_json(schema, value)?
            }
            Some(first) => {
                let reason = "Remove any comment or other text before the first {, [ or <";
                return Err(invalid(format_args!("The document is neither JSON nor XML: it starts with {first:?}. {reason}")));
            }
            None => return Err(invalid("The document is empty")),
        };
        schema.check(&imported.root, &Path::root(schema.name))?;
        normalize(schema, &mut imported.root);
        Ok(imported)
    }

    /// Completes a list of rules with the rest of the bucket's `current` document, such as a website's index document.
    pub fn complete(&mut self, schema: &Schema, current: impl FnOnce() -> S3Result<Option<XmlWriter>>) -> S3Result<()> {
        if self.is_list
            && let Some(list) = list_of(schema)
            && schema.children().len() > 1
            && let Some(current) = current()?
        {
            let current = schema.parse(&current.finish())?;
            self.root.children.extend(current.children.into_iter().filter(|child| child.name != list.name));
        }
        Ok(())
    }

    /// Returns the document as a client would send it to the S3 API.
    #[must_use]
    pub fn to_xml(&self) -> Bytes {
        let mut writer = XmlWriter::new(0);
        writer.element(&self.root);
        writer.finish()
    }

    fn from_xml(schema: &Schema, text: &str) -> S3Result<Self> {
        let mut root = reader::parse_any(text.as_bytes()).ok_or_else(|| invalid(reader::describe_error(text)))?;
        let is_list = list_of(schema).is_some_and(|list| !list.is_repeated && list.name == root.name);
        if is_list {
            root = Element { children: vec![root], ..Element::default() };
        } else if !reader::is_root(&root.name, schema.name) {
            return Err(invalid(format_args!("The root element must be {}, not {:?}", schema.name, excerpt(&root.name))));
        }
        schema.name.clone_into(&mut root.name);
        Ok(Self { root, minimum_size: None, is_list })
    }

    fn from_json(schema: &Schema, mut value: Value) -> S3Result<Self> {
        let is_lifecycle = schema.name == LIFECYCLE.name;
        let mut minimum_size = None;
        // Each pass removes one envelope.
        while let Value::Object(members) = &mut value {
            members.retain(|name, _| !ENVELOPE_MEMBERS.contains(&name.as_str()));
            if is_lifecycle && let Some(size) = members.remove(MINIMUM_SIZE).filter(|size| !size.is_null()) {
                minimum_size = Some(size.as_str().map_or_else(|| size.to_string(), str::to_owned));
            }
            if let Some(wrapper) = wrapper_of(schema, members)? {
                value = members.remove(&wrapper).unwrap_or_default();
                continue;
            }
            let only_member = if members.len() == 1 { members.iter().next() } else { None };
            match only_member.map(|(name, value)| (name.as_str(), value)) {
                // The output of `cairn admin --json bucket show --document`.
                Some(("document", Value::String(text))) => return Self::from_xml(schema, text),
                Some(("encryption", Value::Object(summary))) => value = expand_encryption(summary),
                _ => {}
            }
            break;
        }
        let is_list = value.is_array();
        if is_list && let Some(list) = list_of(schema) {
            value = json!({ list.json_name: value });
        }
        let mut root = element(schema, &value, &Path::root(schema.name))?;
        if is_lifecycle {
            // mc omits an empty filter, so one is added to each rule that has neither a filter nor a prefix. That cannot widen a
            // rule with a misspelled filter, which has already been rejected as an unknown member.
            for rule in root.children.iter_mut().filter(|rule| rule.child("Filter").or(rule.child("Prefix")).is_none()) {
                rule.children.push(Element { name: "Filter".to_owned(), ..Element::default() });
            }
        }
        Ok(Self { root, minimum_size, is_list })
    }
}

/// Returns the name of the member that wraps the configuration, if there is one. It must be the only member.
fn wrapper_of(schema: &Schema, members: &Map<String, Value>) -> S3Result<Option<String>> {
    let Some(wrapper) = members.keys().find(|name| *name == schema.name || WRAPPERS.contains(&name.as_str())) else {
        return Ok(None);
    };
    if let Some(other) = members.keys().find(|name| *name != wrapper) {
        return Err(invalid(format_args!("The document has an unknown member {:?} beside {wrapper}", excerpt(other))));
    }
    Ok(Some(wrapper.clone()))
}

/// `mc encrypt info --json` prints a summary in place of the document.
fn expand_encryption(summary: &Map<String, Value>) -> Value {
    let rename = |(name, value): (&String, &Value)| match name.as_str() {
        "algorithm" => ("SSEAlgorithm".to_owned(), value.clone()),
        "keyId" => ("KMSMasterKeyID".to_owned(), value.clone()),
        _ => (name.clone(), value.clone()),
    };
    json!({ "Rules": [{ "ApplyServerSideEncryptionByDefault": summary.iter().map(rename).collect::<Map<_, _>>() }] })
}

/// The child of the root that holds the rules.
fn list_of(schema: &Schema) -> Option<&'static Schema> {
    schema.children().iter().find(|child| child.is_repeated || item_of(child).is_some())
}

/// The item of an element that only wraps a list, such as `RoutingRules`. JSON has one array in place of both.
fn item_of(schema: &Schema) -> Option<&'static Schema> {
    match schema.children() {
        [item] if item.is_repeated => Some(item),
        _ => None,
    }
}

fn element(schema: &Schema, value: &Value, path: &Path<'_>) -> S3Result<Element> {
    let mut found = Element { name: schema.name.to_owned(), ..Element::default() };
    match (schema.content, value) {
        (Content::Elements(known), Value::Object(members)) => {
            for (name, value) in members {
                let Some(child) = known.iter().find(|child| name == child.json_name || name == child.name) else {
                    return Err(schema.unknown(path, "member", name, |child| child.json_name));
                };
                add_member(&mut found.children, child, name, value, path)?;
            }
        }
        (Content::Elements(_), _) => return Err(invalid(format_args!("{path} must be a JSON object"))),
        (_, Value::String(text)) => found.text.clone_from(text),
        // Some tools write 30 as 30.0.
        (Content::Word, Value::Bool(_) | Value::Number(_)) => {
            value.to_string().trim_end_matches(".0").clone_into(&mut found.text);
        }
        // A fraction is not accepted as a prefix, because 1.10 would become the wider 1.1.
        (_, Value::Number(number)) if number.is_u64() => found.text = number.to_string(),
        (Content::Word, _) => return Err(invalid(format_args!("{path} must be a string, a number or a boolean"))),
        _ => return Err(invalid(format_args!("{path} must be a string"))),
    }
    Ok(found)
}

fn add_member(siblings: &mut Vec<Element>, schema: &Schema, name: &str, value: &Value, parent: &Path<'_>) -> S3Result<()> {
    let path = parent.join(name, None);
    let elements = |item: &Schema, values: &[Value]| -> S3Result<Vec<Element>> {
        (1..).zip(values).map(|(position, value)| element(item, value, &parent.join(name, Some(position)))).collect()
    };
    match (value, item_of(schema)) {
        // Templates and jq write null for a variable that is not set.
        (Value::Null, _) if schema.is_restriction => {
            return Err(invalid(format_args!("{path} is null. Give it a value, or remove it if the rule does not need it")));
        }
        // mc writes null for an empty list.
        (Value::Null, _) => {}
        (Value::Array(values), _) if schema.is_repeated => siblings.extend(elements(schema, values)?),
        (Value::Array(values), Some(_)) if values.is_empty() => {}
        (Value::Array(values), Some(item)) => {
            siblings.push(Element { name: schema.name.to_owned(), children: elements(item, values)?, ..Element::default() });
        }
        _ => siblings.push(element(schema, value, &path)?),
    }
    Ok(())
}

/// Removes the indentation that editors put around values, except where it could be part of a key. Also converts the
/// dates that Python and `date` print, such as `2030-01-01 00:00:00+0000`.
fn normalize(schema: &Schema, element: &mut Element) {
    if matches!(schema.content, Content::Word | Content::Date | Content::Elements(_)) {
        element.text = element.text.trim().to_owned();
    }
    if matches!(schema.content, Content::Date) {
        element.text = element.text.replacen(' ', "T", 1).replace("+0000", "Z");
    }
    for child in &mut element.children {
        if let Some(known) = schema.children().iter().find(|known| known.name == child.name) {
            normalize(known, child);
        }
    }
}

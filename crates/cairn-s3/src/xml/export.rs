//! Writes a bucket configuration as the JSON that the AWS CLI and [`super::import`] read.

use serde_json::{Map, Value};

use super::reader::Element;
use super::schema::{Content, Schema};

/// Translates an element that matches its schema.
pub(crate) fn to_json(schema: &Schema, element: &Element) -> Value {
    let text = || Value::String(element.text.clone());
    match schema.content {
        // JSON has one array in place of `RoutingRules` and its `RoutingRule` elements.
        Content::Elements([item]) if schema.name.strip_suffix('s') == Some(item.name) => {
            element.children.iter().map(|child| to_json(item, child)).collect()
        }
        Content::Elements(known) => {
            let mut members = Map::new();
            for child in known {
                let mut values: Vec<_> = element.children_named(child.name).map(|found| to_json(child, found)).collect();
                if child.is_repeated && !values.is_empty() {
                    members.insert(child.json_name.to_owned(), Value::Array(values));
                } else if let Some(value) = values.pop() {
                    members.insert(child.json_name.to_owned(), value);
                }
            }
            Value::Object(members)
        }
        _ if schema.is_unquoted => serde_json::from_str(&element.text).unwrap_or_else(|_| text()),
        _ => text(),
    }
}

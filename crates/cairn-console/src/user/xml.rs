//! Builds S3's XML documents, and converts them for editors and templates.

use std::fmt::Write as _;

use cairn_s3::xml::reader::Element;
use serde_json::{Map, Value};

/// The elements that a template gets as a list, because they can be repeated.
const REPEATED: [&str; 10] = [
    "Tag",
    "Transition",
    "NoncurrentVersionTransition",
    "AllowedOrigin",
    "AllowedMethod",
    "AllowedHeader",
    "ExposeHeader",
    "Event",
    "FilterRule",
    "RoutingRule",
];

pub fn leaf(name: &str, text: impl std::fmt::Display) -> Element {
    Element { name: name.to_owned(), text: text.to_string(), ..Element::default() }
}

pub fn node(name: &str, children: impl IntoIterator<Item = Element>) -> Element {
    Element { name: name.to_owned(), children: children.into_iter().collect(), ..Element::default() }
}

/// Returns the first child with this name, which is added if there is none.
pub fn child<'a>(parent: &'a mut Element, name: &str) -> &'a mut Element {
    let index = parent.children.iter().position(|child| child.name == name).unwrap_or_else(|| {
        parent.children.push(node(name, []));
        parent.children.len() - 1
    });
    &mut parent.children[index]
}

/// Sets the text of a descendant. `None` removes it, and the elements on the path that become empty.
pub fn set(parent: &mut Element, path: &[&str], text: Option<impl std::fmt::Display>) {
    let Some((name, rest)) = path.split_first() else {
        parent.text = text.map(|text| text.to_string()).unwrap_or_default();
        return;
    };
    let removes = text.is_none();
    set(child(parent, name), rest, text);
    parent.children.retain(|child| !(removes && child.name == *name && child.children.is_empty()));
}

/// Replaces the children with this name.
pub fn set_all(parent: &mut Element, name: &str, texts: Vec<String>) {
    parent.children.retain(|child| child.name != name);
    parent.children.extend(texts.into_iter().map(|text| leaf(name, text)));
}

/// Returns an element and all its descendants.
pub fn descendants(element: &Element) -> Vec<&Element> {
    std::iter::once(element).chain(element.children.iter().flat_map(descendants)).collect()
}

/// Writes an indented document.
pub fn write(root: &Element) -> String {
    let mut out = String::new();
    write_element(&mut out, root, "");
    out
}

fn write_element(out: &mut String, Element { name, text, children, .. }: &Element, indent: &str) {
    let _ = write!(out, "{indent}<{name}>");
    // A text area would change literal line endings.
    out.push_str(&quick_xml::escape::partial_escape(text).replace('\r', "&#13;").replace('\n', "&#10;"));
    if !children.is_empty() {
        out.push('\n');
        for child in children {
            write_element(out, child, &format!("{indent}  "));
        }
        out.push_str(indent);
    }
    let _ = writeln!(out, "</{name}>");
}

/// Converts an element to its text, or to a map of its children.
pub fn to_value(element: &Element) -> Value {
    if element.children.is_empty() {
        return element.text.as_str().into();
    }
    let mut map = Map::new();
    for child in &element.children {
        let all = || element.children_named(&child.name).map(to_value).collect();
        map.entry(&child.name).or_insert_with(|| if REPEATED.contains(&child.name.as_str()) { all() } else { to_value(child) });
    }
    map.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_survives_a_round_trip() {
        let document = node("Delete", [node("Object", [leaf("Key", " </Key>&amp;\r\n\t é ")]), leaf("Quiet", true)]);
        assert_eq!(cairn_s3::xml::reader::parse(write(&document).as_bytes(), "Delete").ok(), Some(document));
    }
}

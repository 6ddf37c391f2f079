//! Edits S3's XML documents, and converts them for templates.

use cairn_s3_wire::xml::{Element, leaf, node};
use serde_json::{Map, Value};

/// The elements that a template gets as a list, because they can be repeated.
pub const REPEATED: [&str; 10] = [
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
        parent.text = text.map_or_default(|text| text.to_string());
        return;
    };
    let removes = text.is_none();
    set(child(parent, name), rest, text);
    if removes {
        parent.children.retain(|child| child.name != *name || !child.children.is_empty());
    }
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

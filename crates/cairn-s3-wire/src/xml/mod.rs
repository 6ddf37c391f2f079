//! Reads and writes S3's XML documents. The server streams elements into a [`writer::XmlWriter`]. A client builds a tree with
//! [`node`] and [`leaf`], which the same writer serializes.

pub mod reader;
pub mod writer;

pub use reader::{Element, parse};

/// Returns an element with text.
pub fn leaf(name: &str, text: impl std::fmt::Display) -> Element {
    Element { name: name.to_owned(), text: text.to_string(), ..Element::default() }
}

/// Returns an element with children.
pub fn node(name: &str, children: impl IntoIterator<Item = Element>) -> Element {
    Element { name: name.to_owned(), children: children.into_iter().collect(), ..Element::default() }
}

//! Writes XML documents. All elements go through this writer, so text is always escaped.

use std::fmt::Display;
use std::io::Write as _;

use bytes::Bytes;

use super::Element;

/// The S3 XML namespace.
pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The most that [`XmlWriter::excerpt`] writes, after escaping.
const EXCERPT_BYTES_MAX: usize = 8 << 10;

/// Returns the escape sequence for a byte, or `None` if it needs none. An empty sequence means a numeric character reference.
#[inline]
fn escape_of(byte: u8) -> Option<&'static [u8]> {
    Some(match byte {
        b'&' => b"&amp;",
        b'<' => b"&lt;",
        b'>' => b"&gt;",
        b'"' => b"&quot;",
        // Parsers normalize a literal CR to LF. The other control characters are not valid XML. AWS writes them as references
        // anyway, and clients with such keys use `encoding-type=url`.
        b'\r' => b"&#13;",
        0..=8 | 11 | 12 | 14..=31 => &[],
        _ => return None,
    })
}

/// Builds an XML document.
pub struct XmlWriter {
    out: Vec<u8>,
}

impl XmlWriter {
    /// Starts a document with an XML declaration and reserves `capacity` bytes.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity + 64);
        out.extend_from_slice(b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
        Self { out }
    }

    /// Opens the root element in the S3 namespace.
    pub fn open_root(&mut self, name: &str) {
        self.out.push(b'<');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b" xmlns=\"");
        self.out.extend_from_slice(NAMESPACE.as_bytes());
        self.out.extend_from_slice(b"\">");
    }

    /// Opens an element.
    #[inline]
    pub fn open(&mut self, name: &str) {
        self.out.push(b'<');
        self.out.extend_from_slice(name.as_bytes());
        self.out.push(b'>');
    }

    /// Closes an element.
    #[inline]
    pub fn close(&mut self, name: &str) {
        self.out.extend_from_slice(b"</");
        self.out.extend_from_slice(name.as_bytes());
        self.out.push(b'>');
    }

    /// Writes an element with escaped text.
    #[inline]
    pub fn text(&mut self, name: &str, text: &str) {
        self.open(name);
        self.escaped(text.as_bytes());
        self.close(name);
    }

    /// Writes an element that may echo client input. Text longer than any key is truncated and ends in `…`.
    pub fn excerpt(&mut self, name: &str, text: &str) {
        let mut written_bytes = 0;
        for (at, character) in text.char_indices() {
            let is_escaped = u8::try_from(character).ok().and_then(escape_of).is_some();
            // Every escaped character counts as the longest escape sequence.
            written_bytes += if is_escaped { "&quot;".len() } else { character.len_utf8() };
            if written_bytes > EXCERPT_BYTES_MAX {
                self.text(name, &format!("{}…", &text[..at]));
                return;
            }
        }
        self.text(name, text);
    }

    /// Writes escaped text into the open element.
    #[inline]
    pub fn content(&mut self, text: &str) {
        self.escaped(text.as_bytes());
    }

    /// Writes an element with escaped text, given as UTF-8 bytes.
    #[inline]
    pub fn bytes(&mut self, name: &str, text: &[u8]) {
        self.open(name);
        self.escaped(text);
        self.close(name);
    }

    /// Writes an element whose value needs no escaping, such as a number, a boolean or an ID.
    pub fn value(&mut self, name: &str, value: impl Display) {
        self.open(name);
        // Writing to a `Vec` cannot fail.
        let _ = write!(self.out, "{value}");
        self.close(name);
    }

    /// Writes an element with a quoted ETag.
    pub fn etag(&mut self, name: &str, etag: impl Display) {
        self.open(name);
        let _ = write!(self.out, "&quot;{etag}&quot;");
        self.close(name);
    }

    /// Writes an element if `text` is present.
    #[inline]
    pub fn optional(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    /// Returns the document.
    #[must_use]
    #[inline]
    pub fn finish(self) -> Bytes {
        Bytes::from(self.out)
    }

    /// Writes an element with its descendants.
    pub fn element(&mut self, element: &Element) {
        self.open(&element.name);
        self.contents(element);
        self.close(&element.name);
    }

    fn contents(&mut self, element: &Element) {
        self.content(&element.text);
        element.children.iter().for_each(|child| self.element(child));
    }

    fn escaped(&mut self, text: &[u8]) {
        let mut plain_from = 0;
        for (at, byte) in text.iter().enumerate() {
            let Some(escape) = escape_of(*byte) else { continue };
            self.out.extend_from_slice(text.get(plain_from..at).unwrap_or_default());
            if escape.is_empty() {
                let _ = write!(self.out, "&#{byte};");
            } else {
                self.out.extend_from_slice(escape);
            }
            plain_from = at + 1;
        }
        self.out.extend_from_slice(text.get(plain_from..).unwrap_or_default());
    }
}

impl Element {
    /// Returns the body of a request, with an XML declaration and S3's namespace.
    pub fn to_document(&self) -> Bytes {
        let mut writer = XmlWriter::new(256);
        writer.open_root(&self.name);
        writer.contents(self);
        writer.close(&self.name);
        writer.finish()
    }

    /// Returns the element without a declaration, a namespace or indentation.
    pub fn to_compact(&self) -> String {
        let mut writer = XmlWriter { out: Vec::new() };
        writer.element(self);
        String::from_utf8_lossy(&writer.out).into_owned()
    }

    /// Returns the element with one descendant on each line, for a person to edit.
    pub fn to_indented(&self) -> String {
        let name = &self.name;
        if self.children.is_empty() {
            // A text area would change literal line endings. Quotes are easier to read unescaped.
            return self.to_compact().replace('\n', "&#10;").replace("&quot;", "\"") + "\n";
        }
        let children: String = self.children.iter().map(Self::to_indented).collect();
        let lines: String = children.split_inclusive('\n').flat_map(|line| ["  ", line]).collect();
        format!("<{name}>\n{lines}</{name}>\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::xml::{leaf, node, parse};

    #[test]
    fn text_of_a_tree_survives_a_round_trip() {
        let tree = node("Delete", [node("Object", [leaf("Key", " </Key>&amp;&quot;\"\r\n\t é ")]), leaf("Quiet", true)]);
        for written in [tree.to_document(), tree.to_compact().into(), tree.to_indented().into()] {
            assert_eq!(parse(&written, "Delete").as_ref(), Ok(&tree));
        }
    }

    #[test]
    fn indented_tree_has_one_element_on_each_line() {
        let tree = node("A", [node("B", [leaf("C", "\"x\"\n")]), node("D", [])]);
        assert_eq!(tree.to_indented(), "<A>\n  <B>\n    <C>\"x\"&#10;</C>\n  </B>\n  <D></D>\n</A>\n");
    }

    #[test]
    fn texts_are_escaped() {
        let mut writer = XmlWriter::new(0);
        writer.open_root("A");
        writer.text("Key", "a<b>&\"c\r\u{1}é");
        writer.value("Count", 3);
        writer.etag("ETag", "x");
        writer.optional("None", None);
        writer.close("A");
        let text = String::from_utf8(writer.finish().to_vec()).unwrap();
        assert_eq!(
            text,
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<A xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Key>a&lt;b&gt;&amp;&quot;c&#13;&#1;é</Key>\
             <Count>3</Count><ETag>&quot;x&quot;</ETag></A>"
        );
    }
}

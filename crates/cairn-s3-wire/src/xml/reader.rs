//! Parses XML documents, with strict limits. DTDs are rejected, and only the five predefined entities and character
//! references are resolved, so nothing is expanded or fetched.

use quick_xml::Reader;
use quick_xml::events::{BytesRef, BytesStart, Event};

/// The nesting limit. The deepest S3 request has 6 levels.
pub const DEPTH_MAX: usize = 8;
/// The attribute limit per element. S3 requests need only namespace attributes.
pub const ATTRIBUTES_MAX: usize = 8;
/// The element limit. It fits 10,000 parts, each with a number, an ETag and up to 6 checksums.
pub const ELEMENTS_MAX: usize = 90_000;

/// Other names that SDKs give a root element, and that AWS accepts. They name its type or its field in the API model.
const ROOT_ALIASES: [(&str, &str); 6] = [
    ("BucketLifecycleConfiguration", "LifecycleConfiguration"),
    ("CompletedMultipartUpload", "CompleteMultipartUpload"),
    ("MultipartUpload", "CompleteMultipartUpload"),
    ("NotificationConfigurationDeprecated", "NotificationConfiguration"),
    ("ObjectLockLegalHold", "LegalHold"),
    ("ObjectLockRetention", "Retention"),
];

/// An XML element. Namespaces are dropped, because clients send S3's namespace, another one, or none.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Element {
    /// The local name.
    pub name: String,
    /// The exact text content. Empty if the element has children with only white space between them.
    pub text: String,
    /// The child elements, in document order.
    pub children: Vec<Element>,
    /// The name of the first attribute that has nothing to do with namespaces.
    pub attribute: Option<String>,
}

impl Element {
    /// Returns the first child with this name.
    #[inline]
    #[must_use]
    pub fn child(&self, name: &str) -> Option<&Element> {
        self.children.iter().find(|child| child.name == name)
    }

    /// Returns the text without surrounding newlines and tabs, for keywords and numbers in indented documents.
    ///
    /// Never use this for object keys: `Icon\r` and `Icon` are different objects.
    #[inline]
    #[must_use]
    pub fn word(&self) -> &str {
        let trimmed = self.text.trim_matches(|character| matches!(character, '\n' | '\r' | '\t'));
        let was_trimmed = trimmed.len() != self.text.len();
        let is_only_indentation = was_trimmed && trimmed.trim().is_empty();
        if is_only_indentation { "" } else { trimmed }
    }

    /// Returns the [`Element::word`] of the first child with this name.
    #[inline]
    #[must_use]
    pub fn child_text(&self, name: &str) -> Option<&str> {
        self.child(name).map(Element::word)
    }

    /// Returns all children with this name.
    pub fn children_named(&self, name: &str) -> impl Iterator<Item = &Element> {
        self.children.iter().filter(move |child| child.name == name)
    }
}

/// A document is invalid, exceeds a limit or has another root element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// Parses a document whose root element is `root`.
pub fn parse(document: &[u8], root: &str) -> Result<Element, Malformed> {
    parse_any(document).filter(|element| is_root(&element.name, root)).ok_or(Malformed)
}

/// Whether `name` is `root` or one of its aliases.
pub fn is_root(name: &str, root: &str) -> bool {
    name == root || ROOT_ALIASES.contains(&(name, root))
}

/// Explains to the author of a document why [`parse_any`] rejects it.
pub fn describe_error(document: &str) -> String {
    let mut reader = Reader::from_str(document);
    let line = |offset: u64| document.get(..offset as usize).unwrap_or(document).split('\n').count();
    loop {
        let problem = match reader.read_event() {
            Ok(Event::Eof) => return "The XML must be one complete element, with no text around it".to_owned(),
            Ok(Event::Start(start) | Event::Empty(start)) if begin(&start).is_none() => "an attribute is not valid",
            Ok(Event::GeneralRef(reference)) if resolve(&reference).is_none() => "unknown entity; write & as &amp;",
            Ok(Event::PI(_) | Event::DocType(_)) => "processing instructions and DOCTYPE are not allowed",
            Ok(_) => continue,
            Err(error) => return format!("Line {}: {:.200}", line(reader.error_position()), error.to_string()),
        };
        return format!("Line {}: {problem}", line(reader.buffer_position()));
    }
}

/// Parses a document. Returns `None` if it is invalid or exceeds a limit.
pub fn parse_any(document: &[u8]) -> Option<Element> {
    let document = std::str::from_utf8(document).ok()?;
    let document = document.strip_prefix('\u{feff}').unwrap_or(document);
    let mut reader = Reader::from_str(document);
    reader.config_mut().check_end_names = true;
    let mut open: Vec<Element> = Vec::with_capacity(DEPTH_MAX);
    let mut root: Option<Element> = None;
    let mut count = 0_usize;
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) => {
                count += 1;
                if open.len() == DEPTH_MAX || count > ELEMENTS_MAX || root.is_some() {
                    return None;
                }
                open.push(begin(&start)?);
            }
            Event::Empty(start) => {
                count += 1;
                if open.len() == DEPTH_MAX || count > ELEMENTS_MAX || root.is_some() {
                    return None;
                }
                end(begin(&start)?, &mut open, &mut root);
            }
            Event::End(_) => {
                let element = open.pop()?;
                end(element, &mut open, &mut root);
            }
            Event::Text(text) => add_text(&text, &mut open)?,
            Event::CData(text) => add_text(&text, &mut open)?,
            Event::GeneralRef(reference) => {
                let mut buffer = [0; 4];
                add_text(resolve(&reference)?.encode_utf8(&mut buffer), &mut open)?;
            }
            Event::Decl(_) | Event::Comment(_) => {}
            Event::PI(_) | Event::DocType(_) => return None,
            Event::Eof => return if open.is_empty() { root } else { None },
        }
    }
}

/// Creates the element for a start tag. Returns `None` if an attribute is invalid, or if there are too many.
fn begin(start: &BytesStart<'_>) -> Option<Element> {
    let mut plain = None;
    for (count, attribute) in start.attributes().enumerate() {
        if count == ATTRIBUTES_MAX {
            return None;
        }
        let name = attribute.ok()?.key.into_inner();
        if plain.is_none() && name != "xmlns" && !name.contains(':') {
            plain = Some(name.to_owned());
        }
    }
    let name = start.local_name().into_inner().to_owned();
    Some(Element { name, attribute: plain, ..Element::default() })
}

fn end(mut element: Element, open: &mut [Element], root: &mut Option<Element>) {
    if !element.children.is_empty() && element.text.trim().is_empty() {
        element.text = String::new();
    }
    match open.last_mut() {
        Some(parent) => parent.children.push(element),
        None => *root = Some(element),
    }
}

/// Appends text to the innermost open element. Returns `None` for text outside the root element, unless it is white space.
fn add_text(text: &str, open: &mut [Element]) -> Option<()> {
    match open.last_mut() {
        Some(element) => element.text.push_str(text),
        None if text.trim().is_empty() => {}
        None => return None,
    }
    Some(())
}

fn resolve(reference: &BytesRef<'_>) -> Option<char> {
    if let Some(character) = reference.resolve_char_ref().ok()? {
        return Some(character);
    }
    match &**reference {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn documents_are_read() {
        let document = r#"<?xml version="1.0"?><!-- c --><s:Delete xmlns:s="x">
            <Quiet>true</Quiet><Object><Key>a &amp; b&#x41;&lt;</Key></Object>
            <Object><Key><![CDATA[<&>]]></Key><VersionId/></Object></s:Delete>
        "#;
        let root = parse(document.as_bytes(), "Delete").unwrap();
        assert_eq!(root.child_text("Quiet"), Some("true"));
        let keys: Vec<_> = root.children_named("Object").map(|object| object.child_text("Key").unwrap()).collect();
        assert_eq!(keys, ["a & bA<", "<&>"]);
        assert_eq!(root.children[2].child_text("VersionId"), Some(""));
        for (written, exact, word) in [
            (" a ", " a ", " a "),
            ("\n a\n", "\n a\n", " a"),
            ("a&#13;", "a\r", "a"),
            ("\n  \n", "\n  \n", ""),
            ("&#x9;", "\t", ""),
        ] {
            let root = parse(format!("<A><Key>{written}</Key></A>").as_bytes(), "A").unwrap();
            assert_eq!((root.child("Key").unwrap().text.as_str(), root.child_text("Key")), (exact, Some(word)));
        }
    }

    #[test]
    fn malformed_or_oversized_document_is_rejected() {
        let deep = format!("{}{}", "<A>".repeat(DEPTH_MAX + 1), "</A>".repeat(DEPTH_MAX + 1));
        let attributes = (0..=ATTRIBUTES_MAX).fold(String::from("<A"), |text, number| format!("{text} a{number}='1'")) + "/>";
        let many = format!("<A>{}</A>", "<B/>".repeat(ELEMENTS_MAX));
        for bad in [
            "",
            " ",
            "A",
            "<A>",
            "<A></B>",
            "<A/><A/>",
            "<A/>x",
            "x<A/>",
            "<B/>",
            "<A>&bomb;</A>",
            "<A>&#0;</A>",
            "<A a='1' a='2'/>",
            "<!DOCTYPE A [<!ENTITY b 'c'>]><A>&b;</A>",
            "<!DOCTYPE A SYSTEM 'file:///etc/passwd'><A/>",
            "<?php ?><A/>",
            &deep,
            &attributes,
            &many,
        ] {
            assert!(parse(bad.as_bytes(), "A").is_err(), "{}", bad.chars().take(80).collect::<String>());
        }
        assert!(parse(b"<A>\xff</A>", "A").is_err());
    }

    proptest! {
        #![proptest_config(cairn_seeds::properties())]

        #[test]
        fn never_panics(bytes: Vec<u8>, text in "(<[A-Za-z/!?]{0,3}>|&[a-z#0-9]{0,4};|[a-z ]|<!\\[CDATA\\[|\\]\\]>|<!--|-->){0,30}") {
            let _ = parse(&bytes, "A");
            let _ = parse(text.as_bytes(), "A");
        }

        #[test]
        fn written_text_round_trips(key in "[^\u{0}-\u{8}\u{b}\u{c}\u{e}-\u{1f}\u{fffe}\u{ffff}]{1,50}") {
            let mut writer = super::super::writer::XmlWriter::new(0);
            writer.open_root("A");
            writer.text("Key", &key);
            writer.close("A");
            let root = parse(&writer.finish(), "A").unwrap();
            prop_assert_eq!(&root.child("Key").unwrap().text, &key);
        }
    }
}

//! Shows control, bidirectional and invisible characters as escapes, such as `\n` and `\u{202e}`.
//!
//! Clients choose many of the names that an administrator reads. With these characters, a name could run a command of the
//! terminal, forge a line or pass for another name. Escaping twice changes nothing, so each layer may escape its own output.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether a character controls a terminal, ends a line, changes the direction of text or is invisible.
///
/// Joiners and variation selectors do not count, because emoji and several scripts need them.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(character, '\u{ad}' | '\u{180e}' | '\u{200b}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
        || matches!(character, '\u{e0000}'..='\u{e007f}')
}

/// Escapes a name, or other text that must stay on one line.
pub fn line(text: &str) -> Cow<'_, str> {
    except(text, &[])
}

/// Escapes text that has line feeds of its own. Pass each name in it through [`line()`] first.
pub fn lines(text: &str) -> Cow<'_, str> {
    except(text, &['\n'])
}

/// Escapes all hidden characters but those in `kept`.
pub fn except<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    replace(text, kept, |escaped, character| escaped.extend(character.escape_default()))
}

/// Escapes the characters that a JSON serializer leaves in strings. The document keeps its value.
pub fn json(document: &str) -> Cow<'_, str> {
    // These three characters are kept, because in valid JSON they occur only as white space between tokens.
    replace(document, &['\n', '\r', '\t'], |escaped, character| {
        for unit in character.encode_utf16(&mut [0; 2]) {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    })
}

/// Escapes a JSON or an XML document in its own syntax, so that it keeps its meaning.
pub fn document(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if !text.trim_start().starts_with('<') {
        return json(text);
    }
    replace(text, &['\n', '\t'], |escaped, character| {
        let _ = write!(escaped, "&#x{:x};", u32::from(character));
    })
}

fn replace<'a>(text: &'a str, kept: &[char], escape: impl Fn(&mut String, char)) -> Cow<'a, str> {
    let is_escaped = |character: char| is_hidden(character) && !kept.contains(&character);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            escape(&mut escaped, character);
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_become_escapes_once() {
        let name = "a\n\r\t\0\u{1b}[2J\u{7f}\u{9b}\u{61c}\u{2028}\u{202e}\u{2066}\u{e0041}";
        let shown = r"a\n\r\t\u{0}\u{1b}[2J\u{7f}\u{9b}\u{61c}\u{2028}\u{202e}\u{2066}\u{e0041}";
        assert_eq!((&*line(name), &*line(shown)), (shown, shown));
        assert_eq!(lines("a\r\n\u{202e}\n"), "a\\r\n\\u{202e}\n");
    }

    #[test]
    fn ordinary_text_of_any_script_is_unchanged() {
        for text in ["C:\\it's \"so\"", "e\u{301}", "שלום", "a\u{200c}b", "👩\u{200d}💻", "❤\u{fe0f}"] {
            assert_eq!(line(text), text);
        }
    }

    #[test]
    fn json_keeps_its_layout_and_uses_its_own_escapes() {
        assert_eq!(json("[\n\t\"\\\\\u{9b}\u{202e}\u{e0041}é\"\n]"), "[\n\t\"\\\\\\u009b\\u202e\\udb40\\udc41é\"\n]");
    }

    #[test]
    fn a_document_gets_the_escapes_of_its_syntax() {
        assert_eq!(document("<P>\u{9b}\r\u{202e}</P>\n"), "<P>&#x9b;&#xd;&#x202e;</P>\n");
        assert_eq!(document("\u{feff}[\"\u{202e}\"]"), r#"["\u202e"]"#);
    }
}

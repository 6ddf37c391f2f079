//! Formats one access log line as JSON or logfmt. No value can break it into several lines.

use std::fmt::Write;

/// The format of access log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AccessLogFormat {
    /// `name=value name="a value"`.
    #[default]
    Logfmt,
    /// One JSON object per line.
    Json,
}

/// The number of characters after which a value is truncated.
const TEXT_LENGTH_MAX: usize = 256;

/// A line under construction.
#[derive(Debug)]
pub struct Line {
    text: String,
    form: AccessLogFormat,
}

impl Line {
    /// Creates an empty line.
    pub fn new(form: AccessLogFormat) -> Self {
        Self { text: String::with_capacity(384), form }
    }

    /// Adds a text field. A value longer than [`TEXT_LENGTH_MAX`] is truncated and ends in `…`.
    pub fn text(&mut self, name: &str, value: &str) -> &mut Self {
        self.text_up_to(name, value, TEXT_LENGTH_MAX)
    }

    /// Adds a text field, if it has a value.
    pub fn optional(&mut self, name: &str, value: Option<impl AsRef<str>>) -> &mut Self {
        match value {
            Some(value) => self.text(name, value.as_ref()),
            None => self,
        }
    }

    /// Like [`Line::text`], with another limit.
    pub fn text_up_to(&mut self, name: &str, value: &str, length_max: usize) -> &mut Self {
        self.name(name);
        let is_quoted = self.form == AccessLogFormat::Json || !is_plain(value);
        if is_quoted {
            self.text.push('"');
        }
        for (count, character) in value.chars().enumerate() {
            if count == length_max {
                self.text.push('…');
                break;
            }
            self.character(character);
        }
        if is_quoted {
            self.text.push('"');
        }
        self
    }

    /// Adds a numeric field.
    pub fn number(&mut self, name: &str, value: u64) -> &mut Self {
        self.name(name);
        let _ = write!(self.text, "{value}");
        self
    }

    /// Adds a duration in milliseconds with three decimals.
    pub fn milliseconds(&mut self, name: &str, microseconds: u128) -> &mut Self {
        self.name(name);
        let _ = write!(self.text, "{}.{:03}", microseconds / 1000, microseconds % 1000);
        self
    }

    /// Adds a field with the value `true`.
    pub fn mark(&mut self, name: &str) -> &mut Self {
        self.name(name);
        self.text.push_str("true");
        self
    }

    /// Returns the line, including its newline.
    pub fn finish(mut self) -> String {
        self.text.push_str(if self.form == AccessLogFormat::Json { "}\n" } else { "\n" });
        self.text
    }

    fn name(&mut self, name: &str) {
        match self.form {
            AccessLogFormat::Json => {
                self.text.push(if self.text.is_empty() { '{' } else { ',' });
                let _ = write!(self.text, "\"{name}\":");
            }
            AccessLogFormat::Logfmt => {
                if !self.text.is_empty() {
                    self.text.push(' ');
                }
                let _ = write!(self.text, "{name}=");
            }
        }
    }

    /// Escapes as JSON does (RFC 8259, section 7), plus anything that ends a line, moves a terminal's cursor or changes the text
    /// direction. logfmt has no standard, but its parsers read quoted values as JSON strings.
    fn character(&mut self, character: char) {
        match character {
            '"' => self.text.push_str("\\\""),
            '\\' => self.text.push_str("\\\\"),
            '\n' => self.text.push_str("\\n"),
            '\r' => self.text.push_str("\\r"),
            '\t' => self.text.push_str("\\t"),
            other if is_hidden(other) => {
                let mut units = [0; 2];
                for unit in other.encode_utf16(&mut units) {
                    let _ = write!(self.text, "\\u{unit:04x}");
                }
            }
            other => self.text.push(other),
        }
    }
}

/// Whether the value needs no quotes in logfmt.
fn is_plain(value: &str) -> bool {
    !value.is_empty()
        && value.len() <= TEXT_LENGTH_MAX
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~/:+@,;*()[]".contains(&byte))
}

/// Whether a character is invisible: a control character, a line or paragraph separator, a direction mark, a joiner or a BOM.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{061c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
        || matches!(character, '\u{e0000}'..='\u{e0fff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(form: AccessLogFormat, value: &str) -> String {
        let mut line = Line::new(form);
        line.text("key", value).number("status", 200).milliseconds("duration_ms", 1_002_003).mark("slow");
        line.finish()
    }

    #[test]
    fn simple_values_need_no_escaping() {
        assert_eq!(line(AccessLogFormat::Logfmt, "a/b.txt"), "key=a/b.txt status=200 duration_ms=1002.003 slow=true\n");
        assert_eq!(
            line(AccessLogFormat::Json, "a/b.txt"),
            "{\"key\":\"a/b.txt\",\"status\":200,\"duration_ms\":1002.003,\"slow\":true}\n"
        );
        assert_eq!(line(AccessLogFormat::Logfmt, ""), "key=\"\" status=200 duration_ms=1002.003 slow=true\n");
    }

    #[test]
    fn value_cannot_inject_a_field_or_line() {
        let hostile = "a\" status=500\r\n{\"x\":1}\t\\\u{0}\u{1b}[2J\u{85}\u{2028}\u{202e}\u{e0001} =é";
        let escaped = "\"a\\\" status=500\\r\\n{\\\"x\\\":1}\\t\\\\\\u0000\\u001b[2J\\u0085\\u2028\\u202e\\udb40\\udc01 =é\"";
        assert_eq!(line(AccessLogFormat::Logfmt, hostile), format!("key={escaped} status=200 duration_ms=1002.003 slow=true\n"));
        assert_eq!(
            line(AccessLogFormat::Json, hostile),
            format!("{{\"key\":{escaped},\"status\":200,\"duration_ms\":1002.003,\"slow\":true}}\n")
        );
    }

    #[test]
    fn long_value_is_truncated() {
        let cut = line(AccessLogFormat::Logfmt, &"é".repeat(1_000));
        assert!(cut.starts_with(&format!("key=\"{}…\" status=", "é".repeat(TEXT_LENGTH_MAX))), "{cut}");
        let whole = line(AccessLogFormat::Logfmt, &"a".repeat(TEXT_LENGTH_MAX));
        assert!(whole.starts_with(&format!("key={} status=", "a".repeat(TEXT_LENGTH_MAX))), "{whole}");
    }
}

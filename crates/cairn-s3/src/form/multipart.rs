//! A streaming decoder for `multipart/form-data` (RFC 7578; RFC 2046, section 5.1).
//!
//! The fields before the file are buffered, up to a total size limit. The file is streamed. Like AWS, the decoder ignores
//! everything after the file. It does no I/O, and its result does not depend on how the input is split.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::text::latin1;

/// RFC 2046's limit on the boundary's length.
pub const BOUNDARY_BYTES_MAX: usize = 70;

/// Why a form is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    /// The input is not `multipart/form-data` with this boundary.
    #[error("not well-formed multipart/form-data")]
    Malformed,
    /// The fields before the file exceed the size limit.
    #[error("the fields before the file are too long")]
    TooLong,
    /// The form ends without a file.
    #[error("no file")]
    NoFile,
}

/// The part of a form that precedes the file's data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FormHead {
    /// The names and values as sent, in order.
    pub fields: Vec<(String, String)>,
    /// The file's name on the client. Empty if the client sent none.
    pub file_name: String,
}

/// The next item of the file part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileEvent {
    /// File data, never empty.
    Data(Bytes),
    /// The decoder needs more input.
    NeedsMore,
    /// The file has ended.
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FormState {
    /// In a field's value, or before the first boundary.
    Value,
    /// After a boundary.
    Boundary,
    Headers,
    File,
    /// After the boundary that ends the file.
    Closing,
    End,
}

/// Decodes one form.
pub struct FormDecoder {
    /// CRLF, two hyphens and the boundary.
    delimiter: Vec<u8>,
    head_bytes_max: usize,
    head_bytes: usize,
    buffer: BytesMut,
    /// How much of the buffer has been searched without a match. This avoids quadratic work if the fields arrive byte by byte.
    searched_bytes: usize,
    state: FormState,
    /// The name of the current field. `None` before the first boundary.
    name: Option<String>,
    head: FormHead,
    /// File data that has been pushed but not yet returned.
    piece: Bytes,
    /// The end of the last input, if it could be the start of the delimiter.
    held: Bytes,
}

/// Extracts the boundary from a `Content-Type`. Returns `None` if the type is not `multipart/form-data`.
#[must_use]
pub fn boundary_of(content_type: &str) -> Option<Result<String, FormError>> {
    let mut parameters = content_type.split(';');
    if !parameters.next()?.trim().eq_ignore_ascii_case("multipart/form-data") {
        return None;
    }
    let boundary = parameters.find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("boundary").then(|| value.trim())
    });
    let unquoted = boundary.map(|text| text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text));
    let is_valid = |text: &&str| {
        (1..=BOUNDARY_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
    };
    Some(unquoted.filter(is_valid).map(str::to_owned).ok_or(FormError::Malformed))
}

impl FormDecoder {
    /// Creates a decoder that allows `head_bytes_max` bytes before the file's data.
    #[must_use]
    pub fn new(boundary: &str, head_bytes_max: usize) -> Self {
        Self {
            delimiter: [b"\r\n--", boundary.as_bytes()].concat(),
            head_bytes_max,
            head_bytes: 0,
            // The first boundary has no preceding CRLF, so supply one.
            buffer: BytesMut::from(&b"\r\n"[..]),
            searched_bytes: 0,
            state: FormState::Value,
            name: None,
            head: FormHead::default(),
            piece: Bytes::new(),
            held: Bytes::new(),
        }
    }

    /// Decodes the fields before the file. Returns them once the file's data starts, and `None` while it needs more input.
    pub fn head(&mut self, piece: Bytes) -> Result<Option<FormHead>, FormError> {
        let mut piece = piece;
        // Buffer no more than the limit, so that file data is not copied.
        let remaining = (self.head_bytes_max + self.delimiter.len()).saturating_sub(self.head_bytes);
        let taken = piece.split_to(piece.len().min(remaining));
        self.head_bytes += taken.len();
        self.buffer.extend_from_slice(&taken);
        if self.advance()? {
            self.piece = if self.buffer.is_empty() {
                piece
            } else if piece.is_empty() {
                self.buffer.split().freeze()
            } else {
                // The buffered part is bounded by `head_bytes_max`.
                self.buffer.extend_from_slice(&piece);
                self.buffer.split().freeze()
            };
            return Ok(Some(std::mem::take(&mut self.head)));
        }
        // The limit has been reached and the file has not started.
        if self.head_bytes >= self.head_bytes_max + self.delimiter.len() { Err(FormError::TooLong) } else { Ok(None) }
    }

    /// Parses the buffered input. Returns whether the file's data has started.
    fn advance(&mut self) -> Result<bool, FormError> {
        loop {
            match self.state {
                FormState::Value => {
                    let Some(at) = find_resuming(&self.buffer, &self.delimiter, &mut self.searched_bytes) else {
                        return Ok(false);
                    };
                    let value = self.buffer.split_to(at);
                    self.buffer.advance(self.delimiter.len());
                    self.state = FormState::Boundary;
                    match self.name.take() {
                        Some(name) => {
                            self.head.fields.push((name, latin1::decode_unless_utf8(&value).into_owned()));
                        }
                        // Browsers send no preamble, so a non-empty one is rejected.
                        None if value.is_empty() => {}
                        None => return Err(FormError::Malformed),
                    }
                }
                FormState::Boundary => match self.buffer.get(..2) {
                    None => return Ok(false),
                    Some(b"\r\n") => {
                        self.buffer.advance(2);
                        self.state = FormState::Headers;
                    }
                    Some(b"--") => return Err(FormError::NoFile),
                    Some(_) => return Err(FormError::Malformed),
                },
                FormState::Headers => {
                    let Some(at) = find_resuming(&self.buffer, b"\r\n\r\n", &mut self.searched_bytes) else { return Ok(false) };
                    let headers = self.buffer.split_to(at);
                    self.buffer.advance(4);
                    let Disposition { name, file_name } = disposition(&headers)?;
                    if name.eq_ignore_ascii_case("file") {
                        self.head.file_name = file_name.unwrap_or_default();
                        self.state = FormState::File;
                        return Ok(true);
                    }
                    self.name = Some(name);
                    self.state = FormState::Value;
                }
                FormState::File | FormState::Closing | FormState::End => return Err(FormError::Malformed),
            }
        }
    }

    /// Supplies more input after [`FormDecoder::file`] has asked for it.
    pub fn push(&mut self, piece: Bytes) {
        self.piece = if self.held.is_empty() {
            piece
        } else {
            // This copy is rare, because it happens only if the previous input ended in a partial delimiter.
            let joined = [&std::mem::take(&mut self.held)[..], &piece].concat();
            joined.into()
        };
    }

    /// Returns the file's next bytes. The end is reported only after the whole boundary line has arrived.
    pub fn file(&mut self) -> Result<FileEvent, FormError> {
        if self.state == FormState::File && !self.piece.is_empty() {
            let (length, is_end) = match find(&self.piece, &self.delimiter) {
                Some(at) => (at, true),
                None => (self.piece.len() - partial_match_length(&self.piece, &self.delimiter), false),
            };
            let data = self.piece.split_to(length);
            if is_end {
                self.piece.advance(self.delimiter.len());
                self.state = FormState::Closing;
            } else {
                self.held = std::mem::take(&mut self.piece);
            }
            if !data.is_empty() {
                return Ok(FileEvent::Data(data));
            }
        }
        if self.state == FormState::Closing {
            match self.piece.get(..2) {
                Some(b"--" | b"\r\n") => {
                    self.state = FormState::End;
                    self.piece = Bytes::new();
                }
                Some(_) => return Err(FormError::Malformed),
                None => self.held = std::mem::take(&mut self.piece),
            }
        }
        Ok(if self.state == FormState::End { FileEvent::End } else { FileEvent::NeedsMore })
    }
}

/// Finds `text` by scanning for its first byte. That byte is CR, which is rare in text and no more common than others in binary
/// data.
fn find(bytes: &[u8], text: &[u8]) -> Option<usize> {
    let first = *text.first()?;
    let mut from = 0;
    while let Some(at) = bytes.get(from..)?.iter().position(|byte| *byte == first) {
        let start = from + at;
        if bytes.get(start..)?.starts_with(text) {
            return Some(start);
        }
        from = start + 1;
    }
    None
}

/// Like [`find`] for a growing buffer. It resumes where the last search stopped, and restarts after a match.
fn find_resuming(bytes: &[u8], text: &[u8], searched_bytes: &mut usize) -> Option<usize> {
    let found = find(bytes.get(*searched_bytes..)?, text).map(|at| *searched_bytes + at);
    *searched_bytes = if found.is_some() { 0 } else { bytes.len().saturating_sub(text.len()) };
    found
}

/// Returns the length of the longest suffix of `bytes` that is a proper prefix of `text`.
fn partial_match_length(bytes: &[u8], text: &[u8]) -> usize {
    let longest = text.len().saturating_sub(1).min(bytes.len());
    (1..=longest).rev().find(|length| text.get(..*length).is_some_and(|start| bytes.ends_with(start))).unwrap_or(0)
}

struct Disposition {
    name: String,
    file_name: Option<String>,
}

/// Parses a part's headers. Only `Content-Disposition` is used.
fn disposition(headers: &[u8]) -> Result<Disposition, FormError> {
    let text = latin1::decode_unless_utf8(headers);
    let mut found = None;
    for line in text.split("\r\n") {
        let (name, value) = line.split_once(':').ok_or(FormError::Malformed)?;
        if name.trim().eq_ignore_ascii_case("content-disposition") && found.replace(value).is_some() {
            return Err(FormError::Malformed);
        }
    }
    let value = found.ok_or(FormError::Malformed)?.trim();
    let (kind, mut rest) = value.split_once(';').ok_or(FormError::Malformed)?;
    if !kind.trim().eq_ignore_ascii_case("form-data") {
        return Err(FormError::Malformed);
    }
    let mut field_name = None;
    let mut file_name = None;
    while !rest.trim().is_empty() {
        let (name, remainder) = rest.split_once('=').ok_or(FormError::Malformed)?;
        let (value, remainder) = parameter(remainder)?;
        rest = remainder;
        let slot = match name.trim().to_ascii_lowercase().as_str() {
            "name" => &mut field_name,
            "filename" => &mut file_name,
            // Ignore other parameters, such as `filename*`, which forms must not use (RFC 7578, section 4.2).
            _ => continue,
        };
        if slot.replace(value).is_some() {
            return Err(FormError::Malformed);
        }
    }
    Ok(Disposition { name: field_name.ok_or(FormError::Malformed)?, file_name })
}

/// Returns a parameter's value and the text after its semicolon.
///
/// Browsers encode a quote as `%22` and leave everything else unchanged (HTML, "Multipart form data"). Other clients escape it
/// with a backslash.
fn parameter(text: &str) -> Result<(String, &str), FormError> {
    let text = text.trim_start();
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(';').unwrap_or((text, ""));
        return Ok((value.trim().to_owned(), rest));
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => {
                let rest = quoted.get(at + 1..).unwrap_or_default().trim_start();
                let rest = if rest.is_empty() { "" } else { rest.strip_prefix(';').ok_or(FormError::Malformed)? };
                return Ok((value.replace("%22", "\""), rest));
            }
            '\\' if characters.peek().is_some_and(|(_, next)| *next == '"') => {
                characters.next();
                value.push('"');
            }
            other => value.push(other),
        }
    }
    Err(FormError::Malformed)
}

#[cfg(test)]
mod tests;

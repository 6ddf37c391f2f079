//! A decoder for the `aws-chunked` encoding that does no I/O and no hashing.
//!
//! It yields slices of its input and buffers only an incomplete line. Every length is bounded. AWS specifies the format in
//! "Signature Calculations for the Authorization Header: Transferring Payload in Multiple Chunks" and "… Including Trailing
//! Headers":
//!
//! ```text
//! 10000;chunk-signature=HEX64\r\n        (unsigned: 10000\r\n)
//! …65,536 bytes…\r\n
//! 0;chunk-signature=HEX64\r\n
//! x-amz-checksum-crc32c:VALUE\r\n        (with a trailer)
//! x-amz-trailer-signature:HEX64\r\n      (with a signed trailer)
//! \r\n
//! ```

use bytes::{Buf, Bytes};

use crate::text::hexadecimal;

/// The size limit of a chunk's header line.
pub const CHUNK_LINE_BYTES_MAX: usize = 256;
/// The size limit of the whole trailer.
pub const TRAILER_BYTES_MAX: usize = 4096;
/// The limit on the number of trailer lines.
pub const TRAILER_LINES_MAX: usize = 16;
/// AWS's minimum size for every chunk but the last.
pub const CHUNK_BYTES_MIN: u64 = 8192;

/// The variant of the encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Framing {
    /// Whether each chunk has a signature.
    pub signed: bool,
    /// Whether a trailer follows the last chunk.
    pub trailer: bool,
}

/// An item decoded from the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Chunk data.
    Data(Bytes),
    /// The end of a chunk, including the final empty one, with its claimed signature.
    ChunkEnd(Option<[u8; 32]>),
    /// The end of the body.
    End(Trailer),
}

/// The trailing headers after the last chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trailer {
    /// Lower-case names and trimmed values, in order, without the signature.
    pub fields: Vec<(String, Vec<u8>)>,
    /// `x-amz-trailer-signature`.
    pub signature: Option<[u8; 32]>,
}

/// Why a body is not valid `aws-chunked` data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChunkedError {
    /// The framing is invalid, or is not the announced variant.
    #[error("the aws-chunked body is malformed")]
    Malformed,
    /// The data's length differs from `x-amz-decoded-content-length`.
    #[error("the chunks do not add up to x-amz-decoded-content-length")]
    WrongLength,
    /// A chunk other than the last is shorter than [`CHUNK_BYTES_MIN`].
    #[error("chunk {number} has only {length} bytes")]
    ChunkTooSmall {
        /// The chunk's number, starting at 1.
        number: u64,
        /// The chunk's length.
        length: u64,
    },
    /// The trailer is invalid.
    #[error("the trailer is malformed")]
    MalformedTrailer,
}

enum ChunkedState {
    ChunkLine,
    Data {
        remaining: u64,
        signature: Option<[u8; 32]>,
    },
    /// Expects the CRLF after a chunk's data.
    DataEnd {
        signature: Option<[u8; 32]>,
    },
    Trailer,
    /// Expects the CRLF after a trailing header that ended with a bare LF. `seen` bytes of it have arrived.
    TrailerLineEnd {
        seen: usize,
    },
    Done,
}

/// Decodes one body.
pub struct ChunkedDecoder {
    framing: Framing,
    state: ChunkedState,
    /// The start of an incomplete line.
    line: Vec<u8>,
    /// The number of data bytes still expected.
    remaining: u64,
    chunk_count: u64,
    previous_length: Option<u64>,
    trailer: Trailer,
    trailer_bytes: usize,
}

impl ChunkedDecoder {
    /// Creates a decoder for a body with `decoded_length` bytes of data.
    #[must_use]
    pub fn new(framing: Framing, decoded_length: u64) -> Self {
        Self {
            framing,
            state: ChunkedState::ChunkLine,
            line: Vec::new(),
            remaining: decoded_length,
            chunk_count: 0,
            previous_length: None,
            trailer: Trailer::default(),
            trailer_bytes: 0,
        }
    }

    /// Consumes `input` up to the next event. Returns `None` if it needs more input. Any byte after [`Event::End`] is an error.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Option<Event>, ChunkedError> {
        loop {
            match self.state {
                ChunkedState::ChunkLine => {
                    let Some(line) = self.take_line(input, CHUNK_LINE_BYTES_MAX, ChunkedError::Malformed)? else {
                        return Ok(None);
                    };
                    if let Some(event) = self.chunk_line(&line)? {
                        return Ok(Some(event));
                    }
                }
                ChunkedState::Data { remaining, signature } => {
                    if input.is_empty() {
                        return Ok(None);
                    }
                    let length = usize::try_from(remaining).unwrap_or(usize::MAX).min(input.len());
                    let data = input.split_to(length);
                    let remaining = remaining - length as u64;
                    self.remaining -= length as u64;
                    self.state = if remaining == 0 {
                        ChunkedState::DataEnd { signature }
                    } else {
                        ChunkedState::Data { remaining, signature }
                    };
                    return Ok(Some(Event::Data(data)));
                }
                ChunkedState::DataEnd { signature } => {
                    // Only a CRLF may follow the data, so the line's maximum length is 0.
                    let Some(line) = self.take_line(input, 0, ChunkedError::Malformed)? else { return Ok(None) };
                    if !line.is_empty() {
                        return Err(ChunkedError::Malformed);
                    }
                    self.state = ChunkedState::ChunkLine;
                    return Ok(Some(Event::ChunkEnd(signature)));
                }
                ChunkedState::Trailer => {
                    let bytes_max = if self.framing.trailer { TRAILER_BYTES_MAX.saturating_sub(self.trailer_bytes) } else { 0 };
                    let error = if self.framing.trailer { ChunkedError::MalformedTrailer } else { ChunkedError::Malformed };
                    let Some(line) = self.take_line(input, bytes_max, error)? else { return Ok(None) };
                    if line.is_empty() {
                        self.state = ChunkedState::Done;
                        return Ok(Some(Event::End(std::mem::take(&mut self.trailer))));
                    }
                    self.trailer_bytes += line.len();
                    self.trailer_line(&line)?;
                }
                ChunkedState::TrailerLineEnd { seen } => {
                    let Some(expected) = b"\r\n".get(seen) else {
                        self.state = ChunkedState::Trailer;
                        continue;
                    };
                    let Some(byte) = input.first() else { return Ok(None) };
                    if byte != expected {
                        return Err(ChunkedError::MalformedTrailer);
                    }
                    input.advance(1);
                    self.state = ChunkedState::TrailerLineEnd { seen: seen + 1 };
                }
                ChunkedState::Done if input.is_empty() => return Ok(None),
                ChunkedState::Done => return Err(ChunkedError::Malformed),
            }
        }
    }

    /// Returns the variant of the encoding.
    #[must_use]
    pub fn framing(&self) -> Framing {
        self.framing
    }

    /// Whether [`Event::End`] has been returned.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self.state, ChunkedState::Done)
    }

    /// Returns the next line without its CRLF, or `None` if it is incomplete.
    fn take_line(&mut self, input: &mut Bytes, length_max: usize, error: ChunkedError) -> Result<Option<Bytes>, ChunkedError> {
        let bytes_max = length_max + "\r\n".len();
        let unbuffered_max = bytes_max.saturating_sub(self.line.len());
        let Some(end) = input.iter().take(unbuffered_max).position(|byte| *byte == b'\n') else {
            if self.line.len() + input.len() >= bytes_max {
                return Err(error);
            }
            self.line.extend_from_slice(input);
            input.clear();
            return Ok(None);
        };
        let mut line = input.split_to(end);
        input.advance(1);
        if !self.line.is_empty() {
            let mut whole = std::mem::take(&mut self.line);
            whole.extend_from_slice(&line);
            line = Bytes::from(whole);
        }
        if line.last() != Some(&b'\r') {
            // Some clients end a trailing header with `\n\r\n`, following an AWS example. That CRLF does not end the trailer.
            let is_trailing_header = self.framing.trailer && matches!(self.state, ChunkedState::Trailer) && !line.is_empty();
            if !is_trailing_header {
                return Err(error);
            }
            self.state = ChunkedState::TrailerLineEnd { seen: 0 };
            return Ok(Some(line));
        }
        line.truncate(line.len() - 1);
        Ok(Some(line))
    }

    fn chunk_line(&mut self, line: &[u8]) -> Result<Option<Event>, ChunkedError> {
        let (size, signature) = if self.framing.signed {
            let at = line.iter().position(|byte| *byte == b';').ok_or(ChunkedError::Malformed)?;
            let (size, extension) = line.split_at(at);
            let signature = extension.strip_prefix(b";chunk-signature=").ok_or(ChunkedError::Malformed)?;
            (size, Some(hexadecimal::decode_lower(signature).ok_or(ChunkedError::Malformed)?))
        } else {
            (line, None)
        };
        let length = parse_size(size).ok_or(ChunkedError::Malformed)?;
        self.chunk_count += 1;
        if length == 0 {
            if self.remaining != 0 {
                return Err(ChunkedError::WrongLength);
            }
            self.state = ChunkedState::Trailer;
            return Ok(Some(Event::ChunkEnd(signature)));
        }
        if let Some(previous) = self.previous_length
            && previous < CHUNK_BYTES_MIN
        {
            return Err(ChunkedError::ChunkTooSmall { number: self.chunk_count - 1, length: previous });
        }
        if length > self.remaining {
            return Err(ChunkedError::WrongLength);
        }
        self.previous_length = Some(length);
        self.state = ChunkedState::Data { remaining: length, signature };
        Ok(None)
    }

    fn trailer_line(&mut self, line: &[u8]) -> Result<(), ChunkedError> {
        let at = line.iter().position(|byte| *byte == b':').ok_or(ChunkedError::MalformedTrailer)?;
        let (name, value) = line.split_at(at);
        let value = value.get(1..).unwrap_or_default().trim_ascii();
        let name = std::str::from_utf8(name.trim_ascii()).map_err(|_| ChunkedError::MalformedTrailer)?.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if name.is_empty() || !name.bytes().all(is_token) || self.trailer.signature.is_some() {
            return Err(ChunkedError::MalformedTrailer);
        }
        if name == "x-amz-trailer-signature" {
            if !self.framing.signed {
                return Err(ChunkedError::MalformedTrailer);
            }
            self.trailer.signature = Some(hexadecimal::decode_lower(value).ok_or(ChunkedError::MalformedTrailer)?);
            return Ok(());
        }
        if self.trailer.fields.len() == TRAILER_LINES_MAX {
            return Err(ChunkedError::MalformedTrailer);
        }
        self.trailer.fields.push((name, value.to_vec()));
        Ok(())
    }
}

/// Parses 1 to 16 hexadecimal digits.
fn parse_size(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 16 {
        return None;
    }
    text.iter().try_fold(0_u64, |value, byte| Some(value << 4 | u64::from(char::from(*byte).to_digit(16)?)))
}

#[cfg(test)]
mod tests;

//! Decodes, hashes and verifies request bodies in one pass.
//!
//! The store reads from a [`VerifiedBody`] and writes chunks as the data arrives. [`ObjectBody::poll_finish`] returns `Ok` only
//! if the length, all chunk and trailer signatures, and all declared digests match. Unverified data is therefore never committed,
//! and nothing is buffered for verification.

pub mod chunked;
mod form;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use cairn_digest::DigestThreads;
use cairn_store::api::{BodyFailed, Digests, ObjectBody, ObjectBodyExt as _};
use cairn_store::digest::Sha256;
use cairn_store::metering::{Pacer, Starved};
use cairn_store::requests::waits::{self, Wait};
use cairn_types::{Checksum, ChecksumAlgorithm, ETag};
use h2::RecvStream;
use http_body::Body as _;
use hyper::body::Incoming;
use subtle::ConstantTimeEq;
use tokio::time::{Instant, Sleep};

use crate::auth::{ChunkSigner, PayloadMode};
use crate::checksum::headers::{self, DeclaredDigests};
use crate::checksum::{Computed, Hasher, HasherSet};
use crate::error::{S3Error, code};
use crate::form::multipart::FormError;
use crate::http::slow_client::SlowClientTimer;
use crate::http::transport::Running;
use crate::text::base64;
use chunked::{ChunkedDecoder, ChunkedError, Event, Framing, Trailer};
pub use form::FormInbound;

/// A raw request body.
pub struct Inbound {
    source: InboundOrigin,
    /// Whether the body has been polled. A client that sent `Expect: 100-continue` sends nothing until then.
    is_polled: bool,
    received: u64,
    last_received: Option<Instant>,
    /// Times out a slow client.
    slow_client: Option<SlowClientTimer>,
    /// Delays the body if its tenant's or its bucket's bytes are limited.
    pacer: Option<Pacer>,
    /// Keeps the connection from counting as idle while the body exists.
    _running: Option<Arc<Running>>,
}

enum InboundOrigin {
    Connection(Incoming),
    /// An HTTP/2 stream. The flag is set once a poll has found no data.
    Stream(RecvStream, Arc<AtomicBool>),
    Memory(std::collections::VecDeque<Bytes>),
    Form(Box<FormInbound>),
}

/// Why reading a body failed.
#[derive(Debug, thiserror::Error)]
pub enum InboundError {
    /// The HTTP/1.1 connection failed, or the body was shorter than its `Content-Length`.
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    /// The HTTP/2 stream failed, or the body was shorter than its `Content-Length`.
    #[error(transparent)]
    Stream(#[from] h2::Error),
    /// The client sent data too slowly.
    #[error("the client sent the body too slowly")]
    Slow,
    /// The body is anonymous, and the tenant's keys have used up its rate limit on bytes for too long.
    #[error(transparent)]
    Starved(#[from] Starved),
    /// The form is malformed.
    #[error(transparent)]
    Form(#[from] FormError),
}

impl Inbound {
    /// Wraps an HTTP/1.1 body.
    #[must_use]
    pub fn from_connection(incoming: Incoming) -> Self {
        Self::of(InboundOrigin::Connection(incoming))
    }

    /// Wraps an HTTP/2 stream. `is_awaited` is set once a poll finds no data.
    #[must_use]
    pub(crate) fn from_stream(stream: RecvStream, is_awaited: Arc<AtomicBool>) -> Self {
        Self::of(InboundOrigin::Stream(stream, is_awaited))
    }

    /// Creates a body from buffers.
    #[must_use]
    pub fn from_memory(pieces: impl IntoIterator<Item = Bytes>) -> Self {
        let pieces = pieces.into_iter().filter(|piece| !piece.is_empty()).collect();
        Self::of(InboundOrigin::Memory(pieces))
    }

    /// Wraps the file of a form whose fields have been read.
    #[must_use]
    pub fn from_form(form: FormInbound) -> Self {
        Self { is_polled: true, ..Self::of(InboundOrigin::Form(Box::new(form))) }
    }

    fn of(source: InboundOrigin) -> Self {
        Self { source, is_polled: false, received: 0, last_received: None, slow_client: None, pacer: None, _running: None }
    }

    /// Keeps the connection busy until this body is dropped.
    pub(crate) fn with_running(self, running: Arc<Running>) -> Self {
        Self { _running: Some(running), ..self }
    }

    /// Sets the timer that times out a slow client.
    pub(crate) fn set_slow_client_timer(&mut self, slow_client: SlowClientTimer) {
        self.slow_client = Some(slow_client);
    }

    /// Sets the pacer that limits the body's rate.
    pub(crate) fn set_pacer(&mut self, pacer: Option<Pacer>) {
        self.pacer = pacer;
    }

    /// Polls for the next bytes.
    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, InboundError>>> {
        self.is_polled = true;
        if !self.is_at_end()
            && let Some(pacer) = &mut self.pacer
            && pacer.poll_ready(context)?.is_pending()
        {
            // The pacer causes this wait, so it must not count against the client. Reporting 0 bytes pauses the client's timer.
            self.slow_client.iter_mut().for_each(|slow_client| slow_client.moved(0));
            return Poll::Pending;
        }
        let polled = self.poll_source(context);
        if polled.is_pending() {
            waits::note(Wait::Client);
        }
        if let (Some(pacer), Poll::Ready(Some(Ok(bytes)))) = (&self.pacer, &polled) {
            pacer.moved(bytes.len());
        }
        let Some(slow_client) = &mut self.slow_client else { return polled };
        match &polled {
            Poll::Ready(Some(Ok(bytes))) => slow_client.moved(bytes.len()),
            Poll::Pending if slow_client.poll_expired(context).is_ready() => return Poll::Ready(Some(Err(InboundError::Slow))),
            _ => {}
        }
        polled
    }

    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, InboundError>>> {
        match &mut self.source {
            InboundOrigin::Memory(pieces) => Poll::Ready(pieces.pop_front().map(Ok)),
            InboundOrigin::Form(form) => form.poll_file(context),
            InboundOrigin::Stream(stream, is_awaited) => loop {
                match stream.poll_data(context) {
                    Poll::Pending => {
                        is_awaited.store(true, Ordering::Relaxed);
                        return Poll::Pending;
                    }
                    Poll::Ready(None) => return Poll::Ready(None),
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error.into()))),
                    Poll::Ready(Some(Ok(data))) => {
                        // Reopen the window. From here on, the store limits the buffered data.
                        let _ = stream.flow_control().release_capacity(data.len());
                        if !data.is_empty() {
                            self.received += data.len() as u64;
                            self.last_received = Some(Instant::now());
                            return Poll::Ready(Some(Ok(data)));
                        }
                    }
                }
            },
            InboundOrigin::Connection(incoming) => loop {
                match ready!(Pin::new(&mut *incoming).poll_frame(context)) {
                    None => return Poll::Ready(None),
                    Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                    // S3 ignores HTTP trailers.
                    Some(Ok(frame)) => {
                        if let Ok(data) = frame.into_data()
                            && !data.is_empty()
                        {
                            self.received += data.len() as u64;
                            self.last_received = Some(Instant::now());
                            return Poll::Ready(Some(Ok(data)));
                        }
                    }
                }
            },
        }
    }

    /// Returns the number of bytes received so far.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Returns when the latest bytes were received.
    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.last_received
    }

    /// Whether the whole body has been read.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        match &self.source {
            InboundOrigin::Connection(incoming) => incoming.is_end_stream(),
            InboundOrigin::Stream(stream, _) => stream.is_end_stream(),
            InboundOrigin::Memory(pieces) => pieces.is_empty(),
            InboundOrigin::Form(form) => form.inbound().is_at_end(),
        }
    }

    /// Returns the request body underneath a form's file, so that it can be drained. Returns any other body unchanged.
    #[must_use]
    pub fn into_request_body(self) -> Self {
        match self.source {
            InboundOrigin::Form(form) => form.into_inbound(),
            source => Self { source, ..self },
        }
    }

    /// Whether the body has been polled.
    #[must_use]
    pub fn is_polled(&self) -> bool {
        self.is_polled
    }

    /// Discards up to `bytes_max` bytes, so that the client sees the response and the connection can be reused. If more remains,
    /// the connection is closed.
    pub async fn drain(mut self, bytes_max: u64) {
        let mut drained = 0;
        while drained < bytes_max && !self.is_at_end() {
            match std::future::poll_fn(|context| self.poll_data(context)).await {
                Some(Ok(bytes)) => drained += bytes.len() as u64,
                Some(Err(_)) | None => return,
            }
        }
    }
}

/// What to verify and compute for a body.
pub struct Expectations {
    /// How the body is authenticated.
    pub payload: PayloadMode,
    /// Verifies the chunks of a signed streaming upload.
    pub chunk_signer: Option<ChunkSigner>,
    /// The decoded length, or the maximum length if `length_min` is set.
    pub length: u64,
    /// The minimum length of a body whose exact length is unknown.
    pub length_min: Option<u64>,
    /// The digests declared in the headers.
    pub declared: DeclaredDigests,
    /// Whether to compute the MD5 for an ETag, even without `Content-MD5`.
    pub wants_etag: bool,
    /// The checksum to compute if the request declares none.
    pub default_checksum: Option<ChecksumAlgorithm>,
    /// How long the client may stall.
    pub idle_timeout: Duration,
}

/// A request body that is verified while it is read.
pub struct VerifiedBody<'a> {
    inbound: &'a mut Inbound,
    input: Bytes,
    decoder: Option<ChunkedDecoder>,
    chunk_signer: Option<ChunkSigner>,
    chunk_sha256: Sha256,
    hashers: Option<HasherSet>,
    /// Computes the checksum to store, if its algorithm differs from the declared one.
    kept: Option<Hasher>,
    declared: DeclaredDigests,
    payload_sha256: Option<[u8; 32]>,
    length: u64,
    length_min: Option<u64>,
    received: u64,
    at_end: bool,
    idle_timeout: Duration,
    idle: Option<Pin<Box<Sleep>>>,
    failure: Option<S3Error>,
}

impl<'a> VerifiedBody<'a> {
    /// Stores a checksum of `algorithm`. A declared checksum of another algorithm is verified but not stored.
    #[must_use]
    pub fn storing_checksum(mut self, algorithm: ChecksumAlgorithm) -> Self {
        let declares_other = self.declared.algorithm().is_some_and(|declared| declared != algorithm);
        self.kept = declares_other.then(|| Hasher::new(algorithm));
        self
    }

    /// Hashes the body on the digest threads if it is large enough to benefit.
    #[must_use]
    pub fn with_digest_threads(mut self, digests: Option<&DigestThreads>) -> Self {
        if let (Some(digests), Some(hashers)) = (digests, &mut self.hashers)
            && self.length >= cairn_digest::BODY_BYTES_MIN
        {
            hashers.offload(digests);
        }
        self
    }

    /// Returns the declared checksum. A trailing checksum is available only after the body has been read.
    #[must_use]
    pub fn declared_checksum(&self) -> Option<Checksum> {
        self.declared.checksum
    }

    /// Creates a verifying reader for `inbound`.
    #[must_use]
    pub fn new(inbound: &'a mut Inbound, expectations: Expectations) -> Self {
        let Expectations { payload, chunk_signer, length, length_min, declared, wants_etag, default_checksum, idle_timeout } =
            expectations;
        let framing = match payload {
            PayloadMode::Unsigned | PayloadMode::Sha256(_) => None,
            PayloadMode::StreamingSigned => Some(Framing { signed: true, trailer: false }),
            PayloadMode::StreamingSignedTrailer => Some(Framing { signed: true, trailer: true }),
            PayloadMode::StreamingUnsignedTrailer => Some(Framing { signed: false, trailer: true }),
        };
        let payload_sha256 = if let PayloadMode::Sha256(digest) = payload { Some(digest) } else { None };
        let hashers = HasherSet::new(
            wants_etag || declared.md5.is_some(),
            payload_sha256.is_some(),
            declared.algorithm().or(default_checksum),
        );
        Self {
            inbound,
            input: Bytes::new(),
            decoder: framing.map(|framing| ChunkedDecoder::new(framing, length)),
            chunk_signer,
            chunk_sha256: Sha256::new(),
            hashers: Some(hashers),
            kept: None,
            declared,
            payload_sha256,
            length,
            length_min,
            received: 0,
            at_end: false,
            idle_timeout,
            idle: None,
            failure: None,
        }
    }

    /// Reads and verifies the whole body, for parsing.
    pub async fn read_all(&mut self, bytes_max: usize) -> Result<Bytes, S3Error> {
        if self.length > bytes_max as u64 {
            return Err(S3Error::new(&code::MAX_MESSAGE_LENGTH_EXCEEDED).field("MaxMessageLengthBytes", bytes_max.to_string()));
        }
        let mut out = Vec::with_capacity(usize::try_from(self.length).unwrap_or(0));
        while let Some(piece) = self.next().await {
            match piece {
                Ok(bytes) => out.extend_from_slice(&bytes),
                Err(failed) => return Err(self.failure(failed)),
            }
        }
        match self.finish().await {
            Ok(_) => Ok(out.into()),
            Err(failed) => Err(self.failure(failed)),
        }
    }

    /// Returns the error that caused a [`BodyFailed`].
    pub fn failure(&mut self, _failed: BodyFailed) -> S3Error {
        self.failure.take().unwrap_or_else(|| S3Error::new(&code::INTERNAL_ERROR).detail("a body failed without a reason"))
    }

    fn fail<T>(&mut self, error: S3Error) -> Result<T, BodyFailed> {
        self.failure.get_or_insert(error);
        self.at_end = true;
        self.hashers = None;
        Err(BodyFailed)
    }

    /// Polls the raw body, with the idle timeout.
    fn poll_inbound(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyFailed>> {
        match self.inbound.poll_data(context) {
            Poll::Ready(None) => Poll::Ready(Ok(None)),
            Poll::Ready(Some(Ok(bytes))) => {
                self.idle = None;
                Poll::Ready(Ok(Some(bytes)))
            }
            Poll::Ready(Some(Err(error))) => {
                let error = match error {
                    InboundError::Slow => S3Error::new(&code::REQUEST_TIMEOUT),
                    InboundError::Starved(_) => S3Error::new(&code::SLOW_DOWN),
                    InboundError::Form(error) => form::form_error(error),
                    error => S3Error::new(&code::INCOMPLETE_BODY).detail(error.to_string()),
                };
                Poll::Ready(self.fail(error))
            }
            Poll::Pending if self.inbound.pacer.as_ref().is_some_and(Pacer::is_waiting) => {
                self.idle = None;
                Poll::Pending
            }
            Poll::Pending => {
                let timeout = self.idle_timeout;
                let idle = self.idle.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + timeout)));
                ready!(idle.as_mut().poll(context));
                Poll::Ready(self.fail(S3Error::new(&code::REQUEST_TIMEOUT)))
            }
        }
    }

    fn take(&mut self, bytes: Bytes) -> Bytes {
        self.received += bytes.len() as u64;
        if let Some(hashers) = &mut self.hashers {
            hashers.update(&bytes);
            if let Some(kept) = &mut self.kept {
                kept.update(&bytes);
            }
        }
        bytes
    }

    fn poll_plain(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        match ready!(self.poll_inbound(context)) {
            Err(failed) => Poll::Ready(Some(Err(failed))),
            Ok(Some(bytes)) => {
                let size = self.received + bytes.len() as u64;
                if size > self.length {
                    let error = self.too_long_error(size);
                    return Poll::Ready(Some(self.fail(error)));
                }
                Poll::Ready(Some(Ok(self.take(bytes))))
            }
            Ok(None) => {
                let is_complete = self.received == self.length || self.length_min.is_some_and(|least| self.received >= least);
                if !is_complete {
                    let error = self.too_short_error();
                    return Poll::Ready(Some(self.fail(error)));
                }
                self.at_end = true;
                Poll::Ready(None)
            }
        }
    }

    /// Returns the error for a body that has grown to `size` bytes, which exceeds its exact or maximum length.
    fn too_long_error(&self, size: u64) -> S3Error {
        if self.length_min.is_none() {
            return S3Error::new(&code::INCOMPLETE_BODY);
        }
        S3Error::new(&code::ENTITY_TOO_LARGE)
            .field("ProposedSize", size.to_string())
            .field("MaxSizeAllowed", self.length.to_string())
    }

    /// Returns the error for a body that has ended before its exact or minimum length.
    fn too_short_error(&self) -> S3Error {
        let Some(least) = self.length_min else { return S3Error::new(&code::INCOMPLETE_BODY) };
        S3Error::new(&code::ENTITY_TOO_SMALL)
            .field("ProposedSize", self.received.to_string())
            .field("MinSizeAllowed", least.to_string())
    }

    fn poll_chunked(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        loop {
            let Some(decoder) = &mut self.decoder else { return Poll::Ready(None) };
            let outcome = match decoder.decode(&mut self.input) {
                Err(error) => self.fail(chunked_error(error)),
                Ok(Some(Event::Data(bytes))) => {
                    if self.chunk_signer.is_some() {
                        self.chunk_sha256.update(&bytes);
                    }
                    return Poll::Ready(Some(Ok(self.take(bytes))));
                }
                Ok(Some(Event::ChunkEnd(claimed))) => self.check_chunk(claimed),
                Ok(Some(Event::End(trailer))) => self.check_trailer(&trailer),
                Ok(None) => {
                    let is_done = decoder.is_done();
                    match ready!(self.poll_inbound(context)) {
                        Err(failed) => Err(failed),
                        Ok(Some(bytes)) => {
                            self.input = bytes;
                            Ok(())
                        }
                        Ok(None) if is_done => {
                            self.at_end = true;
                            return Poll::Ready(None);
                        }
                        Ok(None) => self.fail(S3Error::new(&code::INCOMPLETE_BODY)),
                    }
                }
            };
            if let Err(failed) = outcome {
                return Poll::Ready(Some(Err(failed)));
            }
        }
    }

    fn check_chunk(&mut self, claimed: Option<[u8; 32]>) -> Result<(), BodyFailed> {
        let Some(signer) = &mut self.chunk_signer else { return Ok(()) };
        let expected = signer.sign_chunk(&self.chunk_sha256.finish_and_reset());
        if claimed.is_some_and(|claimed| bool::from(claimed.ct_eq(&expected))) {
            return Ok(());
        }
        self.fail(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH))
    }

    fn check_trailer(&mut self, trailer: &Trailer) -> Result<(), BodyFailed> {
        if let Some(signer) = &mut self.chunk_signer
            && let Some(decoder) = &self.decoder
            && decoder.framing().trailer
        {
            let mut canonical = Sha256::new();
            for (name, value) in &trailer.fields {
                canonical.update(name.as_bytes());
                canonical.update(b":");
                canonical.update(value);
                canonical.update(b"\n");
            }
            let expected = signer.sign_trailer(&canonical.finish());
            let Some(claimed) = trailer.signature else { return self.fail(S3Error::new(&code::MALFORMED_TRAILER)) };
            if !bool::from(claimed.ct_eq(&expected)) {
                return self.fail(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH));
            }
        }
        // The trailer must contain exactly what `x-amz-trailer` announced.
        match (self.declared.trailer, trailer.fields.as_slice()) {
            (None, []) => Ok(()),
            (Some(algorithm), [(name, value)]) if name == headers::header_name(algorithm) => {
                let Some(checksum) = headers::parse_value(algorithm, value) else {
                    return self.fail(S3Error::invalid_request(format!("Value for {name} trailing header is invalid.")));
                };
                self.declared.checksum = Some(checksum);
                Ok(())
            }
            _ => self.fail(S3Error::new(&code::MALFORMED_TRAILER)),
        }
    }

    fn compare(&mut self, computed: &Computed) -> Result<Digests, BodyFailed> {
        // A digest that was not computed defaults to zeros and fails the comparison.
        let actual = computed.payload_sha256.unwrap_or_default();
        if let Some(expected) = self.payload_sha256
            && expected != actual
        {
            let error = S3Error::new(&code::X_AMZ_CONTENT_SHA256_MISMATCH)
                .field("ClientComputedContentSHA256", hex::encode(expected))
                .field("S3ComputedContentSHA256", hex::encode(actual));
            return self.fail(error);
        }
        let actual = computed.md5.unwrap_or_default();
        if let Some(expected) = self.declared.md5
            && expected != actual
        {
            let error = S3Error::new(&code::BAD_DIGEST)
                // AWS reports the expected digest in hexadecimal and the calculated one in Base64.
                .field("ExpectedDigest", hex::encode(expected))
                .field("CalculatedDigest", base64::encode(&actual));
            return self.fail(error);
        }
        if let Some(expected) = self.declared.checksum
            && computed.checksum != Some(expected)
        {
            return self.fail(checksum_mismatch(&expected));
        }
        let checksum = match self.kept.take() {
            Some(kept) => kept.finish(),
            None => computed.checksum,
        };
        Ok(Digests { etag: ETag::of_bytes(computed.md5.unwrap_or_default()), checksum })
    }
}

/// Returns the error for a checksum that does not match the data.
#[must_use]
pub fn checksum_mismatch(expected: &Checksum) -> S3Error {
    let name = expected.algorithm().name();
    S3Error::with_message(&code::BAD_DIGEST, format!("The {name} you specified did not match the calculated checksum."))
}

fn chunked_error(error: ChunkedError) -> S3Error {
    match error {
        ChunkedError::Malformed => S3Error::with_message(&code::INCOMPLETE_BODY, "The request body terminated unexpectedly"),
        ChunkedError::WrongLength => S3Error::new(&code::INCOMPLETE_BODY),
        ChunkedError::ChunkTooSmall { number, length } => {
            S3Error::new(&code::INVALID_CHUNK_SIZE).field("Chunk", number.to_string()).field("BadChunkSize", length.to_string())
        }
        ChunkedError::MalformedTrailer => S3Error::new(&code::MALFORMED_TRAILER),
    }
}

impl ObjectBody for VerifiedBody<'_> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        if self.at_end {
            return Poll::Ready(self.failure.is_some().then_some(Err(BodyFailed)));
        }
        // After the last byte, skip the wait so that the remaining data is hashed at once.
        if self.received < self.length
            && let Some(hashers) = &mut self.hashers
        {
            ready!(hashers.poll_capacity(context));
        }
        if self.decoder.is_some() { self.poll_chunked(context) } else { self.poll_plain(context) }
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        while !self.at_end {
            match ready!(self.poll_next(context)) {
                None => {}
                Some(Err(failed)) => return Poll::Ready(Err(failed)),
                // The store did not read the whole body, so it would commit truncated data.
                Some(Ok(_)) => {
                    let error = S3Error::new(&code::INTERNAL_ERROR).detail("the store finished a body without reading all of it");
                    return Poll::Ready(self.fail(error));
                }
            }
        }
        if self.failure.is_some() {
            return Poll::Ready(Err(BodyFailed));
        }
        let Some(hashers) = &mut self.hashers else {
            return Poll::Ready(self.fail(S3Error::new(&code::INTERNAL_ERROR).detail("a body was finished twice")));
        };
        let computed = ready!(hashers.poll_finish(context));
        self.hashers = None;
        Poll::Ready(self.compare(&computed))
    }

    fn length(&self) -> u64 {
        self.length
    }

    fn has_exact_length(&self) -> bool {
        self.length_min.is_none()
    }
}

#[cfg(test)]
mod tests;

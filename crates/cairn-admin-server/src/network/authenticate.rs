//! Authenticates network requests by bearer token or client certificate (K2).
//!
//! This applies to every path and method. A rejection does not reveal how close a guess was.

use std::net::SocketAddr;
use std::time::Duration;

use axum::response::IntoResponse;
use cairn_admin_api::tokens::TOKEN_LENGTH_MAX;
use cairn_s3::SourceAddress;
use http::header::{AUTHORIZATION, CONNECTION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue};
use tokio::time::Instant;

use super::attempts::{Attempts, Verdict};
use crate::caller::{Caller, Credential};
use crate::connections::HttpResponse;
use crate::error::ApiError;
use crate::{ClientCertificate, TokenSource};
use cairn_admin_api::FailureCode;

/// The client of a connection.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: SocketAddr,
    pub certificate: Option<ClientCertificate>,
}

/// Decides which requests are let in.
pub struct Authenticator {
    pub tokens: Option<TokenSource>,
    pub takes_certificates: bool,
    pub attempts: Attempts,
}

/// The content of a request's `Authorization` headers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Presented<'a> {
    Nothing,
    Token(&'a [u8]),
    /// Anything other than exactly one bearer token.
    Other,
}

/// Extracts the bearer token (RFC 6750, section 2.1). The scheme is case-insensitive (RFC 9110, section 11.1).
pub(crate) fn presented(headers: &HeaderMap) -> Presented<'_> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Presented::Nothing };
    let is_repeated = values.next().is_some();
    let Some((scheme, token)) = value.as_bytes().split_first_chunk::<7>() else { return Presented::Other };
    if is_repeated || !scheme.eq_ignore_ascii_case(b"bearer ") {
        return Presented::Other;
    }
    let token = token.trim_ascii();
    if token.is_empty() || token.len() > TOKEN_LENGTH_MAX { Presented::Other } else { Presented::Token(token) }
}

impl Authenticator {
    /// Returns the caller, or the response that rejects the request. May block on the disk.
    pub fn admit(&self, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Box<HttpResponse>> {
        let known = |credential| Caller::Network { from: peer.address, credential };
        let by_certificate = || peer.certificate.clone().map(|certificate| known(Credential::Certificate(certificate)));
        let Some(tokens) = &self.tokens else {
            return by_certificate().ok_or_else(|| self.refuse(peer, "no client certificate was presented").into());
        };
        match presented(headers) {
            Presented::Nothing => {
                by_certificate().ok_or_else(|| self.refuse(peer, "no token or client certificate was presented").into())
            }
            // A bad token is rejected even with a valid certificate, so that the client learns of its mistake.
            Presented::Other => Err(self.refuse(peer, "the Authorization header must hold exactly one bearer token").into()),
            Presented::Token(sent) => match tokens.find(sent) {
                Ok(Some(name)) => Ok(known(Credential::Token(name))),
                Ok(None) => Err(self.refuse(peer, "the token is not valid").into()),
                Err(message) => {
                    tracing::warn!(error = message, "administration: cannot read the token file; rejecting all tokens");
                    let message = "The gateway cannot read its token file, so it rejects all tokens. Its log has the cause.";
                    Err(Box::new(rejection(ApiError::unavailable(message))))
                }
            },
        }
    }

    /// Records a handshake that failed because of the client certificate.
    pub fn refuse_handshake(&self, peer: SocketAddr, error: &dyn std::fmt::Display) {
        if let Verdict::Reported { unlogged } = self.attempts.failed(SourceAddress::of(peer.ip()), Instant::now()) {
            tracing::warn!(from = %peer, unlogged, %error, "administration: refused: invalid client certificate");
        }
    }

    fn refuse(&self, peer: &Peer, why: &str) -> HttpResponse {
        match self.attempts.failed(SourceAddress::of(peer.address.ip()), Instant::now()) {
            Verdict::Reported { unlogged } => {
                tracing::warn!(from = %peer.address, unlogged, why, "administration: refused");
                let message = format!("Authentication failed: {why}. {}", self.accepted_credentials());
                let mut response = rejection(ApiError::new(FailureCode::Unauthenticated, message));
                response
                    .headers_mut()
                    .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"cairn administration\""));
                response
            }
            Verdict::TooMany { retry_after } => too_many(retry_after),
        }
    }

    fn accepted_credentials(&self) -> &'static str {
        match (&self.tokens, self.takes_certificates) {
            (Some(_), false) => "Send a token (`Authorization: Bearer …`; cairn admin --token-file).",
            (None, _) => "Send a client certificate (cairn admin --client-cert and --client-key).",
            (Some(_), true) => {
                "Send a token (`Authorization: Bearer …`; cairn admin --token-file) or a client certificate (--client-cert and \
                 --client-key)."
            }
        }
    }
}

fn too_many(retry_after: Duration) -> HttpResponse {
    let seconds = retry_after.as_secs() + 1;
    let message = format!("Too many authentication failures from your address. Wait {seconds} s, or use a valid credential.");
    let mut response = rejection(ApiError::new(FailureCode::TooManyAttempts, message));
    response.headers_mut().insert(RETRY_AFTER, seconds.into());
    response
}

/// Builds a rejection that closes the connection, so that nothing more is read from it.
pub fn rejection(error: ApiError) -> HttpResponse {
    let mut response = error.into_response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests;

//! Parses and decodes the query string.

use std::borrow::Cow;

use crate::error::{S3Error, S3Result, code};
use crate::text::percent;

/// The parameter limit. It exceeds what any S3 operation needs, including the signature.
pub const PARAMETERS_MAX: usize = 64;

/// Decoded names and values in request order. A name without `=` has an empty value.
#[derive(Debug, Clone, Default)]
pub struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    /// Parses a query string without its leading `?`.
    pub fn parse(raw: &'a str) -> S3Result<Self> {
        Self::parse_at_most(raw, PARAMETERS_MAX)
    }

    /// Like [`Self::parse`], with another limit on the number of parameters.
    pub(crate) fn parse_at_most(raw: &'a str, parameters_max: usize) -> S3Result<Self> {
        let mut parameters = Vec::new();
        for piece in raw.split('&').filter(|piece| !piece.is_empty()) {
            if parameters.len() == parameters_max {
                return Err(S3Error::with_message(&code::INVALID_URI, "The query has too many parameters."));
            }
            let (name, value) = piece.split_once('=').unwrap_or((piece, ""));
            let decode = |text| percent::decode_query(text).map_err(|_| S3Error::new(&code::INVALID_URI));
            parameters.push((decode(name)?, decode(value)?));
        }
        Ok(Self(parameters))
    }

    /// Returns the first value of a parameter. Names are case-sensitive.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Whether the parameter is present, with or without a value.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns the first value of a parameter, unless it is empty.
    #[must_use]
    pub fn get_non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Returns all values of a parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(own, _)| own == name).map(|(_, value)| &**value)
    }

    /// Returns a copy without the parameters of this name.
    #[must_use]
    pub(crate) fn without(&self, name: &str) -> Self {
        Self(self.0.iter().filter(|(own, _)| own != name).cloned().collect())
    }

    /// Returns all names and values, as a signature covers them.
    pub fn as_slice(&self) -> &[(Cow<'a, str>, Cow<'a, str>)] {
        &self.0
    }

    /// Returns all names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }
}

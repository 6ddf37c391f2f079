//! Three-valued logic for statements whose result cannot always be computed (A1).

use std::ops::Not;

/// A value is invalid or missing although the request must have it, or a comparison exceeds its limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Uncomputable;

/// The result of a test. A `Deny` applies if its result is `Unknown`, and an `Allow` does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Truth {
    False,
    Unknown,
    True,
}

impl Truth {
    pub fn any(results: impl IntoIterator<Item = Self>) -> Self {
        let mut any = Self::False;
        for result in results {
            match result {
                Self::True => return Self::True,
                Self::Unknown => any = Self::Unknown,
                Self::False => {}
            }
        }
        any
    }

    pub fn all(results: impl IntoIterator<Item = Self>) -> Self {
        !Self::any(results.into_iter().map(Not::not))
    }

    pub fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { !self } else { self }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

impl From<bool> for Truth {
    fn from(is_true: bool) -> Self {
        if is_true { Self::True } else { Self::False }
    }
}

impl From<Result<bool, Uncomputable>> for Truth {
    fn from(result: Result<bool, Uncomputable>) -> Self {
        result.map_or(Self::Unknown, Self::from)
    }
}

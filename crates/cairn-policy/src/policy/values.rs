//! The values of a string condition.
//!
//! Those without wildcards and variables are sorted, so a long list costs one binary search. For a comparison that ignores
//! letter case, they are converted to lower case when the policy is compiled, and the request's value once for all of them.

use super::Input;
use super::pattern::Pattern;
use super::size::{allocated, of_list};
use super::text::{Text, to_lower_case};
use super::truth::{Truth, Uncomputable};

/// Comparing this many bytes of two texts counts as one step.
const COMPARED_BYTES_PER_STEP: usize = 128;

type Comparison = fn(&Pattern, &Text<'_>, &Input<'_>) -> Result<bool, Uncomputable>;

/// A set of texts.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Literals(Box<[Box<str>]>);

impl<T: Into<Box<str>>> FromIterator<T> for Literals {
    fn from_iter<I: IntoIterator<Item = T>>(texts: I) -> Self {
        let mut texts: Vec<Box<str>> = texts.into_iter().map(Into::into).collect();
        texts.sort_unstable();
        texts.dedup();
        Self(texts.into())
    }
}

impl Literals {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, text: &str, input: &Input<'_>) -> Result<bool, Uncomputable> {
        let comparisons = self.0.len().bit_width() as usize;
        input.budget.spend(comparisons * (1 + text.len() / COMPARED_BYTES_PER_STEP))?;
        Ok(self.0.binary_search_by(|own| (**own).cmp(text)).is_ok())
    }

    pub fn owned_bytes(&self) -> usize {
        of_list(&self.0, |text| allocated(text.len()))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct TextValues {
    literals: Literals,
    patterns: Box<[Pattern]>,
    ignores_case: bool,
}

impl TextValues {
    pub fn new(mut patterns: Vec<Pattern>, ignores_case: bool) -> Self {
        let spelled = |text: &str| if ignores_case { to_lower_case(text) } else { text.to_owned() };
        let literals = patterns.iter().filter_map(Pattern::literal).map(spelled).collect();
        patterns.retain(|pattern| pattern.literal().is_none());
        Self { literals, patterns: patterns.into(), ignores_case }
    }

    /// Whether no value has a wildcard or a variable, and each passes the test.
    pub fn are_literals_that(&self, test: impl Fn(&str) -> bool) -> bool {
        self.patterns.is_empty() && self.literals.0.iter().all(|text| test(text))
    }

    /// Whether any value matches the text.
    pub fn matches(&self, text: &str, input: &Input<'_>) -> Truth {
        let compare = |text: &str, matches: Comparison| -> Result<Truth, Uncomputable> {
            if self.literals.contains(text, input)? {
                return Ok(Truth::True);
            }
            input.budget.spend(1 + self.patterns.len())?;
            let text = Text::new(text, input.budget);
            Ok(Truth::any(self.patterns.iter().map(|pattern| matches(pattern, &text, input).into())))
        };
        let result = if self.ignores_case {
            input.budget.lower_case(text).and_then(|lower| compare(&lower, Pattern::equals_in_lower_case))
        } else {
            compare(text, Pattern::matches)
        };
        result.unwrap_or(Truth::Unknown)
    }

    pub fn owned_bytes(&self) -> usize {
        self.literals.owned_bytes() + of_list(&self.patterns, Pattern::owned_bytes)
    }
}

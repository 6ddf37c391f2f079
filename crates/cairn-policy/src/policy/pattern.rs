//! Patterns with the wildcards `*` and `?`, and policy variables.
//!
//! A pattern is a list of segments that `*` separates. The first and last are anchored, and each other one takes its leftmost
//! match, so there is no backtracking. [`super::text`] finds those matches and limits their cost.

use std::borrow::Cow;

use super::key::Key;
use super::message::quote;
use super::text::{Budget, Text};
use super::truth::{Truth, Uncomputable};
use super::{Input, spelling};

/// The limit on the variables and `?` wildcards of one policy.
const DYNAMIC_PIECES_MAX: usize = 256;
/// The cost of converting text outside ASCII to lower case.
const STEPS_PER_FOLDED_BYTE: usize = 4;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pattern {
    /// Never empty.
    segments: Vec<Vec<Piece<'static>>>,
    has_variables: bool,
}

#[derive(Debug, Clone, PartialEq)]
enum Piece<'a> {
    Text(Cow<'a, str>),
    AnyCharacter,
    /// A condition key and its default. The value is literal text, whatever it contains.
    Variable(Key, Option<String>),
}

/// Parses the patterns of one policy.
#[derive(Clone)]
pub(super) struct PatternParser {
    /// Policy version 2008-10-17 has no variables.
    has_variables: bool,
    dynamic_pieces: usize,
}

impl PatternParser {
    pub fn new(has_variables: bool) -> Self {
        Self { has_variables, dynamic_pieces: 0 }
    }

    pub fn parse(&mut self, text: &str, has_wildcards: bool) -> Result<Pattern, String> {
        let mut pattern = Pattern::empty();
        let mut rest = text;
        while self.has_variables
            && let Some((before, after)) = rest.split_once("${")
        {
            pattern.push_text(before, has_wildcards);
            let (variable, after) = after.split_once('}').ok_or_else(|| format!("a \"${{\" in {} is not closed", quote(text)))?;
            if matches!(variable, "*" | "?" | "$") {
                pattern.push_text(variable, false);
            } else {
                pattern.push(parse_variable(variable)?);
                pattern.has_variables = true;
            }
            rest = after;
        }
        pattern.push_text(rest, has_wildcards);
        self.dynamic_pieces += pattern.segments.iter().flatten().filter(|piece| !matches!(piece, Piece::Text(_))).count();
        if self.dynamic_pieces > DYNAMIC_PIECES_MAX {
            return Err(format!("a policy may have at most {DYNAMIC_PIECES_MAX} variables and \"?\" wildcards in total"));
        }
        Ok(pattern)
    }
}

/// Parses `KEY` or `KEY, 'DEFAULT'`.
fn parse_variable(text: &str) -> Result<Piece<'static>, String> {
    let (name, default) = text.split_once(',').map_or((text, None), |(name, default)| (name, Some(default.trim())));
    let default = default.map(|default| {
        let unquoted = default.strip_prefix('\'').and_then(|default| default.strip_suffix('\''));
        unquoted.map(str::to_owned).ok_or_else(|| format!("the default in the variable {} must be in single quotes", quote(text)))
    });
    let key = Key::parse(name.trim())?;
    if matches!(key, Key::RequestTagKeys | Key::ExistingTag(_)) {
        return Err(format!("the condition key {} cannot be used as a variable", quote(name)));
    }
    Ok(Piece::Variable(key, default.transpose()?))
}

impl Pattern {
    fn empty() -> Self {
        Self { segments: vec![Vec::new()], has_variables: false }
    }

    /// A pattern with wildcards and without variables.
    pub fn glob(text: &str) -> Self {
        let mut pattern = Self::empty();
        pattern.push_text(text, true);
        pattern
    }

    fn push(&mut self, piece: Piece<'static>) {
        if let Some(segment) = self.segments.last_mut() {
            segment.push(piece);
        }
    }

    fn push_text(&mut self, text: &str, has_wildcards: bool) {
        for character in text.chars() {
            match (character, self.segments.last_mut().and_then(|segment| segment.last_mut())) {
                ('*', _) if has_wildcards => self.segments.push(Vec::new()),
                ('?', _) if has_wildcards => self.push(Piece::AnyCharacter),
                (_, Some(Piece::Text(text))) => text.to_mut().push(character),
                _ => self.push(Piece::Text(character.to_string().into())),
            }
        }
    }

    /// The only text that the pattern matches, if it has no wildcard or variable.
    pub fn literal(&self) -> Option<&str> {
        let [segment] = self.segments.as_slice() else { return None };
        match segment.as_slice() {
            [] => Some(""),
            [Piece::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The text before its first wildcard or variable.
    pub fn start(&self) -> &str {
        match self.segments[0].first() {
            Some(Piece::Text(text)) => text,
            _ => "",
        }
    }

    /// Matches without a request, so that a variable matches nothing.
    pub fn matches_fixed(&self, text: &str) -> bool {
        matches(&self.segments, &Text::new(text, &Budget::new())) == Ok(true)
    }

    /// A pattern matches nothing if one of its variables has neither a value nor a default.
    pub fn matches(&self, text: &Text<'_>, input: &Input<'_>) -> Result<bool, Uncomputable> {
        if !self.has_variables {
            return matches(&self.segments, text);
        }
        // Most statements are for other prefixes, and this check avoids their allocations.
        if matches!(self.segments[0].first(), Some(Piece::Text(prefix)) if !text.value.starts_with(prefix.as_ref())) {
            return Ok(false);
        }
        self.any_substitution(input, text.budget, |segments| matches(segments, text))
    }

    /// `True` if the pattern matches every text that starts with `prefix`, and `False` if it certainly matches none.
    pub fn matches_all_under(&self, prefix: &Text<'_>, input: &Input<'_>) -> Truth {
        let ends_with_wildcard = self.segments.len() > 1 && self.segments.last().is_some_and(Vec::is_empty);
        match self.segments[0].first() {
            _ if ends_with_wildcard && self.matches(prefix, input) == Ok(true) => Truth::True,
            Some(Piece::Text(start)) if !start.starts_with(prefix.value) && !prefix.value.starts_with(start.as_ref()) => {
                Truth::False
            }
            _ => Truth::Unknown,
        }
    }

    /// Compares a pattern that has no wildcards.
    pub fn equals_ignoring_case(&self, text: &Text<'_>, input: &Input<'_>) -> Result<bool, Uncomputable> {
        let lower = text.value.chars().flat_map(char::to_lowercase);
        if let Some(literal) = self.literal() {
            return Ok(lower.eq(literal.chars().flat_map(char::to_lowercase)));
        }
        self.any_substitution(input, text.budget, |segments| {
            let other: String = segments.iter().flatten().filter_map(Piece::literal).collect();
            if text.value.is_ascii() && other.is_ascii() {
                return Ok(text.value.eq_ignore_ascii_case(&other));
            }
            text.budget.spend(other.len().min(text.value.len()) * STEPS_PER_FOLDED_BYTE)?;
            Ok(lower.clone().eq(other.chars().flat_map(char::to_lowercase)))
        })
    }

    /// Tests the pattern with its variables' values. A variable for an account stands for its canonical ID or its number.
    fn any_substitution(
        &self,
        input: &Input<'_>,
        budget: &Budget,
        test: impl Fn(&[Vec<Piece<'_>>]) -> Result<bool, Uncomputable>,
    ) -> Result<bool, Uncomputable> {
        let passes = |uses_numbers: bool| -> Result<bool, Uncomputable> {
            let Some(segments) = self.substitute(input, budget, uses_numbers)? else { return Ok(false) };
            test(&segments)
        };
        if passes(false)? {
            return Ok(true);
        }
        let names_account = |piece: &Piece<'_>| matches!(piece, Piece::Variable(key, _) if key.names_account());
        let has_account_variable = self.segments.iter().flatten().any(names_account);
        if has_account_variable { passes(true) } else { Ok(false) }
    }

    /// `None` if a variable has neither a value nor a default.
    fn substitute<'a>(
        &'a self,
        input: &Input<'a>,
        budget: &Budget,
        uses_numbers: bool,
    ) -> Result<Option<Vec<Vec<Piece<'a>>>>, Uncomputable> {
        let substitute = |piece: &'a Piece<'static>| -> Result<Option<Piece<'a>>, Uncomputable> {
            Ok(match piece {
                Piece::Text(text) => Some(Piece::Text(Cow::Borrowed(text))),
                Piece::AnyCharacter => Some(Piece::AnyCharacter),
                Piece::Variable(key, default) => {
                    let value = key.value(input, budget)?.map(super::key::Value::into_text);
                    let numbered = match &value {
                        Some(value) if uses_numbers && key.names_account() => spelling::with_account_number(value),
                        _ => None,
                    };
                    numbered.map(Cow::Owned).or(value).or(default.as_deref().map(Cow::Borrowed)).map(Piece::Text)
                }
            })
        };
        self.segments.iter().map(|segment| segment.iter().map(substitute).collect::<Result<Option<Vec<_>>, _>>()).collect()
    }
}

fn matches(segments: &[Vec<Piece<'_>>], text: &Text<'_>) -> Result<bool, Uncomputable> {
    let Some((first, others)) = segments.split_first() else { return Ok(false) };
    let Some(rest) = strip_prefix(first, text.value) else { return Ok(false) };
    let Some((last, middle)) = others.split_last() else { return Ok(rest.is_empty()) };
    let Some(between) = strip_suffix(last, rest) else { return Ok(false) };
    let mut position = text.value.len() - rest.len();
    let limit = position + between.len();
    for segment in middle.iter().filter(|segment| !segment.is_empty()) {
        match text.find_end(segment.iter().map(Piece::literal), position)? {
            Some(end) if end <= limit => position = end,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

impl Piece<'_> {
    /// The piece as [`Text::find_end`] expects it: its text, or `None` for `?`. Variables must have been substituted.
    fn literal(&self) -> Option<&str> {
        if let Self::Text(literal) = self { Some(literal) } else { None }
    }
}

fn strip_prefix<'t>(segment: &[Piece<'_>], text: &'t str) -> Option<&'t str> {
    segment.iter().try_fold(text, |rest, piece| match piece {
        Piece::Text(literal) => rest.strip_prefix(literal.as_ref()),
        Piece::AnyCharacter => rest.strip_prefix(|_: char| true),
        Piece::Variable(..) => None,
    })
}

fn strip_suffix<'t>(segment: &[Piece<'_>], text: &'t str) -> Option<&'t str> {
    segment.iter().try_rfold(text, |rest, piece| match piece {
        Piece::Text(literal) => rest.strip_suffix(literal.as_ref()),
        Piece::AnyCharacter => rest.strip_suffix(|_: char| true),
        Piece::Variable(..) => None,
    })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn backtracking(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            (['*', rest @ ..], _) => (0..=text.len()).any(|skipped| backtracking(rest, &text[skipped..])),
            ([expected, rest @ ..], [actual, others @ ..]) => {
                (*expected == '?' || expected == actual) && backtracking(rest, others)
            }
            _ => false,
        }
    }

    #[test]
    fn agrees_with_a_backtracking_matcher() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(cairn_seeds::first());
        let mut draw = |alphabet: &[char]| -> Vec<char> {
            (0..random.random_range(0..8)).map(|_| alphabet[random.random_range(0..alphabet.len())]).collect()
        };
        for _ in 0..20_000 {
            let pattern = draw(&['a', 'é', '*', '*', '?']);
            let text = draw(&['a', 'a', 'é', '*']);
            let actual = Pattern::glob(&String::from_iter(&pattern)).matches_fixed(&String::from_iter(&text));
            assert_eq!(actual, backtracking(&pattern, &text), "{pattern:?} on {text:?}");
        }
    }

    /// The search works on blocks of 128 bytes. Each match and each character here lies across a boundary at some offset.
    #[test]
    fn matches_across_blocks() {
        for offset in 100..270 {
            let text = format!("{}a🏔é€bc{}", "x".repeat(offset), "é".repeat(70));
            for (pattern, expected) in [
                ("*a???b*", true),
                ("*a??b*", false),
                ("*a????b*", false),
                ("*x?🏔?€*c?*", true),
                ("*b*a*", false),
                (&format!("*a{}*", "?".repeat(75)), true),
                (&format!("*a{}*", "?".repeat(76)), false),
                (&format!("*a{}*é", "?".repeat(75)), false),
            ] {
                assert_eq!(Pattern::glob(pattern).matches_fixed(&text), expected, "{pattern} at {offset}");
            }
        }
    }

    /// A backtracking matcher would not finish.
    #[test]
    fn many_wildcards_do_not_backtrack() {
        let text = "a".repeat(1024);
        assert!(!Pattern::glob(&format!("{}b*", "*a".repeat(500))).matches_fixed(&text));
        assert!(!Pattern::glob(&format!("{}b*", "*a?".repeat(250))).matches_fixed(&text));
    }
}

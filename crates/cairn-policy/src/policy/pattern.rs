//! Patterns with the wildcards `*` and `?`, and policy variables.
//!
//! `*` separates the segments of a pattern. The first and last are anchored, and each other one takes its leftmost match, so
//! there is no backtracking. [`super::text`] finds those matches.

use super::budget::Budget;
use super::key::{Key, Value};
use super::message::quote;
use super::size::{allocated, of_list};
use super::text::{ANY_CHARACTER, Text};
use super::truth::{Truth, Uncomputable};
use super::{Input, spelling};

/// The limit on the variables and `?` wildcards of one policy.
const DYNAMIC_PIECES_MAX: usize = 256;
/// Stands for `*`. Like [`ANY_CHARACTER`] and [`VARIABLE`], it is a byte that UTF-8 never has.
const ANY_TEXT: u8 = 0xff;
/// Stands for the next of the pattern's variables.
const VARIABLE: u8 = 0xfd;
/// Scanning this many bytes of a pattern counts as one step.
const BYTES_PER_STEP: usize = 2;
/// The cost of building a pattern from its variables, besides their values.
const STEPS_PER_SUBSTITUTION: usize = 8;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pattern {
    /// UTF-8, with one byte for each wildcard and variable.
    code: Box<[u8]>,
    /// The length of the text before the first of those bytes.
    start_length: usize,
    variables: Box<[Variable]>,
}

/// The value is literal text, whatever it contains.
#[derive(Debug, Clone, PartialEq)]
struct Variable {
    key: Key,
    default: Option<String>,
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
        let mut code = Vec::with_capacity(text.len());
        let mut variables = Vec::new();
        let mut rest = text;
        while self.has_variables
            && let Some((before, after)) = rest.split_once("${")
        {
            self.dynamic_pieces += push_text(&mut code, before, has_wildcards);
            let (variable, after) = after.split_once('}').ok_or_else(|| format!("a \"${{\" in {} is not closed", quote(text)))?;
            if matches!(variable, "*" | "?" | "$") {
                push_text(&mut code, variable, false);
            } else {
                variables.push(parse_variable(variable)?);
                code.push(VARIABLE);
            }
            rest = after;
        }
        self.dynamic_pieces += push_text(&mut code, rest, has_wildcards) + variables.len();
        if self.dynamic_pieces > DYNAMIC_PIECES_MAX {
            return Err(format!("a policy may have at most {DYNAMIC_PIECES_MAX} variables and \"?\" wildcards in total"));
        }
        Ok(Pattern::new(code, variables))
    }
}

/// Returns the number of `?` wildcards in the text.
fn push_text(code: &mut Vec<u8>, text: &str, has_wildcards: bool) -> usize {
    let mut any_characters = 0;
    for &byte in text.as_bytes() {
        match byte {
            b'*' if has_wildcards && code.last() == Some(&ANY_TEXT) => {}
            b'*' if has_wildcards => code.push(ANY_TEXT),
            b'?' if has_wildcards => {
                code.push(ANY_CHARACTER);
                any_characters += 1;
            }
            _ => code.push(byte),
        }
    }
    any_characters
}

/// Parses `KEY` or `KEY, 'DEFAULT'`.
fn parse_variable(text: &str) -> Result<Variable, String> {
    let (name, default) = text.split_once(',').map_or((text, None), |(name, default)| (name, Some(default.trim())));
    let default = default.map(|default| {
        let unquoted = default.strip_prefix('\'').and_then(|default| default.strip_suffix('\''));
        unquoted.map(str::to_owned).ok_or_else(|| format!("the default in the variable {} must be in single quotes", quote(text)))
    });
    let key = Key::parse(name.trim())?;
    if matches!(key, Key::RequestTagKeys | Key::ExistingTag(_)) {
        return Err(format!("the condition key {} cannot be used as a variable", quote(name)));
    }
    Ok(Variable { key, default: default.transpose()? })
}

impl Pattern {
    fn new(code: Vec<u8>, variables: Vec<Variable>) -> Self {
        let start_length = str::from_utf8(&code).map_or_else(|error| error.valid_up_to(), str::len);
        Self { code: code.into(), start_length, variables: variables.into() }
    }

    /// A pattern with wildcards and without variables.
    pub fn glob(text: &str) -> Self {
        let mut code = Vec::with_capacity(text.len());
        push_text(&mut code, text, true);
        Self::new(code, Vec::new())
    }

    /// The only text that the pattern matches, if it has no wildcard or variable.
    pub fn literal(&self) -> Option<&str> {
        (self.start_length == self.code.len()).then(|| self.start())
    }

    /// The text before its first wildcard or variable.
    pub fn start(&self) -> &str {
        str::from_utf8(&self.code[..self.start_length]).unwrap_or_default()
    }

    pub fn owned_bytes(&self) -> usize {
        let of_variable =
            |Variable { key, default }: &Variable| key.owned_bytes() + allocated(default.as_ref().map_or(0, String::len));
        allocated(self.code.len()) + of_list(&self.variables, of_variable)
    }

    /// Matches without a request, so that a variable matches nothing.
    pub fn matches_fixed(&self, text: &str) -> bool {
        matches(&self.code, 0, &Text::new(text, &Budget::full())) == Ok(true)
    }

    /// A pattern matches nothing if one of its variables has neither a value nor a default. The caller spends one step, which
    /// suffices for a pattern of another prefix, as most are.
    pub fn matches(&self, text: &Text<'_>, input: &Input<'_>) -> Result<bool, Uncomputable> {
        let (start, rest) = self.code.split_at(self.start_length);
        if !text.value.as_bytes().starts_with(start) {
            return Ok(false);
        }
        if self.variables.is_empty() {
            return matches(rest, start.len(), text);
        }
        self.any_substitution(rest, input, |code| matches(code, start.len(), text))
    }

    /// `True` if the pattern matches every text that starts with `prefix`, and `False` if it certainly matches none.
    pub fn matches_all_under(&self, prefix: &Text<'_>, input: &Input<'_>) -> Truth {
        let (start, bytes) = (&self.code[..self.start_length], prefix.value.as_bytes());
        if self.code.last() == Some(&ANY_TEXT) && self.matches(prefix, input) == Ok(true) {
            Truth::True
        } else if start.starts_with(bytes) || bytes.starts_with(start) {
            Truth::Unknown
        } else {
            Truth::False
        }
    }

    /// Compares a pattern that has no wildcards with a text that is in lower case.
    pub fn equals_in_lower_case(&self, lower: &Text<'_>, input: &Input<'_>) -> Result<bool, Uncomputable> {
        self.any_substitution(&self.code, input, |code| {
            Ok(input.budget.lower_case(str::from_utf8(code).map_err(|_| Uncomputable)?)? == lower.value)
        })
    }

    /// Tests `code` with its variables' values. A variable for an account stands for its canonical ID or its number.
    fn any_substitution(
        &self,
        code: &[u8],
        input: &Input<'_>,
        test: impl Fn(&[u8]) -> Result<bool, Uncomputable>,
    ) -> Result<bool, Uncomputable> {
        let passes = |uses_numbers| self.substitute(code, input, uses_numbers)?.map_or(Ok(false), |code| test(&code));
        Ok(passes(false)? || (self.variables.iter().any(|variable| variable.key.names_account()) && passes(true)?))
    }

    /// `None` if a variable has neither a value nor a default.
    fn substitute(&self, code: &[u8], input: &Input<'_>, uses_numbers: bool) -> Result<Option<Vec<u8>>, Uncomputable> {
        input.budget.spend(STEPS_PER_SUBSTITUTION + self.variables.len() + code.len() / BYTES_PER_STEP)?;
        let mut substituted = Vec::new();
        let mut variables = self.variables.iter();
        for part in code.split(|byte| *byte == VARIABLE) {
            substituted.extend_from_slice(part);
            let Some(Variable { key, default }) = variables.next() else { break };
            let value = key.value(input)?.map(Value::into_text);
            let numbered =
                value.as_deref().filter(|_| uses_numbers && key.names_account()).and_then(spelling::with_account_number);
            let Some(text) = numbered.as_deref().or(value.as_deref()).or(default.as_deref()) else { return Ok(None) };
            substituted.extend_from_slice(text.as_bytes());
        }
        Ok(Some(substituted))
    }
}

/// Whether `code` matches the text from the offset `from` on.
fn matches(code: &[u8], from: usize, text: &Text<'_>) -> Result<bool, Uncomputable> {
    if matches!(code, [ANY_TEXT]) {
        return Ok(true);
    }
    text.budget.spend(2 + code.len() / BYTES_PER_STEP)?;
    let mut segments = code.split(|byte| *byte == ANY_TEXT);
    let Some(mut position) = match_forwards(segments.next().unwrap_or_default(), text.value, from) else { return Ok(false) };
    let Some(last) = segments.next_back() else { return Ok(position == text.value.len()) };
    let Some(limit) = match_backwards(last, text.value).filter(|limit| *limit >= position) else { return Ok(false) };
    for segment in segments.filter(|segment| !segment.is_empty()) {
        match text.find_end(segment, position)? {
            Some(end) if end <= limit => position = end,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns where the segment ends, if it matches at the offset `from`.
fn match_forwards(segment: &[u8], text: &str, from: usize) -> Option<usize> {
    let mut position = from;
    for &expected in segment {
        let actual = *text.as_bytes().get(position)?;
        position = match expected {
            ANY_CHARACTER => text.ceil_char_boundary(position + 1),
            _ if expected == actual => position + 1,
            _ => return None,
        };
    }
    Some(position)
}

/// Returns where the segment starts, if it matches at the end of the text.
fn match_backwards(segment: &[u8], text: &str) -> Option<usize> {
    let mut position = text.len();
    for &expected in segment.iter().rev() {
        position = position.checked_sub(1)?;
        if expected == ANY_CHARACTER {
            position = text.floor_char_boundary(position);
        } else if expected != text.as_bytes()[position] {
            return None;
        }
    }
    Some(position)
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

//! Parts of the error messages for a policy's author.

/// Reports an unknown name, with the closest known one if it looks like a misspelling.
pub(super) fn unknown<'a>(what: &str, name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let lower: String = name.chars().take(QUOTED_CHARS_MAX).flat_map(char::to_lowercase).collect();
    let closest = known.map(|candidate| (strsim::osa_distance(&lower, &candidate.to_lowercase()), candidate)).min();
    match closest {
        Some((distance, candidate)) if distance <= 3 && distance * 3 <= candidate.len() => {
            format!("unknown {what} {}; did you mean \"{candidate}\"?", quote(name))
        }
        _ => format!("unknown or unsupported {what} {}", quote(name)),
    }
}

const QUOTED_CHARS_MAX: usize = 120;

/// Quotes the author's text for an error message.
pub(super) fn quote(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

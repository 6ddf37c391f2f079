//! Spelling suggestions for unknown keys, variables and elements.

/// Returns the closest of `names` if at most a third of its characters differ, ignoring case. A transposition counts as one.
pub fn nearest<'a>(given: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let given = given.to_ascii_lowercase().replace('-', "_");
    let distances = names.into_iter().map(|name| (strsim::osa_distance(&given, &name.to_ascii_lowercase()), name));
    distances.filter(|(distance, name)| *distance <= (name.len() / 3).max(1)).min().map(|(_, name)| name)
}

/// Returns a sentence to append to an error message, or nothing.
pub fn did_you_mean(suggestion: Option<impl std::fmt::Display>) -> String {
    suggestion.map_or_else(String::new, |suggestion| format!(" Did you mean {suggestion}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let names = ["listen", "region", "tls_cert", "tls_key", "ca"];
        assert_eq!(nearest("lisen", names), Some("listen"));
        assert_eq!(nearest("tls-key", names), Some("tls_key"));
        assert_eq!(nearest("Regoin", names), Some("region"));
        assert_eq!(nearest("ac", names), Some("ca"));
        assert_eq!(nearest("masters", names), None);
    }
}

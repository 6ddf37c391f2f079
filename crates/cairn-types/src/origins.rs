//! Finds the CORS origins that match no browser's `Origin` header, which is `scheme://host[:port]` or `null`.

use std::collections::BTreeSet;

use crate::records::CorsRecord;

impl CorsRecord {
    /// A sentence for each origin that can never match.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let origins: BTreeSet<_> = self.rules.iter().flat_map(|rule| &rule.allowed_origins).collect();
        let warning = |origin: &String| Some(format!("The CORS origin {origin:?} can never match. {}.", advice(origin)?));
        origins.into_iter().filter_map(warning).collect()
    }
}

/// Splits a pattern after its scheme. `None` if it has no scheme, and no wildcard that can stand for the end of a scheme.
fn scheme_and_authority(pattern: &str) -> Option<(&str, &str)> {
    if let Some(parts) = pattern.split_once("://") {
        return Some(parts);
    }
    let (start, end) = pattern.split_once('*')?;
    let is_start_of_scheme = start.chars().all(|c| c.is_ascii_lowercase() || c == '-') || start == "http:" || start == "https:";
    if !is_start_of_scheme {
        return None;
    }
    let authority = if end.is_empty() { "*" } else { end.strip_prefix("//").unwrap_or(end) };
    Some(("*", authority))
}

/// How to correct a pattern that can never match. `None` if the pattern can match.
fn advice(pattern: &str) -> Option<&'static str> {
    const NO_SCHEME: &str = "Start it with its scheme, such as https://";
    if pattern.contains([' ', ',', ';', '\t', '\n']) {
        return Some("Give each origin its own entry, without spaces");
    }
    if pattern == "null" {
        return None;
    }
    let Some((scheme, authority)) = scheme_and_authority(pattern) else { return Some(NO_SCHEME) };
    let port = authority.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.contains([']', '*']));
    let is_web = matches!(scheme, "http" | "https") || scheme.contains('*');
    if scheme.is_empty() {
        return Some(NO_SCHEME);
    }
    if authority.contains(['/', '?', '#']) {
        return Some("Browsers send no path, so end it after the host or the port, without a slash");
    }
    if !pattern.is_ascii() {
        return Some("Write its host name in the xn-- form");
    }
    if scheme.contains(char::is_uppercase) || (is_web && authority.contains(char::is_uppercase)) {
        return Some("Write it in lower case");
    }
    if matches!((scheme, port), ("http", Some("80")) | ("https", Some("443"))) {
        return Some("Browsers omit the default port, so remove it");
    }
    let lacks_host = is_web && authority.is_empty();
    let has_invalid_character = pattern.contains(['@', '"', '\'', '\\', '^', '|', '<', '>', '%']);
    let has_invalid_port = port.is_some_and(|port| port.starts_with('0') || port.parse::<u16>().is_err());
    if lacks_host || has_invalid_character || has_invalid_port {
        return Some("Write it as scheme://host or scheme://host:port");
    }
    None
}

#[cfg(test)]
mod tests {
    use super::advice;

    #[test]
    fn only_origins_that_no_browser_sends_get_advice() {
        let possible = "* null *.a.example http* https://* *://a.example http*://a.example http://localhost:* *:3000 \
                        http://[::1] http://[::1]:3000 http://a.example:443 capacitor://localhost file://";
        for origin in possible.split(' ') {
            assert_eq!(advice(origin), None, "{origin}");
        }
        let impossible = "http://localhost:3000/ https://a.example/* */ *.a.example/ a.example localhost:3000 localhost:* \
                          www.*.example https://A.example HTTP://a https://a.example:443 http://a:80 http://a: http://a:70000 \
                          https://bücher.example https://a,https://b https://user@a https:// 'https://a' https://a?b";
        for origin in impossible.split(' ').chain([""]) {
            assert!(advice(origin).is_some(), "{origin}");
        }
    }
}

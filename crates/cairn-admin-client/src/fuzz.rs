//! Fuzz entry points. They panic when a property that callers rely on does not hold.

use crate::commands::{lifecycle, replication};
use crate::{arguments, endpoint, number};

/// An endpoint URL. Only HTTPS is accepted, and the URL survives a round trip.
pub fn endpoint(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let Ok(origin) = endpoint::parse(text) else { return };
    let is_tls = text.get(..8).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"));
    assert!(is_tls, "a token would be sent without TLS");
    let host = origin.authority.to_str().unwrap_or_else(|error| panic!("{error}"));
    let again = endpoint::parse(&format!("https://{host}"));
    assert_eq!(again, Ok(origin.clone()), "an address changed in a round trip");
}

/// The value of an option. Counts, days and the prefix of a lifecycle rule survive a round trip.
pub fn argument(text: &str) {
    if let Ok(count) = arguments::any_count(text) {
        assert_eq!(arguments::any_count(&number(count)), Ok(count));
    }
    if let Ok(days) = arguments::days(text) {
        assert!(arguments::days(&format!("{days}d")).ok().is_none_or(|again| again == days));
    }
    assert!(replication::parse_share(text).ok().is_none_or(|share| (1..=1_000_000).contains(&share)));
    for kind in ["WHEN", "TIME", "DATE", "INTERVAL"] {
        let _ = arguments::check(kind, text);
    }
    let _ = (arguments::prefix(text), arguments::bucket(text), crate::commands::pasted_character(text));
    lifecycle::rules::fuzz(text);
}

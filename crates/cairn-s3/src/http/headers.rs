//! Finds a request's header by the text of its name.
//!
//! A request is asked for dozens of headers that it does not have. `HeaderMap::get` validates and hashes the name each time,
//! which costs more than comparing its length with the few names that a request has.

use http::{HeaderMap, HeaderValue};

pub(crate) trait FindHeader {
    /// The first value. The name's case is ignored.
    fn find(&self, name: &str) -> Option<&HeaderValue>;

    fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }
}

impl FindHeader for HeaderMap {
    fn find(&self, name: &str) -> Option<&HeaderValue> {
        self.get(self.keys().find(|known| known.as_str().eq_ignore_ascii_case(name))?)
    }
}

//! Finds a request's header by the text of its name.
//!
//! The gateway looks up dozens of headers that a typical request does not have. `HeaderMap::get` validates and hashes the name
//! each time. A linear search of the request's few headers is cheaper, because most names already differ in length.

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

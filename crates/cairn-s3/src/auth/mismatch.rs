//! Finds out why a signature does not match, by verifying it again as if the client or a proxy had made a common mistake.
//!
//! The result is for administrators and never reaches the client. The request stays rejected.

use http::header::{ACCEPT_ENCODING, CONTENT_TYPE, HOST};
use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::Request;
use crate::text::percent;

/// The rate limit of searches for a cause. It is needed because any client that knows an access key ID can cause a mismatch, and
/// each search verifies up to 25 signatures.
const SEARCHES_PER_SECOND_MAX: u32 = 50;
const PARAMETERS_TRIED_MAX: usize = 4;

/// What can surround a secret that was copied or read from a file: the text before it, the text after it, and a description.
const PADDINGS: [(&str, &str, &str); 7] = [
    ("", "\n", "a line end after it"),
    ("", "\r", "a carriage return after it"),
    ("", "\r\n", "a line end after it"),
    ("", " ", "a space after it"),
    (" ", "", "a space before it"),
    ("\"", "\"", "quotes around it"),
    ("'", "'", "quotes around it"),
];

/// Counts the searches of the current second.
#[derive(Default)]
pub(super) struct SearchBudget(Mutex<SearchCount>);

#[derive(Debug, Default)]
struct SearchCount {
    second: u64,
    searches: u32,
}

impl SearchBudget {
    /// Counts a search, and returns the number of searches in the second `now`.
    fn count(&self, now: u64) -> u32 {
        let mut count = self.0.lock();
        if count.second != now {
            *count = SearchCount { second: now, searches: 0 };
        }
        count.searches = count.searches.saturating_add(1);
        count.searches
    }
}

/// A signature that does not match its request.
pub(super) struct Mismatch<'a> {
    pub request: &'a Request<'a>,
    pub secret: &'a [u8],
    /// The list in `SignedHeaders`. Signature Version 2 has none.
    pub signed_headers: &'a str,
    /// Whether the signature is right for this request and this secret.
    pub matches: &'a dyn Fn(&Request<'_>, &[u8]) -> bool,
}

impl Mismatch<'_> {
    /// Returns the cause. `now` is in Unix seconds.
    pub fn explain(&self, budget: &SearchBudget, now: u64) -> String {
        if budget.count(now) > SEARCHES_PER_SECOND_MAX {
            return "the signature does not match; the gateway gets too many wrong ones to look for the cause".to_owned();
        }
        let searches = [Self::padding, Self::method, Self::host, Self::path, Self::parameter, Self::header];
        searches.iter().find_map(|search| search(self)).unwrap_or_else(|| {
            format!(
                "the client probably has the wrong secret key. Otherwise a proxy has changed the request, which arrived with the \
                 host {}",
                self.sent("host").unwrap_or_default()
            )
        })
    }

    fn sent(&self, name: &str) -> Option<&str> {
        self.request.headers.get(name)?.to_str().ok()
    }

    /// Whether the signature matches if the header has this value. `None` or an invalid value removes the header.
    fn matches_with(&self, name: HeaderName, value: Option<&str>) -> bool {
        let mut headers = self.request.headers.clone();
        match value.and_then(|value| HeaderValue::from_str(value).ok()) {
            Some(value) => headers.insert(name, value),
            None => headers.remove(name),
        };
        (self.matches)(&Request { headers: &headers, ..*self.request }, self.secret)
    }

    fn padding(&self) -> Option<String> {
        let (.., what) = PADDINGS.iter().find(|(before, after, _)| {
            (self.matches)(self.request, &Zeroizing::new([before.as_bytes(), self.secret, after.as_bytes()].concat()))
        })?;
        Some(format!("the client has the right secret key, but with {what}"))
    }

    fn method(&self) -> Option<String> {
        let mut methods = ["GET", "HEAD", "PUT", "POST", "DELETE"].into_iter();
        let signed = methods.find(|&method| (self.matches)(&Request { method, ..*self.request }, self.secret))?;
        Some(format!("the request was signed for {signed}, but arrived as {}", self.request.method))
    }

    fn host(&self) -> Option<String> {
        let sent = self.sent("host")?;
        let name = match sent.rsplit_once(':') {
            Some((name, port)) if !port.ends_with(']') => name,
            _ => sent,
        };
        let hosts = [
            self.sent("x-forwarded-host").map(str::to_owned),
            self.sent("x-forwarded-port").map(|port| format!("{name}:{port}")),
            Some(name.to_owned()),
            Some(if name == "localhost" { sent.replace(name, "127.0.0.1") } else { sent.replacen(name, "localhost", 1) }),
        ];
        let signed = hosts.into_iter().flatten().find(|host| self.matches_with(HOST, Some(host)))?;
        Some(format!("the request was signed for the host {signed}, but arrived with {sent}. A proxy must pass Host unchanged"))
    }

    fn path(&self) -> Option<String> {
        let sent = self.request.raw_path;
        let paths = [
            self.sent("x-forwarded-prefix").map(|prefix| (format!("{prefix}{sent}"), "a proxy has removed the path's prefix")),
            Some((sent.replace('%', "%25"), "the client has percent-encoded the path twice when it signed")),
            percent::decode_path(sent).ok().map(|path| (path.into_owned(), "the path was percent-encoded again after signing")),
        ];
        let is_signed = |raw_path: &str| (self.matches)(&Request { raw_path, ..*self.request }, self.secret);
        paths.into_iter().flatten().find(|(path, _)| is_signed(path)).map(|(_, cause)| cause.to_owned())
    }

    fn parameter(&self) -> Option<String> {
        let names = self.request.query.iter().map(|(name, _)| name).filter(|name| !name.starts_with("X-Amz-"));
        let added = names
            .take(PARAMETERS_TRIED_MAX)
            .find(|name| (self.matches)(&Request { query: &self.request.query.without(name), ..*self.request }, self.secret))?;
        Some(format!("the query parameter {added} was added after signing"))
    }

    fn header(&self) -> Option<String> {
        if self.matches_with(CONTENT_TYPE, None) {
            return Some("the request was signed without a Content-Type, but arrived with one".to_owned());
        }
        if self.matches_with(ACCEPT_ENCODING, Some("identity")) {
            return Some("a proxy has changed the signed header Accept-Encoding".to_owned());
        }
        let mut signed = self.signed_headers.split(';').filter(|name| HeaderName::try_from(*name).is_ok());
        let missing = signed.find(|name| *name != "expect" && !self.request.headers.contains_key(*name))?;
        Some(format!("the signed header {missing} is missing: the client did not send it, or a proxy has removed it"))
    }
}

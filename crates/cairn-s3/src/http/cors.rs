//! Evaluates CORS rules (AWS, "How does Amazon S3 evaluate the CORS configuration on a bucket?"; Fetch standard, section 3.2).
//!
//! Guarantees:
//!
//! - Preflights are unsigned, so only the bucket's rules decide them. Unlike on AWS, a missing bucket, a bucket without rules
//!   and a bucket whose rules do not match get the same response (A3).
//! - CORS never grants access. The signature authorizes a request, and these headers only let the browser expose the response to
//!   the page.
//! - Every response for a bucket with rules has `Vary`, so a cache never serves one origin's headers to another. AWS sets it only
//!   if a rule matches, which lets a cache store a response without CORS headers for all origins.

use cairn_store::api::{CorsMethod, CorsRecord, CorsRule};
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN,
    VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

use super::response::{self, S3Response};
use crate::error::{S3Error, S3Result, code};

/// The request headers that a CORS response depends on.
const VARIES_BY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

/// The limit on `Access-Control-Request-Headers`, far above what any page needs.
const REQUESTED_HEADERS_MAX: usize = 256;

/// A parsed preflight request.
#[derive(Debug, PartialEq, Eq)]
pub struct Preflight<'a> {
    origin: &'a str,
    /// `None` if `Access-Control-Request-Method` is missing.
    method: Option<CorsMethod>,
    /// The requested header names, in lower case.
    headers: Vec<String>,
}

impl<'a> Preflight<'a> {
    /// Parses the headers of an `OPTIONS` request.
    pub fn parse(headers: &'a HeaderMap) -> S3Result<Self> {
        let bad = |message: String| S3Error::with_message(&code::BAD_REQUEST, message);
        let origin = headers.get(ORIGIN).and_then(|value| value.to_str().ok()).filter(|origin| !origin.is_empty());
        let origin = origin.ok_or_else(|| bad("Insufficient information. Origin request header needed.".to_owned()))?;
        let requested = headers.get(ACCESS_CONTROL_REQUEST_METHOD).map(HeaderValue::as_bytes);
        let method = match requested {
            None => None,
            Some(text) => {
                Some(std::str::from_utf8(text).ok().and_then(CorsMethod::parse).ok_or_else(|| invalid_method(requested))?)
            }
        };
        Ok(Self { origin, method, headers: requested_headers(headers)? })
    }

    /// Evaluates the bucket's rules and builds the response. `is_object` selects the resource type that errors report.
    pub fn respond(&self, rules: Option<&CorsRecord>, is_object: bool) -> S3Result<S3Response> {
        let method = self.method.ok_or_else(|| invalid_method(None))?;
        let allows_headers = |rule: &CorsRule| {
            let texts: Vec<String> = rule.allowed_headers.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
            let patterns: Vec<_> = texts.iter().map(|text| Pattern::new(text)).collect();
            self.headers.iter().all(|name| patterns.iter().any(|pattern| pattern.matches(name)))
        };
        let found = rules.iter().flat_map(|record| &record.rules).find_map(|rule| {
            let origin = allowed_origin(rule, self.origin, method)?;
            allows_headers(rule).then_some((rule, origin))
        });
        let Some((rule, origin)) = found else {
            let message = "CORSResponse: This CORS request is not allowed. The bucket does not exist, or none of its CORS rules \
                allows the Origin, Access-Control-Request-Method and Access-Control-Request-Headers.";
            return Err(S3Error::with_message(&code::ACCESS_FORBIDDEN, message)
                .field("Method", method.name())
                .field("ResourceType", if is_object { "OBJECT" } else { "BUCKET" }));
        };
        let mut response = response::empty(StatusCode::OK);
        let headers = response.headers_mut();
        allow(headers, rule, origin);
        if !self.headers.is_empty() {
            response::set(headers, ACCESS_CONTROL_ALLOW_HEADERS, self.headers.join(", "));
        }
        set_vary(headers);
        Ok(response)
    }
}

/// Parses `Access-Control-Request-Headers` into lower-case names.
fn requested_headers(headers: &HeaderMap) -> S3Result<Vec<String>> {
    let mut names = Vec::new();
    for value in headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        for name in value.as_bytes().split(|byte| *byte == b',').filter(|name| !name.trim_ascii().is_empty()) {
            let Ok(parsed) = HeaderName::from_bytes(name.trim_ascii()) else {
                let shown = String::from_utf8_lossy(name);
                let message = format!("Access-Control-Request-Headers \"{shown}\" contains invalid character.");
                return Err(S3Error::with_message(&code::BAD_REQUEST, message));
            };
            names.push(parsed.as_str().to_owned());
        }
    }
    if names.len() > REQUESTED_HEADERS_MAX {
        return Err(S3Error::with_message(&code::BAD_REQUEST, "Invalid Access-Control-Request-Headers"));
    }
    Ok(names)
}

/// Returns the error for a missing or unknown `Access-Control-Request-Method`.
fn invalid_method(requested: Option<&[u8]>) -> S3Error {
    let shown = requested.map_or("null".into(), String::from_utf8_lossy);
    S3Error::with_message(&code::BAD_REQUEST, format!("Invalid Access-Control-Request-Method: {shown}"))
}

/// Tells caches that the response depends on the request's CORS headers.
pub fn set_vary(response: &mut HeaderMap) {
    if response.get_all(VARY).iter().all(|value| value != VARIES_BY) {
        response.append(VARY, HeaderValue::from_static(VARIES_BY));
    }
}

/// Adds the CORS headers to a response for a bucket that has rules.
pub fn apply(rules: &CorsRecord, method: &Method, request: &HeaderMap, response: &mut HeaderMap) {
    set_vary(response);
    let Some(origin) = request.get(ORIGIN).and_then(|value| value.to_str().ok()) else { return };
    // AWS matches this header outside preflights too. A page cannot set it, so it does not widen what browsers may read.
    let requested = request.get(ACCESS_CONTROL_REQUEST_METHOD).and_then(|value| value.to_str().ok());
    let Some(method) = CorsMethod::parse(requested.unwrap_or(method.as_str())) else { return };
    let found = rules.rules.iter().find_map(|rule| Some((rule, allowed_origin(rule, origin, method)?)));
    if let Some((rule, origin)) = found {
        allow(response, rule, origin);
    }
}

/// Returns the `Access-Control-Allow-Origin` value if the rule matches. It is `*` if the rule allows any origin.
fn allowed_origin<'a>(rule: &CorsRule, origin: &'a str, method: CorsMethod) -> Option<&'a str> {
    if !rule.allowed_methods.contains(&method) {
        return None;
    }
    let pattern = rule.allowed_origins.iter().find(|pattern| Pattern::new(pattern).matches(origin))?;
    Some(if pattern == "*" { "*" } else { origin })
}

fn allow(headers: &mut HeaderMap, rule: &CorsRule, origin: &str) {
    response::set(headers, ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned());
    if origin != "*" {
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    let methods: Vec<&str> = rule.allowed_methods.iter().map(|method| method.name()).collect();
    response::set(headers, ACCESS_CONTROL_ALLOW_METHODS, methods.join(", "));
    if !rule.expose_headers.is_empty() {
        response::set(headers, ACCESS_CONTROL_EXPOSE_HEADERS, rule.expose_headers.join(", "));
    }
    if let Some(seconds) = rule.max_age_seconds {
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(seconds));
    }
}

/// A pattern with at most one `*`. It is split once, so that each comparison reads no more than the shorter of pattern and text.
enum Pattern<'a> {
    Exact(&'a str),
    Ends(&'a str, &'a str),
}

impl<'a> Pattern<'a> {
    fn new(text: &'a str) -> Self {
        text.split_once('*').map_or(Self::Exact(text), |(start, end)| Self::Ends(start, end))
    }

    fn matches(&self, text: &str) -> bool {
        match *self {
            Self::Exact(expected) => expected == text,
            Self::Ends(start, end) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(origins: &[&str], methods: &[CorsMethod], headers: &[&str]) -> CorsRule {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        CorsRule {
            id: None,
            allowed_origins: owned(origins),
            allowed_methods: methods.to_vec(),
            allowed_headers: owned(headers),
            expose_headers: vec!["ETag".to_owned()],
            max_age_seconds: Some(60),
        }
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_str(value).unwrap())).collect()
    }

    #[test]
    fn patterns_have_one_star() {
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("*", "", true),
            ("*", "anything", true),
            ("start*end", "startend", true),
            ("start*end", "start12end", true),
            ("start*end", "0start12end", false),
            ("ab*ba", "aba", false),
            ("*.example", "https://a.example", true),
            ("*.example", "https://a.example.evil", false),
        ] {
            assert_eq!(Pattern::new(pattern).matches(text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_preflight_is_allowed_by_origin_method_and_every_header() {
        let rules = CorsRecord {
            rules: vec![
                rule(&["https://*.a"], &[CorsMethod::Put], &["Content-*", "x-amz-date"]),
                rule(&["*"], &[CorsMethod::Get], &[]),
            ],
        };
        let preflight = |origin: &str, method: &str, names: &str| {
            let requested = headers(&[
                ("origin", origin),
                ("access-control-request-method", method),
                ("access-control-request-headers", names),
            ]);
            let response = Preflight::parse(&requested).unwrap().respond(Some(&rules), true);
            response.map(|response| response.headers().clone()).map_err(|error| error.code().name)
        };
        let allowed = preflight("https://b.a", "PUT", "Content-Type, X-Amz-Date").unwrap();
        assert_eq!(allowed["access-control-allow-origin"], "https://b.a");
        assert_eq!(allowed["access-control-allow-headers"], "content-type, x-amz-date");
        assert_eq!(allowed["access-control-allow-methods"], "PUT");
        assert_eq!(allowed["access-control-allow-credentials"], "true");
        assert_eq!(allowed["access-control-max-age"], "60");
        assert!(allowed["vary"].to_str().unwrap().contains("Origin"));
        let any = preflight("https://c", "GET", "").unwrap();
        assert_eq!(
            (&any["access-control-allow-origin"], any.get("access-control-allow-credentials")),
            (&"*".parse().unwrap(), None)
        );
        for (origin, method, names) in [
            ("https://c", "PUT", ""),
            ("https://b.a", "PUT", "x-amz-acl"),
            ("https://b.a", "DELETE", ""),
            ("https://c", "GET", "range"),
        ] {
            assert_eq!(preflight(origin, method, names), Err("AccessForbidden"), "{origin} {method} {names}");
        }
    }

    #[test]
    fn preflight_error_names_method_and_resource_type() {
        let rules = CorsRecord { rules: vec![rule(&["https://a"], &[CorsMethod::Get], &[])] };
        let refused = |pairs: &[(&'static str, &str)], rules: Option<&CorsRecord>, is_object| {
            let error = Preflight::parse(&headers(pairs)).unwrap().respond(rules, is_object).err().unwrap();
            let field = |name: &str| error.fields().iter().find(|(own, _)| *own == name).map(|(_, value)| value.clone());
            (error.code().name, field("Method"), field("ResourceType"))
        };
        let expected = |method: &str, resource: &str| ("AccessForbidden", Some(method.to_owned()), Some(resource.to_owned()));
        let origin = ("origin", "https://b");
        let put = ("access-control-request-method", "PUT");
        assert_eq!(refused(&[origin, put], None, true), expected("PUT", "OBJECT"));
        assert_eq!(refused(&[origin], None, true), ("BadRequest", None, None));
        assert_eq!(refused(&[origin, put], Some(&rules), true), expected("PUT", "OBJECT"));
        assert_eq!(refused(&[origin, put], Some(&rules), false), expected("PUT", "BUCKET"));
        assert_eq!(refused(&[origin], Some(&rules), true), ("BadRequest", None, None));
    }

    #[test]
    fn a_preflight_without_its_headers_is_refused() {
        for pairs in [
            &[][..],
            &[("access-control-request-method", "GET")],
            &[("origin", "x"), ("access-control-request-method", "PATCH")],
            &[("origin", "x"), ("access-control-request-method", "get")],
            &[("origin", "x"), ("access-control-request-method", "GET"), ("access-control-request-headers", "a,b c")],
            &[("origin", "x"), ("access-control-request-method", "GET"), ("access-control-request-headers", "a:b")],
        ] {
            assert_eq!(Preflight::parse(&headers(pairs)).unwrap_err().code().name, "BadRequest", "{pairs:?}");
        }
    }

    #[test]
    fn response_always_has_vary() {
        let rules = CorsRecord { rules: vec![rule(&["https://a"], &[CorsMethod::Get], &[])] };
        let response = |pairs: &[(&'static str, &str)], method: Method| {
            let mut response = HeaderMap::new();
            apply(&rules, &method, &headers(pairs), &mut response);
            (response.get(ACCESS_CONTROL_ALLOW_ORIGIN).is_some(), response.contains_key(VARY))
        };
        assert_eq!(response(&[("origin", "https://a")], Method::GET), (true, true));
        assert_eq!(response(&[("origin", "https://a")], Method::HEAD), (false, true));
        assert_eq!(response(&[("origin", "https://b")], Method::GET), (false, true));
        assert_eq!(response(&[], Method::GET), (false, true));
    }
}

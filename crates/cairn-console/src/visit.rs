//! One request of a browser: where it came from, and the fields of its query and form.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::Services;
use cairn_s3::text::percent;
use cairn_s3::{Client, TlsSession};
use http::request::Parts;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use crate::Console;
use crate::plain_http::PlainRequest;
use crate::reply::{Outcome, Problem};

const FORM_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Visit {
    pub console: Arc<Console>,
    pub peer: SocketAddr,
    pub tls: Option<TlsSession>,
    pub client: Client,
    pub parts: Parts,
    /// The query's fields, then the form's.
    pub fields: Fields,
}

impl Visit {
    pub fn services(&self) -> Outcome<&Services> {
        Ok(self.console.settings.admin.services()?)
    }

    pub fn is_get(&self) -> bool {
        matches!(self.parts.method, Method::GET | Method::HEAD)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    /// The client's address, or that of its proxy if the proxy reported none.
    pub fn address(&self) -> IpAddr {
        self.client.address.unwrap_or(self.peer.ip())
    }

    /// Whether credentials may travel on this connection.
    pub fn is_confidential(&self) -> bool {
        let request = PlainRequest { host: self.header("host"), peer: self.peer.ip(), client: self.client.address };
        self.client.is_secure || request.is_local(self.console.settings.is_published_on_localhost)
    }

    /// Adds the fields of a URL-encoded body.
    pub async fn read_form(&mut self, body: Incoming, bytes_max: usize) -> Outcome<()> {
        let Ok(Ok(form)) = tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, bytes_max).collect()).await else {
            let size = cairn_admin_client::bytes(bytes_max as u64);
            let seconds = FORM_TIMEOUT.as_secs();
            let message = format!("A form must have at most {size} and arrive within {seconds} s.");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        };
        self.fields.add(&String::from_utf8_lossy(&form.to_bytes()))
    }
}

/// Decoded names and values.
#[derive(Default)]
pub struct Fields(Vec<(String, String)>);

impl Fields {
    const COUNT_MAX: usize = 1024;

    pub fn add(&mut self, encoded: &str) -> Outcome<()> {
        for pair in encoded.split('&').filter(|pair| !pair.is_empty()) {
            if self.0.len() == Self::COUNT_MAX {
                return Err(Problem::invalid(format!("A request can have at most {} fields.", Self::COUNT_MAX)));
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            self.0.push((decode(name)?, decode(value)?));
        }
        Ok(())
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The exact value, or the empty text.
    pub fn exact(&self, name: &'static str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// A typed or pasted value without surrounding white space, unless it is empty.
    pub fn typed(&self, name: &'static str) -> Option<&str> {
        let text = self.exact(name).trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
        if text.is_empty() { None } else { Some(text) }
    }

    pub fn has(&self, name: &'static str) -> bool {
        self.typed(name).is_some()
    }

    pub fn required(&self, name: &'static str) -> Outcome<&str> {
        self.typed(name).ok_or_else(|| Problem::invalid(format!("Enter the {name}.")))
    }

    /// Parses an optional value as the command line would.
    pub fn parsed<T, E: std::fmt::Display>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Outcome<Option<T>> {
        let parse = |text| parse(text).map_err(|error| Problem::invalid(format!("Cannot use \"{text:.64}\": {error}")));
        self.typed(name).map(parse).transpose()
    }

    pub fn count(&self, name: &'static str) -> Outcome<Option<u64>> {
        self.parsed(name, |text| {
            // Pages print numbers with thousands separators.
            let is_grouped = text.split(',').skip(1).all(|group| group.len() == 3);
            match text.replace(',', "").parse() {
                Ok(count) if is_grouped => Ok(count),
                _ => Err("expected a whole number that is not negative"),
            }
        })
    }
}

pub fn decode(text: &str) -> Outcome<String> {
    percent::decode_query(text).map(Into::into).map_err(|_| Problem::invalid("The request is not percent-encoded UTF-8."))
}

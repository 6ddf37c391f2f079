//! The website endpoint (AWS, "Hosting a static website using Amazon S3").
//!
//! Every object that a request touches is read by an anonymous `GetObject` of its own: the page, the index document behind a
//! directory redirect, and the error document. The endpoint therefore reveals nothing that the S3 API would deny, except the
//! redirects that the owner configured. A private bucket and a missing one get the same 403 (A3).

use std::sync::{Arc, OnceLock};

use cairn_store::api::Bucket;
use cairn_types::ObjectKey;
use cairn_types::records::{Protocol, Redirect, Site, WebsiteRecord};
use http::header::{ACCEPT_RANGES, AUTHORIZATION, ETAG, LAST_MODIFIED, LOCATION, RANGE};
use http::request::Parts;
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::authorize::denied;
use super::{Incoming, OperationLabel, bucket_website};
use crate::auth::{Authenticated, PayloadMode};
use crate::body::Inbound;
use crate::error::{S3Error, S3Result, code};
use crate::http::admission::RequestPermit;
use crate::http::query::Query;
use crate::http::response::{self, S3Response};
use crate::http::shared::Shared;
use crate::http::target::Target;
use crate::http::{endpoint, origin};
use crate::observe::RequestInfo;
use crate::text::percent;

const REDIRECT_LOCATION: &str = "x-amz-website-redirect-location";

/// The characters that are percent-encoded in a routing rule's replacement key. Other characters keep their meaning in a URL,
/// because rules add `#!/` or `?key=` on purpose.
const NOT_IN_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\');

/// A request to a website endpoint.
pub(crate) struct Visit<'a> {
    pub shared: &'a Shared,
    pub parts: &'a Parts,
    pub inbound: &'a mut Inbound,
    pub permit: &'a RequestPermit,
    pub info: &'a mut RequestInfo,
    pub cors_bucket: &'a OnceLock<Arc<Bucket>>,
}

/// How an object is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Read {
    /// With the request's method, range and preconditions.
    AsRequested,
    /// With the request's method only.
    Whole,
    /// Without its data.
    Head,
}

impl Visit<'_> {
    pub(crate) async fn run(mut self) -> S3Result<S3Response> {
        self.info.operation = Some(OperationLabel::Website);
        if !matches!(self.parts.method, Method::GET | Method::HEAD) {
            return Err(S3Error::new(&code::METHOD_NOT_ALLOWED));
        }
        let target = self.info.endpoint.target(self.parts)?;
        let key = target.key.as_ref().map_or("", ObjectKey::as_str);
        let name = target.bucket.as_deref().unwrap_or_default();
        let bucket = self.shared.resolve_public_bucket(name).await?;
        self.info.resolved(bucket.as_ref());
        let Some(bucket) = bucket else { return Err(denied("the bucket does not exist")) };
        let configuration = bucket_website::configuration(&bucket)?;
        if let Err(error) = self.shared.check_suspension(bucket.tenant, false).await {
            // A suspension also stops redirects. Only a client that may read the page learns of the suspension, so the page is
            // fetched first, and any other client gets that fetch's denial.
            let suffix = match configuration {
                Some(WebsiteRecord::RedirectAll { .. }) => return Err(error),
                Some(WebsiteRecord::Site(site)) => site.index_suffix.as_str(),
                None => "index.html",
            };
            self.fetch(&page_key(key, suffix), Read::Head).await?;
            return Err(error);
        }
        match configuration {
            Some(WebsiteRecord::Site(site)) => {
                self.belongs_to(&bucket);
                self.serve(site, key).await
            }
            Some(WebsiteRecord::RedirectAll { host_name, protocol }) => {
                self.belongs_to(&bucket);
                let redirect = Redirect { host_name: Some(host_name.clone()), protocol: *protocol, ..Redirect::default() };
                Ok(self.redirect(&redirect, "", key))
            }
            // Only a client that may read here learns that the bucket exists.
            None => match self.fetch(&page_key(key, "index.html"), Read::Head).await {
                Err(error) if *error.code() != code::NO_SUCH_KEY => Err(error),
                _ => Err(S3Error::new(&code::NO_SUCH_WEBSITE_CONFIGURATION)),
            },
        }
    }

    /// Records the bucket for metrics, billing and CORS, which also apply to redirects.
    fn belongs_to(&mut self, bucket: &Arc<Bucket>) {
        self.info.bucket = self.shared.metrics.buckets.slot(bucket);
        self.info.bill.bucket = Some(Arc::clone(bucket));
        self.cors_bucket.get_or_init(|| Arc::clone(bucket));
    }

    async fn serve(&mut self, site: &Site, key: &str) -> S3Result<S3Response> {
        if let Some(response) = self.route(site, key, None) {
            return Ok(response);
        }
        let error = match self.page(site, key).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if let Some(response) = self.route(site, key, Some(error.code().status)) {
            return Ok(response);
        }
        let Some(error_key) = &site.error_key else { return Err(error) };
        if !is_absent(&error) {
            return Err(error);
        }
        // If the error document is private or missing, the client must not learn that one is configured.
        let Ok(mut response) = self.fetch(error_key, Read::Whole).await else { return Err(error) };
        if let Some(redirect) = stored_redirect(&response) {
            return Ok(redirect);
        }
        *response.status_mut() = error.code().status;
        self.info.bill.has_error_document = true;
        // These describe the error document and not the requested page.
        for name in [ETAG, LAST_MODIFIED, ACCEPT_RANGES] {
            response.headers_mut().remove(name);
        }
        response.extensions_mut().insert(error);
        Ok(response)
    }

    /// Returns the object or index document that `key` names, or the redirect that this object stores. If there is no such object
    /// but `key/` has an index document, returns a redirect to `key/`.
    async fn page(&mut self, site: &Site, key: &str) -> S3Result<S3Response> {
        let page = page_key(key, &site.index_suffix);
        let error = match self.fetch(&page, Read::AsRequested).await {
            Ok(response) => return Ok(stored_redirect(&response).unwrap_or(response)),
            Err(error) => error,
        };
        let lacks_trailing_slash = page == key;
        if is_absent(&error) && lacks_trailing_slash {
            match self.fetch(&format!("{key}/{}", site.index_suffix), Read::Head).await {
                Ok(_) => {
                    let to_directory = Redirect { status: Some(StatusCode::FOUND.as_u16().into()), ..Redirect::default() };
                    return Ok(self.redirect(&to_directory, "", &format!("{key}/")));
                }
                Err(other) if !is_absent(&other) => return Err(other),
                Err(_) => {}
            }
        } else if [&code::INVALID_RANGE, &code::PRECONDITION_FAILED].contains(&error.code()) {
            // The range and the preconditions are meant for the target of a redirect, not for the object that stores it.
            let Ok(head) = self.fetch(&page, Read::Head).await else { return Err(error) };
            return stored_redirect(&head).ok_or(error);
        }
        Err(error)
    }

    /// Applies the first routing rule that matches. Rules with an error condition apply only once the request has failed.
    fn route(&self, site: &Site, key: &str, failure: Option<StatusCode>) -> Option<S3Response> {
        let failure = failure.map(|status| u32::from(status.as_u16()));
        site.rules.iter().filter(|rule| rule.error_status == failure).find_map(|rule| {
            let rest = key.strip_prefix(rule.key_prefix.as_deref().unwrap_or_default())?;
            Some(match (&rule.redirect.replace_key, &rule.redirect.replace_key_prefix) {
                (Some(whole), _) => self.redirect(&rule.redirect, whole, ""),
                (None, Some(prefix)) => self.redirect(&rule.redirect, prefix, rest),
                (None, None) => self.redirect(&rule.redirect, "", key),
            })
        })
    }

    /// Redirects to the owner's `replacement`, followed by `rest` of the client's key.
    fn redirect(&self, redirect: &Redirect, replacement: &str, rest: &str) -> S3Response {
        let mut path = format!("{}{}", utf8_percent_encode(replacement, NOT_IN_URL), percent::encode(rest, true));
        if let Some(query) = self.parts.uri.query()
            && !path.contains(['?', '#'])
        {
            path = format!("{path}?{query}");
        }
        // Only an absolute URL can change the protocol.
        let own_host = if redirect.protocol.is_some() { endpoint::host(self.parts) } else { None };
        let own_host = own_host.filter(|host| origin::parse_host(host).is_some());
        let location = if let Some(host) = redirect.host_name.as_deref().or(own_host) {
            let is_https = origin::is_https(&self.parts.headers, self.shared.config.is_tls);
            let protocol = redirect.protocol.unwrap_or(if is_https { Protocol::Https } else { Protocol::Http });
            format!("{}://{}/{path}", protocol.name(), host.trim_end_matches('/'))
        } else if let Some(after_slash) = path.strip_prefix('/') {
            // A browser reads `//name` as another host.
            format!("/%2F{after_slash}")
        } else {
            format!("/{path}")
        };
        let status = redirect.status.and_then(|status| StatusCode::from_u16(status.try_into().ok()?).ok());
        let mut response = response::empty(status.unwrap_or(StatusCode::MOVED_PERMANENTLY));
        response::set(response.headers_mut(), LOCATION, location);
        response
    }

    /// Runs an anonymous `GetObject` or `HeadObject`. The request's query, credentials and S3 headers have no effect on it.
    async fn fetch(&mut self, key: &str, read: Read) -> S3Result<S3Response> {
        // The index suffix can make a key too long.
        let key: ObjectKey = key.parse().map_err(|_| denied("the key of the index document is too long"))?;
        let mut parts = self.parts.clone();
        for name in self.parts.headers.keys() {
            let is_conditional = name == RANGE || name.as_str().starts_with("if-");
            if name == AUTHORIZATION || name.as_str().starts_with("x-amz-") || (is_conditional && read != Read::AsRequested) {
                parts.headers.remove(name);
            }
        }
        if read == Read::Head {
            parts.method = Method::HEAD;
        }
        let target = Target { bucket: self.info.endpoint.bucket().map(str::to_owned), key: Some(key.clone()) };
        let outcome = super::run(Incoming {
            shared: self.shared,
            parts: &parts,
            query: &Query::default(),
            authenticated: Authenticated { key: None, payload: PayloadMode::Unsigned, chunk_signer: None },
            target,
            inbound: self.inbound,
            permit: self.permit,
            cors_bucket: self.cors_bucket,
            info: self.info,
        })
        .await;
        // `super::run` has replaced the label with that of the inner request.
        self.info.operation = Some(OperationLabel::Website);
        outcome.map_err(|error| {
            // As on AWS, a website needs no permission to list: a client that could read the key may learn that it is missing.
            if error.reason() == Some(cairn_policy::Reason::MissingKeyHidden) {
                S3Error::new(&code::NO_SUCH_KEY).field("Key", key.as_str())
            } else {
                error
            }
        })
    }
}

/// Whether the object is missing, or private and so indistinguishable from a missing one.
fn is_absent(error: &S3Error) -> bool {
    matches!(error.code().status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
}

/// The key of the object that a path stands for.
fn page_key(key: &str, index_suffix: &str) -> String {
    if key.is_empty() || key.ends_with('/') { format!("{key}{index_suffix}") } else { key.to_owned() }
}

/// The redirect in an object's `x-amz-website-redirect-location`.
fn stored_redirect(object: &S3Response) -> Option<S3Response> {
    let mut response = response::empty(StatusCode::MOVED_PERMANENTLY);
    response.headers_mut().insert(LOCATION, object.headers().get(REDIRECT_LOCATION)?.clone());
    Some(response)
}

//! `PostObject`: browser-based uploads with an HTML form (AWS, "POST Object").
//!
//! The signature covers the form's policy, not the request. Every field is validated against the policy before any of the file is
//! stored. The file is then streamed and verified like any other body.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cairn_store::api::{Bucket, PutObject, Written};
use cairn_types::{ChecksumAlgorithm, ObjectKey};
use http::header::{CONTENT_TYPE, HeaderName, LOCATION};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::context::{FormSignature, Values};
use super::encryption::Encryption;
use super::metadata::{STANDARD_HEADERS, header_value};
use super::put_object::DEFAULT_CHECKSUM;
use super::tagging::{self, TagTarget};
use super::{
    Authorization, Operation, S3Call, acl, body_or_store_error, empty_headers, object_headers, object_lock, too_large,
    unsupported,
};
use crate::auth::authorizer::Action;
use crate::auth::{Authenticated, PayloadMode};
use crate::body::{Expectations, FormInbound, Inbound, VerifiedBody};
use crate::checksum::headers::{DeclaredDigests, invalid_value, requested};
use crate::config::Limits;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::form::multipart::{FormDecoder, FormHead, boundary_of};
use crate::form::policy::{Fields, Policy};
use crate::http::condition::precondition_failed;
use crate::http::http2::WidenWindows;
use crate::http::response::{self, S3Response};
use crate::observe::RequestInfo;
use crate::text::{date, percent};
use crate::xml::writer::XmlWriter;

/// The fields that only authenticate the form.
const SIGNATURE: &[&str] = &["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature", "x-amz-security-token"];

/// A form's fields, with lower-case names.
struct Form(BTreeMap<String, String>);

impl Fields for Form {
    fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn names(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }
}

impl Form {
    /// Collects the fields and replaces `${filename}` with the last path component of the file's name (AWS, "HTML form fields").
    ///
    /// Without a file name, the fields are unchanged. The substitutions together may add at most `head_bytes_max` bytes.
    fn new(head: FormHead, head_bytes_max: usize) -> S3Result<Self> {
        const FILE_NAME: &str = "${filename}";
        let file_name = head.file_name.rsplit(['/', '\\']).next().filter(|name| !name.is_empty());
        let copies: usize = head.fields.iter().map(|(_, value)| value.matches(FILE_NAME).count()).sum();
        if copies.saturating_mul(file_name.map_or(0, str::len)) > head_bytes_max {
            return Err(S3Error::new(&code::MAX_POST_PRE_DATA_LENGTH_EXCEEDED));
        }
        let mut fields = BTreeMap::new();
        for (name, value) in head.fields {
            let name = name.to_lowercase();
            let value = match file_name {
                Some(file_name) => value.replace(FILE_NAME, file_name),
                None => value,
            };
            if fields.insert(name.clone(), value).is_some() {
                // It would be ambiguous which of the two the policy covers.
                return Err(S3Error::invalid_request(format!("The form has two fields named '{name}'.")));
            }
        }
        Ok(Self(fields))
    }

    fn key(&self) -> S3Result<ObjectKey> {
        let missing = || {
            let message =
                "Bucket POST must contain a field named 'key'.  If it is specified, please check the order of the fields.";
            S3Error::invalid_argument("key", "", message)
        };
        let text = self.value("key").filter(|key| !key.is_empty()).ok_or_else(missing)?;
        text.parse().map_err(|_| {
            S3Error::new(&code::KEY_TOO_LONG)
                .field("Size", text.len().to_string())
                .field("MaxSizeAllowed", ObjectKey::LENGTH_MAX.to_string())
        })
    }

    /// Returns the headers of the equivalent `PUT`.
    fn headers(&self) -> S3Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.0 {
            let header = match name.as_str() {
                "acl" => "x-amz-acl",
                name if SIGNATURE.contains(&name) => continue,
                name if STANDARD_HEADERS.contains(&name) || name.starts_with("x-amz-") => name,
                // Like AWS, ignore other fields. The policy must still allow them.
                _ => continue,
            };
            let invalid =
                || S3Error::invalid_argument("field", name, "The form field is not a valid HTTP header name and value.");
            let header = HeaderName::from_bytes(header.as_bytes()).map_err(|_| invalid())?;
            let value = header_value(header.as_str(), value).ok_or_else(invalid)?;
            headers.insert(header, value);
        }
        Ok(empty_headers::remove(Cow::Owned(headers)).into_owned())
    }

    /// Returns the form's signature version. The result is meaningful only if authentication has found a signature.
    fn signature(&self) -> FormSignature {
        let signed_at = self.value("x-amz-signature").and(self.value("x-amz-date"));
        signed_at.and_then(|text| date::parse_compact(text.as_bytes())).map_or(FormSignature::V2, FormSignature::V4)
    }

    /// Returns the URL to redirect to on success. Like AWS, ignores a value that is not a URL.
    fn redirect(&self) -> Option<&str> {
        let target = ["success_action_redirect", "redirect"]
            .into_iter()
            .filter_map(|name| self.value(name))
            .find(|url| !url.is_empty())?;
        let is_address = ["http://", "https://"].iter().any(|scheme| target.starts_with(scheme));
        (is_address && HeaderValue::from_bytes(target.as_bytes()).is_ok()).then_some(target)
    }
}

pub(super) async fn run(
    call: &mut S3Call<'_>,
    info: &mut RequestInfo,
    cors_bucket: &OnceLock<Arc<Bucket>>,
) -> S3Result<S3Response> {
    if call.authenticated.key.is_some() || call.authenticated.payload != PayloadMode::Unsigned {
        // A request signature would have to be verified against the body too.
        return Err(S3Error::not_implemented("A form inside a signed request", &feature::SIGNED_POST));
    }
    let content_type = call.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let boundary = boundary_of(content_type)
        .ok_or_else(|| precondition_failed("Bucket POST must be of the enclosure-type multipart/form-data"))?
        .map_err(|_| S3Error::new(&code::MALFORMED_POST_REQUEST))?;
    let form_length = call.body_length()?.ok_or_else(|| S3Error::new(&code::MISSING_CONTENT_LENGTH))?;
    let shared = call.shared;
    let limits = &shared.config.limits;
    let decoder = FormDecoder::new(&boundary, limits.form_head_bytes_max);
    let head = {
        // A client without credentials could hold a permit by stalling here, so these reads have their own limit and timeout.
        let permit = shared.unauthenticated_forms.admit(call.permit.source().into(), 0).await;
        let _permit = permit.map_err(|refused| shared.slow_down(refused))?;
        let reading = FormInbound::read_head(call.inbound, decoder, limits.body_idle_timeout);
        tokio::time::timeout(limits.header_timeout, reading).await
    };
    let (head, file) = head.map_err(|_| S3Error::new(&code::REQUEST_TIMEOUT))??;
    let mut file = Inbound::from_form(file);
    let outcome = upload(call, info, cors_bucket, head, &mut file, form_length).await;
    // Anything after the file is drained like any other unread body.
    *call.inbound = file.into_request_body();
    outcome
}

async fn upload(
    call: &S3Call<'_>,
    info: &mut RequestInfo,
    cors_bucket: &OnceLock<Arc<Bucket>>,
    head: FormHead,
    file: &mut Inbound,
    form_length: u64,
) -> S3Result<S3Response> {
    let shared = call.shared;
    let form = Form::new(head, call.limits().form_head_bytes_max)?;
    let now = shared.clock.wall().as_secs();
    let access_key = shared.authenticator().authenticate_form(&*shared.store, &form, now).await?;
    info.key.clone_from(&access_key);
    // Only the form's fields select the encryption. If the headers were ignored, the object would be stored without the
    // encryption that the client asked for.
    if call.parts.headers.keys().any(|name| name.as_str().starts_with("x-amz-server-side-encryption")) {
        return Err(S3Error::invalid_request("A POST upload must specify its encryption in form fields, not in HTTP headers."));
    }
    let headers = form.headers()?;
    let key = form.key()?;
    info.key_in_form = Some(key.clone());
    let tagging = form.value("tagging").filter(|document| !document.is_empty());
    let form_tags = tagging.map(|document| tagging::parse_tagging(document.as_bytes(), TagTarget::Object)).transpose()?;
    let mut authorization = Authorization::new(Operation::PostObject);
    authorization.form_signature = Some(form.signature());
    authorization.body = Values { tags: form_tags.clone(), ..Values::default() }.into();
    let mut call = S3Call {
        shared,
        parts: call.parts,
        headers: &headers,
        query: call.query,
        authenticated: Authenticated { key: access_key, payload: PayloadMode::Unsigned, chunk_signer: None },
        client: call.client,
        request_id: call.request_id,
        authorization,
        bucket_name: call.bucket_name,
        key: Some(key.clone()),
        inbound: file,
        permit: call.permit,
    };
    // The CORS bucket is set before authorization, because the web page can read a denial only if the response has CORS headers.
    let addressed = call.find_bucket(call.bucket_name).await?;
    info.resolved(addressed.as_ref());
    if let Some(bucket) = &addressed {
        cors_bucket.get_or_init(|| Arc::clone(bucket));
    }
    let policy = checked_policy(&form, call.bucket_name, addressed.as_deref(), now);
    // A form that has expired or violates its own policy is a stranger's request, although its signature is valid (M2).
    if policy.is_ok() {
        call.charge_key(info, addressed.as_deref()).await?;
    }
    let bucket = call.authorize_in(addressed, info, cors_bucket).await?;
    let policy = policy?;
    call.charge(info, &bucket).await?;
    unsupported::reject(&headers, Operation::PostObject)?;
    let mut tags = tagging::parse_for_write(&call, &bucket)?;
    if let Some(form_tags) = form_tags {
        tags = form_tags;
        call.require(Action::PutObjectTagging, Some(&bucket), Some(key.as_str()))?;
    }
    let (declared, default_checksum) = checksum(&headers)?;
    let limits = call.limits();
    let allowed_length = policy.as_ref().map_or(0..=u64::MAX, Policy::length);
    let max_bytes = file_bytes_max(limits, *allowed_length.end(), form_length)?;
    WidenWindows::request_for(call.parts);
    let request = PutObject {
        event: cairn_store::api::Event::Post,
        bucket: bucket.id,
        key: key.clone(),
        metadata: acl::new_metadata(&call, &bucket).await?,
        tags,
        condition: call.write_precondition(&bucket).await?,
        lock: object_lock::parse_for_write(&call, &bucket)?,
        storage_class: unsupported::storage_class(&headers),
    };
    let expectations = Expectations {
        payload: PayloadMode::Unsigned,
        chunk_signer: None,
        length: max_bytes.min(form_length),
        length_min: Some(*allowed_length.start()),
        declared,
        wants_etag: true,
        default_checksum: Some(default_checksum),
        idle_timeout: limits.body_idle_timeout,
    };
    let encryption = Encryption::of_write(&call, &bucket).await?;
    let location = location(&call, &key);
    let author = call.author();
    let mut body = VerifiedBody::new(call.inbound, expectations).with_digest_threads(shared.digests.as_ref());
    let outcome = encryption.put_object(author, &*shared.store, request, &mut body).await;
    let written = outcome.map_err(|error| body_or_store_error(&mut body, error))?;
    let mut response = build_response(&form, &bucket, &key, &written, &location);
    encryption.set_headers(response.headers_mut());
    drop(body);
    let response = crate::observe::with_object_size(call.with_acl_mark(response), written.length);
    Ok(super::lifecycle::with_expiration(response, &*shared.store, &bucket, &key, &written).await)
}

/// Returns the form's policy if the form satisfies it. A form without a policy is anonymous.
fn checked_policy(form: &Form, addressed_name: &str, bucket: Option<&Bucket>, now: u64) -> S3Result<Option<Policy>> {
    let Some(policy) = form.value("policy").map(Policy::parse).transpose()? else { return Ok(None) };
    // An SDK signs the name that it was given, which may be the bucket's alias.
    let real_name = bucket.filter(|_| !policy.allows_bucket(addressed_name)).map(|bucket| bucket.name.as_str());
    policy.check(form, real_name.unwrap_or(addressed_name), now)?;
    Ok(Some(policy))
}

/// Returns the size limit of the file. Rejects a form whose length shows that its file is larger, before the file is read.
fn file_bytes_max(limits: &Limits, policy_max: u64, form_length: u64) -> S3Result<u64> {
    let max_bytes = policy_max.min(limits.put_bytes_max).min(limits.object_bytes_max);
    // The form's length includes the fields before and after the file.
    let fields_max = 2 * limits.form_head_bytes_max as u64;
    if form_length.saturating_sub(fields_max) > max_bytes {
        return Err(too_large(form_length, max_bytes));
    }
    Ok(max_bytes)
}

/// Returns the digests that the form declares, and the checksum algorithm to use if it declares none. Forms have no trailer.
fn checksum(headers: &HeaderMap) -> S3Result<(DeclaredDigests, ChecksumAlgorithm)> {
    let declared = DeclaredDigests::parse(headers)?;
    let wanted = requested(headers)?.map(|(algorithm, _)| algorithm);
    if declared.trailer.is_some() {
        return Err(S3Error::new(&code::MALFORMED_TRAILER));
    }
    if let (Some(checksum), Some(wanted)) = (declared.checksum, wanted)
        && checksum.algorithm() != wanted
    {
        return Err(invalid_value("x-amz-checksum-algorithm"));
    }
    Ok((declared, wanted.unwrap_or(DEFAULT_CHECKSUM)))
}

/// Returns the object's URL.
fn location(call: &S3Call<'_>, key: &ObjectKey) -> String {
    call.absolute_url(&format!("{}/{}", call.parts.uri.path().trim_end_matches('/'), percent::encode(key.as_str(), true)))
}

fn build_response(form: &Form, bucket: &Bucket, key: &ObjectKey, written: &Written, location: &str) -> S3Response {
    let mut response = if let Some(target) = form.redirect() {
        let mut response = response::empty(StatusCode::SEE_OTHER);
        let separator = if target.contains('?') { '&' } else { '?' };
        let bucket = bucket.name.as_str();
        let key = percent::encode(key.as_str(), false);
        let target = format!("{target}{separator}bucket={bucket}&key={key}&etag=%22{}%22", written.etag);
        response::set(response.headers_mut(), LOCATION, target);
        response
    } else {
        let mut response = match form.value("success_action_status") {
            Some("200") => response::empty(StatusCode::OK),
            Some("201") => {
                let mut writer = XmlWriter::new(256 + key.as_bytes().len() + location.len());
                writer.open("PostResponse");
                writer.text("Location", location);
                writer.text("Bucket", bucket.name.as_str());
                writer.text("Key", key.as_str());
                writer.etag("ETag", written.etag);
                writer.close("PostResponse");
                let mut response = response::xml(writer);
                *response.status_mut() = StatusCode::CREATED;
                response
            }
            _ => response::empty(StatusCode::NO_CONTENT),
        };
        response::set(response.headers_mut(), LOCATION, location.to_owned());
        response
    };
    object_headers::set_written(response.headers_mut(), written);
    response
}

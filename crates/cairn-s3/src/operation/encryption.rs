//! Server-side encryption of requests: which key a write uses, and whether a read has its object's key (rules C1 and C6).
//!
//! No error here quotes a customer's key.

use std::borrow::Cow;

use cairn_store::api::{
    Author, Bucket, FoundUpload, FoundUploadPart, ObjectBody, ObjectContent, ObjectHead, ObjectStore, PutObject, StoreError,
    StoreResult, StoreSettings, UploadPart, Written,
};
use cairn_store::encryption::{
    CustomerKey, DataKey, DefaultEncryption, EncryptionMode, EncryptionRecord, KeyRefusal, NewKey, ObjectEncryptionRecord,
    StoreEncryptionRecord, WrappingKey, is_key_name, record_of,
};
use cairn_types::records::{AttributeChange, UploadHeadersRecord};
use cairn_types::{Checksum, ObjectMetadata};
use http::header::{HeaderName, VARY};
use http::{HeaderMap, HeaderValue};
use md5::{Digest as _, Md5};
use zeroize::Zeroizing;

use super::S3Call;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::headers::FindHeader as _;
use crate::http::response;
use crate::text::base64;

const ALGORITHM: &str = "x-amz-server-side-encryption";
/// The header that names a KMS key.
pub(super) const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CONTEXT: &str = "x-amz-server-side-encryption-context";
const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";

/// The names of the headers with SSE-C's algorithm, key and key MD5.
#[derive(Clone, Copy)]
struct CustomerHeaders {
    algorithm: &'static str,
    key: &'static str,
    md5: &'static str,
}

impl CustomerHeaders {
    fn all(self) -> [&'static str; 3] {
        [self.algorithm, self.key, self.md5]
    }
}

const CUSTOMER: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-server-side-encryption-customer-algorithm",
    key: "x-amz-server-side-encryption-customer-key",
    md5: "x-amz-server-side-encryption-customer-key-md5",
};
const SOURCE_CUSTOMER: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-copy-source-server-side-encryption-customer-algorithm",
    key: "x-amz-copy-source-server-side-encryption-customer-key",
    md5: "x-amz-copy-source-server-side-encryption-customer-key-md5",
};

/// The maximum length of the encryption context in Base64 (AWS, "Using server-side encryption with AWS KMS keys").
const CONTEXT_LENGTH_MAX: usize = 2048;
/// How AWS names its managed key. Here it selects the store key.
const MANAGED_KEY: &str = "alias/aws/s3";
/// The entry of [`UploadHeadersRecord`] with the ARN by which a write named its key.
const KEY_ARN_ENTRY: &str = "kms-key-arn";
/// The maximum length of an ARN that is stored. If the ARN is longer, responses contain the key's name instead.
const KEY_ARN_LENGTH_MAX: usize = 512;

/// Whether this is one of the headers that this module reads.
pub(super) fn is_known_header(name: &str) -> bool {
    matches!(name, ALGORITHM | KMS_KEY | CONTEXT | BUCKET_KEY)
        || CUSTOMER.all().contains(&name)
        || SOURCE_CUSTOMER.all().contains(&name)
}

/// A customer's key from a request, with its MD5 in Base64.
struct SuppliedKey {
    key: CustomerKey,
    md5: String,
}

/// The encryption of one object, and the customer's key if the request has one. The default is plaintext.
#[derive(Default)]
pub(super) struct Encryption {
    mode: Option<EncryptionMode>,
    customer: Option<SuppliedKey>,
    /// Set if the write named its KMS key by an ARN. Clients such as Mountpoint compare it with the one in the response.
    key_arn: Option<String>,
}

fn invalid(message: impl Into<Cow<'static, str>>) -> S3Error {
    S3Error::with_message(&code::INVALID_ARGUMENT, message).field("ArgumentName", ALGORITHM)
}

fn customer_keys_must(requirement: &str) -> S3Error {
    invalid(format!("Requests specifying Server Side Encryption with Customer provided keys must {requirement}"))
}

/// Whether the connection may carry a customer's key. By default, only TLS and loopback connections may.
///
/// A proxy on loopback may have received the key in the clear. A proxy usually adds a forwarding header, so a loopback request
/// with such a header does not count as private.
fn is_private_channel(call: &S3Call<'_>) -> bool {
    let is_local = call.client.address.is_some_and(|address| address.is_loopback());
    call.client.is_secure
        || call.shared.config.allows_sse_c_without_tls
        || (is_local && !call.parts.headers.keys().any(crate::is_forwarding_header))
}

fn customer_key(call: &S3Call<'_>, names: CustomerHeaders) -> S3Result<Option<SuppliedKey>> {
    let [algorithm, key, md5] = names.all().map(|name| call.header(name));
    if algorithm.or(key).or(md5).is_none() {
        return Ok(None);
    }
    if !is_private_channel(call) {
        return Err(customer_keys_must(
            "be made over a secure connection. Use HTTPS. Behind a proxy that terminates TLS, the gateway needs --trusted-proxy.",
        ));
    }
    let algorithm = algorithm.ok_or_else(|| customer_keys_must("provide a valid encryption algorithm."))?;
    let key = key.ok_or_else(|| customer_keys_must("provide an appropriate secret key."))?;
    if algorithm != b"AES256" {
        return Err(S3Error::new(&code::INVALID_ENCRYPTION_ALGORITHM).field("ArgumentName", ALGORITHM));
    }
    let bytes = Zeroizing::new(base64::decode(key).unwrap_or_default());
    let key = CustomerKey::new(&bytes).ok_or_else(|| invalid("The secret key was invalid for the specified algorithm."))?;
    let claimed = md5.ok_or_else(|| customer_keys_must("provide the client calculated MD5 of the secret key."))?;
    let md5: [u8; 16] = Md5::digest(bytes.as_slice()).into();
    if base64::decode(claimed).is_none_or(|claimed| claimed != md5) {
        return Err(invalid("The calculated MD5 hash of the key did not match the hash that was provided."));
    }
    Ok(Some(SuppliedKey { key, md5: base64::encode(&md5) }))
}

/// Extracts a key's name from a name, `alias/NAME`, or an ARN of either. `None` is the managed key. The region and the account of
/// an ARN are ignored, because keys are always those of the bucket's tenant.
pub fn key_name(id: &str) -> Result<Option<String>, KeyRefusal> {
    let id = id.trim();
    let resource = if id.starts_with("arn:") { id.splitn(6, ':').nth(5).unwrap_or_default() } else { id };
    match resource.strip_prefix("key/").or_else(|| resource.strip_prefix("alias/")).unwrap_or(resource) {
        "aws/s3" => Ok(None),
        name if is_key_name(name) => Ok(Some(name.to_owned())),
        _ => Err(KeyRefusal::NotFound(id.chars().take(256).collect())),
    }
}

/// Returns the KMS key that encrypts a write to `bucket` with these headers. As on AWS, policies see this key, whether the
/// request or the bucket's default names it.
pub(super) fn kms_key_of_write<'a>(header: impl Fn(&str) -> Option<&'a [u8]>, bucket: Option<&Bucket>) -> Option<Cow<'a, str>> {
    if let Some(id) = header(KMS_KEY) {
        return Some(String::from_utf8_lossy(id));
    }
    match header(ALGORITHM) {
        Some(b"aws:kms") => Some(MANAGED_KEY.into()),
        None if header(CUSTOMER.algorithm).is_none() => default_kms_key(bucket?),
        _ => None,
    }
}

/// Returns the KMS key that the bucket's default names. If the record or the key's name is invalid, the write fails anyway.
fn default_kms_key<'a>(bucket: &Bucket) -> Option<Cow<'a, str>> {
    let config: &EncryptionRecord = bucket.config.get().ok()??;
    let DefaultEncryption::Kms(id) = config.default.as_ref()? else { return None };
    let name = match id {
        Some(id) => key_name(id).ok()?,
        None => None,
    };
    Some(name.map_or(MANAGED_KEY.into(), Cow::Owned))
}

/// Parses the encryption that a write without a customer's key asks for.
fn requested_encryption(call: &S3Call<'_>) -> S3Result<Option<DefaultEncryption>> {
    let key_id = call.header(KMS_KEY);
    let requested = match call.header(ALGORITHM) {
        Some(b"aws:kms") => return Ok(Some(DefaultEncryption::Kms(key_id.map(|id| String::from_utf8_lossy(id).into_owned())))),
        Some(b"aws:kms:dsse") => return Err(S3Error::header_not_implemented(ALGORITHM, &feature::OTHER_ENCRYPTION)),
        Some(b"AES256") => Some(DefaultEncryption::Store),
        Some(_) => return Err(invalid("The encryption method specified is not supported")),
        None => None,
    };
    if key_id.is_some() || call.header(CONTEXT).is_some() {
        return Err(invalid(
            "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : aws:kms",
        ));
    }
    Ok(requested)
}

fn is_key_arn(id: &str) -> bool {
    id.starts_with("arn:") && id.len() <= KEY_ARN_LENGTH_MAX && id.bytes().all(|byte| byte.is_ascii_graphic())
}

fn kept_key_arn(metadata: &ObjectMetadata) -> Option<String> {
    let kept = metadata.attributes.get::<UploadHeadersRecord>().ok()??;
    kept.headers.iter().find(|(name, _)| name == KEY_ARN_ENTRY).map(|(_, arn)| arn.clone())
}

fn parse_context(value: &[u8]) -> S3Result<String> {
    let json = if value.len() <= CONTEXT_LENGTH_MAX { base64::decode(value).unwrap_or_default() } else { Vec::new() };
    match serde_json::from_slice::<std::collections::BTreeMap<String, String>>(&json) {
        Ok(_) => Ok(String::from_utf8_lossy(value).into_owned()),
        Err(_) => Err(invalid(format!(
            "The header '{CONTEXT}' must be a Base64-encoded JSON object of strings, of at most {CONTEXT_LENGTH_MAX} characters."
        ))),
    }
}

/// A KMS key serves only the access keys of its tenant (C6).
fn check_key_access(call: &S3Call<'_>, mode: Option<&EncryptionMode>) -> S3Result<()> {
    let Some(EncryptionMode::Kms { tenant, .. }) = mode else { return Ok(()) };
    match call.access_key() {
        Some(key) if key.tenant == *tenant => Ok(()),
        Some(_) => Err(S3Error::with_message(&code::ACCESS_DENIED, "Access Denied: the KMS key belongs to another tenant.")),
        None => {
            Err(invalid("Requests specifying Server Side Encryption with AWS KMS managed keys require AWS Signature Version 4."))
        }
    }
}

/// Whether the request or the bucket's default names an encryption. As on AWS, that counts as a change of the encryption, which
/// makes it legal to copy an object onto itself.
pub(super) fn is_named(call: &S3Call<'_>, bucket: &Bucket) -> bool {
    [ALGORITHM, CUSTOMER.algorithm, SOURCE_CUSTOMER.algorithm].iter().any(|name| call.headers.has(name))
        || matches!(bucket.config.get(), Ok(Some(EncryptionRecord { default: Some(_), .. })))
}

/// Returns the encryption mode for a write that does not request one.
pub(super) async fn default_mode(store: &dyn ObjectStore, bucket: &Bucket) -> StoreResult<Option<EncryptionMode>> {
    mode_of(store, bucket, bucket.config.get::<EncryptionRecord>()?.and_then(|config| config.default.as_ref())).await
}

/// Writes an object for which no client has chosen an encryption.
pub(crate) async fn put_with_default_encryption(
    author: &Author,
    store: &dyn ObjectStore,
    bucket: &Bucket,
    request: PutObject,
    body: &mut dyn ObjectBody,
) -> StoreResult<Written> {
    Encryption { mode: default_mode(store, bucket).await?, ..Encryption::default() }
        .put_object(author, store, request, body)
        .await
}

/// Resolves what a request or a bucket has chosen. Without a choice, the store's setting applies.
async fn mode_of(
    store: &dyn ObjectStore,
    bucket: &Bucket,
    chosen: Option<&DefaultEncryption>,
) -> StoreResult<Option<EncryptionMode>> {
    Ok(match chosen {
        Some(DefaultEncryption::Store) => Some(EncryptionMode::Store),
        Some(DefaultEncryption::Kms(id)) => Some(EncryptionMode::Kms {
            tenant: bucket.tenant,
            key: match id {
                Some(id) => key_name(id).map_err(StoreError::Key)?,
                None => None,
            },
            context: None,
            bucket_key: bucket.config.get::<EncryptionRecord>()?.is_some_and(|config| config.bucket_key),
        }),
        None => {
            let setting: Option<StoreEncryptionRecord> = store.setting("").await?;
            setting.is_some_and(|setting| setting.encrypts_new_objects).then_some(EncryptionMode::Store)
        }
    })
}

/// Decrypts a checksum. Without the key, a sealed checksum is omitted.
pub(super) fn reveal(key: Option<&DataKey>, checksum: &mut Option<Checksum>) -> StoreResult<()> {
    if let Some(sealed) = checksum.filter(|checksum| checksum.seal().is_some()) {
        *checksum = key.map(|key| key.open_checksum(sealed)).transpose()?;
    }
    Ok(())
}

/// Returns the plaintext of an opened version.
pub(super) fn decrypt(key: Option<DataKey>, content: ObjectContent) -> StoreResult<ObjectContent> {
    match (key, content) {
        (Some(key), ObjectContent::Encrypted(content)) => content.decrypt(key),
        (_, content) => Ok(content),
    }
}

impl Encryption {
    /// Decides how a new object is encrypted: by the request, else by the bucket's default, else by the store's setting.
    pub(super) async fn of_write(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<Self> {
        let config: Option<&EncryptionRecord> = bucket.config.get().map_err(StoreError::from)?;
        let context = call.header(CONTEXT);
        if let Some(customer) = customer_key(call, CUSTOMER)? {
            if call.headers.has(ALGORITHM) || call.headers.has(KMS_KEY) || context.is_some() {
                return Err(invalid(
                    "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
                ));
            }
            if config.is_some_and(|config| config.blocks_customer_keys == Some(true)) {
                let message = "Access Denied: this bucket has blocked uploads that specify SSE-C (BlockedEncryptionTypes).";
                return Err(S3Error::with_message(&code::ACCESS_DENIED, message));
            }
            return Ok(Self { mode: Some(EncryptionMode::Customer), customer: Some(customer), key_arn: None });
        }
        let requested = requested_encryption(call)?;
        let chosen = requested.as_ref().or(config.and_then(|config| config.default.as_ref()));
        let key_arn = match chosen {
            Some(DefaultEncryption::Kms(Some(id))) if is_key_arn(id.trim()) => Some(id.trim().to_owned()),
            _ => None,
        };
        let mut mode = mode_of(call.store(), bucket, chosen).await?;
        if let Some(EncryptionMode::Kms { context: own_context, bucket_key, .. }) = &mut mode {
            *own_context = context.map(parse_context).transpose()?;
            *bucket_key = call.header(BUCKET_KEY).map_or(*bucket_key, |value| value.eq_ignore_ascii_case(b"true"));
        }
        check_key_access(call, mode.as_ref())?;
        Ok(Self { mode, customer: None, key_arn })
    }

    /// The encryption of a version that the request reads.
    pub(super) fn of_version(call: &S3Call<'_>, head: &ObjectHead) -> S3Result<Self> {
        if call.headers.has(ALGORITHM) {
            return Err(invalid("x-amz-server-side-encryption header is not supported for this operation."));
        }
        Self::of_stored(call, &head.metadata, CUSTOMER, true)
    }

    /// The encryption of a copy's source.
    pub(super) fn of_source(call: &S3Call<'_>, head: &ObjectHead) -> S3Result<Self> {
        Self::of_stored(call, &head.metadata, SOURCE_CUSTOMER, true)
    }

    /// The encryption of an upload that gets a part. Some clients repeat the upload's headers, which must then agree.
    pub(super) fn of_part(call: &S3Call<'_>, upload: &FoundUpload) -> S3Result<Self> {
        let encryption = Self::of_stored(call, &upload.attributes.metadata, CUSTOMER, true)?;
        if call.header(ALGORITHM).is_some_and(|requested| Some(requested) != encryption.algorithm().map(str::as_bytes)) {
            return Err(invalid("x-amz-server-side-encryption header is not supported for this operation."));
        }
        Ok(encryption)
    }

    /// The encryption of an upload that is listed or completed. As on AWS, the customer's key is needed only for checksums that
    /// the upload selected.
    pub(super) fn of_upload(call: &S3Call<'_>, upload: &FoundUpload) -> S3Result<Self> {
        Self::of_stored(call, &upload.attributes.metadata, CUSTOMER, upload.attributes.checksum.is_some())
    }

    /// The encryption of the version that an upload became.
    pub(super) fn of_completed(call: &S3Call<'_>, head: &ObjectHead) -> S3Result<Self> {
        Self::of_stored(call, &head.metadata, CUSTOMER, false)
    }

    fn of_stored(call: &S3Call<'_>, metadata: &ObjectMetadata, names: CustomerHeaders, needs_key: bool) -> S3Result<Self> {
        let mode = record_of(metadata)?.map(|record| record.mode.clone());
        let customer = customer_key(call, names)?;
        let has_customer_mode = mode == Some(EncryptionMode::Customer);
        if has_customer_mode && needs_key && customer.is_none() {
            return Err(S3Error::invalid_request(
                "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to retrieve \
                 the object.",
            ));
        }
        if !has_customer_mode && customer.is_some() {
            return Err(S3Error::invalid_request("The encryption parameters are not applicable to this object."));
        }
        check_key_access(call, mode.as_ref())?;
        Ok(Self { mode, customer, key_arn: kept_key_arn(metadata) })
    }

    pub(super) fn is_plaintext(&self) -> bool {
        self.mode.is_none()
    }

    fn wrapping_key<'a>(&'a self, store: &'a dyn ObjectStore) -> WrappingKey<'a> {
        match &self.customer {
            Some(customer) => WrappingKey::Customer(&customer.key),
            None => WrappingKey::Managed(store.key_service()),
        }
    }

    /// Unwraps the data key of a version or upload. `None` for plaintext, and for SSE-C if the request has no key.
    pub(super) async fn open(&self, store: &dyn ObjectStore, metadata: &ObjectMetadata) -> StoreResult<Option<DataKey>> {
        match record_of(metadata)? {
            Some(record) if record.mode != EncryptionMode::Customer || self.customer.is_some() => {
                DataKey::open(record, self.wrapping_key(store)).await.map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Unwraps a version's data key and decrypts the checksums of `head`. A managed key is used only if `needs_key` is set, so a
    /// HEAD request works while that key is disabled. A customer's key is always verified.
    pub(super) async fn unlock(&self, call: &S3Call<'_>, head: &mut ObjectHead, needs_key: bool) -> StoreResult<Option<DataKey>> {
        let key = if needs_key || self.customer.is_some() { self.open(call.store(), &head.metadata).await? } else { None };
        reveal(key.as_ref(), &mut head.checksum)?;
        if let Some(part) = &mut head.part {
            reveal(key.as_ref(), &mut part.checksum)?;
        }
        Ok(key)
    }

    /// Like [`Self::open`], and decrypts the checksums of the upload's parts.
    pub(super) async fn unlock_parts(
        &self,
        call: &S3Call<'_>,
        upload: &FoundUpload,
        parts: &mut [FoundUploadPart],
    ) -> S3Result<Option<DataKey>> {
        let key = self.open(call.store(), &upload.attributes.metadata).await.map_err(upload_error)?;
        parts.iter_mut().try_for_each(|part| reveal(key.as_ref(), &mut part.checksum))?;
        Ok(key)
    }

    /// Generates the data key of a new version or upload, and adds it to the metadata.
    pub(super) async fn new_key(&self, store: &dyn ObjectStore, metadata: &mut ObjectMetadata) -> StoreResult<Option<NewKey>> {
        let Some(mode) = self.mode.clone() else { return Ok(None) };
        let key = NewKey::generate(mode, self.wrapping_key(store)).await?;
        key.attach(metadata);
        self.keep_key_arn(metadata)?;
        Ok(Some(key))
    }

    /// Adds the key's ARN to a new version or upload. Store format 2 has this record, and its gateways skip the entry (U1).
    pub(super) fn keep_key_arn(&self, metadata: &mut ObjectMetadata) -> StoreResult<()> {
        let Some(arn) = &self.key_arn else { return Ok(()) };
        let mut headers = metadata.attributes.get::<UploadHeadersRecord>()?.map_or_default(|kept| kept.headers.clone());
        headers.retain(|(name, _)| name != KEY_ARN_ENTRY);
        headers.push((KEY_ARN_ENTRY.to_owned(), arn.clone()));
        metadata.attributes.apply(AttributeChange::put(&UploadHeadersRecord { headers }));
        Ok(())
    }

    /// Wraps the source's data key for a copy, so that the copy can share the source's encrypted data. Returns `None` unless the
    /// same version of the same key wraps the data keys of the source and the copy.
    pub(super) async fn rewrap(
        &self,
        store: &dyn ObjectStore,
        source: &Self,
        record: &ObjectEncryptionRecord,
        key: &DataKey,
    ) -> StoreResult<Option<ObjectEncryptionRecord>> {
        let Some(mode) = self.mode.clone() else { return Ok(None) };
        if let (Some(own), Some(of_source)) = (&self.customer, &source.customer)
            && !own.key.matches(&of_source.key)
        {
            return Ok(None);
        }
        if std::mem::discriminant(&mode) != std::mem::discriminant(&record.mode) {
            return Ok(None);
        }
        let rewrapped = key.wrap(mode, self.wrapping_key(store)).await?;
        Ok((rewrapped.key_version == record.key_version).then_some(rewrapped))
    }

    /// Writes an object. The result has the checksum of the plaintext.
    pub(super) async fn put_object(
        &self,
        author: &Author,
        store: &dyn ObjectStore,
        mut request: PutObject,
        body: &mut dyn ObjectBody,
    ) -> StoreResult<Written> {
        let Some(key) = self.new_key(store, &mut request.metadata).await? else {
            return store.put_object(author, request, body).await;
        };
        let mut body = Box::new(key.encrypt(body)?);
        let written = store.put_object(author, request, &mut *body).await?;
        Ok(Written { checksum: body.checksum(), ..written })
    }

    /// Unwraps the data key of an upload that gets a part. There are no part checksums to decrypt.
    pub(super) async fn part_key(&self, call: &S3Call<'_>, upload: &FoundUpload) -> S3Result<Option<DataKey>> {
        self.unlock_parts(call, upload, &mut []).await
    }

    fn algorithm(&self) -> Option<&'static str> {
        match self.mode {
            Some(EncryptionMode::Store) => Some("AES256"),
            Some(EncryptionMode::Kms { .. }) => Some("aws:kms"),
            Some(EncryptionMode::Customer) | None => None,
        }
    }

    /// Sets the response headers that describe the encryption.
    pub(super) fn set_headers(&self, headers: &mut HeaderMap) {
        if let Some(algorithm) = self.algorithm() {
            headers.insert(ALGORITHM, HeaderValue::from_static(algorithm));
        }
        let mut set = |name, value: &str| response::set(headers, HeaderName::from_static(name), value.to_owned());
        if let Some(EncryptionMode::Kms { key, context, bucket_key, .. }) = &self.mode {
            set(KMS_KEY, self.key_arn.as_deref().or(key.as_deref()).unwrap_or(MANAGED_KEY));
            if let Some(context) = context {
                set(CONTEXT, context);
            }
            if *bucket_key {
                set(BUCKET_KEY, "true");
            }
        }
        if let Some(customer) = &self.customer {
            set(CUSTOMER.algorithm, "AES256");
            set(CUSTOMER.md5, &customer.md5);
            // An HTTP cache must not serve this response to a request without the key (C6).
            headers.append(VARY, HeaderValue::from_static(CUSTOMER.key));
        }
    }
}

/// Writes a part under its upload's key. The result has the checksum of the plaintext.
pub(super) async fn put_part(
    author: &Author,
    store: &dyn ObjectStore,
    key: Option<DataKey>,
    request: UploadPart,
    body: &mut dyn ObjectBody,
) -> StoreResult<FoundUploadPart> {
    let Some(key) = key else { return store.upload_part(author, request, body).await };
    let mut body = Box::new(key.encrypt_part(body, request.part_number)?);
    let part = store.upload_part(author, request, &mut *body).await?;
    Ok(FoundUploadPart { checksum: body.checksum(), ..part })
}

/// For an upload, AWS reports a wrong key as a bad request and not as a denial.
fn upload_error(error: StoreError) -> S3Error {
    match error {
        StoreError::Key(KeyRefusal::WrongCustomerKey) => {
            S3Error::invalid_request("The provided encryption parameters did not match the ones used originally.")
        }
        other => other.into(),
    }
}

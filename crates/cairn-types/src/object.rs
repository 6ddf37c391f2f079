//! The values that describe buckets, objects and uploads: names, versions, ETags, checksums and metadata.
//!
//! The catalog, the store and the S3 layer share them. They do not depend on XML or HTTP, but their text forms are those of S3.

use std::fmt;

use bytes::Bytes;

/// A tenant: a namespace for bucket names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct TenantId(pub u64);

impl TenantId {
    /// The tenant that every store has.
    pub const DEFAULT: TenantId = TenantId(0);
    /// Holds the buckets in the trash. It has no name, accounts or keys.
    pub const TRASH: TenantId = TenantId(u64::MAX);
}

/// The owner of buckets and keys: S3's canonical user id, shown as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountId(pub [u8; 32]);

/// A bucket's name: 3 to 63 bytes of `a-z`, `0-9`, `-` and `.`. It starts and ends with a letter or digit, contains no `..`, `.-`
/// or `-.`, and is not an IPv4 address (AWS, "General purpose bucket naming rules").
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName(Box<str>);

/// An invalid [`BucketName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a bucket name must have 3 to 63 characters of a-z, 0-9, '-' and '.', start and end with a letter or digit, and not be an IP address"
)]
pub struct InvalidBucketName;

/// An object's key: 1 to 1,024 bytes of UTF-8. Nothing is normalised: `//`, `..` and a trailing `/` are part of the key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(Box<str>);

/// Why an [`ObjectKey`] is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidObjectKey {
    /// The key is empty.
    #[error("an object key must not be empty")]
    Empty,
    /// More than [`ObjectKey::LENGTH_MAX`] bytes.
    #[error("an object key may have at most {} bytes; this one has {length}", ObjectKey::LENGTH_MAX)]
    TooLong {
        /// The key's length in bytes.
        length: usize,
    },
}

/// A version id. S3 clients see `null`, 32 hexadecimal digits, or the id that an import kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VersionId {
    /// The version that a bucket keeps while versioning was never enabled or is suspended.
    Null,
    /// A version written while versioning was enabled.
    Id([u8; 16]),
    /// An imported version whose id has another form.
    Foreign(crate::ForeignId),
}

/// An unguessable multipart upload id. Clients see 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(pub [u8; 16]);

/// An object's ETag, as in S3: the MD5 of its bytes, or the MD5 of its parts' MD5s with the number of parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ETag {
    /// The MD5 of the bytes or, if `part_count` is not 0, of the concatenated digests of the parts.
    pub digest: [u8; 16],
    /// 0 unless the object is a multipart upload. Otherwise 1 to 10,000, shown after a `-`.
    pub part_count: u32,
}

/// The checksum algorithms of S3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChecksumAlgorithm {
    /// CRC-32 (ISO-HDLC, as in zip), 4 bytes big-endian.
    Crc32,
    /// CRC-32C (Castagnoli), 4 bytes big-endian.
    Crc32c,
    /// CRC-64/NVME, 8 bytes big-endian.
    Crc64Nvme,
    /// SHA-1, 20 bytes.
    Sha1,
    /// SHA-256, 32 bytes.
    Sha256,
    /// SHA-512, 64 bytes.
    Sha512,
    /// MD5, 16 bytes, stored as a checksum in addition to the ETag.
    Md5,
    /// XXH64 without a seed, 8 bytes big-endian.
    Xxhash64,
    /// XXH3 of 64 bits without a seed, 8 bytes big-endian.
    Xxhash3,
    /// XXH3 of 128 bits without a seed, 16 bytes big-endian.
    Xxhash128,
}

/// What an object's checksum covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChecksumType {
    /// The object's bytes.
    FullObject,
    /// The concatenated checksums of the parts.
    Composite,
}

/// A checksum that was verified or computed when the bytes were written.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Checksum {
    algorithm: ChecksumAlgorithm,
    /// 0 for a full-object checksum. For a composite one, the number of parts, shown after a `-`.
    part_count: u32,
    value: [u8; ChecksumAlgorithm::LENGTH_MAX],
    /// The authentication tag, if the value is encrypted with the object's data key (C1).
    seal: Option<[u8; 16]>,
}

/// The headers that are stored with an object, with their values as received.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ObjectMetadata {
    /// `Content-Type`.
    pub content_type: Option<Bytes>,
    /// `Content-Encoding`, without `aws-chunked`.
    pub content_encoding: Option<Bytes>,
    /// `Content-Disposition`.
    pub content_disposition: Option<Bytes>,
    /// `Content-Language`.
    pub content_language: Option<Bytes>,
    /// `Cache-Control`.
    pub cache_control: Option<Bytes>,
    /// `Expires`.
    pub expires: Option<Bytes>,
    /// `x-amz-website-redirect-location`.
    pub website_redirect_location: Option<Bytes>,
    /// `x-amz-meta-*`: lowercase names without the prefix, and values, sorted by name.
    pub user: Vec<(Bytes, Bytes)>,
    /// Typed records that Cairn keeps with the version, such as an ACL or encryption parameters. They are not headers, and a copy
    /// does not inherit them.
    pub attributes: crate::records::ExtendedAttributes,
}

impl BucketName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the text is a valid bucket name.
    #[must_use]
    pub fn is_valid(text: &str) -> bool {
        let bytes = text.as_bytes();
        let alphanumeric = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        (3..=63).contains(&bytes.len())
            && bytes.iter().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.'))
            && alphanumeric(bytes.first())
            && alphanumeric(bytes.last())
            && !bytes.windows(2).any(|pair| matches!(pair, b".." | b".-" | b"-."))
            && text.parse::<std::net::Ipv4Addr>().is_err()
    }
}

impl std::str::FromStr for BucketName {
    type Err = InvalidBucketName;

    fn from_str(text: &str) -> Result<Self, InvalidBucketName> {
        if Self::is_valid(text) { Ok(Self(text.into())) } else { Err(InvalidBucketName) }
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl ObjectKey {
    /// The maximum length of a key in bytes (AWS, "Naming Amazon S3 objects").
    pub const LENGTH_MAX: usize = 1024;

    /// The key as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The key's bytes, which determine the listing order.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl TryFrom<String> for ObjectKey {
    type Error = InvalidObjectKey;

    fn try_from(text: String) -> Result<Self, InvalidObjectKey> {
        match text.len() {
            0 => Err(InvalidObjectKey::Empty),
            length if length > Self::LENGTH_MAX => Err(InvalidObjectKey::TooLong { length }),
            _ => Ok(Self(text.into_boxed_str())),
        }
    }
}

impl std::str::FromStr for ObjectKey {
    type Err = InvalidObjectKey;

    fn from_str(text: &str) -> Result<Self, InvalidObjectKey> {
        Self::try_from(text.to_owned())
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", &*self.0)
    }
}

impl VersionId {
    /// Parses `null` or 32 lowercase hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == "null" { Some(Self::Null) } else { parse_hexadecimal(text).map(Self::Id) }
    }

    /// Like [`VersionId::parse`], and accepts the ids of other services, which only an imported bucket has.
    #[must_use]
    pub fn parse_any(text: &str) -> Option<Self> {
        Self::parse(text).or_else(|| crate::ForeignId::parse(text.as_bytes()).map(Self::Foreign))
    }
}

impl UploadId {
    /// Parses 32 lowercase hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        parse_hexadecimal(text).map(Self)
    }
}

impl AccountId {
    /// Parses 64 lowercase hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        parse_hexadecimal(text).map(Self)
    }

    /// The account's number. Policies store it, so its derivation never changes (ADR 37).
    #[must_use]
    pub fn number(self) -> AccountNumber {
        AccountNumber(self.0.iter().fold(0, |number, byte| (number * 256 + u64::from(*byte)) % 10_u64.pow(12)))
    }

    /// Whether `text` is this canonical ID or the account's number.
    #[must_use]
    pub fn is_named_by(self, text: &str) -> bool {
        Self::parse(text) == Some(self) || AccountNumber::parse(text) == Some(self.number())
    }
}

/// What AWS calls an account ID: twelve decimal digits. It is the remainder of the canonical ID, divided by 10^12.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountNumber(u64);

impl AccountNumber {
    /// Parses exactly twelve digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() != 12 || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        text.parse().ok().map(Self)
    }
}

impl fmt::Display for AccountNumber {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:012}", self.0)
    }
}

impl ETag {
    /// The ETag of an object that is not a multipart upload.
    #[must_use]
    pub fn of_bytes(md5: [u8; 16]) -> Self {
        Self { digest: md5, part_count: 0 }
    }

    /// Parses an unquoted ETag: 32 hexadecimal digits, optionally followed by `-` and the number of parts.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (digest, part_count) = match text.split_once('-') {
            None => (text, 0),
            Some((digest, count)) => {
                let canonical = !count.starts_with('0') && count.bytes().all(|byte| byte.is_ascii_digit());
                if !canonical {
                    return None;
                }
                (digest, count.parse().ok()?)
            }
        };
        Some(Self { digest: parse_hexadecimal(digest)?, part_count })
    }
}

impl ChecksumAlgorithm {
    /// All algorithms.
    pub const ALL: [ChecksumAlgorithm; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::Xxhash64,
        Self::Xxhash3,
        Self::Xxhash128,
    ];

    /// Bytes in the longest value.
    pub const LENGTH_MAX: usize = 64;

    /// Bytes in a value.
    #[must_use]
    pub fn length(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::Xxhash64 | Self::Xxhash3 => 8,
            Self::Md5 | Self::Xxhash128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// S3's name, as in `x-amz-checksum-algorithm`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
            Self::Md5 => "MD5",
            Self::Xxhash64 => "XXHASH64",
            Self::Xxhash3 => "XXHASH3",
            Self::Xxhash128 => "XXHASH128",
        }
    }
}

impl ChecksumType {
    /// S3's name, as in `x-amz-checksum-type`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }
}

impl Checksum {
    /// A full-object checksum, or `None` if the value has the wrong length.
    #[must_use]
    pub fn full_object(algorithm: ChecksumAlgorithm, value: &[u8]) -> Option<Self> {
        Self::new(algorithm, value, 0)
    }

    /// A composite checksum of `part_count` parts, or `None` if the value has the wrong length or there are no parts.
    #[must_use]
    pub fn composite(algorithm: ChecksumAlgorithm, value: &[u8], part_count: u32) -> Option<Self> {
        if part_count == 0 { None } else { Self::new(algorithm, value, part_count) }
    }

    fn new(algorithm: ChecksumAlgorithm, value: &[u8], part_count: u32) -> Option<Self> {
        let mut own = [0; ChecksumAlgorithm::LENGTH_MAX];
        if value.len() != algorithm.length() {
            return None;
        }
        own.get_mut(..value.len())?.copy_from_slice(value);
        Some(Self { algorithm, part_count, value: own, seal: None })
    }

    /// This checksum with its value encrypted or decrypted, or `None` if the value has the wrong length.
    #[must_use]
    pub fn with_value(&self, value: &[u8], seal: Option<[u8; 16]>) -> Option<Self> {
        Self::new(self.algorithm, value, self.part_count).map(|checksum| Self { seal, ..checksum })
    }

    /// The authentication tag of a sealed checksum, whose value is ciphertext and must not be shown.
    #[must_use]
    pub fn seal(&self) -> Option<&[u8; 16]> {
        self.seal.as_ref()
    }

    /// The algorithm.
    #[must_use]
    pub fn algorithm(&self) -> ChecksumAlgorithm {
        self.algorithm
    }

    /// What it covers.
    #[must_use]
    pub fn checksum_type(&self) -> ChecksumType {
        if self.part_count == 0 { ChecksumType::FullObject } else { ChecksumType::Composite }
    }

    /// The number of parts that a composite checksum covers; 0 for a full-object one.
    #[must_use]
    pub fn part_count(&self) -> u32 {
        self.part_count
    }

    /// The value, in the algorithm's length.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        self.value.get(..self.algorithm.length()).unwrap_or_default()
    }
}

impl fmt::Debug for Checksum {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:", self.algorithm.name())?;
        write_hexadecimal(formatter, self.value())?;
        if self.part_count == 0 { Ok(()) } else { write!(formatter, "-{}", self.part_count) }
    }
}

impl fmt::Display for ETag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hexadecimal(formatter, &self.digest)?;
        if self.part_count == 0 { Ok(()) } else { write!(formatter, "-{}", self.part_count) }
    }
}

impl fmt::Debug for ETag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ETag({self})")
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => formatter.write_str("null"),
            Self::Id(bytes) => write_hexadecimal(formatter, bytes),
            Self::Foreign(id) => formatter.write_str(id.as_str()),
        }
    }
}

impl fmt::Debug for VersionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "VersionId({self})")
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hexadecimal(formatter, &self.0)
    }
}

impl fmt::Debug for UploadId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "UploadId({self})")
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hexadecimal(formatter, &self.0)
    }
}

impl fmt::Debug for AccountId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "AccountId({self})")
    }
}

/// Accepts only lower case, so that each id and ETag has one spelling.
fn parse_hexadecimal<const LENGTH: usize>(text: &str) -> Option<[u8; LENGTH]> {
    let mut out = [0; LENGTH];
    hex::decode_to_slice(text, &mut out).ok()?;
    (!text.bytes().any(|byte| byte.is_ascii_uppercase())).then_some(out)
}

fn write_hexadecimal(formatter: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    // No allocation, and one `write_str` per 32 bytes, because an ETag is formatted for every response.
    let mut buffer = [0_u8; 64];
    for piece in bytes.chunks(32) {
        let digits = &mut buffer[..piece.len() * 2];
        hex::encode_to_slice(piece, digits).map_err(|_| fmt::Error)?;
        formatter.write_str(std::str::from_utf8(digits).unwrap_or_default())?;
    }
    Ok(())
}

/// Whether a name is one DNS label that ends with a Kubernetes UID, like the names that COSI gives to buckets and accounts. No
/// other bucket gets such a name by chance, so it can be a public name of its bucket (A3).
#[must_use]
pub fn ends_with_uid(name: &str) -> bool {
    const UID_LENGTH: usize = 36;
    let uid = name.get(name.len().saturating_sub(UID_LENGTH)..).unwrap_or_default();
    let is_hexadecimal = uid.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    !name.contains('.') && is_hexadecimal && uid.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

#[cfg(test)]
mod tests;

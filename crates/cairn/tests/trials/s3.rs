//! The buckets, objects and listings of the tests that check responses against a model.

use cairn_testkit::s3_client::{BodyMode, Checksum, S3Client, S3Request, TestResponse, path};
use md5::{Digest, Md5};
use rand::RngExt;

use crate::common::{create_bucket, create_versioned_bucket};
use crate::seed::{self, Random};

/// An unversioned and a versioned bucket.
pub const BUCKETS: [&str; 2] = ["plain", "versioned"];

/// The minimum size of any part but the last (AWS, "Amazon S3 multipart upload limits").
pub const PART_BYTES_MIN: usize = 5 << 20;

pub async fn create_buckets(client: &S3Client) {
    create_bucket(client, BUCKETS[0]).await;
    create_versioned_bucket(client, BUCKETS[1]).await;
}

/// A request on a key of one of the [`BUCKETS`].
pub fn request_on(method: &str, bucket: usize, key: &str) -> S3Request {
    S3Request::new(method, path(BUCKETS[bucket], key))
}

/// Picks how a body is signed and framed.
pub fn random_mode(random: &mut Random) -> BodyMode {
    match random.random_range(0..4) {
        0 => BodyMode::Signed,
        1 => BodyMode::Unsigned,
        2 => BodyMode::ChunkedSigned(65_536),
        _ => BodyMode::ChunkedUnsignedTrailer(65_536, Checksum::Crc32c),
    }
}

/// The number and length of a body that derives from the seed.
pub type Piece = (u64, usize);

/// An MD5 in ETag format.
pub fn md5_of(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// Removes the quotes from an ETag in XML or in a header.
pub fn unquote(etag: &str) -> String {
    etag.replace("&quot;", "").replace('"', "")
}

/// An object as it was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The pieces of the body in order.
    pub pieces: Vec<Piece>,
    /// Its ETag, without quotes.
    pub etag: String,
}

impl Object {
    /// An object from a single PUT.
    pub fn single(piece: Piece, body: &[u8]) -> Self {
        Self { pieces: vec![piece], etag: md5_of(body) }
    }

    /// A multipart object. Its ETag is the MD5 of the parts' MD5s, and their count (AWS, "Checking object integrity").
    pub fn multipart(parts: &[(Piece, String)]) -> Self {
        let digests: Vec<u8> = parts.iter().flat_map(|(_, etag)| hex::decode(etag).unwrap()).collect();
        let etag = format!("{}-{}", md5_of(&digests), parts.len());
        Self { pieces: parts.iter().map(|(piece, _)| *piece).collect(), etag }
    }

    pub fn length(&self) -> usize {
        self.pieces.iter().map(|(_, length)| length).sum()
    }

    /// Whether it was uploaded in parts.
    pub fn is_multipart(&self) -> bool {
        self.etag.contains('-')
    }

    /// Verifies the ETag, length and bytes of a GET response. `range` is half-open and may exceed the object.
    pub fn verify(&self, seed: u64, response: &TestResponse, range: Option<(usize, usize)>) -> Result<(), String> {
        let etag = response.header("etag").map(unquote);
        if etag.as_deref() != Some(&self.etag) {
            return Err(format!("its ETag is {etag:?} and not {}", self.etag));
        }
        let (from, to) = range.map_or((0, self.length()), |(from, to)| (from.min(self.length()), to.min(self.length())));
        if response.body.len() != to - from {
            return Err(format!("{} bytes came, and not {}", response.body.len(), to - from));
        }
        let mut at = 0;
        let mut left = response.body.as_slice();
        for (number, length) in &self.pieces {
            let begin = from.clamp(at, at + length) - at;
            let end = to.clamp(at, at + length) - at;
            if begin < end {
                let (now, rest) = left.split_at(end - begin);
                if now != &seed::body(seed, *number, *length)[begin..end] {
                    return Err(format!("other bytes in its piece {number}"));
                }
                left = rest;
            }
            at += length;
        }
        Ok(())
    }
}

/// The keys of a page of objects, each with its ETag and size.
pub fn parse_objects(response: &TestResponse) -> impl Iterator<Item = (String, (String, String))> {
    let etags = response.elements("ETag").into_iter().map(|etag| unquote(&etag));
    response.elements("Key").into_iter().zip(etags.zip(response.elements("Size")))
}

/// One entry of a version listing.
pub struct Listed {
    pub id: String,
    pub is_latest: bool,
    /// ETag and size; none for a delete marker.
    pub object: Option<(String, String)>,
}

/// Parses versions and delete markers in response order, each with its key.
pub fn parse_versions(response: &TestResponse) -> Result<Vec<(String, Listed)>, String> {
    let text = response.text();
    let mut versions = Vec::new();
    for entry in text.split("<Version>").flat_map(|rest| rest.split("<DeleteMarker>")).skip(1) {
        let element = |name: &str| {
            let rest = entry.split(&format!("<{name}>")).nth(1)?;
            Some(rest.split(&format!("</{name}>")).next()?.to_owned())
        };
        let object = element("ETag").map(|etag| unquote(&etag)).zip(element("Size"));
        let (Some(key), Some(id), Some(latest)) = (element("Key"), element("VersionId"), element("IsLatest")) else {
            return Err(format!("an incomplete version entry: {entry}"));
        };
        versions.push((key, Listed { id, is_latest: latest == "true", object }));
    }
    Ok(versions)
}

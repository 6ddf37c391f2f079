//! Reads the bucket that an import copies, or that replication is compared with. It sends only GET and HEAD requests.

mod evidence;
mod listing;
mod object;

use std::sync::Arc;

use bytes::Bytes;
use cairn_s3_wire::client::{Request, header};
use cairn_s3_wire::text::date;
use cairn_s3_wire::xml::{self, Element};
use cairn_types::WallTime;
use http::{HeaderMap, Method};

pub use self::evidence::CurrentObject;
pub use self::listing::{Entry, SourceVersion, VERSIONS_SUFFIX, fuzz_listing, is_unlisted, unlisted};
pub use self::object::{DescribeOptions, Described, content_range, is_plain, not_gone, public_grants};
use crate::client::{Answer, S3Client};
use crate::{RemoteError, RemoteResult, Remotes};

/// The software of a source, by its `Server` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Software {
    Minio,
    Seaweedfs,
    /// Cairn or AWS. They read policies alike.
    Conformant,
    /// Anything else, or a proxy.
    Unknown,
}

impl Software {
    pub fn of(headers: &HeaderMap) -> Self {
        match header(headers, "server").and_then(|server| server.split([' ', '/']).next()) {
            Some("MinIO") => Self::Minio,
            Some("SeaweedFS") => Self::Seaweedfs,
            Some("Cairn" | "AmazonS3") => Self::Conformant,
            // A proxy replaces the header. Only MinIO has a host ID of this form.
            _ if header(headers, "x-amz-id-2").is_some_and(is_minio_host_id) => Self::Minio,
            _ => Self::Unknown,
        }
    }
}

fn is_minio_host_id(id: &str) -> bool {
    id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A bucket of an S3 remote.
#[derive(Clone)]
pub struct SourceBucket {
    pub client: Arc<S3Client>,
    pub name: String,
}

impl SourceBucket {
    pub async fn connect(remotes: &Remotes, remote: &str, name: &str) -> RemoteResult<Self> {
        Ok(Self { client: remotes.s3_client(remote).await?, name: name.to_owned() })
    }

    /// Reads a subresource of the bucket, such as `versioning`.
    pub async fn document(&self, subresource: &str) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        self.client.fetch(&Request::bucket(Method::GET, &self.name).subresource(subresource)).await
    }

    /// The source's clock, if it reveals it.
    pub async fn now(&self) -> RemoteResult<Option<WallTime>> {
        Ok(self.document("versioning").await?.ok().and_then(|(headers, _)| response_date(&headers)))
    }
}

/// The source's clock at a response, in whole seconds.
pub fn response_date(headers: &HeaderMap) -> Option<WallTime> {
    header(headers, "date").and_then(date::parse_http).map(|seconds| WallTime(seconds * 1000))
}

/// Parses a document that must have this root element.
pub fn parse(document: &[u8], root: &str) -> RemoteResult<Element> {
    xml::parse(document, root).map_err(|_| RemoteError::Invalid(format!("the remote's response is not a valid {root}")))
}

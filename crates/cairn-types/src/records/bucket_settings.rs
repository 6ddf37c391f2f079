//! Bucket settings that have their own rows, because they can be 64 KiB long and the bucket's record is decoded for every
//! request.

use crate::codec::{fields, numbered, record};

/// The tags of an object or bucket, sorted by their unique names.
pub type Tags = Vec<(String, String)>;

/// A bucket's tags. A bucket without any has no row.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct BucketTagsRecord {
    /// The tags.
    pub tags: Tags,
}

/// A method that a CORS rule can allow (AWS, "Elements of a CORS configuration").
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CorsMethod {
    /// `GET`.
    Get,
    /// `PUT`.
    Put,
    /// `POST`.
    Post,
    /// `DELETE`.
    Delete,
    /// `HEAD`.
    Head,
}

impl CorsMethod {
    /// All methods.
    pub const ALL: [Self; 5] = [Self::Get, Self::Put, Self::Post, Self::Delete, Self::Head];

    /// Its name in requests and XML.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
            Self::Head => "HEAD",
        }
    }

    /// The inverse of [`CorsMethod::name`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == text)
    }
}

/// A CORS rule. A pattern may contain one `*`, which matches any text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorsRule {
    /// The rule's name.
    pub id: Option<String>,
    /// Patterns of the allowed origins.
    pub allowed_origins: Vec<String>,
    /// The allowed methods.
    pub allowed_methods: Vec<CorsMethod>,
    /// Case-insensitive patterns of the allowed request headers.
    pub allowed_headers: Vec<String>,
    /// The response headers that the page may read.
    pub expose_headers: Vec<String>,
    /// How long the browser may cache the preflight response.
    pub max_age_seconds: Option<u32>,
}

/// A bucket's CORS rules. The first match applies. A bucket without rules has no row.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CorsRecord {
    /// The rules.
    pub rules: Vec<CorsRule>,
}

numbered!(CorsMethod, "a method" { 1 => Get, 2 => Put, 3 => Post, 4 => Delete, 5 => Head });
fields!(BucketTagsRecord { tags });
fields!(CorsRule { id, allowed_origins, allowed_methods, allowed_headers, expose_headers, max_age_seconds });
fields!(CorsRecord { rules });
record!(BucketTagsRecord, "bucket's tags");
record!(CorsRecord, "cors");

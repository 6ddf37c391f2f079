//! The `Resource` element.

use super::message::quote;
use super::pattern::{Pattern, PatternParser};
use super::size::allocated;
use super::text::Text;
use super::truth::Truth;
use super::{Input, PolicyKind};
use crate::{Request, ResourceType};

/// The bucket's name is `None` in a bucket policy. Such a policy sees only requests for its own bucket, and so it keeps applying
/// if the bucket is restored under another name.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Resource {
    Everything,
    Bucket(Option<String>),
    Objects(Option<String>, Pattern),
    /// A pattern for `BUCKET` or `BUCKET/KEY` that has a wildcard or a variable in the bucket's name.
    Path(Pattern),
}

/// Splits an ARN into its service, region, account and resource.
pub(super) fn split_arn(text: &str) -> Option<[&str; 4]> {
    let ["arn", "aws" | "aws-cn" | "aws-us-gov" | "*", service, region, account, resource] =
        text.splitn(6, ':').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some([service, region, account, resource])
}

/// Whether this is the ARN of an access point, or of another resource of S3 that Cairn lacks.
pub(super) fn is_lacking(text: &str) -> bool {
    const TYPES: [&str; 6] = ["access-grants", "accesspoint", "async-request", "job", "storage-lens", "storage-lens-group"];
    let Some(["s3", region, account, resource]) = split_arn(text) else { return false };
    // Require a real region or account. If both are empty or `*`, the text is also a valid ARN of objects in a bucket.
    [region, account].iter().any(|part| !matches!(*part, "" | "*"))
        && resource.split_once('/').is_some_and(|(kind, _)| TYPES.contains(&kind))
}

impl Resource {
    /// If `own_bucket` is set, the resource must be that bucket or objects in it.
    pub fn parse(text: &str, kind: PolicyKind, own_bucket: Option<&str>, patterns: &mut PatternParser) -> Result<Self, String> {
        let path = match split_arn(text) {
            _ if text == "*" => text,
            Some(["s3", "" | "*", "" | "*", path]) if !path.is_empty() && !path.starts_with('/') => path,
            _ => return Err(format!("invalid resource {}; use arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/KEY", quote(text))),
        };
        let (bucket, key) = path.split_once('/').map_or((path, None), |(bucket, key)| (bucket, Some(key)));
        if let Some(own) = own_bucket
            && !Pattern::glob(bucket).matches_fixed(own)
        {
            return Err(format!(
                "the resource {} is not in this bucket; use \"arn:aws:s3:::{own}\" or \"arn:aws:s3:::{own}/*\"",
                quote(text)
            ));
        }
        let name = (kind != PolicyKind::Bucket).then(|| bucket.to_owned());
        Ok(match key {
            _ if path == "*" => Self::Everything,
            _ if bucket.contains(['*', '?', '$']) => Self::Path(patterns.parse(path, true)?),
            None => Self::Bucket(name),
            Some(key) => Self::Objects(name, patterns.parse(key, true)?),
        })
    }

    /// Whether the resource can match one of this type.
    pub fn has_type(&self, resource_type: ResourceType) -> bool {
        match self {
            Self::Everything | Self::Path(_) => true,
            Self::Bucket(_) => resource_type == ResourceType::Bucket,
            Self::Objects(..) => resource_type == ResourceType::Object,
        }
    }

    pub fn owned_bytes(&self) -> usize {
        let of_name = |name: &Option<String>| allocated(name.as_deref().map_or(0, str::len));
        match self {
            Self::Everything => 0,
            Self::Bucket(name) => of_name(name),
            Self::Objects(name, pattern) => of_name(name) + pattern.owned_bytes(),
            Self::Path(pattern) => pattern.owned_bytes(),
        }
    }

    pub fn matches(&self, requested: &Requested<'_>, input: &Input<'_>) -> Truth {
        let Some(bucket) = requested.bucket else { return matches!(self, Self::Everything).into() };
        let (pattern, text) = match self {
            Self::Everything => return Truth::True,
            Self::Bucket(Some(name)) | Self::Objects(Some(name), _) if name != bucket => return Truth::False,
            Self::Bucket(_) => return (!requested.is_object).into(),
            Self::Objects(_, pattern) if requested.is_object => (pattern, &requested.key),
            Self::Objects(..) => return Truth::False,
            Self::Path(pattern) => (pattern, &requested.path),
        };
        if requested.is_prefix { pattern.matches_all_under(text, input) } else { pattern.matches(text, input).into() }
    }
}

/// The resource of a request. All policies of a user share it, so its texts are indexed only once.
pub(super) struct Requested<'a> {
    /// `None` if the request concerns no bucket.
    bucket: Option<&'a str>,
    is_object: bool,
    is_prefix: bool,
    key: Text<'a>,
    path: Text<'a>,
}

impl<'a> Requested<'a> {
    /// `path` is the result of [`path`], if any resource is a [`Resource::Path`].
    pub fn new(input: &Input<'a>, path: &'a str) -> Self {
        let request = input.request;
        let resource_type = request.action.resource_type();
        Self {
            bucket: if resource_type == ResourceType::Service { None } else { request.target.name() },
            is_object: resource_type == ResourceType::Object && request.key.is_some(),
            is_prefix: request.context.key_is_prefix(),
            key: Text::new(request.key.unwrap_or_default(), input.budget),
            path: Text::new(path, input.budget),
        }
    }
}

/// Returns the request's resource as `BUCKET` or `BUCKET/KEY`.
pub(super) fn path(request: &Request<'_>) -> String {
    let bucket = request.target.name().unwrap_or_default();
    match request.key {
        Some(key) if request.action.resource_type() == ResourceType::Object => [bucket, key].join("/"),
        _ => bucket.to_owned(),
    }
}

//! One spelling for each header value that a client can write in several ways.
//!
//! Both the request's value and the policy's patterns are normalized, so a client cannot avoid a `Deny` by its choice of
//! spelling.

use std::borrow::Cow;

use cairn_types::AccountId;

use super::key::{COPY_SOURCE, KMS_KEY, RETAIN_UNTIL, Value, parse_time};

/// Stands for a variable while a pattern is normalized. No header has this character.
const MASK: char = '\0';

/// Normalizes a value of the header with this lower-case name.
pub(super) fn of_value<'a>(header: &str, text: &'a str) -> Cow<'a, str> {
    match header {
        KMS_KEY => kms_key_name(text.trim().rsplit(':').next().unwrap_or_default()).into(),
        COPY_SOURCE => text.strip_prefix('/').unwrap_or(text).into(),
        RETAIN_UNTIL if text.contains('-') => parse_time(text).map_or(text.into(), |time| Value::Time(time).into_text()),
        _ if header.starts_with("x-amz-grant-") => grantees(text).into(),
        _ => text.into(),
    }
}

/// Normalizes a pattern for the header's value. The text within a variable stays as it is.
pub(super) fn of_pattern<'a>(header: &str, text: &'a str) -> Cow<'a, str> {
    if text.contains(MASK) {
        return text.into();
    }
    let (masked, variables) = mask_variables(text);
    // An ARN has five colons before its resource. A pattern that ends earlier, such as `arn:aws:kms:*`, matches every KMS key.
    let is_cut_short = masked.starts_with("arn:") && !masked.contains('/') && masked.matches(':').count() < 5;
    if header == KMS_KEY && is_cut_short && masked.ends_with('*') {
        return "*".into();
    }
    let normalized = of_value(header, &masked);
    // Only the start of a pattern can have been removed, so the last variables remain.
    let removed_count = variables.len().saturating_sub(normalized.matches(MASK).count());
    let mut remaining = variables.into_iter().skip(removed_count);
    let mut pattern = String::new();
    for part in normalized.split(MASK) {
        pattern.push_str(part);
        pattern.push_str(remaining.next().unwrap_or_default());
    }
    pattern.into()
}

/// Returns the text with [`MASK`] in the place of each variable, and the variables in their order.
fn mask_variables(text: &str) -> (String, Vec<&str>) {
    let mut masked = String::new();
    let mut variables = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find("${")
        && let Some(close) = rest[start..].find('}')
    {
        let (variable, after) = rest[start..].split_at(close + 1);
        masked.push_str(&rest[..start]);
        masked.push(MASK);
        variables.push(variable);
        rest = after;
    }
    masked.push_str(rest);
    (masked, variables)
}

/// Reduces `key/NAME` and `alias/NAME` to `NAME`. The rest of an ARN does not matter, because keys belong to the bucket's tenant.
fn kms_key_name(resource: &str) -> &str {
    // `aws/s3` is the name of the managed key.
    resource.split_once('/').filter(|(kind, _)| *kind != "aws").map_or(resource, |(_, name)| name)
}

/// Writes a list of grantees as `id=A,uri=B`.
fn grantees(list: &str) -> String {
    let grantee = |text: &str| match text.split_once('=') {
        Some((kind, name)) => format!("{}={}", kind.trim().to_ascii_lowercase(), name.trim()),
        None => text.trim().to_owned(),
    };
    list.replace('"', "").split(',').map(grantee).collect::<Vec<_>>().join(",")
}

/// Returns the object of a copy source that names a version. A pattern for an object covers its versions.
pub(super) fn without_version(source: &str) -> Option<&str> {
    let (object, version) = source.rsplit_once("?versionId=")?;
    cairn_types::VersionId::parse(version).map(|_| object)
}

/// Replaces a canonical ID, alone or in an ARN, with the account's number.
pub(super) fn with_account_number(text: &str) -> Option<String> {
    let id = text.split(':').nth(4).unwrap_or(text);
    AccountId::parse(id).map(|account| text.replacen(id, &account.number().to_string(), 1))
}

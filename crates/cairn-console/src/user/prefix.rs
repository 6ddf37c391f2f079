//! The prefix of a form: what the user means by the typed text, and how many objects it matches.

use cairn_admin_client::count;
use http::StatusCode;
use serde_json::json;

use super::InBucket;
use super::listing::{Kind, Listing, Query};
use crate::reply::{Outcome, Problem, Reply};
use crate::visit::Fields;

const COUNTED_MAX: usize = 10_000;
const ADVICE: &str =
    "A prefix is the literal start of a name, such as img/. It has no wildcards, and * alone means the whole bucket.";

/// The prefix that a form applies to.
pub async fn chosen(bucket: &InBucket<'_>) -> Outcome<String> {
    match settled(bucket.fields)? {
        Some(prefix) => Ok(prefix),
        None => meant(bucket, bucket.fields.exact("prefix")).await,
    }
}

/// The same for an administrator, who cannot check the bucket's names. The prefix of an edited rule stays unless it is changed.
pub fn chosen_without_listing(bucket: &str, fields: &Fields) -> Outcome<String> {
    let typed = fields.exact("prefix");
    let meant = if typed == fields.exact("saved_prefix") { Some(typed) } else { plain(bucket, typed) };
    settled(fields)?.or(meant.map(str::to_owned)).ok_or_else(|| Problem::invalid(format!("Cannot use “{typed:.64}”. {ADVICE}")))
}

/// A prefix that needs no correction. The whole bucket must be chosen with `*`, so that a forgotten field cannot select it.
fn settled(fields: &Fields) -> Outcome<Option<String>> {
    match fields.exact("prefix") {
        "" => Err(Problem::invalid("Enter a prefix, or * for the whole bucket.")),
        all if all.trim() == "*" => Ok(Some(String::new())),
        // The user has confirmed the result of `describe`.
        typed => Ok(fields.has("confirmed").then(|| typed.to_owned())),
    }
}

/// Corrects a prefix that is written as a path or a pattern, unless names in the bucket really start that way.
pub async fn meant(bucket: &InBucket<'_>, typed: &str) -> Outcome<String> {
    let plain = plain(bucket.name, typed);
    if plain == Some(typed) || first(bucket, typed, 1).await?.is_some_and(|listing| !listing.entries.is_empty()) {
        return Ok(typed.to_owned());
    }
    plain.map(str::to_owned).ok_or_else(|| Problem::invalid(format!("No name starts with “{typed:.64}”. {ADVICE}")))
}

/// Returns `None` if no prefix is left, or if it would still be a pattern.
fn plain<'a>(bucket: &str, typed: &'a str) -> Option<&'a str> {
    let text = typed.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let in_bucket = |start| text.strip_prefix(start)?.strip_prefix(bucket)?.strip_prefix('/');
    let text = in_bucket("s3://").or_else(|| in_bucket("arn:aws:s3:::")).unwrap_or(text);
    let text = text.trim_start_matches("./").trim_start_matches('/').trim_end_matches('*');
    Some(text).filter(|text| !text.is_empty() && !text.contains('*') && !text.contains("://"))
}

/// Returns `None` if the key may not list the prefix.
async fn first(bucket: &InBucket<'_>, prefix: &str, limit: usize) -> Outcome<Option<Listing>> {
    match (Query { kind: Kind::Objects, prefix, has_folders: false }).first(bucket, limit).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => Ok(None),
        listing => listing.map(Some),
    }
}

/// Responds with the words of the confirmation that precedes saving a form.
pub async fn describe(bucket: &InBucket<'_>) -> Outcome {
    let prefix = chosen(bucket).await?;
    let matches = match first(bucket, &prefix, COUNTED_MAX).await? {
        None => "Your key cannot count the objects that match.".to_owned(),
        Some(listing) if listing.entries.is_empty() => "No object matches now.".to_owned(),
        Some(Listing { entries, next }) => {
            let counted = count(entries.len() as u64, "object matches", "objects match");
            format!("{}{counted} now.", if next.is_some() { "More than " } else { "" })
        }
    };
    Ok(confirmation(&prefix, &matches))
}

pub fn confirmation(prefix: &str, matches: &str) -> Reply {
    let (prefix, scope) = match prefix {
        "" => ("*", "all objects in the bucket".to_owned()),
        prefix => (prefix, format!("all objects whose names start with “{prefix}”")),
    };
    Reply::Json(json!({ "prefix": prefix, "scope": scope, "matches": matches }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_patterns_become_prefixes_but_never_the_whole_bucket() {
        for typed in ["img/", "img/*", "/img/", "img/ ", " ./img/**", "s3://site/img/", "arn:aws:s3:::site/img/*"] {
            assert_eq!(plain("site", typed), Some("img/"), "{typed}");
        }
        for typed in ["/", "/*", " ", "*.jpg", "img/*.jpg", "s3://site/", "s3://other/img/"] {
            assert_eq!(plain("site", typed), None, "{typed}");
        }
    }
}

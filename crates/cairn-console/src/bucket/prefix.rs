//! The prefix of a form: what the user means by the typed text, and how many objects it matches.

use cairn_admin_client::count;
use cairn_policy::Action;
use http::StatusCode;
use serde_json::json;

use super::BucketPage;
use crate::reply::{Outcome, Problem, Reply};
use crate::user::InBucket;
use crate::user::listing::{Kind, Listing, Query};
use crate::visit::Fields;

const COUNTED_MAX: usize = 10_000;
const ADVICE: &str =
    "A prefix is the literal start of a name, such as img/. It has no wildcards, and * alone means the whole bucket.";

/// The prefix that a form applies to. An edited rule's saved prefix is not corrected unless the user has changed it.
pub async fn chosen(page: &BucketPage<'_>) -> Outcome<String> {
    let fields = &page.visit.fields;
    let typed = fields.exact("prefix");
    match settled(fields)? {
        Some(prefix) => Ok(prefix),
        None if typed == fields.exact("saved_prefix") => Ok(typed.to_owned()),
        None => meant(page, typed).await,
    }
}

/// The access key that lists the bucket, to compare a prefix with the names in it. An administrator's temporary key only serves
/// the object browser.
fn lister<'p>(page: &'p BucketPage<'_>) -> Option<&'p InBucket<'p>> {
    page.key.as_ref().filter(|key| page.admin.is_none() || key.offers(Action::ListBucket, ""))
}

/// Returns the form's prefix if it needs no correction, and otherwise `None`. The whole bucket must be chosen with `*`, so that a
/// forgotten field cannot select it.
fn settled(fields: &Fields) -> Outcome<Option<String>> {
    let typed = fields.exact("prefix");
    if typed.is_empty() {
        return Err(Problem::invalid("Enter a prefix, or * for the whole bucket."));
    }
    if typed.trim() == "*" {
        return Ok(Some(String::new()));
    }
    // The user has confirmed the result of `describe`.
    Ok(if fields.has("confirmed") { Some(typed.to_owned()) } else { None })
}

/// Corrects a prefix that is written as a path or a pattern, unless names in the bucket really start that way.
pub async fn meant(page: &BucketPage<'_>, typed: &str) -> Outcome<String> {
    let plain = plain(page.name, typed);
    if plain == Some(typed) {
        return Ok(typed.to_owned());
    }
    let key = lister(page);
    if let Some(key) = key
        && let Some(listing) = first(key, typed, 1).await?
        && !listing.entries.is_empty()
    {
        return Ok(typed.to_owned());
    }
    let cause = if key.is_some() { "No name starts with" } else { "Cannot use" };
    plain.map(str::to_owned).ok_or_else(|| Problem::invalid(format!("{cause} “{typed:.64}”. {ADVICE}")))
}

/// Strips the syntax of a URL, an ARN, a path or a pattern from a prefix. Returns `None` if no prefix is left, or if it would
/// still be a pattern.
fn plain<'a>(bucket: &str, typed: &'a str) -> Option<&'a str> {
    let text = typed.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let in_bucket = |start| text.strip_prefix(start)?.strip_prefix(bucket)?.strip_prefix('/');
    let text = in_bucket("s3://").or_else(|| in_bucket("arn:aws:s3:::")).unwrap_or(text);
    let text = text.trim_start_matches("./").trim_start_matches('/').trim_end_matches('*');
    if text.is_empty() || text.contains('*') || text.contains("://") { None } else { Some(text) }
}

/// Lists the first `limit` objects under a prefix. Returns `None` if the key may not list the prefix.
async fn first(bucket: &InBucket<'_>, prefix: &str, limit: usize) -> Outcome<Option<Listing>> {
    let query = Query { kind: Kind::Objects, prefix, has_folders: false };
    match query.first(bucket, limit).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN => Ok(None),
        listing => listing.map(Some),
    }
}

/// Responds with the words of the confirmation that precedes saving a form.
pub async fn describe(page: &BucketPage<'_>) -> Outcome {
    let prefix = chosen(page).await?;
    let conditions = page.visit.fields.exact("conditions").trim_start_matches([',', ' ']);
    let Some(key) = lister(page) else { return Ok(confirmation(&prefix, conditions, "")) };
    let matches = match first(key, &prefix, COUNTED_MAX).await? {
        None => "Your key cannot count the objects that match.".to_owned(),
        Some(listing) if listing.entries.is_empty() => "No object matches now.".to_owned(),
        Some(Listing { entries, next }) => {
            let counted = count(entries.len() as u64, "object matches", "objects match");
            let caveat = if conditions.is_empty() { "" } else { " That count ignores tags and sizes." };
            format!("{}{counted} now.{caveat}", if next.is_some() { "More than " } else { "" })
        }
    };
    Ok(confirmation(&prefix, conditions, &matches))
}

/// `conditions` describes the tags and sizes that an edited rule requires too.
fn confirmation(prefix: &str, conditions: &str, matches: &str) -> Reply {
    let objects = if conditions.is_empty() { "all objects".to_owned() } else { format!("only the objects ({conditions})") };
    let (prefix, scope) = match prefix {
        "" => ("*", format!("{objects} in the bucket")),
        prefix => (prefix, format!("{objects} whose names start with “{prefix}”")),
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

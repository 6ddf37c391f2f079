//! Parses `ListObjectsV2` responses by hand, because a load generator must spend less on XML than the service does. Benchmark
//! keys need no XML escaping.

use anyhow::{Context as _, ensure};

/// A page of a listing.
pub struct Page<'text> {
    /// The keys, in response order.
    pub keys: Vec<&'text str>,
    /// The continuation token.
    pub continuation: Option<&'text str>,
}

/// Parses a page.
///
/// # Errors
/// If an element is not closed, or `IsTruncated` disagrees with the presence of a token.
pub fn page(text: &str) -> anyhow::Result<Page<'_>> {
    let keys = keys(text, "ListBucketResult")?;
    let continuation = element(text, "NextContinuationToken");
    let is_truncated = element(text, "IsTruncated") == Some("true");
    ensure!(is_truncated == continuation.is_some(), "IsTruncated disagrees with NextContinuationToken");
    Ok(Page { keys, continuation })
}

/// The keys of a response with this root element, in order.
///
/// # Errors
/// If an element is not closed.
pub fn keys<'text>(text: &'text str, root: &str) -> anyhow::Result<Vec<&'text str>> {
    ensure!(text.contains(&format!("</{root}>")), "the listing is truncated");
    let mut keys = Vec::with_capacity(1000);
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("<Key>") {
        let (key, after) = after.split_once("</Key>").context("a Key element is not closed")?;
        keys.push(key);
        rest = after;
    }
    Ok(keys)
}

fn element<'text>(text: &'text str, name: &str) -> Option<&'text str> {
    let (_, after) = text.split_once(&format!("<{name}>"))?;
    after.split_once('<').map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn parses_keys_and_token() {
        let text = "<ListBucketResult><Name>b</Name><IsTruncated>true</IsTruncated><NextContinuationToken>t0</NextContinuationToken>\
                    <Contents><Key>b</Key></Contents><Contents><Key>a</Key></Contents></ListBucketResult>";
        let page = page(text).unwrap();
        assert_eq!((page.keys, page.continuation), (vec!["b", "a"], Some("t0")));
    }

    #[test]
    fn incomplete_page_is_an_error() {
        for text in [
            "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>b</Key></Contents>",
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        ] {
            assert!(page(text).is_err(), "{text}");
        }
    }
}

//! Searches the names under a folder for a part, ignoring case. A request does one step, and `assets/listing.js` sends the next.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::InBucket;
use super::listing::{self, Kind};
use super::selection::{Cursor, Selection};
use crate::reply::{Outcome, Problem};
use crate::values::{Values, values};

const LISTINGS_PER_STEP: usize = 5;
/// The page stops after this many names, until the user asks for more.
const NAMES_PER_RUN: u64 = 1_000_000;
/// A form in which all matches are selected stays within the limit on its fields.
const MATCHES_MAX: usize = 1000;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct SearchProgress {
    #[schemars(skip)]
    cursor: Cursor,
    names: u64,
    matches: usize,
}

pub async fn step(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let fields = bucket.fields;
    // Users write patterns such as *.jpg, so stars at either end are dropped, unless the text has nothing else.
    let typed = fields.typed("search").ok_or_else(|| Problem::invalid("Enter a part of a name."))?;
    let without_stars = typed.trim_matches('*');
    let part = if without_stars.is_empty() { typed.to_lowercase() } else { without_stars.to_lowercase() };
    let selection = Selection::of(bucket, if fields.has("versions") { Kind::Versions } else { Kind::Objects })?;
    let mut progress: SearchProgress = fields.parsed("progress", |text| serde_json::from_str(text))?.unwrap_or_default();
    let runs = progress.names / NAMES_PER_RUN;
    let room = MATCHES_MAX.saturating_sub(progress.matches);
    let mut matches = Vec::new();
    for _ in 0..LISTINGS_PER_STEP {
        let entries = selection.entries(bucket, &mut progress.cursor, listing::ENTRIES_MAX).await?;
        progress.names = progress.names.saturating_add(entries.len() as u64);
        matches.extend(entries.into_iter().filter(|entry| selection.relative(&entry.key).to_lowercase().contains(&part)));
        if !matches.is_empty() {
            break;
        }
    }
    let has_more_matches = matches.len() > room;
    matches.truncate(room);
    progress.matches += matches.len();
    let continues = !has_more_matches && !selection.is_finished(&progress.cursor);
    Ok(values! {
        url: bucket.url(), folder: selection.base, entries: matches,
        next: continues.then(|| json!(progress).to_string()), more_matches: has_more_matches,
        pauses: progress.names / NAMES_PER_RUN > runs, progress,
    })
}

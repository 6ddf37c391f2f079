//! `cairn admin bucket history`.

use std::fmt::Write as _;
use std::time::Duration;

use cairn_admin_api::{BucketHistory, HistoryFilter, HistoryItem, LIST_LIMIT_MAX, Limit, endpoints};
use cairn_config::command::{complete, option};
use cairn_config::value::past_time;
use clap::Args;

use crate::output::Output;
use crate::render::{count, minute, printable, row, table_of};
use crate::{Client, ClientResult};

/// The arguments of `cairn admin bucket history`.
#[derive(Debug, Clone, Args)]
pub struct HistoryArguments {
    /// The bucket's name [default: all buckets of the tenant]
    #[arg(value_name = "BUCKET")]
    name: Option<String>,
    /// The tenant [default: the default tenant]
    #[arg(long)]
    tenant: Option<String>,
    /// Only the changes of this key
    #[arg(long, group = "selection", allow_hyphen_values = true)]
    key: Option<String>,
    /// Only the changes of keys that start with this
    #[arg(long, group = "selection", allow_hyphen_values = true, value_parser = crate::arguments::prefix)]
    prefix: Option<String>,
    /// Only the changes of the bucket and its settings
    #[arg(long, group = "selection")]
    settings: bool,
    /// Only the changes that were made with this access key or its temporary credentials
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// Nothing before this time, such as "2027-01-31 18:00" (UTC) or "2h ago"
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// The most changes to show
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = cairn_config::value::count_in(1..=u32::MAX))]
    limit: u32,
}

pub(super) async fn run(client: &Client, output: Output, arguments: HistoryArguments) -> ClientResult<()> {
    let HistoryArguments { name, tenant, key, prefix, settings, access_key_id, since, limit } = arguments;
    let only = settings.then(|| "settings".to_owned());
    let mut filter = HistoryFilter { tenant, key, prefix, only, access_key_id, since, ..HistoryFilter::default() };
    let mut all = BucketHistory::default();
    loop {
        filter.limit = Limit((limit - all.items.len() as u32).min(LIST_LIMIT_MAX));
        let page = match &name {
            Some(name) => client.call(endpoints::ListBucketHistory(name.clone(), filter.clone())).await?,
            None => client.call(endpoints::ListTenantHistory(filter.clone())).await?,
        };
        all.items.extend(page.items);
        all.next = page.next;
        all.coverage = all.coverage.or(page.coverage);
        if all.next.is_none() || all.items.len() >= limit as usize {
            break;
        }
        filter.after.clone_from(&all.next);
    }
    all.items.sort_by(|first, second| second.time.cmp(&first.time));
    output.verbatim(&all, || {
        let advice = name.as_deref().and_then(|name| rewind_advice(name, &all, &filter));
        render(&all, &filter) + advice.as_deref().unwrap_or_default()
    })
}

/// The time one second before `time`. Both are in ISO 8601, and `time` is in UTC.
fn second_before(time: &str) -> Option<String> {
    let earlier = past_time(time, Duration::MAX).ok()?.checked_sub(Duration::from_secs(1))?;
    Some(cairn_s3_wire::text::date::iso8601_string(earlier.as_millis().try_into().ok()?))
}

/// How to undo the deletions and overwrites that are shown, if there are any.
fn rewind_advice(bucket: &str, history: &BucketHistory, filter: &HistoryFilter) -> Option<String> {
    let oldest = history.items.iter().rfind(|item| item.key.is_some() && item.result != "restored")?;
    if history.next.is_some() {
        return Some(
            "The changes may have begun earlier. Before a rewind, raise --limit until the oldest is shown.\n".to_owned(),
        );
    }
    // An entry's time is just after its commit, so a rewind to that time would keep the change.
    let to = second_before(&oldest.time)?;
    let named = |name: &str, value: Option<&str>| value.filter(|text| !text.is_empty()).map_or_default(|text| option(name, text));
    let tenant = named("--tenant", filter.tenant.as_deref());
    let command = complete(&format!("run: cairn admin bucket rewind {bucket}{tenant} --to {to}"));
    // A key can look like a command, so it is added after the completion.
    let (prefix, key) = (named("--prefix", filter.prefix.as_deref()), named("--key", filter.key.as_deref()));
    Some(format!("To preview a rewind to just before the oldest deletion or overwrite shown, {command}{prefix}{key}\n"))
}

fn cells(item: &HistoryItem) -> Vec<String> {
    // The first 19 characters of an ISO 8601 time end with the seconds.
    let time = item.time.get(..19).unwrap_or(&item.time).replace('T', " ");
    let caller = item.session.as_ref().map_or_else(|| item.caller.clone(), |session| format!("{} ({session})", item.caller));
    let [access_key_id, address, version_id, key] =
        [&item.access_key_id, &item.address, &item.version_id, &item.key].map(|text| printable(text.as_deref().unwrap_or("-")));
    let key = match (&item.bucket_name, &item.key) {
        (Some(bucket), Some(_)) => format!("{bucket}/{key}"),
        (Some(bucket), None) => bucket.clone(),
        (None, _) => key,
    };
    let key = match &item.detail {
        Some(detail) => format!("{key} ({})", printable(detail)),
        None => key,
    };
    row([&time, &item.operation, &item.result, &printable(&caller), &access_key_id, &address, &version_id, &key])
}

fn render(history: &BucketHistory, filter: &HistoryFilter) -> String {
    let header = ["TIME (UTC)", "OPERATION", "RESULT", "CALLER", "ACCESS KEY", "FROM", "VERSION", "KEY"];
    let if_empty = if filter.access_key_id.is_some() {
        "No such change with this access key is recorded. Check its spelling. The history has no reads and no new objects.\n"
    } else if filter.key.is_some() {
        "No deletion of this key is recorded, and no overwrite. Check its spelling with --prefix.\n"
    } else {
        "No such change is recorded.\n"
    };
    let mut text = table_of(&history.items, if_empty, header, cells) + "\n";
    if history.next.is_some() {
        let shown = count(history.items.len() as u64, "change is", "changes are");
        let _ = writeln!(text, "Only the newest {shown} shown. Raise --limit to see more.");
    }
    if let Some(coverage) = &history.coverage {
        let overwrites = match &coverage.overwrites_since {
            Some(since) => format!("It has overwrites since {} UTC.", minute(since)),
            None => "It has no overwrites before store format 6.".to_owned(),
        };
        let _ = writeln!(text, "The history covers the time since {} UTC. {overwrites}", minute(&coverage.since));
        for gap in coverage.gaps.iter().chain(&coverage.overwrite_gaps) {
            let _ = writeln!(text, "Warning: {}.", printable(&gap.message));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_time_is_one_second_earlier() {
        assert_eq!(second_before("2027-01-31T18:00:00.042Z").unwrap(), "2027-01-31T17:59:59.042Z");
        assert_eq!(second_before("2027-01-01T00:00:00.500Z").unwrap(), "2026-12-31T23:59:59.500Z");
    }
}

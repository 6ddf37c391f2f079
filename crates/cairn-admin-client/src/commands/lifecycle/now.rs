//! `cairn admin lifecycle set` with the value `now`, which deletes once and stores no rule.

use cairn_admin_api::{ExpireNow, LifecycleCounts, LifecyclePreview, PurgedVersions, endpoints};
use serde::Serialize;

use crate::arguments::NOT_APPLIED;
use crate::commands::bucket_access::BucketArguments;
use crate::commands::undo;
use crate::output::Output;
use crate::render::{bytes, number, printable, row, table};
use crate::{Client, ClientResult};

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    total: LifecyclePreview,
    kept: PurgedVersions,
}

pub(super) async fn run(client: &Client, output: Output, bucket: &BucketArguments, mut request: ExpireNow) -> ClientResult<()> {
    let mut total = LifecyclePreview::default();
    loop {
        let part = client.call(bucket.change(endpoints::ExpireNow, request.clone())).await?;
        total.counts += part.counts;
        total.warnings = part.warnings;
        request.after = part.next;
        if request.after.is_none() {
            break;
        }
        output.remark(&format!("Examined {} so far.", number(total.counts.examined)));
    }
    // The pass keeps the versions that it deletes (V1), so the purge follows it.
    let kept = if request.noncurrent_versions {
        undo::purge(client, output, bucket, request.prefix.clone(), request.apply).await?
    } else {
        PurgedVersions::default()
    };
    let text = super::warned(&total.warnings) + &report(&bucket.name, &request, &total.counts, &kept);
    output.verbatim(&Report { total, kept }, || text)
}

fn report(bucket: &str, request: &ExpireNow, counts: &LifecycleCounts, purged: &PurgedVersions) -> String {
    let mut rows = vec![row(["WHAT", "COUNT", "SIZE"])];
    if request.noncurrent_versions {
        rows.push(row(["Noncurrent versions", &number(counts.deleted), &bytes(counts.deleted_bytes)]));
        rows.push(row(["Delete markers", &number(counts.markers_removed), "-"]));
        rows.push(row(["Versions kept for a rewind", &number(purged.versions), &bytes(purged.bytes)]));
    }
    if request.uploads {
        rows.push(row(["Incomplete uploads, also running ones", &number(counts.uploads_aborted), "-"]));
    }
    let place = request.prefix.as_ref().map_or_default(|prefix| format!(" under \"{}\"", printable(prefix)));
    let verb = if request.apply { "Permanently deleted" } else { "This would permanently delete" };
    let kept = [
        (counts.locked, "Kept because of Object Lock"),
        (counts.skipped, "Kept because their replication is unfinished, or their keys have just changed"),
    ];
    let kept = kept.into_iter().filter(|(count, _)| *count > 0).map(|(count, why)| format!("{why}: {}.\n", number(count)));
    let end = if counts.deleted + counts.markers_removed + counts.uploads_aborted + purged.versions == 0 {
        "There is nothing to delete.\n"
    } else if request.apply {
        "The disks get the space back in the background.\n"
    } else {
        NOT_APPLIED
    };
    format!("{verb} from {bucket}{place}:\n\n{}\n{}{end}", table(&rows), kept.collect::<String>())
}

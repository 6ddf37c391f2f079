//! `cairn admin replication lock`: previews and sets the locks that existing replicas lack (N10).

use std::fmt::Write as _;

use cairn_admin_api::{DestinationLocks, LockReplicas, LockedPage, ReplicaLock, endpoints};
use clap::Args;
use serde::Serialize;

use super::incomplete;
use super::report::default_retention;
use crate::arguments::Confirmation;
use crate::commands::bucket_access::BucketArguments;
use crate::output::Output;
use crate::progress::Progress;
use crate::render::{count, minute, number, row, table_of};
use crate::{Client, ClientResult};

/// The most replicas that are listed. All are counted.
const LISTED_MAX: usize = 1000;

/// The arguments of `cairn admin replication lock`.
#[derive(Debug, Clone, Args)]
pub struct LockArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// Only keys that start with this
    #[arg(long, value_parser = crate::arguments::prefix)]
    prefix: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The sums of the [`LockedPage`]s.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    applied: bool,
    locks: DestinationLocks,
    locked: u64,
    exempt: u64,
    missing: u64,
    unlocked: u64,
    /// The number of unlocked replicas whose lock could not be set.
    failed: u64,
    /// The latest retain-until date among all unlocked replicas.
    until: Option<String>,
    /// Up to [`LISTED_MAX`] replicas. A preview lists the unlocked ones. With `applied`, only the failed ones are listed.
    replicas: Vec<ReplicaLock>,
}

fn replicas(value: u64) -> String {
    count(value, "replica", "replicas")
}

impl Summary {
    fn add(&mut self, LockedPage { locks, locked, exempt, missing, unlocked, .. }: LockedPage) {
        self.locks = locks;
        self.locked += locked;
        self.exempt += exempt;
        self.missing += missing;
        for replica in unlocked {
            self.unlocked += 1;
            self.failed += u64::from(replica.failure.is_some());
            self.until = self.until.take().max(replica.until.clone());
            if self.replicas.len() < LISTED_MAX && (!self.applied || replica.failure.is_some()) {
                self.replicas.push(replica);
            }
        }
    }

    fn total(&self) -> u64 {
        self.locked + self.exempt + self.missing + self.unlocked
    }

    fn text(&self, bucket: &BucketArguments) -> String {
        let last = if self.applied { "CAUSE" } else { "LEGAL HOLD" };
        let mut text = table_of(&self.replicas, "", ["KEY", "REPLICA", "MODE", "UNTIL (UTC)", last], |replica| {
            let mode = replica.mode.as_deref().unwrap_or("-");
            let until = minute(replica.until.as_deref().unwrap_or("-"));
            let last = replica.failure.as_deref().unwrap_or(if replica.legal_hold { "on" } else { "-" });
            row([&format!("{:?}", replica.key), &replica.replica_id, mode, &until, last])
        });
        if self.replicas.len() == LISTED_MAX {
            text += "Only the first are listed.\n";
        }
        let _ = match default_retention(&self.locks) {
            Some(default) => writeln!(text, "The destination's default retention is {default}, from the date of each replica."),
            None => writeln!(text, "The destination has no default retention, so only the versions' own locks apply."),
        };
        let _ = writeln!(
            text,
            "{} {} of {}{}. Already locked: {}. Past their retention, or without one: {}. Missing: {}.",
            if self.applied { "Locked" } else { "Would lock" },
            number(self.unlocked - self.failed),
            replicas(self.total()),
            self.until.as_deref().map_or_default(|until| format!(", until {} UTC at the latest", minute(until))),
            number(self.locked),
            number(self.exempt),
            number(self.missing),
        );
        if self.missing > 0 {
            let _ = writeln!(text, "To send what is missing, run: cairn admin replication wait {}", bucket.words());
        }
        if !self.applied && self.unlocked > 0 {
            text += "Nothing was changed. To set these locks, run the command again with --apply.\n";
        }
        text
    }
}

pub(super) async fn run(
    client: &Client,
    output: Output,
    LockArguments { bucket, prefix, confirmation: Confirmation { apply, .. } }: LockArguments,
) -> ClientResult<()> {
    let mut request = LockReplicas { prefix: prefix.unwrap_or_default(), apply, after: None };
    let mut summary = Summary { applied: apply, ..Summary::default() };
    let mut progress = Progress::new(output);
    loop {
        let mut page = client.call(bucket.change(endpoints::LockReplicas, request.clone())).await?;
        request.after = page.next.take();
        summary.add(page);
        if request.after.is_none() {
            break;
        }
        progress.show(&format!("Examined {}.", replicas(summary.total())), None);
    }
    drop(progress);
    output.result(&summary, || summary.text(&bucket))?;
    match summary.failed {
        0 => Ok(()),
        failed => Err(incomplete(format!("{} could not be locked; fix the causes, and run the command again", replicas(failed)))),
    }
}

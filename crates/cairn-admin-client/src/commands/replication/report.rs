//! The result of a whole verification, and the sentences that say what it covers.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use cairn_admin_api::{CheckedVersions, DestinationLocks, Difference, DifferenceKind, VerifiedPage};
use serde::Serialize;

use crate::commands::bucket_access::BucketArguments;
use crate::render::{bytes, count, minute, number, row, table_of};

/// The most differences that `verify` lists. It counts all.
const LISTED_MAX: usize = 100_000;
/// The differences that a comparison repairs.
pub(super) const REPAIRABLE: [DifferenceKind; 3] = [DifferenceKind::Missing, DifferenceKind::Different, DifferenceKind::Current];
pub(super) const POLICY_ADVICE: &str =
    "Give the remote's key the policy that `cairn admin replication policy DESTINATION --kind KIND` prints.";

/// The sums of the [`VerifiedPage`]s of a verification.
#[derive(Debug, Default, Serialize)]
pub struct VerificationReport {
    /// When the verification started. It ignored later changes.
    pub started: Option<String>,
    /// See [`VerifiedPage::versions`].
    pub versions: u64,
    /// See [`VerifiedPage::uncovered`].
    pub uncovered: u64,
    /// See [`VerifiedPage::listed`].
    pub listed: bool,
    /// See [`VerifiedPage::checked`].
    pub checked: CheckedVersions,
    /// See [`VerifiedPage::locks`].
    pub locks: DestinationLocks,
    /// The number of differences of each kind.
    pub counts: BTreeMap<DifferenceKind, u64>,
    /// The first 100,000 differences.
    pub differences: Vec<Difference>,
}

fn name(kind: DifferenceKind) -> String {
    format!("{kind:?}").to_ascii_lowercase()
}

fn versions(value: u64) -> String {
    count(value, "version", "versions")
}

/// Formats the destination's default retention, such as `COMPLIANCE, 30 days`.
pub(super) fn default_retention(locks: &DestinationLocks) -> Option<String> {
    let mode = locks.mode.as_ref()?;
    let days = locks.days?;
    Some(format!("{mode}, {}", count(days.into(), "day", "days")))
}

impl VerificationReport {
    pub(super) fn add(&mut self, page: VerifiedPage) {
        self.versions += page.versions;
        self.uncovered += page.uncovered;
        self.started = page.started;
        self.locks = page.locks;
        self.listed &= page.listed;
        self.checked += page.checked;
        for difference in page.differences {
            *self.counts.entry(difference.kind).or_default() += 1;
            if self.differences.len() < LISTED_MAX {
                self.differences.push(difference);
            }
        }
    }

    pub(super) fn count(&self, kinds: &[DifferenceKind]) -> u64 {
        kinds.iter().filter_map(|kind| self.counts.get(kind)).sum()
    }

    pub(super) fn summary(&self, is_wanted: impl Fn(DifferenceKind) -> bool) -> String {
        let counts = self.counts.iter().filter(|(kind, _)| is_wanted(**kind));
        counts.map(|(kind, count)| format!("{} {}", number(*count), name(*kind))).collect::<Vec<_>>().join(", ")
    }

    /// The versions under the rules' common prefix.
    fn total(&self) -> u64 {
        self.versions + self.uncovered + self.checked.received
    }

    /// Whether replication leaves out nothing that the verification has seen.
    pub(super) fn covers_all(&self) -> bool {
        self.versions == self.total() && self.checked.uncovered_deletions == 0
    }

    /// Says how many of all versions were compared, such as `1 of 21 versions`.
    pub(super) fn share(&self) -> String {
        match self.total() {
            total if total == self.versions => versions(total),
            total => format!("{} of {}", number(self.versions), versions(total)),
        }
    }

    /// How the versions were checked.
    fn methods(&self) -> String {
        let Some(started) = &self.started else { return String::new() };
        let CheckedVersions { by_etag, by_size, read, read_bytes, locks_required, locks_checked, .. } = self.checked;
        let mut text = format!("As of {} UTC. Later changes were ignored.\n", minute(started));
        let _ = write!(text, "Checked {} by size and ETag, and {} by size only.", versions(by_etag), number(by_size));
        let _ = match self.versions.saturating_sub(by_etag + by_size) {
            0 => writeln!(text),
            rest => writeln!(text, " {} had no replica to check, or no replica with a version ID.", versions(rest)),
        };
        let _ = match read {
            0 => writeln!(text, "Read no data; --read-data or --sample compares it."),
            _ => writeln!(text, "Read the data of {} of {} ({}).", number(read), versions(self.versions), bytes(read_bytes)),
        };
        if locks_checked > 0 {
            let required = count(locks_required, "replica that needs", "replicas that need");
            let _ = writeln!(text, "Checked the locks of {} of {required} one.", number(locks_checked));
        }
        let _ = match default_retention(&self.locks) {
            Some(default) => writeln!(text, "The destination's default retention is {default}."),
            None if self.locks.known => writeln!(text, "The destination has no default retention."),
            None => writeln!(
                text,
                "The locks at the destination are unknown, so the replicas may lack its default retention. {POLICY_ADVICE}"
            ),
        };
        text
    }

    /// What the verification has covered, and what replication leaves out.
    pub(super) fn limits(&self, bucket: &BucketArguments) -> String {
        let mut text = self.methods();
        if self.uncovered > 0 {
            let _ = writeln!(
                text,
                "No rule covers {}, so the replica lacks that.",
                count(self.uncovered, "other version", "other versions")
            );
        }
        if self.checked.received > 0 {
            let _ = writeln!(
                text,
                "Replication leaves out {} that this bucket has received from another. If that store is lost, run: cairn admin \
                 replication send-received {}",
                versions(self.checked.received),
                bucket.words()
            );
        }
        if self.checked.uncovered_deletions > 0 {
            let objects = count(self.checked.uncovered_deletions, "deleted object", "deleted objects");
            let _ = writeln!(text, "The destination still shows {objects}, because no rule covers the delete markers.");
        }
        if !self.listed {
            text += "The remote's key may not list the destination's versions, so objects that only it has are unknown.\n";
        }
        text
    }

    pub(super) fn text(&self, bucket: &BucketArguments) -> String {
        let mut text = table_of(&self.differences, "", ["KEY", "VERSION", "KIND", "DETAIL"], |difference| {
            let Difference { key, version_id, kind, detail } = difference;
            row([&format!("{key:?}"), version_id.as_deref().unwrap_or("-"), &name(*kind), detail])
        });
        let total: u64 = self.counts.values().sum();
        let share = self.share();
        let _ = match total {
            0 => writeln!(text, "Compared {share} with the destination, and found no difference."),
            _ => writeln!(
                text,
                "\nCompared {share} with the destination, and found {}.",
                count(total, "difference", "differences")
            ),
        };
        if total > self.differences.len() as u64 {
            text += "Only the first are listed. Use --prefix for the others.\n";
        }
        text += &self.limits(bucket);
        for (found, purpose, command) in [
            (
                self.count(&REPAIRABLE) + self.count(&[DifferenceKind::Pending]),
                "To send what is missing and verify again",
                "wait",
            ),
            (self.count(&[DifferenceKind::Failed]), "When the causes of the failures are fixed", "retry"),
            (self.count(&[DifferenceKind::Unlocked]), "To see all replicas that lack a lock", "lock"),
        ] {
            if found > 0 {
                let _ = writeln!(text, "{purpose}, run: cairn admin replication {command} {}", bucket.words());
            }
        }
        text
    }
}

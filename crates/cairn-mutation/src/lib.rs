//! Lets a test disable a protocol rule, to prove that the simulation detects its absence. Without the `switches` feature every
//! rule holds and this compiles to nothing.

/// A rule of docs/protocol.md that a test can disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Batches are ordered and chained by checksums.
    L1,
    /// An epoch is promised before it is used.
    L2,
    /// The voter with the highest (epoch, index) is authoritative, and divergent tails are truncated.
    L3,
    /// Only committed batches reach the key-value store.
    L4,
    /// An invalid frame at or below a synced position is corruption.
    L5,
    /// A sync counts only while the directory is reachable.
    L6,
    /// A zone behind its recorded position has lost data.
    L7,
    /// A chunk store that is behind its recorded position keeps its incarnation.
    L7Chunks,
    /// Nothing is acknowledged until all three zones are initialized.
    L8,
    /// A foreign or unmounted zone is refused.
    L9,
    /// A committed batch is never discarded in favour of another history.
    L12,
    /// Startup continues without a key share that cannot be read.
    K1Unreadable,
    /// A blob keeps the locators of retired incarnations.
    B2,
    /// A blob's commit counts only the copies of current incarnations.
    B3,
    /// Locators are added and moved only under an open session.
    B4,
    /// A conversion needs an unchanged blob, and its whole new form.
    B9,
    /// The old form of a converted blob is pending deletion.
    B10,
    /// A locator is removed only while its chunk stays readable.
    B11,
    /// A copy that was found by its ID is used only after a proof.
    B13,
    /// Retired contents are deleted only if nothing needs them.
    B14,
    /// The copies that a conversion replaced are deleted only while the new form is readable.
    B14Replaced,
    /// An orphan of a live blob is deleted only if its chunk is safe without it.
    B14Orphans,
    /// Known losses are stored in the catalog.
    B15,
    /// After a fault, the verdict covers all blobs.
    B16,
    /// The evidence of a fault is discarded when the fault ends.
    B16Recurrence,
    /// The verdict covers the zones' copies of the catalog.
    B16Catalog,
    /// The verdict covers the shares of the master keys.
    B16Shares,
    /// A segment file that changes while the zone is open is noticed.
    B16Segments,
    /// Corrupt copies are recorded in the catalog until they are repaired.
    B15Reports,
    /// Lost inline bodies are recorded in the catalog.
    B15Inline,
    /// A lost chunk that no version or upload needs is no loss.
    B15Unneeded,
    /// The list of losses includes open uploads.
    B15Uploads,
    /// A zone's catalog is still known to be corrupt after a restart.
    L11Marker,
    /// A query reports corruption only after it has failed in every linked zone.
    L11EveryZone,
    /// A version is committed only under an open session.
    S2,
    /// Reads and repair combine the good frames of damaged copies or shards.
    B11Frames,
    /// Retired contents are deleted only after the current copies of their chunks have passed a read.
    B14Verified,
    /// A backup whose snapshot cannot be read takes another, from another zone.
    S5Failover,
    /// A backup leaves out the chunks that are accepted as lost, or that no version needs.
    S5Gaps,
    /// A backup leaves out no other chunk.
    S5Accepted,
    /// A backup keeps the earlier backup's copy of what the store has lost.
    S6Kept,
    /// A session numbers its blobs from a random start.
    S8,
    /// A migration compares the bytes of the blobs that it finds in its target.
    S9,
    /// A catalog that is opened in another location may be a copy, so it awaits a review.
    P5Origin,
    /// The commit that applies a lifecycle action checks again that the action is due.
    E1,
    /// A commit removes no version that Object Lock retains.
    K3,
    /// A copy counts as a reference to the blobs that it shares.
    B5Copies,
    /// The deletion of a tenant waits for the wall clock.
    M7Wall,
    /// The deletion of a tenant waits for catalog time.
    M7CatalogTime,
    /// No tenant is deleted while the catalog awaits review.
    M7Review,
    /// A gateway that starts waits before it begins the deletion of a tenant.
    M7Start,
    /// A compare-and-swap records that the deletion of a tenant begins.
    M7Begin,
    /// A tenant cannot be resumed once its deletion has begun.
    M7Resume,
    /// The deletion of a tenant lifts locks only if that was ordered.
    M7Locks,
    /// The deletion of a tenant leaves what other tenants have in the trash.
    M7Trash,
    /// The record of a tenant's termination is deleted after everything else that belongs to the tenant.
    M7Last,
    /// A download returns the version that its catalog lookup found, and not the version in its cached hint.
    R1Hints,
    /// A read verifies each frame.
    B1,
    /// A writer counts only the acknowledgements of current incarnations.
    B3Acknowledgements,
    /// The chunks of open sessions are not collected.
    S2OpenSessions,
    /// A copy is judged by the session that wrote it, and not by the session in its chunk ID.
    S1,
    /// Sessions are closed and listed before references are checked.
    S2ClosingFirst,
    /// A copy is deleted only after a check for references.
    S2References,
    /// A moved chunk's new copy is registered before the old one is deleted.
    B4CommitFirst,
    /// A quarantined volume is released only after its copies were read.
    L7Scan,
    /// A quarantined volume is not released while some of its copies are unreadable.
    L7Unread,
    /// A quarantined volume is not released while open sessions can register copies that it lost.
    L7OpenWriters,
    /// A conversion reads its new shards back before it commits.
    B9ReadBack,
    /// The orphans of live blobs are kept after a restore.
    B12,
    /// Appended batches are synced before they count.
    Sync,
    /// A new log file's directory is synced before the file's contents count.
    SyncNames,
}

#[cfg(feature = "switches")]
mod switch {
    use std::cell::RefCell;

    use super::Rule;

    thread_local! {
        static DISABLED: RefCell<Vec<Rule>> = const { RefCell::new(Vec::new()) };
    }

    /// Whether the rule is enabled on this thread.
    #[must_use]
    pub fn holds(rule: Rule) -> bool {
        DISABLED.with_borrow(|disabled| !disabled.contains(&rule))
    }

    /// Disables a rule for this thread (a simulation is single-threaded). `None` enables all rules.
    pub fn disable_rule(rule: Option<Rule>) {
        disable_rules(rule.as_slice());
    }

    /// Disables these rules for this thread, and enables all others.
    pub fn disable_rules(rules: &[Rule]) {
        DISABLED.set(rules.to_vec());
    }
}

#[cfg(feature = "switches")]
pub use switch::{disable_rule, disable_rules, holds};

/// Always true: rules cannot be disabled in this build.
#[cfg(not(feature = "switches"))]
#[inline]
#[must_use]
pub fn holds(_rule: Rule) -> bool {
    true
}

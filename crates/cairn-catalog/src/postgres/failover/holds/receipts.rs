//! The latest changes that this gateway has acknowledged to its clients (P12).

use std::collections::VecDeque;

use super::rules::Receipt;
use crate::state::Command;

/// A server that lacks a commit lacks all later ones, so the lanes that committed last are enough.
const LANES_MAX: usize = 64;

/// Who depends on a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::postgres) enum CommitKind {
    /// A client or an administrator.
    Change,
    /// Only the gateways. P5 makes the loss of such a commit harmless, so the loss causes no hold.
    Housekeeping,
}

impl CommitKind {
    pub(in crate::postgres) fn of(command: &Command) -> Self {
        match command {
            Command::UpdateAccessKey(update) if update.last_used.is_some() => Self::Housekeeping,
            Command::OpenSession(_)
            | Command::HeartbeatSession(_)
            | Command::CloseSession(_)
            | Command::CloseSilentSessions(_)
            | Command::TakeLease(_)
            | Command::ReleaseLease(_)
            | Command::SaveNote(_)
            | Command::SaveNoteEntries(_)
            | Command::SaveImport(_)
            | Command::UpdateQueue(_)
            | Command::ApplyLifecycle(_)
            | Command::AddTraffic(_)
            | Command::AddSizes(_)
            | Command::PruneMeters(())
            | Command::ExchangeDemand(_)
            | Command::AddLocators(_)
            | Command::MoveLocators(_)
            | Command::ClearLocators(_)
            | Command::ConvertBlob(_)
            | Command::ConfirmDeletions(_)
            | Command::AdvanceRebuild(_)
            | Command::Reap(_) => Self::Housekeeping,
            _ => Self::Change,
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::postgres) struct Receipts {
    /// One for each lane, the oldest first.
    latest: VecDeque<Receipt>,
    /// The newest one that a heartbeat has stored.
    stored: Option<Receipt>,
    /// The promotion gate protects the store, so no receipts are kept.
    is_gated: bool,
}

impl Receipts {
    pub(in crate::postgres) fn add(&mut self, receipt: Receipt) {
        if self.is_gated {
            return;
        }
        self.latest.retain(|older| older.lane != receipt.lane);
        if self.latest.len() == LANES_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(receipt);
    }

    pub(in crate::postgres) fn set_gated(&mut self, is_gated: bool) {
        if is_gated != self.is_gated {
            *self = Self { is_gated, ..Self::default() };
        }
    }

    pub(in crate::postgres) fn all(&self) -> Vec<Receipt> {
        self.latest.iter().copied().collect()
    }

    /// What the next heartbeat stores. An idle gateway stores nothing.
    pub(in crate::postgres) fn to_store(&self) -> Option<Vec<Receipt>> {
        if self.latest.back() == self.stored.as_ref() { None } else { Some(self.all()) }
    }

    pub(in crate::postgres) fn note_stored(&mut self, receipts: &[Receipt]) {
        self.stored = receipts.last().copied();
    }
}

//! The sessions that this gateway has opened, and the lanes that opened them (S1, P5).
//!
//! A server that has lost a session assigns its id again. Lane ids are random, so the opening lane distinguishes the two
//! sessions. Each commit checks that lane, and a mismatch is treated as a closed session.

use std::collections::BTreeMap;

use cairn_types::SessionId;

use crate::state::{Command, Outcome};

/// A gateway has one current session, and earlier ones only until their requests finish.
const REMEMBERED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<SessionId, i64>);

impl Sessions {
    /// Records the lane if the commit opened a session.
    pub(super) fn note(&mut self, outcome: &Outcome, lane: i64) {
        if let Outcome::OpenSession(session) = outcome {
            self.0.insert(*session, lane);
            if self.0.len() > REMEMBERED_MAX {
                self.0.pop_first();
            }
        }
    }

    /// The lane that opened the session; `None` if another gateway did.
    pub(super) fn lane(&self, session: SessionId) -> Option<i64> {
        self.0.get(&session).copied()
    }
}

/// The session that a command runs under or refers to.
pub(super) fn of(command: &Command) -> Option<SessionId> {
    Some(match command {
        Command::PutVersion(request) => request.session,
        Command::CopyVersion(request) => request.session,
        Command::ImportKey(request) => request.session,
        Command::RestoreVersion(request) => request.session,
        Command::RestoreKept(request) => request.session,
        Command::PutPart(request) => request.session,
        Command::CopyPart(request) => request.session,
        Command::AddLocators(batch) => batch.session,
        Command::MoveLocators(batch) => batch.session,
        Command::ConvertBlob(request) => request.session,
        Command::ImportRows(request) => request.session,
        Command::HeartbeatSession(session) | Command::CloseSession(session) => *session,
        Command::TakeLease(request) => request.session,
        Command::ReleaseLease(request) => request.session,
        _ => return None,
    })
}

/// The result, for commands that never fail with `SessionClosed`, if the session's id has been reused.
pub(super) fn outcome_if_reused(command: &Command) -> Option<Outcome> {
    match command {
        Command::HeartbeatSession(_) => Some(Outcome::HeartbeatSession(false)),
        Command::CloseSession(_) => Some(Outcome::CloseSession(())),
        Command::ReleaseLease(_) => Some(Outcome::ReleaseLease(())),
        _ => None,
    }
}

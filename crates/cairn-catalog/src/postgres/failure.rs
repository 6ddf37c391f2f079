//! Classifies the errors of statements by what they imply for the commit.

use tokio_postgres::error::{Severity, SqlState};

use crate::CatalogError;

/// Why a commit that the server reported as successful may not be replicated (P2).
pub(super) const WARNED: &str = "the database sent a warning during the commit";

/// A failed attempt.
#[derive(Debug)]
pub(super) enum Failure {
    /// The commit did not happen and never will. An immediate retry may succeed.
    Retry(String),
    /// The commit did not happen and never will, and the server is unusable. A retry may succeed later or on another server.
    Unreachable(String),
    /// The commit may have happened (P2).
    Unknown(String),
    /// The commit did not happen, and this error goes to the caller.
    Rejected(CatalogError),
}

impl From<CatalogError> for Failure {
    fn from(error: CatalogError) -> Self {
        Self::Rejected(error)
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::of_statement(&error)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Retry(reason) | Self::Unreachable(reason) | Self::Unknown(reason) => formatter.write_str(reason),
            Self::Rejected(error) => error.fmt(formatter),
        }
    }
}

impl Failure {
    /// The error for a caller that does not retry.
    pub(super) fn into_error(self) -> CatalogError {
        match self {
            Self::Rejected(error) => error,
            Self::Retry(reason) => CatalogError::Busy(reason),
            Self::Unreachable(reason) | Self::Unknown(reason) => CatalogError::Unavailable(reason),
        }
    }

    /// Prefixes a connection failure with the server's `address`. For logs and administrators only, never for S3 clients.
    pub(super) fn at(self, address: &str) -> Self {
        match self {
            Self::Unreachable(reason) => Self::Unreachable(format!("{address}: {reason}")),
            other => other,
        }
    }

    /// Classifies the error of a statement that commits itself, or whose COMMIT has already been sent.
    pub(super) fn of_commit(error: &tokio_postgres::Error) -> Self {
        if is_refusal(error) { Self::of_statement(error) } else { Self::Unknown(describe(error)) }
    }

    /// Classifies the error of a statement before the COMMIT. Its transaction is aborted, or ends with the connection.
    pub(super) fn of_statement(error: &tokio_postgres::Error) -> Self {
        let Some(report) = error.as_db_error() else {
            return Self::Unreachable(describe(error));
        };
        let code = report.code();
        let text = report.message().to_owned();
        match code.code() {
            // CN001, from take_locks: the isolation level would make the snapshot older than the locks. CN002, from begin_commit:
            // the lane is fenced.
            "CN001" | "CN002" => return Self::Unreachable(text),
            // The session's id was reused.
            "CN004" => return Self::Rejected(CatalogError::SessionClosed),
            // From check_quota.
            "CN005" => return Self::Rejected(CatalogError::QuotaExceeded),
            // From require_complete_restore.
            "CN011" => return Self::Rejected(CatalogError::Refused(text)),
            _ => {}
        }
        match code {
            code if *code == SqlState::T_R_SERIALIZATION_FAILURE
                || *code == SqlState::T_R_DEADLOCK_DETECTED
                || *code == SqlState::UNIQUE_VIOLATION =>
            {
                Self::Retry(text)
            }
            code if *code == SqlState::LOCK_NOT_AVAILABLE || *code == SqlState::OUT_OF_MEMORY => {
                Self::Rejected(CatalogError::Busy(text))
            }
            code if *code == SqlState::DISK_FULL => Self::Rejected(CatalogError::OutOfSpace(text)),
            code if *code == SqlState::DATA_CORRUPTED || *code == SqlState::INDEX_CORRUPTED => {
                Self::Rejected(CatalogError::Corrupt(text))
            }
            code if is_unreachable(code) => Self::Unreachable(text),
            code => {
                Self::Rejected(CatalogError::Unavailable(format!("the database refused a statement ({}): {text}", code.code())))
            }
        }
    }
}

/// Whether the server itself reports that the statement failed. FATAL, PANIC and connection errors (class 08) prove nothing:
/// poolers and proxies send them after losing a server that may have committed. Uses the severity field that is never localized.
fn is_refusal(error: &tokio_postgres::Error) -> bool {
    error
        .as_db_error()
        .is_some_and(|report| report.parsed_severity() == Some(Severity::Error) && !report.code().code().starts_with("08"))
}

/// Whether the server cannot commit any more: it is stopping, starting, or has become a standby.
fn is_unreachable(code: &SqlState) -> bool {
    // Classes 08 (connection), 57 (operator intervention), 53300 (too many connections), 25006 (read-only: a standby).
    code.code().starts_with("08")
        || code.code().starts_with("57")
        || *code == SqlState::TOO_MANY_CONNECTIONS
        || *code == SqlState::READ_ONLY_SQL_TRANSACTION
}

/// Whether the server is shutting down in good order, or starting. A backend whose postmaster was killed sends the same code as
/// in a shutdown. The texts differ but are localized, so the name of the reporting function tells the two cases apart.
pub(super) fn announces_restart(error: &tokio_postgres::Error) -> bool {
    error.as_db_error().is_some_and(|report| {
        *report.code() == SqlState::CANNOT_CONNECT_NOW
            || (*report.code() == SqlState::ADMIN_SHUTDOWN && report.routine() == Some("ProcessInterrupts"))
    })
}

/// Describes an error with its causes. The text can reach S3 clients, so it holds no address and no secret.
pub(super) fn describe(error: &tokio_postgres::Error) -> String {
    if let Some(report) = error.as_db_error() {
        return report.message().to_owned();
    }
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

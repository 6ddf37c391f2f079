//! Detects a connection pooler in transaction or statement mode.
//!
//! Such a pooler would run commits on server sessions that lack Cairn's settings, including `synchronous_commit` (P3).

use tokio_postgres::{Client, SimpleQueryMessage};

use super::failure::Failure;
use crate::CatalogError;

/// The check is repeated, because a busy pooler may assign the same sessions twice by chance.
const ROUNDS: usize = 3;

/// Fails unless two connections to one address each keep a server session of their own.
pub(super) async fn check(one: &Client, other: &Client) -> Result<(), Failure> {
    let mut first = None;
    for _ in 0..ROUNDS {
        let session_of_one = session(one).await?;
        let session_of_other = session(other).await?;
        let is_shared = session_of_one == session_of_other;
        let sessions = [session_of_one, session_of_other];
        let first_sessions = first.get_or_insert_with(|| sessions.clone());
        let has_changed = *first_sessions != sessions;
        if is_shared || has_changed {
            let message = "the catalog database is behind a connection pooler in transaction or statement mode, which discards the \
                           session settings that make commits durable. Connect to the PostgreSQL servers directly";
            return Err(CatalogError::Refused(message.to_owned()).into());
        }
    }
    Ok(())
}

/// Identifies the server session. It uses the simple query protocol, because a pooler may lose a prepared statement.
async fn session(client: &Client) -> Result<Option<String>, Failure> {
    let messages = client.simple_query("SELECT pg_backend_pid() || ' ' || pg_postmaster_start_time()").await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    }))
}

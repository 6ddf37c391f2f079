//! The catalog's state machine: how each command changes the rows, and how each query reads them.
//!
//! It is pure and deterministic: no clock, no randomness, and no I/O except through a [`StateReader`]. A command is evaluated
//! against a [`Transaction`] and yields a result and a set of writes. The log replicates the writes and not the command, so a
//! replica's contents never depend on the version of the code that replays them.
//!
//! - `operations.rs`: the table of all commands and queries.
//! - [`tables`]: the tables and their keys.
//! - [`Command`], [`Outcome`], [`evaluate`]: one command on one transaction.
//! - [`Query`], [`QueryResult`], [`run_query`]: one query on a reader.
//! - [`sequence`]: turns a command into its writes, for the backends.

pub(crate) mod blobs;
mod bucket_config;
pub(crate) mod changes;
mod conditions;
mod conversion;
mod declare;
mod directory;
mod entities;
mod evaluation;
mod generations;
mod history;
pub(crate) mod imports;
mod inventory;
pub(crate) mod kept;
mod key_ends;
mod keys;
pub(crate) mod lifecycle;
pub(crate) mod listing;
pub(crate) mod metering;
pub(crate) mod migration;
pub(crate) mod notes;
mod operations;
pub(crate) mod queries;
pub(crate) mod quota;
pub mod reader;
mod restores;
mod row;
mod sessions;
mod set_aside;
mod store_settings;
pub(crate) mod subscribers;
pub mod tables;
mod transaction;
pub(crate) mod upgrade;
pub(crate) mod uploads;
mod versions;
mod zones;

pub(crate) use evaluation::QueryClass;
pub use evaluation::evaluate;
pub use generations::HistoryChange;
pub use operations::{Command, Outcome, Query, QueryResult, run_query};
pub(crate) use reader::is_empty_range;
pub use reader::{Overlay, StateReader};
pub use row::{Table, Write};
pub use transaction::Transaction;
pub use uploads::upload_id;
pub use versions::{derived_sequence, extents_of, version_id};

use cairn_types::Now;

use crate::{CatalogError, CatalogResult, Limits};

/// A resumable command stops after it has written this many bytes.
const WRITES_SOFT_MAX: usize = 1024 * 1024;

/// The maximum number of bytes that a command may write. It must fit in one batch of the log.
pub const WRITES_MAX: usize = 8 * 1024 * 1024;

/// An evaluated command.
#[derive(Debug)]
pub struct Sequenced {
    /// The result, which may be returned once the writes are durable.
    pub result: CatalogResult<Outcome>,
    /// The writes, at most one for each row. Empty if the result is an error.
    pub writes: Vec<Write>,
}

/// Evaluates one command. `pending` holds the writes of all earlier commands that `reader` does not show yet.
#[must_use]
pub fn sequence(
    reader: &dyn StateReader,
    pending: &Overlay,
    limits: &Limits,
    now: Now,
    command: Command,
    requester: crate::SharedRequester,
) -> Sequenced {
    let evaluated = Transaction::new(reader, pending, limits, now).and_then(|mut transaction| {
        transaction.requester = requester;
        let outcome = evaluate(&mut transaction, command)?;
        if transaction.own_bytes() > WRITES_MAX {
            return Err(CatalogError::Refused(format!(
                "the command writes {} bytes; the limit is {WRITES_MAX}",
                transaction.own_bytes()
            )));
        }
        Ok((outcome, transaction.into_writes()))
    });
    match evaluated {
        Ok((outcome, writes)) => Sequenced { result: Ok(outcome), writes },
        Err(error) => Sequenced { result: Err(error), writes: Vec::new() },
    }
}

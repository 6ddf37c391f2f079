//! Reads a database that may belong to another store, so it migrates no schema and sends no heartbeat.

use futures::future::BoxFuture;
use tokio_postgres::error::SqlState;

use super::failure::describe;
use super::schema::open_primary;
use super::settings::PostgresSettings;
use crate::notes::Note;
use crate::state::notes::from_row;
use crate::{CatalogError, CatalogResult};

/// The note on the primary, or `None` if the database lacks the note or the schema. It does not wait for a failover.
pub fn peek_note<T: Send + 'static>(settings: &PostgresSettings, note: Note<T>) -> BoxFuture<'_, CatalogResult<Option<T>>> {
    Box::pin(async move {
        let connection = open_primary(settings).await?;
        let name = note.name();
        let row = match connection.client().query_opt("SELECT value FROM notes WHERE key = $1", &[&name.as_bytes()]).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => None,
            row => row.map_err(|error| CatalogError::Unavailable(describe(&error)))?,
        };
        let found = row.map(|row| from_row(&row.get::<_, Vec<u8>>(0).into())).transpose()?;
        Ok(note.decoded(found)?.1)
    })
}

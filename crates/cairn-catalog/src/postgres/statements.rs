//! The prepared statements of one connection.
//!
//! A request gets any connection of the pool, so it often meets one that lacks its statements. Waiting for their preparation
//! would cost a round trip. At its first use, a statement therefore runs unnamed, and travels together with its preparation.

use std::collections::HashMap;

use bytes::BytesMut;
use futures::future::try_join;
use parking_lot::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, Statement};

/// The types that the parameters of [`StatementCache::run`] may have.
const PARAMETER_TYPES: [Type; 12] = [
    Type::BYTEA,
    Type::INT8,
    Type::INT4,
    Type::INT2,
    Type::BOOL,
    Type::TEXT,
    Type::BYTEA_ARRAY,
    Type::INT8_ARRAY,
    Type::INT4_ARRAY,
    Type::INT2_ARRAY,
    Type::BOOL_ARRAY,
    Type::TEXT_ARRAY,
];

#[derive(Default)]
pub(super) struct StatementCache(Mutex<HashMap<String, Statement>>);

impl StatementCache {
    fn get(&self, text: &str) -> Option<Statement> {
        self.0.lock().get(text).cloned()
    }

    /// Prepares a statement unless the connection has it.
    pub(super) async fn prepare(&self, client: &Client, text: &str) -> Result<Statement, Error> {
        if let Some(statement) = self.get(text) {
            return Ok(statement);
        }
        let statement = client.prepare(text).await?;
        self.0.lock().insert(text.to_owned(), statement.clone());
        Ok(statement)
    }

    /// Runs a statement in one round trip, and sends it at the first poll. If it cannot be sent, it fails at that poll.
    ///
    /// The result is that of the statement alone, which may commit although its preparation fails (P2).
    pub(super) async fn run(&self, client: &Client, text: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Error> {
        if let Some(statement) = self.get(text) {
            return client.query(&statement, values).await;
        }
        let typed: Vec<_> = values.iter().map(|value| (*value, type_of(*value))).collect();
        // The preparation goes first. If it failed between the statement and a COMMIT, that COMMIT would roll back and report
        // success.
        let preparing = async { Ok(self.prepare(client, text).await) };
        let running = async {
            match client.query_typed(text, &typed).await {
                // `try_join` returns at the first `Err`, without waiting for the preparation. Only a client-side error, which has
                // no SQLSTATE, may cause that. A server's error is therefore wrapped in `Ok`.
                Err(error) if error.code().is_none() => Err(error),
                response => Ok(response),
            }
        };
        let (preparation, response) = Box::pin(try_join(preparing, running)).await?;
        // A failed preparation aborts the transaction, and its error names the cause.
        if let Err(error) = &response
            && error.code() == Some(&SqlState::IN_FAILED_SQL_TRANSACTION)
        {
            preparation?;
        }
        response
    }
}

/// The first of [`PARAMETER_TYPES`] as which the value can be encoded. If there is none, the statement fails before it is sent.
fn type_of(value: &dyn ToSql) -> Type {
    let fits = |candidate: &Type| value.to_sql_checked(candidate, &mut BytesMut::new()).is_ok();
    PARAMETER_TYPES.into_iter().find(fits).unwrap_or(Type::UNKNOWN)
}

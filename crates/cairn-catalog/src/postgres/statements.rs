//! The prepared statements of one connection.
//!
//! A request gets any connection of the pool, so it often meets one that lacks its statements. Preparing them one after another
//! would cost a round trip each. A query therefore travels together with its preparation, and a commit prepares all at once.

use std::collections::{BTreeSet, HashMap};

use bytes::BytesMut;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, Statement};

use super::rows::in_order;

/// The types that the parameters of [`StatementCache::fetch`] may have.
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

    /// Prepares the missing statements in one round trip.
    pub(super) async fn prepare_all(&self, client: &Client, mut texts: BTreeSet<&str>) -> Result<(), Error> {
        texts.retain(|text| self.get(text).is_none());
        let preparing = texts.into_iter().map(|text| self.prepare(client, text).boxed()).collect();
        in_order(preparing).await.into_iter().try_for_each(|prepared| prepared.map(drop))
    }

    /// Runs a statement in one round trip, and sends it at the first poll.
    ///
    /// The server may run the statement although its preparation fails. It must therefore not commit, and no COMMIT of changes
    /// may follow it in the same pipeline (P2).
    pub(super) async fn fetch(&self, client: &Client, text: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Error> {
        if let Some(statement) = self.get(text) {
            return client.query(&statement, values).await;
        }
        let typed: Vec<_> = values.iter().map(|value| (*value, type_of(*value))).collect();
        let both = futures::future::join(self.prepare(client, text), client.query_typed(text, &typed));
        let (prepared, rows) = Box::pin(both).await;
        prepared.and(rows)
    }
}

/// A value of an unlisted type makes its statement fail before it is sent.
fn type_of(value: &dyn ToSql) -> Type {
    let fits = |candidate: &Type| value.to_sql_checked(candidate, &mut BytesMut::new()).is_ok();
    PARAMETER_TYPES.into_iter().find(fits).unwrap_or(Type::UNKNOWN)
}

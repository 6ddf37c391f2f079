//! Finds the unaccepted holds that release 0.7.0 has left in a server's catalogs (P12).

use crate::cluster::Cluster;
use crate::member::Member;

const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2";
/// A superuser must not run code that the catalog's owner can replace. These queries therefore read only plain tables, instead
/// of calling `is_held()`.
const SEARCH_PATH: &str = "SET search_path = pg_catalog";
const SCHEMAS: &str = "SELECT quote_ident(nspname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE relkind = 'r' GROUP BY nspname HAVING array_agg(relname::text) @> '{identity, timelines, lanes, holds}'";

/// Checks every database and schema, because the gateways' are configurable.
pub async fn is_held(member: &Member, cluster: &Cluster, server: &str) -> Result<bool, String> {
    let query = async |database: &str, statement: &str| {
        member.sql(cluster, server, database, &format!("{SEARCH_PATH}; {statement}")).await.map(|rows| rows.concat())
    };
    for database in query(&member.config.database, DATABASES).await? {
        for schema in query(&database, SCHEMAS).await? {
            if !query(&database, &format!("SELECT 1 FROM {schema}.holds WHERE NOT is_accepted")).await?.is_empty() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

//! The origin of a PostgreSQL catalog: the names under which gateways reach its servers (P5).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_catalog::postgres::PostgresCatalog;
use cairn_catalog::{Catalog, CatalogResult};
use cairn_disk::Random;
use tokio::time::{Instant, sleep};

use crate::origin;

/// How long a gateway with unknown names waits for another gateway's heartbeat. Each session has one every 2 s.
const HEARTBEAT_WAIT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The servers in one gateway's connection string.
type Names = BTreeSet<String>;
/// The gateways of a store can have different names, for example for the proxy in their datacentre.
type Routes = BTreeSet<Names>;

/// Pauses deletions if the catalog may be a copy, and records this gateway's names for the servers.
///
/// It runs before the gateway opens a session. A gateway with a session has therefore passed this check, or paused the deletions.
pub(super) async fn check(catalog: &PostgresCatalog, random: &dyn Random) -> CatalogResult<()> {
    let names = catalog.machine().server_names().await?;
    let recorded: Option<Routes> = origin::load(catalog).await?;
    let catalog: &Catalog = catalog;
    origin::skip_numbers(catalog, random).await?;
    let is_known = match recorded {
        Some(routes) => routes.iter().any(|route| !route.is_disjoint(&names)),
        // The store is new, or an earlier release has served it.
        None => true,
    };
    // Unknown names are accepted in two cases: the store has never had a session, or another gateway is using this catalog. The
    // first case covers the gateways of a new store, which start together.
    if is_known || catalog.assigned_numbers().await?.session == 0 || is_in_use(catalog).await? {
        return origin::record(catalog, |routes: Option<Routes>| with_route(routes.unwrap_or_default(), &names)).await;
    }
    let generations = catalog.generations().await?;
    let awaits_review = generations.now != generations.reviewed;
    if !awaits_review {
        origin::pause_deletions(catalog, "its PostgreSQL servers or its database are not those that it last had").await?;
    }
    origin::record(catalog, |_| Routes::from([names.clone()])).await
}

/// Whether another gateway runs on this very catalog. A copy has the original's sessions, but gets none of their heartbeats.
async fn is_in_use(catalog: &Catalog) -> CatalogResult<bool> {
    let last_heartbeat = async || CatalogResult::Ok(catalog.sessions().await?.open.iter().map(|(_, open)| open.heartbeat).max());
    let deadline = Instant::now() + HEARTBEAT_WAIT;
    let first = last_heartbeat().await?;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        if last_heartbeat().await? > first {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds a gateway's names to the routes, unless one route has them all. They replace every route that shares a name with them,
/// because a server that has left the list may later hold a copy of the catalog.
fn with_route(mut routes: Routes, names: &Names) -> Routes {
    if !routes.iter().any(|route| route.is_superset(names)) {
        routes.retain(|route| route.is_disjoint(names));
        routes.insert(names.clone());
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Names {
        text.chars().map(String::from).collect()
    }

    #[test]
    fn p5_a_replaced_server_is_forgotten_and_other_routes_stay() {
        let routes = Routes::from([names("abc"), names("p")]);
        assert_eq!(with_route(routes.clone(), &names("a")), routes);
        assert_eq!(with_route(routes.clone(), &names("abd")), Routes::from([names("abd"), names("p")]));
        assert_eq!(with_route(routes, &names("q")), Routes::from([names("abc"), names("p"), names("q")]));
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = r#"{"format":1,"place":[["a:5432/cairn/16391","b:5432/cairn/16391"]]}"#;
        cairn_testkit::notes::assert_stable(origin::note::<Routes>, "origin", text).await;
    }
}

//! Counts the servers of each catalog database. The status, the weak points, `can-stop` and the metrics all use this count.

use cairn_admin_api as api;
use cairn_catalog::postgres::{Members, Quorum, QuorumKind};
use cairn_store::api::StoreResult;
use futures::FutureExt as _;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::{Admin, Database, Mode, Services};

/// The groups of all databases. It takes a few seconds if a server does not respond.
pub(super) async fn all(admin: &Admin, services: &Services) -> Vec<api::Quorum> {
    // Without the boxes, the futures of the callers nest deeper than the compiler's limit.
    let counts: Vec<_> = services.databases().enumerate().map(|(number, database)| of(database, number).boxed()).collect();
    shared(&admin.last_count, async { futures::future::join_all(counts).await.concat() }).await
}

/// Runs `count`, unless another one is running, whose result then serves this caller too. `cairn status` and the console request
/// the status and the weak points at the same time.
async fn shared<T: Clone>(last: &Mutex<Option<(Instant, T)>>, count: impl Future<Output = T>) -> T {
    let asked = Instant::now();
    let mut last = last.lock().await;
    if let Some((_, result)) = last.as_ref().filter(|(ended, _)| *ended > asked) {
        return result.clone();
    }
    let result = count.await;
    last.insert((Instant::now(), result)).1.clone()
}

/// An unavailable database is not queried, so that it delays no report.
async fn of(database: &Database, number: usize) -> Vec<api::Quorum> {
    let Mode::Clusters { catalog, .. } = &database.backend.form else { return Vec::new() };
    let counting = async { StoreResult::Ok(catalog.machine().quorums().await) };
    let Ok(quorums) = database.store.if_available(Box::pin(counting)).await else {
        let problem = Some("it is unavailable".to_owned());
        return vec![api::Quorum { database: number, kind: api::QuorumKind::Postgresql, members: None, problem }];
    };
    quorums.into_iter().map(|quorum| view(quorum, number)).collect()
}

fn view(quorum: Quorum, database: usize) -> api::Quorum {
    let kind = match quorum.kind {
        QuorumKind::Postgres => api::QuorumKind::Postgresql,
        QuorumKind::Etcd => api::QuorumKind::Etcd,
        QuorumKind::Watchers => api::QuorumKind::Watchers,
    };
    match quorum.members {
        Ok(Members { expected, needed, working, missing }) => api::Quorum {
            database,
            kind,
            members: Some(api::QuorumMembers { expected, needed, working, missing }),
            problem: None,
        },
        Err(problem) => api::Quorum { database, kind, members: None, problem: Some(problem) },
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn only_requests_that_overlap_share_a_count() {
    let last = Mutex::default();
    let count = |result| shared(&last, tokio::time::sleep(std::time::Duration::from_secs(1)).map(move |()| result));
    assert_eq!(tokio::join!(biased; count(1), count(2)), (1, 1));
    assert_eq!(count(3).await, 3);
}

//! Tests the databases and the volume servers of a clustered store.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::CatalogError;
use cairn_catalog::postgres::{PostgresSettings, TestCommits};
use cairn_disk::Environment;
use cairn_engines::clustered::settings::{ClusteredSettings, ClusteredZone};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::format::Fid;
use cairn_zone::seaweedfs::hardware::{TestCluster, TestServer, VOLUME_LIFETIME};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use super::measure::{Incomplete, Limit, Measured, OPERATION_TIMEOUT, Operation, Scratch, TestVerdict, Timed, timed, within};
use super::{CATALOG, Results, Run, outliers, progress};
use crate::doctor::finding::Finding;

/// A zone gets one concurrent test for every this many servers, rounded up.
const SERVERS_PER_TEST: usize = 16;
/// The limit on concurrent tests. More of them would measure this host's network link instead of the servers.
const TESTS_MAX: usize = 8;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long a test uses its volume.
const VOLUME_TIMEOUT: Duration = VOLUME_LIFETIME.saturating_sub(Duration::from_secs(5));
/// The timeout of a step that can try several masters.
const MASTERS_TIMEOUT: Duration = Duration::from_secs(30);

impl From<ZoneError> for Incomplete {
    fn from(error: ZoneError) -> Self {
        match error {
            ZoneError::Refused(reason) | ZoneError::Full(reason) => Self::Unknown(reason),
            ZoneError::Offline(reason) => Self::Failed(reason),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<CatalogError> for Incomplete {
    fn from(error: CatalogError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Tests one zone at a time, so that the other two acknowledge a live store's writes at their usual speed.
pub async fn test(run: &Run<'_>, settings: &ClusteredSettings) -> Results {
    let mut results = Results::default();
    if run.selects(CATALOG) {
        for (number, database) in std::iter::once(&settings.database).chain(&settings.additional).enumerate() {
            progress(&format!("Testing commits to catalog database {number}"));
            let mut alone = [commits(run, number, &database.postgres, &mut results.findings).await];
            // A second measurement discards its findings, which would repeat those of the first.
            outliers::mark(&mut alone, async |_| commits(run, number, &database.postgres, &mut Vec::new()).await).await;
            results.catalogs.extend(alone);
        }
    }
    let zones: Vec<_> = settings.zones.iter().filter(|zone| run.selects(zone.name.as_str()) || run.selects_server()).collect();
    for (index, zone) in zones.iter().enumerate() {
        let cluster = TestCluster::new(&run.environment, &zone.cluster);
        let test = ZoneTest { run, zone, cluster, limit: run.limit.share(zones.len() - index) };
        match test.servers().await {
            Ok(servers) => results.disks.extend(servers),
            Err(error) => results.disks.push(test.unmeasured("all servers").conclude(Err(error))),
        }
        if let Err(error) = within(MASTERS_TIMEOUT, test.cluster.finish()).await {
            results.findings.push(left_behind(zone, &error));
        }
    }
    if !run.limit.is_interrupted.get() {
        progress("Checking for test volumes of killed runs, which takes 30 s if there are any");
        tokio::select! {
            findings = sweep(&run.environment, settings) => results.findings.extend(findings),
            () = run.interruption.notified() => {}
        }
    }
    results
}

/// Removes what killed runs of the doctor have left in the clusters. Skips an offline cluster, which other checks report.
pub async fn sweep(environment: &Environment, settings: &ClusteredSettings) -> Vec<Finding> {
    let sweeps = settings.zones.iter().map(async |zone| {
        let cluster = TestCluster::new(environment, &zone.cluster);
        let topology = within(MASTERS_TIMEOUT, cluster.topology()).await.ok()?;
        match within(VOLUME_LIFETIME + 2 * OPERATION_TIMEOUT, cluster.sweep(&topology, VOLUME_LIFETIME)).await {
            Ok(0) => None,
            Ok(_) => Some(Finding::good("clusterLeft", format!("Zone {}: removed the test data of an earlier run.", zone.name))),
            Err(error) => Some(left_behind(zone, &error)),
        }
    });
    join_all(sweeps).await.into_iter().flatten().collect()
}

fn left_behind(zone: &ClusteredZone, error: &Incomplete) -> Finding {
    let (Incomplete::Unknown(reason) | Incomplete::Failed(reason)) = error;
    Finding::warning(
        "clusterLeft",
        format!("Test data may remain in zone {}: {reason}.", zone.name),
        "Each test volume occupies a volume slot and up to 20 MiB.",
        "Once the server responds, run `cairn doctor`, which removes the data.",
    )
}

async fn commits(run: &Run<'_>, number: usize, settings: &PostgresSettings, findings: &mut Vec<Finding>) -> Measured {
    let mut measured = Measured { name: format!("catalog database {number}"), ..Measured::default() };
    let test = async {
        run.limit.check()?;
        let primary = within(2 * OPERATION_TIMEOUT, TestCommits::open(settings)).await?;
        if !primary.is_replicated {
            findings.push(Finding::good("hardwareCommit", format!("Commits to catalog database {number} wait for no standby.")));
        }
        if !primary.is_synced {
            measured.mark(TestVerdict::Unknown, "fsync is off, so a commit does not wait for the disk".to_owned());
        }
        measured.sample(Operation::RoundTrip, run.limit, async |_| Ok(timed(primary.round_trip()).await?.took)).await?;
        measured.sample(Operation::Commit, run.limit, async |_| Ok(timed(primary.commit()).await?.took)).await
    };
    let result = test.await;
    measured.conclude(result)
}

/// Tests `count` servers, a few at a time, and reports how many are done. A hung one holds up no other test.
pub(super) async fn each_server(
    count: usize,
    mut report: impl FnMut(usize),
    test: impl AsyncFn(usize) -> Measured,
) -> Vec<Measured> {
    let test = &test;
    let tests = stream::iter(0..count).map(|index| async move { (index, test(index).await) });
    let mut tests = tests.buffer_unordered(count.div_ceil(SERVERS_PER_TEST).clamp(1, TESTS_MAX));
    let mut results = std::collections::BTreeMap::new();
    let mut next_report = Instant::now();
    while results.len() < count {
        if Instant::now() >= next_report {
            report(results.len());
            next_report = Instant::now() + PROGRESS_INTERVAL;
        }
        if let Ok(Some((index, measured))) = tokio::time::timeout_at(next_report, tests.next()).await {
            results.insert(index, measured);
        }
    }
    results.into_values().collect()
}

struct ZoneTest<'a> {
    run: &'a Run<'a>,
    zone: &'a ClusteredZone,
    cluster: TestCluster,
    limit: Limit<'a>,
}

impl ZoneTest<'_> {
    fn unmeasured(&self, name: &str) -> Measured {
        Measured { zone: Some(self.zone.name.to_string()), name: name.to_owned(), ..Measured::default() }
    }

    async fn servers(&self) -> Result<Vec<Measured>, Incomplete> {
        let zone = self.zone.name.as_str();
        self.limit.check()?;
        let mut servers = within(MASTERS_TIMEOUT, self.cluster.topology()).await?.servers;
        if servers.is_empty() {
            return Err(Incomplete::Unknown("the master lists no volume server that the zone can use".to_owned()));
        }
        let free_slots = servers.iter().map(|server| server.free_slots).fold(0, u64::saturating_add);
        servers.retain(|server| self.run.selects(zone) || self.run.selects(server.address()));
        // A zone without a free slot can refuse writes, so one slot must remain after every tested server has used one. The
        // slots are not free again at once, because the master counts a deleted volume until the next heartbeat.
        let has_spare_slots = free_slots > servers.iter().filter(|server| server.free_slots > 0).count() as u64;
        let test = async |index: usize| {
            let server = &servers[index];
            let mut measured = self.unmeasured(server.address());
            let result = Box::pin(self.server(server, has_spare_slots, &mut measured)).await;
            measured.conclude(result)
        };
        let report = |done| progress(&format!("Testing the volume servers of zone {zone}: {done} of {} done", servers.len()));
        let mut all = each_server(servers.len(), report, &test).await;
        let again = async |index: usize| {
            if self.limit.check().is_ok() {
                progress(&format!("Testing {} again, because it was slow", servers[index].address()));
            }
            test(index).await
        };
        outliers::mark(&mut all, again).await;
        Ok(all)
    }

    /// Tests one volume server. The steps that need no space come first. They also detect a hung server before the test asks
    /// the master for a volume, which would make the master wait for that server.
    async fn server(&self, server: &TestServer, has_spare_slots: bool, measured: &mut Measured) -> Result<(), Incomplete> {
        let cluster = &self.cluster;
        let limit = self.limit;
        limit.check()?;
        let contents = cluster.contents(server).await?;
        measured.sample(Operation::RoundTrip, limit, async |_| Ok(timed(cluster.round_trip(server)).await?.took)).await?;
        measured.reads_may_be_cached = Some(true);
        if contents.has_data() {
            let read = async |_| Ok(timed(cluster.read_stored(server, &contents)).await?.took);
            measured.sample(Operation::StoredRead, limit, read).await?;
            let sync = async |_| Ok(timed(cluster.sync_stored(server, &contents)).await?.took);
            measured.sample(Operation::StoredSync, limit, sync).await?;
        }
        if !contents.has_space {
            return Err(Incomplete::Unknown("the disk is too full for test writes".to_owned()));
        }
        if server.free_slots == 0 || !has_spare_slots {
            return Err(Incomplete::Unknown("there is no spare volume slot for test writes".to_owned()));
        }
        if contents.directories > 1 {
            measured.mark(TestVerdict::Unknown, "test writes reach only one of the server's data directories".to_owned());
        }
        limit.check()?;
        let mut volume = Volume { cluster, server, id: cluster.create_volume(server).await? };
        let result = within(VOLUME_TIMEOUT, measured.write_and_read(&mut volume, &self.run.payload, limit)).await;
        if let Err(ZoneError::Offline(reason)) = cluster.remove_volumes(server).await {
            measured.mark(TestVerdict::Failed, format!("its test volume may remain until the next run ({reason})"));
        }
        result
    }
}

struct Volume<'a> {
    cluster: &'a TestCluster,
    server: &'a TestServer,
    id: u32,
}

impl Scratch for Volume<'_> {
    type Address = Fid;

    async fn append(&mut self, data: Bytes) -> Result<Timed<Fid>, Incomplete> {
        timed(self.cluster.write(self.server, self.id, data)).await
    }

    async fn read(&mut self, fid: Fid, _: usize) -> Result<Timed<Bytes>, Incomplete> {
        timed(self.cluster.read(self.server, fid)).await
    }
}

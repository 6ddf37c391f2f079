//! The limits and the verdicts, with simulated disks and time.

use bytes::Bytes;

use super::measure::{Incomplete, Operation, Scratch, TestVerdict, Timed};
use super::*;

#[derive(Default)]
struct Disk {
    sync: Duration,
    loses_writes: bool,
    written: Vec<Bytes>,
}

impl Scratch for Disk {
    type Address = usize;

    async fn append(&mut self, data: Bytes) -> Result<Timed<usize>, Incomplete> {
        tokio::time::sleep(self.sync).await;
        self.written.push(data);
        Ok(Timed { value: self.written.len() - 1, took: self.sync })
    }

    async fn read(&mut self, address: usize, _: usize) -> Result<Timed<Bytes>, Incomplete> {
        let took = Duration::from_millis(1);
        tokio::time::sleep(took).await;
        Ok(Timed { value: self.written[if self.loses_writes { 0 } else { address }].clone(), took })
    }
}

fn disk(sync_ms: u64) -> Disk {
    Disk { sync: Duration::from_millis(sync_ms), ..Disk::default() }
}

struct Bench {
    payload: Payload,
    deadline: Instant,
    is_interrupted: Cell<bool>,
}

impl Bench {
    fn new(timeout: Duration) -> Self {
        Self { payload: Payload::new(&Environment::real()), deadline: Instant::now() + timeout, is_interrupted: Cell::new(false) }
    }

    async fn test(&self, disk: &mut Disk) -> Measured {
        let mut measured = Measured::default();
        let limit = Limit { deadline: self.deadline, is_interrupted: &self.is_interrupted };
        let result = measured.write_and_read(disk, &self.payload, limit).await;
        measured.conclude(result)
    }

    /// The disks that are marked, given their sync times in the first and the second test.
    async fn slow(&self, first: &[u64], second: &[u64]) -> Vec<usize> {
        let mut all = Vec::new();
        for sync in first {
            all.push(self.test(&mut disk(*sync)).await);
        }
        outliers::mark(&mut all, async |index| self.test(&mut disk(second[index])).await).await;
        (0..all.len()).filter(|index| all[*index].state == TestVerdict::Slow).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_slow_beside_its_peers_or_above_the_ceiling_in_two_tests() {
    let bench = Bench::new(DEFAULT_TIMEOUT);
    for (syncs, expected) in [
        (&[8, 9, 8, 1000, 12, 8, 20, 9][..], &[3][..]),
        (&[40, 1, 40], &[0, 2]),
        (&[1, 1, 8], &[]),
        (&[60, 60, 60], &[]),
        (&[1000], &[0]),
        (&[500, 500], &[0, 1]),
    ] {
        assert_eq!(bench.slow(syncs, syncs).await, expected, "{syncs:?}");
    }
    assert_eq!(bench.slow(&[1, 900, 900], &[1, 2, 900]).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_distant_server_is_not_slow() {
    let mut all = [Bench::new(DEFAULT_TIMEOUT).test(&mut disk(260)).await];
    let round_trip = measure::Timing { median: Duration::from_millis(120), ..all[0].timings[&Operation::SmallWrite] };
    all[0].timings.insert(Operation::RoundTrip, round_trip);
    outliers::mark(&mut all, async |_| Measured::default()).await;
    assert_eq!(all[0].state, TestVerdict::Good);
}

#[tokio::test(start_paused = true)]
async fn a_test_writes_little_checks_it_and_stops_when_interrupted() {
    let bench = Bench::new(DEFAULT_TIMEOUT);
    let mut fast = disk(0);
    assert_eq!(bench.test(&mut fast).await.state, TestVerdict::Good);
    assert!(fast.written.iter().map(Bytes::len).sum::<usize>() <= 20 << 20);
    assert_eq!(bench.test(&mut Disk { loses_writes: true, ..disk(1) }).await.state, TestVerdict::Failed);
    bench.is_interrupted.set(true);
    let mut untouched = disk(1);
    assert_eq!(bench.test(&mut untouched).await.state, TestVerdict::Unknown);
    assert!(untouched.written.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_large_zone_with_hung_servers_ends_on_time_and_the_rest_is_unknown() {
    let bench = Bench::new(Duration::from_secs(5));
    let sync = |index| if index < 3 { 86_400_000 } else { 25 };
    let mut reports = Vec::new();
    let all =
        clustered::each_server(667, |done| reports.push(done), async |index| bench.test(&mut disk(sync(index))).await).await;
    assert!(Instant::now() <= bench.deadline + OPERATION_TIMEOUT);
    assert!(reports.len() >= 5 && reports.is_sorted(), "{reports:?}");
    assert!(all[..3].iter().all(|server| server.state == TestVerdict::Failed));
    assert!(all[3..40].iter().all(|server| server.state == TestVerdict::Good));
    assert!(all[100..667].iter().all(|server| server.state == TestVerdict::Unknown && server.timings.is_empty()));
    assert_eq!(report::findings(all.iter()).len(), 3);
    assert!(report::table(&all).trim_end().ends_with("unknown"));
}

//! Times the operations of one disk, server or database, within limits of time and space.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tokio::time::Instant;

pub const SMALL_BYTES: usize = 4096;
/// About the size of a full chunk.
pub const LARGE_BYTES: usize = 63 << 16;
/// An operation that takes longer has failed.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// An operation is no longer repeated after this time, so that a slow disk gets little more work.
const SERIES_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    SmallWrite,
    LargeWrite,
    SmallRead,
    LargeRead,
    StoredRead,
    StoredSync,
    Commit,
    RoundTrip,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::SmallWrite => "small write",
            Self::LargeWrite => "large write",
            Self::SmallRead => "small read",
            Self::LargeRead => "large read",
            Self::StoredRead => "stored read",
            Self::StoredSync => "stored sync",
            Self::Commit => "commit",
            Self::RoundTrip => "round trip",
        }
    }

    fn is_large(self) -> bool {
        matches!(self, Self::LargeWrite | Self::LargeRead)
    }

    fn samples_max(self) -> usize {
        if matches!(self, Self::SmallWrite | Self::Commit) { 15 } else { 5 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timing {
    pub samples: usize,
    #[serde(rename = "medianSeconds", serialize_with = "seconds")]
    pub median: Duration,
    #[serde(rename = "maxSeconds", serialize_with = "seconds")]
    pub longest: Duration,
    /// The rate of a large operation of median duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

fn seconds<S: serde::Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}

impl Timing {
    fn of(operation: Operation, mut times: Vec<Duration>) -> Option<Self> {
        times.sort_unstable();
        let median = *times.get(times.len() / 2)?;
        let rate = (LARGE_BYTES as u128 * 1_000_000 / median.as_micros().max(1)) as u64;
        Some(Self {
            samples: times.len(),
            median,
            longest: *times.last()?,
            bytes_per_second: operation.is_large().then_some(rate),
        })
    }
}

/// Why a measurement is incomplete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Incomplete {
    /// The test could not be made, which says nothing about the hardware.
    Unknown(String),
    /// The hardware returned an error or wrong data, or did not respond.
    Failed(String),
}

/// The verdict, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum TestVerdict {
    #[default]
    Good,
    Unknown,
    Slow,
    Failed,
}

/// The results for one disk, server or database.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    pub name: String,
    pub state: TestVerdict,
    /// Why the state is not good.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    pub timings: BTreeMap<Operation, Timing>,
    /// Whether the page cache may have served the reads. Absent if nothing was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads_may_be_cached: Option<bool>,
}

/// Ends a test between two operations.
#[derive(Clone, Copy)]
pub struct Limit<'a> {
    pub deadline: Instant,
    pub is_interrupted: &'a Cell<bool>,
}

impl Limit<'_> {
    pub fn check(self) -> Result<(), Incomplete> {
        if self.is_interrupted.get() {
            return Err(Incomplete::Unknown("the test was interrupted".to_owned()));
        }
        if Instant::now() >= self.deadline {
            return Err(Incomplete::Unknown("the test reached its --timeout".to_owned()));
        }
        Ok(())
    }

    /// One of `parts` equal shares of the remaining time.
    pub fn share(self, parts: usize) -> Self {
        let now = Instant::now();
        Self { deadline: now + self.deadline.saturating_duration_since(now) / parts as u32, ..self }
    }
}

pub struct Timed<T> {
    pub value: T,
    pub took: Duration,
}

pub async fn timed<T, E: Into<Incomplete>>(work: impl Future<Output = Result<T, E>>) -> Result<Timed<T>, Incomplete> {
    let began = Instant::now();
    let value = work.await.map_err(Into::into)?;
    Ok(Timed { value, took: began.elapsed() })
}

pub async fn within<T, E: Into<Incomplete>>(
    timeout: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Incomplete> {
    let late = |_| Incomplete::Failed(format!("no response within {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, work).await.map_err(late)?.map_err(Into::into)
}

/// A temporary file or volume.
pub trait Scratch {
    type Address: Copy;

    /// Returns once the data is durable.
    async fn append(&mut self, data: Bytes) -> Result<Timed<Self::Address>, Incomplete>;

    async fn read(&mut self, address: Self::Address, length: usize) -> Result<Timed<Bytes>, Incomplete>;
}

/// Random bytes. Each write starts at another offset in them, so a disk can neither compress nor deduplicate its blocks.
pub struct Payload(Bytes);

impl Payload {
    pub fn new(environment: &cairn_disk::Environment) -> Self {
        let mut bytes = vec![0; LARGE_BYTES + SMALL_BYTES];
        environment.random.fill(&mut bytes);
        Self(bytes.into())
    }

    pub fn get(&self, sample: usize, length: usize) -> Bytes {
        self.0.slice(sample..sample + length)
    }
}

impl Measured {
    /// Adds a reason, and keeps the worse of the current verdict and `state`.
    pub fn mark(&mut self, state: TestVerdict, reason: String) {
        self.state = self.state.max(state);
        self.reasons.push(reason);
    }

    pub fn conclude(mut self, result: Result<(), Incomplete>) -> Self {
        match result {
            Ok(()) => {}
            Err(Incomplete::Unknown(reason)) => self.mark(TestVerdict::Unknown, reason),
            Err(Incomplete::Failed(reason)) => self.mark(TestVerdict::Failed, reason),
        }
        self
    }

    /// Repeats `once`, which gets the sample's number. The samples before a failure are kept.
    pub async fn sample(
        &mut self,
        operation: Operation,
        limit: Limit<'_>,
        mut once: impl AsyncFnMut(usize) -> Result<Duration, Incomplete>,
    ) -> Result<(), Incomplete> {
        let began = Instant::now();
        let mut times = Vec::new();
        while times.is_empty() || (times.len() < operation.samples_max() && began.elapsed() < SERIES_TIME) {
            limit.check()?;
            times.push(within(OPERATION_TIMEOUT, once(times.len())).await?);
            if let Some(timing) = Timing::of(operation, times.clone()) {
                self.timings.insert(operation, timing);
            }
        }
        Ok(())
    }

    /// Writes at most 20 MiB, reads it back and compares it.
    pub async fn write_and_read(
        &mut self,
        scratch: &mut impl Scratch,
        payload: &Payload,
        limit: Limit<'_>,
    ) -> Result<(), Incomplete> {
        for (write, read) in [(Operation::SmallWrite, Operation::SmallRead), (Operation::LargeWrite, Operation::LargeRead)] {
            let length = if write.is_large() { LARGE_BYTES } else { SMALL_BYTES };
            let mut addresses = Vec::new();
            let write_one = async |sample| {
                let written = scratch.append(payload.get(sample, length)).await?;
                addresses.push(written.value);
                Ok(written.took)
            };
            self.sample(write, limit, write_one).await?;
            let read_one = async |sample: usize| {
                let sample = sample % addresses.len();
                let found = scratch.read(addresses[sample], length).await?;
                if found.value != payload.get(sample, length) {
                    return Err(Incomplete::Failed("the data read differs from the data written".to_owned()));
                }
                Ok(found.took)
            };
            self.sample(read, limit, read_one).await?;
        }
        Ok(())
    }
}

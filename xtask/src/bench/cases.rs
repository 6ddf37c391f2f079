//! The benchmark's cases: an operation and an object size, at a number of connections.

use std::fmt;

use anyhow::bail;

pub const KIB: u64 = 1 << 10;
pub const MIB: u64 = 1 << 20;
const SIZES: [u64; 5] = [4 * KIB, 64 * KIB, 256 * KIB, MIB, 10 * MIB];

/// A type of request. A round runs them in this order, so that the uncached GETs are the first to read each object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// `PutObject` under a new key.
    Put,
    /// A whole multipart upload, in parts of 5 MiB.
    Multipart,
    /// One `GetObject` of each object, which is neither in the page cache nor in a gateway's memory.
    GetUncached,
    /// `GetObject` of a few objects, repeatedly.
    Get,
    /// `GetObject` of random objects of a large set. Only the measured reads fill the caches.
    GetRecent,
    /// `GetObject` of a random range of the objects of 10 MiB that [`Kind::GetRecent`] reads.
    Range,
    /// A page of 1,000 keys by `ListObjectsV2`.
    List,
    /// GET, HEAD, PUT and DELETE.
    Mixed,
}

/// A type of request on objects of one size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Operation {
    pub kind: Kind,
    pub bytes: u64,
}

impl Operation {
    fn all() -> Vec<Self> {
        let sized = [Kind::Put, Kind::GetUncached, Kind::Get].into_iter().flat_map(|kind| SIZES.map(|bytes| (kind, bytes)));
        let others = [(Kind::Multipart, 15 * MIB), (Kind::List, 4 * KIB), (Kind::Mixed, 64 * KIB)];
        let mut all: Vec<_> = sized.chain(others).map(|(kind, bytes)| Self { kind, bytes }).collect();
        all.sort_unstable();
        all
    }

    fn through_balancer() -> Vec<Self> {
        let sized = [4 * KIB, 256 * KIB, 10 * MIB].into_iter().flat_map(|bytes| [(Kind::Put, bytes), (Kind::GetRecent, bytes)]);
        sized.chain([(Kind::Range, 64 * KIB), (Kind::List, 4 * KIB)]).map(|(kind, bytes)| Self { kind, bytes }).collect()
    }

    /// Whether a connection finishes only a few such requests in a second.
    pub fn is_large(self) -> bool {
        self.bytes > MIB
    }

    fn size(self, kibibytes: &str, mebibytes: &str) -> String {
        if self.bytes < MIB { format!("{}{kibibytes}", self.bytes / KIB) } else { format!("{}{mebibytes}", self.bytes / MIB) }
    }

    fn name(self) -> String {
        let size = self.size("k", "m");
        match self.kind {
            Kind::Put => format!("put-{size}"),
            Kind::Multipart => "multipart".to_owned(),
            Kind::GetUncached => format!("uncached-{size}"),
            Kind::Get | Kind::GetRecent => format!("get-{size}"),
            Kind::Range => format!("range-{size}"),
            Kind::List => "list".to_owned(),
            Kind::Mixed => "mixed".to_owned(),
        }
    }

    /// Whether `name` is this operation's name, with or without its size.
    fn matches(self, name: &str) -> bool {
        let own = self.name();
        own.eq_ignore_ascii_case(name) || own.split_once('-').is_some_and(|(kind, _)| kind.eq_ignore_ascii_case(name))
    }

    /// The name in the result tables.
    pub fn title(self) -> String {
        let size = self.size(" KiB", " MiB");
        match self.kind {
            Kind::Put => format!("PUT {size}"),
            Kind::Multipart => format!("Multipart {size}"),
            Kind::GetUncached => format!("GET {size}, uncached"),
            Kind::Get => format!("GET {size}, hot"),
            Kind::GetRecent => format!("GET {size}"),
            Kind::Range => format!("Range of {size}"),
            Kind::List => "LIST 1,000 keys".to_owned(),
            Kind::Mixed => format!("Mixed {size}"),
        }
    }
}

/// An operation at a number of connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Case {
    pub operation: Operation,
    pub connections: usize,
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&format!("{}@{}", self.operation.name(), self.connections))
    }
}

/// The cases for the operations in `only`, or for all operations if it is empty.
pub fn select(only: &[String], connections: &[usize]) -> anyhow::Result<Vec<Case>> {
    select_from(Operation::all(), only, connections)
}

/// Like [`select`], for the benchmark through the load balancer. Large objects get half of the connections.
pub fn select_for_balancer(only: &[String], connections: &[usize]) -> anyhow::Result<Vec<Case>> {
    let mut cases = select_from(Operation::through_balancer(), only, connections)?;
    for case in cases.iter_mut().filter(|case| case.operation.is_large()) {
        case.connections = case.connections.div_ceil(2);
    }
    Ok(cases)
}

/// The items that `only` names, or all of them if it is empty.
pub fn select_named<T>(all: Vec<T>, name_of: fn(&T) -> &'static str, only: &[String]) -> anyhow::Result<Vec<T>> {
    if let Some(name) = only.iter().find(|name| !all.iter().any(|item| name_of(item).eq_ignore_ascii_case(name))) {
        let mut names: Vec<_> = all.iter().map(name_of).collect();
        names.dedup();
        bail!("unknown case {name:?}; choose from {}", names.join(", "));
    }
    Ok(all
        .into_iter()
        .filter(|item| only.is_empty() || only.iter().any(|name| name_of(item).eq_ignore_ascii_case(name)))
        .collect())
}

fn select_from(all: Vec<Operation>, only: &[String], connections: &[usize]) -> anyhow::Result<Vec<Case>> {
    if let Some(name) = only.iter().find(|name| !all.iter().any(|operation| operation.matches(name))) {
        let names: Vec<_> = all.into_iter().map(Operation::name).collect();
        bail!("unknown operation {name:?}; choose from {}", names.join(", "));
    }
    let wanted = all.into_iter().filter(|operation| only.is_empty() || only.iter().any(|name| operation.matches(name)));
    Ok(wanted
        .flat_map(|operation| connections.iter().map(move |&connections| Case { operation, connections: connections.max(1) }))
        .collect())
}

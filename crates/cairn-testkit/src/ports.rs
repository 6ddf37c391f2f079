//! Reserves loopback ports for programs that tests start, including across their restarts.
//!
//! A port found by binding to port 0 is ephemeral, so the kernel may give it to an outgoing connection or to the next caller.
//! These ports are outside the ephemeral range. A file lock holds each one until this process exits, so one user's concurrent
//! test programs never share one. The Python tests lock the same files, `$TMPDIR/cairn-test-ports-UID/PORT`.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// The preferred range, unless it overlaps the ephemeral ports.
const PREFERRED: Range<u16> = 12_000..32_000;
/// Linux's default range of ephemeral ports.
const DEFAULT_EPHEMERAL: Range<u16> = 32_768..61_000;
/// Enough ports for all concurrent tests.
const MINIMUM_COUNT: usize = 1_000;

/// The lock files of the reserved ports.
static HELD: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves an unused loopback port until this process exits.
///
/// # Panics
/// If no port is free or the lock directory cannot be created.
#[must_use]
pub fn port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let range = outside_of(ephemeral_ports());
    let count = u32::from(range.end - range.start);
    // Each process starts at a different offset, to reduce contention.
    let begin = std::process::id().wrapping_mul(331);
    for _ in 0..count {
        let next = begin.wrapping_add(NEXT.fetch_add(1, Ordering::SeqCst)) % count;
        let port = range.start + u16::try_from(next).unwrap_or(0);
        if let Some(file) = hold(port)
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            HELD.lock().unwrap_or_else(PoisonError::into_inner).push(file);
            return port;
        }
    }
    panic!("no port of {range:?} is free");
}

/// Locks a port's file, unless it is already locked.
fn hold(port: u16) -> Option<File> {
    let path = directory().join(port.to_string());
    let file = File::options().create(true).truncate(false).write(true).open(path).ok()?;
    file.try_lock().ok()?;
    Some(file)
}

/// Each user has a directory, because a user cannot create files in another's. Only the bind in [`port`] keeps users apart.
fn directory() -> PathBuf {
    let user = std::fs::metadata("/proc/self").expect("the owner of this process").uid();
    let directory = std::env::temp_dir().join(format!("cairn-test-ports-{user}"));
    std::fs::create_dir_all(&directory).expect("a directory for locks");
    directory
}

/// The ephemeral ports, from `net.ipv4.ip_local_port_range`.
fn ephemeral_ports() -> Range<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut numbers = text.split_whitespace().map(str::parse::<u16>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(first)), Some(Ok(last))) if first <= last => first..last.saturating_add(1),
        _ => DEFAULT_EPHEMERAL,
    }
}

/// The non-ephemeral part of the preferred range, or else the larger unprivileged range outside the ephemeral ports.
fn outside_of(ephemeral_ports: Range<u16>) -> Range<u16> {
    let below = |from: u16, to: u16| from..ephemeral_ports.start.clamp(from, to);
    let wanted = below(PREFERRED.start, PREFERRED.end);
    if wanted.len() >= MINIMUM_COUNT {
        return wanted;
    }
    let low = below(1_024, u16::MAX);
    let high = ephemeral_ports.end..u16::MAX;
    let rest = if low.len() > high.len() { low } else { high };
    // If nearly all ports are ephemeral, any free port has to do.
    if rest.len() >= MINIMUM_COUNT { rest } else { PREFERRED }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_outside_the_ephemeral_range() {
        assert_eq!(outside_of(32_768..61_000), 12_000..32_000);
        assert_eq!(outside_of(15_000..65_000), 12_000..15_000);
        assert_eq!(outside_of(10_000..60_000), 1_024..10_000);
        assert_eq!(outside_of(1_100..50_000), 50_000..65_535);
        assert_eq!(outside_of(1_024..65_535), PREFERRED);
    }

    #[test]
    fn ports_are_unique_and_not_in_use() {
        let given: Vec<u16> = (0..50).map(|_| port()).collect();
        assert_eq!(given.iter().collect::<BTreeSet<_>>().len(), given.len());
        let taken = ephemeral_ports();
        for port in &given {
            assert!(!taken.contains(port), "{port} is one of {taken:?}");
            // This opens the file again, so it is refused as another process would be.
            assert!(hold(*port).is_none(), "{port} is held");
            TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).expect("the port is unused");
        }
    }
}

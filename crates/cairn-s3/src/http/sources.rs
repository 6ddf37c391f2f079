//! Identifies clients by address and limits their connections.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;

/// A client for the purpose of limits: an IPv4 address or an IPv6 /64, because one host can use every address in its /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceAddress(IpAddr);

impl SourceAddress {
    /// Returns the source that an address belongs to.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self(address.into()),
            IpAddr::V6(address) => Self(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()),
        }
    }

    /// Returns the source shared by all clients whose address is unknown.
    #[must_use]
    pub fn others() -> Self {
        Self(Ipv6Addr::UNSPECIFIED.into())
    }
}

/// Counts the open connections of each source.
#[derive(Debug)]
pub struct ConnectionCounts {
    each_max: usize,
    counts: Mutex<BTreeMap<SourceAddress, usize>>,
}

/// One counted connection. Dropping it decrements the count.
#[derive(Debug)]
pub struct HeldConnection {
    sources: Arc<ConnectionCounts>,
    source: SourceAddress,
}

impl ConnectionCounts {
    /// Allows `each_max` connections per source.
    #[must_use]
    pub fn new(each_max: usize) -> Arc<Self> {
        Arc::new(Self { each_max, counts: Mutex::default() })
    }

    /// Counts a new connection. Returns `None` if its source is at the limit.
    #[must_use]
    pub fn hold(self: &Arc<Self>, address: IpAddr) -> Option<HeldConnection> {
        let source = SourceAddress::of(address);
        let mut counts = self.counts.lock();
        let count = counts.entry(source).or_default();
        if *count >= self.each_max {
            return None;
        }
        *count += 1;
        Some(HeldConnection { sources: self.clone(), source })
    }
}

impl Drop for HeldConnection {
    fn drop(&mut self) {
        let mut counts = self.sources.counts.lock();
        if let Some(count) = counts.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_counted_per_source_and_released() {
        let sources = ConnectionCounts::new(3);
        let address = "192.0.2.1".parse().unwrap();
        let mut held: Vec<_> = (0..3).map(|_| sources.hold(address).unwrap()).collect();
        assert!(sources.hold(address).is_none());
        assert!(sources.hold("192.0.2.2".parse().unwrap()).is_some());
        held.pop();
        held.push(sources.hold(address).unwrap());
        assert!(sources.hold(address).is_none());
        held.clear();
        assert!(sources.counts.lock().is_empty());
    }

    #[test]
    fn ipv6_prefix_is_one_source() {
        let source = |text: &str| SourceAddress::of(text.parse().unwrap());
        assert_eq!(source("2001:db8::1"), source("2001:db8::ffff:2"));
        assert_ne!(source("2001:db8::1"), source("2001:db8:0:1::1"));
        assert_eq!(source("::ffff:192.0.2.1"), source("192.0.2.1"));
    }
}

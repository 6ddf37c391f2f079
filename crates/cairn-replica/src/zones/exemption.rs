//! Keeps the writes of repair out of a zone's limit on pending bytes. Repair has its own memory, which can exceed that limit, and
//! uploads would then skip the zone throughout its rebuild.

use cairn_types::ZoneIndex;

use super::{Member, Zones};

/// Exempts the bytes of one write until it is dropped.
pub(crate) struct Exemption<'a> {
    member: &'a Member,
    bytes: usize,
}

impl Zones {
    pub(crate) fn exempt(&self, zone: ZoneIndex, bytes: usize) -> Exemption<'_> {
        let member = self.member(zone);
        member.stats.lock().exempt_bytes += bytes;
        Exemption { member, bytes }
    }
}

impl Drop for Exemption<'_> {
    fn drop(&mut self) {
        self.member.stats.lock().exempt_bytes -= self.bytes;
    }
}

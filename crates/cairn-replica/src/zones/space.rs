//! How urgently a zone needs the space of its deleted data.

use std::time::Duration;

use cairn_types::ZoneIndex;
use cairn_zone::ZoneError;

use super::{Zones, deadline};

/// How long the result of a check is cached.
const KNOWN_FOR: Duration = Duration::from_secs(10);
/// A zone with spare space does not become short of it within this time, so idle gateways rarely ask.
const SPARE_KNOWN_FOR: Duration = Duration::from_mins(5);
/// Spare space is at least this much, and an eighth of the stored bytes.
const SPARE_BYTES_MIN: u64 = 1 << 30;
const STORED_PER_SPARE_BYTE: u64 = 8;
/// A zone is short of space below a thirty-second of the stored bytes.
const STORED_PER_SHORT_BYTE: u64 = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    Spare,
    /// Neither of the others, or unknown.
    Limited,
    Short,
}

impl Zones {
    /// Whether garbage collection may be rate-limited in this zone (ADR 22). `false` if the zone cannot report its free space.
    pub(crate) async fn has_space_to_spare(&self, zone: ZoneIndex) -> bool {
        self.space(zone, KNOWN_FOR).await == Space::Spare
    }

    /// Whether the zone has refused a write for lack of space, or will soon (S12).
    pub async fn is_short_of_space(&self, zone: ZoneIndex) -> bool {
        // A zone counts as full until it accepts a write as large as the refused one, which may be long after it was enlarged.
        if self.health(zone).is_full {
            self.space(zone, KNOWN_FOR).await != Space::Spare
        } else {
            self.space(zone, SPARE_KNOWN_FOR).await == Space::Short
        }
    }

    /// See [`cairn_zone::Zone::reclaim`].
    pub(crate) async fn reclaim(&self, zone: ZoneIndex) -> Result<(), ZoneError> {
        deadline(self.config.batch_deadline, self.member(zone).zone.reclaim()).await
    }

    async fn space(&self, zone: ZoneIndex, spare_for: Duration) -> Space {
        let member = self.member(zone);
        let known = *member.space.lock();
        if let Some((checked, space)) = known
            && self.now() < checked + if space == Space::Spare { spare_for } else { KNOWN_FOR }
        {
            return space;
        }
        let space = match deadline(self.config.batch_deadline, member.zone.usage()).await {
            Ok(usage) => match usage.free_bytes {
                Some(free) if free < self.config.short_bytes.max(usage.bytes / STORED_PER_SHORT_BYTE) => Space::Short,
                Some(free) if free >= SPARE_BYTES_MIN.max(usage.bytes / STORED_PER_SPARE_BYTE) => Space::Spare,
                _ => Space::Limited,
            },
            // The zone may be overloaded, so do not lift the rate limit just because of this error.
            Err(_) if known.is_some_and(|(_, space)| space == Space::Spare) && self.refused_bytes(zone) == 0 => Space::Spare,
            Err(_) => Space::Limited,
        };
        *member.space.lock() = Some((self.now(), space));
        space
    }
}

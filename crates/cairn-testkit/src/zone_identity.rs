//! The identity file of a zone, for tests that create its directory themselves.

use cairn_disk::zone_directory::{IDENTITY_FORMAT, Identity, ZoneState};
use cairn_types::{Incarnation, StoreId, ZoneName};

/// The default zone names.
pub fn names() -> [ZoneName; 3] {
    ["geneva", "gland", "lucerne"].map(|name| name.parse().expect("a zone's name"))
}

/// A voting zone in its first incarnation.
pub fn identity(store: StoreId, zone: usize) -> Identity {
    Identity {
        format: IDENTITY_FORMAT,
        store,
        zone: names()[zone].clone(),
        zones: names(),
        mount_points: [false; 3],
        incarnation: Incarnation(1),
        state: ZoneState::Formed,
        promise: 1,
        catalog: 0,
        origin: None,
        file: None,
        choice: None,
    }
}

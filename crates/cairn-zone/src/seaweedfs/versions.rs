//! Tracks which volume servers run a recent version. Those sync their index before they acknowledge a write (trap 1), and verify
//! a whole needle before they serve a part of it (trap 25).

use std::collections::HashSet;

use parking_lot::Mutex;

/// The first release that is certain to do both. Development builds that report 4.53 may or may not.
const RECENT_SINCE: (u32, u32) = (4, 54);

/// The HTTP addresses of the servers whose last response reported such a version.
#[derive(Default)]
pub struct Versions(Mutex<HashSet<String>>);

impl Versions {
    /// Predicts the next response. Only that response is proof, because the server may have been downgraded since.
    pub fn syncs_index(&self, address: &str) -> bool {
        self.0.lock().contains(address)
    }

    pub fn any_is_recent(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Records the `Server` header of a response, and returns whether that version syncs its index.
    pub fn record(&self, address: &str, header: Option<&str>) -> bool {
        let syncs_index = header.and_then(parse).is_some_and(|version| version >= RECENT_SINCE);
        let mut servers = self.0.lock();
        if !syncs_index {
            servers.remove(address);
        } else if !servers.contains(address) {
            servers.insert(address.to_owned());
        }
        syncs_index
    }
}

/// Parses a header such as `SeaweedFS Volume 30GB 4.54`.
fn parse(header: &str) -> Option<(u32, u32)> {
    let (_size_limit, version) = header.strip_prefix("SeaweedFS Volume ")?.split_once(' ')?;
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::Versions;

    #[test]
    fn only_a_recognized_recent_version_syncs_its_index() {
        let syncs_index = |header: &str| Versions::default().record("server", Some(header));
        for version in ["30GB 4.54", "8000GB 4.100", "30GB 5.00"] {
            assert!(syncs_index(&format!("SeaweedFS Volume {version}")), "{version}");
        }
        for version in ["30GB 4.53", "30GB 4.09", "30GB 3.99", "30GB 4.60-fork", ""] {
            assert!(!syncs_index(&format!("SeaweedFS Volume {version}")), "{version}");
        }
        assert!(!syncs_index("envoy 30GB 5.00"));
    }
}

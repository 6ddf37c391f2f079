//! Tracks the volume servers to which `Cluster::skip_index_sync` applies. The administrator vouches that they sync their index
//! before they acknowledge a write (trap 1). A version can only rule a server out; it never turns the option on.

use std::collections::HashMap;

use parking_lot::Mutex;

/// The first version number under which a build was seen to sync its index. Release 4.48 does not.
const PLAUSIBLE_SINCE: (u32, u32) = (4, 53);

/// For each server's HTTP address, whether its last response reported [`PLAUSIBLE_SINCE`] or later. Empty without the option.
pub struct Versions {
    is_enabled: bool,
    servers: Mutex<HashMap<String, bool>>,
}

impl Versions {
    pub fn new(skip_index_sync: bool) -> Self {
        Self { is_enabled: skip_index_sync, servers: Mutex::default() }
    }

    /// Whether the server's last response reported a recent version. A writer must also check the response to its own write,
    /// because the server may have been downgraded since.
    pub fn syncs_index(&self, address: &str) -> bool {
        self.servers.lock().get(address) == Some(&true)
    }

    /// Whether the option applies to any server. The builds that sync their index also have trap 25.
    pub fn any_is_recent(&self) -> bool {
        self.servers.lock().values().any(|is_recent| *is_recent)
    }

    /// Records the `Server` header of a response, and returns whether the option applies to that server.
    pub fn record(&self, address: &str, header: Option<&str>) -> bool {
        if !self.is_enabled {
            return false;
        }
        let is_recent = header.and_then(parse).is_some_and(|version| version >= PLAUSIBLE_SINCE);
        let mut servers = self.servers.lock();
        if servers.get(address) != Some(&is_recent) {
            servers.insert(address.to_owned(), is_recent);
            if !is_recent {
                tracing::warn!(
                    server = address,
                    version = header.unwrap_or("unknown"),
                    "skip_index_sync has no effect on this volume server, because its version is not known to sync its index"
                );
            }
        }
        is_recent
    }
}

/// Parses a header such as `SeaweedFS Volume 30GB 4.53`.
fn parse(header: &str) -> Option<(u32, u32)> {
    let (_size_limit, version) = header.strip_prefix("SeaweedFS Volume ")?.split_once(' ')?;
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::Versions;

    #[test]
    fn the_option_applies_only_to_a_recognized_recent_version() {
        let applies = |is_enabled, header: &str| Versions::new(is_enabled).record("server", Some(header));
        for version in ["30GB 4.53", "30GB 4.54", "8000GB 4.100", "30GB 5.00"] {
            assert!(applies(true, &format!("SeaweedFS Volume {version}")), "{version}");
            assert!(!applies(false, &format!("SeaweedFS Volume {version}")), "{version} without the option");
        }
        for version in ["30GB 4.48", "30GB 4.09", "30GB 3.99", "30GB 4.60-fork", ""] {
            assert!(!applies(true, &format!("SeaweedFS Volume {version}")), "{version}");
        }
        assert!(!applies(true, "envoy 30GB 5.00"));
    }
}

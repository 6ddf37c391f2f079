//! The gateways' ports for load balancers. The administrator's `gateway_settings` may already use one of these ports, and those
//! settings then take precedence.

use std::net::SocketAddr;
use std::path::Path;

use cairn_config::value::listen_address;

use super::layout::ClusterFile;

const HEALTH: u16 = 9001;
pub const PROXY_PROTOCOL: u16 = 9003;

/// Where load balancers check a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthPort {
    /// The generated configuration opens the default health port.
    Generated,
    /// `gateway_settings` has a health port that load balancers can reach.
    Own(u16),
    /// `gateway_settings` has a health port that load balancers cannot reach, or uses the default health port for something else.
    /// Load balancers then check the S3 port.
    Unavailable,
}

impl HealthPort {
    pub fn of(layout: &ClusterFile) -> Self {
        let listeners = own_listeners(layout);
        match listeners.iter().find(|(key, _)| key == "health.listen") {
            Some((_, address)) if address.ip().is_unspecified() => Self::Own(address.port()),
            None if listeners.iter().all(|(_, address)| address.port() != HEALTH) => Self::Generated,
            _ => Self::Unavailable,
        }
    }

    pub fn number(self) -> Option<u16> {
        match self {
            Self::Generated => Some(HEALTH),
            Self::Own(port) => Some(port),
            Self::Unavailable => None,
        }
    }
}

/// The key of `gateway_settings` that takes the port of the PROXY protocol, if the cluster needs that port.
pub fn proxy_protocol_conflict(layout: &ClusterFile) -> Option<String> {
    if layout.load_balancers.is_empty() {
        return None;
    }
    let taken = own_listeners(layout).into_iter().find(|(_, address)| address.port() == PROXY_PROTOCOL);
    taken.map(|(key, _)| key)
}

/// The keys of `gateway_settings` that set a listen address, with their addresses. Invalid settings yield an empty list, because
/// `check_gateway_settings` reports the error when it checks the gateway's whole file.
fn own_listeners(layout: &ClusterFile) -> Vec<(String, SocketAddr)> {
    let settings = crate::config::read::settings(&layout.gateway_settings, Path::new("/etc/cairn")).unwrap_or_default();
    let listeners = settings.options.into_iter().filter(|(key, _)| key.ends_with("listen"));
    listeners.filter_map(|(key, setting)| Some((key, listen_address(setting.value.to_str()?).ok()?))).collect()
}

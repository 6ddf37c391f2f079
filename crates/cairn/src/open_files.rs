//! Fits the connection limit to the file descriptor limit.
//!
//! Shells and service managers often set a low soft limit for programs that use select(2), so the process raises it to the hard
//! limit. If that is still too low, fewer connections are accepted: clients must never take the descriptors that the zones need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors reserved for everything but S3 connections: three zones' segments, logs and key-value stores, the admin API, and a
/// margin.
const OTHERS: u64 = 2048;
/// The soft limit to request if there is no hard limit: Linux's default maximum per process (`fs.nr_open`).
const UNLIMITED: u64 = 1 << 20;

/// Raises the soft limit as far as possible and returns it.
pub fn raise() -> u64 {
    let before = getrlimit(Resource::Nofile);
    let wanted = before.maximum.unwrap_or(UNLIMITED);
    if before.current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum: before.maximum })
    {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// How many of `wanted` connections fit within `limit` descriptors.
pub fn connections_within(limit: u64, wanted: usize) -> usize {
    // Connections get what is left after the reserve, but at least a quarter of a very low limit.
    let within = limit.saturating_sub(OTHERS).max(limit / 4).max(1);
    wanted.min(usize::try_from(within).unwrap_or(usize::MAX))
}

/// Like [`connections_within`], with a warning if the result is lower than `wanted`.
pub fn allowed_connections(limit: u64, wanted: usize) -> usize {
    let allowed = connections_within(limit, wanted);
    if allowed < wanted {
        tracing::warn!(
            open_files_max = limit,
            connections_wanted = wanted,
            connections_max = allowed,
            "the open file limit is too low for --max-connections, so fewer connections are accepted. Raise the hard limit to {} \
             (ulimit -Hn, or LimitNOFILE= in the systemd unit), or lower --max-connections",
            wanted as u64 + OTHERS
        );
    }
    allowed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_to_the_zones() {
        assert_eq!(connections_within(1 << 20, 8192), 8192);
        assert_eq!(connections_within(10_240, 8192), 8192);
        assert_eq!(connections_within(10_239, 8192), 8191);
        assert_eq!(connections_within(1024, 8192), 256);
        assert_eq!(connections_within(0, 8192), 1);
        assert_eq!(connections_within(u64::MAX, 10), 10);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_may_be() {
        let raised = raise();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, Some(raised).filter(|raised| *raised < u64::MAX));
        assert!(limit.maximum.is_none_or(|maximum| raised == maximum), "{limit:?}");
    }
}

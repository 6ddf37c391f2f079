//! Leases, witnesses, fences and reads from the standbys.

mod acked_commits;
pub(super) mod cloudnativepg;
pub(super) mod early_reads;
pub(super) mod heartbeat;
mod major_upgrade;
pub(super) mod members;
pub(super) mod outage;
pub(super) mod patroni;
pub(super) mod primary_monitor;
pub(super) mod probes;
pub(super) mod server_reports;
pub(super) mod standbys;
pub(super) mod witness;

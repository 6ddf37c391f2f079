//! Decides which PostgreSQL server a gateway may use. `docs/design/failover.md` describes the protocol.
//!
//! [`decisions`] has the decisions as pure functions. The other modules collect their inputs and act on their results:
//!
//! - **Leases** (P3, P4): `heartbeat` sends the heartbeats, and `primary_monitor` keeps the lease that they prove.
//! - **Witnesses and fences** (P4, P7, P9): `witness` has the traits, which `patroni` and `cloudnativepg` implement. `outage`
//!   votes.
//! - **Reads from the standbys** (P6, P10): `probes` feeds `standbys`, and `early_reads` serves old rows sooner.
//! - **Elections** (P11, P12): `election` compares each server's `history`, and obeys the `holds` of earlier releases.
//! - **The promotion gate** (P14): [`gate`] decides before a promotion, and `approvals` applies its record to a gateway.
//! - **An administrator's choice** of the primary: [`promote`].
//! - **Lost commits** (P5): `acked_commits` and `major_upgrade`.
//! - **Reports** for administrators: `members`, `protection` and `server_reports`.

mod acked_commits;
pub(super) mod approvals;
pub(super) mod cloudnativepg;
pub mod decisions;
pub(super) mod early_reads;
pub(super) mod election;
pub mod gate;
pub(super) mod gate_report;
pub mod gate_view;
pub(super) mod heartbeat;
mod history;
pub(super) mod holds;
mod major_upgrade;
pub(super) mod members;
pub(super) mod outage;
pub(super) mod patroni;
pub(super) mod primary_monitor;
pub(super) mod probes;
pub mod promote;
pub(super) mod protection;
pub(super) mod server_reports;
pub(super) mod standbys;
pub(super) mod witness;

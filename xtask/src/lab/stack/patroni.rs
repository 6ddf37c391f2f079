//! PostgreSQL under Patroni, with one member per datacentre. A commit is acknowledged once the primary and one standby have it on
//! disk (`synchronous_mode: quorum`), and never without a standby (`synchronous_mode_strict`).

use serde_json::json;

use super::configure;
use super::generated::{Generated, Unit};
use crate::lab::component::{Component, Home};
use crate::lab::plan::{Name, Zone, ports};

/// The component's name.
pub const NAME: &str = "patroni";
/// The directory of PostgreSQL's programs.
pub const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
/// The leader lock's generated TTL. A lost leader is replaced within this time plus the election.
pub const LEADER_SECONDS: u64 = 20;

/// The gateways' role and database name.
pub const USER: &str = "cairn";
/// The password of the gateways' role and of the superuser. It works only inside a lab.
pub const PASSWORD: &str = "cairn-lab";
/// The superuser.
pub const ADMINISTRATOR: &str = "postgres";

/// The connection string that reaches the current primary.
pub fn connection_string() -> String {
    let hosts = Zone::ALL.map(|zone| zone.at(ports::POSTGRESQL).to_string()).join(",");
    format!("postgresql://{USER}:{PASSWORD}@{hosts}/{USER}?target_session_attrs=read-write")
}

/// The member of a datacentre.
///
/// # Errors
/// If its configuration cannot be written.
pub fn component(lab: &Name, generated: &Generated<'_>, zone: Zone) -> anyhow::Result<Component> {
    let unit = Unit {
        name: "cairn-patroni",
        configuration: NAME,
        data_on_host: "/var/lib/cairn-postgresql",
        data_in_lab: "",
        component: NAME,
        phase: 2,
    };
    // Patroni merges all YAML files of its directory, and JSON is valid YAML.
    let own = json!({
        // `install.sh` derives this limit from the disk.
        "bootstrap": {"dcs": {"postgresql": {"parameters": {"max_slot_wal_keep_size": "4GB"}}}},
        // Without named shared memory, a killed server leaves nothing outside its directory.
        "postgresql": {"parameters": {"dynamic_shared_memory_type": "mmap"}},
    });
    configure(lab, Home::Zone(zone), NAME, "lab.yml", &format!("{own:#}\n"))?;
    generated.component(zone, &unit)
}

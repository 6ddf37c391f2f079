//! etcd, which holds Patroni's leader lock. There is one member per datacentre, so any two form a quorum.

use super::generated::Unit;

/// The component's name.
pub const NAME: &str = "etcd";
pub const UNIT: Unit<'_> = Unit {
    name: "cairn-etcd",
    configuration: "etcd",
    data_on_host: "/var/lib/cairn-etcd",
    data_in_lab: "data",
    component: NAME,
    phase: 1,
};

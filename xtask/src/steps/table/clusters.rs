//! The suites that run three datacentres: in the lab, on hosts and on Kubernetes.

use crate::steps::{Load, SUITE, Step, Tier};
use crate::{e2e, lab, provision};

pub const STEPS: &[Step] = &[
    Step {
        name: "three-hosts",
        what: "three Debian 13 hosts install as documented, and survive maintenance, outages and the loss of the catalog",
        tier: Tier::Release,
        needs: e2e::hosts::TOOLS,
        load: Load::Exclusive,
        minutes_max: 90,
        run: e2e::hosts::run,
        ..SUITE
    },
    Step {
        name: "cairn-host",
        what: "the hosts' program finds gaps in the WAL, chooses the timeline to restore, and keeps a standby that may be needed",
        needs: &[&provision::BOTO3, &provision::ETCD],
        minutes_max: 2,
        needs_build: false,
        run: e2e::hosts::unit,
        ..SUITE
    },
    Step {
        name: "pods-zones",
        what: "three Kubernetes nodes with CloudNativePG are killed, cut off and drained under load; the catalog is restored",
        tier: Tier::Release,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::three_nodes,
        ..SUITE
    },
    Step {
        name: "pods-upgrade",
        what: "helm upgrade from the first release on three Kubernetes nodes fails no request",
        tier: Tier::Release,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::upgrade,
        ..SUITE
    },
    Step {
        name: "pods-upgrade-latest",
        what: "helm upgrade from the latest release on three Kubernetes nodes fails no request and restarts no database",
        tier: Tier::Release,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::upgrade_latest,
        ..SUITE
    },
    Step {
        name: "lab",
        what: "three datacentres of real services are partitioned, killed and hung under load: no write is lost",
        needs: lab::TRIAL_NEEDS,
        run: lab::trial,
        ..SUITE
    },
    Step {
        name: "pods",
        what: "the chart on one real Kubernetes node: a pod uses a Bucket",
        needs: e2e::pods::ONE_NODE,
        minutes_max: 20,
        run: e2e::pods::one_node,
        ..SUITE
    },
];

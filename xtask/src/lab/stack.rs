//! The components of a lab, and their start order. `cairn cluster init` generates their configuration.

pub mod balancer;
pub mod etcd;
pub mod gate;
pub mod gateway;
mod generated;
pub mod patroni;
pub mod seaweedfs;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use self::generated::Generated;
use super::component::{self, Component, Home};
use super::plan::{Link, Name, Zone, ports};
use super::wire;
use crate::e2e::Keys;
use crate::provision;
use crate::steps::Context;

/// The root access key, shared with the client tool suites, which also run against the lab. It works only inside a lab.
pub const ACCESS_KEY_ID: &str = Keys::ACCESS_KEY_ID;
/// The root secret key.
pub const SECRET_ACCESS_KEY: &str = Keys::SECRET_ACCESS_KEY;

/// The object store that a lab runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stack {
    /// In each datacentre: a separate SeaweedFS cluster, a PostgreSQL member under Patroni, and a gateway.
    Cairn,
    /// For comparison: one stock SeaweedFS cluster across all three, with replication 200 and its own S3 gateways.
    #[value(name = "seaweedfs")]
    SeaweedFs,
    /// Only the networks, for services that you start yourself.
    Empty,
}

impl Stack {
    /// The display name.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Cairn => "Cairn on SeaweedFS and PostgreSQL",
            Self::SeaweedFs => "stock SeaweedFS with replication 200",
            Self::Empty => "Empty networks",
        }
    }
}

/// The configuration of a lab.
#[derive(Clone, Debug, clap::Args, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Shape {
    /// The object store to run.
    #[arg(long, value_enum, default_value_t = Stack::Cairn)]
    pub stack: Stack,
    /// Round-trip time between datacentres.
    #[arg(long, value_name = "MS", default_value_t = 2)]
    pub round_trip_ms: u64,
    /// What carries the traffic between datacentres.
    #[arg(long, value_enum, default_value_t)]
    #[serde(default)]
    pub link: Link,
    /// SeaweedFS volume servers per datacentre.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(ports::VOLUME_SERVERS_MAX)))]
    pub volume_servers: u16,
    /// Size limit of a SeaweedFS volume.
    #[arg(long, value_name = "MIB", default_value_t = seaweedfs::VOLUME_MIB)]
    #[serde(default)]
    pub volume_mib: u32,
    /// Volume slots of each volume server.
    #[arg(long, value_name = "N", default_value_t = seaweedfs::VOLUME_SLOTS)]
    #[serde(default)]
    pub volume_slots: u32,
    /// The gateway command, or "none" for no gateways. {config} is the path of the configuration file and {cairn} is this
    /// project's binary.
    #[arg(long, value_name = "COMMAND", default_value = gateway::CAIRN)]
    pub gateway: String,
    /// A file that replaces the gateways' generated configuration, with placeholders such as {zone} (see
    /// docs/development/lab.md).
    #[arg(long, value_name = "FILE")]
    pub gateway_config: Option<PathBuf>,
    /// Use this `cairn` binary instead of building the release binary.
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub binary: Option<PathBuf>,
    /// Number of catalog shards, each a schema in the lab's PostgreSQL.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=8))]
    #[serde(default = "one")]
    pub databases: u8,
    /// Whether all new buckets go to the additional databases.
    #[arg(skip)]
    #[serde(default)]
    pub spare_first_database: bool,
    /// Whether the gateways start only with [`super::life::Lab::start_gateways`].
    #[arg(skip)]
    #[serde(default)]
    pub gateways_later: bool,
    /// Whether the gateways rely on the volume servers to sync their index.
    #[arg(skip)]
    #[serde(default)]
    pub skip_index_sync: bool,
    /// Additional variables in the gateways' environment.
    #[arg(skip)]
    #[serde(default)]
    pub gateway_variables: Vec<(String, String)>,
}

fn one() -> u8 {
    1
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            stack: Stack::Cairn,
            round_trip_ms: 2,
            link: Link::Proxy,
            volume_servers: 1,
            volume_mib: seaweedfs::VOLUME_MIB,
            volume_slots: seaweedfs::VOLUME_SLOTS,
            gateway: gateway::CAIRN.to_owned(),
            gateway_config: None,
            binary: None,
            gateway_variables: Vec::new(),
            databases: 1,
            spare_first_database: false,
            gateways_later: false,
            skip_index_sync: false,
        }
    }
}

impl Shape {
    /// Whether the lab serves S3, and so has a load balancer.
    pub fn speaks_s3(&self) -> bool {
        self.stack == Stack::SeaweedFs || self.has_gateways()
    }

    /// Whether the lab runs Cairn's gateways or a custom gateway command.
    pub fn has_gateways(&self) -> bool {
        self.stack == Stack::Cairn && self.gateway != gateway::NONE
    }

    /// Whether the lab runs PostgreSQL.
    pub fn has_postgresql(&self) -> bool {
        self.stack == Stack::Cairn
    }
}

/// Paths of the programs that a lab runs.
pub struct Programs {
    /// SeaweedFS.
    pub weed: PathBuf,
    /// Patroni.
    pub patroni: PathBuf,
    /// etcd.
    pub etcd: PathBuf,
    /// HAProxy.
    pub haproxy: PathBuf,
    /// The binary of the gateways and of the promotion gate.
    pub cairn: PathBuf,
    /// The binary that runs `cairn cluster init`.
    pub generator: PathBuf,
}

impl Programs {
    /// The tools that a lab needs, in installation order.
    pub const TOOLS: &'static [&'static provision::Tool] = &[
        &provision::NAMESPACES,
        &provision::SEAWEEDFS,
        &provision::POSTGRESQL,
        &provision::ETCD,
        &provision::PATRONI,
        &provision::HAPROXY,
    ];

    /// The paths in this workspace.
    pub fn of(context: &Context<'_>) -> Self {
        let tools = &context.workspace.tools();
        Self {
            weed: provision::SEAWEEDFS.program(tools),
            patroni: provision::PATRONI.program(tools),
            etcd: provision::ETCD.program(tools),
            haproxy: provision::HAPROXY.program(tools),
            cairn: context.cairn(),
            generator: context.cairn(),
        }
    }
}

/// Writes the configuration of a lab's components and returns them.
///
/// # Errors
/// If a configuration is invalid or cannot be written.
pub fn components(lab: &Name, shape: &Shape, programs: &Programs) -> anyhow::Result<Vec<Component>> {
    ensure!(
        shape.stack == Stack::Cairn || [gateway::CAIRN, gateway::NONE].contains(&shape.gateway.as_str()),
        "stock SeaweedFS has its own gateways: --gateway applies only to --stack cairn"
    );
    let mut components = vec![wire::component(lab, shape.round_trip_ms, shape.link)?];
    let generated = Generated::new(lab, shape, programs)?;
    for zone in Zone::ALL {
        generated.apply_sysctls(zone)?;
        components.extend(match shape.stack {
            Stack::Cairn => seaweedfs::components(&generated, shape, zone)?,
            Stack::SeaweedFs => seaweedfs::stock_components(lab, shape, zone, &programs.weed)?,
            Stack::Empty => Vec::new(),
        });
        if shape.has_postgresql() {
            components.push(generated.component(zone, &etcd::UNIT)?);
            components.push(patroni::component(lab, &generated, zone)?);
            components.extend(gate::component(&generated, zone)?);
        }
        if shape.has_gateways() {
            components.push(gateway::component(lab, &generated, shape, zone, &programs.cairn)?);
        }
    }
    if shape.speaks_s3() {
        components.push(balancer::component(lab, &generated, shape, &programs.haproxy)?);
    }
    components.sort_by_key(|component| component.phase);
    Ok(components)
}

/// Writes a file into a component's directory and returns its path.
fn configure(lab: &Name, home: Home, component: &str, file: &str, text: &str) -> anyhow::Result<String> {
    let directory = component::directory(lab, home, component);
    std::fs::create_dir_all(&directory).with_context(|| format!("{} cannot be created", directory.display()))?;
    let path = directory.join(file);
    std::fs::write(&path, text).with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(path.to_string_lossy().into_owned())
}

/// A program and its arguments as one list.
fn words<const N: usize>(program: &Path, arguments: [String; N]) -> Vec<String> {
    std::iter::once(program.to_string_lossy().into_owned()).chain(arguments).collect()
}

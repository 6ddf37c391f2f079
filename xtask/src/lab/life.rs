//! Starts and removes labs. A lab starts completely or not at all, and removal leaves nothing behind, whatever happened to
//! earlier commands.
//!
//! Processes are found by their namespaces and all files are in one directory. Both follow from the lab's name, so removal
//! depends on no saved state and also works after an interrupted `up`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::component::{Component, Home, ProcessState};
use super::guard::Guard;
use super::plan::{Name, Place, Zone, ports};
use super::stack::{self, Programs, Shape, Stack, balancer, etcd, gate, gateway, patroni, seaweedfs};
use super::{component, database, http, namespaces, wal_disk};
use crate::{clock, wait};

/// The file that describes a lab.
const RECORD: &str = "lab.json";
/// The format version of that file.
const RECORD_VERSION: u32 = 1;
/// Timeout of each start phase.
const START_SECONDS_MAX: u64 = 300;
/// Timeout for killed processes to exit.
const KILL_SECONDS_MAX: u64 = 60;

/// An existing lab.
pub struct Lab {
    name: Name,
    record: Record,
}

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    shape: Shape,
    components: Vec<Component>,
}

/// What a removal found and removed.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Removed {
    /// The number of processes.
    pub processes: usize,
    /// The number of network namespaces.
    pub namespaces: usize,
    /// Whether there was a directory.
    pub directory: bool,
}

impl Lab {
    /// Starts a lab and reports progress to `say`. On failure, only a copy of its logs in `logs` remains.
    ///
    /// # Errors
    /// If the name is in use, namespaces cannot be created, or a component does not start.
    pub fn up(name: &Name, shape: Shape, programs: &Programs, logs: &Path, say: &mut dyn FnMut(&str)) -> anyhow::Result<Self> {
        namespaces::are_possible()?;
        let directory = name.directory();
        let is_there = !namespaces::existing(name).is_empty() || directory.symlink_metadata().is_ok();
        ensure!(
            !is_there,
            "a lab {name} or its leftovers already exist: check `status`, remove it with `down`, or use another --name"
        );
        // Start the guard only now, so that it never removes a lab that existed before.
        let guard = Guard::of(std::slice::from_ref(name))?;
        if let Err(error) = std::fs::DirBuilder::new().mode(0o700).create(&directory) {
            // A concurrent command may have taken the name, and then the lab belongs to it.
            guard.dismiss();
            return Err(error).with_context(|| format!("{} cannot be created", directory.display()));
        }
        let result = Self::start(name, shape, programs, say);
        if result.is_ok() {
            guard.dismiss();
        } else {
            let kept = keep_logs(name, logs);
            remove(name)?;
            kept.with_context(|| format!("the logs cannot be kept in {}", logs.display()))?;
        }
        result.with_context(|| format!("the lab did not start and was removed; its logs are in {}", logs.display()))
    }

    fn start(name: &Name, shape: Shape, programs: &Programs, say: &mut dyn FnMut(&str)) -> anyhow::Result<Self> {
        namespaces::make(name, shape.link)?;
        let components = stack::components(name, &shape, programs)?;
        let lab = Self { name: name.clone(), record: Record { version: RECORD_VERSION, shape, components } };
        let text = serde_json::to_string_pretty(&lab.record).context("cannot serialize the lab's description")?;
        std::fs::write(name.directory().join(RECORD), text).context("the record cannot be written")?;
        let last = if lab.shape().gateways_later { gateway::PHASE - 1 } else { u8::MAX };
        lab.start_phases(0..=last, say)?;
        Ok(lab)
    }

    /// Starts the gateways and the load balancer of a lab that was started without them.
    ///
    /// # Errors
    /// If a component does not start.
    pub fn start_gateways(&self, say: &mut dyn FnMut(&str)) -> anyhow::Result<()> {
        self.start_phases(gateway::PHASE..=u8::MAX, say)
    }

    fn start_phases(&self, of: RangeInclusive<u8>, say: &mut dyn FnMut(&str)) -> anyhow::Result<()> {
        let phases: BTreeSet<u8> = self.components().iter().map(|component| component.phase).collect();
        for phase in phases.into_iter().filter(|phase| of.contains(phase)) {
            let of_phase = || self.components().iter().filter(move |component| component.phase == phase);
            let names: BTreeSet<&str> = of_phase().map(|component| component.name.as_str()).collect();
            let started = clock::now();
            for component in of_phase() {
                component.start(&self.name).with_context(|| format!("{} {}", component.home.name(), component.name))?;
            }
            self.wait_for_phase(phase)?;
            let names: Vec<&str> = names.into_iter().collect();
            say(&format!("{:5.1} s  {}", started.elapsed().as_secs_f64(), names.join(", ")));
        }
        if of.contains(&gateway::PHASE) && self.component(Zone::Geneva, gate::NAME).is_some() {
            let took = wait::until("the promotion gate has a record", START_SECONDS_MAX, || gate::covers_all(&self.name))?;
            say(&format!("{:5.1} s  the record of approvals", took.as_secs_f64()));
        }
        Ok(())
    }

    /// Opens the lab with this name.
    ///
    /// # Errors
    /// If no such lab has been started.
    pub fn find(name: &Name) -> anyhow::Result<Self> {
        let path = name.directory().join(RECORD);
        let text = std::fs::read_to_string(&path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => anyhow::anyhow!("there is no lab {name}; `cargo xtask lab up` creates one"),
            std::io::ErrorKind::PermissionDenied => anyhow::anyhow!("the lab {name} belongs to root: run this as root too"),
            _ => anyhow::Error::new(error).context(format!("{} cannot be read", path.display())),
        })?;
        let record: Record = serde_json::from_str(&text).with_context(|| format!("{} is corrupt", path.display()))?;
        ensure!(
            record.version == RECORD_VERSION,
            "the lab {name} was made by another version of this tool: remove it with `down`"
        );
        Ok(Self { name: name.clone(), record })
    }

    /// The lab's name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The lab's configuration.
    pub fn shape(&self) -> &Shape {
        &self.record.shape
    }

    /// The components, in start order.
    pub fn components(&self) -> &[Component] {
        &self.record.components
    }

    /// The component of this name in this datacentre.
    pub fn component(&self, zone: Zone, name: &str) -> Option<&Component> {
        self.components().iter().find(|component| component.home == Home::Zone(zone) && component.name == name)
    }

    /// Waits until all components of a phase are ready.
    fn wait_for_phase(&self, phase: u8) -> anyhow::Result<()> {
        let started = clock::now();
        for component in self.components().iter().filter(|component| component.phase == phase) {
            let seconds_left = START_SECONDS_MAX.saturating_sub(started.elapsed().as_secs());
            let name = format!("{} {}", component.home.name(), component.name);
            let is_up = || {
                let readiness = self.is_ready(component);
                if readiness.is_err() && component.state(&self.name) == ProcessState::Down {
                    return Err(wait::fatal(anyhow::anyhow!("{name} exited")));
                }
                readiness
            };
            wait::until(&format!("{name} is up"), seconds_left, is_up)
                .with_context(|| format!("the end of the log of {name}:\n{}\n", component.end_of_log(&self.name)))?;
        }
        Ok(())
    }

    /// Checks that a component is ready.
    fn is_ready(&self, component: &Component) -> anyhow::Result<()> {
        let Home::Zone(zone) = component.home else {
            return match component.name.as_str() {
                balancer::NAME => self.balancer_is_up(),
                _ => super::wire::ask(&self.name, "lost").map(drop),
            };
        };
        match component.name.as_str() {
            seaweedfs::MASTER => self.returns_ok(zone, ports::MASTER, "/cluster/status"),
            etcd::NAME if database::etcd_has_quorum(&self.name, zone) => Ok(()),
            etcd::NAME => bail!("etcd has no leader"),
            patroni::NAME => self.has_quorum(),
            gate::NAME => Ok(()),
            gateway::NAME => self.returns_ok(zone, ports::ADMIN, "/readyz"),
            seaweedfs::FILER => self.returns_ok(zone, ports::FILER, "/"),
            seaweedfs::S3 => self.returns_ok(zone, ports::SEAWEEDFS_S3, "/status"),
            _ => self.has_volume_servers(zone),
        }
    }

    fn returns_ok(&self, zone: Zone, port: u16, path: &str) -> anyhow::Result<()> {
        let response = http::get(&self.name, Place::Zone(zone), zone.at(port), path)?;
        ensure!(response.status == 200, "{} returns {} at {path}", zone.at(port), response.status);
        Ok(())
    }

    /// Checks that a datacentre's master knows all its volume servers.
    pub fn has_volume_servers(&self, zone: Zone) -> anyhow::Result<()> {
        if self.shape().stack == Stack::Empty {
            return Ok(());
        }
        let response = http::get(&self.name, Place::Zone(zone), zone.at(ports::MASTER), "/dir/status")?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let zones: &[Zone] = if self.shape().stack == Stack::Cairn { &[zone] } else { &Zone::ALL };
        for known in zones {
            for (name, port) in seaweedfs::volume_servers(self.shape()) {
                let address = known.at(port).to_string();
                ensure!(text.contains(&address), "the master in {} does not know {name} of {}", zone.name(), known.name());
            }
        }
        Ok(())
    }

    /// Checks that PostgreSQL has a primary and two quorum standbys, and that every etcd member has rejoined.
    pub fn has_quorum(&self) -> anyhow::Result<()> {
        for zone in Zone::ALL {
            ensure!(database::etcd_has_quorum(&self.name, zone), "the etcd member in {} has no quorum", zone.name());
        }
        let members = database::members(&self.name)?;
        let standbys = members.iter().filter(|member| member.follows()).count();
        ensure!(members.iter().any(database::Member::leads), "PostgreSQL has no leader: {members:?}");
        ensure!(standbys == 2, "{standbys} of 2 standbys are streaming: {members:?}");
        database::primary(&self.name).map(drop)
    }

    /// Checks that the load balancer sees all gateways as up.
    pub fn balancer_is_up(&self) -> anyhow::Result<()> {
        let servers = balancer::servers(&self.name)?;
        let up = servers.iter().filter(|(_, status)| status == "UP").count();
        ensure!(up == Zone::ALL.len(), "the balancer finds {up} of 3 gateways up");
        Ok(())
    }
}

/// Removes a lab or its leftovers.
///
/// # Errors
/// If called from inside the lab, or if something cannot be removed.
pub fn remove(name: &Name) -> anyhow::Result<Removed> {
    let mut removed = Removed::default();
    ensure!(!namespaces::are_we_inside(name), "this runs inside the lab: leave its shell first");
    ensure!(
        rustix::process::geteuid().is_root() || namespaces::existing(name).is_empty(),
        "the lab {name} belongs to root: run this as root too"
    );
    let mut killed = kill_all(name)?;
    removed.namespaces = namespaces::existing(name).len();
    namespaces::remove(name)?;
    // A process that was just entering its namespace escaped the first pass.
    killed.append(&mut kill_all(name)?);
    removed.processes = killed.len();
    wal_disk::unmount(name)?;
    let directory = name.directory();
    match std::fs::remove_dir_all(&directory) {
        Ok(()) => removed.directory = true,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(error).with_context(|| format!("{} cannot be removed", directory.display())),
    }
    Ok(removed)
}

/// Kills a lab's processes until none is left, and returns their IDs.
fn kill_all(name: &Name) -> anyhow::Result<BTreeSet<i32>> {
    let mut killed = BTreeSet::new();
    let started = clock::now();
    // Repeat, because a starting process may spawn another.
    loop {
        let mut processes: BTreeSet<i32> = component::marked(name).into_iter().collect();
        for namespace in namespaces::existing(name) {
            processes.extend(namespaces::processes(&namespace)?);
        }
        if processes.is_empty() {
            return Ok(killed);
        }
        ensure!(started.elapsed().as_secs() < KILL_SECONDS_MAX, "processes {processes:?} were killed but do not exit");
        for process in processes {
            signal(process, Signal::KILL);
            killed.insert(process);
        }
        sleep(Duration::from_millis(20));
    }
}

/// Sends a signal to a process that may have exited.
pub fn signal(process: i32, signal: Signal) {
    if let Some(process) = Pid::from_raw(process) {
        // An error means that it has exited.
        let _ = kill_process(process, signal);
    }
}

/// Copies the logs of a lab's components.
pub fn keep_logs(name: &Name, to: &Path) -> anyhow::Result<()> {
    crate::e2e::fresh_directory(to)?;
    for home in std::fs::read_dir(name.directory())?.filter_map(Result::ok) {
        // Skip entries that are not directories.
        for component in std::fs::read_dir(home.path()).into_iter().flatten().filter_map(Result::ok) {
            let prefix = format!("{}.{}", home.file_name().to_string_lossy(), component.file_name().to_string_lossy());
            let log = component.path().join("log");
            if log.exists() {
                std::fs::copy(&log, to.join(format!("{prefix}.log")))?;
            }
        }
    }
    Ok(())
}

/// The endpoints to print for a running lab.
pub fn endpoints(lab: &Lab) -> Vec<(String, String)> {
    let mut endpoints = Vec::new();
    let s3 = format!("http://{}:{}", Place::Client.address(), ports::S3);
    if lab.shape().speaks_s3() {
        endpoints.push(("S3 load balancer".to_owned(), s3));
    }
    for zone in Zone::ALL {
        match lab.shape().stack {
            Stack::Cairn => {
                if lab.shape().speaks_s3() {
                    let ready = format!("http://{}/readyz", zone.at(ports::ADMIN));
                    endpoints.push((format!("{}: gateway", zone.name()), format!("http://{}   {ready}", zone.at(ports::S3))));
                }
            }
            Stack::Empty => continue,
            Stack::SeaweedFs => {
                endpoints.push((format!("{}: S3 gateway", zone.name()), format!("http://{}", zone.at(ports::SEAWEEDFS_S3))));
            }
        }
        endpoints.push((format!("{}: SeaweedFS master", zone.name()), format!("http://{}", zone.at(ports::MASTER))));
        if lab.shape().has_postgresql() {
            endpoints.push((format!("{}: Patroni", zone.name()), format!("http://{}/cluster", zone.at(ports::PATRONI))));
        }
    }
    if lab.shape().has_postgresql() {
        endpoints.push(("PostgreSQL's primary".to_owned(), patroni::connection_string()));
    }
    endpoints
}

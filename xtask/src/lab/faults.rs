//! Injects and heals the faults of a datacentre: a network partition, a kill of all its processes, and a hang.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;

use super::component::{self, Component, Home, ProcessState};
use super::life::{Lab, signal};
use super::namespaces;
use super::plan::{Place, Zone};
use super::stack::seaweedfs;
use crate::clock;

/// Timeout for all processes of a datacentre to exit or stop.
const SECONDS_MAX: u64 = 60;

impl Lab {
    /// Partitions a datacentre from the others and from the clients. Its processes keep running.
    ///
    /// # Errors
    /// If the lab does not exist.
    pub fn cut(&self, zone: Zone) -> anyhow::Result<()> {
        namespaces::cut(self.name(), Place::Zone(zone))
    }

    /// Kills all processes of a datacentre, or one component, with SIGKILL. Returns their number.
    ///
    /// # Errors
    /// If the lab or the component does not exist.
    pub fn kill(&self, zone: Zone, only: Option<&str>) -> anyhow::Result<usize> {
        if only.is_none() {
            namespaces::refuse_clients(self.name(), Place::Zone(zone), true)?;
        }
        self.signal_all(zone, only, Signal::KILL, |process| !is_alive(process))
    }

    /// Suspends all processes of a datacentre, or one component, with SIGSTOP. Returns their number.
    ///
    /// # Errors
    /// If the lab or the component does not exist.
    pub fn hang(&self, zone: Zone, only: Option<&str>) -> anyhow::Result<usize> {
        self.signal_all(zone, only, Signal::STOP, |process| !is_alive(process) || is_stopped(process))
    }

    /// Reconnects a datacentre, resumes its suspended processes and restarts its dead ones. Does not wait until they are ready.
    ///
    /// # Errors
    /// If the lab does not exist or a component cannot be started.
    pub fn heal(&self, zone: Zone) -> anyhow::Result<()> {
        namespaces::refuse_clients(self.name(), Place::Zone(zone), false)?;
        if namespaces::is_cut(self.name(), Place::Zone(zone))? {
            namespaces::reconnect(self.name(), Place::Zone(zone), self.shape().link)?;
        }
        for process in namespaces::processes(&self.name().namespace(Place::Zone(zone)))? {
            signal(process, Signal::CONT);
        }
        // The proxy and the load balancer belong to no datacentre, but every datacentre needs them.
        for component in self.components() {
            let here = component.home == Home::Zone(zone);
            let of_none = !matches!(component.home, Home::Zone(_));
            if here || of_none {
                component.start(self.name()).with_context(|| format!("{} {}", component.home.name(), component.name))?;
            }
        }
        Ok(())
    }

    /// Restarts a datacentre's SeaweedFS with empty disks.
    pub fn erase_seaweedfs(&self, zone: Zone) -> anyhow::Result<()> {
        let names: Vec<_> =
            seaweedfs::volume_servers(self.shape()).map(|(name, _)| name).chain([seaweedfs::MASTER.to_owned()]).collect();
        for name in &names {
            self.kill(zone, Some(name))?;
        }
        for name in &names {
            crate::e2e::fresh_directory(&component::directory(self.name(), Home::Zone(zone), name).join("data"))?;
        }
        self.heal(zone)
    }

    /// Repeats a signal until it has taken effect on all processes.
    fn signal_all(&self, zone: Zone, only: Option<&str>, what: Signal, is_done: fn(i32) -> bool) -> anyhow::Result<usize> {
        let one = only.map(|name| self.process_of(zone, name)).transpose()?;
        let started = clock::now();
        let mut reached = BTreeSet::new();
        loop {
            // List again each time, because running processes may spawn others.
            let all = match one {
                Some(process) => vec![process],
                None => namespaces::processes(&self.name().namespace(Place::Zone(zone)))?,
            };
            // An exiting process leaves its namespace before it is dead.
            let left: BTreeSet<i32> =
                all.into_iter().chain(reached.iter().copied()).filter(|process| !is_done(*process)).collect();
            if left.is_empty() {
                return Ok(reached.len());
            }
            ensure!(started.elapsed() < Duration::from_secs(SECONDS_MAX), "processes {left:?} do not react to the signal");
            for process in left {
                signal(process, what);
                reached.insert(process);
            }
            sleep(Duration::from_millis(5));
        }
    }

    fn process_of(&self, zone: Zone, name: &str) -> anyhow::Result<i32> {
        let Some(component) = self.component(zone, name) else {
            let there: Vec<&str> = self
                .components()
                .iter()
                .filter(|component| component.home == Home::Zone(zone))
                .map(|component| component.name.as_str())
                .collect();
            bail!("there is no {name} in {}; there are {}", zone.name(), there.join(", "));
        };
        let process = component.process_id(self.name()).with_context(|| format!("{name} is down in {}", zone.name()))?;
        i32::try_from(process).context("no process id")
    }

    /// Whether a datacentre is partitioned or has a component that is not running.
    pub fn is_offline(&self, zone: Zone) -> bool {
        !self.at_fault(zone).is_empty() || namespaces::is_cut(self.name(), Place::Zone(zone)).unwrap_or(true)
    }

    /// The components of a datacentre that are not running, with their state.
    pub fn at_fault(&self, zone: Zone) -> Vec<(&Component, ProcessState)> {
        let of_zone = self.components().iter().filter(|component| component.home == Home::Zone(zone));
        of_zone
            .map(|component| (component, component.state(self.name())))
            .filter(|(_, state)| *state != ProcessState::Running)
            .collect()
    }
}

fn state_letter(process: i32) -> Option<char> {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    text.rsplit_once(") ")?.1.chars().next()
}

fn is_alive(process: i32) -> bool {
    state_letter(process).is_some_and(|letter| !matches!(letter, 'Z' | 'X'))
}

fn is_stopped(process: i32) -> bool {
    state_letter(process) == Some('T')
}

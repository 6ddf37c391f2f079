//! Random sequences of faults under load. At most one datacentre is lost at a time, but the previous one may still be recovering.

mod gate_faults;
mod schedule;

use std::path::Path;
use std::str::FromStr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use self::schedule::{Event, Milestone, Next, SEQUENCE_LENGTH, Step};
use super::gateways::Fault;
use super::{Programs, RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, Shape, Suite, seconds};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{gate, patroni};
use crate::lab::{database, life, namespaces, wire};
use crate::process::{Running, Streams};
use crate::{clock, wait};

const SEED: &str = "CAIRN_SEED";
const FAULTS: &str = "CAIRN_TEST_FAULTS";
const DEFAULT_SEED: u64 = 1;
/// The scratch directory in which the clients report each gateway's last service.
const PROGRESS: &str = "progress";
const STANDBYS: &str =
    "SELECT count(DISTINCT application_name) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'";
/// The time from the end of a fault until clients must be served again.
const SERVICE_SECONDS_MAX: u32 = 90;
/// A fault ends after this time even without its milestone. No election is possible while another datacentre is recovering.
const MILESTONE_SECONDS_MAX: u64 = patroni::LEADER_SECONDS + 10;

fn variable<T: FromStr>(name: &str, default: T) -> anyhow::Result<T> {
    let Ok(text) = std::env::var(name) else { return Ok(default) };
    text.parse().ok().with_context(|| format!("{name}={text} is not a whole number"))
}

/// The datacentres whose gateway has completed a PUT and a GET that began after this Unix time.
fn serving_since(progress: &Path, since: f64) -> Vec<Zone> {
    let began = |index: usize| std::fs::read_to_string(progress.join(index.to_string())).ok()?.parse::<f64>().ok();
    Zone::ALL.into_iter().enumerate().filter(|(index, _)| began(*index) > Some(since)).map(|(_, zone)| zone).collect()
}

impl Suite<'_, '_> {
    pub fn random_faults(&mut self) -> anyhow::Result<()> {
        let seed = variable(SEED, self.size(DEFAULT_SEED, clock::seconds_since_1970().to_bits()))?;
        let count = variable(FAULTS, self.size(SEQUENCE_LENGTH, 5 * SEQUENCE_LENGTH))?;
        ensure!(count > 0, "{FAULTS} must be at least 1");
        let replay = format!("{SEED}={seed} {FAULTS}={count}");
        self.context.say(&replay)?;
        self.run_schedule("random_faults", &schedule::generate(seed, count)).context(replay)
    }

    pub fn gate_faults(&mut self) -> anyhow::Result<()> {
        self.run_schedule("gate_faults", &schedule::of_gate(variable(SEED, DEFAULT_SEED)?))
    }

    fn run_schedule(&mut self, scenario: &str, steps: &[Step]) -> anyhow::Result<()> {
        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, ..Shape::default() };
        self.in_new_lab("seed", shape, &Programs::of(self.context), |suite| {
            let progress = suite.scratch(PROGRESS)?;
            std::fs::create_dir(&progress)?;
            let mut clients = suite.continuity_client(0)?;
            clients.env("CAIRN_TEST_PROGRESS", &progress);
            clients.env("CAIRN_TEST_SECONDS_MAX", (RECOVERY_SECONDS_MAX * u64::try_from(steps.len())?).to_string());
            suite.disturb_clients(clients, |suite, _| {
                suite.follow(steps, &progress)?;
                suite.wait_for_standbys().map(drop)
            })?;
            suite.gate_protects()?;
            suite.audit()?;
            // A slow recovery needs an explanation even if it met the deadline.
            suite.keep_logs(scenario)
        })
    }

    fn follow(&mut self, steps: &[Step], progress: &Path) -> anyhow::Result<()> {
        // The end of the earliest fault after which no service has been seen.
        let mut unserved = None;
        let mut slowest: f64 = 0.0;
        for (number, step) in (1..).zip(steps) {
            let began = clock::now();
            self.context.say(&format!("fault {number} at {:.1}: {step:?}", clock::seconds_since_1970()))?;
            let zone = self.inject(step.event).with_context(|| format!("fault {number} has failed"))?;
            self.lab()?.heal(zone)?;
            let ended = clock::seconds_since_1970();
            self.context.say(&format!("       {}: ended after {}", zone.name(), seconds(began.elapsed())))?;
            let earliest = *unserved.get_or_insert(ended);
            self.wait_for_next(step.next, progress, ended).with_context(|| format!("after fault {number}"))?;
            wire::ask(self.name()?, "unslow")?;
            if step.next != Next::Primary {
                let took = clock::seconds_since_1970() - earliest;
                ensure!(took <= f64::from(SERVICE_SECONDS_MAX), "after fault {number}, service took {took:.1} s to return");
                self.context.say(&format!("       service after {took:.1} s"))?;
                slowest = slowest.max(took);
                unserved = None;
            }
            if let Next::OneGateway(pause) = step.next {
                sleep(pause);
            }
        }
        self.context.say(&format!("       {} faults: service returned within {slowest:.1} s of the end of each", steps.len()))
    }

    fn wait_for_next(&mut self, next: Next, progress: &Path, ended: f64) -> anyhow::Result<()> {
        wait::until("service has returned", SERVICE_SECONDS_MAX.into(), || {
            self.restart_exited()?;
            let needed = match next {
                Next::Primary => return database::primary(self.name()?).map(drop),
                Next::OneGateway(_) => 1,
                Next::AllGateways => Zone::ALL.len(),
            };
            let serving = serving_since(progress, ended);
            ensure!(serving.len() >= needed, "the gateways that serve are {serving:?}");
            Ok(())
        })
        .with_context(|| format!("Patroni's members are {:?}", self.name().and_then(database::members)))
        .map(drop)
    }

    /// Does what `Restart=` in the generated units does on hosts.
    fn restart_exited(&mut self) -> anyhow::Result<()> {
        let lab = self.lab.as_ref().context("the lab is gone")?;
        for (component, _) in Zone::ALL.into_iter().flat_map(|zone| lab.at_fault(zone)) {
            self.context.say(&format!("       {}: {} exited and is restarted", component.home.name(), component.name))?;
            component.start(lab.name())?;
        }
        Ok(())
    }

    /// Waits until both standbys stream, and returns the primary's datacentre.
    fn wait_for_standbys(&mut self) -> anyhow::Result<Zone> {
        wait::until("both standbys stream", RECOVERY_SECONDS_MAX, || {
            self.restart_exited()?;
            self.lab()?.has_quorum()?;
            // A member's key outlives its server, so Patroni's list can be outdated.
            let count = self.superuser_sql(database::primary(self.name()?)?, STANDBYS)?;
            ensure!(count == "2", "the primary has {count} of 2 standbys");
            Ok(())
        })?;
        self.primary()
    }

    /// Returns the faulty datacentre when the fault is due to end.
    fn inject(&mut self, event: Event) -> anyhow::Result<Zone> {
        match event {
            Event::PrimaryOutage { fault, until, plus } => {
                let primary = self.primary()?;
                if until == Milestone::Election {
                    self.lengthen_election(primary)?;
                }
                fault.inject(self.lab()?, primary)?;
                self.wait_for_milestone(until, primary)?;
                sleep(plus);
                Ok(primary)
            }
            Event::StandbyOutage { fault, standby, lasts } => {
                let zone = self.primary()?.others().nth(standby).context("no such standby")?;
                fault.inject(self.lab()?, zone)?;
                sleep(lasts);
                Ok(zone)
            }
            Event::Stall { standby, lasts } => {
                let primary = self.stall_replication(standby)?;
                sleep(lasts);
                Ok(primary)
            }
            Event::StallAndKill { standby, lasts } => {
                let primary = self.stall_replication(standby)?;
                sleep(lasts);
                Fault::Kill.inject(self.lab()?, primary)?;
                self.wait_for_milestone(Milestone::Promotion, primary)?;
                Ok(primary)
            }
            Event::RestartedStandby { stalled, lasts } => {
                let primary = self.stall_replication(Some(stalled))?;
                sleep(lasts);
                Fault::Kill.inject(self.lab()?, primary)?;
                self.stop_postgresql(primary.others().nth(1 - stalled).context("no such standby")?)?;
                self.wait_for_milestone(Milestone::Promotion, primary)?;
                Ok(primary)
            }
            Event::Switchover { standby, lag } => self.switch_over_to(standby, lag),
            Event::DeathAfterApproval { standby, lasts } => {
                let approved = self.switch_over_until_approved(standby)?;
                Fault::Kill.inject(self.lab()?, approved)?;
                sleep(lasts);
                Ok(approved)
            }
            Event::FullWalDisk { standby } => self.fill_wal_disk(standby),
            Event::HungHook { standby } => self.hang_hook(standby),
            Event::DeadWatchers => self.kill_watchers(),
            Event::InterruptedRewind => self.interrupt_rewind(),
        }
    }

    /// Stops a server without a checkpoint. Its Patroni starts it again, and it replays its WAL.
    fn stop_postgresql(&mut self, zone: Zone) -> anyhow::Result<()> {
        let manager = self.lab()?.component(zone, patroni::NAME).context("the lab has no Patroni")?;
        let file = std::fs::read_to_string(manager.directory(self.name()?).join("data/postmaster.pid")).unwrap_or_default();
        let processes = namespaces::processes(&self.name()?.namespace(Place::Zone(zone)))?;
        // After a kill, the file names a process that has ended.
        match file.lines().next().and_then(|line| line.parse().ok()).filter(|postmaster| processes.contains(postmaster)) {
            Some(postmaster) => life::signal(postmaster, Signal::QUIT),
            None => self.context.say(&format!("       {}: PostgreSQL is still down after an earlier fault", zone.name()))?,
        }
        Ok(())
    }

    fn wait_for_milestone(&mut self, milestone: Milestone, old: Zone) -> anyhow::Result<()> {
        let reached = wait::until("the failover has advanced", MILESTONE_SECONDS_MAX, || match milestone {
            Milestone::Injection => Ok(()),
            Milestone::Election => self.has_lost_lock(old),
            Milestone::Promotion => self.has_successor(old),
        });
        self.context.say(&match reached {
            Ok(took) => format!("       {milestone:?} after {}", seconds(took)),
            Err(error) => format!("       no {milestone:?}: {error:#}"),
        })
    }

    fn has_lost_lock(&self, old: Zone) -> anyhow::Result<()> {
        let leader = database::key(self.name()?, old.others().next().context("no other datacentre")?, "leader")?;
        ensure!(leader.as_deref() != Some(old.name()), "{} has the leader lock", old.name());
        Ok(())
    }

    fn start_switchover(&self, old: Zone, standby: usize, lag: Duration) -> anyhow::Result<Running> {
        let members = database::members(self.name()?)?;
        let candidate = members.iter().filter(|member| member.follows()).cycle().nth(standby);
        let candidate = candidate.with_context(|| format!("no standby is streaming: {members:?}"))?.zone;
        if !lag.is_zero() {
            self.slow(old, candidate, ports::POSTGRESQL, lag.as_millis().try_into()?)?;
            sleep(lag);
        }
        self.request_switchover(old, candidate)
    }

    /// Patroni refuses a switchover until it has a healthy candidate. patronictl also exits with 0 then.
    fn request_switchover(&self, old: Zone, candidate: Zone) -> anyhow::Result<Running> {
        let mut command =
            self.patronictl_command(&["switchover", "--force", "--leader", old.name(), "--candidate", candidate.name()])?;
        Running::start(&mut command, Streams::to_log(&self.context.log)?)
    }

    /// Returns the old primary's datacentre.
    fn switch_over_to(&self, standby: usize, lag: Duration) -> anyhow::Result<Zone> {
        let old = self.primary()?;
        let before = gate::approved(self.name()?, old)?;
        // After a refusal, the old primary can win the election itself.
        let has_begun = || match gate::approved(self.name()?, old) {
            Ok(now) if now != before => Ok(()),
            _ => self.has_lost_lock(old),
        };
        wait::until("the switchover has begun", SERVICE_SECONDS_MAX.into(), || {
            if has_begun().is_ok() {
                return Ok(());
            }
            let mut running = self.start_switchover(old, standby, lag)?;
            running.wait(clock::now() + Duration::from_secs(SERVICE_SECONDS_MAX.into()))?;
            wire::ask(self.name()?, "unslow")?;
            has_begun()
        })?;
        Ok(old)
    }

    /// Returns the approved server's datacentre, at about the time of its promotion.
    fn switch_over_until_approved(&self, standby: usize) -> anyhow::Result<Zone> {
        let old = self.primary()?;
        let approved = || gate::approved(self.name()?, old)?.context("the promotion gate has no record");
        let before = approved()?;
        let mut now = before;
        let mut running = None;
        wait::until("another promotion is approved", SERVICE_SECONDS_MAX.into(), || {
            now = approved()?;
            if now == before {
                let switchover = running.insert(self.start_switchover(old, standby, Duration::ZERO)?);
                // Each read takes a round trip, so this loop needs no pause.
                while now == before && switchover.ended()?.is_none() {
                    now = approved()?;
                }
            }
            ensure!(now != before, "the approval is still {before:?}");
            Ok(())
        })?;
        Ok(now.server)
    }
}

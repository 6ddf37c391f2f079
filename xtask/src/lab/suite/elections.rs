//! When an election must start and when it must not (P7, ADR 67): restarts of the primary, a stall of replication, and the
//! primary's return during an election.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::{RECOVERY_SECONDS_MAX, STATEMENT_SECONDS_MAX, Suite};
use crate::lab::database::{self, Target};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{gateway, patroni};
use crate::lab::{life, namespaces};
use crate::process::{Running, Streams};
use crate::wait;

/// Delays each direction between the candidates. That lengthens the election, and stays within Patroni's timeout of 2 s.
const ELECTION_DELAY_MS: u64 = 700;
/// Longer than the silence after which gateways replace a primary that announced nothing.
const SLOW_RESTART: Duration = Duration::from_secs(6);
/// Advances the WAL by at least one segment, without a commit that would wait for a standby. `archive_timeout` switches too.
const SKIP_SEGMENT: &str = "SELECT pg_switch_wal(), pg_logical_emit_message(false, 'lab', ''), pg_switch_wal()";
/// Far more than Patroni's default `maximum_lag_on_failover` of 1 MiB.
const SEGMENT_BYTES: u64 = 16 << 20;

/// What resumes in a hung datacentre.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Returning {
    /// Its Patroni can take the lock again.
    Everything,
    /// Nothing demotes the old primary, so it runs beside its successor.
    AllButPatroni,
}

impl Suite<'_, '_> {
    fn start_restart(&self, zone: Zone) -> anyhow::Result<Running> {
        let mut command = self.patronictl_command(&["restart", "--force", "cairn", zone.name()])?;
        Running::start(&mut command, Streams::to_log(&self.context.log)?)
    }

    /// A process of the primary that its shutdown waits for.
    fn launcher(&self) -> anyhow::Result<i32> {
        Ok(self.commit("SELECT pid FROM pg_stat_activity WHERE backend_type = 'autovacuum launcher'")?.parse()?)
    }

    /// `patronictl restart`, once as it comes and once with a server that stays down for several seconds.
    pub fn planned_restart(&mut self) -> anyhow::Result<()> {
        const STARTED: &str = "SELECT pg_postmaster_start_time()";
        self.wait_for_cooldown()?;
        for is_slow in [false, true] {
            self.without_failover(|suite| {
                let report = suite.disturb(0, |suite, primary| {
                    let before = suite.commit(STARTED)?;
                    let launcher = suite.launcher()?;
                    let mut restart = suite.start_restart(primary)?;
                    if is_slow {
                        wait::until("the shutdown has begun", RECOVERY_SECONDS_MAX, || {
                            ensure!(!std::path::Path::new(&format!("/proc/{launcher}")).exists(), "the server still runs");
                            Ok(())
                        })?;
                        suite.lab()?.hang(primary, Some(patroni::NAME))?;
                        sleep(SLOW_RESTART);
                        suite.lab()?.heal(primary)?;
                    }
                    restart.wait(crate::clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
                    ensure!(!suite.has_key(primary, "cairn-failover-cooldown")?, "the gateways released the lock");
                    suite.wait_until_healthy()?;
                    ensure!(suite.commit(STARTED)? != before, "the server did not restart");
                    Ok(())
                })?;
                ensure!(report.failures.is_empty(), "requests failed: {:?}", report.failures);
                Ok(report)
            })?;
        }
        Ok(())
    }

    /// The shutdown never ends, and Patroni keeps renewing its lock.
    pub fn stuck_restart(&mut self) -> anyhow::Result<()> {
        self.wait_for_cooldown()?;
        self.disturb(0, |suite, primary| {
            life::signal(suite.launcher()?, Signal::STOP);
            let _restart = suite.start_restart(primary)?;
            suite.wait_for_successor_of(primary)
        })?
        .no_request_failed()
    }

    pub(super) fn superuser_sql(&self, zone: Zone, statement: &str) -> anyhow::Result<String> {
        let timeout = Duration::from_secs(STATEMENT_SECONDS_MAX);
        let login = database::Login { user: patroni::ADMINISTRATOR, database: patroni::USER };
        database::run(self.name()?, Place::Zone(zone), Target::Member(zone), login, statement, timeout)
    }

    /// Suspends one WAL sender or all of them, as soon as the primary has one. Returns its datacentre, where `heal` resumes them.
    pub(super) fn stall_replication(&self, only: Option<usize>) -> anyhow::Result<Zone> {
        let mut stalled = None;
        wait::until("the primary has a WAL sender", RECOVERY_SECONDS_MAX, || {
            let primary = database::primary(self.name()?)?;
            let rows = self.superuser_sql(primary, "SELECT pid FROM pg_stat_replication ORDER BY application_name")?;
            let senders = rows.lines().map(str::parse).collect::<Result<Vec<i32>, _>>()?;
            ensure!(!senders.is_empty(), "{} has none", primary.name());
            for (index, sender) in senders.iter().enumerate() {
                if only.is_none_or(|only| only % senders.len() == index) {
                    life::signal(*sender, Signal::STOP);
                }
            }
            stalled = Some(primary);
            Ok(())
        })?;
        stalled.context("no sender was suspended")
    }

    /// The primary is killed after Patroni has published a position far beyond both standbys, which have every acknowledged
    /// commit.
    pub fn stalled_replication(&mut self) -> anyhow::Result<()> {
        self.wait_for_cooldown()?;
        self.disturb(0, |suite, primary| {
            let lab = suite.lab()?;
            // These gateways could otherwise start the election before Patroni's next loop publishes the position.
            primary.others().try_for_each(|zone| lab.hang(zone, Some(gateway::NAME)).map(drop))?;
            suite.stall_replication(None)?;
            suite.superuser_sql(primary, SKIP_SEGMENT)?;
            wait::until("Patroni reports the lag of both standbys", patroni::LEADER_SECONDS, || {
                let members = database::members(lab.name())?;
                ensure!(members.iter().filter(|member| member.lag >= Some(SEGMENT_BYTES)).count() == 2, "{members:?}");
                Ok(())
            })?;
            lab.kill(primary, None)?;
            primary.others().try_for_each(|zone| lab.heal(zone))?;
            let took = wait::until("Patroni has failed over", 3 * patroni::LEADER_SECONDS, || suite.has_successor(primary))?;
            Self::retry(crate::clock::now(), || suite.commit("INSERT INTO public.remarks VALUES (gen_random_uuid())"))?;
            suite.context.say(&format!("       a standby was promoted {} after the kill", super::seconds(took)))
        })
        .map(drop)
    }

    pub(super) fn lengthen_election(&self, primary: Zone) -> anyhow::Result<()> {
        let candidates: Vec<_> = primary.others().collect();
        self.slow(candidates[0], candidates[1], ports::PATRONI, ELECTION_DELAY_MS)?;
        self.slow(candidates[1], candidates[0], ports::PATRONI, ELECTION_DELAY_MS)
    }

    /// The primary's datacentre hangs, and resumes between the release of its lock and the end of the election.
    pub fn returns_during_election(&mut self, returning: Returning) -> anyhow::Result<()> {
        self.wait_for_cooldown()?;
        self.disturb(0, |suite, primary| {
            let candidates: Vec<_> = primary.others().collect();
            suite.lengthen_election(primary)?;
            let lab = suite.lab()?;
            let name = suite.name()?;
            let manager = lab.component(primary, patroni::NAME).and_then(|manager| manager.process_id(name));
            let manager = i32::try_from(manager.context("Patroni is down")?)?;
            lab.hang(primary, None)?;
            let processes = namespaces::processes(&name.namespace(Place::Zone(primary)))?;
            wait::until("the lock is released", RECOVERY_SECONDS_MAX, || {
                ensure!(suite.has_key(candidates[0], "cairn-failover-cooldown")?, "it is not");
                Ok(())
            })?;
            ensure!(!suite.has_key(candidates[0], "leader")?, "the election ended before the old primary could return");
            for process in processes.into_iter().filter(|process| returning == Returning::Everything || *process != manager) {
                life::signal(process, Signal::CONT);
            }
            if returning == Returning::AllButPatroni {
                suite.wait_for_successor_of(primary)?;
            }
            suite.primary().map(drop)
        })?
        .no_request_failed()
    }

    /// Two datacentres hang, and an administrator in the third asks why.
    pub fn status_without_primary(&mut self) -> anyhow::Result<()> {
        self.wait_until_healthy()?;
        let own = self.primary()?.others().next().context("no other datacentre")?;
        let lab = self.lab()?;
        own.others().try_for_each(|zone| lab.hang(zone, None).map(drop))?;
        sleep(Duration::from_secs(4));
        let began = crate::clock::now();
        let status = gateway::administer(&self.context.cairn(), &gateway::data(lab.name(), own), &["catalog", "status"]);
        let text = status.map_or_else(|error| format!("{error:#}"), |status| status.to_string());
        let took = began.elapsed();
        own.others().try_for_each(|zone| lab.heal(zone))?;
        self.context.say(&format!("       after {}: {text}", super::seconds(took)))?;
        for zone in Zone::ALL {
            let expected = format!("{}: {}", zone.at(ports::POSTGRESQL), if zone == own { "standby" } else { "no response" });
            ensure!(text.contains(&expected), "the status lacks {expected:?}");
        }
        self.wait_until_healthy()
    }
}

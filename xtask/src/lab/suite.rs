//! Runs the lab's suites. [`table`] lists their scenarios.
//!
//! The scenarios of a suite share one lab, but none depends on another: the first that needs the lab starts it, and a failure
//! removes it. An audit follows the last one. Durations are reported, and asserted only against bounds that indicate a hang.

mod access;
mod backup;
mod capacity;
mod clients;
mod continuity;
mod databases;
mod elections;
mod encryption;
mod flood;
mod gate;
mod gateways;
mod itself;
mod lost;
mod migration;
mod remains;
mod replication;
mod restored;
mod sequences;
mod table;
mod upgrade;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::guard::Guard;
use super::life::{self, Lab};
use super::plan::{Name, Place, Zone};
use super::stack::{Programs, Shape, patroni};
use super::{database, scenarios};
use crate::provision::{self, Unavailable};
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::{clock, wait};
use database::Target;
use remains::Run;
use table::{SUITES, Scenario, Uses};

/// The tools that the suites need: those of a lab, and S3 clients.
pub const NEEDS: &[&provision::Tool] = &[
    &provision::NAMESPACES,
    &provision::SEAWEEDFS,
    &provision::POSTGRESQL,
    &provision::ETCD,
    &provision::PATRONI,
    &provision::HAPROXY,
    &provision::AWS_CLI_1,
    &provision::BOTO3,
];

/// The round trip between datacentres, long enough to measure.
const ROUND_TRIP_MS: u64 = 20;
/// Timeout for a failover or a recovery. Exceeding it means a hang.
const RECOVERY_SECONDS_MAX: u64 = 300;
/// Timeout of one SQL statement.
const STATEMENT_SECONDS_MAX: u64 = 10;

/// Runs the selected scenarios of the suite that the context names.
///
/// # Errors
/// If the selection is empty, or the lab does not start.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let (_, all) = SUITES.iter().find(|(name, _)| *name == context.name).context("the table has no such suite")?;
    let selected = scenarios::select(all, |scenario| scenario.name)?;
    let run = Run::begin()?;
    run.remove_of_others(context)?;
    // The labs are removed however this process ends.
    let _guard = Guard::of(&run.labs()?)?;
    let logs = context.workspace.logs().join(context.name);
    crate::e2e::fresh_directory(&logs)?;
    let mut suite = Suite { context, run, lab: None, logs };
    selected.into_iter().try_for_each(|scenario| suite.play(scenario))?;
    suite.close_shared_lab()
}

fn bring_up(context: &mut Context<'_>, name: &Name, shape: Shape, programs: &Programs, logs: &Path) -> anyhow::Result<Lab> {
    let mut lines = Vec::new();
    let started = clock::now();
    let lab = Lab::up(name, shape, programs, logs, &mut |line| lines.push(line.to_owned()));
    for line in lines {
        context.say(&line)?;
    }
    context.say(&format!("up after {}", seconds(started.elapsed())))?;
    lab
}

/// The state of a run of the suite.
struct Suite<'suite, 'run> {
    context: &'suite mut Context<'run>,
    run: Run,
    lab: Option<Lab>,
    /// Gets a directory with the lab's logs for each failure.
    logs: PathBuf,
}

impl Drop for Suite<'_, '_> {
    fn drop(&mut self) {
        if let Err(error) = self.remove_lab() {
            eprintln!("{error:#}");
        }
    }
}

impl Suite<'_, '_> {
    fn play(&mut self, scenario: &Scenario) -> anyhow::Result<()> {
        match scenario.uses {
            Uses::NoLab => self.close_shared_lab()?,
            Uses::SharedLab => self.open_shared_lab()?,
            Uses::SharedLabLast => {
                self.open_shared_lab()?;
                self.audit_shared_lab()?;
                // A failed audit has removed the lab.
                self.open_shared_lab()?;
            }
        }
        self.check(scenario.name, scenario.claim, scenario.run)?;
        if scenario.uses == Uses::SharedLabLast {
            self.remove_lab()?;
        }
        Ok(())
    }

    /// Records a test. After a failure the state of the lab is unknown, so only its logs are kept.
    fn check(&mut self, name: &str, claim: &str, test: fn(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started = clock::now();
        let result = test(self);
        let outcome = match &result {
            Err(error) if error.is::<Unavailable>() => Outcome::Skipped(format!("{error:#}")),
            _ => Outcome::of(&result),
        };
        let has_failed = matches!(outcome, Outcome::Failed(_));
        self.context.record(&Test::new(format!("{name}: {claim}"), outcome).timed(started.elapsed()))?;
        if has_failed {
            self.keep_logs(name)?;
            self.remove_lab()?;
        }
        Ok(())
    }

    fn keep_logs(&self, directory: &str) -> anyhow::Result<()> {
        self.lab.as_ref().map_or(Ok(()), |lab| life::keep_logs(lab.name(), &self.logs.join(directory)))
    }

    fn start_lab(&mut self, kind: &str, shape: Shape, programs: &Programs) -> anyhow::Result<Name> {
        let name = self.run.lab(kind)?;
        self.lab = Some(bring_up(self.context, &name, shape, programs, &self.logs.join("start"))?);
        Ok(name)
    }

    fn remove_lab(&mut self) -> anyhow::Result<()> {
        self.lab.take().map_or(Ok(()), |lab| life::remove(lab.name()).map(drop))
    }

    /// Starts the shared lab. A migration gives it objects of every size, and some of them are encrypted.
    fn start_shared_lab(&mut self) -> anyhow::Result<()> {
        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, gateways_later: true, ..Shape::default() };
        self.start_lab("gate", shape, &Programs::of(self.context))?;
        Self::retry(clock::now(), || self.commit("CREATE TABLE IF NOT EXISTS public.remarks (note text PRIMARY KEY)"))?;
        self.migrate_in()
    }

    fn open_shared_lab(&mut self) -> anyhow::Result<()> {
        if self.lab.is_none()
            && let Err(error) = self.start_shared_lab()
        {
            self.keep_logs("start")?;
            return Err(error.context("the remaining scenarios have no lab"));
        }
        Ok(())
    }

    fn audit_shared_lab(&mut self) -> anyhow::Result<()> {
        self.check("audit", "the audit finds every object intact in every datacentre", Self::audit)
    }

    fn close_shared_lab(&mut self) -> anyhow::Result<()> {
        if self.lab.is_some() {
            self.audit_shared_lab()?;
        }
        self.remove_lab()
    }

    /// Runs a scenario in a lab of its own.
    fn in_new_lab(
        &mut self,
        kind: &str,
        shape: Shape,
        programs: &Programs,
        scenario: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let name = self.start_lab(kind, shape, programs)?;
        scenario(self)?;
        self.remove_lab()?;
        remains::none(&name)
    }

    /// The size for this run.
    fn size<T>(&self, small: T, long: T) -> T {
        if self.context.long { long } else { small }
    }

    fn lab(&self) -> anyhow::Result<&Lab> {
        self.lab.as_ref().context("the lab is gone")
    }

    fn name(&self) -> anyhow::Result<&Name> {
        self.lab().map(Lab::name)
    }

    /// Runs a statement as the gateways' user in their database.
    fn sql(&self, from: Place, target: Target, statement: &str, timeout_seconds: u64) -> anyhow::Result<String> {
        let login = database::Login { user: patroni::USER, database: patroni::USER };
        database::run(self.name()?, from, target, login, statement, Duration::from_secs(timeout_seconds))
    }

    /// Runs a statement directly on the primary. With several hosts, `psql` would fail at one that resets the connection.
    fn commit(&self, statement: &str) -> anyhow::Result<String> {
        let primary = database::primary(self.name()?)?;
        self.sql(Place::Client, Target::Member(primary), statement, STATEMENT_SECONDS_MAX)
    }

    /// Waits for a primary and returns its datacentre. On a busy machine a leader may lose its lock and regain it.
    fn primary(&self) -> anyhow::Result<Zone> {
        let name = self.name()?;
        let mut primary = None;
        wait::until("PostgreSQL has a primary", RECOVERY_SECONDS_MAX, || {
            primary = Some(database::primary(name)?);
            Ok(())
        })?;
        primary.context("there is one")
    }

    /// Retries until success and returns the time since `began`.
    fn retry<T>(began: Instant, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<Duration> {
        wait::until("it succeeds", RECOVERY_SECONDS_MAX, || attempt().map(drop))?;
        Ok(began.elapsed())
    }
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

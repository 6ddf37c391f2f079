//! The `lab` suite: starts a lab, kills, hangs and partitions its datacentres, and removes it.
//!
//! Besides testing Cairn, it checks the lab itself: each fault has its intended effect, a response can be dropped, a datacentre
//! recovers, and no lab is left behind however its command ends. The default run has one scenario of each kind, and `--long` adds
//! the other combinations. Durations are reported, and asserted only against bounds that indicate a hang.

mod access;
mod capacity;
mod continuity;
mod databases;
mod encryption;
mod gateways;
mod lost;
mod migration;
mod remains;
mod restored;
mod upgrade;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use super::component::{Home, State};
use super::guard::Guard;
use super::life::{self, Lab};
use super::plan::{Name, Place, Zone, ports};
use super::stack::{Programs, Shape, Stack, gateway, patroni, seaweedfs};
use super::{database, http, lose, namespaces, status, wire};
use crate::clock;
use crate::e2e::release::upgrade::{PREVIOUS, SECOND};
use crate::provision;
use crate::results::{Outcome, Test};
use crate::steps::Context;
use database::Target;
use gateways::Which;
use remains::Run;

/// The tools that this suite needs: those of a lab, and S3 clients.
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
/// How often `--long` measures each failure of the primary's datacentre.
const FAILOVER_ROUNDS: u32 = 5;
/// A connection counts as silent after this long without data.
const SILENCE_SECONDS: u64 = 2;
/// The variable that selects scenarios by words in their titles.
const ONLY: &str = "CAIRN_LAB_ONLY";
/// Timeout of one SQL statement.
const STATEMENT_SECONDS_MAX: u64 = 10;

/// Runs the scenarios in sequence.
///
/// # Errors
/// If the lab does not start.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let run = Run::begin()?;
    run.remove_of_others(context)?;
    // The labs are removed however this process ends.
    let guard = Guard::of(&run.labs()?)?;
    let name = run.lab("gate")?;
    let programs = Programs::of(context);
    let logs = context.workspace.logs().join("lab");
    let shape = Shape { round_trip_ms: ROUND_TRIP_MS, gateways_later: true, ..Shape::default() };
    let lab = bring_up(context, &name, shape, &programs, &logs)?;
    // Scenarios selected by name run even if they belong to `--long`.
    let long = context.long || std::env::var_os(ONLY).is_some();
    let mut suite = Suite { context, run, lab: Some(lab), logs };
    suite.check("PostgreSQL has a primary, and commits wait for one of two standbys", Suite::quorum)?;
    suite.check("an embedded store migrates into the lab under load and loses nothing", Suite::migrate_in)?;
    suite.check("encrypted objects leave no plaintext in SeaweedFS, a dump or the WAL", Suite::no_plaintext)?;
    suite.check("latency is added between datacentres and not within one", Suite::delay)?;
    suite.check("each datacentre has a separate SeaweedFS cluster", Suite::separate_clusters)?;
    suite.check("a COMMIT whose response is dropped still commits", Suite::dropped_commit_response)?;
    suite.check("a partitioned datacentre is silent, keeps running and keeps its connections", Suite::cut)?;
    suite.check("a hung datacentre does not stop the others and returns with its data", |suite| suite.outage(Fault::Hang))?;
    if long {
        suite
            .check("a killed datacentre does not stop the others and returns with its data", |suite| suite.outage(Fault::Kill))?;
    }
    suite.check("exactly one of the conditional writers in three datacentres wins", Suite::race)?;
    suite.check("every gateway refuses a revoked key within a second", Suite::revoked)?;
    suite.check("every gateway applies a changed policy, ACL or block within a second", Suite::access_changes)?;
    suite.check("dropped database responses lose no write and misreport none", Suite::dropped_responses)?;
    suite.check("aws s3 sync survives a killed datacentre, and doctor reports its replication slot", Suite::sync)?;
    // Beside other suites, a health check can time out and close connections, so only `--long` requires that no request fails.
    suite.check("a failover loses no write and keeps requests linearizable", |suite| {
        suite.primary_is_lost(gateways::Fault::Kill).map(drop)
    })?;
    if long {
        for round in 1..=FAILOVER_ROUNDS {
            for fault in [gateways::Fault::Kill, gateways::Fault::Cut, gateways::Fault::Hang] {
                let title = format!("continuity {round}: the primary's datacentre is {}, and no request fails", fault.word());
                suite.check(&title, |suite| suite.service_continues(fault))?;
            }
        }
        suite.check("a switchover fails no request", Suite::switchover)?;
        suite.check("while Patroni is paused, reads work and writes say why they fail", Suite::paused)?;
        suite.check("requests are linearizable in an asymmetric partition", Suite::asymmetric_partition)?;
        suite.check("requests are linearizable with delayed standby feedback", Suite::delayed_feedback)?;
        suite.check("one datacentre's bad link causes no failover", Suite::bad_link)?;
        suite.check("ten minutes of overload cause no failover", Suite::overload)?;
        suite.check("under load: the primary's datacentre is killed", |suite| {
            suite.under_load(gateways::Fault::Kill, Which::Primary)
        })?;
        suite.check("under load: a standby's datacentre hangs", |suite| suite.under_load(gateways::Fault::Hang, Which::Other))?;
        suite.check("under load: a standby's datacentre is killed", |suite| {
            suite.under_load(gateways::Fault::Kill, Which::Other)
        })?;
        suite.check("under load: a standby's datacentre is partitioned", |suite| {
            suite.under_load(gateways::Fault::Cut, Which::Other)
        })?;
        suite.check("under load: the primary's datacentre is partitioned", |suite| {
            suite.under_load(gateways::Fault::Cut, Which::Primary)
        })?;
        suite.check("a gateway that is partitioned with the old primary is not ready", Suite::isolated)?;
        suite.check("the client tool suites pass through the load balancer", Suite::tools)?;
        suite.check("encrypted objects survive a rotation of the master key", Suite::master_key_is_rotated)?;
        suite.check("after a database restore, backed-up objects are readable and new writes work", Suite::restored)?;
        suite.check("a lost volume is rebuilt from the other zones", Suite::volume_is_lost)?;
        suite.check("a lost SeaweedFS cluster is replaced and rebuilt", Suite::cluster_is_lost)?;
    }
    suite.check("the audit finds every object intact in every datacentre", Suite::audit)?;
    if long {
        suite.check("a partitioned primary is replaced and acknowledges nothing", Suite::cut_primary)?;
        suite.check("stock SeaweedFS serves reads but no writes with one datacentre killed", Suite::stock)?;
    }
    suite.check("the store migrates back to embedded mode", Suite::migrate_out)?;
    suite.check("`down` leaves no process, network or file", Suite::down)?;
    suite.check("a killed `up` leaves nothing", |suite| suite.killed_up(Killed::Up))?;
    if long {
        suite.check("`down` cleans up after `up` and its guard are killed", |suite| suite.killed_up(Killed::UpAndGuard))?;
        suite.check("reads are served while more writers wait than a gateway admits", Suite::waiting_writers)?;
        for release in [&PREVIOUS, &SECOND] {
            let title =
                format!("a rolling upgrade from {} fails no request, and finalizing locks a paused gateway out", release.version);
            suite.check(&title, |suite| suite.rolling_upgrade(release))?;
        }
        for (build, weed) in [("standard", &provision::SEAWEEDFS), ("large-disk", &provision::SEAWEEDFS_LARGE_DISK)] {
            let title = format!("six gateways write to 8 volume slots of the {build} build without filling them");
            suite.check(&title, |suite| suite.six_gateways(weed))?;
        }
        suite
            .check("a sharded catalog spreads its buckets, copies between shards and passes the audit", Suite::sharded_catalog)?;
    }
    drop(suite);
    drop(guard);
    Ok(())
}

fn bring_up(
    context: &mut Context<'_>,
    name: &Name,
    shape: Shape,
    programs: &Programs,
    logs: &std::path::Path,
) -> anyhow::Result<Lab> {
    let mut lines = Vec::new();
    let started = clock::now();
    let lab = Lab::up(name, shape, programs, logs, &mut |line| lines.push(line.to_owned()));
    for line in lines {
        context.say(&line)?;
    }
    context.say(&format!("up after {}", seconds(started.elapsed())))?;
    lab
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Hang,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Killed {
    Up,
    UpAndGuard,
}

/// The state of a run of the suite.
struct Suite<'suite, 'run> {
    context: &'suite mut Context<'run>,
    run: Run,
    lab: Option<Lab>,
    /// Where the lab's logs are copied after a failure.
    logs: PathBuf,
}

impl Drop for Suite<'_, '_> {
    fn drop(&mut self) {
        if let Some(lab) = self.lab.take()
            && let Err(error) = life::remove(lab.name())
        {
            eprintln!("{error:#}");
        }
    }
}

impl Suite<'_, '_> {
    fn check(&mut self, what: &str, scenario: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        // See docs/development/lab.md.
        if std::env::var(ONLY).is_ok_and(|only| !only.split(',').any(|word| what.contains(word))) {
            return Ok(());
        }
        let started = clock::now();
        let result = scenario(self);
        self.context.record(&Test::new(what, Outcome::of(&result)).timed(started.elapsed()))?;
        if result.is_ok() {
            return Ok(());
        }
        if let Some(lab) = &self.lab {
            life::keep_logs(lab.name(), &self.logs)?;
            // Heal the lab for the next scenario.
            for zone in Zone::ALL {
                lab.heal(zone)?;
            }
            life::wait_until("the lab is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        }
        Ok(())
    }

    /// Runs a scenario in a separate lab and removes that lab afterwards.
    fn in_new_lab(
        &mut self,
        kind: &str,
        shape: Shape,
        programs: &Programs,
        scenario: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let name = self.run.lab(kind)?;
        let logs = self.logs.with_file_name(format!("lab-{kind}"));
        let main_lab = self.lab.replace(bring_up(self.context, &name, shape, programs, &logs)?);
        let result = scenario(self);
        self.lab = main_lab;
        if result.is_err() {
            life::keep_logs(&name, &logs)?;
        }
        life::remove(&name)?;
        result?;
        remains::none(&name)
    }

    fn lab(&self) -> anyhow::Result<&Lab> {
        self.lab.as_ref().context("the lab is gone")
    }

    fn name(&self) -> anyhow::Result<&Name> {
        self.lab().map(Lab::name)
    }

    /// Runs a statement as the gateways' user in their database.
    fn sql(&self, from: Place, target: Target, statement: &str, timeout_seconds: u64) -> anyhow::Result<String> {
        let whose = (patroni::USER, patroni::USER);
        database::run(self.name()?, from, target, whose, statement, Duration::from_secs(timeout_seconds))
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
        life::wait_until("PostgreSQL has a primary", RECOVERY_SECONDS_MAX, || {
            primary = Some(database::primary(name)?);
            Ok(())
        })?;
        primary.context("there is one")
    }

    fn quorum(&mut self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        life::wait_until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        let ask = |statement| self.sql(Place::Client, Target::Primary, statement, STATEMENT_SECONDS_MAX);
        // Create the table before any assertion, because later scenarios need it.
        ask("CREATE TABLE public.remarks (note text PRIMARY KEY)")?;
        let names = ask("SHOW synchronous_standby_names")?;
        ensure!(names.starts_with("ANY 1 ("), "synchronous_standby_names is {names:?}");
        ensure!(ask("SHOW synchronous_commit")? == "on" && ask("SHOW fsync")? == "on", "commits do not wait for disks");
        Ok(())
    }

    fn delay(&mut self) -> anyhow::Result<()> {
        let name = self.name()?;
        let exchange = |to: Zone| -> anyhow::Result<Duration> {
            let started = clock::now();
            http::get(name, Place::Zone(Zone::Geneva), to.at(ports::ETCD), "/version")?;
            Ok(started.elapsed())
        };
        // One round trip to connect and one for the request.
        let least = Duration::from_millis(2 * ROUND_TRIP_MS);
        let mut own = Duration::MAX;
        // A busy machine can be this slow on its own, but not every time.
        life::wait_until("an exchange within a datacentre is the shorter one", RECOVERY_SECONDS_MAX, || {
            own = exchange(Zone::Geneva)?;
            ensure!(own < least, "it took {own:?}");
            Ok(())
        })?;
        let other = exchange(Zone::Lucerne)?;
        ensure!(other >= least, "an exchange with another datacentre took {other:?}, less than {least:?}");
        let line = format!("       an exchange took {own:?} within a datacentre and {other:?} to another");
        self.context.say(&line)
    }

    fn separate_clusters(&mut self) -> anyhow::Result<()> {
        for zone in Zone::ALL {
            let response = http::get(self.name()?, Place::Zone(zone), zone.at(ports::MASTER), "/dir/status")?;
            let text = String::from_utf8_lossy(&response.body).into_owned();
            let known: Vec<&str> =
                Zone::ALL.iter().filter(|other| text.contains(&other.address().to_string())).map(|zone| zone.name()).collect();
            ensure!(known == [zone.name()], "the SeaweedFS of {} knows the servers of {known:?}", zone.name());
        }
        Ok(())
    }

    fn dropped_commit_response(&mut self) -> anyhow::Result<()> {
        /// Gateways commit constantly. In upper case, this text distinguishes the response to drop from theirs and from the WAL
        /// stream. The server sends nothing until the last statement has finished.
        const NOTE: &str = "drop this response";
        let name = self.name()?;
        // Connect from another datacentre, so that the connection passes the proxy.
        let primary = self.primary()?;
        let from = primary.others().next().map(Place::Zone).context("no other datacentre")?;
        let lost_before: u64 = wire::ask(name, "lost")?.parse()?;
        lose(self.lab()?, ports::POSTGRESQL, &NOTE.to_uppercase(), 1)?;
        let outcome = self.sql(
            from,
            Target::Member(primary),
            &format!("BEGIN; INSERT INTO public.remarks VALUES ('{NOTE}') RETURNING upper(note); COMMIT"),
            STATEMENT_SECONDS_MAX,
        );
        ensure!(outcome.is_err(), "the COMMIT got a response");
        let lost: u64 = wire::ask(name, "lost")?.parse()?;
        ensure!(lost == lost_before + 1, "{lost} responses were dropped");
        let there = self.sql(
            from,
            Target::Member(primary),
            &format!("SELECT count(*) FROM public.remarks WHERE note = '{NOTE}'"),
            STATEMENT_SECONDS_MAX,
        )?;
        ensure!(there == "1", "the row is there {there} times");
        Ok(())
    }

    /// Stores bytes directly in a datacentre's SeaweedFS and returns their port and path.
    fn store(&self, zone: Zone, bytes: &[u8]) -> anyhow::Result<(u16, String)> {
        let response = http::get(self.name()?, Place::Zone(zone), zone.at(ports::MASTER), "/dir/assign")?;
        let assigned = response.json();
        let id = assigned["fid"].as_str().with_context(|| format!("the master assigns nothing: {assigned}"))?;
        let port = assigned["url"].as_str().and_then(|url| url.rsplit_once(':')?.1.parse().ok()).context("no volume server")?;
        let path = format!("/{id}?fsync=true");
        let stored = http::request(self.name()?, Place::Zone(zone), zone.at(port), "PUT", &path, bytes)?;
        ensure!(stored.status == 201, "the volume server returns {}: {}", stored.status, stored.json());
        Ok((port, format!("/{id}")))
    }

    /// Partitions a standby's datacentre and heals it.
    fn cut(&mut self) -> anyhow::Result<()> {
        let (lab, name) = (self.lab()?, self.name()?);
        let primary = self.primary()?;
        let zone = primary.others().next().context("no other datacentre")?;
        let service = zone.at(ports::ETCD);
        let mut connection = http::Connection::open(name, Place::Client, service)?;
        let before = connection.exchange("/version", RECOVERY_SECONDS_MAX)?;
        lab.cut(zone)?;
        let began = clock::now();
        let committed_after =
            Self::retry(began, || self.commit("INSERT INTO public.remarks VALUES ('cut') ON CONFLICT DO NOTHING"))?;
        let ways = [(Place::Client, service), (Place::Zone(primary), service), (Place::Zone(zone), primary.at(ports::ETCD))];
        let responses = std::thread::scope(|scope| {
            ways.map(|(from, to)| scope.spawn(move || http::get(name, from, to, "/version")))
                .map(|outcome| outcome.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        for ((from, to), response) in ways.into_iter().zip(responses) {
            let Err(outcome) = response else { bail!("from {} {to} still responds", from.name()) };
            ensure!(http::is_timeout(&outcome), "from {} {to} is not silent: {outcome:#}", from.name());
        }
        let Err(outcome) = connection.exchange("/version", SILENCE_SECONDS) else { bail!("a connection still carries") };
        ensure!(http::is_timeout(&outcome), "the cut has ended a connection: {outcome:#}");
        let own = http::get(name, Place::Zone(zone), service, "/version")?;
        ensure!(own.status == 200, "{} returns {} to a local request", zone.name(), own.status);
        ensure!(lab.at_fault(zone).is_empty(), "something in {} does not run", zone.name());
        life::wait_until("the partitioned etcd loses its quorum", RECOVERY_SECONDS_MAX, || {
            ensure!(!database::etcd_has_quorum(name, zone), "it does");
            Ok(())
        })?;
        let report = status::query(lab)?;
        ensure!(report.of(zone, "network") == Some("cut") && report.of(primary, "network") == Some("up"), "wrong status");
        let lasted = began.elapsed();
        lab.heal(zone)?;
        let healed = clock::now();
        // The request sent during the partition gets its response now.
        let after = connection.read(RECOVERY_SECONDS_MAX)?;
        ensure!(after == before, "{} returns {:?} and not {:?}", zone.name(), after, before);
        let answered_after = healed.elapsed();
        life::wait_until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        let line = format!(
            "       {} partitioned for {}: PostgreSQL committed after {}; healed: the pending request completed after {}, PostgreSQL healthy after {}",
            zone.name(),
            seconds(lasted),
            seconds(committed_after),
            seconds(answered_after),
            seconds(healed.elapsed()),
        );
        self.context.say(&line)
    }

    /// Kills or hangs a standby's datacentre and heals it.
    fn outage(&mut self, fault: Fault) -> anyhow::Result<()> {
        let (lab, name) = (self.lab()?, self.name()?);
        let primary = self.primary()?;
        let zone = primary.others().last().context("no other datacentre")?;
        let bytes: Vec<u8> = (0..100_000_u32).map(|number| (number % 241) as u8).collect();
        let mut stored = None;
        Self::retry(clock::now(), || {
            stored = Some(self.store(zone, &bytes)?);
            Ok(())
        })?;
        let (port, path) = stored.context("it is stored")?;
        let (word, processes) = match fault {
            Fault::Kill => ("down", lab.kill(zone, None)?),
            Fault::Hang => ("hung", lab.hang(zone, None)?),
        };
        ensure!(processes >= 4, "only {processes} processes were there");
        let began = clock::now();
        let there = lab.components().iter().filter(|component| component.home == Home::Zone(zone)).count();
        ensure!(lab.at_fault(zone).len() == there, "something still runs in {}", zone.name());
        ensure!(lab.at_fault(primary).is_empty(), "the fault has reached {}", primary.name());
        for other in zone.others() {
            Self::retry(began, || self.store(other, b"meanwhile"))
                .with_context(|| format!("the SeaweedFS of {}", other.name()))?;
        }
        let stored_after = began.elapsed();
        // An attempt without a response may have committed.
        let statement = format!("INSERT INTO public.remarks VALUES ('while {} is {word}') ON CONFLICT DO NOTHING", zone.name());
        let committed_after = Self::retry(began, || self.commit(&statement))?;
        let Err(outcome) = http::get(name, Place::Client, zone.at(port), &path) else { bail!("{} still responds", zone.name()) };
        ensure!(
            http::is_timeout(&outcome) == (fault == Fault::Hang),
            "{} is {word}, but a request fails with: {outcome:#}",
            zone.name()
        );
        let report = status::query(lab)?;
        ensure!(report.of(zone, patroni::NAME) == Some(word) && report.of(zone, seaweedfs::MASTER) == Some(word), "wrong status");
        ensure!(
            report.of(primary, seaweedfs::MASTER).is_some_and(|report| report.starts_with("up")),
            "wrong status of {}",
            primary.name()
        );
        lab.heal(zone)?;
        let healed = clock::now();
        life::wait_until("SeaweedFS is healthy", RECOVERY_SECONDS_MAX, || lab.has_volume_servers(zone))?;
        life::wait_until("the chunk is back", RECOVERY_SECONDS_MAX, || {
            let response = http::get(name, Place::Client, zone.at(port), &path)?;
            ensure!(response.status == 200 && response.body == bytes, "{} returns {}", zone.name(), response.status);
            Ok(())
        })?;
        let wait_until_healthy = healed.elapsed();
        life::wait_until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        ensure!(lab.at_fault(zone).iter().all(|(_, state)| *state == State::Running), "not everything runs again");
        let line = format!(
            "       {} {word}: the others stored a chunk each after {} and PostgreSQL committed after {}; healed: SeaweedFS healthy after {}, PostgreSQL after {}",
            zone.name(),
            seconds(stored_after),
            seconds(committed_after),
            seconds(wait_until_healthy),
            seconds(healed.elapsed()),
        );
        self.context.say(&line)
    }

    /// Retries until success and returns the time since `began`.
    fn retry<T>(began: Instant, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<Duration> {
        life::wait_until("it succeeds", RECOVERY_SECONDS_MAX, || attempt().map(drop))?;
        Ok(began.elapsed())
    }

    fn cut_primary(&mut self) -> anyhow::Result<()> {
        let (lab, name) = (self.lab()?, self.name()?);
        let old = self.primary()?;
        let timeline = |zone: Zone| -> anyhow::Result<Option<u64>> {
            Ok(database::members(name)?.into_iter().find(|member| member.zone == zone).and_then(|member| member.timeline))
        };
        let old_timeline = timeline(old)?;
        self.sql(Place::Client, Target::Primary, "INSERT INTO public.remarks VALUES ('before')", STATEMENT_SECONDS_MAX)?;
        lab.cut(old)?;
        let began = clock::now();
        ensure!(
            http::get(name, Place::Client, old.at(ports::PATRONI), "/").is_err()
                && http::get(
                    name,
                    Place::Zone(old),
                    old.others().next().context("no other datacentre")?.at(ports::ETCD),
                    "/version"
                )
                .is_err(),
            "{} is partitioned but still reachable",
            old.name()
        );
        // Write to the old primary from inside its datacentre, from the start until after the failover.
        let (led_after, written_after, acknowledged) = std::thread::scope(|scope| -> anyhow::Result<_> {
            let this = &*self;
            let isolated = scope.spawn(move || {
                let mut acknowledged = Vec::new();
                for attempt in 0.. {
                    let statement = format!("INSERT INTO public.remarks VALUES ('isolated {attempt}')");
                    if let Ok(response) = this.sql(Place::Zone(old), Target::Member(old), &statement, 20) {
                        acknowledged.push((attempt, response));
                    }
                    if began.elapsed() > Duration::from_secs(patroni::LEADER_SECONDS + 10) {
                        break;
                    }
                }
                acknowledged
            });
            let led = Self::retry(began, || {
                let now = database::primary(name)?;
                ensure!(now != old, "{} still leads", old.name());
                Ok(())
            })?;
            let written = Self::retry(began, || {
                let note = format!("after {}", began.elapsed().as_nanos());
                self.sql(
                    Place::Client,
                    Target::Primary,
                    &format!("INSERT INTO public.remarks VALUES ('{note}')"),
                    STATEMENT_SECONDS_MAX,
                )
            })?;
            Ok((led, written, isolated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
        })?;
        ensure!(acknowledged.is_empty(), "partitioned {} acknowledged {acknowledged:?}", old.name());
        let new = self.primary()?;
        lab.heal(old)?;
        let healed = clock::now();
        life::wait_until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        let back_after = healed.elapsed();
        let now = self.primary()?;
        ensure!(timeline(old)? == timeline(now)? && timeline(now)? > old_timeline, "{} is on another timeline", old.name());
        for zone in Zone::ALL {
            let count = |like: &str| {
                self.sql(
                    Place::Client,
                    Target::Member(zone),
                    &format!("SELECT count(*) FROM public.remarks WHERE note LIKE '{like}'"),
                    STATEMENT_SECONDS_MAX,
                )
            };
            life::wait_until("a standby has read what was written", RECOVERY_SECONDS_MAX, || {
                ensure!(count("before")? == "1" && count("after %")? != "0", "{} lacks acknowledged rows", zone.name());
                Ok(())
            })?;
            ensure!(count("isolated %")? == "0", "{} has rows that were never acknowledged", zone.name());
        }
        let line = format!(
            "       {} partitioned: {} was the leader after {} and took a write after {}; healed: {} was streaming after {}",
            old.name(),
            new.name(),
            seconds(led_after),
            seconds(written_after),
            old.name(),
            seconds(back_after),
        );
        self.context.say(&line)
    }

    fn down(&mut self) -> anyhow::Result<()> {
        // If this fails, no lab is left for other scenarios, and the guard removes the leftovers.
        let lab = self.lab.take().context("the lab is gone")?;
        let name = lab.name();
        let removed = life::remove(name)?;
        ensure!(removed.processes > 12 && removed.namespaces == 8 && removed.directory, "too little was removed: {removed:?}");
        remains::none(name)?;
        ensure!(life::remove(name)? == life::Removed::default(), "a second removal found leftovers");
        Ok(())
    }

    /// Kills an `up` once it has started PostgreSQL.
    fn killed_up(&mut self, killed: Killed) -> anyhow::Result<()> {
        let name = self.run.lab("kill")?;
        // It must die with this process, or it would create the lab while this process's guard removes it.
        let mut command = std::process::Command::new("setpriv");
        command
            .current_dir(self.context.workspace.root())
            .args(["--pdeathsig", "KILL", "--"])
            .arg(crate::process::own_program())
            .args(["lab", "--name", &name.to_string(), "up", "--gateway", gateway::NONE, "--binary"])
            .arg(self.context.cairn());
        let mut up = crate::process::Running::start(&mut command, crate::process::Streams::to_log(&self.context.log)?)?;
        let started = clock::now();
        // By then the proxy, etcd and SeaweedFS are running.
        while namespaces::processes(&name.namespace(Place::Zone(Zone::Lucerne)))?.len() < 4 {
            if let Some(status) = up.ended()? {
                bail!("`up` exited with {status}");
            }
            ensure!(started.elapsed() < Duration::from_secs(RECOVERY_SECONDS_MAX), "`up` did not reach PostgreSQL");
            std::thread::sleep(Duration::from_millis(20));
        }
        if killed == Killed::Up {
            drop(up);
            life::wait_until("nothing is left", RECOVERY_SECONDS_MAX, || remains::none(&name))?;
            return Ok(());
        }
        remains::kill_guard(&name)?;
        drop(up);
        let removed = life::remove(&name)?;
        ensure!(removed.processes >= 10 && removed.namespaces == 8 && removed.directory, "too little was removed: {removed:?}");
        remains::none(&name)
    }

    fn stock(&mut self) -> anyhow::Result<()> {
        // Runs beside the main lab, in separate namespaces.
        let name = self.run.lab("stock")?;
        let programs = Programs::of(self.context);
        let shape = Shape { stack: Stack::SeaweedFs, ..Shape::default() };
        let logs = self.logs.with_file_name("lab-stock");
        let lab = bring_up(self.context, &name, shape, &programs, &logs)?;
        let result = Self::stock_in(&lab);
        life::remove(&name)?;
        result?;
        remains::none(&name)
    }

    fn stock_in(lab: &Lab) -> anyhow::Result<()> {
        let filer = Zone::Geneva.at(ports::FILER);
        let put = |path: &str| http::request(lab.name(), Place::Client, filer, "PUT", path, b"three copies");
        let before = put("/notes/before")?;
        ensure!(before.status == 201, "with all datacentres online a PUT returns {}", before.status);
        // Kill a follower's datacentre. Losing the leading master is a different scenario.
        let report = status::query(lab)?;
        let zone = Zone::ALL
            .into_iter()
            .skip(1)
            .find(|zone| report.of(*zone, seaweedfs::MASTER) == Some("up"))
            .context("no master follows another")?;
        lab.kill(zone, None)?;
        // The master may still assign the dead volume server until it notices. The write fails either way.
        for attempt in 0..5 {
            let status = put(&format!("/notes/during-{attempt}")).map(|response| response.status);
            ensure!(!status.as_ref().is_ok_and(|status| *status < 300), "with {} killed a PUT returns {status:?}", zone.name());
        }
        let read = http::get(lab.name(), Place::Client, filer, "/notes/before")?;
        ensure!(read.status == 200 && read.body == b"three copies", "with {} killed a GET returns {}", zone.name(), read.status);
        Ok(())
    }
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

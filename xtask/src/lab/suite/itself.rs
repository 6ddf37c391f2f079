//! The lab's tests of itself: each fault has its intended effect, a datacentre recovers, and no lab is left behind however its
//! command ends.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::{RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, STATEMENT_SECONDS_MAX, Suite, remains, seconds};
use crate::lab::component::Home;
use crate::lab::database::{self, Target};
use crate::lab::life::{self, Lab};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{Programs, Shape, Stack, gateway, patroni, seaweedfs};
use crate::lab::{http, lose, namespaces, status, wire};
use crate::{clock, wait};

/// A connection counts as silent after this long without data.
const SILENCE_SECONDS: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    Kill,
    Hang,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Killed {
    Up,
    UpAndGuard,
}

impl Suite<'_, '_> {
    pub fn delay(&mut self) -> anyhow::Result<()> {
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
        wait::until("an exchange within a datacentre is the shorter one", RECOVERY_SECONDS_MAX, || {
            own = exchange(Zone::Geneva)?;
            ensure!(own < least, "it took {own:?}");
            Ok(())
        })?;
        let other = exchange(Zone::Lucerne)?;
        ensure!(other >= least, "an exchange with another datacentre took {other:?}, less than {least:?}");
        let line = format!("       an exchange took {own:?} within a datacentre and {other:?} to another");
        self.context.say(&line)
    }

    pub fn separate_clusters(&mut self) -> anyhow::Result<()> {
        for zone in Zone::ALL {
            let response = http::get(self.name()?, Place::Zone(zone), zone.at(ports::MASTER), "/dir/status")?;
            let text = String::from_utf8_lossy(&response.body).into_owned();
            let known: Vec<&str> =
                Zone::ALL.iter().filter(|other| text.contains(&other.address().to_string())).map(|zone| zone.name()).collect();
            ensure!(known == [zone.name()], "the SeaweedFS of {} knows the servers of {known:?}", zone.name());
        }
        Ok(())
    }

    pub fn dropped_commit_response(&mut self) -> anyhow::Result<()> {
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
    pub fn cut(&mut self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        let name = self.name()?;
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
        wait::until("the partitioned etcd loses its quorum", RECOVERY_SECONDS_MAX, || {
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
        wait::until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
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
    pub fn outage(&mut self, fault: Outage) -> anyhow::Result<()> {
        let lab = self.lab()?;
        let name = self.name()?;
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
            Outage::Kill => ("down", lab.kill(zone, None)?),
            Outage::Hang => ("hung", lab.hang(zone, None)?),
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
            http::is_timeout(&outcome) == (fault == Outage::Hang),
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
        wait::until("SeaweedFS is healthy", RECOVERY_SECONDS_MAX, || lab.has_volume_servers(zone))?;
        wait::until("the chunk is back", RECOVERY_SECONDS_MAX, || {
            let response = http::get(name, Place::Client, zone.at(port), &path)?;
            ensure!(response.status == 200 && response.body == bytes, "{} returns {}", zone.name(), response.status);
            Ok(())
        })?;
        let wait_until_healthy = healed.elapsed();
        wait::until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        ensure!(lab.at_fault(zone).is_empty(), "not everything runs again");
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

    pub fn down(&mut self) -> anyhow::Result<()> {
        // If this fails, the guard removes the leftovers.
        let lab = self.lab.take().context("the lab is gone")?;
        let name = lab.name();
        let removed = life::remove(name)?;
        ensure!(removed.processes > 12 && removed.namespaces == 8 && removed.directory, "too little was removed: {removed:?}");
        remains::none(name)?;
        ensure!(life::remove(name)? == life::Removed::default(), "a second removal found leftovers");
        Ok(())
    }

    /// Kills an `up` once it has started PostgreSQL.
    pub fn killed_up(&mut self, killed: Killed) -> anyhow::Result<()> {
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
        wait::until("`up` has reached PostgreSQL", RECOVERY_SECONDS_MAX, || {
            // By then the proxy, etcd and SeaweedFS are running.
            if namespaces::processes(&name.namespace(Place::Zone(Zone::Lucerne))).map_err(wait::fatal)?.len() >= 4 {
                return Ok(());
            }
            up.ensure_running()?;
            bail!("lucerne has too few processes")
        })?;
        if killed == Killed::Up {
            drop(up);
            wait::until("nothing is left", RECOVERY_SECONDS_MAX, || remains::none(&name))?;
            return Ok(());
        }
        remains::kill_guard(&name)?;
        drop(up);
        let removed = life::remove(&name)?;
        ensure!(removed.processes >= 10 && removed.namespaces == 8 && removed.directory, "too little was removed: {removed:?}");
        remains::none(&name)
    }

    pub fn stock(&mut self) -> anyhow::Result<()> {
        let shape = Shape { stack: Stack::SeaweedFs, ..Shape::default() };
        self.in_new_lab("stock", shape, &Programs::of(self.context), |suite| Self::stock_in(suite.lab()?))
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

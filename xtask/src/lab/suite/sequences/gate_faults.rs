//! Faults of a promotion, of the gate's watchers and of a rewind (ADRs 118 and 120).
//!
//! Each starts once both standbys stream, and fails unless it has had its effect. It returns the datacentre to heal.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::schedule::Milestone;
use super::{PROGRESS, SERVICE_SECONDS_MAX, serving_since};
use crate::lab::component::{self, Home};
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::lab::stack::{gate, patroni};
use crate::lab::suite::gateways::Fault;
use crate::lab::suite::{RECOVERY_SECONDS_MAX, Suite, seconds};
use crate::lab::wal_disk::WalDisk;
use crate::lab::{database, http, life};
use crate::{clock, wait};

/// Replaces the hook. It ignores Patroni's SIGTERM, and permits no promotion if it is resumed.
const HUNG_HOOK: &str = "sh -c 'echo the hook hangs >&2; kill -STOP $$; exit 1'";
/// Makes SIGXFSZ end `pg_rewind` while it overwrites a large file, such as a WAL segment.
const LIMITED_EXEC: &str = "\nulimit -c 0; ulimit -f 2048; exec ";
const MISSING_MEMBERS: &str = "cairn_catalog_quorum_missing_members{";

/// What a component logs from now on.
struct NewLines {
    path: PathBuf,
    start: usize,
}

impl NewLines {
    fn of(lab: &Name, zone: Zone, name: &str) -> anyhow::Result<Self> {
        let path = component::directory(lab, Home::Zone(zone), name).join("log");
        let start = usize::try_from(path.metadata()?.len())?;
        Ok(Self { path, start })
    }

    fn expect_text(&self, text: &str) -> anyhow::Result<()> {
        let bytes = fs::read(&self.path)?;
        ensure!(String::from_utf8_lossy(&bytes[self.start..]).contains(text), "{} has no new {text:?}", self.path.display());
        Ok(())
    }
}

/// One of the gate's scripts with a fault in it. Patroni reads a script again for each run.
struct EditedScript {
    path: PathBuf,
    original: String,
}

impl EditedScript {
    fn new(lab: &Name, zone: Zone, file: &str, edit: fn(&str) -> String) -> anyhow::Result<Self> {
        let path = component::directory(lab, Home::Zone(zone), gate::NAME).join(file);
        let original = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        fs::write(&path, edit(&original))?;
        Ok(Self { path, original })
    }

    fn restore(self) -> anyhow::Result<()> {
        Ok(fs::write(self.path, self.original)?)
    }
}

impl Suite<'_, '_> {
    /// The standby's datacentre is killed before and after the fault, because only a stopped server's WAL can move.
    pub(super) fn fill_wal_disk(&mut self, standby: usize) -> anyhow::Result<Zone> {
        let candidate = self.wait_for_standbys()?.others().nth(standby).context("no such standby")?;
        Fault::Kill.inject(self.lab()?, candidate)?;
        let disk = WalDisk::attach(self.name()?, candidate)?;
        self.lab()?.heal(candidate)?;
        let primary = self.wait_for_standbys()?;
        // A candidate that needs another segment would fall behind, and the gate would refuse it for that instead.
        self.start_segment(primary)?;
        disk.fill()?;
        self.fail_promotion(candidate, "cannot write a new timeline")?;
        Fault::Kill.inject(self.lab()?, candidate)?;
        disk.detach()?;
        Ok(candidate)
    }

    pub(super) fn hang_hook(&mut self, standby: usize) -> anyhow::Result<Zone> {
        let candidate = self.wait_for_standbys()?.others().nth(standby).context("no such standby")?;
        self.override_settings(candidate, &json!({"postgresql": {"pre_promote": HUNG_HOOK}}))?;
        self.fail_promotion(candidate, "the hook hangs")?;
        self.override_settings(candidate, &json!({}))?;
        Ok(candidate)
    }

    /// Returns when this member's Patroni has merged these settings over the generated ones.
    fn override_settings(&self, zone: Zone, settings: &Value) -> anyhow::Result<()> {
        let name = self.name()?;
        let log = NewLines::of(name, zone, patroni::NAME)?;
        // Patroni reads the files of its directory in the order of their names.
        fs::write(component::directory(name, Home::Zone(zone), patroni::NAME).join("with-fault.yml"), settings.to_string())?;
        let manager = self.lab()?.component(zone, patroni::NAME).and_then(|manager| manager.process_id(name));
        life::signal(i32::try_from(manager.context("Patroni is down")?)?, Signal::HUP);
        let has_reloaded = || log.expect_text("Reloading PostgreSQL configuration");
        wait::until("Patroni has reloaded its files", RECOVERY_SECONDS_MAX, has_reloaded).map(drop)
    }

    /// An election may need a watcher, so they return even without a promotion.
    pub(super) fn kill_watchers(&mut self) -> anyhow::Result<Zone> {
        let observer = self.wait_for_standbys()?;
        for zone in Zone::ALL {
            self.lab()?.kill(zone, Some(gate::NAME))?;
        }
        let took = wait::until("a gateway reports three missing watchers", RECOVERY_SECONDS_MAX, || {
            let metrics = http::get(self.name()?, Place::Zone(observer), observer.at(ports::METRICS), "/metrics")?.body;
            let metrics = String::from_utf8(metrics)?;
            let line = metrics.lines().find(|line| line.starts_with(MISSING_MEMBERS) && line.contains("watchers"));
            ensure!(line.is_some_and(|line| line.ends_with(" 3")), "the metric is {line:?}");
            Ok(())
        })?;
        self.context.say(&format!("       the dead watchers were reported after {}", seconds(took)))?;
        let primary = self.primary()?;
        Fault::Kill.inject(self.lab()?, primary)?;
        self.wait_for_milestone(Milestone::Promotion, primary)?;
        for zone in primary.others() {
            self.lab()?.heal(zone)?;
        }
        Ok(primary)
    }

    /// A killed primary needs a rewind, because its crash recovery writes WAL that its successor lacks.
    pub(super) fn interrupt_rewind(&mut self) -> anyhow::Result<Zone> {
        let old = self.wait_for_standbys()?;
        Fault::Kill.inject(self.lab()?, old)?;
        let wrapper = EditedScript::new(self.name()?, old, "pg_rewind", |script| script.replace("\nexec ", LIMITED_EXEC))?;
        let manager = NewLines::of(self.name()?, old, patroni::NAME)?;
        let watcher = NewLines::of(self.name()?, old, gate::NAME)?;
        self.wait_for_successor_of(old)?;
        self.lab()?.heal(old)?;
        wait::until("pg_rewind is interrupted", RECOVERY_SECONDS_MAX, || {
            self.restart_exited()?;
            manager.expect_text("pg_rewind exit code=-25")
        })?;
        wrapper.restore()?;
        let began = clock::now();
        self.wait_for_standbys()?;
        let copy = if watcher.expect_text("moved its data aside").is_ok() { "with" } else { "without" };
        let took = seconds(began.elapsed());
        self.context.say(&format!("       {}: streams {took} after the interrupted rewind, {copy} a new copy", old.name()))?;
        Ok(old)
    }

    /// Returns when both standbys have begun a new WAL segment.
    fn start_segment(&self, primary: Zone) -> anyhow::Result<()> {
        self.superuser_sql(primary, "SELECT pg_switch_wal()")?;
        let position = self.superuser_sql(primary, "SELECT pg_logical_emit_message(true, 'lab', '')")?;
        let query = format!("SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= '{position}'");
        wait::until("both standbys have the new segment", RECOVERY_SECONDS_MAX, || {
            let count = self.superuser_sql(primary, &query)?;
            ensure!(count == "2", "{count} have it");
            Ok(())
        })
        .map(drop)
    }

    /// Switches over until the candidate's hook logs `effect`. Another server must then serve clients, while the fault lasts.
    fn fail_promotion(&mut self, candidate: Zone, effect: &str) -> anyhow::Result<()> {
        let log = NewLines::of(self.name()?, candidate, patroni::NAME)?;
        let other_primary = || -> anyhow::Result<Zone> {
            let primary = database::primary(self.name()?)?;
            if primary == candidate {
                // Patroni calls the holder of the leader lock the primary while its hook still runs.
                ensure!(
                    self.superuser_sql(candidate, "SELECT pg_is_in_recovery()")? == "f",
                    "the candidate holds the leader lock"
                );
                return Err(wait::fatal(anyhow!("{} was promoted despite its fault", candidate.name())));
            }
            Ok(primary)
        };
        wait::until("the candidate's promotion has failed", RECOVERY_SECONDS_MAX, || {
            if log.expect_text(effect).is_ok() {
                return Ok(());
            }
            let mut running = self.request_switchover(other_primary()?, candidate)?;
            running.wait(clock::now() + Duration::from_secs(SERVICE_SECONDS_MAX.into()))?;
            log.expect_text(effect)
        })?;
        let progress = self.scratch(PROGRESS)?;
        let failed = clock::seconds_since_1970();
        let took = wait::until("another server has taken over", RECOVERY_SECONDS_MAX, || {
            other_primary()?;
            ensure!(!serving_since(&progress, failed).is_empty(), "no gateway serves");
            Ok(())
        })?;
        self.context.say(&format!("       {}: logged {effect:?}, and gave way after {}", candidate.name(), seconds(took)))
    }
}

//! PostgreSQL as `cairn cluster init` configures it: a commit is acknowledged only once two datacentres have it.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::{RECOVERY_SECONDS_MAX, STATEMENT_SECONDS_MAX, Suite, seconds};
use crate::lab::database::{self, Target};
use crate::lab::http;
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::patroni;
use crate::{clock, wait};

/// The interval between writes to a partitioned primary.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

impl Suite<'_, '_> {
    pub fn quorum(&mut self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        wait::until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        let ask = |statement| self.sql(Place::Client, Target::Primary, statement, STATEMENT_SECONDS_MAX);
        let names = ask("SHOW synchronous_standby_names")?;
        ensure!(names.starts_with("ANY 1 ("), "synchronous_standby_names is {names:?}");
        ensure!(ask("SHOW synchronous_commit")? == "on" && ask("SHOW fsync")? == "on", "commits do not wait for disks");
        Ok(())
    }

    pub fn cut_primary(&mut self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        let name = self.name()?;
        let old = self.primary()?;
        let timeline = |zone: Zone| -> anyhow::Result<u64> {
            let member = database::members(name)?.into_iter().find(|member| member.zone == zone);
            member.and_then(|member| member.timeline).with_context(|| format!("{} reports no timeline", zone.name()))
        };
        let old_timeline = timeline(old)?;
        // The isolated writes below take the same path, so only the partition can make them fail.
        self.sql(Place::Zone(old), Target::Member(old), "INSERT INTO public.remarks VALUES ('before')", STATEMENT_SECONDS_MAX)?;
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
                    std::thread::sleep(ATTEMPT_INTERVAL);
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
        wait::until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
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
            wait::until("a standby has read what was written", RECOVERY_SECONDS_MAX, || {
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
}

//! Runs `pg_rewind` or `pg_basebackup` only if the record permits the source. Both replace a server's data with the source's.
//! Without a record, it permits only the copies that a new cluster needs for its first one.
//!
//! Patroni deletes or strands a server whose rewind has failed. A refused rewind therefore exits with 0, and a rewind waits for
//! a source that is only slow (ADR 120).

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::address::Address;
use crate::cluster::Cluster;
use crate::member::Member;
use crate::survey::Survey;
use crate::{holds, new_copy, rejoining};

/// How long a rewind waits for etcd. Patroni has stopped this server, and it may be the one that the store waits for.
const ETCD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a rewind waits for an approved leader. Patroni logs the wrapper's error only after its exit.
const SOURCE_TIMEOUT: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Both programs act on these only as their first argument. Patroni disables rewinds if `--help` fails.
const HARMLESS: [&str; 4] = ["--help", "-?", "--version", "-V"];
const REWIND_OPTION: &str = "--source-server";
const SOURCE_OPTIONS: [&str; 3] = [REWIND_OPTION, "--dbname", "-d"];

enum Objection {
    Unreadable(String),
    /// The source is approved and holds the leader lock, so no election needs this member.
    SilentLeader(String),
    Refused(String),
}

impl From<Objection> for String {
    fn from(objection: Objection) -> Self {
        let (Objection::Unreadable(reason) | Objection::SilentLeader(reason) | Objection::Refused(reason)) = objection;
        reason
    }
}

pub fn run(config: &Path, program: &Path, arguments: &[OsString]) -> Result<(), String> {
    let refusal = |reason: String| format!("the promotion gate refuses to run {}: {reason}", program.display());
    let mut command = Command::new(program);
    if is_rewind(arguments) {
        match crate::block_on(permit_rewind(config, arguments)) {
            // The program inherits the marker's lock with this descriptor. It reads no input.
            Ok(Some(marker)) => drop(command.stdin(marker)),
            Ok(None) => {}
            Err(reason) => {
                tracing::error!("{}. The exit status is 0, so that Patroni keeps the unchanged data", refusal(reason));
                return Ok(());
            }
        }
    } else if !matches!(arguments, [only] if HARMLESS.iter().any(|harmless| only == harmless)) {
        // Patroni repeats a copy by itself.
        crate::block_on(async { Ok(check(&Member::load(config)?, arguments).await?) }).map_err(refusal)?;
    }
    // This returns only if the program cannot replace the process.
    let error = command.args(arguments).exec();
    Err(format!("cannot run {}: {error}", program.display()))
}

fn is_rewind(arguments: &[OsString]) -> bool {
    arguments.iter().any(|argument| argument.to_string_lossy().starts_with(REWIND_OPTION))
}

/// Returns the marker of [`rejoining`], if it can be created.
async fn permit_rewind(config: &Path, arguments: &[OsString]) -> Result<Option<File>, String> {
    // Patroni cancels a rewind with this signal, and would take death by it for a failure.
    let mut cancelled = signal(SignalKind::terminate()).map_err(|error| format!("cannot handle SIGTERM: {error}"))?;
    let member = Member::load(config)?;
    let marker = new_copy::data_directory(&member.config).and_then(|data| {
        let warn =
            |error: &_| tracing::warn!("cannot write beside {}, so a failed rewind will need you: {error}", data.display());
        rejoining::mark(data).inspect_err(warn).ok()
    });
    tokio::select! {
        result = retry(async || check(&member, arguments).await) => result.map(|()| marker),
        _ = cancelled.recv() => Err("the rewind was cancelled".to_owned()),
    }
}

async fn retry(mut check: impl AsyncFnMut() -> Result<(), Objection>) -> Result<(), String> {
    let start = Instant::now();
    let mut read_at = start;
    loop {
        match check().await {
            Err(Objection::Unreadable(_)) if read_at.elapsed() < ETCD_TIMEOUT => {}
            Err(Objection::SilentLeader(_)) if start.elapsed() < SOURCE_TIMEOUT => read_at = Instant::now(),
            result => return Ok(result?),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn check(member: &Member, arguments: &[OsString]) -> Result<(), Objection> {
    let refuse = |reason: &str| Err(Objection::Refused(reason.to_owned()));
    let cluster = member.keys.read().await.map_err(Objection::Unreadable)?;
    let Some(source) = source(arguments) else {
        return refuse("the arguments must name one server with --source-server or --dbname");
    };
    let Some(record) = cluster.record().map_err(Objection::Refused)? else {
        if is_rewind(arguments) {
            return refuse("there is no record of approvals, and this member may have writes that the source lacks");
        }
        return check_first_copy(&cluster, &Survey::take(member, &cluster).await, &source).map_err(Objection::Refused);
    };
    if record.excludes(&member.name) && is_rewind(arguments) {
        return refuse("the record excludes this member, which keeps its data until it gets a new copy");
    }
    let name = &record.approved.server;
    let timeline = record.approved.timeline;
    if cluster.servers().get(name).and_then(|url| Address::of(url)).as_ref() != Some(&source) {
        return refuse(&format!("the source {source} is not the approved server {name}"));
    }
    let report = member.report(&cluster, name).await.map_err(|error| {
        let reason = format!("{name} does not respond ({error})");
        let is_leader = cluster.leader() == Some(name) && *name != member.name;
        if is_leader { Objection::SilentLeader(reason) } else { Objection::Refused(reason) }
    })?;
    if report.system != record.system {
        return refuse(&format!("{name} has another system identifier than the approval record"));
    }
    if !report.is_primary || !record.permits(report.system, name, report.timeline) {
        return refuse(&format!("{name} is not the primary of the approved timeline {timeline}"));
    }
    // Only the superuser can look, and its login fails during a rotation. The record's proof must then suffice.
    if is_rewind(arguments) && holds::is_held(member, &cluster, name).await == Ok(true) {
        return refuse(&format!("{name} is held, so this member may have the only copy of acknowledged writes"));
    }
    Ok(())
}

/// A copy of a replaced primary would give that server the follower that a first record needs.
fn check_first_copy(cluster: &Cluster, survey: &Survey, source: &Address) -> Result<(), String> {
    let is_source = |name: &&str| cluster.servers().get(*name).and_then(|url| Address::of(url)).as_ref() == Some(source);
    let primary = cluster.leader().filter(is_source).and_then(|name| survey.report(name)).filter(|report| report.is_primary);
    let primary = primary.ok_or_else(|| format!("the source {source} does not respond as a primary with the leader lock"))?;
    match survey.reports.iter().find(|other| other.system == primary.system && other.newest_timeline > primary.timeline) {
        Some(other) => Err(format!("{} knows a later timeline than {}", other.server, primary.server)),
        None => Ok(()),
    }
}

/// The last option counts, as in both programs.
fn source(arguments: &[OsString]) -> Option<Address> {
    let mut arguments = arguments.iter().map(|argument| argument.to_string_lossy());
    let mut connection = None;
    while let Some(argument) = arguments.next() {
        match argument.split_once('=') {
            Some((option, value)) if SOURCE_OPTIONS.contains(&option) => connection = Some(value.to_owned()),
            None if SOURCE_OPTIONS.contains(&&*argument) => connection = arguments.next().map(Into::into),
            _ => {}
        }
    }
    Address::of(&connection?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result and the seconds until it, for a check whose outcome depends on the second.
    async fn outcome(check: impl Fn(u64) -> Option<fn(String) -> Objection>) -> (bool, u64) {
        let start = Instant::now();
        let result = retry(async || check(start.elapsed().as_secs()).map_or(Ok(()), |kind| Err(kind(String::new())))).await;
        (result.is_ok(), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_rewind_outlasts_a_slow_leader_and_a_slow_etcd() {
        let slow = outcome(|second| match second {
            ..20 | 100..120 => Some(Objection::Unreadable),
            20..100 => Some(Objection::SilentLeader),
            _ => None,
        });
        assert_eq!(slow.await, (true, 120));
    }

    #[test]
    fn without_a_record_only_the_latest_primary_is_copied() {
        let cluster = Cluster::of(&[("leader", "a"), ("members/a", r#"{"conn_url": "postgres://one:5432/postgres"}"#)]);
        let check = |survey: &Survey, host| check_first_copy(&cluster, survey, &Address::of(host).unwrap());
        let mut survey = crate::failures::tests::standbys(&[("a", 5), ("b", 5)]);
        assert!(check(&survey, "host=one port=5432").is_err());
        survey.reports[0].is_primary = true;
        assert_eq!(check(&survey, "host=one port=5432"), Ok(()));
        assert!(check(&survey, "host=two port=5432").is_err());
        survey.reports[1].newest_timeline = 2;
        assert_eq!(check(&survey, "host=one port=5432").unwrap_err(), "b knows a later timeline than a");
    }

    #[tokio::test(start_paused = true)]
    async fn every_wait_ends() {
        assert_eq!(outcome(|_| Some(Objection::Unreadable)).await, (false, 30));
        assert_eq!(outcome(|_| Some(Objection::SilentLeader)).await, (false, 300));
        let lost = outcome(|second| Some(if second < 7 { Objection::SilentLeader } else { Objection::Refused }));
        assert_eq!(lost.await, (false, 7));
    }
}

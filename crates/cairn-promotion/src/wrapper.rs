//! Runs `pg_rewind` or `pg_basebackup` only if the record permits the source. Both replace a server's data with the source's.
//!
//! The wrapper never retries. Patroni stops a server before a rewind, and that may be the server that the store waits for.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use crate::address::Address;
use crate::member::Member;

/// Both programs act on these only as their first argument. Patroni disables rewinds if `--help` fails.
const HARMLESS: [&str; 4] = ["--help", "-?", "--version", "-V"];
const REWIND_OPTION: &str = "--source-server";
const SOURCE_OPTIONS: [&str; 3] = [REWIND_OPTION, "--dbname", "-d"];

pub fn run(config: &Path, program: &Path, arguments: &[OsString]) -> Result<(), String> {
    let is_harmless = matches!(arguments, [only] if HARMLESS.iter().any(|harmless| only == harmless));
    if !is_harmless {
        let checked = Member::load(config).and_then(|member| crate::block_on(check(&member, arguments)));
        checked.map_err(|reason| format!("the promotion gate refuses to run {}: {reason}", program.display()))?;
    }
    // This returns only if the program cannot replace the process.
    let error = Command::new(program).args(arguments).exec();
    Err(format!("cannot run {}: {error}", program.display()))
}

async fn check(member: &Member, arguments: &[OsString]) -> Result<(), String> {
    let cluster = member.keys.read().await?;
    let Some(record) = cluster.record()? else { return Ok(()) };
    if record.excludes(&member.name) && arguments.iter().any(|argument| argument.to_string_lossy().starts_with(REWIND_OPTION)) {
        return Err("an override has excluded this member, which keeps its data until it gets a new copy".to_owned());
    }
    let source = source(arguments).ok_or("the arguments must name one server with --source-server or --dbname")?;
    let name = &record.approved.server;
    let timeline = record.approved.timeline;
    if cluster.servers().get(name).and_then(|url| Address::of(url)).as_ref() != Some(&source) {
        return Err(format!("the source {source} is not the approved server {name}"));
    }
    let report = member.report(&cluster, name).await.map_err(|error| format!("{name} does not respond ({error})"))?;
    if report.system != record.system {
        return Err(format!("{name} has another system identifier than the approval record"));
    }
    if !report.is_primary || !record.permits(report.system, name, report.timeline) {
        return Err(format!("{name} is not the primary of the approved timeline {timeline}"));
    }
    Ok(())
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

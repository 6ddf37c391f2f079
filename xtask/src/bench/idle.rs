//! `cargo xtask bench --clusters --idle`: the round trips of a PUT after a pause, on the link that delays packets.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::clusters::{Labs, load_command};
use super::report::median;
use super::{Arguments, conclude, load_generator, report_of};
use crate::lab::plan::{Link, Place, Zone, ports};
use crate::lab::stack::Shape;
use crate::lab::{database, namespaces};
use crate::steps::Context;

const ROUND_TRIP_MS: u32 = 50;
/// The second pause is longer than a gateway keeps an unused connection to a volume server.
const PAUSES_SECONDS: [u64; 2] = [2, 25];
/// The most round trips that the first pause may add with the generated setting.
const ADDED_MAX: f64 = 0.7;
const SETTING: &str = "net.ipv4.tcp_slow_start_after_idle";

pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut labs = Labs::new(&mut context, &["benchidle"], arguments)?;
    let lab = labs.bring_up(&context, Shape { link: Link::Packets, round_trip_ms: ROUND_TRIP_MS.into(), ..Shape::default() })?;
    let zone = database::primary(lab.name())?.others().next().context("the lab has one datacentre")?;
    let mut load = |words: &str| {
        let mut command = load_command(lab.name(), Place::Zone(zone), &load_generator(&context), zone.at(ports::S3));
        let report = report_of(&mut context, command.args(words.split(' ')).args(["--bucket", "bench", "--unsigned"]))?;
        ensure!(report["failed"] == 0, "a request failed: {}", report["first_failure"]);
        Ok(report["p50_us"].as_f64().unwrap_or_default() / 1e3 / f64::from(ROUND_TRIP_MS))
    };
    load("create-bucket")?;
    let mut put = |objects: u32| load(&format!("put --prefix idle/ --bytes 1048576 --objects {objects} --connections 1"));
    let [short, long] = PAUSES_SECONDS;
    let mut table = format!("| `{SETTING}` | Back to back | After {short} s | After {long} s |\n|---|--:|--:|--:|\n");
    let mut missed = Vec::new();
    for (title, is_generated) in [("0, as generated", true), ("1, the default of Linux", false)] {
        if !is_generated {
            for zone in Zone::ALL {
                namespaces::set_sysctl(&lab.name().namespace(Place::Zone(zone)), SETTING, "1")?;
            }
        }
        let mut samples: [Vec<f64>; 3] = Default::default();
        for _ in 0..arguments.rounds {
            samples[0].push(put(12)?);
            for (column, seconds) in [(1, short), (1, short), (1, short), (2, long)] {
                sleep(Duration::from_secs(seconds));
                samples[column].push(put(1)?);
            }
        }
        println!("{title}: {samples:.2?}");
        let [busy, short, long] = samples.map(|all| median(all).unwrap_or_default());
        writeln!(table, "| {title} | {busy:.1} | {short:.1} | {long:.1} |")?;
        if is_generated && short - busy > ADDED_MAX {
            missed.push(format!("a pause adds {:.1} round trips to a PUT, and the target is {ADDED_MAX}", short - busy));
        }
    }
    let markdown = labs.finish(arguments, &table)?;
    conclude(context.workspace, arguments, &markdown, &markdown.as_str().into(), &missed)
}

//! `cairn admin zone choose-history`: resolves a conflict between the zone directories (L12). It works on the directories
//! directly, so the gateway must be stopped (L10).

mod cost;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::output::Output;
use cairn_admin_client::{ClientResult, bytes, count};
use cairn_catalog::embedded::log::choose::{Candidates, examine};
use cairn_catalog::embedded::log::divergence::History;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_catalog::embedded::log::zone_log::LogSettings;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_config::command::{quoted, quoted_path};
use cairn_disk::Environment;
use cairn_engines::master_key::MissingShares;
use cairn_s3::text::date::{iso8601, iso8601_string};
use cairn_store::secrets::MasterKeyId;
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use serde::Serialize;

use self::cost::{Amount, Cost};
use super::rows;
use crate::data_directory::zone_locations;
use crate::master_key::ExportedKeyOptions;

/// The output of the command.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ChoiceReport {
    done: bool,
    histories: Vec<Summary>,
    /// The directories that received the contents of the other zones.
    kept_aside: Vec<String>,
    /// What the choice costs. Absent if no zone was named.
    #[serde(skip_serializing_if = "Option::is_none")]
    cost: Option<Cost>,
    /// Whether the choice needs `--accept-data-loss`.
    may_lose_data: bool,
    /// The master keys that get new shares from the master key file.
    restored_master_keys: Vec<String>,
    /// For each history that was set aside, the command that exports what the choice has abandoned.
    #[serde(skip)]
    exports: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    zones: Vec<String>,
    chosen: bool,
    last_batch: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_write: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_object: Option<String>,
}

impl Summary {
    fn of(history: &History, chosen: bool) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let change = history.last_change.as_ref();
        let mut zones: Vec<String> = history.zones.iter().map(ZoneName::to_string).collect();
        zones.sort();
        Self {
            zones,
            chosen,
            last_batch: history.last.index,
            last_write: change.map(|change| text(&iso8601(change.time_ms))),
            last_object: change.and_then(|change| change.object.as_deref()).map(text),
        }
    }

    fn line(&self) -> String {
        let write = match (&self.last_write, &self.last_object) {
            (Some(time), Some(key)) => format!("last write at {time}, to the object {key:?}"),
            (Some(time), None) => format!("last write at {time} or later"),
            (None, _) => "its last write is older than its log".to_owned(),
        };
        format!("History in {}: {write}.\n", self.zones.join(" and "))
    }
}

/// Describes each history, with the command that chooses it.
pub fn advice(zones: &[ZoneLocation; ZONE_COUNT], histories: &[History]) -> String {
    let location = location_options(zones);
    let mut text = String::new();
    for history in histories {
        let is_only_here = |zone: &&ZoneName| histories.iter().filter(|other| other.zones.contains(zone)).count() == 1;
        text += &Summary::of(history, false).line();
        if let Some(zone) = history.zones.iter().filter(is_only_here).min() {
            let _ = writeln!(text, "  To keep it: cairn admin zone choose-history {zone}{location} --apply");
        }
    }
    text + "The command sets the other zones' contents aside and deletes nothing. Without --apply, it shows how much data \
            the choice abandons. If a zone has the wrong directory, put the right one back instead.\n"
}

/// The options that select these zones: `--data` if they have the default layout, and otherwise `--zone` for each.
fn location_options(zones: &[ZoneLocation; ZONE_COUNT]) -> String {
    if let Some(data) = zones[0].path.parent()
        && zone_locations(data, &[]).is_ok_and(|default| default == *zones)
    {
        return format!(" --data {}", quoted(&data.to_string_lossy()));
    }
    let mut options = String::new();
    for zone in zones {
        options += " --zone ";
        options += &quoted(&format!("{}={}", zone.name, zone.path.display()));
    }
    options
}

/// Lists the histories, or chooses one.
pub async fn run(
    data: &Path,
    zones: &[(ZoneName, PathBuf)],
    name: Option<ZoneName>,
    confirm: bool,
    accepts_data_loss: bool,
    keys: &ExportedKeyOptions,
    output: Output,
) -> ClientResult<()> {
    let zones = zone_locations(&std::path::absolute(data).map_err(Failure::invalid)?, zones).map_err(Failure::invalid)?;
    let environment = Environment::real();
    let candidates = examine::<CatalogMachine>(&environment, &zones, LogSettings::default()).await.map_err(Failure::invalid)?;
    let histories = candidates.histories.clone();
    let chosen = match name {
        Some(name) => Some(candidates.history_of(&name).map_err(Failure::invalid)?.clone()),
        None => None,
    };
    let summaries = histories.iter().map(|history| Summary::of(history, Some(history) == chosen.as_ref())).collect();
    let mut report = ChoiceReport { done: confirm, histories: summaries, ..ChoiceReport::default() };
    let Some(chosen) = chosen else {
        return output.result(&report, || match &report.histories[..] {
            [only] if only.zones.len() > 1 => only.line() + "The zones agree, so there is nothing to choose.\n",
            _ => advice(&zones, &histories),
        });
    };
    let file = keys.read().await.map_err(Failure::invalid)?;
    let in_use = keys_in_use(&candidates, &chosen, data).await;
    let missing = match MissingShares::find(&environment, &zones, &chosen.zones, &in_use.unwrap_or_default(), &file).await {
        Ok(missing) => Some(missing),
        // The error is ignored if the history has at least two zones and no key file supplies a key. Two zones can start without
        // new shares of the master key, if the gateway finds the key in a file or in retired contents.
        Err(_) if chosen.zones.len() > 1 && file.keys().next().is_none() => None,
        Err(error) => return Err(Failure::invalid(error)),
    };
    report.restored_master_keys = missing.iter().flat_map(MissingShares::ids).map(|id| id.to_string()).collect();
    let cost = cost::count(&candidates, &chosen, &zones, data).await;
    report.may_lose_data = cost.may_lose_data();
    if confirm && report.may_lose_data && !accepts_data_loss {
        return Err(Failure::invalid(format!(
            "This choice may lose data. Nothing was changed.\n{}To accept that, repeat the command with --accept-data-loss.",
            describe(&cost)
        )));
    }
    if confirm {
        let interrupted = |error: &dyn std::fmt::Display| {
            let message = format!("{error}. The chosen history is intact. Correct the cause, and run the command again.");
            Failure::new(FailureCode::Internal, message)
        };
        // The shares are issued before the choice is made, because the command cannot be repeated once the choice is complete.
        if let Some(missing) = missing
            && let Some(store) = candidates.store()
        {
            missing.issue(&environment, store, &zones).await.map_err(|error| interrupted(&error))?;
        }
        let kept = candidates.choose(&chosen).await.map_err(|error| interrupted(&error))?;
        report.kept_aside = kept.iter().map(|path| path.display().to_string()).collect();
        if let Some(since_ms) = cost.abandoned_since_ms {
            report.exports = histories.iter().filter_map(|history| export_command(history, &zones, &kept, since_ms)).collect();
        }
    }
    report.cost = Some(cost);
    output.result(&report, || text(&report))
}

/// The master keys that a history's catalog needs.
async fn keys_in_use(candidates: &Candidates, history: &History, data: &Path) -> rows::Result<BTreeSet<MasterKeyId>> {
    let scratch = tempfile::tempdir().or_else(|_| tempfile::tempdir_in(data))?;
    let catalog = candidates.rows(history, scratch.path()).await?;
    rows::master_keys(&catalog.snapshot())
}

/// The command that exports a history's abandoned versions. `None` if none of the directories in `kept` holds this history.
fn export_command(history: &History, zones: &[ZoneLocation], kept: &[PathBuf], since_ms: u64) -> Option<String> {
    let is_own =
        |path: &&PathBuf| zones.iter().any(|zone| history.zones.contains(&zone.name) && path.parent() == Some(&*zone.path));
    let directories: Vec<String> = kept.iter().filter(is_own).map(|path| quoted_path(path)).collect();
    let directories = directories.join(" ");
    let since = iso8601_string(since_ms);
    if directories.is_empty() { None } else { Some(format!("cairn admin zone export {directories} --since {since} --to DIR")) }
}

fn describe(cost: &Cost) -> String {
    let amount = |amount: Amount| format!("{} ({})", count(amount.versions, "version", "versions"), bytes(amount.bytes));
    let mut text = if cost.may_lose_data() { String::new() } else { "The choice abandons no version.\n".to_owned() };
    for (label, figure) in [
        ("Abandoned, because only a history that is set aside has them", cost.only_in_other_histories),
        ("Unreadable, because the directories hold too few of their copies or shards", cost.unreadable),
        ("  Of those, erasure-coded", cost.unreadable_erasure_coded),
        ("Less protected until repair ends", cost.less_protected),
    ] {
        if figure.versions > 0 {
            let _ = writeln!(text, "{label}: {}.", amount(figure));
        }
    }
    for reason in &cost.unknown {
        let _ = writeln!(text, "The amount of abandoned data is unknown: {reason}.");
    }
    text
}

fn text(report: &ChoiceReport) -> String {
    let mut text = String::new();
    for history in &report.histories {
        let _ = write!(text, "{} {}", if history.chosen { "Keep:     " } else { "Set aside:" }, history.line());
    }
    text.extend(report.cost.as_ref().map(describe));
    for id in &report.restored_master_keys {
        let _ = writeln!(text, "The choice restores the shares of master key {id} from the file.");
    }
    for directory in &report.kept_aside {
        let _ = writeln!(text, "The old contents are in {directory}.");
    }
    for command in &report.exports {
        let _ = writeln!(text, "To get the abandoned versions as files: {command}");
    }
    text + if report.done {
        "Done. Start the gateway, which rebuilds the other zones. Then run `cairn admin zone wait` and \
         `cairn admin data-audit start`.\nThe store deletes nothing until you have reviewed it: see `cairn admin catalog status`.\n"
    } else if report.may_lose_data {
        "Nothing was changed. To proceed, repeat the command with --apply --accept-data-loss.\n"
    } else {
        "Nothing was changed. To proceed, repeat the command with --apply.\n"
    }
}

#[cfg(test)]
mod tests {
    use cairn_catalog::embedded::log::batch::Position;

    use super::*;

    #[test]
    fn the_printed_command_names_the_directories_as_a_shell_needs_them() {
        let name = |name: &str| name.parse::<ZoneName>().unwrap();
        let history = |zones: [&str; 2]| History { zones: zones.map(name).into(), last: Position::default(), last_change: None };
        let histories = [history(["gland", "geneva"]), history(["lucerne", "geneva"])];
        let default = advice(&zone_locations(Path::new("/srv/it's here"), &[]).unwrap(), &histories);
        assert!(default.contains(r"choose-history gland --data '/srv/it'\''s here' --apply"), "{default}");
        let own = ["geneva", "gland", "lucerne"].map(|zone| (name(zone), PathBuf::from(format!("/{zone}/z"))));
        let own = advice(&zone_locations(Path::new("/srv"), &own).unwrap(), &histories);
        let command = "choose-history lucerne --zone geneva=/geneva/z --zone gland=/gland/z --zone lucerne=/lucerne/z --apply";
        assert!(own.contains(command), "{own}");
    }
}

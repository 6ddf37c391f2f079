//! `cairn admin zone adopt-directory`: accepts a zone directory that is no longer a mount point. It works on the directories
//! directly, so the gateway must be stopped (L10).

use std::path::{Path, PathBuf};

use cairn_catalog::embedded::log::adopt::{Adopted, examine};
use cairn_disk::Environment;
use cairn_types::ZoneName;
use serde::Serialize;

use crate::data_directory::{DataDirectory, zone_locations};
use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::ClientResult;
use cairn_admin_client::output::Output;

/// The output of the command.
#[derive(Debug, Serialize)]
struct AdoptionReport {
    done: bool,
    zones: Vec<Zone>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Zone {
    name: String,
    path: String,
    is_empty: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    incarnation: Option<u64>,
}

fn failed(message: String) -> Failure {
    Failure::new(FailureCode::InUse, message)
}

/// Validates the directories, adopts them if `--apply` is set, and prints the outcome.
pub async fn run(
    data: &Path,
    zones: &[(ZoneName, PathBuf)],
    names: &[ZoneName],
    confirm: bool,
    output: Output,
) -> ClientResult<()> {
    if !data.is_dir() {
        return Err(failed(format!("There is no data directory {}. Nothing was changed.", data.display())));
    }
    let data = DataDirectory::open(data, "--data").await.map_err(|error| failed(error.0))?;
    let locations = zone_locations(&data.path, zones).map_err(|error| failed(error.0))?;
    let environment = Environment::real();
    let adoption = examine(&environment, &locations, names).await.map_err(|error| failed(error.to_string()))?;
    let zones: Vec<Zone> = adoption
        .zones()
        .map(|(name, path, adopted)| {
            let (batch, incarnation) = match adopted {
                Adopted::Whole { batch, incarnation } => (Some(*batch), Some(*incarnation)),
                Adopted::Empty => (None, None),
            };
            Zone { name: name.to_string(), path: path.display().to_string(), is_empty: batch.is_none(), batch, incarnation }
        })
        .collect();
    if confirm {
        adoption.carry_out().await.map_err(|error| {
            failed(format!(
                "{error}. Some identity files may have been updated, but the zones are still rejected. Run the command again."
            ))
        })?;
    }
    let report = AdoptionReport { done: confirm, zones };
    output.result(&report, || text(&report))
}

fn text(report: &AdoptionReport) -> String {
    let mut text = String::new();
    for Zone { name, path, batch, incarnation, .. } in &report.zones {
        let line = match (batch, incarnation) {
            (Some(batch), Some(incarnation)) => format!(
                "{name}: {path} has this zone's log up to batch {batch} (incarnation {incarnation}), which matches the other \
                 zones' records. The zone resumes from there and keeps its data.\n"
            ),
            _ => format!(
                "{name}: {path} is empty, so the zone will be rebuilt from the other two. If its disk is just not mounted, \
                 mount it instead.\n"
            ),
        };
        text.push_str(&line);
    }
    text += if report.done {
        "Done: the directory no longer has to be a mount point. Start the gateway and check `cairn admin zone status`.\n"
    } else {
        "This would only clear the mount point flag in each zone's identity file. The disk that was mounted there would no \
         longer be used; if it is mounted again, Cairn sets its contents aside as outdated.\n\
         Nothing was changed. To proceed, repeat the command with --apply.\n"
    };
    text
}

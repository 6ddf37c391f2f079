//! `cairn admin storage-class`.

use cairn_admin_api::{ClassLayout, ErasureCoding, SetStorageClass, StorageClass, endpoints};
use clap::Subcommand;

use crate::output::Output;
use crate::render::{UNKNOWN, bytes, number, row, span, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin storage-class`.
#[derive(Debug, Clone, Subcommand)]
pub enum StorageClassCommand {
    /// List the classes with their layouts, their logical and physical bytes, and what waits for conversion
    #[command(aliases = ["show", "status"])]
    List {
        /// Only this class
        class: Option<String>,
    },
    /// Set the layout of a class; existing objects are converted in the background
    Set {
        /// The class, such as GLACIER or STANDARD
        class: String,
        /// erasure-coded (1.8 bytes per byte) or replicated (3 bytes per byte)
        #[arg(long, value_parser = layout)]
        layout: ClassLayout,
        /// Allow erasure coding with fewer than three disks in a zone; a zone plus one more disk then loses the data
        #[arg(long)]
        accept_shared_disks: bool,
    },
}

fn layout(text: &str) -> Result<ClassLayout, &'static str> {
    match text.trim().to_ascii_lowercase().replace(['_', ' '], "-").as_str() {
        "erasure-coded" => Ok(ClassLayout::ErasureCoded),
        "replicated" => Ok(ClassLayout::Replicated),
        _ => Err("write erasure-coded or replicated"),
    }
}

fn layout_name(layout: ClassLayout) -> &'static str {
    if layout == ClassLayout::ErasureCoded { "erasure-coded" } else { "replicated" }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: StorageClassCommand) -> ClientResult<()> {
    match command {
        StorageClassCommand::List { class } => {
            let mut all = client.list_known(endpoints::GetStorageClasses()).await?;
            all.items = super::named("storage-class", class, all.items, |class| &class.name)?;
            output.known_list(&all, if all.unavailable_databases.is_empty() { classes } else { layouts })
        }
        StorageClassCommand::Set { class, layout, accept_shared_disks } => {
            set(client, output, class, layout, accept_shared_disks).await
        }
    }
}

async fn set(client: &Client, output: Output, class: String, layout: ClassLayout, accept_shared_disks: bool) -> ClientResult<()> {
    let result = client.call(endpoints::SetStorageClass(class, SetStorageClass { layout, accept_shared_disks })).await?;
    output.result(&result, || {
        let name = &result.name;
        let layout = layout_name(layout);
        if !result.changed {
            return format!("{name} was already {layout}.\n");
        }
        let zones = result.zones_with_too_few_disks.join(", ");
        let warning = if zones.is_empty() {
            String::new()
        } else {
            format!("Shards share a disk in {zones}. The loss of a zone and one more disk loses this data.\n")
        };
        format!("{name} is now {layout}. `cairn admin storage-class list` shows the progress of the conversion.\n{warning}")
    })
}

/// A row for each class, without sizes. The sizes are unknown while a catalog database is unavailable.
fn layouts(items: &[StorageClass]) -> String {
    table_of(items, "", ["CLASS", "LAYOUT", "SIZE"], |class| row([&class.name, layout_name(class.layout), UNKNOWN]))
}

/// A row for each class, and the age of the figures.
pub fn classes(items: &[StorageClass]) -> String {
    let header = ["CLASS", "LAYOUT", "VERSIONS", "LOGICAL", "PHYSICAL", "WAITING", "ON SHARED DISKS"];
    let table = table_of(items, "", header, |class| {
        let mut cells = row([&class.name, layout_name(class.layout)]);
        if let Some(usage) = class.usage {
            cells.push(number(usage.versions));
            cells.extend([usage.logical_bytes, usage.physical_bytes, usage.waiting_bytes, usage.shared_disk_bytes].map(bytes));
        } else {
            cells.extend(row(["-"; 5]));
        }
        cells
    });
    let remark = match items.first().and_then(|class| class.usage) {
        None => "Cairn counts the bytes of each class once a layout has been set. No count has finished yet.".to_owned(),
        Some(usage) if !usage.current => "These figures are older than the layouts. A new count is running.".to_owned(),
        Some(usage) if usage.age_seconds < 60 => "Counted within the last minute.".to_owned(),
        Some(usage) => format!("Counted {} ago.", span(usage.age_seconds)),
    };
    let mut lines = vec![table, remark];
    for class in items.iter().filter(|class| class.layout == ClassLayout::Replicated) {
        let coded = class.usage.map_or(0, |usage| usage.erasure_coded_bytes);
        if coded > 0 {
            lines.push(format!("{} still has {} of erasure-coded data, which Cairn converts back.", class.name, bytes(coded)));
        }
    }
    let waiting = items.iter().find_map(|class| class.conversion_waiting.as_ref());
    lines.extend(waiting.map(|reason| format!("Conversion waits: {}.", reason.replace(char::is_control, " "))));
    lines.join("\n") + "\n"
}

/// Describes the protection that erasure-coded data has.
pub fn protection(coding: &ErasureCoding) -> String {
    let all = bytes(coding.bytes);
    let shared = bytes(coding.shared_disk_bytes);
    let protection = if coding.shared_disk_bytes == 0 && coding.outdated {
        format!("{all} are erasure-coded. Shards have moved since the last scan, so it is unknown whether they share a disk.")
    } else if coding.bytes == 0 {
        "No scan has seen erasure-coded data yet.".to_owned()
    } else if coding.shared_disk_bytes == 0 && coding.unscanned_bytes > 0 {
        format!("{all} were erasure-coded at the last scan.")
    } else if coding.shared_disk_bytes == 0 {
        let age = coding.age_seconds.map_or_default(|seconds| format!(" about {} ago", crate::render::span(seconds)));
        format!("{all} are erasure-coded, with each shard of a chunk on its own disk at the last scan{age}.")
    } else {
        format!(
            "{all} are erasure-coded. {shared} have shards that share a disk, and do not survive the loss of a zone and that disk."
        )
    };
    if coding.waiting_bytes == 0 {
        protection
    } else {
        let unscanned = if coding.unscanned_bytes > 0 { " Shards that were written since may share a disk." } else { "" };
        format!("{protection} {} wait for conversion.{unscanned}", bytes(coding.waiting_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// B16.
    #[test]
    fn separate_disks_are_claimed_only_for_shards_that_a_scan_has_seen() {
        for (bytes, waiting_bytes, unscanned_bytes, is_claimed) in
            [(5, 0, 0, true), (5, 3, 0, true), (0, 3, 0, false), (0, 3, 3, false), (5, 3, 3, false)]
        {
            let text = protection(&ErasureCoding { bytes, waiting_bytes, unscanned_bytes, ..ErasureCoding::default() });
            assert_eq!((text.contains("its own disk"), text.contains("may share")), (is_claimed, unscanned_bytes > 0), "{text}");
        }
    }
}

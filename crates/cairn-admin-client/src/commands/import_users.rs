//! `cairn admin import users`. The command unpacks an archive itself, so that the gateway parses only JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use cairn_admin_api::IdentityOutcome::{Conflict, Created, Removed, Skipped, Unchanged, Updated};
use cairn_admin_api::{
    Failure, FailureCode, IdentityImport, IdentityOutcome, IdentitySource, NewIdentityImport, Secret, endpoints,
};
use clap::Args;
use zeroize::Zeroizing;

use super::existing::Existing;
use crate::output::Output;
use crate::render::{row, table_of};
use crate::{Client, ClientResult};

/// The limit on the file, and on the sum of an archive's unpacked files. Escaping them in JSON can double their size.
const BYTES_MAX: usize = NewIdentityImport::BYTES_MAX / 2;
/// The limit on the entries of an archive. MinIO's export has fewer than ten.
const ENTRIES_MAX: usize = 100;

/// The arguments of `cairn admin import users`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg(Existing::ID, |arg| arg.help("Succeed only if all that already exists is the same as in the file")))]
pub struct ImportUsers {
    /// The zip file from `mc admin cluster iam export`, or SeaweedFS's S3 configuration (JSON); - is standard input
    file: PathBuf,
    /// The tenant of the users [default: the default tenant]
    #[arg(long)]
    tenant: Option<String>,
    /// The name of MinIO's root user, to import its service accounts too
    #[arg(long, value_name = "NAME")]
    root_user: Option<String>,
    /// Print the report and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also change, disable and remove what this source has created; preview that with --dry-run
    #[arg(long)]
    sync: bool,
    /// A name for the server that the file is from [default: that of the earlier import whose keys the file has]
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    #[command(flatten)]
    existing: Existing,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, arguments: ImportUsers) -> ClientResult<()> {
    let ImportUsers { file, tenant, root_user, dry_run, sync, source, existing } = arguments;
    let export = read(&file).map_err(|cause| Failure::invalid(format!("{} {cause}. Nothing was changed.", file.display())))?;
    let request = NewIdentityImport { export, tenant, root_user, dry_run, sync, source };
    let report = client.call(endpoints::ImportIdentities(request)).await?;
    output.result(&report, || render(&report))?;
    let mut outcomes = report.entities.iter().map(|entity| entity.outcome).chain(report.identities.iter().map(|key| key.outcome));
    if existing.is_ignored && outcomes.any(|outcome| outcome == Conflict) {
        return Err(Failure::new(
            FailureCode::InUse,
            "some of what exists differs from the file; see the conflicts in the report",
        ));
    }
    Ok(())
}

fn read(path: &Path) -> Result<IdentitySource, String> {
    let bytes = match path.to_str() {
        Some("-") => read_bounded(io::stdin(), BYTES_MAX)?,
        _ => read_bounded(File::open(path).map_err(|error| format!("cannot be read: {error}"))?, BYTES_MAX)?,
    };
    let is_zip_archive = bytes.starts_with(b"PK");
    if is_zip_archive { unpack(&bytes).map(IdentitySource::Minio) } else { text(&bytes).map(IdentitySource::Seaweedfs) }
}

fn read_bounded(reader: impl Read, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut bytes = Zeroizing::new(Vec::new());
    reader.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(|error| format!("cannot be read: {error}"))?;
    if bytes.len() > bytes_max { Err(format!("holds more than {} MiB", BYTES_MAX >> 20)) } else { Ok(bytes) }
}

fn text(bytes: &[u8]) -> Result<Secret, String> {
    cairn_config::file::decode(bytes).map(|text| Secret(text.to_string())).map_err(|cause| cause.to_string())
}

/// Returns the JSON files by name. Their directory is ignored, because it changes when the archive is packed again.
fn unpack(bytes: &[u8]) -> Result<BTreeMap<String, Secret>, String> {
    let invalid = |error: zip::result::ZipError| format!("is not a usable zip archive: {error}");
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).map_err(invalid)?;
    if archive.len() > ENTRIES_MAX {
        return Err(format!("has more than {ENTRIES_MAX} entries, so it is not from `mc admin cluster iam export`"));
    }
    let mut files = BTreeMap::new();
    let mut remaining = BYTES_MAX;
    for index in 0..archive.len() {
        let entry = archive.by_index(index).map_err(invalid)?;
        let name = String::from_utf8_lossy(entry.name_raw()).rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
        // macOS adds a binary `._NAME` for each file.
        if name.starts_with('.') || Path::new(&name).extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let content = read_bounded(entry, remaining)?;
        remaining -= content.len();
        let content = text(&content).map_err(|cause| format!("has a file {name:?} that {cause}"))?;
        if files.insert(name.clone(), content).is_some() {
            return Err(format!("has two files named {name:?}"));
        }
    }
    Ok(files)
}

/// Escapes a name for display. Names come from the file, and could hold terminal escape sequences.
fn shown(name: &str) -> String {
    name.escape_debug().to_string()
}

fn label(report: &IdentityImport, outcome: IdentityOutcome) -> &'static str {
    let (done, planned) = match outcome {
        Created => ("created", "to create"),
        Updated => ("updated", "to update"),
        Removed => ("removed", "to remove"),
        Unchanged => return "unchanged",
        Conflict => return "in conflict",
        Skipped => return "skipped",
    };
    if report.dry_run { planned } else { done }
}

/// Counts each outcome. `Updated` and `Removed` occur only with `--sync`, so they are left out if their count is 0.
fn counts(report: &IdentityImport, outcomes: &[IdentityOutcome]) -> String {
    let mut parts = Vec::new();
    for outcome in [Created, Unchanged, Conflict, Skipped, Updated, Removed] {
        let count = outcomes.iter().filter(|other| **other == outcome).count();
        if count > 0 || !matches!(outcome, Updated | Removed) {
            parts.push(format!("{count} {}", label(report, outcome)));
        }
    }
    parts.join(", ")
}

fn render(report: &IdentityImport) -> String {
    let mut text = table_of(&report.entities, "", ["KIND", "NAME", "OUTCOME"], |entity| {
        row([&entity.kind, &shown(&entity.name), label(report, entity.outcome)])
    });
    if !text.is_empty() {
        text.push('\n');
    }
    text += &table_of(&report.identities, "The file has no users.\n", ["USER", "ACCESS KEY ID", "OUTCOME"], |identity| {
        let remark = match identity.outcome {
            Created | Unchanged | Updated if identity.disabled => ", disabled",
            Created | Unchanged | Updated if !identity.notes.is_empty() => ", narrowed",
            _ => "",
        };
        let id = shown(identity.access_key_id.as_deref().unwrap_or("-"));
        row([&shown(&identity.user), &id, &format!("{}{remark}", label(report, identity.outcome))])
    });
    let of_entities = report.entities.iter().map(|entity| (format!("{} {}", entity.kind, entity.name), &entity.notes));
    let of_keys = report.identities.iter().map(|key| (key.access_key_id.clone().unwrap_or_else(|| key.user.clone()), &key.notes));
    for (name, notes) in of_entities.chain(of_keys).filter(|(_, notes)| !notes.is_empty()) {
        let _ = writeln!(text, "\n{}:\n  {}", shown(&name), notes.join("\n  "));
    }
    text.push('\n');
    if let Some(source) = &report.source {
        let outcomes: Vec<_> = report.entities.iter().map(|entity| entity.outcome).collect();
        let _ = writeln!(text, "Users, groups and policies of the source {source}: {}.", counts(report, &outcomes));
    }
    let outcomes: Vec<_> = report.identities.iter().map(|identity| identity.outcome).collect();
    let dry_run = if report.dry_run { " This was a dry run; nothing was changed." } else { "" };
    let _ = writeln!(text, "Tenant {}: {}.{dry_run}", report.tenant, counts(report, &outcomes));
    text
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in files {
            writer.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
            writer.write_all(content).unwrap();
        }
        writer.finish().unwrap().into_inner()
    }

    #[test]
    fn an_archive_is_unpacked_within_limits() {
        let packed = archive(&[("a/iam-assets/users.json", b"{}"), ("__MACOSX/._users.json", b"\xff")]);
        assert_eq!(unpack(&packed).unwrap(), [("users.json".to_owned(), Secret("{}".to_owned()))].into());
        assert!(unpack(&packed[..packed.len() / 2]).unwrap_err().starts_with("is not a usable zip archive"));
        assert!(unpack(&archive(&[("a/users.json", b"{}"), ("b/users.json", b"{}")])).unwrap_err().starts_with("has two files"));
        let large = vec![b' '; BYTES_MAX];
        assert_eq!(unpack(&archive(&[("a.json", b"{}"), ("b.json", &large)])).unwrap_err(), "holds more than 8 MiB");
    }
}

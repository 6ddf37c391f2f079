//! `cairn admin zone export`: lists or copies the objects of a history that was set aside (L12). It needs no gateway, and only
//! reads the directories that it is given.

mod destination;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::output::Output;
use cairn_admin_client::{ClientResult, Progress, bytes, count};
use cairn_catalog::state::reader::record;
use cairn_catalog::state::tables::{self, BUCKETS, TENANTS};
use cairn_disk::{Clock as _, SystemClock};
use cairn_engines::embedded::diverged::Diverged;
use cairn_s3::text::date::iso8601_string;
use cairn_store::api::{GetObject, ObjectContent, ObjectStore as _, StoreError};
use cairn_store::encryption::{CustomerKey, DataKey, EncryptionMode, KEY_LENGTH, WrappingKey, record_of};
use cairn_store::{Store, StoreConfig};
use cairn_types::records::{BucketRecord, TenantRecord};
use cairn_types::{ObjectKey, ObjectMetadata};
use clap::Args;
use futures::StreamExt as _;
use serde::Serialize;
use zeroize::Zeroizing;

use self::destination::{ExportDirectory, INDEX, NUMBERED};
use super::rows::{self, Rows, Version};
use crate::data_directory::resolve_outside;
use crate::master_key::ExportedKeyOptions;
use crate::memory::Budget;

/// The options of `cairn admin zone export`.
#[derive(Debug, Clone, Args)]
pub struct ZoneExportOptions {
    /// A diverged-N-M directory; name all that hold the same history
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Copy the objects to this new or empty directory
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Only the versions from this time on, such as "2027-01-31 18:00" (UTC) or "2d ago"
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// File with the 32 bytes of a client's key, for the objects that it has encrypted with SSE-C
    #[arg(long, value_name = "FILE", requires = "to")]
    sse_c_key_file: Option<PathBuf>,
    #[command(flatten)]
    keys: ExportedKeyOptions,
}

/// A line of the listing or of the index.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExportedVersion {
    tenant: String,
    bucket: String,
    in_trash: bool,
    key: String,
    version_id: String,
    current: bool,
    last_modified: String,
    size: u64,
    storage_class: &'static str,
    headers: BTreeMap<String, String>,
    tags: BTreeMap<String, String>,
    /// The path of its data, relative to the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    /// Why its data was not exported.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

impl ExportedVersion {
    fn of(rows: &Rows, version: &Version) -> rows::Result<Self> {
        let bucket: BucketRecord =
            record(rows, BUCKETS, &tables::bucket_key(version.bucket))?.ok_or("a version's bucket has no record")?;
        let in_trash = bucket.trashed.is_some();
        let (tenant, name) = match bucket.trashed {
            Some(trashed) => (trashed.tenant, trashed.name),
            None => (bucket.tenant, bucket.name),
        };
        let tenant_record: Option<TenantRecord> = record(rows, TENANTS, &tables::tenant_key(tenant))?;
        let summary = &version.record.summary;
        let details = &version.record.details;
        Ok(Self {
            tenant: tenant_record.map_or_else(|| tenant.0.to_string(), |record| record.name.to_string()),
            bucket: name.to_string(),
            in_trash,
            key: String::from_utf8(version.key.clone())?,
            version_id: summary.id.to_string(),
            current: version.is_current,
            last_modified: iso8601_string(summary.last_modified.0),
            size: summary.length,
            storage_class: summary.storage_class.name(),
            headers: headers(&details.metadata),
            tags: details.tags.iter().cloned().collect(),
            file: None,
            problem: None,
        })
    }

    /// Names the version for a message. The key is quoted, because it may have characters that control a terminal.
    fn name(&self) -> String {
        let version = if self.current { String::new() } else { format!(" (noncurrent version {:?})", self.version_id) };
        let trash = if self.in_trash { " (in the trash)" } else { "" };
        format!("{}/{} {:?}{version}{trash}", self.tenant, self.bucket, self.key)
    }
}

fn headers(metadata: &ObjectMetadata) -> BTreeMap<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let standard = [
        ("cache-control", &metadata.cache_control),
        ("content-disposition", &metadata.content_disposition),
        ("content-encoding", &metadata.content_encoding),
        ("content-language", &metadata.content_language),
        ("content-type", &metadata.content_type),
        ("expires", &metadata.expires),
        ("x-amz-website-redirect-location", &metadata.website_redirect_location),
    ];
    let standard = standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), text(value.as_ref()?))));
    standard.chain(metadata.user.iter().map(|(name, value)| (format!("x-amz-meta-{}", text(name)), text(value)))).collect()
}

/// The result of an export.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ExportReport {
    exported: u64,
    bytes: u64,
    /// The exported versions whose files have a number for a name.
    numbered: u64,
    not_exported: u64,
    /// Whether the whole catalog could be read. Otherwise the history may have other versions.
    catalog_complete: bool,
}

/// Lists or copies the versions. Fails if it has left one out.
pub async fn run(options: ZoneExportOptions, output: Output) -> ClientResult<()> {
    // Logging is turned off. The store would log that it has no writer session and that it queues repairs, and neither message
    // applies to an export.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::default());
    let since = match options.since.as_deref() {
        Some(text) => cairn_config::value::past_time(text, SystemClock::new().wall())
            .map_err(|error| Failure::invalid(format!("invalid --since: {error}")))?,
        None => Duration::ZERO,
    };
    let customer_key = options.sse_c_key_file.as_deref().map(read_customer_key).transpose()?;
    let to = match &options.to {
        Some(to) => Some(resolve_outside(to, &options.directories).await.map_err(Failure::invalid)?),
        None => None,
    };
    let file = options.keys.read().await.map_err(Failure::invalid)?;
    let scratch = scratch_directory(to.as_deref())?;
    let config = Budget::of_process().store(StoreConfig::default());
    let history =
        Box::pin(Diverged::open(&options.directories, &file, scratch.path(), config)).await.map_err(Failure::invalid)?;

    let rows = history.rows.snapshot();
    let mut is_complete = history.unreadable_logs.is_empty();
    for problem in &history.unreadable_logs {
        output.warning(&format!("The latest writes may be missing, because a log cannot be read: {problem}."));
    }
    let report_unreadable = |entry: &rows::Result<(ExportedVersion, Version)>| {
        if let Err(error) = entry {
            is_complete = false;
            output.warning(&format!("Some rows of the catalog cannot be read: {error}."));
        }
    };
    // The iterator is lazy, so `is_complete` is final only after the copy or the listing.
    let entries = versions_since(&rows, since).inspect(report_unreadable).flatten();
    let mut not_exported = 0;
    if let Some(to) = &to {
        let unwritable = |error| {
            let message =
                format!("Cannot export to {}: {error}. Name a new directory on a disk with enough space.", to.display());
            Failure::invalid(message)
        };
        let reader = Reader { store: &history.store, customer_key };
        let mut report = Box::pin(copy_all(&reader, entries, to, output)).await.map_err(unwritable)?;
        report.catalog_complete = is_complete;
        not_exported = report.not_exported;
        output.verbatim(&report, || text(&report, to))?;
    } else {
        list(entries.map(|(entry, _)| entry), output)?;
    }
    if not_exported == 0 && is_complete {
        return Ok(());
    }
    let problem = if not_exported > 0 {
        format!("{} not exported", count(not_exported, "version was", "versions were"))
    } else {
        "The history may have other versions".to_owned()
    };
    Err(Failure::new(FailureCode::Other, format!("{problem}; see the warnings above. Keep the diverged directories.")))
}

/// Creates a temporary directory. On a machine without a writable one, it goes beside the destination `to`.
fn scratch_directory(to: Option<&Path>) -> ClientResult<tempfile::TempDir> {
    let mut scratch = tempfile::tempdir();
    if scratch.is_err()
        && let Some(parent) = to.and_then(Path::parent)
    {
        scratch = tempfile::tempdir_in(parent);
    }
    scratch.map_err(|error| Failure::invalid(format!("Cannot create a temporary directory: {error}. Set TMPDIR.")))
}

/// The versions that were written at or after `since`, and an error for each row that cannot be read.
fn versions_since(rows: &Rows, since: Duration) -> impl Iterator<Item = rows::Result<(ExportedVersion, Version)>> {
    let recent = rows::versions(rows).filter(move |version| match version {
        Ok(version) => Duration::from_millis(version.record.summary.last_modified.0) >= since,
        Err(_) => true,
    });
    recent.map(move |version| -> rows::Result<_> {
        let version = version?;
        Ok((ExportedVersion::of(rows, &version)?, version))
    })
}

fn read_customer_key(path: &Path) -> ClientResult<CustomerKey> {
    let invalid = |reason: &dyn Display| Failure::invalid(format!("The SSE-C key {} cannot be used: {reason}.", path.display()));
    // One extra byte is read, so that a file that is too long is rejected.
    let mut key = Zeroizing::new(Vec::with_capacity(KEY_LENGTH + 1));
    File::open(path).and_then(|file| file.take(KEY_LENGTH as u64 + 1).read_to_end(&mut key)).map_err(|error| invalid(&error))?;
    CustomerKey::new(&key).ok_or_else(|| invalid(&"it must have exactly 32 bytes, without an encoding or a newline"))
}

/// Prints one line for each version, as text or as JSON.
fn list(entries: impl Iterator<Item = ExportedVersion>, output: Output) -> ClientResult<()> {
    let mut versions = 0;
    let mut size = 0;
    for entry in entries {
        let line = if output == Output::Json {
            cairn_config::escape::json(&serde_json::to_string(&entry).map_err(Failure::invalid)?).into_owned()
        } else {
            format!("{}  {:>10}  {}", entry.last_modified, bytes(entry.size), entry.name())
        };
        match writeln!(io::stdout().lock(), "{line}") {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            printed => printed.map_err(|error| Failure::invalid(format!("the result could not be printed: {error}")))?,
        }
        versions += 1;
        size += entry.size;
    }
    output.remark(&format!(
        "Found {} ({}). To copy the data, add --to DIR.",
        count(versions, "version", "versions"),
        bytes(size)
    ));
    Ok(())
}

async fn copy_all(
    reader: &Reader<'_>,
    entries: impl Iterator<Item = (ExportedVersion, Version)>,
    to: &Path,
    output: Output,
) -> io::Result<ExportReport> {
    let mut destination = ExportDirectory::create(to)?;
    let mut report = ExportReport::default();
    let mut progress = Progress::new(output);
    for (mut entry, version) in entries {
        progress.show(&format!("Exporting. {} so far.", bytes(report.bytes)), None);
        let mut file = destination.begin()?;
        match reader.copy(&version, &entry.key, &mut file).await? {
            Ok(()) => {
                file.set_modified(UNIX_EPOCH + Duration::from_millis(version.record.summary.last_modified.0))?;
                let path = if entry.current && !entry.in_trash {
                    Some(format!("{}/{}/{}", entry.tenant, entry.bucket, entry.key))
                } else {
                    None
                };
                entry.file = Some(destination.keep(path)?);
                report.exported += 1;
                report.bytes += entry.size;
            }
            Err(problem) => {
                destination.discard()?;
                output.warning(&format!("Cannot export {}: {problem}.", entry.name()));
                entry.problem = Some(problem);
                report.not_exported += 1;
            }
        }
        destination.add_to_index(&entry)?;
    }
    destination.sync()?;
    Ok(ExportReport { numbered: destination.numbered, ..report })
}

/// Reads versions as a gateway does, so every frame is verified (B1, C3).
struct Reader<'a> {
    store: &'a Store,
    customer_key: Option<CustomerKey>,
}

impl Reader<'_> {
    /// Writes a version's plaintext. The inner error says why the version cannot be read.
    async fn copy(&self, version: &Version, key: &str, file: &mut File) -> io::Result<Result<(), String>> {
        let content = match self.open(version, key).await {
            Ok(content) => content,
            Err(problem) => return Ok(Err(problem)),
        };
        let mut pieces = content.stream(0..version.record.summary.length);
        while let Some(piece) = pieces.next().await {
            match piece {
                Ok(piece) => file.write_all(&piece)?,
                Err(StoreError::Unavailable(_) | StoreError::Corrupt(_)) => return Ok(Err(NO_DATA.to_owned())),
                Err(error) => return Ok(Err(error.to_string())),
            }
        }
        Ok(Ok(()))
    }

    async fn open(&self, version: &Version, key: &str) -> Result<ObjectContent, String> {
        let key = key.parse::<ObjectKey>().map_err(|error| error.to_string())?;
        let request = GetObject { bucket: version.bucket, key, version_id: Some(version.record.summary.id), part_number: None };
        let object = self.store.get_object(request).await.map_err(|error| error.to_string())?;
        let ObjectContent::Encrypted(content) = object.content else { return Ok(object.content) };
        let record = record_of(&object.head.metadata).ok().flatten().ok_or("its encryption record cannot be read")?;
        let wrapping_key = match (&record.mode, &self.customer_key) {
            (EncryptionMode::Customer, Some(key)) => WrappingKey::Customer(key),
            (EncryptionMode::Customer, None) => return Err("it is encrypted with SSE-C. Add --sse-c-key-file".to_owned()),
            _ => WrappingKey::Managed(self.store),
        };
        let data_key = DataKey::open(record, wrapping_key).await.map_err(|error| match error {
            StoreError::Internal(reason) => format!("{reason}. Add --master-key-file with a file that has this key"),
            other => other.to_string(),
        })?;
        content.decrypt(data_key).map_err(|error| error.to_string())
    }
}

const NO_DATA: &str = "its data is corrupt, or not in these directories. Name the other zones' directories of this history too";

fn text(report: &ExportReport, to: &Path) -> String {
    let exported = count(report.exported, "version", "versions");
    let numbered = match report.numbered {
        0 => String::new(),
        numbered => format!(
            "{NUMBERED} has {}: noncurrent versions, buckets in the trash, and keys that are not usable as paths.\n",
            count(numbered, "file", "files")
        ),
    };
    format!(
        "Exported {exported} ({}) to {}, as TENANT/BUCKET/KEY. The files are not encrypted.\n{numbered}{INDEX} has the key, the \
         headers, the tags and the file of each version.\n",
        bytes(report.bytes),
        to.display()
    )
}

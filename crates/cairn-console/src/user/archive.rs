//! Streams a selection as a ZIP archive. The gateway holds one piece of data at a time, and all names.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_admin_api::encode;
use cairn_admin_client::number;
use cairn_s3_wire::client;
use cairn_types::TenantId;
use http::header::CONTENT_DISPOSITION;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

use super::listing::{self, Entry, Kind};
use super::selection::{Cursor, Selection};
use super::{InBucket, User, folder};
use crate::reply::{self, Outcome, Problem, Reply};
use crate::sign_in::{self, Realm};
use crate::visit::{Fields, Visit};

const ENTRIES_MAX: u64 = 50_000;
const NAME_BYTES_MAX: usize = 8 << 20;
const ARCHIVES_MAX: usize = 8;
const ARCHIVES_PER_TENANT_MAX: usize = 4;
/// The default limit of nginx on a request line is 8 KiB.
const LINK_BYTES_MAX: usize = 8000;
/// How old the last check of an administrator's session may be when the next object starts, as with a key (R3).
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The file that lists what the archive lacks.
const MISSING: &str = "MISSING FILES.txt";

/// The tenant of each running download.
static RUNNING: Mutex<Vec<TenantId>> = Mutex::new(Vec::new());

struct Slot(TenantId);

impl Slot {
    fn take(tenant: TenantId) -> Outcome<Self> {
        let mut running = RUNNING.lock();
        if running.len() >= ARCHIVES_MAX || running.iter().filter(|other| **other == tenant).count() >= ARCHIVES_PER_TENANT_MAX {
            return Err(Problem::unavailable("Too many ZIP downloads are running. Try again when one has finished."));
        }
        running.push(tenant);
        Ok(Self(tenant))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut running = RUNNING.lock();
        if let Some(index) = running.iter().position(|tenant| *tenant == self.0) {
            running.swap_remove(index);
        }
    }
}

/// Returns the URL of the download, or the limit that it would exceed. A browser shows no reason for a failed download.
pub fn link(bucket: &InBucket<'_>, selection: &Selection, entries: u64) -> Outcome<String> {
    if entries > ENTRIES_MAX {
        let limit = number(ENTRIES_MAX);
        return Err(Problem::invalid(format!("A ZIP can have at most {limit} objects. Select fewer, or use an S3 client.")));
    }
    let mut link = format!("{}/zip?prefix={}", bucket.url(), encode(&selection.base));
    if !selection.is_whole {
        for item in &selection.items {
            let field = if item.is_folder { "folder" } else { "object" };
            let _ = write!(link, "&{field}={}", encode(selection.relative(&item.key)));
        }
    }
    if link.len() > LINK_BYTES_MAX {
        return Err(Problem::invalid("The selected names are too long for one download. Select fewer, or their folder."));
    }
    // This only checks that a download could start now. The slot is released at once.
    Slot::take(bucket.user.key.tenant).map(|_| link)
}

pub async fn download(bucket: &InBucket<'_>) -> Outcome {
    let selection = Selection::of(bucket, Kind::Objects)?;
    if selection.entries(bucket, &mut Cursor::default(), 1).await?.is_empty() {
        return Err(Problem::new(StatusCode::NOT_FOUND, "There are no objects to download."));
    }
    let disposition = format!("attachment; filename*=UTF-8''{}.zip", encode(title(bucket.name, &selection)));

    // The download outlives this call, so it needs its own copy of the request.
    let slot = Slot::take(bucket.user.key.tenant)?;
    let key = bucket.user.key.clone();
    let name = bucket.name.to_owned();
    let visit = bucket.user.visit;
    // An administrator's temporary key outlives their session, so S3 alone would not stop the download when the session ends
    // (K4). A download with such a key therefore keeps checking the session.
    let own_key = sign_in::identify(visit, Realm::Key, false).await?.and_then(|identity| identity.key);
    let uses_own_key = own_key.is_some_and(|own| own.access_key_id == key.access_key_id);
    let session_checked = if uses_own_key { None } else { Some(Instant::now()) };
    let visit = Visit { console: visit.console.clone(), parts: visit.parts.clone(), fields: Fields::default(), ..*visit };
    let (sender, mut receiver) = mpsc::channel(1);
    cairn_jobs::spawn_bounded(async move {
        let user = User::new(&visit, key);
        let writing = async {
            let bucket = user.find_bucket(&name).await?;
            Box::pin(Archive::new(sender.clone(), session_checked).write(&bucket, &selection)).await
        };
        let outcome = tokio::select! {
            () = sender.closed() => Ok(()),
            outcome = writing => outcome,
        };
        // The error breaks the connection, so that the browser does not keep a truncated archive.
        if let Err(problem) = outcome {
            let _ = sender.send(Err(io::Error::other(problem.message))).await;
        }
        drop(slot);
    });
    let body = Body::from_stream(futures::stream::poll_fn(move |context| receiver.poll_recv(context)));
    let mut response = reply::with_type("application/zip", body);
    reply::set(&mut response, CONTENT_DISPOSITION, &disposition);
    Ok(Reply::Raw(response))
}

/// The archive's name: that of the only selected item, of the folder, or of the bucket.
fn title<'a>(bucket: &'a str, selection: &'a Selection) -> &'a str {
    let named = if let [only] = selection.items.as_slice() { &only.key } else { &selection.base };
    let (_, last_segment) = folder::split(named.trim_end_matches('/'));
    if last_segment.is_empty() { bucket } else { last_segment }
}

/// What the ZIP writer has produced and the browser has not received yet.
#[derive(Clone, Default)]
struct Pending(Arc<Mutex<Vec<u8>>>);

impl Write for Pending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pending {
    async fn send(&self, sender: &Sender) -> Outcome<()> {
        let bytes = Bytes::from(std::mem::take(&mut *self.0.lock()));
        sender.send(Ok(bytes)).await.map_err(|_| Problem::unavailable("The download was cancelled."))
    }
}

type Sender = mpsc::Sender<io::Result<Bytes>>;

struct Archive {
    writer: ZipWriter<StreamWriter<Pending>>,
    pending: Pending,
    sender: Sender,
    names: ArchiveNames,
    /// The text of [`MISSING`].
    missing: String,
    /// When the session was last checked, if it is an administrator's.
    session_checked: Option<Instant>,
}

impl Archive {
    fn new(sender: Sender, session_checked: Option<Instant>) -> Self {
        let pending = Pending::default();
        Self {
            writer: ZipWriter::new_stream(pending.clone()),
            pending,
            sender,
            names: ArchiveNames::default(),
            missing: String::new(),
            session_checked,
        }
    }

    async fn check_session(&mut self, visit: &Visit) -> Outcome<()> {
        if let Some(checked) = &mut self.session_checked
            && checked.elapsed() >= SESSION_CHECK_INTERVAL
        {
            *checked = Instant::now();
            sign_in::identify(visit, Realm::Admin, false).await?.ok_or_else(|| Problem::forbidden("Your session has ended."))?;
        }
        Ok(())
    }

    async fn write(mut self, bucket: &InBucket<'_>, selection: &Selection) -> Outcome<()> {
        let mut cursor = Cursor::default();
        let mut entries = 0;
        'scan: while !selection.is_finished(&cursor) {
            for entry in selection.entries(bucket, &mut cursor, listing::ENTRIES_MAX).await? {
                let name = selection.relative(&entry.key);
                entries += 1;
                if entries > ENTRIES_MAX || self.names.bytes + self.missing.len() > NAME_BYTES_MAX {
                    let _ = writeln!(self.missing, "{name:?} and all later names: The archive has reached its limit.");
                    break 'scan;
                }
                self.check_session(bucket.user.visit).await?;
                self.add(bucket, &entry, name).await?;
            }
        }
        if !self.missing.is_empty() {
            self.writer.start_file(self.names.file(MISSING), options(None)).map_err(Problem::internal)?;
            self.writer.write_all(self.missing.as_bytes()).map_err(Problem::internal)?;
        }
        self.writer.finish().map_err(Problem::internal)?;
        self.pending.send(&self.sender).await
    }

    async fn add(&mut self, bucket: &InBucket<'_>, entry: &Entry, name: &str) -> Outcome<()> {
        let options = options(entry.modified.as_deref());
        if entry.key.ends_with('/') && entry.size == Some(0) {
            let Some(name) = self.names.directory(name) else { return Ok(()) };
            return self.writer.add_directory(name, options).map_err(Problem::internal);
        }
        let (head, mut body) = match bucket.object(Method::GET, &entry.key)?.send().await {
            Err(problem) if problem.status.is_client_error() && problem.status != StatusCode::TOO_MANY_REQUESTS => {
                let _ = writeln!(self.missing, "{name:?}: {}", problem.message);
                return Ok(());
            }
            response => response?.into_parts(),
        };
        let length = client::header(&head.headers, "content-length").and_then(|length| length.parse::<u64>().ok());
        let options = options.large_file(length.is_none_or(|length| length >= zip::ZIP64_BYTES_THR));
        self.writer.start_file(self.names.file(name), options).map_err(Problem::internal)?;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(Problem::internal)?;
            self.writer.write_all(&frame.into_data().unwrap_or_default()).map_err(Problem::internal)?;
            self.pending.send(&self.sender).await?;
        }
        Ok(())
    }
}

/// Files are stored without compression, so that a download costs little CPU time. `modified` is in the form of a listing.
fn options(modified: Option<&str>) -> SimpleFileOptions {
    let time = modified.and_then(|text| {
        let two_digits = |at: usize| text.get(at..at + 2)?.parse().ok();
        let year = text.get(..4)?.parse().ok()?;
        let month = two_digits(5)?;
        let day = two_digits(8)?;
        DateTime::from_date_and_time(year, month, day, two_digits(11)?, two_digits(14)?, two_digits(17)?).ok()
    });
    SimpleFileOptions::default().compression_method(CompressionMethod::Stored).last_modified_time(time.unwrap_or_default())
}

/// Turns keys into distinct paths that stay inside the folder into which the archive is extracted, on any operating system.
#[derive(Default)]
struct ArchiveNames {
    /// The hashes of the paths of files and folders. They ignore case, as many file systems do.
    used: HashSet<u64>,
    hasher: RandomState,
    /// The number in the last name that needed one.
    duplicates: u64,
    /// The size of the returned paths and of the hashes.
    bytes: usize,
}

impl ArchiveNames {
    fn file(&mut self, key: &str) -> String {
        let (folder, name) = folder::split(key);
        let folder = self.folder(folder);
        let name = safe_segment(name);
        let mut path = format!("{folder}{name}");
        while self.is_used(&format!("{path}/")) || !self.take(&path) {
            self.duplicates += 1;
            path = format!("{folder}({}) {name}", self.duplicates);
        }
        self.bytes += path.len();
        path
    }

    /// The path for a folder's own entry. Returns `None` if an earlier path already includes the folder, so it needs no entry.
    fn directory(&mut self, prefix: &str) -> Option<String> {
        let known = self.used.len();
        let path = self.folder(prefix);
        self.bytes += path.len();
        if self.used.len() > known { Some(path) } else { None }
    }

    fn folder(&mut self, prefix: &str) -> String {
        let mut path = String::new();
        for segment in prefix.split_terminator('/') {
            path += &safe_segment(segment);
            // S3 allows both `a` and `a/b`, but a file system does not.
            while self.is_used(&path) {
                path += " (folder)";
            }
            path.push('/');
            self.take(&path);
        }
        path
    }

    fn is_used(&self, path: &str) -> bool {
        self.used.contains(&self.hasher.hash_one(path.to_lowercase()))
    }

    /// Returns whether the path was free.
    fn take(&mut self, path: &str) -> bool {
        let is_new = self.used.insert(self.hasher.hash_one(path.to_lowercase()));
        if is_new {
            self.bytes += size_of::<u64>();
        }
        is_new
    }
}

/// Windows reads `\` as a separator and `:` as a drive, and it ignores trailing dots and spaces.
fn safe_segment(segment: &str) -> String {
    let safe = segment.replace(|c: char| cairn_config::escape::is_hidden(c) || matches!(c, '\\' | ':'), "_");
    let kept = safe.trim_end_matches(['.', ' ']);
    // Each trimmed character becomes an underscore, and so does an empty segment.
    let underscores = if safe.is_empty() { 1 } else { safe.len() - kept.len() };
    format!("{kept}{}", "_".repeat(underscores))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_inside_the_archive_and_distinct() {
        let mut names = ArchiveNames::default();
        for (key, path) in [
            ("../../etc/passwd", "__/__/etc/passwd"),
            ("/etc/.profile", "_/etc/.profile"),
            ("C:\\..\\a", "C__.._a"),
            ("C__.._a", "(1) C__.._a"),
            ("x/.. /./y\n", "x/___/_/y_"),
            ("\u{202e}txt.exe", "_txt.exe"),
            ("a", "a"),
            ("a/b", "a (folder)/b"),
            ("A", "(2) A"),
            ("a.", "a_"),
            ("X", "(3) X"),
            ("été/", "été/_"),
        ] {
            assert_eq!(names.file(key), path);
        }
        assert_eq!([names.directory("./"), names.directory("new/"), names.directory("")], [None, Some("new/".to_owned()), None]);
    }

    #[test]
    fn the_folders_of_a_deep_key_count_towards_the_memory_for_names() {
        let mut names = ArchiveNames::default();
        let key = format!("{}f", "a/".repeat(500));
        names.file(&key);
        assert_eq!(names.bytes, key.len() + 501 * size_of::<u64>());
    }

    #[test]
    fn a_tenant_cannot_take_every_slot() {
        let slots: Vec<_> = (0..=ARCHIVES_PER_TENANT_MAX).filter_map(|_| Slot::take(TenantId(7)).ok()).collect();
        assert_eq!((slots.len(), Slot::take(TenantId(8)).is_ok()), (ARCHIVES_PER_TENANT_MAX, true));
        drop(slots);
        assert!(Slot::take(TenantId(7)).is_ok());
    }
}

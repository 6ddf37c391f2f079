//! Recognizes a store that a run as another user, usually root, has left unusable for this one.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_config::command::quoted;
use cairn_disk::zone_directory::KEY_SHARE;
use rustix::fs::Access;
use rustix::io::Errno;

/// How the names of Cairn's entries in a zone's directory start. Other entries, such as `lost+found`, may have any owner.
const OWN_NAMES: [&str; 6] = ["identity", "lock", "log-", "checkpoint-", "segments", KEY_SHARE];
/// The tables of a checkpoint are the deepest files.
const DEPTH_MAX: u32 = 4;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// How to give the zones back to this user, if one of them has another user's file that this user cannot read and write.
pub async fn chown_steps(zones: &[ZoneLocation]) -> Option<String> {
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let mut example = None;
    let mut directories = Vec::new();
    for zone in zones {
        let path = zone.path.clone();
        // The disk may hang.
        let search = tokio::task::spawn_blocking(move || closed_file(&path, user, 0));
        if let Ok(Ok(Some(found))) = tokio::time::timeout(SEARCH_TIMEOUT, search).await {
            example.get_or_insert(found);
            directories.push(quoted(&zone.path.to_string_lossy()));
        }
    }
    let (file, owner) = example?;
    Some(format!(
        "{} belongs to user {owner}, but Cairn runs as user {user}. A run as another user leaves such files. Give them to user \
         {user}, and start Cairn again:\n  sudo chown -R {user}:{group} {}\nFor a container, run that on the host, with the path \
         of the mounted directory.",
        file.display(),
        directories.join(" ")
    ))
}

/// Searches for another user's path that `user` cannot read and write. Returns that path and its owner.
fn closed_file(path: &Path, user: u32, depth: u32) -> Option<(PathBuf, u32)> {
    let owner = path.metadata().ok()?.uid();
    if owner != user && rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) == Err(Errno::ACCESS) {
        return Some((path.to_owned(), owner));
    }
    if depth >= DEPTH_MAX {
        return None;
    }
    let entries = path.read_dir().ok()?.flatten();
    entries
        .filter(|entry| depth > 0 || OWN_NAMES.iter().any(|start| entry.file_name().to_string_lossy().starts_with(start)))
        .find_map(|entry| closed_file(&entry.path(), user, depth + 1))
}

//! The data directory and the zones' directories. The data directory is created with mode 0700 and locked by one process (L10).

pub mod last_store;
pub mod owner;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_config::command::quoted;
use cairn_config::git;
use cairn_disk::zone_directory::{self, Access, Inspection};
use cairn_disk::{Disk, Environment, LockGuard, RealDisk};
use cairn_engines::ServeError;
use cairn_engines::embedded::with_timeout;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{ZoneIndex, ZoneName};
use rustix::io::Errno;

use crate::config::ZoneSettings;

/// The data directory when none is configured.
pub const DEFAULT_PATH: &str = "cairn-data";
const LOCK: &str = "lock";
/// The zone names when none are configured.
const DEFAULT_ZONES: [&str; 3] = ["geneva", "gland", "lucerne"];
/// What a data directory holds besides its zones and its bookkeeping.
const KEYS_AND_SOCKET: [&str; 3] = ["root-credentials*", "credentials", "admin.sock"];

/// How long a zone's directory may take to respond.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The locked data directory of this process.
pub struct DataDirectory {
    /// Its absolute path.
    pub path: PathBuf,
    _lock: Box<dyn LockGuard>,
}

impl DataDirectory {
    /// Creates the directory if it is missing, and locks it. Errors refer to `option`, the flag, variable or key that set `path`.
    pub async fn open(path: &Path, option: &str) -> Result<Self, ServeError> {
        let disk = RealDisk::new();
        let failed = |error: std::io::Error| {
            // A used directory that is read-only or immutable (EPERM) must be copied. A missing permission is EACCES instead,
            // and gets the advice below.
            if matches!(Errno::from_io_error(&error), Some(Errno::ROFS | Errno::PERM)) && path.join(LOCK).exists() {
                let steps = copy_steps([path], option);
                return ServeError(format!("the data directory {} cannot be used: {error}.\n{steps}", path.display()));
            }
            let advice = match error.kind() {
                std::io::ErrorKind::PermissionDenied => permission_steps(path),
                std::io::ErrorKind::AlreadyExists | std::io::ErrorKind::NotADirectory => {
                    "It or one of its parents is a file. ".to_owned()
                }
                _ => String::new(),
            };
            ServeError(format!(
                "the data directory {} cannot be used: {error}. {advice}Set another directory with {option}.",
                path.display()
            ))
        };
        disk.create_directory(path).await.map_err(failed)?;
        let absolute = std::fs::canonicalize(path).map_err(failed)?;
        last_store::mark_if_unused(&absolute).map_err(failed)?;
        let lock = disk.lock(&absolute.join(LOCK)).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => ServeError(format!(
                "another process is using {}. Stop it first, or set another directory with {option}.",
                absolute.display()
            )),
            _ => failed(error),
        })?;
        let entries: Vec<&str> = KEYS_AND_SOCKET.into_iter().chain(DEFAULT_ZONES).chain(last_store::BOOKKEEPING).collect();
        git::ignore(&absolute, &entries);
        Ok(Self { path: absolute, _lock: lock })
    }
}

/// Hides the zones that are in a project, because they hold the shares of the master key.
pub fn ignore_zones_in_git(data: &Path, zones: &[ZoneLocation]) {
    let is_hidden = |path: &Path| DEFAULT_ZONES.iter().any(|name| path == data.join(name));
    for zone in zones.iter().filter(|zone| !is_hidden(&zone.path)) {
        let path = zone.path.clone();
        // Each zone gets a thread, because its disk may hang.
        let started = cairn_jobs::spawn_essential_thread("gitignore", move || {
            if git::is_in_work_tree(&path) {
                git::ignore(&path, &["*"]);
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, zone = %zone.name, "cannot write .gitignore, so keep the zone out of git");
        }
    }
}

/// How to make a directory writable for this process. A bind mount of a container usually belongs to root.
fn permission_steps(path: &Path) -> String {
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let directory = quoted(&path.to_string_lossy());
    // Without a lock file, Cairn has never used the directory. Its files are then not Cairn's, so they keep their owner.
    let recursive = if matches!(path.join(LOCK).try_exists(), Ok(false)) { "" } else { " -R" };
    let chown = format!("sudo chown{recursive} {user}:{group} {directory}");
    let (cause, command) = match path.metadata() {
        Ok(found) if found.uid() == user && found.mode() & 0o700 != 0o700 => {
            ("Its mode denies access to its owner".to_owned(), format!("chmod u+rwx {directory}"))
        }
        Ok(found) if ![0, user].contains(&found.uid()) => {
            (format!("It belongs to user {}. Run Cairn as that user, or give it to user {user}", found.uid()), chown)
        }
        Ok(_) => (format!("It must belong to user {user}, who runs Cairn"), chown),
        Err(_) => (
            format!("User {user}, who runs Cairn, must be able to reach it and must own it"),
            format!("sudo install -d -m 700 -o {user} -g {group} {directory}"),
        ),
    };
    format!("{cause}:\n  {command}\nFor a container, run that on the host, with the path of the mounted directory.\n")
}

/// Warns if `--data` overrides `CAIRN_DATA`. The image's default command has that flag, so the store could end up outside the
/// volume that was mounted for it.
pub fn warn_of_ignored_variable(path: &Path) {
    if let Some(ignored) = cairn_config::variable("CAIRN_DATA").filter(|ignored| Path::new(ignored) != path) {
        tracing::warn!("--data overrides CAIRN_DATA: the data directory is {}, and not {ignored}", path.display());
    }
}

/// How to get a store out of these read-only directories. `option` sets their paths.
pub fn copy_steps<'a>(directories: impl IntoIterator<Item = &'a Path>, option: &str) -> String {
    let command = |path: &Path| format!("  cp -a '{}/.' NEW-DIRECTORY && sync", path.to_string_lossy().replace('\'', r"'\''"));
    let commands: Vec<String> = directories.into_iter().map(command).collect();
    format!(
        "Cairn cannot start on a read-only disk. Make it writable, or copy each read-only directory to its own new directory on \
         a writable disk:\n{}\nThen set the new location with {option}, and start Cairn again (docs/operations/read-only-disks.md).",
        commands.join("\n")
    )
}

/// The directories of the zones that can be read and not written.
pub async fn read_only_zones<'a>(environment: &Environment, zones: &'a [ZoneLocation]) -> Vec<&'a Path> {
    let mut read_only = Vec::new();
    for zone in zones {
        let disk = environment.disk.clone();
        let path = zone.path.clone();
        let check = async move { Ok(zone_directory::access(&*disk, &path).await) };
        if matches!(with_timeout(environment, Duration::from_secs(1), check).await, Ok(Access::ReadOnly)) {
            read_only.push(zone.path.as_path());
        }
    }
    read_only
}

/// Inspects a zone's directory. Fails with `TimedOut` if its disk hangs.
pub async fn inspect(environment: &Environment, zone: &ZoneLocation) -> std::io::Result<Inspection> {
    let disk = environment.disk.clone();
    let path = zone.path.clone();
    with_timeout(environment, INSPECT_TIMEOUT, async move { zone_directory::inspect(&*disk, &path).await }).await
}

/// Resolves a path that a command is going to write to. Its parent must exist. Fails if it is in a zone of any store, or in one
/// of the directories that the command reads.
pub async fn resolve_outside(path: &Path, sources: &[PathBuf]) -> Result<PathBuf, String> {
    let resolve = || match path.canonicalize() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !path.is_symlink() => {
            let absolute = std::path::absolute(path)?;
            let (parent, name) = absolute.parent().zip(absolute.file_name()).ok_or(error)?;
            Ok(parent.canonicalize()?.join(name))
        }
        resolved => resolved,
    };
    let resolved = resolve().map_err(|error| format!("{}: {error}. Its parent directory must exist.", path.display()))?;
    let sources: Vec<PathBuf> = sources.iter().filter_map(|source| source.canonicalize().ok()).collect();
    for ancestor in resolved.ancestors() {
        let is_zone = ancestor.join("identity").exists()
            && matches!(zone_directory::inspect(&RealDisk::new(), ancestor).await, Ok(Inspection::Identity(_)));
        if is_zone || sources.iter().any(|source| source == ancestor) {
            let path = path.display();
            let ancestor = ancestor.display();
            return Err(format!("{path} is in {ancestor}, which this command must not change. Name another directory."));
        }
    }
    Ok(resolved)
}

/// The three zones' directories: those in `zones`, or the default ones in `data` if `zones` is empty.
pub fn zone_locations(data: &std::path::Path, zones: &[(ZoneName, PathBuf)]) -> Result<[ZoneLocation; ZONE_COUNT], ServeError> {
    let locations: Vec<ZoneLocation> = if zones.is_empty() {
        let location = |name: &str| name.parse().ok().map(|name| ZoneLocation { path: data.join(format!("{name}")), name });
        DEFAULT_ZONES.into_iter().filter_map(location).collect()
    } else {
        let absolute = |directory: &PathBuf| std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
        zones.iter().map(|(name, directory)| ZoneLocation { name: name.clone(), path: absolute(directory) }).collect()
    };
    let locations: [ZoneLocation; ZONE_COUNT] = locations.try_into().map_err(|given: Vec<_>| {
        ServeError(format!(
            "a store has three zones: use --zone NAME=DIR three times or not at all. It was used {} times.",
            given.len()
        ))
    })?;
    for (index, location) in locations.iter().enumerate() {
        for other in &locations[index + 1..] {
            if location.name == other.name || location.path == other.path {
                return Err(ServeError(format!(
                    "the zones {} and {} must differ in name and in directory. Give each its own directory with --zone NAME=DIR.",
                    location.name, other.name
                )));
            }
        }
    }
    Ok(locations)
}

/// [`zone_locations`] for a gateway's `--zone` flags, or for the zones of its configuration file.
pub fn configured_locations(
    data: &Path,
    flags: &[(ZoneName, PathBuf)],
    file: &[ZoneSettings],
) -> Result<[ZoneLocation; ZONE_COUNT], ServeError> {
    if file.is_empty() { zone_locations(data, flags) } else { zone_locations(data, &directories(data, file)) }
}

/// The name and directory of each zone of a configuration file.
pub fn directories(data: &Path, zones: &[ZoneSettings]) -> Vec<(ZoneName, PathBuf)> {
    let directory = |zone: &ZoneSettings| zone.directory.clone().unwrap_or_else(|| data.join(zone.name.as_str()));
    zones.iter().map(|zone| (zone.name.clone(), directory(zone))).collect()
}

/// The order in which reads try the zones, starting with the gateway's own.
pub fn preference(zones: [&ZoneName; ZONE_COUNT], own: Option<&ZoneName>) -> Result<[ZoneIndex; ZONE_COUNT], ServeError> {
    let Some(own) = own else { return Ok(ZoneIndex::ALL) };
    let Some(at) = zones.iter().position(|zone| *zone == own) else {
        let names = zones.map(ZoneName::as_str).join(", ");
        return Err(ServeError(format!("there is no zone {own}; the zones are {names}")));
    };
    let mut preference = ZoneIndex::ALL;
    preference.rotate_left(at);
    Ok(preference)
}

/// Parses the value of `--zone`.
pub fn parse_zone(text: &str) -> Result<(ZoneName, PathBuf), String> {
    let (name, directory) = text.split_once('=').filter(|(_, directory)| !directory.is_empty()).ok_or("expected NAME=DIR")?;
    let directory = cairn_config::value::path(Path::new(directory), Path::new("")).map_err(|error| error.to_string())?;
    Ok((name.parse().map_err(|error: cairn_types::ids::InvalidZoneName| error.to_string())?, directory))
}

//! Gives this member a new copy of the database if its server does not start after a rewind (ADR 120).
//!
//! Patroni tries no further rewind of a server that does not start, and an interrupted `pg_rewind` leaves an unusable directory.
//! The wrapper therefore leaves a *marker* beside the data directory, which stays until the server has rejoined.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cairn_catalog::postgres::gate::Record;

use crate::cluster::Cluster;
use crate::member::Member;
use crate::new_copy;

const RECEIVERS: &str = "SELECT application_name FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')";
/// The part of a WAL file's name that follows the timeline.
const SEGMENT_DIGITS: Range<usize> = 8..24;

fn marker_path(data: &Path) -> PathBuf {
    new_copy::beside(data, "rewinding")
}

/// Whether Patroni has asked for a rewind, and the server has not rejoined since.
pub fn is_marked(data: &Path) -> bool {
    marker_path(data).exists()
}

/// Creates the marker. The rewind counts as running while the file is open.
pub fn mark(data: &Path) -> io::Result<File> {
    let path = marker_path(data);
    let marker = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
    marker.lock_shared()?;
    new_copy::sync_parent(&path)?;
    Ok(marker)
}

#[derive(Default)]
pub struct Rejoining {
    /// The rounds in which the server was down or stood still, although it had a primary to follow. They need not be consecutive,
    /// because each of Patroni's attempts runs a process for a moment. A round takes at least a second.
    stuck_rounds: u64,
    /// The highest WAL segment that the server has replayed since its rewind.
    segment: Option<String>,
}

impl Rejoining {
    pub async fn round(&mut self, member: &Member, cluster: &Cluster) -> Result<(), String> {
        let Some(data) = new_copy::data_directory(&member.config).filter(|data| is_marked(data)) else {
            *self = Self::default();
            return Ok(());
        };
        let Some(record) = cluster.record()? else { return Ok(()) };
        if let Ok(own) = member.report(cluster, &member.name).await
            && (new_copy::follows(&own, &record) || record.permits(own.system, &own.server, own.timeline))
        {
            return unmark(data);
        }
        if !self.is_stranded(&member.name, data, cluster, &record) || !new_copy::is_source_ready(member, cluster, &record).await?
        {
            return Ok(());
        }
        let receivers = member.sql(cluster, &record.approved.server, &member.config.database, RECEIVERS).await?.concat();
        *self = Self::default();
        let Some(_lock) = lock(data) else { return Ok(()) };
        if receivers.contains(&member.name) || Server::of(data) == Server::Busy {
            return Ok(());
        }
        let aside = new_copy::beside(data, &jiff::Timestamp::now().strftime("old-%Y%m%dT%H%M%SZ-rewind").to_string());
        check_disk(data).and_then(|()| new_copy::move_aside(data, &aside)).map_err(|error| {
            format!(
                "PostgreSQL does not start after a rewind, and {} cannot be moved aside for a new copy: {error}. \
                 Correct that, or run `patronictl reinit` while the other two servers are healthy",
                data.display()
            )
        })?;
        tracing::warn!(
            directory = %aside.display(),
            "PostgreSQL does not start after a rewind; moved its data aside for a new copy; delete it once the store is healthy"
        );
        // A copy that does not help must not lead to another one.
        unmark(data)
    }

    fn is_stranded(&mut self, name: &str, data: &Path, cluster: &Cluster, record: &Record<String>) -> bool {
        // An excluded member gets its copy through `readmission`.
        let state = &cluster.member(name)["state"];
        if record.excludes(&name.to_owned()) || state == "creating replica" || !new_copy::is_possible(name, cluster, record) {
            *self = Self::default();
        } else if lock(data).is_none() {
            self.segment = None;
        } else {
            self.observe(Server::of(data), state == "running");
        }
        self.stuck_rounds > 2 * cluster.ttl().as_secs()
    }

    /// Patroni itself rewinds a server again if it accepts connections.
    fn observe(&mut self, server: Server, accepts_connections: bool) {
        match server {
            Server::Recovering(segment) if Some(&segment) > self.segment.as_ref() => {
                if self.segment.replace(segment).is_some() {
                    self.stuck_rounds = 0;
                }
            }
            Server::Recovering(_) if accepts_connections => {}
            Server::Recovering(_) | Server::Down => self.stuck_rounds += 1,
            Server::Busy => {}
        }
    }
}

fn unmark(data: &Path) -> Result<(), String> {
    let path = marker_path(data);
    fs::remove_file(&path).map_err(|error| format!("cannot delete {}: {error}", path.display()))
}

/// Returns a lock that keeps rewinds from starting, unless one is running.
fn lock(data: &Path) -> Option<File> {
    let marker = File::options().write(true).open(marker_path(data)).ok()?;
    marker.try_lock().ok().map(|()| marker)
}

#[derive(PartialEq, Eq)]
enum Server {
    Down,
    /// It replays this WAL segment, or waits for it.
    Recovering(String),
    /// It does other work, or there is no database yet.
    Busy,
}

impl Server {
    fn of(data: &Path) -> Self {
        match fs::read_to_string(data.join("postmaster.pid")) {
            Ok(text) => text.lines().next().and_then(replayed_segment).map_or(Self::Busy, Self::Recovering),
            Err(error) if error.kind() == io::ErrorKind::NotFound && data.join("global/pg_control").exists() => Self::Down,
            Err(_) => Self::Busy,
        }
    }
}

/// A server that is not consistent yet accepts no connection, so only the title of its startup process shows its position.
fn replayed_segment(postmaster: &str) -> Option<String> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let status = fs::read_to_string(process.path().join("stat")).ok()?;
        let parent = status.rsplit_once(')')?.1.split_whitespace().nth(1)?;
        let title = (parent == postmaster).then(|| fs::read_to_string(process.path().join("cmdline")))?.ok()?;
        segment_in(&title).map(str::to_owned)
    })
}

/// Omits the timeline, because a waiting server tries the segment of each timeline that it knows.
fn segment_in(title: &str) -> Option<&str> {
    let (_, name) = title.split_once("startup recovering ").or_else(|| title.split_once("startup waiting for "))?;
    name.get(SEGMENT_DIGITS)
}

/// Fails unless a copy would fit beside the old directory, on the same disks.
fn check_disk(data: &Path) -> io::Result<()> {
    new_copy::reject_link(data)?;
    new_copy::reject_link(&data.join("pg_wal"))?;
    let needed = size_of_tree(&data.join("base"))? / 4 * 5;
    let disk = rustix::fs::statvfs(data)?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
        return Err(io::Error::other(format!("the disk needs {} MiB of free space", needed >> 20)));
    }
    Ok(())
}

fn size_of_tree(path: &Path) -> io::Result<u64> {
    let metadata = path.symlink_metadata()?;
    if metadata.is_dir() { path.read_dir()?.map(|entry| size_of_tree(&entry?.path())).sum() } else { Ok(metadata.len()) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::{CONFIG, LEADER};

    const HEALTHY: [(&str, &str); 3] = [(CONFIG, r#"{"ttl": 2}"#), (LEADER, "a"), ("members/b", r#"{"state": "start failed"}"#)];

    /// A stopped database after a rewind, in the directory `data`.
    fn home() -> (tempfile::TempDir, PathBuf) {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        fs::create_dir_all(data.join("global")).unwrap();
        fs::create_dir_all(data.join("base/1")).unwrap();
        fs::write(data.join("global/pg_control"), "").unwrap();
        mark(&data).unwrap();
        (home, data)
    }

    fn record(approved: &str, excluded: Option<&str>) -> Record<String> {
        let approved = json!({ "server": approved, "timeline": 2, "permit": { "only": 1 } });
        serde_json::from_value(json!({ "system": 1, "first_timeline": 1, "approved": approved, "excluded": [excluded, null] }))
            .unwrap()
    }

    /// The first of ten rounds in which the member b counts as stranded.
    fn stranded_in(data: &Path, change: &[(&str, &str)], record: &Record<String>) -> Option<u32> {
        let cluster = Cluster::of(&[&HEALTHY, change].concat());
        let mut rejoining = Rejoining::default();
        (1..=10).find(|_| rejoining.is_stranded("b", data, &cluster, record))
    }

    #[test]
    fn a_server_is_not_stranded_while_it_is_rewound_or_busy() {
        let (_home, data) = home();
        let record = record("a", None);
        let rewind = mark(&data).unwrap();
        assert_eq!(stranded_in(&data, &[], &record), None);
        drop(rewind);
        assert_eq!(stranded_in(&data, &[], &record), Some(5));
        fs::write(data.join("postmaster.pid"), "").unwrap();
        assert_eq!(stranded_in(&data, &[], &record), None);
    }

    #[test]
    fn a_server_in_recovery_is_stuck_only_while_it_reaches_no_new_segment() {
        let stuck_rounds = |segments: &str, accepts_connections| {
            let mut rejoining = Rejoining::default();
            for segment in segments.chars() {
                rejoining.observe(Server::Recovering(segment.into()), accepts_connections);
            }
            rejoining.stuck_rounds
        };
        assert_eq!(stuck_rounds("1112223", false), 0);
        assert_eq!(stuck_rounds("1222", false), 2);
        assert_eq!(stuck_rounds("121212", false), 4);
        assert_eq!(stuck_rounds("1222", true), 0);
    }

    #[test]
    fn the_title_of_the_startup_process_has_the_segment() {
        assert_eq!(segment_in("postgres: cairn: startup recovering 000000010000000000000006\0"), Some("0000000000000006"));
        assert_eq!(segment_in("postgres: cairn: startup waiting for 000000020000000000000006\0"), Some("0000000000000006"));
        assert_eq!(segment_in("postgres: cairn: checkpointer \0"), None);
    }

    #[test]
    fn the_data_stays_unless_another_approved_server_leads() {
        let (_home, data) = home();
        assert_eq!(stranded_in(&data, &[], &record("b", None)), None);
        assert_eq!(stranded_in(&data, &[(LEADER, "b")], &record("b", None)), None);
        assert_eq!(stranded_in(&data, &[], &record("c", None)), None);
        assert_eq!(stranded_in(&data, &[], &record("a", Some("b"))), None);
        for change in [(CONFIG, r#"{"ttl": 2, "pause": true}"#), ("members/b", r#"{"state": "creating replica"}"#)] {
            assert_eq!(stranded_in(&data, &[change], &record("a", None)), None, "{change:?}");
        }
    }

    #[test]
    fn a_copy_must_fit_on_the_same_disks() {
        let (home, data) = home();
        check_disk(&data).unwrap();
        let disk = rustix::fs::statvfs(&data).unwrap();
        for name in ["1", "2"] {
            File::create(data.join("base/1").join(name)).unwrap().set_len(disk.f_blocks * disk.f_frsize / 2).unwrap();
        }
        assert!(check_disk(&data).unwrap_err().to_string().contains("MiB of free space"));
        std::os::unix::fs::symlink(home.path(), data.join("pg_wal")).unwrap();
        assert!(check_disk(&data).unwrap_err().to_string().contains("pg_wal is a symbolic link"));
    }
}

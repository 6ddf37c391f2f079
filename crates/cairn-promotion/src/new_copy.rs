//! Makes this member's Patroni copy the primary, by renaming the data directory. Patroni then stops PostgreSQL and runs
//! `pg_basebackup`, which the wrapper must permit. Nothing is deleted.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cairn_catalog::postgres::gate::{Record, WalReport};

use crate::cluster::Cluster;
use crate::config::PatroniConfig;
use crate::holds;
use crate::member::Member;

/// `None` for a relative path, which depends on Patroni's working directory.
pub fn data_directory(config: &PatroniConfig) -> Option<&Path> {
    config.data_dir.as_deref().filter(|path| path.is_absolute())
}

/// The path beside the data directory whose name has this suffix.
pub fn beside(data: &Path, suffix: &str) -> PathBuf {
    data.with_file_name(format!("{}.{suffix}", data.file_name().unwrap_or_default().to_string_lossy()))
}

/// Whether etcd shows that this member's Patroni runs, and would copy the approved server.
pub fn is_possible(name: &str, cluster: &Cluster, record: &Record<String>) -> bool {
    let source = record.approved.server.as_str();
    source != name && cluster.leader() == Some(source) && !cluster.is_paused() && cluster.members().contains(&name)
}

/// Whether the approved server runs as the permitted primary, which has every acknowledged commit (P14).
pub async fn is_source_ready(member: &Member, cluster: &Cluster, record: &Record<String>) -> Result<bool, String> {
    let report = member.report(cluster, &record.approved.server).await?;
    let is_permitted = report.is_primary && record.permits(report.system, &report.server, report.timeline);
    // An override has accepted the loss that a hold names.
    Ok(is_permitted && (record.is_overridden() || !holds::is_held(member, cluster, &report.server).await?))
}

/// Whether this server is a standby that has asked for WAL on the approved timeline.
pub fn follows(report: &WalReport<String>, record: &Record<String>) -> bool {
    !report.is_primary && report.received.is_some() && record.permits(report.system, &record.approved.server, report.timeline)
}

/// The copy would replace a link, and so be on another disk.
pub fn reject_link(path: &Path) -> io::Result<()> {
    if path.is_symlink() { Err(io::Error::other(format!("{} is a symbolic link", path.display()))) } else { Ok(()) }
}

pub fn move_aside(data: &Path, aside: &Path) -> io::Result<()> {
    fs::rename(data, aside)?;
    sync_parent(aside)
}

pub fn sync_parent(path: &Path) -> io::Result<()> {
    fs::File::open(path.parent().unwrap_or(path))?.sync_all()
}

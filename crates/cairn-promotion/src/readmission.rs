//! Gives this member a new copy of the database after an override has excluded it, and then ends its exclusion (ADR 108). A
//! member that a first record excludes gets a copy only if it cannot follow the primary (ADR 122).
//!
//! The directory that [`new_copy`] renames keeps the writes that the override gave up. It also shows a restarted process that the
//! data is a new copy.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use cairn_catalog::postgres::decisions::Lsn;
use cairn_catalog::postgres::gate::{Incarnation, Permit, Record};
use cairn_catalog::postgres::gate_view::RECORD_KEY;
use serde_json::json;

use crate::cluster::Cluster;
use crate::keys::Change;
use crate::member::Member;
use crate::{new_copy, rejoining};

/// The etcd key that names the member whose turn it is to copy the primary. The key has the lease of that member's Patroni, so a
/// lost member delays no other.
const TURN_KEY: &str = "cairn-readmission";

#[derive(Default)]
pub struct Readmission {
    /// The position that the server has replayed, and for how many rounds. The watchers make the primary write WAL meanwhile.
    standstill: Option<(Lsn, u64)>,
}

impl Readmission {
    pub async fn round(&mut self, member: &Member, cluster: &Cluster) -> Result<(), String> {
        let Some(record) = cluster.record()?.filter(|record| record.excludes(&member.name)) else {
            self.standstill = None;
            return Ok(());
        };
        let data = new_copy::data_directory(&member.config);
        let data =
            data.ok_or("this member may need a new copy. Set postgresql.data_dir in Patroni's file to an absolute path")?;
        let aside = aside(data, &record);
        if aside.exists() {
            // Under a first record, only `creation::admit_followers` ends an exclusion.
            return if record.is_overridden() { readmit(member, cluster, record, data, &aside).await } else { Ok(()) };
        }
        if record.is_overridden() || self.cannot_follow(member, cluster, &record, data).await {
            return start_copy(member, cluster, &record, data, &aside).await;
        }
        Ok(())
    }

    /// The wrapper refuses the rewind of an excluded server. Patroni asks for none if the other history has the same timeline.
    async fn cannot_follow(&mut self, member: &Member, cluster: &Cluster, record: &Record<String>, data: &Path) -> bool {
        let earlier = self.standstill.take();
        if !new_copy::is_possible(&member.name, cluster, record) || cluster.has_no_database(&member.name) {
            return false;
        }
        let own = member.report(cluster, &member.name).await.ok();
        if rejoining::is_marked(data) && !own.as_ref().is_some_and(|own| new_copy::follows(own, record)) {
            return true;
        }
        let Some(own) = own else { return false };
        let rounds = earlier.filter(|(replayed, _)| *replayed == own.replayed).map_or(0, |(_, rounds)| rounds + 1);
        self.standstill = Some((own.replayed, rounds));
        rounds > 2 * cluster.ttl().as_secs()
    }
}

async fn start_copy(
    member: &Member,
    cluster: &Cluster,
    record: &Record<String>,
    data: &Path,
    aside: &Path,
) -> Result<(), String> {
    let failed = |error: io::Error| {
        let data = data.display();
        let aside = aside.display();
        format!("this member needs a new copy, but {data} cannot be moved to {aside}: {error}. Stop Patroni, and empty {data}")
    };
    if is_empty(data).map_err(failed)? {
        // There is no old data to move. The empty directory only marks that any later data is a new copy.
        return fs::create_dir(aside).map_err(failed);
    }
    new_copy::reject_link(data).map_err(failed)?;
    if !take_turn(member, cluster, record).await? {
        return Ok(());
    }
    if let Err(error) = new_copy::move_aside(data, aside) {
        member.keys.transact(cluster, &[], &[Change::Delete(TURN_KEY.to_owned())]).await?;
        return Err(failed(error));
    }
    tracing::warn!(directory = %aside.display(), "moved the old database aside for a new copy; delete it after any review");
    Ok(())
}

/// The path to which the old data directory is moved. It differs for each approval, because a copy that was made under one
/// approval proves nothing under another.
fn aside(data: &Path, record: &Record<String>) -> PathBuf {
    let incarnation = if let Permit::Only(incarnation) = record.approved.permit { incarnation } else { 0 };
    new_copy::beside(data, &format!("old-{incarnation}-{}-excluded", record.approved.timeline))
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        entries => Ok(entries?.next().is_none()),
    }
}

/// Takes the turn if Patroni can copy the permitted primary now, and no other member is doing so. Returns whether it was taken.
async fn take_turn(member: &Member, cluster: &Cluster, record: &Record<String>) -> Result<bool, String> {
    let is_taken = cluster.entry(TURN_KEY).is_some_and(|turn| turn.value != member.name && record.excludes(&turn.value));
    if is_taken
        || !new_copy::is_possible(&member.name, cluster, record)
        || !new_copy::is_source_ready(member, cluster, record).await?
    {
        return Ok(false);
    }
    let lease = cluster.entry(&format!("members/{}", member.name)).and_then(|own| own.lease.clone());
    let turn = Change::Put { key: TURN_KEY.to_owned(), value: member.name.clone(), lease };
    member.keys.transact(cluster, &[RECORD_KEY, TURN_KEY], &[turn]).await
}

async fn readmit(
    member: &Member,
    cluster: &Cluster,
    mut record: Record<String>,
    data: &Path,
    aside: &Path,
) -> Result<(), String> {
    // Until Patroni has begun to copy, the old server may still respond.
    if !data.join("global/pg_control").exists() {
        return Ok(());
    }
    let Ok(own) = member.report(cluster, &member.name).await else { return Ok(()) };
    if !new_copy::follows(&own, &record) {
        return Ok(());
    }
    if !runs_new_copy(data, aside, own.incarnation) {
        return Err(format!("this member does not run a new copy. Stop Patroni and PostgreSQL, and empty {}", data.display()));
    }
    record.readmit(&member.name);
    let mut changes = vec![Change::put(RECORD_KEY, json!(record).to_string())];
    if cluster.entry(TURN_KEY).is_some_and(|turn| turn.value == member.name) {
        changes.push(Change::Delete(TURN_KEY.to_owned()));
    }
    if member.keys.transact(cluster, &[RECORD_KEY, TURN_KEY], &changes).await? {
        tracing::info!("this member has a new copy of the database, and can be promoted again");
    }
    Ok(())
}

/// Whether the running server started on a base backup that was made after `aside` was created. PostgreSQL keeps the label of a
/// base backup as `backup_label.old` when it first starts on it.
///
/// The timeline is no proof. The old server can outlive a Patroni that has crashed, and a disk with the old data can be mounted
/// late. Either may have the approved timeline's number.
fn runs_new_copy(data: &Path, aside: &Path, started_us: Incarnation) -> bool {
    let Ok(copied) = fs::metadata(data.join("backup_label.old")).and_then(|label| label.modified()) else { return false };
    // Not every file system records when a directory was created.
    let since = fs::metadata(aside).and_then(|aside| aside.created()).unwrap_or(UNIX_EPOCH);
    (since..=UNIX_EPOCH + Duration::from_micros(started_us.unsigned_abs())).contains(&copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_started_before_the_copy_does_not_run_it() {
        let aside = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let copied = cairn_catalog::postgres::promote::now() + 60;
        let is_new = |seconds: u64| runs_new_copy(data.path(), aside.path(), seconds.cast_signed() * 1_000_000);
        assert!(!is_new(copied + 1));
        let label = fs::File::create(data.path().join("backup_label.old")).unwrap();
        label.set_modified(UNIX_EPOCH + Duration::from_secs(copied)).unwrap();
        assert!(is_new(copied + 1) && !is_new(copied - 1));
    }
}

//! Runs the commands of `docs/tools/restic.md` on a directory tree and on a PostgreSQL dump.

use anyhow::{Context as _, ensure};

use super::page::Page;
use super::tree::{self, Random};
use super::{Suite, postgresql, with_each_scheme};
use crate::provision::RESTIC;
use crate::steps::Context;

/// Runs every scenario.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_each_scheme(context, scenarios)
}

/// Backs up the tree and returns restic's summary.
fn backup(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<serde_json::Value> {
    let lines = page.run(suite, "backup")?;
    let summary = lines.lines().find(|line| line.contains("\"summary\"")).context("the backup gave no summary")?;
    Ok(serde_json::from_str(summary)?)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let page = Page::open(suite, "restic.md", &RESTIC.program(&suite.context.workspace.tools()))?;
    let photos = suite.directory("photos")?;
    tree::write(&photos, suite.size, 3)?;
    let file_count = tree::files(&photos)?.len();
    let number = |summary: &serde_json::Value, name: &str| summary.get(name).and_then(serde_json::Value::as_u64);

    // restic also creates the bucket.
    suite.check("creates a repository", |suite| page.run(suite, "init").map(drop))?;
    suite.check("backs up a tree", |suite| {
        let summary = backup(suite, &page)?;
        ensure!(number(&summary, "files_new") == Some(file_count as u64), "{summary} for {file_count} files");
        Ok(())
    })?;
    suite.check("backs up only what changed", |suite| {
        tree::write_file(&photos.join("odd/a b"), 5432, &mut Random(9))?;
        let summary = backup(suite, &page)?;
        ensure!((number(&summary, "files_new"), number(&summary, "files_changed")) == (Some(0), Some(1)), "{summary}");
        Ok(())
    })?;
    suite.check("verifies all data of the repository", |suite| page.run(suite, "check").map(drop))?;
    suite.check("restores the tree, byte for byte", |suite| {
        page.run(suite, "restore")?;
        let restored = suite.scratch.join("restored");
        tree::same(&photos, &restored)?;
        // Free the disk space, which matters at full size.
        std::fs::remove_dir_all(&restored).context("cannot remove the restored tree")
    })?;
    suite.check("backs up and restores a PostgreSQL dump, byte for byte", |suite| {
        let dump = suite.scratch.join("dump.sql");
        let rows = if suite.context.long { 5_000_000 } else { 100_000 };
        postgresql::dump(suite, rows, &dump)?;
        page.run(suite, "backup of a dump")?;
        page.run(suite, "restore of a dump")?;
        ensure!(tree::same_bytes(&dump, &suite.scratch.join("back.sql"))?, "the downloaded contents differ");
        Ok(())
    })?;
    suite.check("forgets, prunes, and passes the check afterwards", |suite| {
        page.run(suite, "forget")?;
        page.run(suite, "check")?;
        let snapshots: serde_json::Value = serde_json::from_str(&page.run(suite, "snapshots")?)?;
        // One snapshot of the tree and one of the dump.
        ensure!(snapshots.as_array().is_some_and(|all| all.len() == 2), "{snapshots}");
        Ok(())
    })?;
    suite.check("leaves no lock behind", |suite| {
        let locks = page.run(suite, "locks")?;
        ensure!(locks.trim().is_empty(), "locks: {locks}");
        Ok(())
    })?;
    suite.check("every block of its page was run", |_| page.was_run())
}

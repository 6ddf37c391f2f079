//! Runs the commands of `docs/tools/rclone.md` with rclone's defaults for the provider `Other`.

use std::path::Path;

use anyhow::ensure;

use super::page::Page;
use super::tree::{self, MEDIUM, Random};
use super::{Suite, with_each_scheme};
use crate::provision::RCLONE;
use crate::steps::Context;

/// Runs every scenario.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_each_scheme(context, scenarios)
}

/// The changes that a sync would make, one line per file.
fn differences(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<Vec<String>> {
    let output = page.run(suite, "differences")?;
    let mut lines: Vec<String> = output.lines().filter(|line| !line.starts_with("= ")).map(str::to_owned).collect();
    lines.sort_unstable();
    Ok(lines)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let page = Page::open(suite, "rclone.md", &RCLONE.program(&suite.context.workspace.tools()))?;
    let photos = suite.directory("photos")?;
    let restored = suite.scratch.join("restored");
    tree::write(&photos, suite.size.paginated(), 2)?;
    let file_count = tree::files(&photos)?.len();
    std::fs::hard_link(photos.join(MEDIUM), suite.scratch.join("film.mp4"))?;

    suite.check("creates a bucket", |suite| page.run(suite, "make").map(drop))?;
    suite.check("uploads a tree", |suite| page.run(suite, "sync up").map(drop))?;
    suite.check("verifies the contents by download", |suite| page.run(suite, "check every byte").map(drop))?;
    suite.check("verifies the checksums", |suite| page.run(suite, "check").map(drop))?;
    suite.check("transfers nothing in a second upload", |suite| {
        let differences = differences(suite, &page)?;
        ensure!(differences.is_empty(), "it would do {differences:?}");
        Ok(())
    })?;
    suite.check("downloads an identical tree", |suite| {
        page.run(suite, "sync down")?;
        tree::same(&photos, &restored)
    })?;
    std::fs::remove_dir_all(&restored)?;
    suite.check("syncs only changed and deleted files", |suite| {
        tree::write_file(&photos.join("odd/a b"), 4321, &mut Random(8))?;
        std::fs::remove_file(photos.join("odd/plus+sign"))?;
        let differences = differences(suite, &page)?;
        ensure!(differences == ["* odd/a b", "- odd/plus+sign"], "it would do {differences:?}");
        page.run(suite, "sync up")?;
        page.run(suite, "check every byte").map(drop)
    })?;
    suite.check("lists every file", |suite| {
        let listed = page.run(suite, "list")?;
        // No test file has a line break in its name, so each line is one file.
        ensure!(listed.lines().count() == file_count - 1, "{} lines for {} files", listed.lines().count(), file_count - 1);
        Ok(())
    })?;
    pieces(suite, &page)?;
    suite.check("moves a tree on the server", |suite| {
        page.run(suite, "move")?;
        let mut check = page.shell(suite, "rclone check --download photos/odd 'cairn:second/moved odd'");
        suite.output(&mut check)?;
        let mut left = page.shell(suite, "rclone lsf --recursive --files-only cairn:second/photos");
        let left = suite.output(&mut left)?;
        ensure!(!left.is_empty() && !left.lines().any(|name| name.starts_with("odd/")), "the source has the files {left}");
        Ok(())
    })?;
    suite.check("purges the bucket", |suite| {
        page.run(suite, "remove")?;
        let mut list = page.shell(suite, "rclone lsd cairn:");
        let buckets = suite.output(&mut list)?;
        ensure!(!buckets.contains("second"), "the bucket is still there");
        Ok(())
    })?;
    suite.check("every block of its page was run", |_| page.was_run())
}

/// Multipart uploads, copies and pipes of one large file.
fn pieces(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<()> {
    let film = suite.scratch.join("film.mp4");
    let check_download = |back: &Path| -> anyhow::Result<()> {
        ensure!(tree::same_bytes(&film, back)?, "{} has different contents", back.display());
        Ok(std::fs::remove_file(back)?)
    };
    suite.check("copies a large file in parts", |suite| {
        page.run(suite, "in parts")?;
        check_download(&suite.scratch.join("back.mp4"))
    })?;
    suite.check("copies in parts on the server", |suite| {
        page.run(suite, "copy within")?;
        check_download(&suite.scratch.join("copied.mp4"))
    })?;
    suite.check("uploads from and downloads to a pipe", |suite| {
        page.run(suite, "pipe")?;
        check_download(&suite.scratch.join("piped.mp4"))
    })
}

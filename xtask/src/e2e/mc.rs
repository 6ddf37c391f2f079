//! Runs the commands of `docs/tools/mc.md` with mc, the MinIO client.

use anyhow::{Context as _, ensure};

use super::page::Page;
use super::tree::{self, MEDIUM, Random};
use super::{Suite, plain, with_each_scheme};
use crate::provision::MC;
use crate::steps::Context;

/// Runs every scenario.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_each_scheme(context, scenarios)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let page = Page::open(suite, "mc.md", &MC.program(&suite.context.workspace.tools()))?;
    let photos = suite.directory("photos")?;
    tree::write(&photos, suite.size, 4)?;
    let file_count = tree::files(&photos)?.len();
    std::fs::hard_link(photos.join(MEDIUM), suite.scratch.join("film.mp4"))?;

    suite.check("is set up", |suite| {
        page.run_for_scheme(suite, "trust")?;
        page.run(suite, "alias").map(drop)
    })?;
    suite.check("creates a bucket", |suite| page.run(suite, "make").map(drop))?;
    suite.check("finds the store ready", |suite| {
        // `mc ready` retries forever, so a failure must show before the page's commands run.
        suite.output(&mut page.shell(suite, "timeout 60 mc ready cairn; timeout 60 mc ready --cluster-read cairn"))?;
        let printed = page.run(suite, "ready")?;
        ensure!(printed.matches("is ready").count() == 2 && printed.contains("status=ok"), "unexpected output: {printed}");
        Ok(())
    })?;
    suite.check("reports that `mc admin` is unsupported, and stores nothing in a bucket named minio", |suite| {
        suite.output(&mut page.shell(suite, "mc mb cairn/minio"))?;
        for command in ["info cairn", "user list cairn", "user add cairn backup a-long-secret", "kms key list cairn"] {
            suite.fails_with(&mut page.shell(suite, &format!("mc admin {command}")), "Use `cairn admin`")?;
        }
        suite.output(&mut page.shell(suite, "mc rb cairn/minio")).map(drop)
    })?;
    files(suite, &page)?;
    suite.check("uploads a tree", |suite| page.run(suite, "mirror up").map(drop))?;
    suite.check("finds no difference", |suite| expect_no_output(&page.run(suite, "diff")?))?;
    suite.check("lists every file, and the folders", |suite| {
        let listed = page.run(suite, "list")?;
        ensure!(listed.lines().count() == file_count, "{} lines for {file_count} files", listed.lines().count());
        let total: u64 = tree::files(&photos)?.values().sum();
        let used = page.run(suite, "usage")?;
        ensure!(used.contains(&format!("\"size\":{total},\"objects\":{file_count}")), "it counts {}", used.trim());
        Ok(())
    })?;
    suite.check("finds files by name and size", |suite| {
        let found = page.run(suite, "find")?;
        let expected = tree::files(&photos)?
            .iter()
            .filter(|(path, length)| path.extension().is_some_and(|extension| extension == "dat") && **length > 50 * 1024)
            .count();
        ensure!(expected > 0 && found.lines().count() == expected, "{} lines for {expected} files", found.lines().count());
        Ok(())
    })?;
    suite.check("downloads an identical tree", |suite| {
        page.run(suite, "mirror down")?;
        tree::same(&photos, &suite.scratch.join("restored"))
    })?;
    suite.check("mirrors only changed and deleted files", |suite| {
        tree::write_file(&photos.join("odd/a b"), 1234, &mut Random(7))?;
        std::fs::remove_file(photos.join("odd/plus+sign"))?;
        let differing = page.run(suite, "diff")?;
        ensure!(differing.lines().count() == 2, "it sees {differing:?}");
        let done = page.run(suite, "mirror changes")?;
        // mc prints a removal as a copy with an empty source.
        let mut moved: Vec<&str> = done.lines().filter(|line| line.starts_with('`')).collect();
        moved.sort_unstable();
        ensure!(
            moved.len() == 2
                && moved.iter().any(|line| line.ends_with("photos/odd/a b` -> `cairn/archive/photos/odd/a b`"))
                && moved.contains(&"`` -> `cairn/archive/photos/odd/plus+sign`"),
            "unexpected actions: {moved:?}"
        );
        expect_no_output(&page.run(suite, "diff")?)?;
        page.run(suite, "mirror down again")?;
        tree::same(&photos, &suite.scratch.join("restored"))
    })?;
    std::fs::remove_dir_all(suite.scratch.join("restored"))?;
    versions(suite, &page)?;
    suite.check("adds and removes lifecycle rules", |suite| {
        let rules = page.run(suite, "add rule")?;
        for expected in [r#""Days":90"#, r#""Prefix":"app/""#, r#""NoncurrentDays":7"#, r#""ExpiredObjectDeleteMarker":true"#] {
            ensure!(rules.contains(expected), "the rules lack {expected}: {rules}");
        }
        let status = page.run(suite, "expiration")?;
        ensure!(status.contains("lifecycle-rule-id"), "no expiration is shown: {status}");
        page.run(suite, "remove rules")?;
        let mut none = page.shell(suite, "mc ilm rule export cairn/archive");
        suite.fails_with(&mut none, "does not exist")
    })?;
    suite.check("exports configurations that `cairn admin` imports", |suite| exports(suite, &page))?;
    suite.check("removes everything, and the bucket", |suite| {
        let mut refused = page.shell(suite, "mc rb cairn/archive");
        suite.fails_with(&mut refused, "not empty")?;
        page.run(suite, "remove")?;
        let mut missing = page.shell(suite, "mc ls cairn/archive");
        suite.fails_with(&mut missing, "does not exist")
    })?;
    suite.check("every block of its page was run", |_| page.was_run())
}

/// Uploads, downloads, pipes, metadata and presigned URLs of one large file.
fn files(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<()> {
    let film = suite.scratch.join("film.mp4");
    suite.check("uploads and downloads a large file", |suite| {
        page.run(suite, "copy")?;
        let back = suite.scratch.join("back.mp4");
        ensure!(tree::same_bytes(&film, &back)?, "the downloaded contents differ");
        Ok(std::fs::remove_file(back)?)
    })?;
    suite.check("uploads from and downloads to a pipe", |suite| {
        page.run(suite, "pipe")?;
        let back = suite.scratch.join("piped.mp4");
        ensure!(tree::same_bytes(&film, &back)?, "the downloaded contents differ");
        Ok(std::fs::remove_file(back)?)
    })?;
    suite.check("shows an object's metadata", |suite| {
        let output = page.run(suite, "stat")?;
        let length = format!("\"size\":{}", suite.size.medium_bytes);
        for expected in [length.as_str(), "\"Content-Type\":\"video/mp4\"", "\"X-Amz-Meta-Of\":\"test\""] {
            ensure!(output.contains(expected), "the output lacks {expected}: {output}");
        }
        Ok(())
    })?;
    suite.check("presigns a URL", |suite| {
        let output = page.run(suite, "share")?;
        let url = output.lines().find_map(|line| line.strip_prefix("Share: ")).context("it gave no URL")?;
        let (status, fetched) = plain::fetch(suite, url)?;
        ensure!(status == "200" && tree::same_bytes(&film, &fetched)?, "status {status}, or different contents");
        let (forged, _) = plain::fetch(suite, &url.replace("/film.mp4?", "/piped.mp4?"))?;
        ensure!(forged == "403", "another object: status {forged}");
        Ok(())
    })
}

/// A versioned bucket.
fn versions(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<()> {
    suite.check("keeps versions", |suite| {
        let enabled = page.run(suite, "versions on")?;
        ensure!(enabled.contains("versioning is enabled"), "unexpected output: {enabled:?}");
        page.run(suite, "two versions")?;
        let listed = page.run(suite, "list versions")?;
        let of_kind = |kind: &str| listed.lines().filter(|line| line.contains(kind)).count();
        ensure!((of_kind("PUT"), of_kind("DEL")) == (2, 1), "it lists {listed}");
        Ok(())
    })?;
    suite.check("reads an old version and undoes a delete", |suite| {
        let listed = page.run(suite, "list versions")?;
        let oldest = listed.lines().rfind(|line| line.contains("PUT")).context("no version")?;
        let id = oldest.split(' ').rfind(|word| word.len() > 20).context("no version id")?;
        let mut load = page.shell(suite, &format!("mc cat --version-id {id} cairn/archive/note"));
        let old = suite.output(&mut load)?;
        ensure!(old == "first\n", "the first version is {old:?}");
        let mut deleted = page.shell(suite, "mc cat cairn/archive/note");
        suite.fails_with(&mut deleted, "does not exist")?;
        let back = page.run(suite, "undo")?;
        ensure!(back.ends_with("second\n"), "it is {back:?}");
        Ok(())
    })?;
    suite.check("removes every version", |suite| {
        page.run(suite, "remove versions")?;
        expect_no_output(&page.run(suite, "list versions")?)
    })
}

/// Copies each configuration that mc can export to a second bucket, and compares what mc exports from there.
fn exports(suite: &mut Suite<'_, '_>, page: &Page) -> anyhow::Result<()> {
    let admin = format!("{} admin --data data", suite.context.cairn().display());
    let rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>";
    std::fs::write(suite.scratch.join("cors.xml"), format!("<CORSConfiguration>{rule}</CORSConfiguration>"))?;
    let setup = "mc mb cairn/original cairn/replica
        mc cors set cairn/original cors.xml
        mc encrypt set sse-kms archive cairn/original
        mc ilm rule add --expire-days 30 cairn/original
        mc ilm rule add --prefix a/ --tags 'k=v&l=w' --size-gt 1KiB --noncurrent-expire-days 7 cairn/original
        mc ilm rule add --tags k=v --transition-days 30 --transition-tier STANDARD_IA cairn/original";
    suite.output(&mut page.shell(suite, setup))?;
    for (kind, export) in [
        ("lifecycle", "ilm rule export"),
        ("lifecycle", "ilm rule ls --json"),
        ("cors", "cors get"),
        ("cors", "cors get --json"),
        ("encryption", "encrypt info --json"),
    ] {
        let set =
            if kind == "lifecycle" { "lifecycle set replica --apply --rules" } else { &format!("bucket set replica --{kind}") };
        let copy = format!("{admin} {set} none; mc {export} cairn/original | {admin} {set} -");
        suite.output(&mut page.shell(suite, &copy))?;
        let original = suite.output(&mut page.shell(suite, &format!("mc {export} cairn/original")))?;
        let replica = suite.output(&mut page.shell(suite, &format!("mc {export} cairn/replica")))?;
        ensure!(replica == original.replace("original", "replica"), "mc {export}: {original} became {replica}");
    }
    suite.output(&mut page.shell(suite, "mc rb cairn/original cairn/replica")).map(drop)
}

/// Checks that a command printed nothing.
fn expect_no_output(output: &str) -> anyhow::Result<()> {
    ensure!(output.trim().is_empty(), "unexpected output: {output:?}");
    Ok(())
}

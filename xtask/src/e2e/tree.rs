//! Generates and compares deterministic directory trees. They contain what tools and servers often get wrong: many small files,
//! empty files, odd names, names that are prefixes of others, deep paths and one big file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};

use super::Size;

/// The file that is uploaded and downloaded once.
pub const BIG: &str = "big/one big file.bin";
/// The file that is uploaded in several ways.
pub const MEDIUM: &str = "big/medium.bin";

/// File names that need careful encoding in paths, URLs, XML and shells.
const ODD_NAMES: &[&str] = &[
    "a",
    "a!",
    "a-b",
    "a.b",
    "a0",
    "ab",
    "a b",
    " starts and ends with a space ",
    "two  spaces",
    "plus+sign",
    "100%",
    "%2F",
    "a%20b",
    "%zz",
    "question?mark",
    "hash#tag",
    "amper&sand",
    "&amp;",
    "<xml>",
    "]]>",
    "quote\"s'",
    "back\\slash",
    "semi;colon",
    "co:lon",
    "equals=",
    "at@",
    "com,ma",
    "bang!",
    "(round)",
    "[square]",
    "{curly}",
    "*star",
    "~tilde",
    "$dollar",
    "`tick`",
    "|pipe",
    "^caret",
    "tab\there",
    ".hidden",
    "..two dots",
    "...",
    "-dash",
    "--delete",
    "caf\u{e9}",
    "\u{df}\u{17f}",
    "高山",
    "قمة",
    "🏔\u{fe0f} cairn",
    "\u{a0}",
    "\u{2028}",
    "UPPER",
    "upper",
    "nul",
    "con.txt",
];

/// Writes a tree of small files, the odd names and the two large files. The same `seed` gives the same tree.
pub fn write(root: &Path, size: Size, seed: u64) -> anyhow::Result<()> {
    let mut random = Random(seed);
    for number in 0..size.files {
        // One in seven files is empty. Most are small, and some exceed the size limit for inline storage.
        let length = match number % 7 {
            0 => 0,
            6 => random.next() % 100_000,
            _ => random.next() % 6_000,
        };
        let path = root.join("small").join(format!("dir {:02}", number % 23)).join(format!("{number:05}.dat"));
        write_file(&path, length, &mut random)?;
    }
    for (number, name) in ODD_NAMES.iter().enumerate() {
        write_file(&root.join("odd").join(name), number as u64 * 17, &mut random)?;
        write_file(&root.join("odd directories").join(format!("{name} d")).join("file"), number as u64, &mut random)?;
    }
    // The decomposed form of a name in [`ODD_NAMES`]. rclone would merge the two in one directory, but a server must not.
    write_file(&root.join("decomposed").join("cafe\u{301}"), 10, &mut random)?;
    // A directory between files whose names sort before and after `/`.
    for name in ["p-", "p.", "p/q", "p/q.d/r", "p0"] {
        write_file(&root.join("prefixes").join(name), 5, &mut random)?;
    }
    let deep: PathBuf = (0..40).map(|level| format!("level {level}")).collect();
    write_file(&root.join("deep").join(deep).join("file"), 100, &mut random)?;
    write_file(&root.join("long").join("n".repeat(240)), 100, &mut random)?;
    let long: PathBuf = (0..4).map(|_| "m".repeat(200)).collect();
    write_file(&root.join("long").join(long).join("file"), 100, &mut random)?;
    write_file(&root.join(MEDIUM), size.medium_bytes, &mut random)?;
    write_file(&root.join(BIG), size.big_bytes, &mut random)
}

/// Files are backdated by this much. S3 timestamps have whole seconds, so a file that is uploaded in the second of its creation
/// would appear newer than its copy, on AWS too.
const AGE: Duration = Duration::from_secs(60);

/// Writes a file of `length` random bytes and creates its parent directories.
pub fn write_file(path: &Path, length: u64, random: &mut Random) -> anyhow::Result<()> {
    let failed = || format!("cannot write {}", path.display());
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).with_context(failed)?;
    }
    let mut file = BufWriter::with_capacity(1024 * 1024, File::create(path).with_context(failed)?);
    let mut left = length;
    while left >= 8 {
        file.write_all(&random.next().to_le_bytes()).with_context(failed)?;
        left -= 8;
    }
    let last = random.next().to_le_bytes();
    file.write_all(last.get(..usize::try_from(left)?).unwrap_or_default()).with_context(failed)?;
    let file = file.into_inner().with_context(failed)?;
    let written = file.metadata().with_context(failed)?.modified().with_context(failed)?;
    file.set_modified(written - AGE).with_context(failed)
}

/// Fails, naming a difference, unless both trees have the same files with the same contents.
pub fn same(one: &Path, other: &Path) -> anyhow::Result<()> {
    match difference(one, other)? {
        Some(difference) => bail!("{} and {} differ: {difference}", one.display(), other.display()),
        None => Ok(()),
    }
}

/// Describes the first difference between two trees, if there is one.
fn difference(one: &Path, other: &Path) -> anyhow::Result<Option<String>> {
    let ones = files(one)?;
    let others = files(other)?;
    if let Some(path) = ones.keys().find(|path| !others.contains_key(*path)) {
        return Ok(Some(format!("{} is in the first only ({} files, {})", path.display(), ones.len(), others.len())));
    }
    if let Some(path) = others.keys().find(|path| !ones.contains_key(*path)) {
        return Ok(Some(format!("{} is in the second only ({} files, {})", path.display(), ones.len(), others.len())));
    }
    for (path, length) in &ones {
        if others.get(path) != Some(length) {
            return Ok(Some(format!("{} has a different length", path.display())));
        }
        if !same_bytes(&one.join(path), &other.join(path))? {
            return Ok(Some(format!("{} has different contents", path.display())));
        }
    }
    Ok(None)
}

/// Whether two files have the same contents.
pub fn same_bytes(one: &Path, other: &Path) -> anyhow::Result<bool> {
    let open = |path: &Path| File::open(path).with_context(|| format!("cannot read {}", path.display()));
    let mut one = open(one)?;
    let mut other = open(other)?;
    let mut ones = vec![0; 1024 * 1024];
    let mut others = vec![0; 1024 * 1024];
    loop {
        let from_one = fill(&mut one, &mut ones)?;
        let from_other = fill(&mut other, &mut others)?;
        if ones.get(..from_one) != others.get(..from_other) {
            return Ok(false);
        }
        if from_one == 0 {
            return Ok(true);
        }
    }
}

/// Reads until the buffer is full or the file ends.
fn fill(file: &mut File, buffer: &mut [u8]) -> anyhow::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read(rest)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(filled)
}

/// The relative paths and sizes of the files below a directory. Files that a running server removes during the scan are skipped.
pub fn files(root: &Path) -> anyhow::Result<BTreeMap<PathBuf, u64>> {
    let mut found = BTreeMap::new();
    let mut directories = vec![root.to_path_buf()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if metadata.is_dir() {
                directories.push(entry.path());
            } else {
                found.insert(entry.path().strip_prefix(root)?.to_path_buf(), metadata.len());
            }
        }
    }
    Ok(found)
}

/// A deterministic generator (splitmix64), for test data only.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests;

//! Interprets an input as a list of edits to valid files, and tracks which bytes changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::reader::Reader;

/// File contents by path.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The unit of offsets in an input, in bytes: one sector.
const UNIT: usize = 512;
/// The maximum number of edits per input.
const EDITS_MAX: usize = 24;
/// The maximum length that a file can grow to, in bytes.
const LENGTH_MAX: usize = 256 * 1024;

/// The material for edits.
pub struct EditMaterial<'a> {
    /// The valid files.
    pub pristine: &'a Files,
    /// The same directory at an earlier time, as a lost write or a restored backup would leave it.
    pub earlier: &'a Files,
    /// Additional names that a file can be renamed to.
    pub names: &'a [&'a str],
    /// Recomputes the checksums at an offset. If set, an input can also write arbitrary bytes and forge records. If not, bytes
    /// are only lost, flipped, filled or moved, which never produces a valid checksum.
    pub reseal: Option<fn(&mut [u8], usize)>,
}

/// The files after the edits.
pub struct Edited {
    /// The new contents.
    pub files: Files,
    /// The modified ranges of each file.
    modified: BTreeMap<PathBuf, Vec<Range<usize>>>,
    /// Files that were removed, replaced or renamed.
    removed: BTreeSet<PathBuf>,
}

impl Edited {
    /// Whether any byte of this file may have changed.
    #[must_use]
    pub fn is_touched(&self, file: &Path) -> bool {
        self.modified.contains_key(file) || self.removed.contains(file)
    }

    /// Whether any byte in this range may have changed.
    #[must_use]
    pub fn is_modified(&self, file: &Path, range: &Range<usize>) -> bool {
        let overlaps = |modified: &Range<usize>| modified.start < range.end && range.start < modified.end;
        self.removed.contains(file) || self.modified.get(file).is_some_and(|ranges| ranges.iter().any(overlaps))
    }
}

/// Applies the edits that the input describes.
#[must_use]
pub fn edit(source: &EditMaterial<'_>, input: &[u8]) -> Edited {
    let mut edited = Edited { files: source.pristine.clone(), modified: BTreeMap::new(), removed: BTreeSet::new() };
    let mut reader = Reader::new(input);
    for _ in 0..EDITS_MAX {
        if reader.is_empty() {
            break;
        }
        change(source, &mut edited, &mut reader);
    }
    edited
}

fn choose(files: &Files, number: u8) -> Option<PathBuf> {
    files.keys().nth(usize::from(number).checked_rem(files.len())?).cloned()
}

/// Reads an offset into a file of this length: a sector (high numbers count from the end) and a byte within it.
fn offset(reader: &mut Reader<'_>, length: usize) -> usize {
    let unit = usize::from(reader.u8());
    let within = usize::from(reader.u16()) % UNIT;
    let units = length.div_ceil(UNIT).max(1);
    let unit = if unit < 128 { unit % units } else { units - 1 - (255 - unit) % units };
    (unit * UNIT + within).min(length)
}

fn change(source: &EditMaterial<'_>, edited: &mut Edited, reader: &mut Reader<'_>) {
    let kind = reader.u8() % 12;
    let number = reader.u8();
    let Some(path) = choose(&edited.files, number) else { return };
    let other = |reader: &mut Reader<'_>| {
        let which = reader.u8();
        let number = reader.u8();
        let from = if which.is_multiple_of(2) { source.pristine } else { source.earlier };
        let name = if which % 4 < 2 { Some(path.clone()) } else { choose(from, number) };
        name.and_then(|name| from.get(&name)).cloned().unwrap_or_default()
    };
    let Some(bytes) = edited.files.get_mut(&path) else { return };
    let before = bytes.len();
    let modified = match kind {
        0 | 1 => {
            let at = offset(reader, before);
            let bit = reader.u8();
            bytes.get_mut(at).map(|byte| {
                *byte ^= 1 << (bit % 8);
                at..at + 1
            })
        }
        2 => {
            let at = offset(reader, before);
            let length = usize::from(reader.u16());
            let value = reader.u8();
            let end = (at + length).min(before);
            // Usually zeros.
            bytes[at..end].fill(if value < 200 { 0 } else { value });
            Some(at..end)
        }
        3 => {
            let at = offset(reader, before);
            bytes.truncate(at);
            Some(at..before)
        }
        4 => {
            bytes.resize((before + usize::from(reader.u16())).min(LENGTH_MAX.max(before)), 0);
            Some(before..bytes.len())
        }
        5 | 6 => {
            let at = offset(reader, before);
            let other = other(reader);
            let from = if kind == 5 { at.min(other.len()) } else { offset(reader, other.len()) };
            let length = usize::from(reader.u16()).min(other.len() - from).min(before - at);
            bytes[at..at + length].copy_from_slice(&other[from..from + length]);
            Some(at..at + length)
        }
        7 => {
            *bytes = other(reader);
            edited.removed.insert(path.clone());
            None
        }
        8 => {
            edited.files.remove(&path);
            edited.removed.insert(path.clone());
            None
        }
        9 => {
            let which = reader.u8();
            let is_copy = reader.u8().is_multiple_of(2);
            rename(source, edited, &path, which, is_copy);
            None
        }
        10 if source.reseal.is_some() => {
            let at = offset(reader, before);
            let length = usize::from(reader.u8() % 65);
            let length = length.min(before - at);
            for byte in &mut bytes[at..at + length] {
                *byte = reader.u8();
            }
            Some(at..at + length)
        }
        11 => source.reseal.map(|reseal| {
            let at = offset(reader, before);
            reseal(bytes, at);
            0..before
        }),
        _ => None,
    };
    if let Some(modified) = modified.filter(|modified| !modified.is_empty()) {
        edited.modified.entry(path).or_default().push(modified);
    }
}

fn rename(source: &EditMaterial<'_>, edited: &mut Edited, path: &Path, which: u8, is_copy: bool) {
    let names: Vec<PathBuf> = source.names.iter().map(PathBuf::from).chain(source.pristine.keys().cloned()).collect();
    let Some(name) = usize::from(which).checked_rem(names.len()).and_then(|at| names.get(at)) else { return };
    let content = if is_copy { edited.files.get(path).cloned() } else { edited.files.remove(path) };
    if !is_copy {
        edited.removed.insert(path.to_path_buf());
    }
    edited.removed.insert(name.clone());
    edited.files.insert(name.clone(), content.unwrap_or_default());
}

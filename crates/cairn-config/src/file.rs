//! Readers for text, secret and PEM files, as editors and shells on any platform save them.
//!
//! Every reader takes UTF-8, or UTF-16 with a byte order mark (which Windows PowerShell writes by default), and converts line
//! endings to LF. Buffers are zeroed when they are dropped, and no error quotes the content.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::value::format_size;

/// Size limit of a secret file.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// Size limit of a PEM file. A system's whole CA bundle is about 200 KiB.
const PEM_BYTES_MAX: u64 = 16 << 20;
const BYTE_ORDER_MARK: char = '\u{feff}';

/// A file could not be used. The message starts with the path, so the caller can put the file's purpose in front of it.
#[derive(Debug, thiserror::Error)]
#[error("{} {cause}", path.display())]
pub struct FileError {
    /// The path, as it was given.
    pub path: PathBuf,
    /// Why the file could not be used.
    pub cause: Cause,
}

/// Why a file could not be used.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// Opening or reading failed.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// It is a directory, a device, or a pipe where [`Kind::Regular`] was required.
    #[error("is not a file")]
    NotAFile,
    /// It exceeds this many bytes.
    #[error("is larger than {}", format_size(*.0))]
    TooLarge(u64),
    /// It is binary, or in a legacy encoding.
    #[error("is neither UTF-8 text nor UTF-16 with a byte order mark; save it as UTF-8")]
    Encoding,
    /// It holds only white space.
    #[error("is empty")]
    Empty,
    /// Another user owns the secret.
    #[error("belongs to user {owner}; it must belong to the user who reads it ({reader}) or to root")]
    Owner {
        /// The file's owner.
        owner: u32,
        /// The effective user of this process.
        reader: u32,
    },
    /// The secret's mode gives other users access.
    #[error(
        "can be read or changed by others (its mode is {0:04o}); run chmod 600 on it, and rotate the secret if it was exposed"
    )]
    Mode(u32),
}

/// Which file types [`read_secret`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Regular files only, for secrets that are reloaded.
    Regular,
    /// Also pipes, such as a shell's `<(…)`.
    OrPipe,
}

/// Reads a text file of at most `bytes_max` bytes. Line numbers are preserved.
pub fn read_text(path: &Path, bytes_max: u64) -> Result<Zeroizing<String>, FileError> {
    with_path(path, || decode(&read_bounded(File::open(path)?, bytes_max)?))
}

/// Like [`read_text`], for standard input.
pub fn read_standard_input(bytes_max: u64) -> Result<Zeroizing<String>, FileError> {
    with_path(Path::new("standard input"), || decode(&read_bounded(io::stdin().as_fd().try_clone_to_owned()?.into(), bytes_max)?))
}

/// Reads a text file that other users can neither read nor change. Line numbers are preserved.
pub fn read_secret(path: &Path, kind: Kind) -> Result<Zeroizing<String>, FileError> {
    with_path(path, || {
        let mut options = File::options();
        options.read(true);
        if kind == Kind::Regular {
            // Opening a pipe would otherwise block until it has a writer.
            options.custom_flags(rustix::fs::OFlags::NONBLOCK.bits().cast_signed());
        }
        let file = options.open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_file() {
            check_access(metadata.uid(), metadata.mode() & 0o777, rustix::process::geteuid().as_raw())?;
        } else if !(metadata.file_type().is_fifo() && kind == Kind::OrPipe) {
            return Err(Cause::NotAFile);
        }
        decode(&read_bounded(file, SECRET_BYTES_MAX)?)
    })
}

/// Reads one key or password from a secret file or a pipe: the first line that is not blank, without surrounding white space.
///
/// A password can contain any character, so comments can only go on later lines.
pub fn read_secret_line(path: &Path) -> Result<Zeroizing<String>, FileError> {
    let text = read_secret(path, Kind::OrPipe)?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    with_path(path, || Ok(Zeroizing::new(line.ok_or(Cause::Empty)?.to_owned())))
}

/// Returns a line without the comment at its end, which starts with a `#` after white space.
pub fn before_comment(line: &str) -> &str {
    let start = line.match_indices('#').map(|(at, _)| &line[..at]).find(|start| start.ends_with(char::is_whitespace));
    start.unwrap_or(line).trim_end()
}

/// Returns the values of a file of keys or tokens, with their line numbers. It skips blank lines and comments.
pub fn values(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(|line| line.trim_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK));
    (1..).zip(lines.map(before_comment)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Reads a PEM file and normalizes it for a strict parser.
///
/// Lines lose their indentation and any byte order mark, which concatenated files have in the middle too. Text between the PEM
/// blocks may be in any encoding.
pub fn read_pem(path: &Path) -> Result<Zeroizing<String>, FileError> {
    with_path(path, || {
        let (text, _) = decode_lossy(&read_bounded(File::open(path)?, PEM_BYTES_MAX)?)?;
        let mut pem = Zeroizing::new(String::with_capacity(text.len() + 1));
        for line in text.lines() {
            pem.push_str(line.trim_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK));
            pem.push('\n');
        }
        Ok(pem)
    })
}

fn with_path<T>(path: &Path, read: impl FnOnce() -> Result<T, Cause>) -> Result<T, FileError> {
    read().map_err(|cause| FileError { path: path.to_owned(), cause })
}

fn read_bounded(file: File, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>, Cause> {
    // The buffer is allocated up front, because one that grows leaves copies of a secret behind. A pipe reports a length of 0, so
    // the capacity allows for the largest secret. One extra byte shows that the file exceeds the limit.
    let capacity = file.metadata()?.len().max(SECRET_BYTES_MAX).min(bytes_max) as usize + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    if file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(Cause::TooLarge(bytes_max));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, Cause> {
    let (text, is_malformed) = decode_lossy(bytes)?;
    if is_malformed { Err(Cause::Encoding) } else { Ok(text) }
}

/// Also returns whether it has replaced malformed bytes.
fn decode_lossy(bytes: &[u8]) -> Result<(Zeroizing<String>, bool), Cause> {
    let (decoded, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let decoded = Zeroizing::new(decoded.into_owned());
    let mut text = Zeroizing::new(String::with_capacity(decoded.len()));
    let mut characters = decoded.trim_start_matches(BYTE_ORDER_MARK).chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\r' if characters.peek() == Some(&'\n') => {}
            '\r' => text.push('\n'),
            // No text has this character, but UTF-16 without its mark would pass for UTF-8 that is full of it.
            '\0' => return Err(Cause::Encoding),
            other => text.push(other),
        }
    }
    Ok((text, is_malformed))
}

/// Only the reader and root may have access. A file that root owns may be group-readable for another reader, because Kubernetes
/// mounts Secrets that way for non-root users.
fn check_access(owner: u32, mode: u32, reader: u32) -> Result<(), Cause> {
    if owner != reader && owner != 0 {
        return Err(Cause::Owner { owner, reader });
    }
    let forbidden = if owner == reader { 0o077 } else { 0o037 };
    if mode & forbidden == 0 { Ok(()) } else { Err(Cause::Mode(mode)) }
}

#[cfg(test)]
mod tests;

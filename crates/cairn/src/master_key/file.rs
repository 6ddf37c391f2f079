//! Reads the master key file. Each line holds one key: 64 hexadecimal digits, or a ciphertext of Vault's transit engine.

use std::path::{Path, PathBuf};

use cairn_config::file::{Kind, read_secret, values};
use cairn_engines::master_key::{FileKey, FileKeys};
use cairn_store::secrets::{MASTER_KEY_LENGTH, MasterKey};
use zeroize::Zeroizing;

use super::vault::{Vault, VaultError, is_ciphertext};

/// A master key file with at least one key, before any is unwrapped.
pub struct KeyFile {
    path: PathBuf,
    /// The keys with their line numbers.
    lines: Vec<(usize, Line)>,
    /// The numbers of the lines that are neither keys nor comments.
    ignored: Vec<usize>,
    vault: Option<Vault>,
}

enum Line {
    Plain(MasterKey),
    Wrapped(String),
}

impl Line {
    fn parse(text: &str) -> Option<Self> {
        if is_ciphertext(text) {
            return Some(Self::Wrapped(text.to_owned()));
        }
        let mut key = Zeroizing::new([0; MASTER_KEY_LENGTH]);
        hex::decode_to_slice(text.as_bytes(), key.as_mut_slice()).ok()?;
        Some(Self::Plain(MasterKey::new(key)))
    }
}

/// Whether a value of a master key file is a key in either form.
pub fn is_key(text: &str) -> bool {
    Line::parse(text).is_some()
}

impl KeyFile {
    /// Reads the file. A line that is not a key is an error if it precedes the first key, or if the file has wrapped keys.
    /// Otherwise it only causes a warning, because earlier releases ignored such lines.
    pub fn read(path: &Path, vault: Option<Vault>) -> Result<Self, String> {
        let text = read_secret(path, Kind::OrPipe).map_err(|error| format!("the master key {error}"))?;
        let mut lines = Vec::new();
        let mut ignored = Vec::new();
        let file = path.display();
        for (line, text) in values(&text) {
            match Line::parse(text) {
                Some(key) => lines.push((line, key)),
                None if lines.is_empty() => {
                    return Err(format!(
                        "the master key {file} is invalid: it must be 64 hexadecimal digits or start with vault:v, and its first \
                         key has {} characters. If the store already exists, restore its original key, because no other key can \
                         decrypt it. Only for a new store, generate one key for all gateways: (umask 077; openssl rand -hex 32 > \
                         FILE)",
                        text.chars().count()
                    ));
                }
                None => {
                    tracing::warn!(line, %file, "ignoring a line of the master key file that is not a key");
                    ignored.push(line);
                }
            }
        }
        if lines.is_empty() {
            return Err(format!("the master key {file} is empty"));
        }
        let read = Self { path: path.to_owned(), lines, ignored, vault };
        // With wrapped keys, no line may be ignored: the zones would drop their copy of a key whose line is damaged (C5).
        if read.wrapped_count() > 0 { read.whole() } else { Ok(read) }
    }

    /// Fails if a line was ignored, because it could be a key with a typing error.
    pub(super) fn whole(self) -> Result<Self, String> {
        match self.ignored.first() {
            Some(line) => Err(format!(
                "line {line} of {} is not a key. Correct it, or start it with # to leave it out. Nothing was changed",
                self.path.display()
            )),
            None => Ok(self),
        }
    }

    /// The number of lines whose key is not wrapped.
    pub fn plain_count(&self) -> usize {
        self.lines.len() - self.wrapped_count()
    }

    /// The number of lines whose key is wrapped.
    pub fn wrapped_count(&self) -> usize {
        self.lines.iter().filter(|(_, line)| matches!(line, Line::Wrapped(_))).count()
    }

    /// Returns every key, or none: a gateway that lacks one would fail after the next rotation.
    pub(super) async fn keys(&self) -> Result<FileKeys, VaultError> {
        let mut keys = Vec::new();
        let mut session = None;
        for (number, line) in &self.lines {
            let in_line = |error: VaultError| VaultError {
                message: format!("cannot unwrap the master key in line {number} of {}: {}", self.path.display(), error.message),
                ..error
            };
            keys.push(match line {
                Line::Plain(key) => FileKey { key: key.clone(), ciphertext: None },
                Line::Wrapped(ciphertext) => {
                    let session = match &mut session {
                        Some(session) => session,
                        None => session.insert(self.vault().map_err(in_line)?.log_in().await.map_err(in_line)?),
                    };
                    FileKey { key: session.unwrap(ciphertext).await.map_err(in_line)?, ciphertext: Some(ciphertext.clone()) }
                }
            });
        }
        Ok(keys.into_iter().collect())
    }

    pub(super) fn vault(&self) -> Result<&Vault, VaultError> {
        self.vault.as_ref().ok_or_else(|| VaultError::permanent(NO_VAULT.to_owned()))
    }
}

pub(super) const NO_VAULT: &str =
    "no Vault is configured. Set --vault-address, or name a file with a [vault] table with --config (docs/how-to/vault.md)";

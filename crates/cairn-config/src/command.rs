//! Builds the commands that messages suggest, so that each acts on the reader's store and tenant.
//!
//! The code that writes a message cannot know how its reader reaches the store: the message may be stored, or cross the admin
//! API. A message therefore contains only the command's own arguments, and the process that prints it adds the other options with
//! [`complete`].
//!
//! A command stands between backticks, or it takes the rest of a line after a colon or an indentation. A string in double
//! quotes, as `{:?}` prints an object key, is a user's text and contains no command.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static TARGET: OnceLock<Target> = OnceLock::new();

/// How a process has selected its store and its tenant. It holds no secret.
#[derive(Debug, Clone, Default)]
pub struct Target {
    /// `--config`.
    pub config: Option<PathBuf>,
    /// `--data`.
    pub data: Option<PathBuf>,
    /// `--admin-endpoint` and the options that name its credential files, formatted by [`option`]. They replace `config` and
    /// `data`.
    pub remote: Option<String>,
    /// The `--zone` options, for the commands that open the zone directories themselves.
    pub zones: String,
    /// `--tenant`.
    pub tenant: Option<String>,
    /// The tenant that the message is about, if that can differ from `tenant`.
    pub subject: Option<String>,
    /// Whether `--tenant` can be added to these words to select a tenant.
    pub takes_tenant: Option<fn(&[&str]) -> bool>,
}

/// Completes the commands in a message for the target of this process.
pub fn complete(message: &str) -> String {
    TARGET.get().map_or_else(|| message.to_owned(), |target| target.complete(message))
}

/// Like [`complete`], for a message about this tenant.
pub fn complete_for(tenant: &str, message: &str) -> String {
    Target { subject: Some(tenant.to_owned()), ..TARGET.get().cloned().unwrap_or_default() }.complete(message)
}

impl Target {
    /// Makes this the target of the process. Only the first call has an effect.
    pub fn install(self) {
        let _ = TARGET.set(self);
    }

    /// Adds the options that each command in a message lacks. A second call changes nothing.
    pub fn complete(&self, message: &str) -> String {
        let mut text = String::with_capacity(message.len());
        for line in message.split_inclusive('\n') {
            self.append_completed(&mut text, line);
        }
        text
    }

    fn append_completed(&self, text: &mut String, line: &str) {
        const ELSEWHERE: &str = "` on the gateway's host";
        let mut rest = line;
        while let Some(Found { words, end }) = find(rest) {
            // A string that comes before any command is a user's text, and is copied unchanged.
            if let Some(string) = first_string(rest)
                && find(&rest[..string.start]).is_none()
            {
                text.push_str(&rest[..string.end]);
                rest = &rest[string.end..];
                continue;
            }
            text.push_str(&rest[..end]);
            text.push_str(&self.options(&words));
            rest = &rest[end..];
            let needs_gateway_host = self.remote.is_some() && matches!(words[1], "backup" | "doctor");
            if needs_gateway_host
                && !rest.starts_with(ELSEWHERE)
                && let Some(after) = rest.strip_prefix('`')
            {
                text.push_str(ELSEWHERE);
                rest = after;
            }
        }
        text.push_str(rest);
    }

    /// The options that the command with these words lacks.
    fn options(&self, words: &[&str]) -> String {
        if has_option(words, "--help") {
            return String::new();
        }
        let store = self.store_options(words);
        match self.tenant_of(words) {
            Some(tenant) if !has_option(words, "--tenant") && self.takes_tenant.is_some_and(|takes| takes(words)) => {
                option("--tenant", tenant) + &store
            }
            _ => store,
        }
    }

    /// The tenant that the command with these words must select.
    fn tenant_of(&self, words: &[&str]) -> Option<&str> {
        // `apply --tenant` would move the file's other buckets into the subject's tenant.
        let applies_file = matches!(words[1..], ["admin", "apply", ..]);
        match self.subject.as_deref() {
            Some(subject) if !applies_file => (subject != "default").then_some(subject),
            _ => self.tenant.as_deref(),
        }
    }

    fn store_options(&self, words: &[&str]) -> String {
        // `cairn serve` is completed only if it has arguments, because messages use the bare command as the name of the gateway.
        if self.remote.is_none() && matches!(words[1..], ["serve", _, ..]) {
            return self.local_options(words);
        }
        let selects_store = ["--data", "--config", "--admin-endpoint"].into_iter().any(|name| has_option(words, name));
        if selects_store {
            return String::new();
        }
        match (words[1], &self.remote) {
            ("admin" | "status", Some(remote)) => remote.clone(),
            ("admin" | "status" | "backup" | "doctor", None) => self.local_options(words),
            _ => String::new(),
        }
    }

    fn local_options(&self, words: &[&str]) -> String {
        let mut local = String::new();
        for (name, path) in [("--config", &self.config), ("--data", &self.data)] {
            if !has_option(words, name)
                && let Some(path) = path
            {
                local += &path_option(name, path);
            }
        }
        let opens_zones =
            matches!(words[1..], ["serve" | "doctor", ..] | ["admin", "zone", "adopt-directory" | "choose-history", ..]);
        if opens_zones && !has_option(words, "--zone") {
            local += &self.zones;
        }
        local
    }
}

fn has_option(words: &[&str], name: &str) -> bool {
    words.iter().any(|word| word.split('=').next() == Some(name))
}

/// The first string in double quotes, unless it starts or ends within a word.
fn first_string(line: &str) -> Option<Range<usize>> {
    let start = if line.starts_with('"') { 0 } else { line.find(" \"")? + 1 };
    let mut is_escaped = false;
    let length = line[start + 1..].bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    let end = start + length + 2;
    line[end..].chars().next().is_none_or(|next| " \n:;,.)".contains(next)).then_some(start..end)
}

/// A command in a line.
pub struct Found<'a> {
    /// At least two words, with their quotes.
    pub words: Vec<&'a str>,
    /// The offset after the last word.
    pub end: usize,
}

/// Finds the first command in a line.
pub fn find(line: &str) -> Option<Found<'_>> {
    line.match_indices("cairn ").find_map(|(start, _)| {
        let before = &line[..start];
        let is_command = before.ends_with('`') || before.ends_with(": ") || before == "  ";
        if !is_command {
            return None;
        }
        let found = split(line, start);
        (found.words.len() > 1).then_some(found)
    })
}

/// Splits the command that begins at `start` into words, as a shell would. It ends at a backtick or at the end of the line.
fn split(line: &str, start: usize) -> Found<'_> {
    let mut found = Found { words: Vec::new(), end: start };
    let mut word = start;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, byte) in line.bytes().chain(*b"\n").enumerate().skip(start) {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\'' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'\\' => is_escaped = true,
            b' ' | b'`' | b'\n' => {
                if word < at {
                    found.words.push(&line[word..at]);
                    found.end = at;
                }
                if byte != b' ' {
                    break;
                }
                word = at + 1;
            }
            _ => {}
        }
    }
    found
}

/// Quotes a word for a shell if it needs that. The result has no control or bidirectional character.
pub fn quoted(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "/._-=:+,@".contains(c)) {
        return word.to_owned();
    }
    let mut text = "'".to_owned();
    for character in word.chars() {
        match character {
            '\'' => text += r"'\''",
            _ if crate::escape::is_hidden(character) => {
                // Each byte closes the quotes, adds an octal escape in the shell's `$'…'` syntax, and reopens the quotes.
                for byte in character.to_string().bytes() {
                    let _ = write!(text, r"'$'\{byte:03o}''");
                }
            }
            _ => text.push(character),
        }
    }
    text + "'"
}

/// An option and its value, after a space.
pub fn option(name: &str, value: &str) -> String {
    format!(" {name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quoted(value))
}

/// Like [`option`], for a path. A pipe cannot be read again, so it becomes a placeholder.
pub fn path_option(name: &str, path: &Path) -> String {
    let is_pipe = ["/dev/stdin", "/dev/fd", "/proc/self/fd"].iter().any(|pipe| path.starts_with(pipe));
    format!(" {name} {}", if is_pipe { "FILE".to_owned() } else { quoted_path(path) })
}

/// A path that works in any working directory.
pub fn quoted_path(path: &Path) -> String {
    quoted(&std::path::absolute(path).as_deref().unwrap_or(path).to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_gets_the_store_once() {
        let target = Target { data: Some("/it's `here`".into()), ..Target::default() };
        for pattern in [
            "Run `cairn admin zone wait%` and `cairn status%`. It's safe.",
            "Next: cairn admin key create --bucket a%\nThen:\n  cairn backup status%\n",
            r"run: cairn admin bucket rewind a --prefix 'é'\''` --data `cairn status`' --apply%",
            r#""a: cairn status"  null  see `cairn status%`"#,
            r#"b: "é\" `cairn status` it's\\", "`cairn doctor`": run `cairn status%` for "c"."#,
            r#"The prefix "a is odd: cairn admin bucket rewind a --prefix '"a'%"#,
            "`cairn serve` stops. See `cairn admin key --help`, `cairn admin migrate status --data SOURCE` and the cairn admin",
        ] {
            let expected = pattern.replace('%', r" --data '/it'\''s `here`'");
            assert_eq!(target.complete(&pattern.replace('%', "")), expected);
            assert_eq!(target.complete(&expected), expected);
        }
    }

    #[test]
    fn a_remote_store_is_never_given_a_local_directory() {
        let remote = Some(option("--admin-endpoint", "https://[::1]:9") + &path_option("--token-file", Path::new("/dev/fd/63")));
        let target = Target { data: Some("/local".into()), remote, ..Target::default() };
        let expected =
            "`cairn status --admin-endpoint 'https://[::1]:9' --token-file FILE`, `cairn doctor` on the gateway's host";
        assert_eq!(target.complete("`cairn status`, `cairn doctor`"), expected);
        assert_eq!(target.complete(expected), expected);
    }

    #[test]
    fn a_manifest_is_applied_without_the_tenant_of_one_bucket() {
        let message = "`cairn admin key list`, `cairn admin apply -f buckets.yaml`";
        let target = Target { subject: Some("acme".to_owned()), takes_tenant: Some(|_| true), ..Target::default() };
        assert_eq!(target.complete(message), "`cairn admin key list --tenant acme`, `cairn admin apply -f buckets.yaml`");
        let target = Target { tenant: Some("own".to_owned()), subject: Some("default".to_owned()), ..target };
        assert_eq!(target.complete(message), "`cairn admin key list`, `cairn admin apply -f buckets.yaml --tenant own`");
    }

    #[test]
    fn a_shell_reads_a_quoted_word_back() {
        for word in ["", "a b", "it's", "$HOME", "`true`", "*", "~", "a\nb\u{85}", r"a\", "é;#"] {
            let output = std::process::Command::new("bash").args(["-c", &format!("printf %s. {} end", quoted(word))]).output();
            assert_eq!(String::from_utf8(output.unwrap().stdout).unwrap(), format!("{word}.end."));
        }
    }
}

//! The subcommands of `cairn admin`. Each module declares its arguments and has a `run` function.

pub mod account;
pub mod audit;
pub mod backup;
pub mod backup_restore;
pub mod bucket;
pub mod bucket_access;
mod bucket_create;
mod bucket_lock;
mod bucket_settings;
mod bucket_show;
pub mod catalog;
pub mod changes;
pub mod console;
pub mod domain;
pub mod encryption;
pub mod entity;
pub mod existing;
pub mod explain;
pub mod history;
pub mod import;
pub mod import_users;
pub mod job;
pub mod key;
mod key_file;
pub mod lifecycle;
pub mod limits;
pub mod loss;
pub mod migrate;
pub mod person;
mod promote;
pub mod public_access;
pub mod remote;
pub mod replication;
mod replication_policy;
pub mod rewind;
pub mod role;
pub mod status;
pub mod storage_class;
pub mod tenant;
pub mod terminate;
pub mod trace;
pub mod trash;
mod undo;
pub mod upgrade;
pub mod usage;
pub mod usage_history;
pub mod usage_prefixes;
pub mod zone;

use cairn_admin_api::{Failure, FailureCode};

use crate::ClientResult;
use crate::output::Output;

const DEFAULT_TENANT: &str = "default";

/// Reads a configuration or a policy. The gateway validates the document, but its error would not point out a character from a
/// word processor, such as a curly quote. This function therefore checks for those.
fn read_document(path: &std::path::Path) -> ClientResult<String> {
    let text = read_file(path)?;
    match pasted_character(&text) {
        Some(cause) => Err(Failure::invalid(format!("{} is not valid JSON: {cause}.", path.display()))),
        None => Ok(printed_document(&text).unwrap_or(text)),
    }
}

/// If `text` is the `--json` output of a command that prints a document, returns the document inside it.
fn printed_document(text: &str) -> Option<String> {
    const MEMBERS: [&str; 6] = ["document", "text", "name", "inEffect", "counts", "warnings"];
    let members: serde_json::Map<String, serde_json::Value> = serde_json::from_str(text).ok()?;
    let document = members.get("document").xor(members.get("text"))?.as_str()?;
    let has_only_known_members = members.keys().all(|name| MEMBERS.contains(&name.as_str()));
    if has_only_known_members { Some(document.to_owned()) } else { None }
}

/// Prints a document in the form that its command reads. If there is no document, prints `absence` to standard error.
fn print_document(output: Output, json: &impl serde::Serialize, document: Option<&str>, absence: &str) -> ClientResult<()> {
    if document.is_none() {
        output.remark(absence);
    }
    output.document(json, document)
}

/// Like [`print_document`], for the policy of a key or a role.
fn print_policy(output: Output, policy: Option<&str>, holder: &str) -> ClientResult<()> {
    let json = cairn_admin_api::BucketConfigDocument { document: policy.map(str::to_owned), warnings: Vec::new() };
    print_document(output, &json, policy, &format!("The {holder} has no policy."))
}

/// A file as an argument of a suggested command. Standard input cannot be read again, so `-` becomes the placeholder `FILE`.
fn file_argument(path: &std::path::Path) -> String {
    match path.to_str() {
        Some("-") => "FILE".to_owned(),
        Some(url) if url.starts_with("file://") => cairn_config::command::quoted(url),
        _ => cairn_config::command::path_option("", path).trim_start().to_owned(),
    }
}

/// Describes the character at which a JSON object fails to parse, unless it is ASCII.
pub(crate) fn pasted_character(text: &str) -> Option<String> {
    let text = text.trim_end();
    if !text.trim_ascii_start().starts_with('{') {
        return None;
    }
    let error = serde_json::from_str::<serde_json::Value>(text).err()?;
    if !error.is_syntax() {
        return None;
    }
    // The parser counts lines and columns from 1.
    let line = text.lines().nth(error.line().checked_sub(1)?)?;
    let offset = error.column().checked_sub(1)?;
    let found = line.get(offset..)?.chars().next()?;
    let advice = match found {
        '\u{2018}'..='\u{201f}' | '«' | '»' => "a curly quote. Replace each with a straight one (\")",
        '\u{a0}' | '\u{202f}' => "a no-break space. Replace each with a plain one",
        _ if found.is_ascii() => return None,
        _ => "valid only between quotes, and may be invisible. Type the line again",
    };
    Some(format!("in line {}, {} is {advice}", error.line(), cairn_config::value::character(found)))
}

/// Reads a document or a secret. The gateway limits its size further. `-` is standard input.
fn read_file(path: &std::path::Path) -> ClientResult<String> {
    /// Twice the admin API's limit, because UTF-16 takes twice the space.
    const FILE_BYTES_MAX: u64 = 4 << 20;
    let text = match path.to_str() {
        Some("-") => cairn_config::file::read_standard_input(FILE_BYTES_MAX),
        // The AWS CLI takes the same file as `file://rules.json`.
        name => {
            let path = name.and_then(|name| name.strip_prefix("file://")).map_or(path, std::path::Path::new);
            cairn_config::file::read_text(path, FILE_BYTES_MAX)
        }
    };
    text.map(|text| text.to_string()).map_err(Failure::invalid)
}

/// The error for a name that `cairn admin RESOURCE list` does not show.
fn not_found(resource: &str, name: &str) -> Failure {
    Failure::new(FailureCode::NotFound, format!("there is no {resource} {name:?}; see `cairn admin {resource} list`"))
}

/// If `name` is given, keeps only the items with that name, and fails if there is none.
fn named<T>(resource: &str, name: Option<String>, mut items: Vec<T>, name_of: fn(&T) -> &String) -> ClientResult<Vec<T>> {
    let Some(name) = name else { return Ok(items) };
    items.retain(|item| name_of(item).eq_ignore_ascii_case(&name));
    if items.is_empty() { Err(not_found(resource, &name)) } else { Ok(items) }
}

/// The parts of a change that have succeeded, for a command that sends several requests.
#[derive(Default)]
struct Steps {
    done: Vec<String>,
    /// The part that has failed after others, with its error.
    failed: Option<String>,
}

impl Steps {
    /// Starts with one part that has already succeeded.
    fn after(part: &str) -> Self {
        Self { done: vec![part.to_owned()], failed: None }
    }

    /// Records a part. If it has failed, the error also names the parts that took effect before it.
    fn record<T>(&mut self, part: &str, outcome: ClientResult<T>) -> ClientResult<()> {
        let Err(failure) = outcome else {
            self.done.push(part.to_owned());
            return Ok(());
        };
        if self.done.is_empty() {
            return Err(failure);
        }
        let cause = format!("{part}: {}", failure.message.replace(" Nothing was changed.", ""));
        let message = format!("{cause}\nOnly these parts took effect: {}.", self.done.join(", "));
        self.failed = Some(cause);
        Err(Failure { message, ..failure })
    }
}

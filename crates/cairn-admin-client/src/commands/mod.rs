//! The subcommands of `cairn admin`. Each module declares its arguments and has a `run` function.

pub mod account;
pub mod audit;
pub mod backup;
pub mod bucket;
pub mod bucket_access;
pub mod catalog;
pub mod changes;
pub mod console;
pub mod domain;
pub mod encryption;
pub mod entity;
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
pub mod public_access;
pub mod remote;
pub mod replication;
mod replication_policy;
pub mod rewind;
pub mod role;
pub mod storage_class;
pub mod tenant;
pub mod terminate;
pub mod trace;
pub mod upgrade;
pub mod usage;
pub mod usage_history;
pub mod zone;

/// Reads a configuration or a policy. The gateway limits its size further. `-` is standard input.
fn read_document(path: &std::path::Path) -> crate::ClientResult<String> {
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
    text.map(|text| text.to_string()).map_err(cairn_admin_api::Failure::invalid)
}

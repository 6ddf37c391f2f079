//! Connects `cairn_operator::manifest` to the commands and to a starting gateway.

pub mod command;
pub mod options;
pub mod startup;

use std::path::{Path, PathBuf};

use cairn_admin_api::{Credentials, Secret};
use cairn_operator::manifest::Checks;
use cairn_s3::operation::ConfigDocument;
use cairn_s3::xml::import::Imported;

/// The gateway's own parsers, so that a file that passes offline is valid for a store too.
pub const CHECKS: Checks = Checks { document: check_document, key: check_key };

fn check_document(kind: &str, document: &str) -> Result<Vec<String>, String> {
    let kind = ConfigDocument::ALL.iter().find(|known| known.name == kind).ok_or("unknown kind of configuration")?;
    let change = Imported::read(&kind.schema, document).and_then(|imported| (kind.parse)(&imported));
    change.map(|change| kind.warnings_of(change)).map_err(|error| error.message().to_string())
}

fn check_key(id: &str, secret: &str) -> Result<(), String> {
    let credentials = Credentials { access_key_id: id.to_owned(), secret_access_key: Secret(secret.to_owned()) };
    cairn_admin_server::existing_credentials(&credentials).map(drop).map_err(|error| error.message)
}

/// Where the generated keys of a local store are by default.
pub fn credentials_directory(data: &Path) -> PathBuf {
    data.join("credentials")
}

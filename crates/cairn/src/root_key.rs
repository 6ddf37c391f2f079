//! The root key. It comes from the environment, or is created once and stored in a file that only its owner can read.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_admin_server::Admin;
use cairn_config::file::{Cause, FileError, read_text};
use cairn_config::variable;
use cairn_disk::Random;
use cairn_engines::ServeError;
use cairn_store::administration::Credentials;

use crate::logging::LogFormat;

pub const ID_VARIABLE: &str = "CAIRN_ROOT_ACCESS_KEY_ID";
pub const SECRET_VARIABLE: &str = "CAIRN_ROOT_SECRET_ACCESS_KEY";
pub const FILE_NAME: &str = "root-credentials";
const FILE_BYTES_MAX: u64 = 1 << 20;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The root key and its origin.
pub struct RootKey {
    pub credentials: Credentials,
    /// The file; `None` when it came from the environment.
    pub file: Option<PathBuf>,
    /// Whether this start created it.
    pub is_new: bool,
}

/// Loads the root key from the environment, or else from the data directory. Returns `None` if neither has one.
pub fn load(data: &Path) -> Result<Option<RootKey>, ServeError> {
    match (variable(ID_VARIABLE), variable(SECRET_VARIABLE)) {
        (Some(id), Some(secret)) => {
            let credentials = Credentials::existing(&id, &secret).map_err(|error| {
                ServeError(format!("the root key in {ID_VARIABLE} and {SECRET_VARIABLE} cannot be used: {error}"))
            })?;
            return Ok(Some(RootKey { credentials, file: None, is_new: false }));
        }
        (None, None) => {}
        _ => return Err(ServeError(format!("set both {ID_VARIABLE} and {SECRET_VARIABLE}, or neither"))),
    }
    let file = data.join(FILE_NAME);
    match read_text(&file, FILE_BYTES_MAX) {
        Ok(text) => {
            let credentials = parse(&text).ok_or_else(|| {
                ServeError(format!(
                    "{} is not a root key: it needs valid aws_access_key_id and aws_secret_access_key lines. \
                     Restore it, or remove it and Cairn creates a new one.",
                    file.display()
                ))
            })?;
            Ok(Some(RootKey { credentials, file: Some(file), is_new: false }))
        }
        Err(FileError { cause: Cause::Io(error), .. }) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ServeError(format!("the root key {error}"))),
    }
}

/// Creates a root key and saves it in the data directory, in the format of `AWS_SHARED_CREDENTIALS_FILE`.
pub fn make(data: &Path, random: &dyn Random) -> Result<RootKey, ServeError> {
    let file = data.join(FILE_NAME);
    let credentials = Credentials::generate(random);
    write(&file, &credentials).map_err(|error| ServeError(format!("cannot save the root key in {}: {error}", file.display())))?;
    Ok(RootKey { credentials, file: Some(file), is_new: true })
}

/// Names each earlier root key that still works. A slow catalog delays the start only briefly.
pub async fn warn_of_replaced(admin: &Admin, format: LogFormat) {
    let warnings = match tokio::time::timeout(CHECK_TIMEOUT, Box::pin(admin.root_keys())).await {
        Ok(Ok(keys)) => cairn_admin_client::root_key_warnings(&keys),
        _ => vec!["It is unknown whether an earlier root key still works. `cairn status` checks again.".to_owned()],
    };
    for warning in warnings {
        format.announce(&format!("WARNING: {warning}"));
    }
}

pub(crate) fn parse(text: &str) -> Option<Credentials> {
    let value = |name| values_of(text, name).next();
    Credentials::existing(value("aws_access_key_id")?, value("aws_secret_access_key")?).ok()
}

/// The values of a key in all profiles of an AWS credentials file.
pub(crate) fn values_of<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = text.lines().filter_map(|line| line.split_once('='));
    lines.filter(move |(own, _)| own.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Formats the file that [`parse`] reads.
pub(crate) fn text(credentials: &Credentials) -> String {
    format!(
        "# The root key of this Cairn store. It has full access. Point AWS_SHARED_CREDENTIALS_FILE at this file.\n[default]\n\
         aws_access_key_id = {}\naws_secret_access_key = {}\n",
        credentials.access_key_id,
        String::from_utf8_lossy(credentials.secret.expose())
    )
}

fn write(file: &Path, credentials: &Credentials) -> io::Result<()> {
    let temporary = file.with_extension("new");
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut output = options.open(&temporary)?;
    output.write_all(text(credentials).as_bytes())?;
    output.sync_all()?;
    std::fs::rename(&temporary, file)?;
    std::fs::File::open(file.parent().unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_line_with_a_longer_name_is_ignored() {
        let secret = "0123456789abcdef";
        let file = format!("aws_access_key_id_of_before = OLD\naws_access_key_id = NEW\naws_secret_access_key = {secret}\n");
        assert_eq!(parse(&file).unwrap().access_key_id, "NEW");
    }

    #[test]
    fn a_root_key_is_made_once_and_only_its_owner_can_read_it() {
        let data = std::env::temp_dir().join(format!("cairn-root-key-{}", std::process::id()));
        std::fs::create_dir_all(&data).unwrap();
        let random = cairn_disk::SystemRandom::new();
        assert!(load(&data).unwrap().is_none());
        let made = make(&data, &random).unwrap();
        let again = load(&data).unwrap().unwrap();
        assert!(made.is_new && !again.is_new);
        assert_eq!(made.credentials.access_key_id, again.credentials.access_key_id);
        assert_eq!(made.credentials.secret.expose(), again.credentials.secret.expose());
        let mode = std::fs::metadata(data.join("root-credentials")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let edited = text(&made.credentials).replace("aws_access_key_id", "AWS_ACCESS_KEY_ID").replace('\n', "\r\n");
        let utf16: Vec<u8> = format!("\u{feff}{edited}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(data.join("root-credentials"), utf16).unwrap();
        assert_eq!(load(&data).unwrap().unwrap().credentials.secret.expose(), made.credentials.secret.expose());
        std::fs::write(data.join("root-credentials"), "nothing").unwrap();
        assert!(load(&data).is_err());
        std::fs::remove_dir_all(&data).unwrap();
    }
}

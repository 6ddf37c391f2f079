//! The root key. It comes from the environment, or is created once and stored in a file that only its owner can read.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_admin_api::{KeyFilter, endpoints};
use cairn_admin_client::Client;
use cairn_admin_server::Admin;
use cairn_catalog::{Catalog, notes};
use cairn_config::command::quoted;
use cairn_config::file::{Cause, FileError, read_text};
use cairn_config::variable;
use cairn_disk::{Environment, Random};
use cairn_engines::ServeError;
use cairn_store::Store;
use cairn_store::administration::{AdministrationError, ConfiguredRootKey, Credentials, ReplacedRootKeys, RootKeySource};
use cairn_types::records::TenantName;
use cairn_types::{AUDIT_LOG, StoreFormat};
use zeroize::Zeroizing;

use crate::data_directory::last_store;
use crate::logging::LogFormat;

pub const ID_VARIABLE: &str = "CAIRN_ROOT_ACCESS_KEY_ID";
pub const SECRET_VARIABLE: &str = "CAIRN_ROOT_SECRET_ACCESS_KEY";
pub const FILE_NAME: &str = "root-credentials";
/// An empty file. It shows that a gateway has started in this data directory, and has applied its root key to the store.
pub const MARK_NAME: &str = "root-key-applied";
const FILE_BYTES_MAX: u64 = 1 << 20;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How many seconds a gateway waits for the root key that another gateway is creating.
const WAIT_SECONDS: u32 = 30;

/// The root key and its origin.
pub struct RootKey {
    pub credentials: Credentials,
    /// The file; `None` when it came from the environment.
    pub file: Option<PathBuf>,
    /// Whether this start created it.
    pub is_new: bool,
}

/// What a gateway finds before it opens the store.
pub struct Configuration {
    pub key: Option<RootKey>,
    data: PathBuf,
    has_served: bool,
}

/// The result of [`Configuration::apply`].
#[derive(Default)]
pub struct Applied {
    /// The configured or generated key.
    pub key: Option<RootKey>,
    pub works: bool,
    replaced: ReplacedRootKeys,
}

/// The variable that holds the path of a file with the value of the variable `name`.
pub fn file_variable(name: &str) -> String {
    format!("{name}_FILE")
}

/// Reads one part of the root key from the variable `name`, or from the file that its [`file_variable`] names.
fn part(name: &str) -> Result<Option<Zeroizing<String>>, ServeError> {
    let of_file = file_variable(name);
    let path = match (variable(name), variable(&of_file)) {
        (Some(_), Some(_)) => return Err(ServeError(format!("both {name} and {of_file} are set; remove one of them"))),
        (value, None) => return Ok(value.map(Zeroizing::new)),
        (None, Some(path)) => path,
    };
    // Its mode is not checked, because Compose and Swarm mount a secret as readable by all users of the container.
    let text = read_text(Path::new(&path), FILE_BYTES_MAX).map_err(|error| ServeError(format!("{of_file}: {error}")))?;
    match text.trim() {
        "" => Err(ServeError(format!("{of_file}: {path} is empty. Put the value into it, or remove the variable."))),
        value if value.contains('\n') => Err(ServeError(format!("{of_file}: {path} must have only one line, with the value"))),
        value => Ok(Some(Zeroizing::new(value.to_owned()))),
    }
}

/// Loads the root key from the environment, or else from the data directory. Returns `None` if neither has one.
fn load(data: &Path) -> Result<Option<RootKey>, ServeError> {
    match (part(ID_VARIABLE)?, part(SECRET_VARIABLE)?) {
        (Some(id), Some(secret)) => {
            let credentials = Credentials::existing(&id, &secret).map_err(|error| {
                ServeError(format!("the root key in {ID_VARIABLE} and {SECRET_VARIABLE} cannot be used: {error}"))
            })?;
            return Ok(Some(RootKey { credentials, file: None, is_new: false }));
        }
        (None, None) => {}
        _ => {
            return Err(ServeError(format!(
                "set both {ID_VARIABLE} and {SECRET_VARIABLE}, or neither. Each also has a form with _FILE."
            )));
        }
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

impl Configuration {
    /// Call it before the store is opened, which marks the data directory as used.
    pub fn load(data: &Path) -> Result<Self, ServeError> {
        Ok(Self { key: load(data)?, data: data.to_owned(), has_served: !last_store::may_create(data) })
    }

    /// Applies the configured key to the store (K8). Without one, an embedded or a new store gets a generated key.
    pub async fn apply(self, environment: &Environment, store: &Store, catalog: &Catalog) -> Result<Applied, ServeError> {
        let failed = |error: AdministrationError| ServeError(format!("cannot store the root key: {error}"));
        let sets_up = sets_up_store(store, catalog).await.map_err(failed)?;
        let key = match self.key {
            Some(key) => key,
            None if sets_up || !catalog.is_shared() => make(&self.data, &*environment.random)?,
            None => {
                if let Err(error) = store.record_earlier_root_keys().await {
                    tracing::warn!(%error, "cannot record the root keys; the next start tries again");
                }
                mark(&self.data);
                return Ok(Applied::default());
            }
        };
        let credentials = &key.credentials;
        if sets_up {
            let tenant: TenantName = "default".parse().map_err(|_| ServeError("no default tenant".to_owned()))?;
            store.ensure_root(&tenant, "root", credentials).await.map_err(failed)?;
        }
        let is_marked = self.data.join(MARK_NAME).exists();
        let source = match key.file {
            None => RootKeySource::Variables,
            // A new or restored data directory has lost the file. In any other, an administrator has removed it.
            Some(_) if key.is_new && !is_marked => RootKeySource::Substitute,
            Some(_) => RootKeySource::File,
        };
        // The gateways of a clustered store are upgraded in turn, and each may have a value that older releases have ignored.
        let follows_older_release = catalog.is_shared()
            && self.has_served
            && !is_marked
            && store.format_status().await.map_err(|error| failed(error.into()))?.format < StoreFormat::V6;
        let now = environment.clock.wall_time();
        let configured = ConfiguredRootKey { credentials, source, follows_older_release, now };
        let replaced = match Box::pin(store.configure_root_key(configured)).await {
            Ok(replaced) => {
                mark(&self.data);
                replaced
            }
            // A rollout must not stop every gateway while the catalog only reads.
            Err(AdministrationError::Store(error)) if catalog.is_shared() => {
                tracing::warn!(%error, "cannot apply the configured root key; start this gateway again once the catalog writes");
                ReplacedRootKeys::default()
            }
            Err(error) => return Err(failed(error)),
        };
        for id in &replaced.disabled {
            let successor = credentials.access_key_id.as_str();
            tracing::info!(target: AUDIT_LOG, access_key_id = id, successor, "administration: replaced root key disabled");
        }
        let works = store.root_key_problem(credentials, now).await.map_err(failed)?.is_none();
        Ok(Applied { key: Some(key), works, replaced })
    }
}

fn mark(data: &Path) {
    if let Err(error) = std::fs::File::create(data.join(MARK_NAME)) {
        tracing::warn!(%error, "cannot create the file {MARK_NAME} in the data directory");
    }
}

/// Whether this gateway creates the store's first root key. If several start at once on a new store, the first one does.
async fn sets_up_store(store: &Store, catalog: &Catalog) -> Result<bool, AdministrationError> {
    if !store.awaits_root_key().await? {
        return Ok(false);
    }
    // The gateways race to create an empty note. The winner creates the key, and the others wait for that key.
    if !catalog.is_shared() || notes::ROOT_KEY.save(catalog, 0, &bytes::Bytes::new()).await.is_ok_and(|is_first| is_first) {
        return Ok(true);
    }
    for _ in 0..WAIT_SECONDS {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if !store.awaits_root_key().await? {
            return Ok(false);
        }
    }
    // The first gateway exited before it had finished.
    Ok(true)
}

/// Creates a root key and saves it in the data directory, in the format of `AWS_SHARED_CREDENTIALS_FILE`.
fn make(data: &Path, random: &dyn Random) -> Result<RootKey, ServeError> {
    let file = data.join(FILE_NAME);
    let credentials = Credentials::generate(random);
    write(&file, &credentials).map_err(|error| ServeError(format!("cannot save the root key in {}: {error}", file.display())))?;
    Ok(RootKey { credentials, file: Some(file), is_new: true })
}

impl Applied {
    /// Names the root keys that this start has disabled, a configured key that does not work, and each earlier one that does. A
    /// slow catalog delays the start only briefly.
    pub async fn report(&self, admin: &Admin, data: &Path, format: LogFormat) {
        let with_new_secret = match &self.key {
            Some(key) if self.replaced.has_new_secret => Some(&key.credentials.access_key_id),
            _ => None,
        };
        if let Some(id) = with_new_secret {
            format.announce(&format!("The root key {id} has a new secret, which replaces the previous one."));
        }
        for id in &self.replaced.disabled {
            let enable = format!("`cairn admin key enable {}`", quoted(id));
            format.announce(&format!(
                "The root key {id} was replaced, and is now disabled. If clients still need it, run {enable}."
            ));
        }
        let check = async {
            let mut warnings = cairn_admin_client::root_key_warnings(&admin.root_keys().await.ok()?);
            for id in self.replaced.disabled.iter().chain(with_new_secret) {
                let filter = KeyFilter { created_by_key: Some(id.clone()), ..KeyFilter::default() };
                let created = Client::of_data(data).list(endpoints::ListKeys(filter)).await.ok()?;
                warnings.extend(cairn_admin_client::created_keys(id, &created));
            }
            Some(warnings)
        };
        let warnings = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(check)).await.ok().flatten();
        let unknown = || vec!["It is unknown which root keys work. `cairn status` checks again.".to_owned()];
        for warning in warnings.unwrap_or_else(unknown) {
            format.announce(&format!("WARNING: {warning}"));
        }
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

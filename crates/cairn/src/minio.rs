//! Recognizes the command line, the variables and the data of a MinIO server that Cairn replaces, and names the next step.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use cairn_config::command::quoted;
use cairn_config::value::listen_address;
use cairn_config::variable;
use cairn_disk::Environment;
use cairn_engines::ServeError;
use cairn_engines::embedded::with_timeout;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use futures::future::join_all;

use crate::cli::ServeOptions;
use crate::data_directory::{configured_locations, last_store};
use crate::root_key::{ID_VARIABLE, SECRET_VARIABLE, file_variable};

/// MinIO keeps its own metadata in this directory of each drive.
const SYSTEM_DIRECTORY: &str = ".minio.sys";
const GUIDE: &str = "docs/how-to/import-from-minio.md";
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The variables of MinIO's root credentials. Each also exists with the suffix `_FILE`.
const ROOT_VARIABLES: [&str; 4] = ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD", "MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];

/// An option of `cairn serve` that replaces variables of MinIO.
struct Equivalent {
    of_minio: &'static [&'static str],
    id: &'static str,
    step: &'static str,
}

const EQUIVALENTS: [Equivalent; 9] = [
    Equivalent { of_minio: &["MINIO_VOLUMES"], id: "data", step: "Set CAIRN_DATA to a new directory" },
    Equivalent { of_minio: &["MINIO_ADDRESS"], id: "s3.listen", step: "Set CAIRN_LISTEN" },
    Equivalent { of_minio: &["MINIO_CONSOLE_ADDRESS"], id: "console.listen", step: "Set CAIRN_CONSOLE_LISTEN" },
    Equivalent { of_minio: &["MINIO_BROWSER"], id: "console.listen", step: "CAIRN_CONSOLE_LISTEN=off disables the console" },
    Equivalent { of_minio: &["MINIO_BROWSER_REDIRECT_URL"], id: "console.url", step: "Set CAIRN_CONSOLE_URL" },
    Equivalent { of_minio: &["MINIO_SERVER_URL"], id: "s3.public_url", step: "Set CAIRN_PUBLIC_URL" },
    Equivalent { of_minio: &["MINIO_DOMAIN"], id: "s3.domains", step: "Set CAIRN_DOMAIN" },
    Equivalent {
        of_minio: &["MINIO_SITE_REGION", "MINIO_REGION", "MINIO_REGION_NAME"],
        id: "s3.region",
        step: "Set CAIRN_REGION",
    },
    Equivalent {
        of_minio: &["MINIO_DEFAULT_BUCKETS"],
        id: "buckets",
        step: "Set CAIRN_BUCKETS to the same list. There, public allows only downloads",
    },
];

/// Warns of each MinIO variable whose equivalent in Cairn is not set. This is not an error, because a gateway may share its
/// environment with a MinIO server.
pub fn warn_of_variables(options: &ServeOptions) {
    let warn = |mut names: Vec<String>, step: &str| {
        names.retain(|name| variable(name).is_some());
        if !names.is_empty() {
            tracing::warn!("Cairn ignores {}. {step}.", names.join(" and "));
        }
    };
    if variable(ID_VARIABLE).is_none() && variable(&file_variable(ID_VARIABLE)).is_none() {
        let names = ROOT_VARIABLES.iter().flat_map(|&name| [name.to_owned(), file_variable(name)]);
        warn(names.collect(), &format!("To choose the root key, set {ID_VARIABLE} and {SECRET_VARIABLE}"));
    }
    for equivalent in EQUIVALENTS.iter().filter(|equivalent| !options.sources.is_set(equivalent.id)) {
        warn(equivalent.of_minio.iter().map(ToString::to_string).collect(), equivalent.step);
    }
    // No option replaces this one.
    warn(
        vec!["MINIO_API_CORS_ALLOW_ORIGIN".to_owned()],
        "Each bucket has its own CORS rules, and allows no other origin without them. Set spec.cors in a manifest, or run \
         `cairn admin bucket set BUCKET --cors FILE`",
    );
}

/// Refuses to create a store among MinIO's files, where clients would find it empty. An existing store gets only a warning.
/// Changes nothing.
pub async fn check_directories(environment: &Environment, options: &ServeOptions) -> Result<(), ServeError> {
    let data = options.data.as_path();
    let mut minio_directory = if data.join(SYSTEM_DIRECTORY).exists() { Some(data) } else { None };
    let may_create = options.postgresql.connection.is_none() && last_store::may_create(data);
    // The caller reports invalid zones.
    let zones = if may_create { configured_locations(data, &options.zones, &options.file_zones).ok() } else { None };
    let mut creates_store = zones.is_some();
    let zones = zones.as_ref().map_or(&[][..], |zones| &zones[..]);
    let listings = join_all(zones.iter().map(|zone| list(environment, &zone.path))).await;
    for (zone, names) in zones.iter().zip(listings) {
        let has = |wanted: &str| names.iter().flatten().any(|name| name == wanted);
        // A disk that hangs may hold a store.
        let hangs = names.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::TimedOut);
        if hangs || has("identity") {
            creates_store = false;
        }
        if minio_directory.is_none() && has(SYSTEM_DIRECTORY) {
            minio_directory = Some(zone.path.as_path());
        }
    }
    let Some(directory) = minio_directory else { return Ok(()) };
    let found = format!("{} holds the data of a MinIO server ({SYSTEM_DIRECTORY}), which Cairn cannot read", directory.display());
    if !creates_store {
        tracing::warn!("{found}. To copy it into this store, run MinIO and import its buckets ({GUIDE}).");
        return Ok(());
    }
    let option = if directory == data { options.sources.name("data") } else { "--zone or in the configuration file" };
    Err(ServeError(format!(
        "{found}. Nothing was changed.\nGive Cairn a new volume, or set another directory with {option}. To keep the objects, \
         run MinIO beside Cairn and import its buckets ({GUIDE})."
    )))
}

async fn list(environment: &Environment, directory: &Path) -> std::io::Result<Vec<String>> {
    let disk = environment.disk.clone();
    let path = directory.to_owned();
    with_timeout(environment, LIST_TIMEOUT, async move { disk.read_directory(&path).await }).await
}

/// Replaces the tips of a usage error if the arguments are those of `minio server`.
pub fn explain(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let words: Vec<&str> = arguments.iter().skip(1).filter_map(|word| word.to_str()).collect();
    if matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument)
        && let Some(options) = translate(&words)
    {
        let tips = [
            format!("in place of MinIO's command line, use: cairn serve{options}"),
            "the container image needs no command: it serves from /data, with S3 on port 9000 and the console on 9002".to_owned(),
            format!("Cairn needs a new directory or volume, and imports MinIO's buckets over S3 ({GUIDE})"),
        ];
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()));
    }
    error
}

/// The options of `cairn serve` for a command line of MinIO. Only a local path and addresses are repeated, because a URL can
/// hold a password.
fn translate(words: &[&str]) -> Option<String> {
    let (["minio", "server", rest @ ..] | ["server" | "serve", rest @ ..]) = words else { return None };
    // MinIO listens on every address by default. A user who typed `cairn serve` has not asked for that.
    let mut listen = if words[0] == "serve" { None } else { Some(":9000") };
    let mut console = None;
    let mut drives = Vec::new();
    let mut rest = rest.iter().copied();
    while let Some(word) = rest.next() {
        let (flag, joined) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        let mut value = || joined.or_else(|| rest.next());
        match flag {
            "--address" => listen = value(),
            "--console-address" => console = value(),
            // These flags have no translation. Skip their value, so that it does not count as a drive.
            "--certs-dir" | "-S" | "--config-dir" | "-C" | "--ftp" | "--sftp" => _ = value(),
            "--quiet" | "--anonymous" | "--json" => {}
            _ if flag.starts_with('-') => return None,
            _ => drives.push(word),
        }
    }
    let data = match drives[..] {
        [] => return None,
        [drive] if drive.contains('/') && !drive.contains(['{', ':']) => quoted(drive),
        // After `serve`, anything but one local path is more likely a mistaken subcommand than a directory.
        _ if words[0] == "serve" => return None,
        _ => "DIR".to_owned(),
    };
    let address = |flag: &str, value: Option<&str>| match value {
        Some(value) if listen_address(value).is_ok() => format!(" {flag} {}", quoted(value)),
        _ => String::new(),
    };
    Some(format!(" --data {data}{}{}", address("--listen", listen), address("--console-listen", console)))
}

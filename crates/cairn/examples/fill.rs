//! Fills a bucket with millions of objects for `cargo xtask bench --size`, directly through the catalog. It opens a data
//! directory that no gateway is using (L10), so it cannot reach a running store. It is never shipped.
//!
//! Of N empty objects, N/10 have the prefix `many/` and the rest are spread over 90 prefixes `folder-NN/`, each followed by eight
//! digits. A delimited listing of the bucket's root therefore has 91 entries for any N, and one of them covers N/10 keys.
//! `crates/cairn-load/src/keys.rs` relies on these keys. With several versions per object, all objects are in `many/`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_catalog::{CloseSilentSessions, NewContent, OpenSession, PutVersion, VersionAttributes, WriteCondition};
use cairn_disk::Environment;
use cairn_engines::embedded::{EngineSettings, Engines};
use cairn_store::administration::Credentials;
use cairn_store::api::{Author, CreateBucket, ObjectOwnership, ObjectStore, Versioning};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::records::StorageClass;
use cairn_types::{BucketId, ETag, ObjectKey, ObjectMetadata, TenantId};
use clap::Parser;
use futures::stream::{self, StreamExt, TryStreamExt};

/// Fill a bucket of a data directory that is not in use. The root key comes from CAIRN_ROOT_ACCESS_KEY_ID and
/// CAIRN_ROOT_SECRET_ACCESS_KEY.
#[derive(Parser)]
struct CommandLine {
    /// The data directory; created if it is missing.
    #[arg(long)]
    data: PathBuf,
    /// The bucket; created if it is missing.
    #[arg(long)]
    bucket: String,
    /// The total number of object versions.
    #[arg(long)]
    objects: u64,
    /// Versions per object. More than one enables versioning.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    versions: u64,
    /// Put all objects into `many/`.
    #[arg(long)]
    one_folder: bool,
    /// The number of concurrent commits.
    #[arg(long = "at-once", default_value_t = 2048)]
    concurrency: usize,
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime.map_err(|error| error.to_string()).and_then(|runtime| runtime.block_on(fill(CommandLine::parse()))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("fill: {error}");
            ExitCode::FAILURE
        }
    }
}

fn to_message(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn fill(command: CommandLine) -> Result<(), String> {
    let environment = Environment::real();
    let mut locations = Vec::new();
    for name in ["geneva", "gland", "lucerne"] {
        locations.push(ZoneLocation { name: name.parse().map_err(to_message)?, path: command.data.join(name) });
    }
    std::fs::create_dir_all(&command.data).map_err(to_message)?;
    let locations = locations.try_into().map_err(|_| "expected three zones")?;
    let engines = Engines::open(&environment, &locations, EngineSettings::default()).await.map_err(to_message)?;
    let filled = put_objects(&environment, &engines, &command).await;
    // Close after an error too: the engines' threads panic if the runtime ends first.
    engines.close().await;
    filled
}

async fn put_objects(environment: &Environment, engines: &Engines, command: &CommandLine) -> Result<(), String> {
    let bucket = bucket(environment, engines, command).await?;
    let catalog = engines.catalog.as_ref();
    let session = catalog.open_session(OpenSession { gateway: "fill".to_owned() }).await.map_err(to_message)?;
    let keys = command.objects / command.versions;
    let many = if command.versions > 1 || command.one_folder { keys } else { keys / 10 };
    stream::iter(0..command.objects)
        .map(|number| async move {
            // The versions of an object are written far apart, as in a real bucket.
            let number = number % keys.max(1);
            let key = if number < many {
                format!("many/{number:08}")
            } else {
                let rest = number - many;
                format!("folder-{:02}/{:08}", rest % 90, rest / 90)
            };
            let key: ObjectKey = key.parse().map_err(to_message)?;
            let attributes = VersionAttributes {
                etag: ETag::of_bytes(u128::from(number).to_be_bytes()),
                checksum: None,
                metadata: ObjectMetadata {
                    content_type: Some(Bytes::from_static(b"application/octet-stream")),
                    ..ObjectMetadata::default()
                },
                tags: Vec::new(),
                storage_class: StorageClass::Standard,
                lock: None,
            };
            let content = NewContent::Inline(Bytes::new());
            let condition = WriteCondition::None;
            let put = catalog.commits().put_version(PutVersion {
                event: cairn_types::records::Event::Put,
                session,
                bucket,
                key,
                content,
                attributes,
                condition,
            });
            put.await.map_err(to_message)?;
            Ok::<_, String>(())
        })
        .buffer_unordered(command.concurrency.max(1))
        .try_collect::<()>()
        .await?;
    catalog.close_session(session).await.map_err(to_message)?;
    Ok(())
}

/// Creates the bucket and its owner, the root account, as a gateway would.
async fn bucket(environment: &Environment, engines: &Engines, command: &CommandLine) -> Result<BucketId, String> {
    let name = command.bucket.as_str();
    let keys = cairn_engines::master_key::load_or_make(engines).await.map_err(to_message)?;
    let store = Store::start(StoreParts {
        catalog: engines.catalog.clone(),
        zones: engines.zones(),
        random: environment.random.clone(),
        keys,
        config: StoreConfig::default(),
    });
    let variable = |name: &str| std::env::var(name).map_err(|error| format!("{name}: {error}"));
    let id = variable("CAIRN_ROOT_ACCESS_KEY_ID")?;
    let secret = variable("CAIRN_ROOT_SECRET_ACCESS_KEY")?;
    let root = Credentials::existing(&id, &secret).map_err(to_message)?;
    let account = store.ensure_root(&"default".parse().map_err(to_message)?, "root", &root).await.map_err(to_message)?;
    let found = store.bucket(TenantId::DEFAULT, name).await.map_err(to_message)?;
    let bucket = if let Some(bucket) = found {
        bucket
    } else {
        let name = name.parse().map_err(to_message)?;
        let request = CreateBucket {
            tenant: TenantId::DEFAULT,
            name,
            owner: account,
            tags: Vec::new(),
            config: Vec::new(),
            object_ownership: ObjectOwnership::default(),
            lock: None,
        };
        store.create_bucket(Author::TEST, request).await.map_err(to_message)?
    };
    if command.versions > 1 {
        store.set_versioning(Author::TEST, bucket.id, Versioning::Enabled).await.map_err(to_message)?;
    }
    store.stop(Duration::from_secs(10)).await;
    // The store has closed its session. Close those of earlier runs too.
    let silent_for = Duration::ZERO;
    engines.catalog.close_silent_sessions(CloseSilentSessions { silent_for }).await.map_err(to_message)?;
    Ok(bucket.id)
}

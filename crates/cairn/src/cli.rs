//! The command line, and the one declaration of every option of `cairn serve`.
//!
//! A declaration gives the flag (`long`), the variable (`env`) and the key in the configuration file (`id`). Its doc comment is
//! the text of `--help` and of `docs/reference/configuration.md`; the first paragraph must fit on one line of `-h`. Options that
//! few deployments need have `hide_short_help`. [`crate::config`] combines the three sources.

mod postgresql;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::lsm_tree::LsmTreeOptions;
use cairn_config::manual::{CompletionOptions, ManOptions};
use cairn_config::value::{InvalidValue, check_not_ambiguous, configured_rate_in, listen_address, region, size, size_in};
use cairn_config::value::{boolean, choice, count_in, duration, duration_in, format_duration, format_size};
use cairn_replica::compact::CompactionConfig;
use cairn_replica::jobs::deletion::DeletionConfig;
use cairn_replica::repair::RepairConfig;
use cairn_replica::scrub::ScrubConfig;
use cairn_s3::observe::{AccessLogConfig, AccessLogFilter, AccessLogFormat};
use cairn_store::jobs::conversion::ConversionConfig;
use cairn_types::ZoneName;
use cairn_types::records::StorageClass;
use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};

pub use self::postgresql::{PostgresqlFailover, PostgresqlOptions, PostgresqlReplication};
use crate::admin::command::{AdminOptions, CommonOptions, StatusOptions};
use crate::backup::BackupOptions;
use crate::cloudnativepg::CloudNativePgOptions;
use crate::cluster::ClusterCommand;
use crate::config::{DatabaseSettings, Sources, ZoneSettings};
use crate::data_directory::{DEFAULT_PATH, parse_zone};

use crate::limits::{LimitOptions, days};
use crate::logging::LogFormat;
use crate::manifests::options::DeclaredOptions;
use crate::master_key::command::MasterKeyOptions;
use crate::master_key::options::VaultOptions;
use crate::oidc::OidcOptions;
use crate::operator::cosi::CosiOptions;
use crate::operator::{GroupOptions, OperatorOptions};
use crate::promotion_gate::PromotionGateCommand;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

pub(crate) const STORE: &str = "Store";
const S3: &str = "S3 endpoint";
const CACHES: &str = "Caches and the embedded catalog";
const BACKGROUND: &str = "Background jobs";

const ROOT_KEY_HELP: &str = "Root key:
  Set CAIRN_ROOT_ACCESS_KEY_ID and CAIRN_ROOT_SECRET_ACCESS_KEY, or their _FILE forms, to choose it.
  Without them, Cairn generates a key and saves it as root-credentials in the data directory.";
const MORE_HELP: &str = "--help lists all options, with their CAIRN_* variables.";
const UNITS_HELP: &str =
    "Sizes take a unit: 10GB is 10 x 1000^3 bytes and 10GiB is 10 x 1024^3. Durations need one: 500ms, 90s, 1h, 7d.";

/// S3 object storage replicated across three datacentres.
#[derive(Debug, Parser)]
#[command(name = "cairn", version, about, propagate_version = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run an S3 gateway. By default it stores three zones under ./cairn-data and listens on 127.0.0.1:9000
    #[command(after_help = format!("{ROOT_KEY_HELP}\n\n{MORE_HELP}"))]
    #[command(after_long_help = format!("{ROOT_KEY_HELP}\n\n{UNITS_HELP}"))]
    Serve(ServeOptions),
    /// Show whether the data is safe, how full and how busy the store is, and what needs attention
    ///
    /// Exits with 3 if the store is not fully replicated, and with 1 if data is unreadable or writes are rejected.
    Status {
        #[command(flatten)]
        options: StatusOptions,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// Manage a running store: buckets, access keys, tenants, live requests, zones and upgrades
    Admin(AdminOptions),
    /// Back up the store while it serves, verify a backup, or restore one
    #[command(after_help = "A restore also needs the master key: cairn admin master-key export master.key")]
    Backup(BackupOptions),
    /// Wrap the keys of a master key file with Vault, or unwrap them
    #[command(after_help = "--help also lists the --vault-* options. `cairn admin master-key` shows and rotates a store's keys.")]
    #[command(name = "master-key-file")]
    MasterKey(MasterKeyOptions),
    /// Check a configuration, its storage and the gateway that runs on it, without changing anything
    Doctor(DoctorOptions),
    /// Validate Bucket manifests and cairn.toml files; needs no store
    ///
    /// It opens no file that a configuration names. It exits with 2 if a file has an error.
    Check(crate::check::CheckOptions),
    /// Set up a store on hosts in three datacentres
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Approve each promotion of a PostgreSQL server; runs beside Patroni
    #[command(subcommand)]
    PromotionGate(PromotionGateCommand),
    /// Run the Kubernetes operator, which creates a bucket and its credentials for each Bucket resource
    Operator(OperatorOptions),
    /// Print the CustomResourceDefinition of Bucket: cairn crd | kubectl apply --server-side -f -
    Crd(GroupOptions),
    /// Run the COSI driver, which provisions Kubernetes BucketClaims and BucketAccesses
    Cosi(CosiOptions),
    /// Check that the Helm chart can be applied safely; the chart's hook runs it
    #[command(hide = true)]
    ChartCheck(crate::operator::chart_check::ChartCheckOptions),
    /// Generate the Helm chart's Secrets; the chart's hook runs it
    #[command(hide = true)]
    ChartSecrets(crate::operator::chart_secrets::ChartSecretsOptions),
    /// Print the completion script for a shell
    Completion(CompletionOptions),
    /// Write a man page for each command to a directory
    Man(ManOptions),
}

/// The options of a gateway.
#[derive(Debug, Clone, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct ServeOptions {
    /// TOML configuration file. Flags and variables override it
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE", help_heading = STORE)]
    pub config: Option<PathBuf>,
    /// Data directory
    ///
    /// It holds the root key, the admin socket and, by default, the zones.
    #[arg(id = "data", long = "data", env = "CAIRN_DATA", value_name = "DIR", default_value = DEFAULT_PATH, help_heading = STORE)]
    pub data: PathBuf,
    /// A zone and its directory, such as a disk. Give all three or none
    #[arg(long = "zone", value_name = "NAME=DIR", value_parser = parse_zone, help_heading = STORE)]
    pub zones: Vec<(ZoneName, PathBuf)>,
    #[command(flatten)]
    pub declared: DeclaredOptions,
    /// The zone that this gateway runs in and reads from first
    #[arg(id = "own_zone", long = "own-zone", env = "CAIRN_OWN_ZONE", value_name = "NAME", help_heading = STORE)]
    #[arg(hide_short_help = true)]
    pub own_zone: Option<ZoneName>,
    /// Master key that all gateways share in clustered mode
    ///
    /// It encrypts the secrets in the catalog and the keys of encrypted objects. The file holds 64 hexadecimal digits, or a key
    /// that Vault has wrapped. For a rotation it holds several keys, one per line. An embedded store needs it only with Vault.
    #[arg(id = "master_key_file", long = "master-key-file", env = "CAIRN_MASTER_KEY_FILE", value_name = "FILE")]
    #[arg(help_heading = STORE, hide_short_help = true)]
    pub master_key_file: Option<PathBuf>,
    /// Encrypt every new object, if this gateway creates the store
    ///
    /// It has no effect on an existing store; use `cairn admin encryption enable` there. Losing the master key loses the
    /// encrypted objects.
    #[arg(id = "encrypt_new_store", long = "encrypt-new-store", env = "CAIRN_ENCRYPT_NEW_STORE", value_name = "BOOL")]
    #[arg(default_value_t = false, action = ArgAction::Set, value_parser = boolean, help_heading = STORE, hide_short_help = true)]
    pub encrypt_new_store: bool,
    /// Send notifications and replicate buckets
    ///
    /// Turn it off for a test copy of a store, which has the original's remotes. If no gateway delivers, changes wait without a
    /// limit.
    #[arg(id = "deliver_changes", long = "deliver-changes", env = "CAIRN_DELIVER_CHANGES", value_name = "BOOL")]
    #[arg(default_value_t = true, action = ArgAction::Set, value_parser = boolean, help_heading = STORE, hide_short_help = true)]
    pub deliver_changes: bool,
    /// Storage classes that are erasure-coded, such as GLACIER
    ///
    /// `cairn admin storage-class set` overrides this for a class. Conversion waits until each zone has three volume servers.
    #[arg(id = "erasure_coding.classes", long = "erasure-coded-class", env = "CAIRN_ERASURE_CODED_CLASS", value_name = "CLASS")]
    #[arg(value_delimiter = ',', value_parser = StorageClass::parse_typed, help_heading = STORE, hide_short_help = true)]
    pub erasure_coded_classes: Vec<StorageClass>,
    /// Erasure-code these classes even with fewer than three disks in a zone
    ///
    /// The loss of a zone and one more disk then loses their objects.
    #[arg(id = "erasure_coding.accept_shared_disks", long = "accept-shared-disks", env = "CAIRN_ACCEPT_SHARED_DISKS")]
    #[arg(value_name = "BOOL", default_value_t = false, action = ArgAction::Set, value_parser = boolean)]
    #[arg(help_heading = STORE, hide_short_help = true)]
    pub accept_shared_disks: bool,
    /// Serve a store that is marked as the source or the unfinished target of a migration
    ///
    /// The source lacks everything that was written to the target since. Use it on a target only if the source reports the
    /// migration as complete.
    #[arg(long, help_heading = STORE, hide_short_help = true)]
    pub serve_migrated: bool,
    /// Serve a restored copy of a PostgreSQL catalog without changing the SeaweedFS clusters
    ///
    /// Objects can be read and audited while the original store keeps running.
    #[arg(long, help_heading = STORE, hide_short_help = true)]
    pub test_backup: bool,

    /// Address of the S3 API
    #[arg(id = "s3.listen", long = "listen", env = "CAIRN_LISTEN", value_name = "ADDR:PORT", help_heading = S3)]
    #[arg(default_value = "127.0.0.1:9000", value_parser = listen_address)]
    pub listen: SocketAddr,
    /// Region that clients sign requests for
    #[arg(id = "s3.region", long = "region", env = "CAIRN_REGION", value_name = "NAME", help_heading = S3)]
    #[arg(default_value = "us-east-1", value_parser = region)]
    pub region: String,
    /// Base domains for virtual-hosted-style requests (BUCKET.DOMAIN)
    ///
    /// Path-style requests always work.
    #[arg(id = "s3.domains", long = "domain", env = "CAIRN_DOMAIN", value_name = "DOMAIN", help_heading = S3)]
    #[arg(value_delimiter = ',', value_parser = parse_domain)]
    pub domains: Vec<String>,
    /// Base domains for static websites (BUCKET.DOMAIN)
    ///
    /// Requests to them are anonymous. They must differ from the domains of the S3 API.
    #[arg(id = "s3.website_domains", long = "website-domain", env = "CAIRN_WEBSITE_DOMAIN", help_heading = S3)]
    #[arg(value_name = "DOMAIN", value_delimiter = ',', value_parser = parse_domain, hide_short_help = true)]
    pub website_domains: Vec<String>,
    /// URL at which clients reach the S3 API, if a proxy is in front of it
    ///
    /// The bucket URLs that `cairn admin` shows have its scheme, host and port. It does not affect requests.
    #[arg(id = "s3.public_url", long = "public-url", env = "CAIRN_PUBLIC_URL", value_name = "URL", help_heading = S3)]
    #[arg(hide_short_help = true)]
    pub public_url: Option<cairn_admin_server::PublicUrl>,
    /// Addresses or networks of the reverse proxies in front of this gateway
    ///
    /// For their requests, bucket policies take the client's address from X-Forwarded-For and its use of TLS from
    /// X-Forwarded-Proto. The proxies must set both headers. By default no proxy is trusted.
    #[arg(id = "s3.trusted_proxies", long = "trusted-proxy", env = "CAIRN_TRUSTED_PROXY", value_name = "CIDR")]
    #[arg(value_delimiter = ',', value_parser = cairn_s3::parse_network, help_heading = S3, hide_short_help = true)]
    pub trusted_proxies: Vec<cairn_s3::IpNet>,
    /// Second address of the S3 API, for load balancers that send the PROXY protocol. Off by default
    ///
    /// Every connection to it must start with a header of version 1 or 2, which names the client. It uses TLS if the first
    /// address does.
    #[arg(id = "s3.proxy_protocol_listen", long = "proxy-protocol-listen", env = "CAIRN_PROXY_PROTOCOL_LISTEN")]
    #[arg(value_name = "ADDR:PORT", value_parser = listen_address, help_heading = S3, hide_short_help = true)]
    pub proxy_protocol_listen: Option<SocketAddr>,
    /// Addresses or networks of the load balancers that may connect to that address
    ///
    /// Each can claim any client's address, so the list must contain no client.
    #[arg(id = "s3.proxy_protocol_from", long = "proxy-protocol-from", env = "CAIRN_PROXY_PROTOCOL_FROM", value_name = "CIDR")]
    #[arg(value_delimiter = ',', value_parser = cairn_s3::parse_balancer, help_heading = S3, hide_short_help = true)]
    pub proxy_protocol_from: Vec<cairn_s3::IpNet>,
    /// Certificate chain (PEM). Enables HTTPS
    #[arg(id = "s3.tls_cert", long = "tls-cert", env = "CAIRN_TLS_CERT", value_name = "FILE", help_heading = S3)]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of that certificate
    #[arg(id = "s3.tls_key", long = "tls-key", env = "CAIRN_TLS_KEY", value_name = "FILE", help_heading = S3)]
    pub tls_key: Option<PathBuf>,
    /// Object Ownership of new buckets whose request names none
    ///
    /// The default disables ACLs, as on AWS. `object-writer` enables them, for older applications that send `public-read` with
    /// their uploads. Existing buckets do not change.
    #[arg(id = "s3.default_object_ownership", long = "default-object-ownership", env = "CAIRN_DEFAULT_OBJECT_OWNERSHIP")]
    #[arg(value_name = "MODE", default_value = "bucket-owner-enforced", ignore_case = true)]
    #[arg(help_heading = S3, hide_short_help = true)]
    pub default_object_ownership: Ownership,
    /// Accept customer-provided encryption keys (SSE-C) without TLS
    ///
    /// By default they need TLS, or a client on loopback without a proxy.
    #[arg(id = "s3.allow_sse_c_without_tls", long = "allow-sse-c-without-tls", env = "CAIRN_ALLOW_SSE_C_WITHOUT_TLS")]
    #[arg(value_name = "BOOL", default_value_t = false, action = ArgAction::Set, value_parser = boolean)]
    #[arg(help_heading = S3, hide_short_help = true)]
    pub allow_sse_c_without_tls: bool,
    /// Maximum size of an object
    #[arg(id = "s3.max_object_size", long = "max-object-size", env = "CAIRN_MAX_OBJECT_SIZE", value_name = "SIZE")]
    #[arg(default_value = "5TiB", value_parser = size, help_heading = S3, hide_short_help = true)]
    pub max_object_size: u64,

    #[command(flatten)]
    pub monitoring: MonitoringOptions,
    #[command(flatten)]
    pub admin_api: AdminApiOptions,
    #[command(flatten)]
    pub console: ConsoleOptions,
    #[command(flatten)]
    pub sso: crate::sso::SsoOptions,
    #[command(flatten)]
    pub postgresql: PostgresqlOptions,
    #[command(flatten)]
    pub cloudnativepg: CloudNativePgOptions,
    #[command(flatten)]
    pub kubernetes: crate::placement::kubernetes::KubernetesOptions,
    #[command(flatten)]
    pub oidc: OidcOptions,
    #[command(flatten)]
    pub vault: VaultOptions,
    #[command(flatten)]
    pub backup: crate::backup::settings::BackupSettings,

    /// Memory budget, from which caches, buffers and thread limits are derived; 256MiB or more
    ///
    /// The default is the container's limit, or else the machine's memory. Sizes that are set explicitly keep their values.
    #[arg(id = "memory", long = "memory", env = "CAIRN_MEMORY", value_name = "SIZE")]
    #[arg(value_parser = parse_memory, help_heading = CACHES, hide_short_help = true)]
    pub memory: Option<u64>,
    /// Memory for cached chunks of large objects, up to 64GiB
    ///
    /// In clustered mode the default is an eighth of the memory budget, up to 4GiB. In embedded mode it is 0, because
    /// the page cache holds the zones' files.
    #[arg(id = "chunks.cache_size", long = "chunk-cache-size", env = "CAIRN_CHUNK_CACHE_SIZE", value_name = "SIZE")]
    #[arg(value_parser = size_in(0..=64 * GIB), help_heading = CACHES, hide_short_help = true)]
    pub chunk_cache_size: Option<u64>,
    /// Memory for cached catalog rows and small objects, shared by all zones; 8MiB to 64GiB. Embedded mode only
    ///
    /// The default follows the memory budget, and is 384MiB at 4GiB.
    #[arg(id = "catalog.cache_size", long = "catalog-cache-size", env = "CAIRN_CATALOG_CACHE_SIZE", value_name = "SIZE")]
    #[arg(value_parser = size_in(8 * MIB..=64 * GIB), help_heading = CACHES, hide_short_help = true)]
    pub catalog_cache_size: Option<u64>,
    /// A catalog read that makes no progress for this long is retried in another zone; 10ms to 1m. Embedded mode only
    #[arg(
        id = "catalog.read_timeout",
        long = "catalog-read-timeout",
        env = "CAIRN_CATALOG_READ_TIMEOUT",
        value_name = "DURATION"
    )]
    #[arg(default_value = "1s", value_parser = duration_in(Duration::from_millis(10)..=Duration::from_mins(1)))]
    #[arg(help_heading = CACHES, hide_short_help = true)]
    pub catalog_read_timeout: Duration,
    /// Maximum concurrent listings per zone, each of which occupies a thread; 1 to 32. Embedded mode only
    ///
    /// The default follows the memory budget, and is 16 from 4GiB.
    #[arg(id = "catalog.listings_max", long = "listings-max", env = "CAIRN_LISTINGS_MAX", value_name = "COUNT")]
    #[arg(value_parser = count_in(1..=32_usize), help_heading = CACHES, hide_short_help = true)]
    pub listings_max: Option<usize>,

    /// How long a bucket that was deleted with its contents can be restored from the trash; up to 3650d
    #[arg(id = "trash.retention", long = "trash-retention", env = "CAIRN_TRASH_RETENTION", value_name = "DURATION")]
    #[arg(default_value = "7d", value_parser = duration_in(Duration::ZERO..=days(3650)))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub trash_retention: Duration,
    /// How long `bucket rewind` can bring back a deleted or overwritten object, unless its bucket has its own period; up to 365d,
    /// or none. A shorter period permanently deletes the older kept versions
    #[arg(id = "undo.period", long = "undo-period", env = "CAIRN_UNDO_PERIOD", value_name = "DURATION")]
    #[arg(default_value = "1d", value_parser = cairn_admin_client::arguments::undo_period)]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub undo_period: Duration,
    /// How long the bucket history keeps a deletion or a change of settings; 1s to 3650d
    #[arg(id = "history.retention", long = "history-retention", env = "CAIRN_HISTORY_RETENTION", value_name = "DURATION")]
    #[arg(default_value = "30d", value_parser = parse_history_retention)]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub history_retention: Duration,
    /// Maximum size of one tenant's bucket history in the catalog, and again of its overwrites; 64KiB to 1GiB
    #[arg(id = "history.size", long = "history-size", env = "CAIRN_HISTORY_SIZE", value_name = "SIZE")]
    #[arg(default_value = "64MiB", value_parser = size_in(MIB / 16..=GIB), help_heading = BACKGROUND, hide_short_help = true)]
    pub history_size: u64,
    /// How long a line of a bucket's server access log waits to share an object with others; 1s to 4m
    ///
    /// A gateway that crashes loses the lines of this long.
    #[arg(id = "bucket_log.interval", long = "bucket-log-interval", env = "CAIRN_BUCKET_LOG_INTERVAL", value_name = "DURATION")]
    #[arg(default_value = "1m", value_parser = duration_in(Duration::from_secs(1)..=Duration::from_mins(4)))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub bucket_log_interval: Duration,
    /// Maximum lifecycle actions per second in each catalog database; 1 to 1000000. Scanning 20 versions counts as one
    #[arg(
        id = "lifecycle.actions_per_second",
        long = "lifecycle-actions-per-second",
        env = "CAIRN_LIFECYCLE_ACTIONS_PER_SECOND"
    )]
    #[arg(value_name = "COUNT", default_value_t = 1000, value_parser = count_in(1..=1_000_000_u64))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub lifecycle_actions_per_second: u64,
    /// Length of a day in lifecycle rules; 100ms to 1d. For tests only: a shorter day deletes data early in every bucket
    #[arg(id = "lifecycle.day", long = "lifecycle-day", env = "CAIRN_LIFECYCLE_DAY", value_name = "DURATION")]
    #[arg(default_value = "1d", value_parser = duration_in(Duration::from_millis(100)..=days(1)))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub lifecycle_day: Duration,
    /// How long deleted or overwritten data stays on disk for reads that are in progress; 10s to 7d
    ///
    /// A zone that is short of space waits only for a period that is longer than the default.
    #[arg(
        id = "garbage.grace_period",
        long = "garbage-grace-period",
        env = "CAIRN_GARBAGE_GRACE_PERIOD",
        value_name = "DURATION"
    )]
    #[arg(default_value = "1h", value_parser = duration_in(Duration::from_secs(10)..=days(7)))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub garbage_grace_period: Duration,
    /// Chunks that garbage collection deletes per second, per zone and catalog database; 1 to 1000000
    ///
    /// The rate rises while there is a backlog. A zone that is low on space has no limit.
    #[arg(id = "garbage.deletes_per_second", long = "garbage-deletes-per-second", env = "CAIRN_GARBAGE_DELETES_PER_SECOND")]
    #[arg(default_value_t = DeletionConfig::default().deletes_per_second, value_parser = count_in(1..=1_000_000_u64))]
    #[arg(value_name = "COUNT", help_heading = BACKGROUND, hide_short_help = true)]
    pub garbage_deletes_per_second: u64,
    /// Chunks that compaction moves per second, per zone and catalog database; 1 to 1000000
    ///
    /// The rate rises while there is a backlog. All zones together move at most 16 MiB/s.
    #[arg(id = "garbage.moves_per_second", long = "garbage-moves-per-second", env = "CAIRN_GARBAGE_MOVES_PER_SECOND")]
    #[arg(default_value_t = CompactionConfig::default().moves_per_second, value_parser = count_in(1..=1_000_000_u64))]
    #[arg(value_name = "COUNT", help_heading = BACKGROUND, hide_short_help = true)]
    pub garbage_moves_per_second: u64,
    /// Bytes per second that each gateway copies to restore missing copies or to drain a server, per catalog database; 1MiB to
    /// 64GiB
    ///
    /// Unless this option is set, repair exceeds the default while the latency of clients holds.
    #[arg(id = "repair.rate", long = "repair-rate", env = "CAIRN_REPAIR_RATE", value_name = "SIZE")]
    #[arg(default_value = format_size(RepairConfig::default().bytes_per_second), value_parser = configured_rate_in(MIB..=64 * GIB))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub repair_rate: u64,
    /// Bytes per second that each gateway converts between replication and erasure coding, per catalog database; 1MiB to 64GiB
    #[arg(id = "erasure_coding.conversion_rate", long = "conversion-rate", env = "CAIRN_CONVERSION_RATE", value_name = "SIZE")]
    #[arg(default_value = format_size(ConversionConfig::default().bytes_per_second), value_parser = configured_rate_in(MIB..=64 * GIB))]
    #[arg(help_heading = BACKGROUND, hide_short_help = true)]
    pub conversion_rate: u64,
    /// Time in which the scrub reads every chunk once. Its rate follows from this, and is at least 16MiB per second; 1m to 3650d
    #[arg(id = "scrub.period", long = "scrub-period", env = "CAIRN_SCRUB_PERIOD", value_name = "DURATION")]
    #[arg(default_value = format_duration(ScrubConfig::default().period))]
    #[arg(value_parser = duration_in(Duration::from_secs(60)..=days(3650)), help_heading = BACKGROUND, hide_short_help = true)]
    pub scrub_period: Duration,
    /// Fixed bytes per second that the scrub reads from all zones together, per catalog database; 1MiB to 64GiB. By default the
    /// rate follows from the period
    #[arg(id = "scrub.rate", long = "scrub-rate", env = "CAIRN_SCRUB_RATE", value_name = "SIZE")]
    #[arg(value_parser = configured_rate_in(MIB..=64 * GIB), help_heading = BACKGROUND, hide_short_help = true)]
    pub scrub_rate: Option<u64>,
    /// Bytes per second that the scrub reads from each zone's catalog files; 1MiB to 4000MiB. Embedded mode only
    #[arg(id = "scrub.catalog_rate", long = "scrub-catalog-rate", env = "CAIRN_SCRUB_CATALOG_RATE", value_name = "SIZE")]
    #[arg(default_value = format_size(LsmTreeOptions::default().scrub_bytes_per_second.into()))]
    #[arg(value_parser = configured_rate_in(MIB..=4000 * MIB), help_heading = BACKGROUND, hide_short_help = true)]
    pub scrub_catalog_rate: u64,
    /// Time between the end of one scrub pass and the start of the next, for chunks and for the catalog; 1s to 365d. By default
    /// a tenth of the period, and at most 1d
    #[arg(id = "scrub.interval", long = "scrub-interval", env = "CAIRN_SCRUB_INTERVAL", value_name = "DURATION")]
    #[arg(value_parser = duration_in(Duration::from_secs(1)..=days(365)), help_heading = BACKGROUND, hide_short_help = true)]
    pub scrub_interval: Option<Duration>,

    #[command(flatten)]
    pub limits: LimitOptions,

    /// The `[[zones]]` of the configuration file, in file order.
    #[arg(skip)]
    pub file_zones: Vec<ZoneSettings>,
    /// The `[[additional_databases]]` of the configuration file, in file order.
    #[arg(skip)]
    pub file_databases: Vec<DatabaseSettings>,
    /// Where each option was set, for error messages.
    #[arg(skip)]
    pub sources: Sources,
}

const DOCTOR: &str = "Checks";

/// Options of `cairn doctor`.
#[derive(Debug, Clone, Args)]
pub struct DoctorOptions {
    /// The same options and variables as `cairn serve`.
    #[command(flatten)]
    pub serve: ServeOptions,
    /// Print the findings as JSON.
    #[arg(long, help_heading = DOCTOR)]
    pub json: bool,
    /// Time each disk or volume server and the catalog, instead of the other checks
    ///
    /// The test marks the slow ones. It writes up to 20 MiB to each disk and removes it, and is safe while the store serves.
    #[arg(long, help_heading = DOCTOR)]
    pub hardware: bool,
    /// With --hardware: test only this zone, this volume server (HOST:PORT), or "catalog"
    #[arg(long, value_name = "NAME", requires = "hardware", help_heading = DOCTOR)]
    pub only: Option<String>,
    /// With --hardware: stop after this time, and report the rest as unknown; 10min by default
    #[arg(long, value_name = "DURATION", requires = "hardware", help_heading = DOCTOR)]
    #[arg(value_parser = duration_in(Duration::from_secs(1)..=days(1)))]
    pub timeout: Option<Duration>,
}

/// Options that have no effect without another one: the first of each pair requires the second.
const REQUIREMENTS: [(&str, &str); 15] = [
    ("s3.proxy_protocol_listen", "s3.proxy_protocol_from"),
    ("s3.proxy_protocol_from", "s3.proxy_protocol_listen"),
    ("s3.tls_cert", "s3.tls_key"),
    ("s3.tls_key", "s3.tls_cert"),
    ("admin_api.tls_cert", "admin_api.tls_key"),
    ("admin_api.tls_key", "admin_api.tls_cert"),
    ("admin_api.tls_cert", "admin_api.listen"),
    ("admin_api.token_file", "admin_api.listen"),
    ("admin_api.client_ca", "admin_api.listen"),
    // An administrator who forgets the connection string must not get an embedded store instead.
    ("postgresql.password_file", "postgresql.connection"),
    ("postgresql.ca", "postgresql.connection"),
    ("patroni.etcd", "postgresql.connection"),
    ("patroni.etcd_ca", "postgresql.connection"),
    ("patroni.etcd_cert", "patroni.etcd"),
    ("patroni.etcd_user", "patroni.etcd"),
];

impl ServeOptions {
    /// The time between two scrub passes.
    pub fn scrub_pause(&self) -> Duration {
        self.scrub_interval.unwrap_or(ScrubConfig::default().pause.min(self.scrub_period / 10))
    }

    /// Validates the options that depend on each other, whichever source set them.
    pub fn check(&self) -> Result<(), String> {
        self.sources.require(&REQUIREMENTS)?;
        self.sources.require(&crate::oidc::REQUIREMENTS)?;
        self.sources.require(&crate::sso::REQUIREMENTS)?;
        self.sources.require(&crate::cloudnativepg::REQUIREMENTS)?;
        self.sources.require(&crate::placement::kubernetes::REQUIREMENTS)?;
        self.sources.require(&crate::master_key::options::REQUIREMENTS)?;
        self.sources.require(&crate::backup::settings::REQUIREMENTS)?;
        self.backup.check()?;
        self.declared.bucket_list(&self.sources)?;
        let is_api_domain = |domain: &&String| self.domains.iter().any(|api| !api.is_empty() && api.eq_ignore_ascii_case(domain));
        if let Some(domain) = self.website_domains.iter().find(is_api_domain) {
            let api = self.sources.name("s3.domains");
            let website = self.sources.name("s3.website_domains");
            return Err(format!("{domain} is in both {api} and {website}; give websites a domain of their own"));
        }
        let database = self.sources.name("postgresql.connection");
        let has_database = self.postgresql.connection.is_some();
        let has_clusters = self.file_zones.iter().any(|zone| zone.cluster.is_some());
        if !has_database && !self.file_databases.is_empty() {
            return Err(format!("additional catalog databases need a first one; set {database}"));
        }
        // A store is either embedded or clustered, never a mix.
        if has_clusters && !has_database {
            return Err(format!("zones on SeaweedFS need a catalog on PostgreSQL; set {database}"));
        }
        if has_database && !has_clusters {
            return Err(format!(
                "{database} is set, but the zones are directories. A catalog on PostgreSQL needs zones on SeaweedFS: list their \
                 masters in the configuration file (docs/getting-started/three-datacentres.md)"
            ));
        }
        if has_database && self.master_key_file.is_none() {
            let key = self.sources.name("master_key_file");
            return Err(format!("all gateways of a clustered store share one master key; set {key}"));
        }
        Ok(())
    }
}

/// An Object Ownership mode. The aliases are its names in the S3 API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Ownership {
    #[value(alias = "BucketOwnerEnforced")]
    BucketOwnerEnforced,
    #[value(alias = "BucketOwnerPreferred")]
    BucketOwnerPreferred,
    #[value(alias = "ObjectWriter")]
    ObjectWriter,
}

impl From<Ownership> for cairn_store::api::ObjectOwnership {
    fn from(ownership: Ownership) -> Self {
        match ownership {
            Ownership::BucketOwnerEnforced => Self::BucketOwnerEnforced,
            Ownership::BucketOwnerPreferred => Self::BucketOwnerPreferred,
            Ownership::ObjectWriter => Self::ObjectWriter,
        }
    }
}

/// The admin API's network listener. The Unix socket is always available.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Admin API over the network")]
pub struct AdminApiOptions {
    /// Address of the admin API (TLS only). Off by default
    #[arg(id = "admin_api.listen", long = "admin-api-listen", env = "CAIRN_ADMIN_API_LISTEN", value_name = "ADDR:PORT")]
    #[arg(value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Certificate chain (PEM) of the admin API. Defaults to the S3 certificate
    #[arg(id = "admin_api.tls_cert", long = "admin-api-tls-cert", env = "CAIRN_ADMIN_API_TLS_CERT", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of that certificate
    #[arg(id = "admin_api.tls_key", long = "admin-api-tls-key", env = "CAIRN_ADMIN_API_TLS_KEY", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub tls_key: Option<PathBuf>,
    /// Accepted bearer tokens, one per line
    ///
    /// To pass them without a file, set CAIRN_ADMIN_API_TOKEN instead.
    #[arg(id = "admin_api.token_file", long = "admin-api-token-file", env = "CAIRN_ADMIN_API_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// CA certificate (PEM) whose client certificates are accepted
    #[arg(id = "admin_api.client_ca", long = "admin-api-client-ca", env = "CAIRN_ADMIN_API_CLIENT_CA", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub client_ca: Option<PathBuf>,
}

/// The web console.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Web console")]
pub struct ConsoleOptions {
    /// Address of the console, or off
    ///
    /// The console uses the S3 certificate if there is one. Signing in from another machine requires TLS, here or at a trusted
    /// proxy. If the default port is taken, the gateway starts without the console.
    #[arg(id = "console.listen", long = "console-listen", env = "CAIRN_CONSOLE_LISTEN", value_name = "ADDR:PORT")]
    #[arg(default_value = "127.0.0.1:9002", value_parser = parse_listen)]
    pub listen: Listen,
    /// Accept HTTP from a port published on localhost
    ///
    /// Set it for a container whose console port is published only on the host's loopback address, as with
    /// `-p 127.0.0.1:9002:9002`. The console then accepts plain HTTP for the host name localhost from every peer, including
    /// other containers. Signing in still needs credentials.
    #[arg(id = "console.published_on_localhost", long = "console-published-on-localhost")]
    #[arg(env = "CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST", value_name = "BOOL", default_value_t = false)]
    #[arg(action = ArgAction::Set, value_parser = boolean, hide_short_help = true)]
    pub published_on_localhost: bool,
    /// URL at which browsers reach the console, if it differs from the listen address
    ///
    /// The links of `cairn admin console` start with it.
    #[arg(id = "console.url", long = "console-url", env = "CAIRN_CONSOLE_URL", value_name = "URL", hide_short_help = true)]
    pub url: Option<cairn_admin_server::PublicUrl>,
}

/// An address, or `None` for `off`.
#[derive(Debug, Clone, Copy)]
pub struct Listen(pub Option<SocketAddr>);

fn parse_listen(text: &str) -> Result<Listen, String> {
    match listen_address(text) {
        Ok(address) => Ok(Listen(Some(address))),
        Err(_) if matches!(boolean(text), Ok(false)) => Ok(Listen(None)),
        Err(error) => Err(format!("{error}, or off")),
    }
}

/// Health checks, metrics and logs.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Health checks, metrics and logs")]
pub struct MonitoringOptions {
    /// Address of /healthz and /readyz. Off by default
    #[arg(id = "health.listen", long = "health-listen", env = "CAIRN_HEALTH_LISTEN", value_name = "ADDR:PORT")]
    #[arg(value_parser = listen_address)]
    pub health_listen: Option<SocketAddr>,
    /// Address of /metrics for Prometheus. Off by default
    ///
    /// The endpoint has no authentication and shows tenant and bucket names.
    #[arg(id = "metrics.listen", long = "metrics-listen", env = "CAIRN_METRICS_LISTEN", value_name = "ADDR:PORT")]
    #[arg(value_parser = listen_address)]
    pub metrics_listen: Option<SocketAddr>,
    /// Number of buckets that get their own metrics, in order of first use; up to 100000
    ///
    /// All other buckets are counted under the name _other.
    #[arg(id = "metrics.buckets", long = "metrics-buckets", env = "CAIRN_METRICS_BUCKETS", value_name = "COUNT")]
    #[arg(default_value_t = 100, value_parser = count_in(0..=100_000_usize), hide_short_help = true)]
    pub metrics_buckets: usize,
    /// Log format: text or json
    ///
    /// With json, each line is one object.
    #[arg(id = "log.format", long = "log-format", env = "CAIRN_LOG_FORMAT", value_name = "FORMAT")]
    #[arg(default_value = "text", value_parser = choice::<LogFormat>(), hide_possible_values = true)]
    pub log_format: LogFormat,
    /// Log none, errors, changes or all requests
    ///
    /// changes includes errors and every request that may have modified something. Slow requests are always logged.
    #[arg(id = "log.access", long = "access-log", env = "CAIRN_ACCESS_LOG", value_name = "LEVEL")]
    #[arg(default_value = "none", value_parser = choice::<AccessLogLevel>(), hide_possible_values = true)]
    pub access_log: AccessLogLevel,
    /// Log only one in this many successful requests. Errors and slow requests are never sampled
    #[arg(id = "log.access_one_in", long = "access-log-one-in", env = "CAIRN_ACCESS_LOG_ONE_IN", value_name = "COUNT")]
    #[arg(default_value_t = 1, value_parser = count_in(1..=u64::MAX), hide_short_help = true)]
    pub access_log_one_in: u64,
    /// A request is slow if it takes longer than this plus one second per 4 MiB of body
    #[arg(id = "log.slow_request_threshold", long = "slow-request-threshold", env = "CAIRN_SLOW_REQUEST_THRESHOLD")]
    #[arg(value_name = "DURATION", default_value = "5s", value_parser = duration, hide_short_help = true)]
    pub slow_request_threshold: Duration,
}

/// Which requests the access log records, besides slow ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum AccessLogLevel {
    None,
    Errors,
    Changes,
    All,
}

impl MonitoringOptions {
    pub fn access_log(&self) -> AccessLogConfig {
        AccessLogConfig {
            which: match self.access_log {
                AccessLogLevel::None => AccessLogFilter::None,
                AccessLogLevel::Errors => AccessLogFilter::Errors,
                AccessLogLevel::Changes => AccessLogFilter::Changes,
                AccessLogLevel::All => AccessLogFilter::All,
            },
            form: match self.log_format {
                LogFormat::Text => AccessLogFormat::Logfmt,
                LogFormat::Json => AccessLogFormat::Json,
            },
            one_in: self.access_log_one_in,
            slow_after: self.slow_request_threshold,
            ..AccessLogConfig::default()
        }
    }
}

/// Rejects a domain that no request can match, such as one with a port: hosts are matched without their port. With such a domain,
/// a virtual-hosted `PUT /key` would be taken as path-style, and would create a bucket `key`.
fn parse_domain(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if text.starts_with('.') || !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)) {
        return Err("expected a name without a scheme, a port or a wildcard, such as s3.example.org");
    }
    // DNS writes a final dot, and clients do not send it.
    Ok(text.strip_suffix('.').unwrap_or(text).to_owned())
}

fn parse_history_retention(text: &str) -> Result<Duration, InvalidValue> {
    check_not_ambiguous(text)?;
    duration_in(Duration::from_secs(1)..=days(3650))(text)
}

/// Accepts 16 MiB or more, although the errors name the supported minimum of 256 MiB. A budget between the two only causes a
/// warning.
fn parse_memory(text: &str) -> Result<u64, String> {
    match size(text).map_err(|error| error.to_string())? {
        bytes if bytes >= 16 * MIB => Ok(bytes),
        _ if text.contains(char::is_alphabetic) => Err("expected 256MiB or more".to_owned()),
        _ => Err("expected 256MiB or more; add a unit such as MiB or GiB, because a bare number means bytes".to_owned()),
    }
}

//! Parses `cairn admin` and dispatches to the commands in `cairn-admin-client`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::arguments::Confirmation;
use cairn_admin_client::commands::{
    account, audit, bucket, catalog, encryption, explain, key, lifecycle, loss, migrate, role, tenant, upgrade, usage, zone,
};
use cairn_admin_client::commands::{
    changes, console, domain, import, job, public_access, remote, replication, storage_class, usage_history,
};
use cairn_admin_client::commands::{entity, person, status, trace, trash, usage_prefixes};
use cairn_admin_client::endpoint::{CertificateFiles, Endpoint, EndpointFiles, TOKEN_VARIABLE};
use cairn_admin_client::output::Output;
use cairn_admin_client::{Client, ClientResult};
use cairn_admin_server::{openapi_document, openapi_text};
use cairn_types::ZoneName;
use clap::{Args, Subcommand};

use super::export::{self, ZoneExportOptions};
use super::{adopt, choose};
use crate::config::ZoneSettings;
use crate::data_directory::{DEFAULT_PATH, directories, parse_zone};
use crate::manifests;
use crate::manifests::command::{ApplyOptions, ExportOptions};
use crate::master_key::ExportedKeyOptions;

const CONNECTION: &str = "Connection";
const OUTPUT: &str = "Output";
const REPLACE_A_DISK: &str =
    "To replace a disk of an embedded store, mount an empty one at the zone's path, and run `cairn admin zone wait`.";

/// The options of `cairn admin`.
#[derive(Debug, Clone, Args)]
pub struct AdminOptions {
    #[command(flatten)]
    pub common: CommonOptions,
    /// The zones of the configuration file.
    #[arg(skip)]
    pub file_zones: Vec<ZoneSettings>,
    /// What is wrong with a value that would be sent as it was typed.
    #[arg(skip)]
    pub invalid_value: Option<String>,
    #[command(subcommand)]
    pub command: AdminCommand,
}

/// The options of `cairn status`.
#[derive(Debug, Clone, Args)]
pub struct StatusOptions {
    /// Check only whether the gateway is ready, as /readyz does, and exit with 0 or 1. A degraded store is ready
    #[arg(long)]
    pub ready: bool,
}

/// The options that `cairn status` shares.
#[derive(Debug, Clone, Args)]
pub struct CommonOptions {
    /// The gateway's configuration file, which supplies the data directory and the zones
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub config: Option<PathBuf>,
    /// Data directory of the local gateway, which holds its admin socket; ignored with --admin-endpoint
    #[arg(long, env = "CAIRN_DATA", value_name = "DIR", default_value = DEFAULT_PATH, global = true, help_heading = CONNECTION)]
    pub data: PathBuf,
    /// URL of a remote gateway's --admin-api-listen address, such as https://cairn.example:9443
    #[arg(long, env = "CAIRN_ADMIN_ENDPOINT", value_name = "URL", global = true, help_heading = CONNECTION)]
    pub admin_endpoint: Option<String>,
    /// File with the token for the remote gateway; or set CAIRN_ADMIN_TOKEN to the token itself
    #[arg(long, env = "CAIRN_ADMIN_TOKEN_FILE", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub token_file: Option<PathBuf>,
    /// CA certificate (PEM) used to verify the remote gateway [default: the system's CAs]
    #[arg(long, env = "CAIRN_ADMIN_CA_CERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub ca_cert: Option<PathBuf>,
    /// Client certificate (PEM) for the remote gateway
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_CERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_KEY", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub client_key: Option<PathBuf>,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "text", global = true, help_heading = OUTPUT)]
    #[arg(value_parser = cairn_config::value::choice::<Output>())]
    pub output: Output,
    /// Print the result as JSON
    #[arg(long, global = true, help_heading = OUTPUT, conflicts_with = "output")]
    pub json: bool,
}

/// The subcommands of `cairn admin`.
#[derive(Debug, Clone, Subcommand)]
pub enum AdminCommand {
    /// The same as `cairn status`
    #[command(hide = true)]
    Status(StatusOptions),
    /// Show the state of the zones, and replace a lost disk or zone
    #[command(subcommand, after_help = REPLACE_A_DISK)]
    Zone(ZoneCommand),
    /// Check the catalog, choose its primary, and record a restore or its review
    #[command(subcommand)]
    Catalog(catalog::CatalogCommand),
    /// Print a one-time link that signs you in to the web console as an administrator
    Console {
        /// Make the link for an administrator of only this tenant, such as a customer [default: your own authority]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Create, disable and delete the access keys of S3 clients
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Manage users, whose keys get their permissions from policies that can be changed
    User(entity::InOneTenant<entity::UserCommand>),
    /// Manage groups of users
    Group(entity::InOneTenant<entity::GroupCommand>),
    /// Manage the policies that users and groups can have attached
    Policy(entity::InOneTenant<entity::PolicyCommand>),
    /// Manage the people who use the console through single sign-on
    #[command(subcommand)]
    Person(person::PersonCommand),
    /// Manage roles, which give workloads temporary credentials for an OpenID Connect token
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// Manage tenants, which are isolated namespaces of buckets and keys
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Manage accounts, the owners of buckets in ACLs and policies; most stores need only "root"
    #[command(subcommand)]
    Account(account::AccountCommand),
    /// Create, list, publish and delete buckets, set their quotas, and see who deleted an object
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Create and update buckets and their keys from Bucket manifests
    ///
    /// Without --apply, it only shows the difference. It never deletes a bucket.
    Apply(ApplyOptions),
    /// Print the Bucket manifests of existing buckets, without secrets
    Export(ExportOptions),
    /// List, restore and purge deleted buckets
    #[command(subcommand)]
    Trash(trash::TrashCommand),
    /// Define outside services: S3 services, webhooks and Kafka topics
    #[command(subcommand)]
    Remote(remote::RemoteCommand),
    /// Show the delivery of event notifications
    #[command(subcommand)]
    Notification(changes::NotificationCommand),
    /// Show and check the replication of buckets to other S3 services
    #[command(subcommand)]
    Replication(replication::ReplicationCommand),
    /// Move buckets and users in from MinIO, SeaweedFS or another S3 service
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// List the storage classes, and choose erasure coding or replication for each
    #[command(subcommand)]
    StorageClass(storage_class::StorageClassCommand),
    /// List and pause background jobs, and set their rates
    #[command(subcommand)]
    Job(job::JobCommand),
    /// List the objects that cannot be read, and accept their loss
    #[command(subcommand)]
    Loss(loss::LossCommand),
    /// Expire old objects with lifecycle rules
    #[command(subcommand)]
    Lifecycle(lifecycle::LifecycleCommand),
    /// Explain why a request is allowed or denied
    #[command(subcommand)]
    Access(explain::AccessCommand),
    /// Show the requests of all gateways as they finish, and why they failed or were slow
    ///
    /// A request appears when it ends, even if it began before the trace. With --json, each request is one line.
    Trace(Box<trace::TraceOptions>),
    /// Show or change whether the store encrypts every new object
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Manage the named encryption keys that clients choose with SSE-KMS
    #[command(subcommand)]
    Kms(encryption::KmsCommand),
    /// Show and rotate the master key, which protects access keys and encrypted objects
    #[command(subcommand)]
    MasterKey(encryption::MasterKeyCommand),
    /// Serve buckets on custom domains
    #[command(subcommand)]
    Domain(domain::DomainCommand),
    /// Block public access for the service, a tenant or a bucket
    #[command(subcommand)]
    PublicAccess(public_access::PublicAccessCommand),
    /// Show the space that tenants, buckets and prefixes use, or with --from their usage over time
    Usage {
        /// Show only this tenant
        #[arg(long)]
        tenant: Option<String>,
        /// The time range.
        #[command(flatten)]
        history: usage_history::HistoryOptions,
        /// With --bucket, look into this prefix, such as logs/
        #[arg(long, requires = "bucket", conflicts_with = "from", value_parser = cairn_admin_client::arguments::prefix)]
        prefix: Option<String>,
    },
    /// Verify every copy of the stored data
    #[command(subcommand)]
    DataAudit(audit::AuditCommand),
    /// Migrate a running store between embedded and clustered mode
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Check and finalize a rolling upgrade
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Print the OpenAPI document of the admin API; needs no running gateway
    #[command(hide = true)]
    Openapi,
}

/// The subcommands of `cairn admin zone`.
#[derive(Debug, Clone, Subcommand)]
pub enum ZoneCommand {
    #[command(flatten)]
    Online(zone::ZoneCommand),
    /// Accept a zone directory that is no longer a mount point
    ///
    /// Cairn rejects such a directory, because the usual cause is a failed mount. Use this command if you moved the zone on
    /// purpose. Stop the gateway first. Without --apply, this is a dry run.
    AdoptDirectory {
        /// The zones to adopt; name all moved zones in one command
        #[arg(required = true, value_name = "ZONE")]
        names: Vec<ZoneName>,
        #[command(flatten)]
        options: OfflineOptions,
    },
    /// Choose which history to keep when the zone directories disagree, or only one is left
    ///
    /// Zones disagree when some are from a backup or a copy of the store. The command sets the other zones' contents aside, and
    /// the next start rebuilds those zones. Stop the gateway first. Without --apply, this is a dry run that shows how much
    /// data the choice abandons.
    #[command(mut_arg("apply", |apply| apply.requires("name")))]
    ChooseHistory {
        /// A zone that holds the history to keep; omit it to list the histories
        #[arg(value_name = "ZONE")]
        name: Option<ZoneName>,
        #[command(flatten)]
        options: OfflineOptions,
        /// Proceed even if the choice abandons versions, or if that is unknown
        #[arg(long, requires = "name")]
        accept_data_loss: bool,
        #[command(flatten)]
        keys: Box<ExportedKeyOptions>,
    },
    /// List or copy the objects in the diverged-N-M directories of a history that was set aside
    ///
    /// The command only reads these directories, and does not contact the gateway, which may keep running. Without --to, it lists
    /// the versions, one on each line. It exits with 1 if it cannot read one.
    Export(Box<ZoneExportOptions>),
}

/// The options of the commands that work directly on the zone directories.
#[derive(Debug, Clone, Args)]
pub struct OfflineOptions {
    /// A zone's directory, as given to `cairn serve`; set all three or none
    #[arg(long = "zone", value_name = "NAME=DIR", value_parser = parse_zone)]
    zones: Vec<(ZoneName, PathBuf)>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl OfflineOptions {
    /// The directories from the command line, or else from the configuration file.
    fn zones(&self, data: &Path, file_zones: &[ZoneSettings]) -> Vec<(ZoneName, PathBuf)> {
        if self.zones.is_empty() { directories(data, file_zones) } else { self.zones.clone() }
    }
}

/// Runs `cairn status`.
pub fn run_status(common: CommonOptions, options: StatusOptions) -> ExitCode {
    run(AdminOptions { common, file_zones: Vec::new(), invalid_value: None, command: AdminCommand::Status(options) })
}

/// Runs a command.
pub fn run(options: AdminOptions) -> ExitCode {
    let output = if options.common.json { Output::Json } else { options.common.output };
    let is_usage_history = matches!(&options.command, AdminCommand::Usage { history, .. } if history.from.is_some());
    let invalid_format =
        if output == Output::Csv && !is_usage_history { Some("only `cairn admin usage --from DATE` writes CSV") } else { None };
    if let Some(problem) = options.invalid_value.as_deref().or(invalid_format) {
        // This prints the error. Its exit code is replaced by 2, the code for a usage error.
        let _ = output.failure(&Failure::invalid(format!("{problem}. No request was sent.")));
        return ExitCode::from(2);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(dispatch(options, output)),
        Err(error) => Err(Failure::new(FailureCode::Internal, error)),
    };
    outcome.unwrap_or_else(|failure| output.failure(&failure))
}

/// Builds the client. Any option for a remote gateway rules out the local one, so a command cannot change the wrong store.
fn client(options: &CommonOptions) -> ClientResult<Client> {
    let CommonOptions { admin_endpoint, token_file, ca_cert, client_cert, client_key, .. } = options;

    let certificate = match (client_cert.clone(), client_key.clone()) {
        (Some(chain), Some(key)) => Some(CertificateFiles { chain, key }),
        (None, None) => None,
        _ => return Err(Failure::invalid("Set both --client-cert and --client-key, or neither. No request was sent.")),
    };
    let files = EndpointFiles { token_file: token_file.clone(), ca_cert: ca_cert.clone(), certificate };
    match admin_endpoint {
        Some(url) => Ok(Client::of_endpoint(Endpoint::new(url, &files, cairn_config::variable(TOKEN_VARIABLE))?)),
        None if files.token_file.is_some() || files.ca_cert.is_some() || files.certificate.is_some() => {
            Err(Failure::invalid("--token-file, --ca-cert and --client-cert require --admin-endpoint. No request was sent."))
        }
        None => Ok(Client::of_data(&options.data)),
    }
}

fn only_local(command: &str) -> Failure {
    let message = format!("{command} works only on local directories; remove --admin-endpoint. Nothing was changed.");
    Failure::invalid(message)
}

async fn dispatch(options: AdminOptions, output: Output) -> ClientResult<ExitCode> {
    if matches!(options.command, AdminCommand::Openapi) {
        return output.verbatim(&openapi_document(), openapi_text).map(|()| ExitCode::SUCCESS);
    }
    let client = client(&options.common)?;
    let AdminOptions { common: CommonOptions { data, admin_endpoint, .. }, command, file_zones, .. } = options;
    let outcome = match command {
        AdminCommand::Status(StatusOptions { ready: true }) => return status::check_ready(&client, output).await,
        AdminCommand::Status(_) => return Box::pin(status::run(&client, output)).await,
        AdminCommand::Zone(ZoneCommand::Online(command)) => zone::run(&client, output, command).await,
        // A command aimed at another machine must not change this one.
        AdminCommand::Zone(ZoneCommand::AdoptDirectory { .. }) if admin_endpoint.is_some() => Err(only_local("adopt-directory")),
        AdminCommand::Zone(ZoneCommand::ChooseHistory { .. }) if admin_endpoint.is_some() => Err(only_local("choose-history")),
        AdminCommand::Zone(ZoneCommand::Export(_)) if admin_endpoint.is_some() => Err(only_local("export")),
        AdminCommand::Zone(ZoneCommand::Export(options)) => Box::pin(export::run(*options, output)).await,
        AdminCommand::Zone(ZoneCommand::ChooseHistory { name, options, accept_data_loss, keys }) => {
            let zones = options.zones(&data, &file_zones);
            Box::pin(choose::run(&data, &zones, name, options.confirmation.apply, accept_data_loss, &keys, output)).await
        }
        AdminCommand::Zone(ZoneCommand::AdoptDirectory { names, options }) => {
            adopt::run(&data, &options.zones(&data, &file_zones), &names, options.confirmation.apply, output).await
        }
        AdminCommand::Catalog(command) => catalog::run(&client, output, command).await,
        AdminCommand::Console { tenant } => console::run(&client, output, tenant).await,
        AdminCommand::Tenant(command) => tenant::run(&client, output, command).await,
        AdminCommand::Account(command) => account::run(&client, output, command).await,
        AdminCommand::Bucket(command) => bucket::run(&client, output, command).await,
        AdminCommand::Apply(options) => {
            let local = admin_endpoint.is_none().then_some(data.as_path());
            return Box::pin(manifests::command::apply(client, output, options, local)).await;
        }
        AdminCommand::Export(options) => Box::pin(manifests::command::export(client, output, options)).await,
        AdminCommand::Domain(command) => domain::run(&client, output, command).await,
        AdminCommand::PublicAccess(command) => public_access::run(&client, output, command).await,
        AdminCommand::Key(command) => key::run(&client, output, command).await,
        AdminCommand::User(command) => entity::user(&client, output, command).await,
        AdminCommand::Group(command) => entity::group(&client, output, command).await,
        AdminCommand::Policy(command) => entity::policy(&client, output, command).await,
        AdminCommand::Person(command) => person::run(&client, output, command).await,
        AdminCommand::Role(command) => role::run(&client, output, command).await,
        AdminCommand::Remote(command) => remote::run(&client, output, command).await,
        AdminCommand::Notification(command) => changes::notification(&client, output, command).await,
        AdminCommand::Replication(command) => replication::run(&client, output, command).await,
        AdminCommand::Import(command) => import::run(&client, output, command).await,
        AdminCommand::StorageClass(command) => storage_class::run(&client, output, command).await,
        AdminCommand::Loss(command) => loss::run(&client, output, command).await,
        AdminCommand::Job(command) => job::run(&client, output, command).await,
        AdminCommand::Lifecycle(command) => lifecycle::run(&client, output, command).await,
        AdminCommand::Access(command) => explain::run(&client, output, command).await,
        AdminCommand::Trace(options) => trace::run(&client, output, *options).await,
        AdminCommand::Encryption(command) => encryption::run(&client, output, command).await,
        AdminCommand::Kms(command) => encryption::run_kms(&client, output, command).await,
        AdminCommand::MasterKey(command) => encryption::run_master_key(&client, output, command).await,
        AdminCommand::Usage { tenant, history, .. } if history.from.is_some() => {
            usage_history::run(&client, output, tenant, history).await
        }
        AdminCommand::Usage { tenant, history, prefix } => match history.bucket {
            Some(bucket) => usage_prefixes::run(&client, output, tenant, bucket, prefix).await,
            None => usage::run(&client, output, tenant).await,
        },
        AdminCommand::Trash(command) => trash::run(&client, output, command).await,
        AdminCommand::DataAudit(command) => audit::run(&client, output, command).await,
        AdminCommand::Migrate(command) => migrate::run(&client, output, command).await,
        AdminCommand::Upgrade(command) => upgrade::run(&client, output, command).await,
        // This command was handled above, because it needs no client.
        AdminCommand::Openapi => Ok(()),
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests;

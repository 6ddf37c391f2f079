//! `cairn admin`: its options, and what it asks of the service.
//!
//! Exit codes: 0 done, 1 not done (said in words on standard error), 2 the command line is wrong.

use std::path::PathBuf;
use std::process::ExitCode;

use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::commands::{account, audit, bucket, catalog, key, migrate, tenant, usage, zone};
use cairn_admin_client::endpoint::{Endpoint, Means, TOKEN_VARIABLE};
use cairn_admin_client::output::Output;
use cairn_admin_client::{Client, ClientResult};
use cairn_admin_server::openapi;
use clap::{Args, Subcommand};

use super::adopt::{self, AdoptOptions};

/// Whom to ask, and what.
#[derive(Debug, Clone, Args)]
pub struct AdminOptions {
    /// The gateway's configuration file, which supplies the data directory and the zones
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// The zones of that file.
    #[arg(skip)]
    pub file_zones: Vec<crate::config::ZoneSettings>,
    /// The data directory of the running service, where its administration socket is. Not looked at with --admin-endpoint.
    #[arg(long, env = "CAIRN_DATA", value_name = "DIR", default_value = "cairn-data", global = true)]
    pub data: PathBuf,
    /// A service on the network, such as https://cairn.example:9443 (its --admin-api-listen), in place of one on this machine.
    #[arg(long, env = "CAIRN_ADMIN_ENDPOINT", value_name = "URL", global = true)]
    pub admin_endpoint: Option<String>,
    /// The token for it; CAIRN_ADMIN_TOKEN gives it without a file.
    #[arg(long, env = "CAIRN_ADMIN_TOKEN_FILE", value_name = "FILE", global = true)]
    pub token_file: Option<PathBuf>,
    /// Whom to trust that it is the one, PEM; those that this machine trusts when not given.
    #[arg(long, env = "CAIRN_ADMIN_CA_CERT", value_name = "FILE", global = true)]
    pub ca_cert: Option<PathBuf>,
    /// The client certificate for it, PEM.
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_CERT", value_name = "FILE", global = true)]
    pub client_cert: Option<PathBuf>,
    /// The client certificate's private key, PEM.
    #[arg(long, env = "CAIRN_ADMIN_CLIENT_KEY", value_name = "FILE", global = true)]
    pub client_key: Option<PathBuf>,
    /// How results are printed: for people, or for programs.
    #[arg(long, value_parser = cairn_config::value::choice::<Output>(), value_name = "FORMAT", default_value = "text", global = true)]
    pub output: Output,
    /// The same as --output json.
    #[arg(long, global = true, conflicts_with = "output")]
    pub json: bool,
    /// What to do.
    #[command(subcommand)]
    pub command: AdminCommand,
}

/// What can be administered.
#[derive(Debug, Clone, Subcommand)]
pub enum AdminCommand {
    /// The three zones.
    #[command(subcommand)]
    Zone(ZoneCommand),
    /// The catalog of a store on several machines: what it may have forgotten.
    #[command(subcommand)]
    Catalog(catalog::CatalogCommand),
    /// Access keys: what opens buckets.
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Tenants: scopes of bucket names, which know nothing of each other.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Accounts: owners of buckets and keys.
    #[command(subcommand)]
    Account(account::AccountCommand),
    /// Buckets, and what they hold. (They are made over S3.)
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// What tenants and buckets take: objects, other versions, uploads that are not completed.
    Usage {
        /// Of this tenant only.
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Look at every object, and read every copy of every chunk in every zone. Changes nothing; exit code 0: everything is whole.
    Audit(audit::AuditOptions),
    /// Move the store to other engines while it serves: from directories of one machine to SeaweedFS and PostgreSQL, or back.
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Print the API's description, an OpenAPI document. No service is asked.
    Openapi,
}

/// About zones.
#[derive(Debug, Clone, Subcommand)]
pub enum ZoneCommand {
    #[command(flatten)]
    Online(zone::ZoneCommand),
    /// Let a zone in again whose directory was a mount point and is none any more, for good. The service must not run. Says what would be done;
    /// does it with --confirm.
    AdoptDirectory(AdoptOptions),
}

/// Runs a command.
pub fn run(mut options: AdminOptions) -> ExitCode {
    if options.json {
        options.output = Output::Json;
    }
    let output = options.output;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(dispatch(options)),
        Err(error) => Err(Failure { code: FailureCode::Internal, message: error.to_string() }),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => output.failure(&failure),
    }
}

/// Whom to ask. Whoever names another machine never changes this one.
fn client(options: &AdminOptions) -> ClientResult<Client> {
    let AdminOptions { admin_endpoint, token_file, ca_cert, client_cert, client_key, .. } = options;
    let invalid = |message: &str| Failure { code: FailureCode::Invalid, message: message.to_owned() };
    let certificate = match (client_cert.clone(), client_key.clone()) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err(invalid("Give both --client-cert and --client-key, or neither. Nothing was asked of anyone.")),
    };
    let means = Means { token_file: token_file.clone(), authority: ca_cert.clone(), certificate };
    match admin_endpoint {
        Some(url) => Ok(Client::of_endpoint(Endpoint::new(url, &means, cairn_config::variable(TOKEN_VARIABLE))?)),
        None if means.token_file.is_some() || means.authority.is_some() || means.certificate.is_some() => Err(invalid(
            "--token-file, --ca-cert and --client-cert are for a service on the network: give --admin-endpoint URL as well. Nothing was asked of anyone.",
        )),
        None => Ok(Client::of_data(&options.data)),
    }
}

async fn dispatch(options: AdminOptions) -> ClientResult<()> {
    if matches!(options.command, AdminCommand::Openapi) {
        return options.output.result(&openapi::document(), openapi::text);
    }
    let client = client(&options)?;
    let AdminOptions { output, command, data, admin_endpoint, file_zones, .. } = options;
    match command {
        AdminCommand::Zone(ZoneCommand::Online(command)) => zone::run(&client, output, command).await,
        // Whoever names another machine never changes this one.
        AdminCommand::Zone(ZoneCommand::AdoptDirectory(_)) if admin_endpoint.is_some() => Err(Failure {
            code: FailureCode::Invalid,
            message: "A zone's directory is adopted on its own machine, while nothing serves: leave out --admin-endpoint. Nothing was changed."
                .to_owned(),
        }),
        AdminCommand::Zone(ZoneCommand::AdoptDirectory(mut options)) => {
            if options.zones.is_empty() {
                options.zones = crate::data_directory::directories(&data, &file_zones);
            }
            adopt::run(&data, options, output).await
        }
        AdminCommand::Catalog(command) => catalog::run(&client, output, command).await,
        AdminCommand::Tenant(command) => tenant::run(&client, output, command).await,
        AdminCommand::Account(command) => account::run(&client, output, command).await,
        AdminCommand::Bucket(command) => bucket::run(&client, output, command).await,
        AdminCommand::Key(command) => key::run(&client, output, command).await,
        AdminCommand::Usage { tenant } => usage::run(&client, output, tenant).await,
        AdminCommand::Audit(options) => audit::run(&client, output, options).await,
        AdminCommand::Migrate(command) => migrate::run(&client, output, command).await,
        AdminCommand::Openapi => Ok(()),
    }
}

#[cfg(test)]
mod tests;

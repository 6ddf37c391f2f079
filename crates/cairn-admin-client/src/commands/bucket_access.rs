//! The subcommands of `cairn admin bucket` that show and change how a bucket is reached.

use std::path::PathBuf;

use cairn_admin_api::{
    BlockLevel, Bucket, BucketRemoval, Empty, Failure, FailureCode, InTenant, PublicPrefixes, SetBucketConfig, endpoints,
};
use clap::{Args, Subcommand};

use super::read_document;
use crate::output::Output;
use crate::render::{self, row, table};
use crate::{Client, ClientResult};

/// Selects a bucket.
#[derive(Debug, Clone, Args)]
pub struct BucketArguments {
    /// The bucket's name
    pub(super) name: String,
    /// The tenant [default: the default tenant]
    #[arg(long)]
    pub(super) tenant: Option<String>,
}

impl BucketArguments {
    /// The arguments as they are typed.
    pub(super) fn words(&self) -> String {
        self.tenant.as_ref().map_or_else(|| self.name.clone(), |tenant| format!("{} --tenant {tenant}", self.name))
    }

    /// A request to an endpoint of this bucket.
    pub(super) fn request<E>(&self, endpoint: impl FnOnce(String, InTenant) -> E) -> E {
        endpoint(self.name.clone(), InTenant { tenant: self.tenant.clone() })
    }

    /// The same with a body.
    pub(super) fn change<B, E>(&self, endpoint: fn(String, InTenant, B) -> E, body: B) -> E {
        self.request(|name, tenant| endpoint(name, tenant, body))
    }

    pub(super) fn removal(&self) -> BucketRemoval {
        BucketRemoval { tenant: self.tenant.clone(), created: None }
    }
}

/// Selects one kind of a bucket's configuration.
#[derive(Debug, Clone, Args)]
pub struct ConfigArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// The kind of configuration: cors, encryption, lifecycle, logging, notification, ownership, replication or website
    kind: String,
}

/// These subcommands of `cairn admin bucket`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketAccessCommand {
    /// Show a bucket with its alias, URLs and public prefixes, and the principals of its policy that match no client
    Show(BucketArguments),
    /// Let anonymous clients read the objects under a prefix; they cannot list them
    ///
    /// Prefixes that are already public stay public. A Deny in the bucket policy and Block Public Access override them.
    #[command(group = clap::ArgGroup::new("what").required(true).args(["prefixes", "all"]))]
    Publish {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// The start of the public keys, such as img/; can be repeated
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefixes: Vec<String>,
        /// Publish the whole bucket
        #[arg(long)]
        all: bool,
    },
    /// Undo `publish`; the bucket's policy and ACLs are not changed
    Unpublish {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// A public prefix; can be repeated [default: all of them]
        #[arg(long = "prefix", value_name = "PREFIX")]
        prefixes: Vec<String>,
    },
    /// End all anonymous access to a bucket
    ///
    /// Deletes the public prefixes and the website configuration. If the bucket has a public policy or ACLs, blocks public access
    /// for it. From a policy that is not public, removes the statements that allow everyone, such as everyone in one network.
    MakePrivate(BucketArguments),
    /// Get, set or delete a bucket's configuration
    #[command(subcommand)]
    Config(ConfigCommand),
}

/// The subcommands of `cairn admin bucket config`.
#[derive(Debug, Clone, Subcommand)]
pub enum ConfigCommand {
    /// Print the document in S3's XML
    Get(ConfigArguments),
    /// Replace the document
    Set {
        /// The configuration.
        #[command(flatten)]
        config: ConfigArguments,
        /// The file, in S3's XML or as the AWS CLI, the AWS console or mc exports it; - reads standard input
        file: PathBuf,
    },
    /// Delete the document
    Delete(ConfigArguments),
}

pub(super) async fn run(client: &Client, output: Output, command: BucketAccessCommand) -> ClientResult<()> {
    match command {
        BucketAccessCommand::Show(bucket) => {
            let found = client.call(bucket.request(endpoints::GetBucket)).await?;
            let public = if found.problem.is_none() {
                client.call(bucket.request(endpoints::GetPublicPrefixes)).await?
            } else {
                PublicPrefixes::default()
            };
            output.result(&found, || show(&found, &public))
        }
        BucketAccessCommand::Publish { bucket, prefixes, all } => {
            let mut public = client.call(bucket.request(endpoints::GetPublicPrefixes)).await?;
            public.prefixes.extend(prefixes.into_iter().chain(all.then(String::new)));
            set_prefixes(client, output, &bucket, public).await
        }
        BucketAccessCommand::Unpublish { bucket, prefixes } => {
            let mut public = PublicPrefixes::default();
            if !prefixes.is_empty() {
                public = client.call(bucket.request(endpoints::GetPublicPrefixes)).await?;
                if let Some(unknown) = prefixes.iter().find(|prefix| !public.prefixes.contains(prefix)) {
                    let message =
                        format!("{unknown:?} is not one of the public prefixes: {}. Nothing was changed.", list(&public));
                    return Err(Failure::new(FailureCode::NotFound, message));
                }
                public.prefixes.retain(|prefix| !prefixes.contains(prefix));
            }
            set_prefixes(client, output, &bucket, public).await
        }
        BucketAccessCommand::MakePrivate(bucket) => {
            let found = client.call(endpoints::MakeBucketPrivate(bucket.name.clone(), bucket.removal(), Empty {})).await?;
            output.result(&found, || format!("The bucket {} is private.\n", found.name))
        }
        BucketAccessCommand::Config(command) => configure(client, output, command).await,
    }
}

async fn set_prefixes(client: &Client, output: Output, bucket: &BucketArguments, public: PublicPrefixes) -> ClientResult<()> {
    let public = client.call(bucket.change(endpoints::SetPublicPrefixes, public)).await?;
    if public.prefixes.is_empty() {
        return output.result(&public, || format!("The bucket {} has no public prefixes.\n", bucket.name));
    }
    let level = BlockLevel { tenant: bucket.tenant.clone(), bucket: Some(bucket.name.clone()) };
    if client.call(endpoints::GetPublicAccessBlock(level)).await?.effective.restrict_public_buckets {
        output.remark("Block Public Access overrides these prefixes; see `cairn admin public-access show`.");
    }
    let url = client.call(bucket.request(endpoints::GetBucket)).await?.urls.path.unwrap_or_default();
    output.result(&public, || format!("Public prefixes: {}\nURL: {url}\n", list(&public)))
}

async fn configure(client: &Client, output: Output, command: ConfigCommand) -> ClientResult<()> {
    let (ConfigCommand::Get(config) | ConfigCommand::Delete(config) | ConfigCommand::Set { config, .. }) = &command;
    let (name, kind, tenant) = config.bucket.request(|name, tenant| (name, config.kind.clone(), tenant));
    let found = match &command {
        ConfigCommand::Get(_) => client.call(endpoints::GetBucketConfig(name, kind, tenant)).await?,
        ConfigCommand::Delete(_) => client.call(endpoints::DeleteBucketConfig(name, kind, tenant)).await?,
        ConfigCommand::Set { file, .. } => {
            client
                .call(endpoints::SetBucketConfig(name, kind, tenant, SetBucketConfig { document: read_document(file)? }))
                .await?
        }
    };
    output.result(&found, || match &found.document {
        Some(document) => format!("{document}\n"),
        None => format!("The bucket {} has no {} configuration.\n", config.bucket.name, config.kind),
    })
}

/// Prefixes are quoted, because they can contain any character.
fn list(public: &PublicPrefixes) -> String {
    let names = public
        .prefixes
        .iter()
        .map(|prefix| if prefix.is_empty() { "the whole bucket".to_owned() } else { format!("{prefix:?}") });
    if public.prefixes.is_empty() { "none".to_owned() } else { names.collect::<Vec<_>>().join(", ") }
}

fn show(bucket: &Bucket, public: &PublicPrefixes) -> String {
    let prefixes = bucket.problem.is_none().then(|| list(public));
    let facts = [
        ("Alias:", &bucket.alias),
        ("URL:", &bucket.urls.path),
        ("URL by host:", &bucket.urls.host),
        ("Website:", &bucket.urls.website),
        ("Public prefixes:", &prefixes),
    ];
    let rows: Vec<_> = facts.into_iter().filter_map(|(name, value)| Some(row([name, value.as_deref()?]))).collect();
    let text = format!("{}\n{}", render::buckets(std::slice::from_ref(bucket)), table(&rows));
    bucket.warnings.iter().fold(text, |text, warning| format!("{text}Warning: {}\n", render::printable(warning)))
}

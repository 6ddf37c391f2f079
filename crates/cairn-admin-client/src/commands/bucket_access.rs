//! The subcommands of `cairn admin bucket` that show and change how a bucket is reached.

use std::path::PathBuf;

use cairn_admin_api::{
    Bucket, BucketConfigDocument, Empty, Failure, FailureCode, PublicAccessBlocks, PublicPrefixes, SetBucketConfig,
};
use clap::{Args, Subcommand};

use super::{filters, read_document};
use crate::output::Output;
use crate::render::{self, row, table};
use crate::{Client, ClientResult, encode};

/// Selects a bucket.
#[derive(Debug, Clone, Args)]
pub struct BucketArguments {
    /// The bucket's name
    pub(super) name: String,
    /// The tenant [default: the default tenant]
    #[arg(long)]
    tenant: Option<String>,
}

impl BucketArguments {
    /// The arguments as they are typed.
    pub(super) fn words(&self) -> String {
        self.tenant.as_ref().map_or_else(|| self.name.clone(), |tenant| format!("{} --tenant {tenant}", self.name))
    }

    pub(super) fn path(&self, rest: &str) -> String {
        format!("/v1/buckets/{}{rest}?{}", encode(&self.name), filters(&[("tenant", self.tenant.clone())]))
    }
}

/// Selects one kind of a bucket's configuration.
#[derive(Debug, Clone, Args)]
pub struct ConfigArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// The kind of configuration: cors, encryption, lifecycle, notification, ownership, replication or website
    kind: String,
}

/// These subcommands of `cairn admin bucket`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketAccessCommand {
    /// Show a bucket with its alias, URLs and public prefixes
    Show(BucketArguments),
    /// Let anonymous clients read the objects under a prefix; they cannot list them
    ///
    /// Prefixes that are already public stay public. A Deny in the bucket policy and Block Public Access override them.
    Publish {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// The start of the public keys, such as img/; can be repeated
        #[arg(long = "prefix", value_name = "PREFIX", required_unless_present = "all")]
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefixes: Vec<String>,
        /// Publish the whole bucket
        #[arg(long, conflicts_with = "prefixes")]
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

const PREFIXES: &str = "/public-prefixes";

pub(super) async fn run(client: &Client, output: Output, command: BucketAccessCommand) -> ClientResult<()> {
    match command {
        BucketAccessCommand::Show(bucket) => {
            let found: Bucket = client.get(&bucket.path("")).await?;
            let public: PublicPrefixes =
                if found.problem.is_none() { client.get(&bucket.path(PREFIXES)).await? } else { PublicPrefixes::default() };
            output.result(&found, || show(&found, &public))
        }
        BucketAccessCommand::Publish { bucket, prefixes, all } => {
            let mut public: PublicPrefixes = client.get(&bucket.path(PREFIXES)).await?;
            public.prefixes.extend(prefixes.into_iter().chain(all.then(String::new)));
            set_prefixes(client, output, &bucket, &public).await
        }
        BucketAccessCommand::Unpublish { bucket, prefixes } => {
            let mut public = PublicPrefixes::default();
            if !prefixes.is_empty() {
                public = client.get(&bucket.path(PREFIXES)).await?;
                if let Some(unknown) = prefixes.iter().find(|prefix| !public.prefixes.contains(prefix)) {
                    let message =
                        format!("{unknown:?} is not one of the public prefixes: {}. Nothing was changed.", list(&public));
                    return Err(Failure::new(FailureCode::NotFound, message));
                }
                public.prefixes.retain(|prefix| !prefixes.contains(prefix));
            }
            set_prefixes(client, output, &bucket, &public).await
        }
        BucketAccessCommand::MakePrivate(bucket) => {
            let found: Bucket = client.post(&bucket.path("/make-private"), &Empty {}).await?;
            output.result(&found, || format!("The bucket {} is private.\n", found.name))
        }
        BucketAccessCommand::Config(command) => configure(client, output, command).await,
    }
}

async fn set_prefixes(client: &Client, output: Output, bucket: &BucketArguments, public: &PublicPrefixes) -> ClientResult<()> {
    let public: PublicPrefixes = client.post(&bucket.path(PREFIXES), public).await?;
    if public.prefixes.is_empty() {
        return output.result(&public, || format!("The bucket {} has no public prefixes.\n", bucket.name));
    }
    let level = filters(&[("tenant", bucket.tenant.clone()), ("bucket", Some(bucket.name.clone()))]);
    if client.get::<PublicAccessBlocks>(&format!("/v1/public-access-block?{level}")).await?.effective.restrict_public_buckets {
        output.remark("Block Public Access overrides these prefixes; see `cairn admin public-access show`.");
    }
    let url = client.get::<Bucket>(&bucket.path("")).await?.urls.path.unwrap_or_default();
    output.result(&public, || format!("Public prefixes: {}\nURL: {url}\n", list(&public)))
}

async fn configure(client: &Client, output: Output, command: ConfigCommand) -> ClientResult<()> {
    let path = |config: &ConfigArguments| config.bucket.path(&format!("/config/{}", encode(&config.kind)));
    let (found, config): (BucketConfigDocument, _) = match command {
        ConfigCommand::Get(config) => (client.get(&path(&config)).await?, config),
        ConfigCommand::Delete(config) => (client.delete(&path(&config)).await?, config),
        ConfigCommand::Set { config, file } => {
            (client.post(&path(&config), &SetBucketConfig { document: read_document(&file)? }).await?, config)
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
    format!("{}\n{}", render::buckets(std::slice::from_ref(bucket)), table(&rows))
}

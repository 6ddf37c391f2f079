//! The subcommands of `cairn admin bucket` that make a bucket public or private.

use cairn_admin_api::{
    BlockLevel, Bucket, BucketRemoval, Empty, Failure, FailureCode, InTenant, List, PublicPrefixes, endpoints,
};
use clap::builder::{NonEmptyStringValueParser, TypedValueParser as _};
use clap::{Args, Subcommand};

use super::DEFAULT_TENANT;
use crate::output::Output;
use crate::{Client, ClientResult};

/// Selects a bucket.
#[derive(Debug, Clone, Args)]
pub struct BucketArguments {
    /// The bucket's name
    #[arg(value_name = "BUCKET")]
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

    /// Like [`Self::request`], for an endpoint that takes a body.
    pub(super) fn change<B, E>(&self, endpoint: fn(String, InTenant, B) -> E, body: B) -> E {
        self.request(|name, tenant| endpoint(name, tenant, body))
    }

    pub(super) fn removal(&self) -> BucketRemoval {
        BucketRemoval { tenant: self.tenant.clone(), created: None }
    }
}

/// Selects the buckets of a `status` command.
#[derive(Debug, Clone, Args)]
pub struct BucketSelection {
    /// Only this bucket, in --tenant or the default tenant [default: all buckets]
    bucket: Option<String>,
    /// Only this tenant [default: all tenants]
    #[arg(long)]
    tenant: Option<String>,
}

impl BucketSelection {
    /// Keeps the selected items of a list. `names` returns an item's tenant and bucket.
    ///
    /// Fails if the selected tenant or bucket does not exist, or if the bucket's catalog database is unavailable. An empty list
    /// would wrongly suggest that the selection has no items.
    pub(super) async fn select<T>(
        self,
        client: &Client,
        mut list: List<T>,
        names: fn(&T) -> (&String, &String),
    ) -> ClientResult<List<T>> {
        let Self { bucket, mut tenant } = self;
        if let Some(name) = bucket.clone() {
            let stored = client.call(endpoints::GetBucket(name, InTenant { tenant })).await?;
            tenant = Some(available(stored)?.tenant);
            // The bucket's own database is available, and the other databases do not affect its items.
            list.unavailable_databases.clear();
        } else if let Some(name) = tenant {
            tenant = Some(client.call(endpoints::GetTenant(name)).await?.name);
        }
        list.items.retain(|item| {
            let (its_tenant, its_bucket) = names(item);
            tenant.as_ref().is_none_or(|name| name == its_tenant) && bucket.as_ref().is_none_or(|name| name == its_bucket)
        });
        Ok(list)
    }
}

/// Fails if the bucket's catalog database is unavailable.
pub(super) fn available(bucket: Bucket) -> ClientResult<Bucket> {
    match &bucket.problem {
        Some(problem) => {
            Err(Failure::new(FailureCode::Unavailable, format!("the bucket {} cannot be read: {problem}", bucket.name)))
        }
        None => Ok(bucket),
    }
}

/// These subcommands of `cairn admin bucket`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketAccessCommand {
    /// Make a bucket or a prefix public: anonymous clients can read its objects, but cannot list them
    ///
    /// Prefixes that are already public stay public. A Deny in the bucket policy and Block Public Access override them.
    #[command(group = clap::ArgGroup::new("what").required(true).args(["prefixes", "all"]))]
    Publish {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// The start of the public keys, such as img/; can be repeated
        #[arg(long = "prefix", value_name = "PREFIX")]
        #[arg(value_parser = NonEmptyStringValueParser::new().try_map(|text| crate::arguments::prefix(&text)))]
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
        /// A prefix that `cairn admin bucket show` lists; can be repeated
        #[arg(long = "prefix", value_name = "PREFIX")]
        prefixes: Vec<String>,
        /// Everything that is published
        #[arg(long, conflicts_with = "prefixes")]
        all: bool,
    },
    /// End all anonymous access to a bucket
    ///
    /// Deletes the public prefixes and the website configuration. If the bucket has a public policy or ACLs, blocks public access
    /// for it. From a policy that is not public, removes the statements that allow everyone, such as everyone in one network.
    MakePrivate(BucketArguments),
}

pub(super) async fn run(client: &Client, output: Output, command: BucketAccessCommand) -> ClientResult<()> {
    match command {
        BucketAccessCommand::Publish { bucket, prefixes, all } => {
            let extended = |mut public: PublicPrefixes| {
                public.prefixes.extend(prefixes.iter().cloned());
                if all {
                    // The empty prefix matches every key.
                    public.prefixes.push(String::new());
                }
                Ok(bucket.change(endpoints::SetPublicPrefixes, public))
            };
            let public = client.update(bucket.request(endpoints::GetPublicPrefixes), extended).await?;
            report(client, output, &bucket, public).await
        }
        BucketAccessCommand::Unpublish { bucket, prefixes, all } => {
            if prefixes.is_empty() && !all {
                output.remark("Warning: without --prefix, this applies to every public prefix. Say so with --all.");
            }
            let reduced = |mut public: PublicPrefixes| {
                if let Some(unknown) = prefixes.iter().find(|prefix| !public.prefixes.contains(prefix)) {
                    let message =
                        format!("{unknown:?} is not one of the public prefixes: {}. Nothing was changed.", list(&public));
                    return Err(Failure::new(FailureCode::NotFound, message));
                }
                public.prefixes.retain(|prefix| !prefixes.contains(prefix));
                Ok(bucket.change(endpoints::SetPublicPrefixes, public))
            };
            let public = if prefixes.is_empty() {
                client.call(bucket.change(endpoints::SetPublicPrefixes, PublicPrefixes::default())).await?
            } else {
                client.update(bucket.request(endpoints::GetPublicPrefixes), reduced).await?
            };
            report(client, output, &bucket, public).await
        }
        BucketAccessCommand::MakePrivate(bucket) => {
            let found = client.call(endpoints::MakeBucketPrivate(bucket.name.clone(), bucket.removal(), Empty {})).await?;
            output.result(&found, || format!("The bucket {} is private.\n", found.name))
        }
    }
}

async fn report(client: &Client, output: Output, bucket: &BucketArguments, public: PublicPrefixes) -> ClientResult<()> {
    if public.prefixes.is_empty() {
        return output.result(&public, || format!("The bucket {} has no public prefixes.\n", bucket.name));
    }
    let level = BlockLevel { tenant: bucket.tenant.clone(), bucket: Some(bucket.name.clone()) };
    if client.call(endpoints::GetPublicAccessBlock(level)).await?.effective.restrict_public_buckets {
        output.remark(&format!(
            "Block Public Access overrides these prefixes; see `cairn admin public-access show --bucket {}`.",
            bucket.name
        ));
    }
    let found = client.call(bucket.request(endpoints::GetBucket)).await?;
    let url = plain_url(&found, found.urls.path.as_deref()).unwrap_or_default();
    output.result(&public, || format!("Public prefixes: {}\nURL: {url}\n", list(&public)))
}

/// Prefixes are quoted, because they can contain any character.
pub(super) fn list(public: &PublicPrefixes) -> String {
    if public.prefixes.is_empty() {
        return "none".to_owned();
    }
    let quoted = |prefix: &String| if prefix.is_empty() { "the whole bucket".to_owned() } else { format!("{prefix:?}") };
    public.prefixes.iter().map(quoted).collect::<Vec<_>>().join(", ")
}

/// Replaces the alias in one of the bucket's URLs with the bucket's name, if anonymous clients can use the name. They can do so
/// only for a bucket of the default tenant.
pub(super) fn plain_url(bucket: &Bucket, url: Option<&str>) -> Option<String> {
    let url = url?;
    let alias = bucket.alias.as_deref()?;
    // A wildcard certificate covers only one DNS label, so a bucket name with a dot cannot start an HTTPS host name.
    let breaks_tls = bucket.name.contains('.') && url.starts_with(&format!("https://{alias}"));
    Some(if bucket.tenant == DEFAULT_TENANT && !breaks_tls { url.replace(alias, &bucket.name) } else { url.to_owned() })
}

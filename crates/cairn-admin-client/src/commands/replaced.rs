//! The released subcommands of `bucket` and `tenant` that `set`, `show` and `trash` replace. They are hidden, and keep their
//! effect, exit status and JSON (ADR 76).

use std::path::PathBuf;

use cairn_admin_api::{Quota, RateLimit, RetentionLimit, SizeQuota, TenantQuota, endpoints};
use cairn_config::value;
use clap::{Args, Subcommand};

use super::bucket_access::BucketArguments;
use super::bucket_settings::{QuotaOptions, set_document};
use super::bucket_show::{print_document, show_document};
use super::limits::{self, RateOptions};
use super::read_document;
use super::trash::{self, RestoreArguments, TrashCommand, TrashedArguments};
use crate::arguments::{CHANGES, OrNone, any_count, changes, days, or_none};
use crate::output::Output;
use crate::{Client, ClientResult, render};

#[derive(Debug, Clone, Subcommand)]
pub enum OfBucket {
    /// Replaced by `cairn admin trash list`
    #[command(hide = true)]
    Trash {
        /// Only this tenant [default: all tenants]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Replaced by `cairn admin trash restore`
    #[command(hide = true)]
    Restore(RestoreArguments),
    /// Replaced by `cairn admin trash purge`; this one does not preview
    #[command(hide = true)]
    Purge(TrashedArguments),
    /// Replaced by `cairn admin bucket set`; this one removes an omitted limit
    #[command(hide = true, group = changes().required(false))]
    SetQuota {
        #[command(flatten)]
        bucket: BucketArguments,
        #[command(flatten)]
        quota: QuotaOptions,
    },
    /// Replaced by `cairn admin bucket set`; this one removes an omitted limit
    #[command(hide = true)]
    SetLimit {
        #[command(flatten)]
        bucket: BucketArguments,
        #[command(flatten)]
        limits: AllRates,
    },
    /// Replaced by `cairn admin bucket show`
    #[command(hide = true)]
    ShowLimit(BucketArguments),
    /// Replaced by `cairn admin bucket set`, `bucket show --document` and `lifecycle set`
    #[command(hide = true, subcommand)]
    Config(ConfigCommand),
}

#[derive(Debug, Clone, Subcommand)]
pub enum ConfigCommand {
    /// Print the document in S3's XML
    Get(ConfigArguments),
    /// Replace the document
    Set {
        #[command(flatten)]
        config: ConfigArguments,
        file: PathBuf,
    },
    /// Delete the document
    Delete(ConfigArguments),
}

#[derive(Debug, Clone, Args)]
pub struct ConfigArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// cors, encryption, lifecycle, logging, notification, ownership, policy, replication or website
    kind: String,
}

#[derive(Debug, Clone, Subcommand)]
pub enum OfTenant {
    /// Replaced by `cairn admin tenant set`; without options, this one removes the limit on buckets
    #[command(hide = true)]
    SetQuota {
        name: String,
        #[arg(long, value_parser = or_none(any_count))]
        buckets: Option<OrNone<u64>>,
        #[arg(long, value_parser = or_none(value::size))]
        size: Option<OrNone<u64>>,
    },
    /// Replaced by `cairn admin tenant set`; this one removes an omitted limit
    #[command(hide = true)]
    SetLimit {
        name: String,
        #[command(flatten)]
        limits: AllRates,
    },
    /// Replaced by `cairn admin tenant set`
    #[command(hide = true)]
    SetMaxRetention {
        name: String,
        #[arg(value_parser = or_none(days))]
        period: OrNone<u32>,
    },
    /// Replaced by `cairn admin tenant show`
    #[command(hide = true)]
    ShowLimit { name: String },
}

#[derive(Debug, Clone, Copy, Args)]
#[command(group = changes())]
pub struct AllRates {
    #[command(flatten)]
    rates: RateOptions,
    /// Remove both limits
    #[arg(long, group = CHANGES, conflicts_with_all = ["requests", "bandwidth"])]
    none: bool,
}

/// Warns about each limit that a command has removed because its option was omitted.
struct Removals {
    output: Output,
    /// The command that sets those limits again.
    command: String,
}

impl Removals {
    fn warn(&self, option: &str, named: Option<OrNone<u64>>, before: Option<String>) {
        if named.is_none()
            && let Some(before) = before
        {
            self.output.warning(&format!(
                "this command has removed the limit {option}, which it did not name. To restore it and keep the others, run: \
                 cairn admin {} {option} {before}",
                self.command
            ));
        }
    }

    fn warn_of_rates(&self, limits: AllRates, before: RateLimit) {
        if !limits.none {
            self.warn("--requests", limits.rates.requests, before.requests_per_second.map(render::number));
            self.warn("--bandwidth", limits.rates.bandwidth, before.bytes_per_second.map(value::format_size));
        }
    }
}

pub async fn bucket(client: &Client, output: Output, command: OfBucket) -> ClientResult<()> {
    let removals = |bucket: &BucketArguments| Removals { output, command: format!("bucket set {}", bucket.words()) };
    match command {
        OfBucket::Trash { tenant } => trash::run(client, output, TrashCommand::List { tenant }).await,
        OfBucket::Restore(arguments) => trash::run(client, output, TrashCommand::Restore(arguments)).await,
        OfBucket::Purge(bucket) => trash::purge_by_id(client, output, bucket).await,
        OfBucket::SetQuota { bucket, quota } => {
            let before = client.call(bucket.request(endpoints::GetBucket)).await.map_or_default(|found| found.quota);
            let set = client.call(bucket.change(endpoints::SetQuota, quota.applied_to(Quota::default()))).await?;
            removals(&bucket).warn("--size", quota.size, before.bytes.map(value::format_size));
            removals(&bucket).warn("--objects", quota.objects, before.objects.map(render::number));
            output.result(&set, || render::buckets(std::slice::from_ref(&set)))
        }
        OfBucket::SetLimit { bucket, limits } => {
            let before = client.call(bucket.request(endpoints::GetBucketLimits)).await.unwrap_or_default();
            let set =
                client.call(bucket.change(endpoints::SetBucketLimits, limits.rates.applied_to(RateLimit::default()))).await?;
            removals(&bucket).warn_of_rates(limits, before);
            output.result(&set, || limits::of_bucket(&bucket.name, set))
        }
        OfBucket::ShowLimit(bucket) => {
            let found = client.call(bucket.request(endpoints::GetBucketLimits)).await?;
            output.result(&found, || limits::of_bucket(&bucket.name, found))
        }
        OfBucket::Config(ConfigCommand::Get(config)) => show_document(client, output, &config.bucket, &config.kind, None).await,
        OfBucket::Config(ConfigCommand::Set { config: ConfigArguments { bucket, kind }, file }) => {
            let stored = set_document(client, &bucket, &kind, Some(read_document(&file)?)).await?;
            print_document(output, &bucket, &kind, &stored)
        }
        OfBucket::Config(ConfigCommand::Delete(ConfigArguments { bucket, kind })) => {
            let stored = set_document(client, &bucket, &kind, None).await?;
            print_document(output, &bucket, &kind, &stored)
        }
    }
}

pub async fn tenant(client: &Client, output: Output, command: OfTenant) -> ClientResult<()> {
    let removals = |name: &str| Removals { output, command: format!("tenant set {name}") };
    let limits = match command {
        OfTenant::SetQuota { name, buckets, size: Some(OrNone(bytes)) } => {
            let mut set = client.call(endpoints::SetTenantSizeQuota(name.clone(), SizeQuota { bytes })).await?;
            if let Some(OrNone(buckets)) = buckets {
                set.buckets_max = client.call(endpoints::SetTenantQuota(name, TenantQuota { buckets })).await?.buckets_max;
            }
            set
        }
        OfTenant::SetQuota { name, buckets, size: None } => {
            let before = client.call(endpoints::GetTenant(name.clone())).await.ok().and_then(|tenant| tenant.buckets_max);
            let tenant =
                client.call(endpoints::SetTenantQuota(name, TenantQuota { buckets: OrNone::or_keep(buckets, None) })).await?;
            removals(&tenant.name).warn("--buckets", buckets, before.map(render::number));
            return output.result(&tenant, || match tenant.buckets_max {
                Some(buckets) => format!("The tenant {} can now have up to {buckets} buckets.\n", tenant.name),
                None => format!("The tenant {} can now have any number of buckets.\n", tenant.name),
            });
        }
        OfTenant::SetLimit { name, limits } => {
            let before = client.call(endpoints::GetTenantLimits(name.clone())).await.map_or_default(|found| found.rate);
            let set = client.call(endpoints::SetTenantLimits(name, limits.rates.applied_to(RateLimit::default()))).await?;
            removals(&set.tenant).warn_of_rates(limits, before);
            set
        }
        OfTenant::SetMaxRetention { name, period: OrNone(days) } => {
            client.call(endpoints::SetTenantRetention(name, RetentionLimit { days })).await?
        }
        OfTenant::ShowLimit { name } => client.call(endpoints::GetTenantLimits(name)).await?,
    };
    output.result(&limits, || limits::of_tenant(&limits))
}

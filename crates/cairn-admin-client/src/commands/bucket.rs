//! `cairn admin bucket`.

use clap::Subcommand;

use super::bucket_access::{self, BucketAccessCommand, BucketArguments};
use super::limits::{self, LimitOptions};
use crate::output::Output;
use crate::render::{self, bytes, count, minute, number, row, table_of};
use crate::{Client, ClientResult};
use cairn_admin_api::{
    BucketFilter, Empty, Failure, FailureCode, Quota, RestoreBucket, TenantFilter, TrashOwner, TrashedBucket, endpoints,
};

/// The subcommands of `cairn admin bucket`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketCommand {
    /// List a tenant's buckets
    List {
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
    },
    #[command(flatten)]
    #[allow(missing_docs, reason = "each of its subcommands has its own help")]
    Access(BucketAccessCommand),
    /// Delete a bucket; one that is not empty goes to the trash
    ///
    /// The name can be reused at once. A bucket in the trash can be restored until the gateway's --trash-retention has passed.
    Delete(BucketArguments),
    /// List the buckets in the trash
    Trash,
    /// Restore a bucket and its contents from the trash
    ///
    /// The restored bucket is private, as after `cairn admin bucket make-private`.
    Restore {
        /// The bucket's former name, or its ID from `cairn admin bucket trash`
        name: String,
        /// Restore it under this name
        #[arg(long = "as", value_name = "NAME")]
        new_name: Option<String>,
    },
    /// Delete a bucket in the trash for good, before it expires
    Purge {
        /// The bucket's ID from `cairn admin bucket trash`
        id: String,
    },
    /// Show who deleted keys or changed the bucket's settings, when and from where
    ///
    /// It works for a deleted bucket too, and says if changes may be missing.
    History(super::history::HistoryArguments),
    /// Return a versioned bucket to how it was at an earlier time
    ///
    /// It only adds versions and delete markers, copies no data, and can be undone by another rewind. A version that was deleted
    /// by its ID cannot come back.
    Rewind(super::rewind::RewindArguments),
    /// Set a bucket's quota; an omitted limit is removed
    ///
    /// Data above a new limit is kept.
    SetQuota {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Maximum number of objects
        #[arg(long)]
        objects: Option<u64>,
        /// Maximum size of all versions and incomplete uploads, such as 10GiB or 500MB; a bare number is bytes
        #[arg(long, value_parser = cairn_config::value::size)]
        size: Option<u64>,
    },
    /// Limit a bucket's requests and bytes per second; an omitted limit is removed
    ///
    /// The limits of its tenant apply too.
    SetLimit {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// The limits.
        #[command(flatten)]
        limits: LimitOptions,
    },
    /// Show a bucket's own rate limits
    ShowLimit(BucketArguments),
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: BucketCommand) -> ClientResult<()> {
    match command {
        BucketCommand::List { tenant } => {
            output.list(client.list(endpoints::ListBuckets(BucketFilter::of(tenant))).await?, render::buckets)
        }
        BucketCommand::Access(command) => bucket_access::run(client, output, command).await,
        BucketCommand::Delete(bucket) => {
            match client.call(endpoints::DeleteBucket(bucket.name.clone(), bucket.removal())).await {
                Err(failure) if failure.code == FailureCode::InUse => {
                    let trashed = client.call(endpoints::TrashBucket(bucket.name.clone(), bucket.removal(), Empty {})).await?;
                    output.result(&trashed, || {
                    let name = &bucket.name;
                    let (objects, size) = (count(trashed.objects, "object", "objects"), bytes(trashed.total_bytes));
                    format!(
                        "Moved {name} to the trash ({objects}, {size}). To undo this, run `cairn admin bucket restore {name}`.\n"
                    )
                })
                }
                outcome => output.result(&outcome?, || format!("Deleted the empty bucket {}.\n", bucket.name)),
            }
        }
        BucketCommand::History(arguments) => super::history::run(client, output, arguments).await,
        BucketCommand::Rewind(arguments) => super::rewind::run(client, output, arguments).await,
        BucketCommand::Trash => output.list(client.list(endpoints::ListTrash(TenantFilter::default())).await?, trash),
        BucketCommand::Restore { name, new_name } => {
            let items = client.list(endpoints::ListTrash(TenantFilter::default())).await?;
            let matching: Vec<&str> =
                items.iter().filter(|item| item.name == name || item.id == name).map(|item| item.id.as_str()).collect();
            let id = match matching.as_slice() {
                [one] => *one,
                // The gateway reports the unknown name.
                [] => name.as_str(),
                several => {
                    return Err(Failure::invalid(format!(
                        "several buckets in the trash have that name; restore one by its ID: {}",
                        several.join(", ")
                    )));
                }
            };
            let request = endpoints::RestoreBucket(id.to_owned(), TrashOwner::default(), RestoreBucket { name: new_name });
            let bucket = client.call(request).await?;
            output.result(&bucket, || render::buckets(std::slice::from_ref(&bucket)))
        }
        BucketCommand::Purge { id } => {
            let done = client.call(endpoints::PurgeTrashedBucket(id.clone(), Empty {})).await?;
            output.result(&done, || format!("Purged {id}. The deletion of its contents starts within ten minutes.\n"))
        }
        BucketCommand::SetLimit { bucket, limits } => {
            let set = client.call(bucket.change(endpoints::SetBucketLimits, limits.request())).await?;
            output.result(&set, || limits::of_bucket(&bucket.name, set))
        }
        BucketCommand::ShowLimit(bucket) => {
            let found = client.call(bucket.request(endpoints::GetBucketLimits)).await?;
            output.result(&found, || limits::of_bucket(&bucket.name, found))
        }
        BucketCommand::SetQuota { bucket, objects, size } => {
            let bucket = client.call(bucket.change(endpoints::SetQuota, Quota { objects, bytes: size })).await?;
            output.result(&bucket, || render::buckets(std::slice::from_ref(&bucket)))
        }
    }
}

fn trash(items: &[TrashedBucket]) -> String {
    table_of(
        items,
        "The trash is empty.\n",
        ["BUCKET", "TENANT", "OBJECTS", "SIZE", "DELETED (UTC)", "EXPIRES (UTC)", "ID"],
        |item| {
            let (objects, size, deleted) = (number(item.objects), bytes(item.total_bytes), minute(&item.deleted));
            row([&item.name, &item.tenant, &objects, &size, &deleted, &minute(&item.expires), &item.id])
        },
    )
}

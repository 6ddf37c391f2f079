//! `cairn admin bucket`.

use clap::Subcommand;

use super::filters;
use crate::output::Output;
use crate::render::{self, bytes, count, minute, number, row, table};
use crate::{Client, ClientResult, encode};
use cairn_admin_api::{Bucket, Empty, Failure, FailureCode, List, Quota, RestoreBucket, TrashedBucket};

/// About buckets.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketCommand {
    /// Show a tenant's buckets.
    List {
        /// The tenant; the default one if not given.
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Delete a bucket. One that holds something goes into the trash, from which it can be had back for a while (`cairn serve --trash-days`); its name is free at once.
    Delete {
        /// Its name.
        name: String,
        /// Its tenant; the default one if not given.
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show deleted buckets that can be had back.
    Trash,
    /// Have a deleted bucket back, with all that it held.
    Restore {
        /// The name that it had, or what `cairn admin bucket trash` calls it where several had that name.
        name: String,
        /// Its name from now on; the one that it had if not given.
        #[arg(long = "as", value_name = "NAME")]
        new_name: Option<String>,
    },
    /// Set what a bucket may hold. What is not given has no bound any more; what the bucket holds already stays.
    SetQuota {
        /// Its name.
        name: String,
        /// Its tenant; the default one if not given.
        #[arg(long)]
        tenant: Option<String>,
        /// So many objects.
        #[arg(long)]
        objects: Option<u64>,
        /// So many bytes, all versions and open uploads with them: `10Gi`, `500M`, `1000000`.
        #[arg(long, value_parser = cairn_config::value::size)]
        size: Option<u64>,
    },
}

/// Does it.
pub async fn run(client: &Client, output: Output, command: BucketCommand) -> ClientResult<()> {
    let path = |name: &str, rest: &str, tenant| format!("/v1/buckets/{}{rest}?{}", encode(name), filters(&[("tenant", tenant)]));
    match command {
        BucketCommand::List { tenant } => {
            let items: Vec<Bucket> = client.list(&format!("/v1/buckets?{}", filters(&[("tenant", tenant)]))).await?;
            output.result(&List { items: items.clone(), next: None }, || render::buckets(&items))
        }
        BucketCommand::Delete { name, tenant } => match client.delete::<Empty>(&path(&name, "", tenant.clone())).await {
            Err(failure) if failure.code == FailureCode::InUse => {
                let trashed: TrashedBucket = client.post(&path(&name, "/trash", tenant), &Empty {}).await?;
                output.result(&trashed, || {
                    let (objects, size) = (count(trashed.objects, "object", "objects"), bytes(trashed.total_bytes));
                    format!(
                        "{name} is in the trash with {objects}, {size}. `cairn admin bucket restore {name}` brings it back.\n"
                    )
                })
            }
            outcome => output.result(&outcome?, || format!("{name} is deleted; it was empty.\n")),
        },
        BucketCommand::Trash => {
            let items: Vec<TrashedBucket> = client.list("/v1/trash").await?;
            output.result(&List { items: items.clone(), next: None }, || trash(&items))
        }
        BucketCommand::Restore { name, new_name } => {
            let items: Vec<TrashedBucket> = client.list("/v1/trash").await?;
            let had_it: Vec<&str> =
                items.iter().filter(|item| item.name == name || item.id == name).map(|item| item.id.as_str()).collect();
            let id = match had_it.as_slice() {
                [one] => *one,
                // The service has words for what is not there.
                [] => name.as_str(),
                several => {
                    return Err(Failure {
                        code: FailureCode::Invalid,
                        message: format!("several deleted buckets had that name: restore one of {}", several.join(", ")),
                    });
                }
            };
            let bucket: Bucket =
                client.post(&format!("/v1/trash/{}/restore", encode(id)), &RestoreBucket { name: new_name }).await?;
            output.result(&bucket, || render::buckets(std::slice::from_ref(&bucket)))
        }
        BucketCommand::SetQuota { name, tenant, objects, size } => {
            let bucket: Bucket = client.post(&path(&name, "/quota", tenant), &Quota { objects, bytes: size }).await?;
            output.result(&bucket, || render::buckets(std::slice::from_ref(&bucket)))
        }
    }
}

fn trash(items: &[TrashedBucket]) -> String {
    if items.is_empty() {
        return "Nothing is in the trash.\n".to_owned();
    }
    let mut rows = vec![row(["BUCKET", "TENANT", "OBJECTS", "SIZE", "DELETED (UTC)", "ID"])];
    rows.extend(items.iter().map(|item| {
        let (objects, size, deleted) = (number(item.objects), bytes(item.total_bytes), minute(&item.deleted));
        row([&item.name, &item.tenant, &objects, &size, &deleted, &item.id])
    }));
    table(&rows)
}

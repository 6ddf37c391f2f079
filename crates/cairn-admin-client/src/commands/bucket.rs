//! `cairn admin bucket`.

use clap::Subcommand;

use super::bucket_access::{self, BucketAccessCommand, BucketArguments};
use super::bucket_settings::BucketSettings;
use super::{Steps, bucket_create, bucket_show, undo};
use crate::arguments::{Confirmation, NOT_APPLIED, changes};
use crate::output::Output;
use crate::render::{self, bytes, count};
use crate::{Client, ClientResult};
use cairn_admin_api::{BucketSearch, Empty, Failure, FailureCode, endpoints};

/// The subcommands of `cairn admin bucket`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketCommand {
    /// Create a private bucket
    #[command(group = changes().required(false))]
    Create(Box<bucket_create::CreateArguments>),
    /// List a tenant's buckets
    List {
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show a bucket with its URLs, limits, lifecycle rules and who has access
    Show {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Print only this document, in a form that `bucket set` or `lifecycle set --rules` takes
        #[arg(long, value_name = "KIND", ignore_case = true, value_parser = bucket_show::DOCUMENTS)]
        document: Option<String>,
        /// The document's format [default: xml, but json for the policy]
        #[arg(long, ignore_case = true, requires = "document")]
        format: Option<bucket_show::Format>,
    },
    /// Change a bucket's quota, rate limits, versioning, undo period, Object Lock or documents, and keep the rest
    ///
    /// Data above a new quota is kept. The limits of the tenant apply too. The command acts at once, and needs --apply only
    /// if a shorter undo period may delete kept versions.
    #[command(group = changes(), override_usage = "cairn admin bucket set <BUCKET> <OPTIONS>")]
    Set {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Its settings.
        #[command(flatten)]
        settings: Box<BucketSettings>,
        /// Whether a shorter undo period may delete kept versions.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    #[command(flatten)]
    #[allow(missing_docs, reason = "each of its subcommands has its own help")]
    Access(BucketAccessCommand),
    /// Delete a bucket; one that has objects or kept versions goes to the trash
    ///
    /// The name can be reused at once. A bucket in the trash can be restored until the date that `cairn admin trash list` shows.
    Delete(BucketArguments),
    /// Show who deleted or overwrote keys or changed settings, when and from where
    ///
    /// It works for a deleted bucket or a whole tenant too, and says if changes may be missing.
    History(super::history::HistoryArguments),
    /// Return a bucket, a prefix or one object to how it was at an earlier time
    ///
    /// It reaches back for the bucket's undo period, a day by default, and further if the bucket has versioning. It copies no
    /// data, and can be undone by another rewind.
    Rewind(super::rewind::RewindArguments),
}

async fn set(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    settings: BucketSettings,
    confirmation: Confirmation,
) -> ClientResult<()> {
    let changes = settings.read()?;
    let is_new = false;
    changes.validate(client, bucket, is_new).await?;
    let at_risk = if confirmation.apply { None } else { undo::at_risk(client, bucket, changes.undo_period).await? };
    let loss = at_risk.as_ref().map_or_default(|kept| {
        format!("this undo period may permanently delete up to {}.\n", undo::kept(kept.versions, kept.bytes))
    });
    if confirmation.dry_run {
        let warning = if loss.is_empty() { "" } else { "Warning: " };
        return output.result(&at_risk.unwrap_or_default(), || format!("{warning}{loss}{NOT_APPLIED}"));
    }
    // The command usually acts at once, so a script must not mistake this preview for success.
    if at_risk.is_some() {
        return Err(Failure::new(FailureCode::InUse, format!("{loss}{}", NOT_APPLIED.trim_end())));
    }
    changes.apply(client, bucket, &mut Steps::default()).await?;
    bucket_show::run(client, output, bucket).await
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: BucketCommand) -> ClientResult<()> {
    match command {
        BucketCommand::List { tenant } => {
            let buckets = client.list(endpoints::ListBuckets(BucketSearch::of(tenant.clone()))).await?;
            output.tenant_list(tenant.as_deref(), "buckets", buckets, render::buckets)
        }
        BucketCommand::Create(arguments) => Box::pin(bucket_create::run(client, output, *arguments)).await,
        BucketCommand::Show { bucket, document: Some(kind), format } => {
            bucket_show::show_document(client, output, &bucket, &kind, format).await
        }
        BucketCommand::Show { bucket, .. } => bucket_show::run(client, output, &bucket).await,
        BucketCommand::Set { bucket, settings, confirmation } => {
            Box::pin(set(client, output, &bucket, *settings, confirmation)).await
        }
        BucketCommand::Access(command) => bucket_access::run(client, output, command).await,
        BucketCommand::Delete(bucket) => {
            match client.call(endpoints::DeleteBucket(bucket.name.clone(), bucket.removal())).await {
                // The bucket is not empty, so it goes to the trash instead.
                Err(failure) if failure.code == FailureCode::InUse => {
                    let trashed = client.call(endpoints::TrashBucket(bucket.name.clone(), bucket.removal(), Empty {})).await?;
                    output.result(&trashed, || {
                        let name = &bucket.name;
                        let words = bucket.words();
                        let objects = count(trashed.objects, "object", "objects");
                        let size = bytes(trashed.total_bytes);
                        let restore = format!("cairn admin trash restore {words}");
                        format!("Moved {name} to the trash ({objects}, {size}). To undo this, run `{restore}`.\n")
                    })
                }
                outcome => output.result(&outcome?, || format!("Deleted the empty bucket {}.\n", bucket.name)),
            }
        }
        BucketCommand::History(arguments) => super::history::run(client, output, arguments).await,
        BucketCommand::Rewind(arguments) => super::rewind::run(client, output, arguments).await,
    }
}

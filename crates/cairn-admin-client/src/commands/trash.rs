//! `cairn admin trash`.

use cairn_admin_api::{
    Bucket, Empty, Failure, FailureCode, FailureReason, RestoreBucket, TenantFilter, TrashOwner, TrashedBucket, endpoints,
};
use clap::{Args, Subcommand};

use super::bucket_access::BucketArguments;
use super::{DEFAULT_TENANT, undo};
use crate::arguments::{Confirmation, NOT_APPLIED};
use crate::output::Output;
use crate::render::{self, bytes, minute, number, printable, row, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin trash`.
#[derive(Debug, Clone, Subcommand)]
pub enum TrashCommand {
    /// List the deleted buckets that can still be restored, and the buckets that have lost their names
    List {
        /// Only this tenant [default: all tenants]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Restore a bucket and its contents
    ///
    /// The restored bucket is private, as after `cairn admin bucket make-private`.
    Restore(RestoreArguments),
    /// Delete a bucket in the trash, or a bucket's kept versions, for good
    Purge {
        /// The bucket.
        #[command(flatten)]
        bucket: TrashedArguments,
        /// Purge the deleted and overwritten versions that a bucket in use keeps for `bucket rewind`
        #[arg(long)]
        kept_versions: bool,
        /// Only the kept versions of keys that start with this
        #[arg(long, requires = "kept_versions", value_parser = super::lifecycle::parse_prefix)]
        prefix: Option<String>,
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Selects a bucket in the trash.
#[derive(Debug, Clone, Args)]
pub struct TrashedArguments {
    /// The bucket's former name, or its ID from `cairn admin trash list`
    #[arg(value_name = "BUCKET")]
    name: String,
    /// The tenant; a bucket whose own tenant does not exist joins it [default: the only one with such a bucket]
    #[arg(long)]
    tenant: Option<String>,
}

/// The arguments of `cairn admin trash restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArguments {
    #[command(flatten)]
    bucket: TrashedArguments,
    /// Restore it under this name
    #[arg(long = "as", value_name = "BUCKET")]
    new_name: Option<String>,
}

impl TrashedArguments {
    async fn matching(&self, client: &Client) -> ClientResult<Vec<TrashedBucket>> {
        let list = client.list_known(endpoints::ListTrash(TenantFilter::of(self.tenant.clone()))).await?;
        // An ID takes precedence over a name, because a tenant could use another bucket's ID as the name of its own bucket.
        let is_id = list.items.iter().any(|item| item.id == self.name);
        // A search by name needs the complete list, because an unavailable catalog database may have another bucket of this name.
        // IDs are unique, so a search by ID does not.
        let mut items = if is_id { list.items } else { list.complete()? };
        items.retain(|item| if is_id { item.id == self.name } else { item.name == self.name });
        Ok(items)
    }

    fn only(&self, mut matching: Vec<TrashedBucket>) -> ClientResult<TrashedBucket> {
        if matching.len() > 1 {
            let all = table(&matching);
            return Err(Failure::invalid(format!("several buckets in the trash have that name; use an ID:\n{}", all.trim_end())));
        }
        let message = format!("there is no bucket {:?} in the trash; see `cairn admin trash list`", self.name);
        matching.pop().ok_or_else(|| Failure::new(FailureCode::NotFound, message).with_reason(FailureReason::NotInTrash))
    }

    /// The bucket's ID. Without --tenant, an argument that matches no listed bucket is passed on as an ID for the gateway to
    /// check. The list omits some buckets, such as one whose restore was interrupted.
    async fn id(&self, client: &Client) -> ClientResult<String> {
        let matching = self.matching(client).await?;
        if matching.is_empty() && self.tenant.is_none() { Ok(self.name.clone()) } else { Ok(self.only(matching)?.id) }
    }

    /// The ID of the bucket to restore, and its new owner if it needs one. With --tenant, that tenant's own buckets are searched
    /// first. If none matches, the search continues among the buckets without a tenant, and the match joins that tenant.
    async fn to_restore(&self, client: &Client) -> ClientResult<(String, TrashOwner)> {
        if self.tenant.is_some() && self.matching(client).await?.is_empty() {
            let id = self.id_without_tenant(client).await?;
            return Ok((id, TrashOwner { tenant: self.tenant.clone() }));
        }
        Ok((self.id(client).await?, TrashOwner::default()))
    }

    /// The ID of the only matching bucket that has no tenant.
    async fn id_without_tenant(&self, client: &Client) -> ClientResult<String> {
        let in_any_tenant = Self { name: self.name.clone(), tenant: None };
        let mut all = in_any_tenant.matching(client).await.unwrap_or_default();
        if let [TrashedBucket { id, tenant, .. }] = all.as_slice()
            && *id == self.name
            && !tenant.is_empty()
        {
            return Err(Failure::new(FailureCode::NotFound, format!("{id} belongs to the tenant {tenant}; omit --tenant")));
        }
        all.retain(|item| item.tenant.is_empty());
        Ok(self.only(all)?.id)
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: TrashCommand) -> ClientResult<()> {
    match command {
        TrashCommand::List { tenant } => {
            output.known_list(&client.list_known(endpoints::ListTrash(TenantFilter::of(tenant))).await?, table)
        }
        TrashCommand::Restore(RestoreArguments { bucket, new_name: name }) => {
            let (id, owner) = bucket.to_restore(client).await.map_err(with_tip_for_objects)?;
            let joins = owner.tenant.is_some();
            let request = endpoints::RestoreBucket(id, owner, RestoreBucket { name });
            let bucket = client.call(request).await.map_err(with_tip_for_objects)?;
            if joins {
                output.remark(&format!("The bucket had no tenant. The tenant {} now owns it, and can read it.", bucket.tenant));
            }
            let note =
                format!("The restored bucket is private. `cairn admin bucket publish {} --all` makes it public.", bucket.name);
            output.remark(&cairn_config::command::complete_for(&bucket.tenant, &note));
            let next = step_after_restore(client, &bucket).await.unwrap_or_default();
            output.result(&bucket, || render::buckets(std::slice::from_ref(&bucket)) + &next)
        }
        TrashCommand::Purge { bucket: TrashedArguments { name, tenant }, kept_versions: true, prefix, confirmation } => {
            purge_kept(client, output, &BucketArguments { name, tenant }, prefix, confirmation.apply).await
        }
        TrashCommand::Purge { bucket, confirmation, .. } if confirmation.apply => {
            let id = bucket.id(client).await?;
            let done = client.call(endpoints::PurgeTrashedBucket(id.clone(), Empty {})).await?;
            output.result(&done, || format!("Purged {id}. The deletion of its contents starts within ten minutes.\n"))
        }
        TrashCommand::Purge { bucket, .. } => {
            let found = bucket.only(bucket.matching(client).await?)?;
            output.result(&found, || {
                format!("{}\nThis bucket would be deleted for good. {NOT_APPLIED}", table(std::slice::from_ref(&found)))
            })
        }
    }
}

/// Says how to get the objects back, if the restored bucket has only kept versions.
async fn step_after_restore(client: &Client, restored: &Bucket) -> Option<String> {
    if restored.usage.objects > 0 {
        return None;
    }
    let bucket = BucketArguments { name: restored.name.clone(), tenant: Some(restored.tenant.clone()) };
    let kept = client.call(bucket.request(endpoints::GetUndo)).await.ok().filter(|kept| kept.kept_versions > 0)?;
    let words = if restored.tenant == DEFAULT_TENANT { bucket.name.clone() } else { bucket.words() };
    Some(format!(
        "\nThe bucket is empty, but has {}. `cairn admin bucket history {words}` shows when the objects were deleted. To bring \
         them back, run this with a time just before that:\n  cairn admin bucket rewind {words} --to TIME --apply\n",
        undo::kept(kept.kept_versions, kept.kept_bytes)
    ))
}

async fn purge_kept(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    prefix: Option<String>,
    apply: bool,
) -> ClientResult<()> {
    let place = bucket.name.clone() + &prefix.as_ref().map_or_default(|prefix| format!(" under \"{}\"", printable(prefix)));
    let total = undo::purge(client, output, bucket, prefix, apply).await?;
    let kept = undo::kept(total.versions, total.bytes);
    output.verbatim(&total, || {
        if total.versions == 0 {
            format!("There are no kept versions in {place}.\n")
        } else if apply {
            format!("Purged {kept} from {place}. The disks get the space back in the background.\n")
        } else {
            format!("This would permanently delete {kept} from {place}, so that no rewind can bring them back.\n{NOT_APPLIED}")
        }
    })
}

/// Adds the command that restores the bucket, if it was not found because it is in the trash.
pub(super) async fn with_tip_for_bucket(client: &Client, bucket: &BucketArguments, mut failure: Failure) -> Failure {
    let trashed = TrashedArguments { name: bucket.name.clone(), tenant: bucket.tenant.clone() };
    if failure.code == FailureCode::NotFound
        && let Ok(matching) = trashed.matching(client).await
        && let Some(found) = matching.first()
    {
        failure.message = format!(
            "the bucket {} of the tenant {} is in the trash. First run `cairn admin trash restore {}`.",
            found.name,
            found.tenant,
            bucket.words()
        );
    }
    failure
}

fn with_tip_for_objects(mut failure: Failure) -> Failure {
    if failure.reason == Some(FailureReason::NotInTrash) {
        failure.message += ". The trash holds only whole buckets. For a deleted object, see `cairn admin bucket rewind --help`.";
    }
    failure
}

fn table(items: &[TrashedBucket]) -> String {
    table_of(
        items,
        "The trash is empty.\n",
        ["BUCKET", "TENANT", "OBJECTS", "SIZE", "DELETED (UTC)", "EXPIRES (UTC)", "ID"],
        |item| {
            let tenant = if item.tenant.is_empty() { "(none)".to_owned() } else { item.tenant.clone() };
            let deleted = if item.nameless { "lost its name".to_owned() } else { minute(&item.deleted) };
            let expires = if item.nameless { "never".to_owned() } else { minute(&item.expires) };
            let has_only_kept = item.objects == 0 && item.kept_versions > 0;
            let objects = if has_only_kept { format!("0 ({} kept)", number(item.kept_versions)) } else { number(item.objects) };
            row([&item.name, &tenant, &objects, &bytes(item.total_bytes), &deleted, &expires, &item.id])
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tip_follows_the_reason_and_not_the_wording() {
        let has_tip = |failure| with_tip_for_objects(failure).message.contains("bucket rewind");
        assert!(has_tip(Failure::new(FailureCode::NotFound, "reworded").with_reason(FailureReason::NotInTrash)));
        assert!(!has_tip(Failure::new(FailureCode::NotFound, "there is no bucket")));
    }
}

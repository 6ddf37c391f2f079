//! The options of `cairn admin bucket create` and `set`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cairn_admin_api::{
    Bucket, BucketConfigDocument, Failure, FailureCode, PlannedSettings, Quota, RateLimit, Revision, SetBucketConfig,
    SetVersioning, UndoPeriod, Versioning, endpoints,
};
use cairn_config::value;
use clap::Args;

use super::bucket_access::BucketArguments;
use super::bucket_lock::LockOptions;
use super::limits::RateOptions;
use super::{Steps, file_argument, read_document};
use crate::arguments::{CHANGES, OrNone, any_count, file, or_none};
use crate::{Client, ClientResult};

const DOCUMENTS: &str = "Documents (S3's XML, or the JSON of the AWS CLI or mc; - is standard input)";
const CORS_HELP: &str = r#"CORS rules, or none. This file allows uploads from a browser:
{"CORSRules": [{"AllowedOrigins": ["http://localhost:3000"],
  "AllowedMethods": ["GET", "PUT", "POST"],
  "AllowedHeaders": ["*"], "ExposeHeaders": ["ETag"]}]}"#;
pub(super) const NOTIFICATION: &str = "notification";

#[derive(Debug, Clone, Copy, Args)]
pub struct QuotaOptions {
    /// Quota on all versions and incomplete uploads, such as 10GiB, or none
    #[arg(long, group = CHANGES, value_parser = or_none(value::size))]
    pub size: Option<OrNone<u64>>,
    /// Quota on the number of objects, or none
    #[arg(long, value_name = "COUNT", group = CHANGES, value_parser = or_none(any_count))]
    pub objects: Option<OrNone<u64>>,
}

impl QuotaOptions {
    fn names_any(self) -> bool {
        self.size.is_some() || self.objects.is_some()
    }

    pub fn applied_to(self, current: Quota) -> Quota {
        Quota { objects: OrNone::or_keep(self.objects, current.objects), bytes: OrNone::or_keep(self.size, current.bytes) }
    }
}

#[derive(Debug, Clone, Args)]
pub struct BucketSettings {
    #[command(flatten)]
    quota: QuotaOptions,
    #[command(flatten)]
    rates: RateOptions,
    /// Keep old versions of objects; off suspends that, and keeps those that exist
    #[arg(long, value_name = "BOOL", group = CHANGES, value_parser = value::boolean)]
    #[arg(num_args = 0..=1, default_missing_value = "on")]
    versioning: Option<bool>,
    /// How long `bucket rewind` can bring back deleted and overwritten objects, such as 3d, or none, or default
    ///
    /// A shorter period permanently deletes the older kept versions.
    #[arg(long, value_name = "DURATION", group = CHANGES, value_parser = super::undo::parse_period)]
    undo_period: Option<UndoPeriod>,
    #[command(flatten)]
    lock: LockOptions,
    /// Send an event for each new or deleted object to this webhook or Kafka remote; can be repeated
    #[arg(long, value_name = "REMOTE", group = CHANGES, value_parser = remote_name, conflicts_with = "notification")]
    notify: Vec<String>,
    #[arg(help = CORS_HELP)]
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    cors: Option<OrNone<PathBuf>>,
    /// Default encryption, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    encryption: Option<OrNone<PathBuf>>,
    /// Server access logging, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    logging: Option<OrNone<PathBuf>>,
    /// All rules for events, with their types and filters, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    notification: Option<OrNone<PathBuf>>,
    /// Object Ownership, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    ownership: Option<OrNone<PathBuf>>,
    /// Bucket policy (JSON), or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    policy: Option<OrNone<PathBuf>>,
    /// Replication rules, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    replication: Option<OrNone<PathBuf>>,
    /// Static website, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    website: Option<OrNone<PathBuf>>,
}

fn remote_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_start_matches("arn:aws:sqs:::");
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return Err("expected the name of a remote; `cairn admin remote create NAME --webhook URL` defines one");
    }
    Ok(name.to_owned())
}

/// A bucket configuration to replace. If `text` is `None`, the configuration is deleted.
pub struct Document {
    pub kind: &'static str,
    pub text: Option<String>,
    /// The option that named it, for a suggested command.
    pub arguments: String,
}

/// The settings that a command names, with the texts of its files.
pub struct Changes {
    pub quota: QuotaOptions,
    pub rates: RateOptions,
    pub versioning: Option<bool>,
    pub undo_period: Option<UndoPeriod>,
    pub lock: LockOptions,
    pub documents: Vec<Document>,
    /// The remotes to subscribe.
    pub notify: Vec<String>,
}

impl BucketSettings {
    pub(super) fn read(self) -> ClientResult<Changes> {
        let all = [
            ("cors", self.cors),
            ("encryption", self.encryption),
            ("logging", self.logging),
            (NOTIFICATION, self.notification),
            ("ownership", self.ownership),
            ("policy", self.policy),
            ("replication", self.replication),
            ("website", self.website),
        ];
        let mut documents = Vec::new();
        for (kind, named) in all {
            let Some(OrNone(file)) = named else { continue };
            let arguments = format!(" --{kind} {}", file.as_deref().map_or_else(|| "none".to_owned(), file_argument));
            documents.push(Document { kind, text: file.as_deref().map(read_document).transpose()?, arguments });
        }
        if self.lock.turns_on() && self.versioning == Some(false) {
            return Err(Failure::invalid("Object Lock needs versioning, so leave out --versioning off"));
        }
        let versioning = if self.lock.turns_on() { self.versioning.or(Some(true)) } else { self.versioning };
        Ok(Changes {
            quota: self.quota,
            rates: self.rates,
            versioning,
            undo_period: self.undo_period,
            lock: self.lock,
            documents,
            notify: self.notify,
        })
    }
}

/// Whether a notification configuration has a rule for `remote`. `document` must be XML as the gateway writes it. The rule's ARN
/// can have AWS's form or MinIO's.
pub(super) fn notifies(document: &str, remote: &str) -> bool {
    for tag in ["<Queue>", "<Topic>", "<CloudFunction>"] {
        for text in document.split(tag).skip(1) {
            let arn = text.split('<').next().unwrap_or_default();
            // In MinIO's ARN, one more field follows the name.
            let fields_after_name = usize::from(arn.starts_with("arn:minio:"));
            if arn.rsplit(':').nth(fields_after_name) == Some(remote) {
                return true;
            }
        }
    }
    false
}

/// Returns the notification configuration `document`, with a rule added for each of `remotes` that has none.
fn subscribed(document: Option<&str>, remotes: &[String]) -> String {
    const END: &str = "</NotificationConfiguration>";
    const EVENTS: &str = "<Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>";
    let mut text = document.and_then(|text| text.strip_suffix(END)).unwrap_or("<NotificationConfiguration>").to_owned();
    for remote in remotes {
        if !notifies(&text, remote) {
            text.extend(["<QueueConfiguration><Queue>arn:aws:sqs:::", remote, "</Queue>", EVENTS, "</QueueConfiguration>"]);
        }
    }
    text + END
}

impl Changes {
    pub fn texts(&self) -> BTreeMap<String, Option<String>> {
        self.documents.iter().map(|document| (document.kind.to_owned(), document.text.clone())).collect()
    }

    /// Has the gateway validate all settings, so that a mistake stops the command before any change.
    pub async fn validate(&self, client: &Client, bucket: &BucketArguments, is_new: bool) -> ClientResult<()> {
        let mut documents = self.texts();
        if !self.notify.is_empty() {
            documents.insert(NOTIFICATION.to_owned(), Some(subscribed(None, &self.notify)));
        }
        let others =
            [is_new, self.quota.names_any(), self.rates.names_any(), self.versioning.is_some(), self.undo_period.is_some()];
        let step_count = documents.len() + others.into_iter().filter(|is_step| *is_step).count();
        // A single request needs no separate check, because the gateway changes nothing if it rejects the request.
        if step_count <= 1 {
            return Ok(());
        }
        let planned = PlannedSettings {
            is_new,
            quota: if self.quota.names_any() { Some(self.quota.applied_to(Quota::default())) } else { None },
            rate: if self.rates.names_any() { Some(self.rates.applied_to(RateLimit::default())) } else { None },
            versioning: self.versioning,
            documents,
            only_compares: false,
        };
        client.call(bucket.change(endpoints::CheckBucketSettings, planned)).await.map(drop)
    }

    pub(super) async fn apply(&self, client: &Client, bucket: &BucketArguments, steps: &mut Steps) -> ClientResult<()> {
        let current = client.call(bucket.request(endpoints::GetBucket)).await?;
        if let Some(problem) = current.problem {
            return Err(Failure::new(FailureCode::Unavailable, format!("the bucket's settings cannot be read: {problem}")));
        }
        // The gateway does not validate the period in advance, so a refusal must come before the other changes.
        if let Some(period) = self.undo_period {
            steps.record("undo period", client.call(bucket.change(endpoints::SetUndoPeriod, period)).await)?;
        }
        if self.rates.names_any() {
            let change = |old| Ok(bucket.change(endpoints::SetBucketLimits, self.rates.applied_to(old)));
            steps.record("rate limits", client.update(bucket.request(endpoints::GetBucketLimits), change).await)?;
        }
        if self.quota.names_any() {
            let change = |old: Bucket| Ok(bucket.change(endpoints::SetQuota, self.quota.applied_to(old.quota)));
            steps.record("quota", client.update(bucket.request(endpoints::GetBucket), change).await)?;
        }
        // Replication needs versioning, so versioning is enabled before the documents are set, and suspended after them.
        let set_versioning = |enabled| client.call(bucket.change(endpoints::SetVersioning, SetVersioning { enabled }));
        if self.versioning == Some(true) {
            steps.record("versioning", set_versioning(true).await)?;
        }
        for Document { kind, text, .. } in &self.documents {
            steps.record(kind, set_document(client, bucket, kind, text.clone()).await)?;
        }
        if !self.notify.is_empty() {
            let read = bucket.request(|name, tenant| endpoints::GetBucketConfig(name, NOTIFICATION.to_owned(), tenant));
            let change = |old: BucketConfigDocument| {
                let body = SetBucketConfig { document: subscribed(old.document.as_deref(), &self.notify) };
                Ok(bucket.request(|name, tenant| endpoints::SetBucketConfig(name, NOTIFICATION.to_owned(), tenant, body)))
            };
            steps.record(NOTIFICATION, client.update(read, change).await)?;
        }
        if self.versioning == Some(false) && current.versioning == Versioning::Enabled {
            steps.record("versioning", set_versioning(false).await)?;
        }
        // This step cannot be undone, so it follows all others.
        if self.lock.applied_to(current.object_lock) != current.object_lock {
            let lock = |old: Bucket| self.lock.applied_to(old.object_lock).unwrap_or_default();
            let change = |old| Ok(bucket.change(endpoints::SetObjectLock, lock(old)));
            steps.record("Object Lock", client.update(bucket.request(endpoints::GetBucket), change).await)?;
        }
        Ok(())
    }
}

/// Replaces a configuration, or deletes it if `text` is `None`.
pub async fn set_document(
    client: &Client,
    bucket: &BucketArguments,
    kind: &str,
    text: Option<String>,
) -> ClientResult<BucketConfigDocument> {
    set_document_if(client, None, bucket, kind, text).await
}

/// Like [`set_document`]. If `revision` is given, the request fails unless the configuration still has that revision.
pub async fn set_document_if(
    client: &Client,
    revision: Option<&Revision>,
    bucket: &BucketArguments,
    kind: &str,
    text: Option<String>,
) -> ClientResult<BucketConfigDocument> {
    let (name, tenant) = bucket.request(|name, tenant| (name, tenant));
    match text {
        Some(document) => {
            client
                .call_if(revision, endpoints::SetBucketConfig(name, kind.to_owned(), tenant, SetBucketConfig { document }))
                .await
        }
        None => client.call_if(revision, endpoints::DeleteBucketConfig(name, kind.to_owned(), tenant)).await,
    }
}

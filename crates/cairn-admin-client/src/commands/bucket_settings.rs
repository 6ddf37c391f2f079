//! The options of `cairn admin bucket create` and `set`.

use std::path::PathBuf;

use cairn_admin_api::{
    Bucket, BucketConfigDocument, Failure, FailureCode, PlannedSettings, Quota, RateLimit, Revision, SetBucketConfig,
    SetVersioning, Versioning, endpoints,
};
use cairn_config::value;
use clap::Args;

use super::bucket_access::BucketArguments;
use super::limits::RateOptions;
use super::{Steps, read_document};
use crate::arguments::{CHANGES, OrNone, any_count, file, or_none};
use crate::{Client, ClientResult};

const DOCUMENTS: &str = "Documents (S3's XML, or the JSON of the AWS CLI or mc; - is standard input)";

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
    /// CORS rules, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    cors: Option<OrNone<PathBuf>>,
    /// Default encryption, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    encryption: Option<OrNone<PathBuf>>,
    /// Server access logging, or none
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file), help_heading = DOCUMENTS)]
    logging: Option<OrNone<PathBuf>>,
    /// Event notifications, or none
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

/// A configuration to replace, or without a text to delete.
pub struct Document {
    kind: &'static str,
    text: Option<String>,
}

impl BucketSettings {
    /// Reads the files and has the gateway validate all settings, so that a mistake stops the command before any change.
    pub(super) async fn validate(&self, client: &Client, bucket: &BucketArguments, is_new: bool) -> ClientResult<Vec<Document>> {
        let documents = self.read_documents()?;
        let others = [is_new, self.quota.names_any(), self.rates.names_any(), self.versioning.is_some()];
        if documents.len() + others.into_iter().filter(|is_step| *is_step).count() > 1 {
            let planned = PlannedSettings {
                is_new,
                quota: self.quota.names_any().then(|| self.quota.applied_to(Quota::default())),
                rate: self.rates.names_any().then(|| self.rates.applied_to(RateLimit::default())),
                versioning: self.versioning,
                documents: documents.iter().map(|document| (document.kind.to_owned(), document.text.clone())).collect(),
            };
            client.check(bucket.change(endpoints::CheckBucketSettings, planned)).await?;
        }
        Ok(documents)
    }

    fn read_documents(&self) -> ClientResult<Vec<Document>> {
        let all = [
            ("cors", &self.cors),
            ("encryption", &self.encryption),
            ("logging", &self.logging),
            ("notification", &self.notification),
            ("ownership", &self.ownership),
            ("policy", &self.policy),
            ("replication", &self.replication),
            ("website", &self.website),
        ];
        let named = all.into_iter().filter_map(|(kind, file)| Some((kind, file.as_ref()?.0.as_deref())));
        named.map(|(kind, file)| Ok(Document { kind, text: file.map(read_document).transpose()? })).collect()
    }

    pub(super) async fn apply(
        &self,
        client: &Client,
        bucket: &BucketArguments,
        documents: Vec<Document>,
        mut steps: Steps,
    ) -> ClientResult<()> {
        let current = client.call(bucket.request(endpoints::GetBucket)).await?;
        if let Some(problem) = current.problem {
            return Err(Failure::new(FailureCode::Unavailable, format!("the bucket's settings cannot be read: {problem}")));
        }
        if self.rates.names_any() {
            let change = |old| Ok(bucket.change(endpoints::SetBucketLimits, self.rates.applied_to(old)));
            steps.record("rate limits", client.update(bucket.request(endpoints::GetBucketLimits), change).await)?;
        }
        if self.quota.names_any() {
            let change = |old: Bucket| Ok(bucket.change(endpoints::SetQuota, self.quota.applied_to(old.quota)));
            steps.record("quota", client.update(bucket.request(endpoints::GetBucket), change).await)?;
        }
        // Replication needs versioning, so that starts first and ends last.
        let set_versioning = |enabled| client.call(bucket.change(endpoints::SetVersioning, SetVersioning { enabled }));
        if self.versioning == Some(true) {
            steps.record("versioning", set_versioning(true).await)?;
        }
        for Document { kind, text } in documents {
            steps.record(kind, set_document(client, bucket, kind, text).await)?;
        }
        if self.versioning == Some(false) && current.versioning == Versioning::Enabled {
            steps.record("versioning", set_versioning(false).await)?;
        }
        Ok(())
    }
}

/// Replaces a configuration, or without a text deletes it.
pub async fn set_document(
    client: &Client,
    bucket: &BucketArguments,
    kind: &str,
    text: Option<String>,
) -> ClientResult<BucketConfigDocument> {
    set_document_if(client, None, bucket, kind, text).await
}

/// Like [`set_document`], if the configuration has this revision.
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

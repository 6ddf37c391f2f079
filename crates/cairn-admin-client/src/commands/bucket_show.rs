//! `cairn admin bucket show`.

use std::collections::BTreeMap;

use cairn_admin_api::{
    BlockLevel, Bucket, BucketConfigDocument, DefaultRetention, Domain, Failure, KeyFilter, Page, PublicAccessBlocks, RateLimit,
    RetentionMode, RoleFilter, TenantLimits, Undo, endpoints,
};
use serde::Serialize;

use super::bucket_access::{BucketArguments, list, plain_url};
use super::lifecycle::rules::Rules;
use super::{limits, public_access, undo};
use crate::output::Output;
use crate::render::facts::{Facts, names};
use crate::render::{self, bytes, count};
use crate::{Client, ClientResult};

/// The kinds of a bucket's documents.
pub const DOCUMENTS: [&str; 9] =
    ["cors", "encryption", "lifecycle", "logging", "notification", "ownership", "policy", "replication", "website"];

/// The formats of a document.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Format {
    Xml,
    Json,
}

#[derive(Serialize)]
struct BucketReport<'a> {
    #[serde(flatten)]
    bucket: &'a Bucket,
    settings: Settings,
}

/// The other settings that affect the bucket. A value is `None` if it could not be fetched.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    undo: Option<Undo>,
    rate: Option<RateLimit>,
    tenant: Option<TenantLimits>,
    public_prefixes: Option<Vec<String>>,
    public_access_block: Option<PublicAccessBlocks>,
    domains: Option<Vec<Domain>>,
    keys: Option<Vec<String>>,
    roles: Option<Vec<String>>,
    /// The text of each document, by kind. A kind that is not set has no entry.
    documents: BTreeMap<String, Option<String>>,
}

pub async fn run(client: &Client, output: Output, arguments: &BucketArguments) -> ClientResult<()> {
    let bucket = client.call(arguments.request(endpoints::GetBucket)).await?;
    let mut facts = Facts::default();
    let mut settings = Settings::default();
    if bucket.problem.is_none() {
        describe(&bucket, &mut facts);
        settings = fetch(client, arguments, &bucket, &mut facts).await;
        if is_over_quota(&bucket) {
            output.remark(&format!("The bucket {} is over its quota, so it rejects uploads.", bucket.name));
        }
    }
    output.result(&BucketReport { bucket: &bucket, settings }, || {
        let mut text = format!("{}\n{}", render::buckets(std::slice::from_ref(&bucket)), facts.text());
        for warning in &bucket.warnings {
            text.push_str("Warning: ");
            text.push_str(&render::printable(warning));
            text.push('\n');
        }
        text
    })
}

fn is_over_quota(Bucket { usage, quota, .. }: &Bucket) -> bool {
    quota.bytes.is_some_and(|most| usage.total_bytes > most) || quota.objects.is_some_and(|most| usage.objects > most)
}

fn describe(bucket: &Bucket, facts: &mut Facts) {
    let lock = bucket.object_lock.as_ref().map(|lock| match &lock.default_retention {
        Some(DefaultRetention { mode, days }) => {
            let mode = if *mode == RetentionMode::Compliance { "COMPLIANCE" } else { "GOVERNANCE" };
            format!("{mode} for {} by default", count((*days).into(), "day", "days"))
        }
        None => "on, without a default retention".to_owned(),
    });
    let quota = [bucket.quota.bytes.map(bytes), bucket.quota.objects.map(|objects| count(objects, "object", "objects"))];
    facts
        .optional("Alias", bucket.alias.as_ref())
        .optional("URL", plain_url(bucket, bucket.urls.path.as_deref()))
        .optional("URL by host", plain_url(bucket, bucket.urls.host.as_deref()))
        .optional("Website", bucket.urls.website.as_ref())
        .optional("Object Lock", lock)
        .add("Quota", limits::summary(quota));
}

async fn fetch(client: &Client, arguments: &BucketArguments, found: &Bucket, facts: &mut Facts) -> Settings {
    let tenant = || Some(found.tenant.clone());
    let bucket = || Some(found.name.clone());
    let kept = client.call(arguments.request(endpoints::GetUndo)).await;
    let rate = client.call(arguments.request(endpoints::GetBucketLimits)).await;
    let inherited = client.call(endpoints::GetTenantLimits(found.tenant.clone())).await;
    let public = client.call(arguments.request(endpoints::GetPublicPrefixes)).await;
    let blocks = client.call(endpoints::GetPublicAccessBlock(BlockLevel { tenant: tenant(), bucket: bucket() })).await;
    let domains = client.list(endpoints::ListDomains(Page::default())).await;
    let domains =
        domains.map(|all| all.into_iter().filter(|domain| Some(&domain.alias) == found.alias.as_ref()).collect::<Vec<_>>());
    let keys = client.list(endpoints::ListKeys(KeyFilter { tenant: tenant(), bucket: bucket(), ..KeyFilter::default() })).await;
    let keys = keys.map(|all| all.into_iter().map(|key| key.access_key_id).collect::<Vec<_>>());
    let roles =
        client.list(endpoints::ListRoles(RoleFilter { tenant: tenant(), bucket: bucket(), ..RoleFilter::default() })).await;
    let roles = roles.map(|all| all.into_iter().map(|role| role.name).collect::<Vec<_>>());
    Settings {
        undo: facts.fetched("Undo period", kept, undo::summary),
        rate: facts.fetched("Rate limits", rate, |rate| limits::summary(limits::rates(*rate))),
        tenant: facts.fetched("Tenant", inherited, limits::inherited),
        public_prefixes: facts.fetched("Public prefixes", public, list).map(|public| public.prefixes),
        public_access_block: facts.fetched("Public access", blocks, public_access::summary),
        domains: facts.fetched("Custom domains", domains, |all| names(all.iter().map(|domain| &domain.domain))),
        keys: facts.fetched("Keys that name it", keys, |all| names(all)),
        roles: facts.fetched("Roles that name it", roles, |all| names(all)),
        documents: documents(client, arguments, facts).await,
    }
}

async fn documents(client: &Client, bucket: &BucketArguments, facts: &mut Facts) -> BTreeMap<String, Option<String>> {
    let mut texts = BTreeMap::new();
    let mut labels = Vec::new();
    for kind in DOCUMENTS {
        let fetched = document(client, bucket, kind).await.map(|response| response.document);
        if kind == "lifecycle" {
            facts.fetched("Lifecycle rules", fetched.clone(), |text| Rules::of(text.as_deref()).describe());
        }
        let (text, label) = match fetched {
            Ok(None) => continue,
            Ok(Some(text)) => (Some(text), kind.to_owned()),
            Err(_) => (None, format!("{kind} (unknown)")),
        };
        texts.insert(kind.to_owned(), text);
        labels.push(label);
    }
    let hint = if texts.is_empty() { "" } else { "; --document KIND prints one" };
    facts.add("Documents", limits::summary(labels.into_iter().map(Some)) + hint);
    texts
}

pub async fn document(client: &Client, bucket: &BucketArguments, kind: &str) -> ClientResult<BucketConfigDocument> {
    client.call(bucket.request(|name, tenant| endpoints::GetBucketConfig(name, kind.to_owned(), tenant))).await
}

pub async fn show_document(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    kind: &str,
    format: Option<Format>,
) -> ClientResult<()> {
    let found = match format {
        Some(Format::Xml) if kind.eq_ignore_ascii_case("policy") => {
            return Err(Failure::invalid("a policy has no XML form; leave out --format"));
        }
        Some(Format::Json) => {
            client.call(bucket.request(|name, tenant| endpoints::ExportBucketConfig(name, kind.to_owned(), tenant))).await?
        }
        _ => document(client, bucket, kind).await?,
    };
    output.warnings(&found.warnings);
    let absence = format!("The bucket {} has no {kind} configuration.", bucket.name);
    super::print_document(output, &found, found.document.as_deref(), &absence)
}

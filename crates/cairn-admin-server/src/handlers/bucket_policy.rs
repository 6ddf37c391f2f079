//! A bucket's policy as one kind of its configuration, with the rules of `PutBucketPolicy`.
//!
//! A tenant administrator gains nothing here (K4): they can create a key that administers the bucket, and no policy can deny
//! such a key the right to replace it.

use cairn_admin_api::{BucketConfigDocument, Setting as _};
use cairn_policy::{Policy, exported_policy, parse_json};
use cairn_store::administration::Tenant;
use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError};
use cairn_store::directory::find_tenant;
use cairn_types::records::PolicyRecord;

use super::public_access::check_not_blocked;
use crate::error::ApiResult;
use crate::lookup::find_with_settings;
use crate::request::RequestContext;
use crate::{Services, bucket_update};

pub(super) const POLICY: &str = "policy";
/// A variant of the kind `policy` that keeps the binding of the replaced policy, so each principal's name still means the same
/// user (A7). It is for an edit that did not name the principals again.
const STATEMENTS: &str = "policy-statements";

pub(super) fn is_kind(kind: &str) -> bool {
    kind.eq_ignore_ascii_case(POLICY) || kind == STATEMENTS
}

pub(super) fn view(bucket: &Bucket) -> ApiResult<BucketConfigDocument> {
    let record = bucket.config.get::<PolicyRecord>().map_err(StoreError::from)?;
    Ok(BucketConfigDocument { document: record.map(|record| record.text.clone()), warnings: Vec::new() })
}

/// Whether two valid policies of any kind differ only in white space and in the order of their members.
pub(super) fn is_same(one: Option<&str>, other: Option<&str>) -> bool {
    one.map(|text| parse_json(text).ok()) == other.map(|text| parse_json(text).ok())
}

/// A valid policy, and the text to store for it.
pub(super) struct Parsed {
    policy: Policy,
    pub text: String,
}

pub(super) fn parse(bucket: &Bucket, document: &str) -> ApiResult<Parsed> {
    // JSON parsers in clients reject a byte order mark when they read the policy back.
    let text = exported_policy(document).trim_start_matches('\u{feff}').trim().to_owned();
    match Policy::parse_bucket_policy(&text, bucket.name.as_str()) {
        Ok(policy) => Ok(Parsed { policy, text }),
        Err(error) => Err(bucket_update::invalid(POLICY, &error.to_string())),
    }
}

/// Validates a policy, and returns the change that stores it. Without a document, the change is a deletion.
pub(super) async fn change_to(
    services: &Services,
    tenant: &Tenant,
    bucket: &Bucket,
    kind: &str,
    document: Option<&str>,
) -> ApiResult<BucketConfigChange> {
    let Some(document) = document else { return Ok(BucketConfigChange::delete::<PolicyRecord>()) };
    let Parsed { mut policy, text } = parse(bucket, document)?;
    if policy.is_public() {
        check_not_blocked(services, tenant, bucket).await?;
    }
    if policy.needs_binding() {
        policy = services.first.store.entities_of(tenant.id).bind(policy, &bucket.config, kind == STATEMENTS).await?;
    }
    Ok(policy.bucket_change(&text))
}

/// Replaces the policy, or without a document deletes it.
pub(super) async fn set(
    context: &RequestContext,
    tenant: Option<&str>,
    name: &str,
    kind: &str,
    document: Option<&str>,
) -> ApiResult<BucketConfigDocument> {
    let services = context.services()?;
    let tenant = &find_tenant(&services.first.store, tenant).await?;
    let bucket = find_with_settings(services, tenant, name).await?;
    let revision = |current: Bucket| async move { Ok(view(&current)?.revision()) };
    let derive = |current: Bucket| async move {
        Ok(vec![BucketSetting::Config(change_to(services, tenant, &current, kind, document).await?)])
    };
    let bucket = bucket_update::update(context, bucket, revision, derive).await?;
    // The change is committed, so a failed read must not report it as failed.
    let warnings = services.policy_warnings(&bucket).await.unwrap_or_default();
    Ok(BucketConfigDocument { warnings, ..view(&bucket)? })
}

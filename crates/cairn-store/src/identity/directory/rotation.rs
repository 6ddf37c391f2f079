//! Replaces an access key with a new one that has the same limits.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::FoundBucket;
use cairn_types::records::{GrantScope, KeyDetails, KeyIssuer, KeyOrigin, PolicyRecord};
use cairn_types::{BucketId, Now, sentences};

use super::keys::{EXPIRY_SECONDS_MAX, is_root};
use super::new_keys::{check_key_count, creation_error};
use super::people::is_person;
use super::{Actor, CreatedKey, Directory, KeyName};
use crate::administration::{AccessKeyInfo, AdministrationError, AdministrationResult, Credentials, NewAccessKey};
use crate::api::Author;
use crate::entities::Refusal;

/// The condition keys whose values have the ID of a key without a user.
const ID_CONDITIONS: [&str; 3] = ["aws:principalarn", "aws:userid", "aws:username"];

/// The shortest remaining lifetime that a new key may inherit. An earlier expiry may be the end of a previous rotation's overlap.
const INHERITED_LIFETIME_MIN: Duration = Duration::from_hours(30 * 24);

/// How a key is rotated.
#[derive(Debug, Clone, Copy)]
pub struct Rotation {
    /// How long the old key keeps working.
    pub overlap: Duration,
    /// When the new key expires. `None` keeps the old key's expiry.
    pub expires: Option<Now>,
}

fn refused(cause: impl std::fmt::Display) -> AdministrationError {
    Refusal::Invalid.because(format!("{cause}. Nothing was changed."))
}

impl Directory {
    /// Creates a key with the access, the owner and the description of another, and makes that one expire. Returns both keys.
    pub async fn rotate_key(
        &self,
        author: &Author,
        name: KeyName<'_>,
        rotation: Rotation,
        actor: &Actor,
    ) -> AdministrationResult<(CreatedKey, AccessKeyInfo)> {
        let old = self.find_key(name, actor).await?;
        check(&old, rotation, self.now().await?)?;
        let tenant = self.store.tenant(old.tenant).await?.ok_or_else(|| refused("the key's tenant does not exist"))?;
        if actor.is_confined() && old.user.is_none() {
            check_key_count(&self.store, old.account).await?;
        }
        let mut reachable = self.reachable_buckets(&old).await?;
        check_policies(&old, &reachable)?;
        reachable.retain(|_, bucket| bucket.record.trashed.is_none());

        let mut grants = old.grants.clone();
        grants.retain(|grant| match grant.scope {
            GrantScope::Bucket(id) => reachable.contains_key(&id),
            _ => true,
        });
        if grants.is_empty() && !old.grants.is_empty() {
            return Err(refused("all buckets of the key were deleted"));
        }
        let creator = Some(actor.name.clone());
        // In format 5, a description that a tenant has typed would name an issuer once a store administrator is the creator (U3).
        let is_plain = sentences::described_issuer(&old.description, creator.as_deref()) == KeyIssuer::Administrator;
        let description = if is_plain { old.description } else { String::new() };
        let details = KeyDetails {
            expires_wall: rotation.expires.map(|ends| ends.wall).or(old.details.expires_wall),
            last_used: None,
            origin: KeyOrigin {
                creator,
                is_disabled_by_owner: false,
                issuer: Some(KeyIssuer::Administrator),
                ..old.details.origin
            },
            ..old.details
        };
        let expires = rotation.expires.map(|ends| ends.catalog).or(old.expires);
        let new = NewAccessKey { account: old.account, grants, expires, description, details };
        let credentials = Credentials::generate(&*self.store.core.random);
        let key = self.grant(author, new, &credentials).await.map_err(|error| creation_error(error, &credentials))?;

        let cause = match self.expire_key(author, name, rotation.overlap, actor).await {
            Ok(replaced) if replaced.grants == old.grants => {
                let buckets = reachable.into_iter().map(|(id, bucket)| (id, bucket.record.name.to_string())).collect();
                return Ok((CreatedKey { key, credentials, tenant, buckets }, replaced));
            }
            Ok(_) => "the key was narrowed at the same time".to_owned(),
            Err(error) => error.to_string(),
        };
        // A failed revocation is ignored. The new secret is never shown, so the new key gives no access even if it remains.
        let _ = self.ensure_revoked(author, &key.access_key_id).await;
        Err(Refusal::OutcomeUnknown.because(format!(
            "there is no new key, and the old key may expire after the overlap: {cause}. Check it with `cairn admin key list`, and \
             repeat the command."
        )))
    }

    /// The buckets that a key may use, with their settings. A bucket in the trash can return with its policy.
    async fn reachable_buckets(&self, key: &AccessKeyInfo) -> AdministrationResult<BTreeMap<BucketId, FoundBucket>> {
        let mut ids = Vec::new();
        for grant in &key.grants {
            if let GrantScope::Bucket(id) = grant.scope {
                ids.push(id);
            }
        }
        // A key with a wider grant, or without grants, may use any bucket of its tenant.
        if ids.is_empty() || ids.len() < key.grants.len() {
            let trashed = self.trash_of(key.tenant).await?;
            let live = self.buckets(key.tenant).await?;
            ids = live.iter().map(|bucket| bucket.id).chain(trashed.iter().map(|bucket| bucket.id)).collect();
        }
        ids.sort_unstable();
        let mut found = BTreeMap::new();
        for of_database in ids.chunk_by(|first, second| first.database() == second.database()) {
            let store = self.databases.get(of_database[0].database())?;
            found.extend(store.if_available(Box::pin(store.buckets_by_id(of_database))).await?);
        }
        Ok(found)
    }
}

fn check(old: &AccessKeyInfo, Rotation { overlap, expires }: Rotation, now: Now) -> AdministrationResult<()> {
    if is_root(old) {
        return Err(refused("a root key is replaced in the server's configuration: see docs/how-to/keys-and-tenants.md"));
    }
    if is_person(&old.account_name) {
        return Err(refused("this key belongs to a person, who can create a new one in the console"));
    }
    // An issuer would keep using the old key.
    let advice = match old.issuer {
        KeyIssuer::Manifest { .. } => Some("A manifest has issued it: see docs/how-to/manifests.md"),
        KeyIssuer::Operator { .. } => Some("The operator has issued it: see docs/reference/bucket-resource.md"),
        KeyIssuer::Cosi { .. } => Some("The COSI driver has issued it: create a new BucketAccess"),
        KeyIssuer::Administrator | KeyIssuer::Import { .. } => None,
    };
    if let Some(advice) = advice {
        return Err(refused(format!("this key is rotated by its issuer. {advice}")));
    }
    if overlap.as_secs() > EXPIRY_SECONDS_MAX {
        return Err(refused("the overlap must be at most one year"));
    }
    let soon = now.deadline(overlap.max(INHERITED_LIFETIME_MIN));
    let ends_soon =
        old.expires.is_some_and(|at| at <= soon.catalog) || old.details.expires_wall.is_some_and(|at| at <= soon.wall);
    if ends_soon && expires.is_none() {
        return Err(refused(
            "the key expires soon, and so would its copy. If it was rotated already, delete it to end its overlap, or rotate its \
             successor. Otherwise give the new key an expiry with --expires",
        ));
    }
    Ok(())
}

/// Fails if a policy may depend on the old key's ID. Such a statement would not apply to the new key, which could then do
/// more.
fn check_policies(old: &AccessKeyInfo, buckets: &BTreeMap<BucketId, FoundBucket>) -> AdministrationResult<()> {
    let id = old.access_key_id.to_ascii_lowercase();
    let depends_on_id = |text: &str| {
        let text = text.to_ascii_lowercase();
        text.contains(&id) || (old.user.is_none() && ID_CONDITIONS.iter().any(|name| text.contains(name)))
    };
    let has_such_policy = |bucket: &&FoundBucket| match bucket.config.get::<PolicyRecord>() {
        Ok(policy) => policy.is_some_and(|policy| depends_on_id(&policy.text)),
        Err(_) => true,
    };
    let policy = if old.details.scope.policy.as_deref().is_some_and(depends_on_id) {
        "the key's own policy".to_owned()
    } else if let Some(FoundBucket { record, .. }) = buckets.values().find(has_such_policy) {
        match &record.trashed {
            Some(trashed) => format!("the policy of the bucket {} in the trash", trashed.name),
            None => format!("the policy of the bucket {}", record.name),
        }
    } else {
        return Ok(());
    };
    Err(refused(format!(
        "{policy} can depend on the key's ID, and may not apply to a copy. Create a new key, check the policy, and delete the old key"
    )))
}

//! Tracks whether a manifest's tenant, bucket and keys have ever existed. When a gateway applies manifests at startup, it creates
//! only what has never existed (K6).
//!
//! A run records each of them after it has seen it exist, so a failed creation can be repeated.

use std::collections::BTreeSet;

use cairn_admin_api::{self as api, FailureCode, endpoints};

use super::Manifest;
use super::key_files::KeyFiles;
use super::keys::holder;
use super::run::{Mode, Run, Tenant};
use crate::credentials::{check_user_name, users};
use crate::gateway::{Gateway, GatewayResult, Presence};

/// The admin API's limit on the number of users in a record.
const USERS_MAX: usize = 256;

/// The store's record of one bucket, and what a run adds to it.
pub struct Declared<'a> {
    run: &'a Run<'a>,
    manifest: &'a Manifest,
    /// `None` if the run records nothing.
    stored: Option<api::DeclaredBucket>,
    /// The users whose key this run has seen. The default user has the empty name.
    holders: BTreeSet<String>,
    was_deleted: bool,
}

fn in_tenant(manifest: &Manifest) -> api::InTenant {
    api::InTenant { tenant: Some(manifest.tenant.clone()) }
}

pub async fn is_in_trash(gateway: &Gateway, manifest: &Manifest) -> GatewayResult<bool> {
    let filter = api::TenantFilter::of(Some(manifest.tenant.clone()));
    let trash = match gateway.admin.list_known(endpoints::ListTrash(filter)).await {
        Err(failure) if failure.code == FailureCode::NotFound => return Ok(false),
        response => response?,
    };
    if trash.items.iter().any(|bucket| bucket.name == manifest.name.as_str()) {
        return Ok(true);
    }
    // Fail if the listing is incomplete. The bucket may be in the trash of an unavailable catalog database, and a deleted bucket
    // must not be created again.
    trash.complete()?;
    Ok(false)
}

impl<'a> Declared<'a> {
    pub async fn read(run: &'a Run<'a>, manifest: &'a Manifest, tenant: &Tenant) -> GatewayResult<Self> {
        let mut declared = Self { run, manifest, stored: None, holders: BTreeSet::new(), was_deleted: false };
        if run.mode != Mode::Preview {
            let request = endpoints::GetDeclaredBucket(manifest.name.to_string(), in_tenant(manifest));
            declared.stored = Some(run.gateway.admin.call(request).await?);
        }
        for found in tenant.keys_of(manifest.name.as_str()).iter().filter_map(holder) {
            declared.add_holder(found.user);
        }
        Ok(declared)
    }

    /// Notes that a user has a key, or has had one.
    pub fn add_holder(&mut self, user: Option<&str>) {
        if user.is_none_or(|user| check_user_name(user).is_ok()) {
            self.holders.insert(user.unwrap_or_default().to_owned());
        }
    }

    fn recorded_users(&self) -> Option<&[String]> {
        self.stored.as_ref()?.users.as_deref()
    }

    pub fn had_key(&self, user: Option<&str>) -> bool {
        let name = user.unwrap_or_default();
        self.holders.contains(name) || self.recorded_users().is_some_and(|users| users.iter().any(|user| user == name))
    }

    pub fn had_users(&self) -> bool {
        !self.holders.is_empty() || self.recorded_users().is_some_and(|users| !users.is_empty())
    }

    async fn has_tenant(&self) -> GatewayResult<bool> {
        Ok(self.run.gateway.tenant(&self.manifest.tenant).await?.is_some())
    }

    async fn has_bucket(&self) -> GatewayResult<bool> {
        Ok(self.run.gateway.bucket(&self.manifest.tenant, &self.manifest.name).await?.is_some())
    }

    /// Explains why a start must not create the bucket, if it or its tenant was deleted.
    pub async fn deletion(&mut self) -> GatewayResult<Option<String>> {
        if self.has_bucket().await? {
            return Ok(None);
        }
        let has_tenant = self.has_tenant().await?;
        let is_in_trash = has_tenant && is_in_trash(self.run.gateway, self.manifest).await?;
        // Release 0.6.0 kept no record of buckets, but their keys show that they have existed.
        let had_bucket =
            is_in_trash || self.recorded_users().is_some() || !self.holders.is_empty() || self.has_lost_key().await?;
        // Another gateway may have created the bucket and begun with its keys meanwhile.
        if had_bucket && self.has_bucket().await? {
            return Ok(None);
        }
        self.was_deleted = had_bucket;
        let had_tenant = had_bucket || self.stored.as_ref().is_some_and(|stored| stored.had_tenant);
        let (declaration, create) = match &self.manifest.list {
            Some(option) => (format!("it from {option}"), format!("`cairn admin bucket create {}`", self.manifest.name)),
            None => ("its manifest".to_owned(), self.manifest.apply_command()),
        };
        Ok(if is_in_trash {
            Some(format!("the bucket is in the trash. Restore it (see `cairn admin trash list`), or remove {declaration}"))
        } else if had_tenant && !has_tenant {
            Some(format!("the tenant was deleted. To create it again, run {create}"))
        } else {
            had_bucket.then(|| format!("the bucket was deleted. To create it again, run {create}"))
        })
    }

    /// Whether the key of a Secret or of a user's files was deleted.
    async fn has_lost_key(&self) -> GatewayResult<bool> {
        let Self { run, manifest, .. } = *self;
        for user in users(&manifest.spec).into_keys() {
            let in_files = || KeyFiles::new(run.directory?, manifest, user, &run.endpoint).key().ok()?;
            let Some(key) = manifest.fixed_key(user).cloned().or_else(in_files) else { continue };
            if run.gateway.presence(&manifest.tenant, &key).await? == Presence::Deleted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Saves what the store's record lacks.
    pub async fn record(&self) -> GatewayResult<()> {
        let Some(stored) = &self.stored else { return Ok(()) };
        if self.recorded_users().is_some_and(|users| self.holders.iter().all(|user| users.contains(user))) {
            return Ok(());
        }
        let had_bucket = self.was_deleted || !self.holders.is_empty() || self.has_bucket().await?;
        if !had_bucket && (stored.had_tenant || !self.has_tenant().await?) {
            return Ok(());
        }
        let users = had_bucket.then(|| self.holders.iter().take(USERS_MAX).cloned().collect());
        let name = self.manifest.name.to_string();
        let tenant = in_tenant(self.manifest);
        self.run.gateway.admin.call(endpoints::RecordDeclaredBucket(name, tenant, api::DeclaredUsers { users })).await?;
        Ok(())
    }
}

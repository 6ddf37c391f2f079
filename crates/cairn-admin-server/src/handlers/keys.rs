//! Creates, imports, lists, rotates, narrows, expires, disables and revokes access keys.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_store::administration::{AccessKeyInfo, Credentials};
use cairn_store::api::Author;
use cairn_store::directory::{self, KeyName, KeyRequest, NamedGrant, NamedScope, Rotation, TenantNames};
use cairn_types::records::{self, KeyDetails, KeyScopeRecord};
use cairn_types::{BucketId, Now, WallTime};

use crate::Services;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::lookup::now;
use crate::routes::Routes;
use crate::views::{iso8601, shown_access, stored_access};
use cairn_admin_api::{
    self as api, CreatedKey, Empty, Grant, Key, KeyFilter, KeyOwner, KeyScope, List, NewKey, Scope, Secret, endpoints,
};

/// Caches tenant and bucket names by ID for the duration of a request.
#[derive(Default)]
pub(super) struct KeyNames {
    tenants: TenantNames,
    buckets: BTreeMap<BucketId, Option<String>>,
    /// By access key ID.
    sign_on_deadlines: BTreeMap<String, Option<WallTime>>,
}

impl KeyNames {
    /// A cache that already has every name that a new key needs. No read can then fail after the commit, which would lose the
    /// only copy of the key's secret.
    pub(super) fn of_new(created: &directory::CreatedKey) -> Self {
        let buckets = created.buckets.iter().map(|(id, name)| (*id, Some(name.clone()))).collect();
        let sign_on_deadlines = BTreeMap::from([(created.key.access_key_id.clone(), None)]);
        Self { tenants: TenantNames::of(&created.tenant), buckets, sign_on_deadlines }
    }

    /// Reads the names that these keys need, unless it has them.
    pub(super) async fn read(&mut self, services: &Services, keys: &[AccessKeyInfo]) -> ApiResult<()> {
        if keys.iter().any(|key| self.tenants.get(key.tenant).is_none()) {
            self.tenants = TenantNames::read(&services.first.store, keys.iter().map(|key| key.tenant)).await?;
        }
        let new: Vec<_> = keys.iter().filter(|key| !self.sign_on_deadlines.contains_key(&key.access_key_id)).collect();
        let deadlines = services.directory.sign_on_deadlines(&new).await?;
        self.sign_on_deadlines
            .extend(new.iter().map(|key| (key.access_key_id.clone(), deadlines.get(&key.access_key_id).copied())));
        let unread = |grant: &records::Grant| match grant.scope {
            records::GrantScope::Bucket(id) if !self.buckets.contains_key(&id) => Some(id),
            _ => None,
        };
        let ids: Vec<_> = keys.iter().flat_map(|key| &key.grants).filter_map(unread).collect();
        let found = services.first.store.buckets_by_id(&ids).await?;
        self.buckets.extend(ids.iter().map(|id| (*id, found.get(id).map(|bucket| bucket.record.name.to_string()))));
        Ok(())
    }

    pub(super) async fn keys(&mut self, services: &Services, all: Vec<AccessKeyInfo>) -> ApiResult<Vec<Key>> {
        self.read(services, &all).await?;
        let mut keys = Vec::new();
        for found in all {
            keys.push(self.key(services, found).await?);
        }
        Ok(keys)
    }

    pub(super) async fn key(&mut self, services: &Services, found: AccessKeyInfo) -> ApiResult<Key> {
        self.read(services, std::slice::from_ref(&found)).await?;
        let mut grants = Vec::new();
        for grant in &found.grants {
            let (scope, bucket) = match grant.scope {
                records::GrantScope::Store => (Scope::Store, None),
                records::GrantScope::Tenant => (Scope::Tenant, None),
                records::GrantScope::Bucket(id) => (Scope::Bucket, self.buckets.get(&id).cloned().flatten()),
            };
            grants.push(Grant { scope, bucket, access: shown_access(grant.access) });
        }
        let KeyDetails { own_buckets, scope, expires_wall, last_used, origin, role: _ } = found.details;
        let KeyScopeRecord { prefix, no_delete, deletable_prefix, policy } = scope;
        // An expiry that was set in store format 1 has only a deadline in catalog time.
        let expires = match (expires_wall, found.expires) {
            (None, Some(deadline)) => Some(now(services).await?.date_of(deadline)),
            (date, _) => date,
        };
        Ok(Key {
            user: found.user,
            user_disabled: found.is_user_disabled,
            person: origin.person().map(str::to_owned),
            sign_on_deadline: self.sign_on_deadlines.get(&found.access_key_id).copied().flatten().map(|time| iso8601(time.0)),
            created_by: origin.creator,
            manage_users: origin.manages_users,
            own_buckets,
            scope: KeyScope { prefix, no_delete, allow_delete: deletable_prefix, policy },
            last_used: last_used.map(|time| iso8601(time.0)),
            tenant: self.tenants.known(found.tenant),
            access_key_id: found.access_key_id,
            account: found.account_name,
            account_id: found.account.to_string(),
            grants,
            enabled: found.enabled,
            expires: expires.map(|time| iso8601(time.0)),
            description: found.description,
            managed_by: Some(found.issuer.into()),
            created: iso8601(found.created_ms),
        })
    }
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListKeys(query)| list(context.services()?, query, &context.caller).await)
        .on(async |context, endpoints::GetRootKeys()| context.admin.root_keys().await)
        .on(async |context, endpoints::CreateKey(body)| create(&context.author, context.services()?, body, &context.caller).await)
        .on(async |context, endpoints::ExpireKey(id, query, body)| {
            let services = context.services()?;
            let lifetime = Duration::from_secs(body.seconds);
            let key =
                services.directory.expire_key(&context.author, name(&id, &query), lifetime, &context.caller.actor()).await?;
            KeyNames::default().key(services, key).await
        })
        .on(async |context, endpoints::RotateKey(id, query, body)| {
            Box::pin(rotate(&context.author, context.services()?, name(&id, &query), body, &context.caller)).await
        })
        .on(async |context, endpoints::NarrowKey(id, query, body)| {
            let services = context.services()?;
            let grants = named_grants(body.grants)?;
            let key = services.directory.narrow_key(&context.author, name(&id, &query), &grants, &context.caller.actor()).await?;
            KeyNames::default().key(services, key).await
        })
        .on(async |context, endpoints::SetKeyState(id, query, body)| {
            let services = context.services()?;
            // Only enabling takes the directory's lock. Disabling is urgent, and is one commit that depends on no other record.
            let _guard = if body.enabled { Some(services.directory.lock().await) } else { None };
            let key = services
                .directory
                .set_key_state(&context.author, name(&id, &query), body.enabled, &context.caller.actor())
                .await?;
            KeyNames::default().key(services, key).await
        })
        .on(async |context, endpoints::RevokeKey(id, query)| {
            context.directory()?.revoke_key(&context.author, name(&id, &query), &context.caller.actor()).await?;
            Ok(Empty {})
        })
}

fn name<'a>(id: &'a str, owner: &'a KeyOwner) -> KeyName<'a> {
    KeyName { id, tenant: owner.tenant.as_deref(), account: owner.account.as_deref() }
}

async fn list(services: &Services, filter: KeyFilter, caller: &Caller) -> ApiResult<List<Key>> {
    let KeyFilter { tenant, account, user, bucket, reaches, created_by_key, description, after, limit } = filter;
    let filter = directory::KeyFilter { tenant, account, user, bucket, reaches, created_by_key, description };
    let page = services.directory.list_keys(&filter, after, limit.0, &caller.actor()).await?;
    Ok(List::new(KeyNames::default().keys(services, page.keys).await?, page.next))
}

/// Converts a request to the form that the directory takes.
pub(super) async fn key_request(services: &Services, request: NewKey) -> ApiResult<KeyRequest> {
    let NewKey {
        grants,
        user,
        manage_users,
        own_buckets,
        scope,
        expires,
        tenant,
        account,
        description,
        managed_by,
        credentials,
        ..
    } = request;
    Ok(KeyRequest {
        tenant,
        account,
        user,
        grants: named_grants(grants)?,
        manages_users: manage_users,
        own_buckets,
        scope: stored_scope(scope),
        expires: if let Some(text) = expires { Some(deadline(now(services).await?, &text)?) } else { None },
        description: description.unwrap_or_default(),
        issuer: managed_by.map(Into::into),
        credentials: credentials.as_ref().map(existing).transpose()?,
    })
}

async fn create(author: &Author, services: &Services, request: NewKey, caller: &Caller) -> ApiResult<CreatedKey> {
    let is_new = request.credentials.is_none();
    let if_missing = request.if_missing;
    let request = key_request(services, request).await?;
    if if_missing {
        Box::pin(super::existing_key::check_missing(author, services, &request, &caller.actor())).await?;
    }
    let created = services.directory.create_key(author, request, &caller.actor()).await?;
    if if_missing && is_new {
        services.directory.record_key_of_script(author, created.tenant.id, &created.key.description, &caller.actor()).await;
    }
    let secret_access_key = is_new.then(|| secret_of(&created));
    Ok(CreatedKey { key: KeyNames::of_new(&created).key(services, created.key).await?, secret_access_key })
}

async fn rotate(
    author: &Author,
    services: &Services,
    name: KeyName<'_>,
    request: api::RotateKey,
    caller: &Caller,
) -> ApiResult<api::RotatedKey> {
    let now = now(services).await?;
    let expires = request.expires.map(|text| deadline(now, &text)).transpose()?;
    let rotation = Rotation { overlap: Duration::from_secs(request.overlap_seconds), expires };
    let (created, replaced) = services.directory.rotate_key(author, name, rotation, &caller.actor()).await?;
    let mut names = KeyNames::of_new(&created);
    // A bucket that only the old key has a grant on was deleted or is in the trash. Caching it without a name avoids a read after
    // the commit.
    for grant in &replaced.grants {
        if let records::GrantScope::Bucket(id) = grant.scope {
            names.buckets.entry(id).or_default();
        }
    }
    let created = CreatedKey { secret_access_key: Some(secret_of(&created)), key: names.key(services, created.key).await? };
    Ok(api::RotatedKey { created, replaced: names.key(services, replaced).await? })
}

fn secret_of(created: &directory::CreatedKey) -> Secret {
    Secret(String::from_utf8_lossy(created.credentials.secret.expose()).into_owned())
}

pub(super) fn named_grants(grants: Vec<Grant>) -> ApiResult<Vec<NamedGrant>> {
    let named = |Grant { scope, bucket, access }| {
        let scope = match (scope, bucket) {
            (Scope::Bucket, Some(name)) => NamedScope::Bucket(name),
            (Scope::Bucket, None) => return Err(ApiError::invalid("a grant with the scope `bucket` must name a bucket")),
            (_, Some(_)) => return Err(ApiError::invalid("only a grant with the scope `bucket` can name a bucket")),
            (Scope::Tenant, None) => NamedScope::Tenant,
            (Scope::Store, None) => NamedScope::Store,
        };
        Ok(NamedGrant { scope, access: stored_access(access) })
    };
    grants.into_iter().map(named).collect()
}

pub(super) fn stored_scope(KeyScope { prefix, no_delete, allow_delete, policy }: KeyScope) -> KeyScopeRecord {
    let policy = policy.map(|text| cairn_policy::exported_policy(&text).into_owned());
    KeyScopeRecord { prefix, no_delete, deletable_prefix: allow_delete, policy }
}

fn deadline(now: Now, text: &str) -> ApiResult<Now> {
    let lifetime = cairn_config::value::lifetime(text, Duration::from_millis(now.wall.0));
    Ok(now.deadline(lifetime.map_err(|error| ApiError::invalid(format!("invalid expiry {text:?}: {error}")))?))
}

/// Validates the credentials of a request.
pub fn existing(given: &api::Credentials) -> ApiResult<Credentials> {
    // Pasted values often have white space around them.
    let access_key_id = given.access_key_id.trim();
    let secret = given.secret_access_key.0.trim();
    if secret.chars().any(|character| character.is_control() || character.is_whitespace()) {
        return Err(ApiError::invalid("a secret access key must not contain white space or control characters"));
    }
    if access_key_id.contains(['/', ',']) {
        // These are separators in a SigV4 `Authorization` header.
        return Err(ApiError::invalid("an access key ID must not contain '/' or ',', because it could not sign requests"));
    }
    Ok(Credentials::existing(access_key_id, secret)?)
}

//! Finds the access to a bucket that its manifest does not grant (ADR 109).
//!
//! It covers each source of permissions in `cairn_policy::decide`. It ignores what only restricts, such as a Deny or Block Public
//! Access, so it can name access that no request has.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{self as api, Access, DEFAULT_ACCOUNT, Scope, endpoints};
use cairn_policy::{Policy, PolicyKind};
use cairn_types::sentences;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;

use super::buckets::Plan;
use super::keys::holder;
use super::outcome::Outcome;
use super::{CONCURRENCY, Manifest};
use crate::configuration::{Target, digest, stored};
use crate::gateway::{Field, Gateway, GatewayResult, Key};
use crate::provision::suspension;

/// The working keys and the roles of a tenant. One listing serves all buckets.
#[derive(Default)]
pub struct Clients {
    /// Why the tenant's requests are refused.
    suspension: Option<String>,
    /// The descriptions of the grants on all buckets.
    pub of_all_buckets: Vec<String>,
    /// The ID and the description of each holder of a grant, by bucket.
    of_buckets: BTreeMap<String, Vec<(String, String)>>,
    /// The IDs of the keys that act as their account, by account.
    of_accounts: BTreeMap<String, Vec<String>>,
    policies: Vec<UserPolicy>,
    /// The names of the buckets in the trash.
    trash: BTreeSet<String>,
}

/// A policy that applies to users with working keys.
struct UserPolicy {
    description: String,
    /// `None` if only a newer release can parse it.
    policy: Option<Policy>,
}

/// The descriptions of the keys that a user, a group or a managed policy applies to, by its name.
type Members = BTreeMap<String, BTreeSet<String>>;

/// The groups and managed policies that are referenced by the entities read so far.
#[derive(Default)]
struct Links {
    groups: Members,
    managed_policies: Members,
}

struct EntityKind {
    /// Its name in the admin API.
    name: &'static str,
    /// What a description calls a policy of such an entity, before the entity's name.
    source: &'static str,
}

const USERS: EntityKind = EntityKind { name: "users", source: "an inline policy of" };
const GROUPS: EntityKind = EntityKind { name: "groups", source: "an inline policy of the group" };
const MANAGED_POLICIES: EntityKind = EntityKind { name: "policies", source: "the policy" };

/// Adds the keys to each of the named groups or managed policies.
fn add_members(members: &mut Members, names: &[String], keys: &BTreeSet<String>) {
    for name in names {
        members.entry(name.clone()).or_default().extend(keys.iter().cloned());
    }
}

impl Clients {
    /// Reads the clients of each tenant that the manifests name.
    pub async fn of_manifests<'a>(gateway: &Gateway, manifests: &'a [Manifest]) -> BTreeMap<&'a str, GatewayResult<Self>> {
        let names: BTreeSet<&str> = manifests.iter().map(|one| one.tenant.as_str()).collect();
        let reads: Vec<_> = names.iter().map(|name| Self::read(gateway, name)).collect();
        let all: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).collect().await;
        names.into_iter().zip(all).collect()
    }

    pub async fn read(gateway: &Gateway, tenant: &str) -> GatewayResult<Self> {
        let Some(found) = gateway.tenant(tenant).await? else { return Ok(Self::default()) };
        let mut clients = Self { suspension: suspension(&found).map(|failure| failure.to_string()), ..Self::default() };
        let mut users = Members::new();
        let replaced = gateway.admin.call(endpoints::GetRootKeys()).await?.replaced;
        for key in gateway.working_keys(tenant).await? {
            let id = &key.access_key_id;
            // The root keys of the gateways' current configuration are not reported, because every store has them.
            let has_store_grant = key.grants.iter().any(|grant| grant.scope == Scope::Store);
            let is_root_key = has_store_grant && key.created_by.is_none() && !replaced.contains(id);
            if let Some(user) = &key.user {
                users.entry(user.clone()).or_default().insert(format!("the key {id} of the user {user:?}"));
            } else if key.own_buckets {
                clients.of_accounts.entry(key.account.clone()).or_default().push(id.clone());
            } else if !is_root_key {
                // A description that looks like a manifest's would mislead the reader.
                let text = key.person.as_ref().unwrap_or(&key.description);
                let is_shown = !text.is_empty() && !text.starts_with(sentences::MANIFEST);
                let remark = if is_shown { format!(" ({text:?})") } else { String::new() };
                clients.add(id, &format!("the key {id}{remark}"), &key.grants, &key.scope);
            }
        }
        let filter = api::RoleFilter { tenant: Some(tenant.to_owned()), ..Default::default() };
        for role in gateway.admin.list(endpoints::ListRoles(filter)).await? {
            clients.add(&role.arn, &format!("the role {} for {:?}", role.name, role.subjects), &role.grants, &role.scope);
        }
        // Only a warning depends on the trash, so an unavailable catalog database does not stop the other buckets.
        let trash = gateway.admin.list_known(endpoints::ListTrash(api::TenantFilter::of(Some(tenant.to_owned())))).await?;
        clients.trash = trash.items.into_iter().map(|bucket| bucket.name).collect();
        clients.read_policies(gateway, tenant, users).await?;
        Ok(clients)
    }

    fn add(&mut self, id: &str, holder: &str, grants: &[api::Grant], scope: &api::KeyScope) {
        let prefix = scope.prefix.as_ref().map_or_default(|prefix| format!(" under {prefix:?}"));
        for grant in grants {
            let verb = match grant.access {
                Access::Read => "read",
                Access::Write => "read and write",
                Access::Administer => "administer",
            };
            if grant.scope != Scope::Bucket {
                self.of_all_buckets.push(format!("{holder} can {verb} every bucket of the tenant{prefix}"));
            } else if let Some(bucket) = &grant.bucket {
                let description = format!("{holder} can {verb} the bucket{prefix}");
                self.of_buckets.entry(bucket.clone()).or_default().push((id.to_owned(), description));
            }
        }
    }

    /// Follows the links from users to groups, and from both to managed policies.
    async fn read_policies(&mut self, gateway: &Gateway, tenant: &str, users: Members) -> GatewayResult<()> {
        let mut links = Links::default();
        self.read_entities(gateway, tenant, &USERS, &users, &mut links).await?;
        let groups = std::mem::take(&mut links.groups);
        self.read_entities(gateway, tenant, &GROUPS, &groups, &mut links).await?;
        let managed_policies = std::mem::take(&mut links.managed_policies);
        self.read_entities(gateway, tenant, &MANAGED_POLICIES, &managed_policies, &mut links).await
    }

    /// Adds the policies of the named entities, and records in `links` the groups and managed policies that they refer to.
    async fn read_entities(
        &mut self,
        gateway: &Gateway,
        tenant: &str,
        kind: &EntityKind,
        named: &Members,
        links: &mut Links,
    ) -> GatewayResult<()> {
        let reads: Vec<_> = named.keys().map(|name| gateway.entity(tenant, kind.name, name)).collect();
        let entities: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).try_collect().await?;
        for (entity, keys) in entities.into_iter().zip(named.values()) {
            let Some(entity) = entity else { continue };
            add_members(&mut links.groups, &entity.groups, keys);
            add_members(&mut links.managed_policies, &entity.policies, keys);
            self.add_policies(entity, kind.source, keys);
        }
        Ok(())
    }

    /// Adds an entity's policies that are in effect. They apply to these keys, and descriptions call them `source`.
    fn add_policies(&mut self, entity: api::Entity, source: &str, keys: &BTreeSet<String>) {
        let keys = keys.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let name = entity.name;
        for document in entity.documents.into_iter().filter(|document| document.in_effect) {
            let text = document.text.unwrap_or_default();
            let digest = digest(&[Some(&text)]);
            let description = format!("{keys}, through {source} {name:?} (digest {digest})");
            self.policies.push(UserPolicy { description, policy: Policy::parse(&text, PolicyKind::Identity).ok() });
        }
    }

    /// Describes the clients that can access this bucket, except through a grant on all buckets. Omits the keys with the
    /// `declared` IDs.
    pub fn of_bucket(&self, bucket: &str, owner: &str, declared: &BTreeSet<&str>) -> Vec<String> {
        let holders = self.of_buckets.get(bucket).into_iter().flatten().filter(|(id, _)| !declared.contains(id.as_str()));
        let owners = self.of_accounts.get(owner).into_iter().flatten();
        let users = self.policies.iter().filter(|one| one.policy.as_ref().is_none_or(|policy| policy.may_allow_in(bucket)));
        let mut all: Vec<_> = holders.map(|(_, description)| description.clone()).collect();
        all.extend(owners.map(|id| format!("the key {id} acts as the account {owner:?}, which owns the bucket")));
        all.extend(users.map(|one| one.description.clone()));
        all
    }

    /// Reports what concerns all buckets of the tenant.
    pub fn report_tenant(&self, outcome: &mut Outcome) {
        if let Some(text) = &self.suspension {
            outcome.warn(text);
        }
        outcome.undeclared.extend(self.of_all_buckets.iter().cloned());
    }

    /// Reports the access that remains after a plan. `issued` are the keys that the run keeps for the manifest, or deletes.
    pub async fn report_bucket(
        &self,
        plan: &Plan<'_>,
        manifest: &Manifest,
        issued: &[Key],
        is_applied: bool,
        outcome: &mut Outcome,
    ) -> GatewayResult<()> {
        let Target { gateway, tenant, name } = plan.target;
        if plan.is_new && self.trash.contains(name.as_str()) {
            outcome.warn("the new bucket is empty, and a bucket of this name is in the trash. See `cairn admin trash list`");
        }
        let mut kept = plan.kept.clone();
        if plan.is_new && is_applied && manifest.spec.object_ownership.is_none() {
            // The gateway may enable ACLs in every new bucket.
            let ownership = gateway.configuration(tenant, name, Field::ObjectOwnership).await?;
            kept.extend(ownership.map(|document| (Field::ObjectOwnership, document)));
        }
        let mut has_acls = manifest.spec.enables_acls();
        if has_acls {
            outcome.note("spec.objectOwnership enables ACLs, which can make single objects public. No object was checked");
        }
        for (field, document) in &kept {
            let setting = format!("{}: {}", field.name(), stored::shown(*field, document));
            match field {
                Field::ObjectOwnership if stored::enables_acls(document) => {
                    has_acls = true;
                    outcome.undeclared.push(format!("{setting}, so the ACL of any object can make it public"));
                }
                Field::ObjectOwnership | Field::Encryption => {}
                _ => outcome.undeclared.push(setting),
            }
        }
        if !plan.is_new {
            outcome.undeclared.extend(gateway.policy(tenant, name).await?.as_deref().map_or_default(allowed_by));
            if has_acls {
                outcome.undeclared.extend(acl_grants(&gateway.acl(tenant, name).await?));
            }
        }
        let managed = issued.iter().filter(|key| holder(key).is_some_and(|holder| !manifest.leaves_keys_of(holder.user)));
        let fixed = manifest.fixed_keys.values().map(|key| key.access_key_id.as_str());
        let declared = managed.map(|key| key.access_key_id.as_str()).chain(fixed).collect();
        let owner = if plan.is_new { DEFAULT_ACCOUNT } else { plan.found.owner.as_str() };
        outcome.undeclared.extend(self.of_bucket(name.as_str(), owner, &declared));
        Ok(())
    }
}

/// Quotes each statement of a bucket policy that is not a Deny.
fn allowed_by(policy: &str) -> Vec<String> {
    let statements = match serde_json::from_str::<Value>(policy).ok().and_then(|policy| policy.get("Statement").cloned()) {
        Some(Value::Array(all)) => all,
        one => vec![one.unwrap_or_else(|| policy.into())],
    };
    let allows = statements.into_iter().filter(|statement| statement["Effect"] != "Deny");
    allows.map(|statement| format!("the bucket policy has the statement {statement}")).collect()
}

/// Describes the grants of a bucket's ACL to others than its owner.
pub fn acl_grants(acl: &api::BucketAcl) -> Vec<String> {
    acl.grants.iter().map(|grant| format!("the bucket's ACL gives {} to {}", grant.permission, grant.grantee)).collect()
}

//! Users, groups and managed policies, and the people who use single sign-on.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Access, Key};

crate::endpoint::endpoints! {
    /// List a tenant's users, groups or managed policies, ordered by name, without the texts of policies.
    ListEntities path(kind: ENTITY_KIND) query(BucketFilter) -> List<Entity>, outage: Unaffected
        = get("/v1/iam/{kind}").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Create a user, a group or a managed policy.
    CreateEntity path(kind: ENTITY_KIND) query(InTenant) body(EntityChange) -> Entity, outage: Unaffected
        = post("/v1/iam/{kind}", "create a user, a group or a policy").fails(&[NotFound, Exists, InUse])
            .for_tenant(Selector::Query).body_up_to(DOCUMENT_BODY_BYTES_MAX);

    /// Show a user, a group or a managed policy, with its policy texts and what refers to it.
    GetEntity path(kind: ENTITY_KIND, entity: ENTITY) query(InTenant) -> Entity, outage: Unaffected
        = get("/v1/iam/{kind}/{entity}").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Change a user, a group or a managed policy in one commit. It takes effect within a second.
    ChangeEntity path(kind: ENTITY_KIND, entity: ENTITY) query(InTenant) body(EntityChange) -> Entity, outage: Unaffected
        = post("/v1/iam/{kind}/{entity}", "change a user, a group or a policy").fails(&[NotFound, Exists, InUse])
            .for_tenant(Selector::Query).body_up_to(DOCUMENT_BODY_BYTES_MAX)
            .conditional_on("getEntity");

    /// Validate a change of a user, a group or a managed policy, without making it.
    CheckEntityChange path(kind: ENTITY_KIND, entity: ENTITY) query(InTenant) body(EntityChange) -> Empty, outage: Unaffected
        = get_by_post("/v1/iam/{kind}/{entity}/check").fails(&[NotFound, InUse])
            .for_tenant(Selector::Query).body_up_to(DOCUMENT_BODY_BYTES_MAX);

    /// Delete a user without keys, a group without users, or a policy that is not attached.
    DeleteEntity path(kind: ENTITY_KIND, entity: ENTITY) query(EntityRemoval) -> Empty, outage: Unaffected
        = delete("/v1/iam/{kind}/{entity}", "delete a user, a group or a policy").fails(&[NotFound, InUse])
            .for_tenant(Selector::Query);

    /// List the people who have used single sign-on. Without a tenant, the list includes the store's administrators.
    ListPeople query(TenantFilter) -> List<Person>, outage: Unaffected
        = get("/v1/people").fails(&[NotFound, InUse]).for_tenant(Selector::Query);

    /// End a person's sessions and revoke their own keys, in one tenant or, without one, everywhere.
    RemovePerson path(person_id: PERSON) query(PersonScope) -> RemovedPerson, outage: Unaffected
        = delete("/v1/people/{personId}", "remove a person").fails(&[NotFound, InUse]).for_tenant(Selector::Query);
}

/// A user, a group or a managed policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Entity {
    /// The name, unique for its kind and tenant in any letter case.
    pub name: String,
    /// The ARN. A bucket policy names a user by it.
    pub arn: String,
    /// Whether it is enabled. Only a user can be disabled.
    pub enabled: bool,
    /// Whether it is a policy that every tenant has, and that cannot be changed.
    pub built_in: bool,
    /// A user's groups.
    pub groups: Vec<String>,
    /// The managed policies that are attached to a user or a group.
    pub policies: Vec<String>,
    /// The inline policies of a user or a group, or the versions of a managed policy.
    pub documents: Vec<PolicyDocument>,
    /// The number of a user's keys, a group's users, or a policy's attachments.
    pub used_by_count: u64,
    /// Those, each as `key ID`, `user NAME` or `group NAME`. A list omits them.
    pub used_by: Vec<String>,
    /// The source of the import that created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The creation time, ISO 8601.
    pub created: String,
}

/// An inline policy, or a version of a managed policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyDocument {
    /// The inline policy's name, or the version's ID.
    pub name: String,
    /// False for a version that is not the default.
    pub in_effect: bool,
    /// The JSON text. A list omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Its statements that can allow nothing. A list omits them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The changes to a user, a group or a managed policy. What is absent stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct EntityChange {
    /// The name, which a new one needs: up to 64 letters, digits and characters of `+=,.@_-` for a user, and otherwise 128.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Enables or disables a user, with all its keys and their temporary credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The groups that a user joins.
    pub join: Vec<String>,
    /// The groups that a user leaves.
    pub leave: Vec<String>,
    /// The managed policies to attach to a user or a group.
    pub attach: Vec<String>,
    /// The managed policies to detach.
    pub detach: Vec<String>,
    /// The texts of inline policies by name. `null` deletes one.
    pub inline: BTreeMap<String, Option<String>>,
    /// The text of a managed policy, as its new default version. The oldest of five versions is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// Makes an existing version of a managed policy the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_version: Option<String>,
}

/// Selects a user, a group or a managed policy to delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EntityRemoval {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// `true` revokes a user's keys first.
    pub with_keys: Option<String>,
}

/// Where a person is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PersonScope {
    /// Only in this tenant.
    pub tenant: Option<String>,
}

/// A person in one tenant, or an administrator of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Person {
    /// `NAME~HASH`, as in the logs. It differs between tenants.
    pub id: String,
    /// The tenant. Absent in the entry of a store administrator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The role in the tenant at the latest sign-on. Absent if they had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
    /// Whether they were a store administrator at the latest sign-on.
    pub store_administrator: bool,
    /// The latest sign-on, ISO 8601. It is recorded from store format 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_sign_on: Option<String>,
}

/// What the removal of a person did, and what it left.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovedPerson {
    /// The person's ID.
    pub id: String,
    /// The IDs of the keys that were revoked, with the one of their sessions and share links.
    pub revoked: Vec<String>,
    /// The keys and roles that they made for others, which still work. They may know those secrets.
    pub made_for_others: Vec<Key>,
    /// The keys of their account that have no recorded creator, which still work.
    pub of_unknown_creator: Vec<Key>,
}

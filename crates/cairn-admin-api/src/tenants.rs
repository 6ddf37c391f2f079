//! Tenants and their accounts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List tenants in creation order, or search them by name.
    ListTenants query(TenantSearch) -> List<Tenant>, outage: Partial
        = get("/v1/tenants").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Get a tenant.
    GetTenant path(name: TENANT) -> Tenant, outage: Unaffected
        = get("/v1/tenants/{name}").fails(&[NotFound]).for_tenant(Selector::Path);

    /// Create a tenant. The name of a deleted tenant needs `reuseName`.
    CreateTenant body(NewTenant) -> Tenant, outage: Unaffected
        = post("/v1/tenants", "create a tenant").fails(&[Exists, InUse]);

    /// Transfer a tenant and all it owns to another UID, such as a recreated namespace's.
    AdoptTenant path(name: TENANT) body(AdoptTenant) -> Tenant, outage: Unaffected
        = post("/v1/tenants/{name}/adopt", "adopt a tenant").fails(&[NotFound, InUse]);

    /// Limit the number of a tenant's buckets. Existing buckets are kept.
    SetTenantQuota path(name: TENANT) body(TenantQuota) -> Tenant, outage: Unaffected
        = post("/v1/tenants/{name}/quota", "set a tenant's quota").fails(&[NotFound]);

    /// Delete a tenant that has no buckets, keys or roles, and its accounts.
    DeleteTenant path(name: TENANT) -> Empty, outage: Refused
        = delete("/v1/tenants/{name}", "delete a tenant").fails(&[NotFound, InUse]);

    /// List accounts, ordered by ID.
    ListAccounts query(TenantFilter) -> List<Account>, outage: Unaffected = get("/v1/accounts").fails(&[NotFound]);

    /// Create an account.
    CreateAccount body(NewAccount) -> Account, outage: Unaffected
        = post("/v1/accounts", "create an account").fails(&[NotFound, Exists]);

    /// Delete an account that has no buckets and no keys.
    DeleteAccount path(id: ACCOUNT) -> Empty, outage: Refused
        = delete("/v1/accounts/{id}", "delete an account").fails(&[NotFound, InUse]);
}

/// A request to create a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTenant {
    /// The tenant's name.
    pub name: String,
    /// The UID of the tenant's owner, such as a Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// Accept the name of a deleted tenant. The lines with that name in roles files and token files then apply to the new tenant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reuse_name: bool,
}

/// A request to transfer a tenant, with all that it owns, to another UID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdoptTenant {
    /// The new UID, such as that of a recreated namespace.
    pub uid: String,
}

/// A tenant's quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantQuota {
    /// The maximum number of buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets: Option<u64>,
}

/// A tenant: a separate namespace of buckets, accounts and keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// The tenant's name.
    pub name: String,
    /// The UID of the tenant's owner, such as a Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The creation time, ISO 8601.
    pub created: String,
    /// The maximum number of buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets_max: Option<u64>,
    /// Whether it is suspended.
    #[serde(default)]
    pub state: crate::TenantState,
    /// Present if it is to be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub termination: Option<crate::Termination>,
    /// Its limits and size, if `withLimits` asks for them. Absent while a database with one of its buckets is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<crate::TenantLimits>,
}

/// A request to create an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAccount {
    /// The account's name, unique within its tenant.
    pub name: String,
    /// The tenant's name. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// An account, which owns buckets and access keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// The canonical ID, 64 hexadecimal digits.
    pub id: String,
    /// The account's number, twelve digits. AWS's tools call it the account ID.
    #[serde(default)]
    pub number: String,
    /// The account's name.
    pub name: String,
    /// The tenant's name.
    pub tenant: String,
    /// The creation time, ISO 8601.
    pub created: String,
}

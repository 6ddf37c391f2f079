//! What a caller may do in the admin API (K4, ADR 48). This is the API's only check of a caller's tenant and role.
//!
//! An operation is closed to everyone but store administrators unless [`DELEGATED`] lists it. For a listed operation, the check
//! fixes the parameter that selects the tenant before the handler sees it. A handler must therefore apply that parameter to
//! everything that it reads or changes, also when the request names a resource by its ID.

use cairn_admin_api::{Access, FailureCode, NewKey, Scope};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::error::{ApiError, ApiResult};

/// The extent of a caller's access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authority {
    /// A store administrator.
    Store,
    /// The administrator of the tenant with this name.
    Tenant(String),
    /// A person who manages only their own keys.
    Member {
        /// The tenant's name.
        tenant: String,
        /// The name of the account that owns the keys.
        account: String,
        /// The most that a key may allow.
        access: Access,
    },
}

/// Where a request names its tenant and account.
#[derive(Clone, Copy)]
enum Selector {
    /// The path parameter `name`.
    Path,
    Query,
    Body,
    /// The operation concerns no tenant.
    None,
}

/// The least authority that an operation needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needs {
    Member,
    Tenant,
}

/// The operations that are open to others than store administrators. None of them changes a quota or a limit.
const DELEGATED: &[(&str, Needs, Selector)] = &[
    ("listKeys", Needs::Member, Selector::Query),
    ("createKey", Needs::Member, Selector::Body),
    ("narrowKey", Needs::Member, Selector::Query),
    ("expireKey", Needs::Member, Selector::Query),
    ("revokeKey", Needs::Member, Selector::Query),
    ("listTenants", Needs::Tenant, Selector::Query),
    ("getTenant", Needs::Tenant, Selector::Path),
    ("getTenantLimits", Needs::Tenant, Selector::Path),
    ("getBucketLimits", Needs::Tenant, Selector::Query),
    ("getUsage", Needs::Tenant, Selector::Query),
    ("listBuckets", Needs::Tenant, Selector::Query),
    ("getBucket", Needs::Tenant, Selector::Query),
    ("createBucket", Needs::Tenant, Selector::Body),
    ("setVersioning", Needs::Tenant, Selector::Query),
    ("setObjectLock", Needs::Tenant, Selector::Query),
    ("makeBucketPrivate", Needs::Tenant, Selector::Query),
    ("previewLifecycle", Needs::Tenant, Selector::Query),
    ("rewindBucket", Needs::Tenant, Selector::Query),
    ("deleteBucket", Needs::Tenant, Selector::Query),
    ("trashBucket", Needs::Tenant, Selector::Query),
    ("listTrash", Needs::Tenant, Selector::Query),
    ("restoreBucket", Needs::Tenant, Selector::Query),
    ("listQueues", Needs::Tenant, Selector::Query),
    // The link's session has the authority of the token that requested it.
    ("createConsoleLink", Needs::Tenant, Selector::None),
    ("getOpenapi", Needs::Tenant, Selector::None),
];

/// The inputs of a request, before they get their types.
pub(crate) struct Inputs {
    pub path: Map<String, Value>,
    pub query: Map<String, Value>,
    pub body: Value,
}

fn delegation(operation: &str) -> Option<(Needs, Selector)> {
    DELEGATED.iter().find(|(id, ..)| *id == operation).map(|(_, needs, selector)| (*needs, *selector))
}

/// Whether tenant administrators may call an operation for their own tenant.
pub(crate) fn is_delegated(operation: &str) -> bool {
    delegation(operation).is_some()
}

fn forbidden(message: impl Into<String>) -> ApiError {
    ApiError::new(FailureCode::Forbidden, message)
}

impl Authority {
    /// The tenant that the caller is confined to.
    pub fn tenant(&self) -> Option<&str> {
        match self {
            Self::Store => None,
            Self::Tenant(tenant) | Self::Member { tenant, .. } => Some(tenant),
        }
    }

    /// Refuses an operation that is closed to the caller, whatever its inputs.
    pub(crate) fn check_operation(&self, operation: &str) -> ApiResult<()> {
        match (self, delegation(operation)) {
            (Self::Store, _) | (Self::Tenant(_), Some(_)) | (_, Some((Needs::Member, _))) => Ok(()),
            (_, Some(_)) => Err(forbidden("only a tenant administrator may do this")),
            (_, None) => Err(forbidden("only a store administrator may do this")),
        }
    }

    /// Confines the inputs of an operation that [`Self::check_operation`] has allowed to the caller's tenant and account.
    pub(crate) fn confine(&self, operation: &str, inputs: &mut Inputs) -> ApiResult<()> {
        let (Some(tenant), Some((_, selector))) = (self.tenant(), delegation(operation)) else {
            return self.check_operation(operation);
        };
        let (fields, name) = match selector {
            Selector::None => return Ok(()),
            Selector::Path => (&mut inputs.path, "name"),
            Selector::Query => (&mut inputs.query, "tenant"),
            Selector::Body => {
                (inputs.body.as_object_mut().ok_or_else(|| ApiError::invalid("the request body must be an object"))?, "tenant")
            }
        };
        if !fix(fields, name, tenant) {
            return Err(forbidden(format!("you have access only to the tenant {tenant}")));
        }
        if let Self::Member { account, .. } = self
            && !fix(fields, "account", account)
        {
            return Err(forbidden("you can manage only the keys of your own account"));
        }
        if operation == "createKey" { self.check_new_key(&inputs.body) } else { Ok(()) }
    }

    /// Refuses a key that would have more access than the caller.
    fn check_new_key(&self, body: &Value) -> ApiResult<()> {
        let key = NewKey::deserialize(body).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))?;
        // All tenants share the IDs of keys, so an import could discover or take the ID of another tenant's.
        if key.credentials.is_some() || key.grants.iter().any(|grant| grant.scope == Scope::Store) {
            return Err(forbidden("only a store administrator may import a key or create a root key"));
        }
        match self {
            Self::Member { access, .. } if key.own_buckets || key.grants.iter().any(|grant| grant.access > *access) => {
                Err(forbidden("a key cannot have more access than you have; ask a tenant administrator"))
            }
            _ => Ok(()),
        }
    }
}

/// Sets a field that is absent. Returns `false` if it has another value.
fn fix(fields: &mut Map<String, Value>, name: &str, value: &str) -> bool {
    let given = fields.insert(name.to_owned(), value.into());
    given.is_none_or(|given| given.is_null() || given == value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn member(access: Access) -> Authority {
        Authority::Member { tenant: "own".to_owned(), account: "me".to_owned(), access }
    }

    fn create_key(authority: &Authority, body: Value) -> Result<Value, FailureCode> {
        let mut inputs = Inputs { path: Map::new(), query: Map::new(), body };
        authority.confine("createKey", &mut inputs).map(|()| inputs.body).map_err(|error| error.code)
    }

    /// K4.
    #[test]
    fn a_new_key_never_exceeds_its_creator() {
        let (writer, administrator) = (member(Access::Write), Authority::Tenant("own".to_owned()));
        let grants = |scope, access| json!([{ "scope": scope, "access": access }]);
        let confined = create_key(&writer, json!({ "grants": grants("tenant", "write"), "tenant": null })).unwrap();
        assert_eq!((&confined["tenant"], &confined["account"]), (&json!("own"), &json!("me")));
        for (authority, body) in [
            (&member(Access::Read), json!({ "grants": grants("tenant", "write") })),
            (&writer, json!({ "grants": grants("tenant", "administer") })),
            (&writer, json!({ "grants": [], "ownBuckets": true })),
            (&writer, json!({ "grants": grants("tenant", "read"), "account": "root" })),
            (&administrator, json!({ "grants": grants("tenant", "read"), "tenant": "other" })),
            (&administrator, json!({ "grants": grants("store", "administer") })),
            (&administrator, json!({ "grants": [], "credentials": { "accessKeyId": "a", "secretAccessKey": "b" } })),
        ] {
            assert_eq!(create_key(authority, body.clone()), Err(FailureCode::Forbidden), "{body}");
        }
        // serde would read a struct from a list, in which no field has a name.
        assert_eq!(create_key(&administrator, json!([grants("tenant", "read")])), Err(FailureCode::Invalid));
    }

    #[test]
    fn a_member_has_only_the_operations_on_keys() {
        let ids: Vec<_> = crate::router::API.1.operations().filter_map(|(.., found)| found.operation_id.as_deref()).collect();
        assert!(DELEGATED.iter().all(|(id, ..)| ids.contains(id)), "an operation was renamed");
        let mut open: Vec<_> = ids.into_iter().filter(|id| member(Access::Write).check_operation(id).is_ok()).collect();
        open.sort_unstable();
        assert_eq!(open, ["createKey", "expireKey", "listKeys", "narrowKey", "revokeKey"]);
    }
}

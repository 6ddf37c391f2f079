//! What a caller may do in the admin API (K4, ADR 48). This is the API's only check of a caller's tenant and role.
//!
//! Each endpoint declares the authority that it [`Needs`]. By default that is a store administrator's.

use cairn_admin_api::endpoints::CreateKey;
use cairn_admin_api::{Access, Endpoint, FailureCode, Inputs, Needs, NewKey, Operation, Scope, Selector};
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
    pub(crate) fn check_operation(&self, operation: &Operation) -> ApiResult<()> {
        match (self, operation.needs) {
            (Self::Store, _) | (Self::Tenant(_), Needs::Tenant(_)) | (_, Needs::Member(_)) => Ok(()),
            (_, Needs::Tenant(_)) => Err(forbidden("only a tenant administrator may do this")),
            (_, Needs::Store) => Err(forbidden("only a store administrator may do this")),
        }
    }

    /// Confines an operation's inputs to the caller's tenant and account. Call it after [`Self::check_operation`] has allowed the
    /// operation.
    pub(crate) fn confine(&self, operation: &Operation, inputs: &mut Inputs) -> ApiResult<()> {
        let (Some(tenant), Needs::Tenant(selector) | Needs::Member(selector)) = (self.tenant(), operation.needs) else {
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
        if !set_or_verify(fields, name, tenant) {
            return Err(forbidden(format!("you have access only to the tenant {tenant}")));
        }
        if let Self::Member { account, .. } = self
            && !set_or_verify(fields, "account", account)
        {
            return Err(forbidden("you can manage only the keys of your own account"));
        }
        if operation.name == CreateKey::OPERATION.name { self.check_new_key(&inputs.body) } else { Ok(()) }
    }

    /// Refuses a key that would have more access than the caller.
    fn check_new_key(&self, body: &Value) -> ApiResult<()> {
        let key = NewKey::deserialize(body).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))?;
        // All tenants share one namespace of access key IDs. By importing a key, a caller could therefore discover or take the ID
        // of another tenant's key.
        if key.credentials.is_some() || key.grants.iter().any(|grant| grant.scope == Scope::Store) {
            return Err(forbidden("only a store administrator may import a key or create a root key"));
        }
        let Self::Member { access, .. } = self else { return Ok(()) };
        let has_wider_grant = key.grants.iter().any(|grant| grant.access > *access);
        if key.own_buckets || key.manage_users || key.user.is_some() || has_wider_grant {
            return Err(forbidden("a key cannot have more access than you have; ask a tenant administrator"));
        }
        Ok(())
    }
}

/// Sets a field that is absent. Returns `false` if it has another value.
fn set_or_verify(fields: &mut Map<String, Value>, name: &str, value: &str) -> bool {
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
        authority.confine(&CreateKey::OPERATION, &mut inputs).map(|()| inputs.body).map_err(|error| error.code)
    }

    /// K4.
    #[test]
    fn a_new_key_never_exceeds_its_creator() {
        let writer = member(Access::Write);
        let administrator = Authority::Tenant("own".to_owned());
        let grants = |scope, access| json!([{ "scope": scope, "access": access }]);
        let confined = create_key(&writer, json!({ "grants": grants("tenant", "write"), "tenant": null })).unwrap();
        assert_eq!((&confined["tenant"], &confined["account"]), (&json!("own"), &json!("me")));
        for (authority, body) in [
            (&member(Access::Read), json!({ "grants": grants("tenant", "write") })),
            (&writer, json!({ "grants": grants("tenant", "administer") })),
            (&writer, json!({ "grants": [], "ownBuckets": true })),
            (&writer, json!({ "user": "powerful" })),
            (&writer, json!({ "grants": grants("tenant", "read"), "manageUsers": true })),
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
        let allowed = |authority: Authority| {
            let operations = cairn_admin_api::endpoints::OPERATIONS.concat().into_iter();
            let mut ids: Vec<_> = operations.filter(|it| authority.check_operation(it).is_ok()).map(|it| it.id()).collect();
            ids.sort_unstable();
            ids
        };
        assert_eq!(
            allowed(member(Access::Write)),
            ["createKey", "expireKey", "listKeys", "narrowKey", "revokeKey", "setKeyState"]
        );
        // The published document, which a test pins, marks the same operations.
        let marked = crate::router::API.1.operations().filter(|(.., operation)| operation.description.is_some());
        let mut marked: Vec<_> = marked.filter_map(|(.., operation)| operation.operation_id.clone()).collect();
        marked.sort_unstable();
        assert_eq!(allowed(Authority::Tenant("own".to_owned())), marked);
    }
}

//! The admin API requests that only the COSI driver needs.

use std::collections::HashMap;

use cairn_admin_api::{self as api, Setting as _, endpoints};
use cairn_types::BucketName;
use cairn_types::records::KeyIssuer;

use super::client::{in_tenant, key};
use super::{Gateway, GatewayResult};

impl Gateway {
    /// Adds or removes the public prefix that covers the whole bucket. Other prefixes stay. Errors: `NotFound`, and `Invalid`
    /// under Block Public Access.
    pub(crate) async fn set_public(&self, tenant: &str, name: &BucketName, is_public: bool) -> GatewayResult<()> {
        let request = || endpoints::GetPublicPrefixes(name.to_string(), in_tenant(tenant));
        let is_done = |found: &api::PublicPrefixes| found.prefixes.iter().any(String::is_empty) == is_public;
        let mut stored = self.admin.call(request()).await?;
        if is_done(&stored) {
            return Ok(());
        }
        let revision = stored.revision();
        stored.prefixes.retain(|prefix| !prefix.is_empty());
        stored.prefixes.extend(is_public.then(String::new));
        let outcome = self.change_if(revision, endpoints::SetPublicPrefixes(name.to_string(), in_tenant(tenant), stored)).await;
        // A concurrent call may have made the same change.
        if outcome.is_err() && is_done(&self.admin.call(request()).await?) { Ok(()) } else { outcome }
    }

    /// Lets anonymous clients find a bucket by its name, which must [end with a UID](cairn_types::ends_with_uid). This publishes
    /// nothing.
    pub(crate) async fn add_public_name(&self, tenant: &str, name: &BucketName) -> GatewayResult<()> {
        let tenant = Some(tenant.to_owned());
        let new = api::NewDomain { domain: name.to_string(), bucket: name.to_string(), tenant, website: false };
        self.change(endpoints::AddDomain(new)).await
    }

    /// Maps each imported user to the tenants in which it has a key whose description starts with `description`.
    pub(crate) async fn imported_users(&self, description: String) -> GatewayResult<HashMap<String, Vec<String>>> {
        let filter = api::KeyFilter { description: Some(description), ..Default::default() };
        let keys = self.admin.list(endpoints::ListKeys(filter)).await?;
        let now = self.now();
        let mut users: HashMap<String, Vec<String>> = HashMap::new();
        for found in keys {
            let tenant = found.tenant.clone();
            if let KeyIssuer::Import { user, .. } = key(found, &now).issuer {
                users.entry(user).or_default().push(tenant);
            }
        }
        Ok(users)
    }
}

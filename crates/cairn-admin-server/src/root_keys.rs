//! Reports how the store's root keys differ from this gateway's configuration.

use cairn_admin_api::{RejectedRootKey, RootKeyRejection, RootKeys};
use cairn_store::administration::RootKeyProblem;

use crate::error::ApiResult;
use crate::{Admin, lookup};

impl Admin {
    /// Whether this gateway's root key works, and which earlier ones do.
    pub async fn root_keys(&self) -> ApiResult<RootKeys> {
        let services = self.services()?;
        let store = &services.first.store;
        let Some(own) = &services.root_key else { return Ok(RootKeys::default()) };
        let now = lookup::wall_time();
        let mut replaced = store.earlier_root_keys(now).await?;
        replaced.retain(|id| *id != own.access_key_id);
        let rejected = store.root_key_problem(own, now).await?.map(|problem| RejectedRootKey {
            access_key_id: own.access_key_id.clone(),
            cause: match problem {
                RootKeyProblem::Missing => RootKeyRejection::Missing,
                RootKeyProblem::NotRoot => RootKeyRejection::NotRoot,
                RootKeyProblem::OtherSecret => RootKeyRejection::OtherSecret,
                RootKeyProblem::Disabled => RootKeyRejection::Disabled,
                RootKeyProblem::Expired => RootKeyRejection::Expired,
            },
        });
        Ok(RootKeys { replaced, configured_key_is_invalid: rejected.is_some(), rejected })
    }
}

//! Reports how the store's root keys differ from this gateway's configuration.

use cairn_admin_api::{RejectedRootKey, RootKeyRejection, RootKeys};
use cairn_store::administration::{Credentials, RootKeyProblem};

use crate::error::ApiResult;
use crate::{Admin, lookup};

impl Admin {
    /// Sets the configured root key, even if the store does not accept it. Only the first call has an effect.
    pub fn set_root_key(&self, own: Credentials) {
        self.root_key.get_or_init(|| own);
    }

    /// Whether this gateway's root key works, and which earlier ones do.
    pub async fn root_keys(&self) -> ApiResult<RootKeys> {
        let store = &self.services()?.first.store;
        let Some(own) = self.root_key.get() else { return Ok(RootKeys::default()) };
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

//! Reports the root keys that this gateway's configuration has replaced.

use std::collections::BTreeSet;

use cairn_admin_api::RootKeys;
use cairn_store::administration::Credentials;
use tokio::sync::OnceCell;

use crate::error::ApiResult;
use crate::{Admin, lookup};

/// The root key of this gateway's configuration.
pub struct Configured {
    own: Credentials,
    /// The IDs of the root keys that any gateway has been configured with. They are read only once, so that during a rollout a
    /// gateway with the old key does not report the new key as replaced.
    earlier: OnceCell<BTreeSet<String>>,
}

impl Admin {
    /// Sets the configured root key, even if the store does not accept it. Only the first call has an effect.
    pub fn set_root_key(&self, own: Credentials) {
        self.root_key.get_or_init(|| Configured { own, earlier: OnceCell::new() });
    }

    /// The root keys that work although this gateway is configured with another.
    pub async fn root_keys(&self) -> ApiResult<RootKeys> {
        let database = self.database()?;
        let Some(Configured { own, earlier }) = self.root_key.get() else { return Ok(RootKeys::default()) };
        let earlier = earlier.get_or_try_init(|| database.store.configured_root_keys(own)).await?;
        let now = lookup::now(database).await?;
        let is_valid = database.store.is_root_key(own).await? && database.store.root_key_works(&own.access_key_id, now).await?;
        let mut replaced = Vec::new();
        let is_valid_own_key = |id: &String| is_valid && *id == own.access_key_id;
        for id in earlier.iter().filter(|id| !is_valid_own_key(id)) {
            if database.store.root_key_works(id, now).await? {
                replaced.push(id.clone());
            }
        }
        Ok(RootKeys { replaced, configured_key_is_invalid: !is_valid })
    }
}

//! Applies a tenant's state and its limit on requests to its own administrators and people (M2, M4).

use std::time::Duration;

use tokio::time::Instant;

use super::Directory;
use crate::administration::AdministrationResult;
use crate::entities::Refusal;

/// How long a change waits for the tenant's limit on requests. Unlike an SDK, the command line does not retry.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a request to the admin API asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// The usage or the limits. A suspended customer needs them to check the bill.
    Bill,
    /// Anything else that changes nothing.
    Read,
    /// A change that ends some access, whatever its inputs are. The holder of a leaked key cannot delay it by using up the limit.
    Revocation,
    /// A change that may take access away. For a read-only tenant, the store refuses it if it would give any access.
    Reduction,
    /// Any other change.
    Change,
}

impl Directory {
    /// Returns the limit on requests per second of a caller's tenant. The arguments are those of [`Self::admit`].
    pub async fn request_limit(&self, tenant: &str, token: Option<[u8; 32]>) -> AdministrationResult<Option<u64>> {
        let Some(tenant) = self.tenant_of_caller(tenant, token).await? else { return Ok(None) };
        Ok(self.metering.tenant_limits(tenant.id).await?.rate.requests)
    }

    /// Admits a request from a caller who is confined to the tenant with this name. `token` is the hash of their token.
    pub async fn admit(&self, tenant: &str, token: Option<[u8; 32]>, demand: Demand) -> AdministrationResult<()> {
        let Some(tenant) = self.tenant_of_caller(tenant, token).await? else { return Ok(()) };
        if demand == Demand::Bill {
            return Ok(());
        }
        self.metering.check_suspension(tenant.id, demand == Demand::Change).await?;
        if matches!(demand, Demand::Reduction | Demand::Change) {
            let is_anonymous = false;
            let throttle = self.metering.throttle(tenant.id, None, is_anonymous).await?;
            let deadline = Instant::now() + WAIT_MAX;
            while !throttle.admit_request() {
                if Instant::now() >= deadline {
                    return Err(
                        Refusal::TooFast.because("the tenant has used up its limit on requests. Nothing was changed; try again.")
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

//! Applies a tenant's state to its own administrators and people (M4).

use super::Directory;
use crate::administration::AdministrationResult;

/// What a request to the admin API asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// The usage or the limits. A suspended customer needs them to check the bill.
    Bill,
    /// Anything else that changes nothing.
    Read,
    /// A change that ends some access, whatever its inputs are.
    Revocation,
    /// A change that may take access away. The store refuses it for a read-only tenant if it would give some.
    Reduction,
    /// Any other change.
    Change,
}

impl Directory {
    /// Admits a request from a caller who is confined to the tenant with this name. `token` is the hash of their token.
    pub async fn admit(&self, tenant: &str, token: Option<[u8; 32]>, demand: Demand) -> AdministrationResult<()> {
        let Some(tenant) = self.tenant_of_caller(tenant, token).await?.filter(|_| demand != Demand::Bill) else { return Ok(()) };
        self.metering.check_suspension(tenant.id, demand == Demand::Change).await?;
        Ok(())
    }
}

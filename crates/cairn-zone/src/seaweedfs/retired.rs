//! Reads the volumes of a zone's earlier incarnations, while its master lists them (B13). Nothing in them is ever changed.
//!
//! A locator cannot lead to the wrong copy, because a server returns a needle only if both its key and its random cookie match.

use bytes::Bytes;
use cairn_types::Locator;
use futures::future::BoxFuture;

use super::SeaweedZone;
use super::copy_states::signature;
use super::format::NeedleAddress;
use super::http_client::joined;
use super::masters::Server;
use crate::ZoneError;

impl SeaweedZone {
    fn retired_servers(&self, locator: &Locator) -> Option<(NeedleAddress, Vec<Server>)> {
        let address = NeedleAddress::decode(locator)?;
        Some((address, self.core.retired.read().get(&(address.incarnation, address.fid.volume))?.clone()))
    }

    /// Whether the master lists the volume of a copy of an earlier incarnation. Does no I/O.
    #[must_use]
    pub fn has_retired(&self, locator: &Locator) -> bool {
        self.retired_servers(locator).is_some()
    }

    /// See [`crate::RetiredContents::signature`].
    #[must_use]
    pub fn retired_signature(&self) -> Option<u64> {
        let retired = self.core.retired.read();
        let volumes = retired.keys().flat_map(|(incarnation, volume)| [incarnation.0, u64::from(*volume)]);
        (!retired.is_empty()).then(|| signature(volumes))
    }

    /// See [`crate::RetiredContents::read`].
    ///
    /// # Errors
    /// [`ZoneError::NotFound`] if no server returns the bytes. The zone was declared lost, so repair does not wait for it.
    pub fn read_retired<'a>(
        &'a self,
        locator: &'a Locator,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async move {
            let (address, servers) = self.retired_servers(locator).ok_or(ZoneError::NotFound)?;
            self.core.read_from_any(&servers, address, offset, length).await.map(joined).ok_or(ZoneError::NotFound)
        })
    }
}

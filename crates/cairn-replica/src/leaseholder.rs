//! Lets the job runner take leases under the gateway's writer session.

use std::sync::Arc;

use cairn_jobs::{LeaseError, LeaseResult, Leaseholder, LiveLeases};
use cairn_types::{SessionId, ZoneIndex};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::catalog_port::{BlobCatalog, PortError};
use crate::writer_session::WriterSession;

pub(crate) struct Gateway {
    pub catalog: Arc<BlobCatalog>,
    pub session: Arc<Mutex<Option<Arc<WriterSession>>>>,
    pub zone: ZoneIndex,
}

impl Leaseholder for Gateway {
    fn zone(&self) -> ZoneIndex {
        self.zone
    }

    fn is_shared(&self) -> bool {
        self.catalog.is_shared()
    }

    fn session(&self) -> Option<SessionId> {
        self.session.lock().as_ref().map(|session| session.id())
    }

    fn open_session(&self) -> Option<SessionId> {
        self.session.lock().as_ref().filter(|session| session.is_open()).map(|session| session.id())
    }

    fn take_lease(&self, lease: String, session: SessionId) -> BoxFuture<'_, LeaseResult<bool>> {
        Box::pin(async move { Ok(self.catalog.take_lease(lease, session).await?) })
    }

    fn release_lease(&self, lease: String, session: SessionId) -> BoxFuture<'_, LeaseResult<()>> {
        Box::pin(async move { Ok(self.catalog.release_lease(lease, session).await?) })
    }

    fn live_leases(&self) -> BoxFuture<'_, LeaseResult<LiveLeases>> {
        Box::pin(async { Ok(self.catalog.live_leases().await?) })
    }
}

impl From<PortError> for LeaseError {
    fn from(error: PortError) -> Self {
        Self(error.0)
    }
}

impl From<LeaseError> for PortError {
    fn from(error: LeaseError) -> Self {
        Self(error.0)
    }
}

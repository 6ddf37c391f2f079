//! The part of a catalog that the admin server and the console may use.

use std::sync::Arc;

use cairn_types::{BucketId, CatalogTime};

use crate::notes::NoteAccess;
use crate::{
    Backend, BlobPage, Catalog, CatalogFuture, CatalogLoad, FoundBucket, Generations, IncompletePosition, ListIncomplete,
    RetireIncarnation, ZoneView,
};

/// A catalog's state, its zones and its notes. Handlers reach objects, tenants, keys and settings through the store, which
/// records the author and enforces the rules for tenants (ADR 84).
pub struct AdminCatalog<Machine: ?Sized = dyn Backend>(Arc<Catalog<Machine>>);

impl<Machine: ?Sized> Clone for AdminCatalog<Machine> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<Machine: Backend> From<Arc<Catalog<Machine>>> for AdminCatalog<Machine> {
    fn from(catalog: Arc<Catalog<Machine>>) -> Self {
        Self(catalog)
    }
}

impl<Machine: Backend> AdminCatalog<Machine> {
    /// The backend, for the state of its servers.
    pub fn machine(&self) -> &Machine {
        self.0.machine()
    }
}

impl AdminCatalog {
    /// Narrows a catalog.
    pub fn new(catalog: Arc<Catalog>) -> Self {
        Self(catalog)
    }

    /// See [`Catalog::notes`].
    pub fn notes(&self) -> NoteAccess<'_> {
        self.0.notes()
    }

    /// See [`Catalog::is_shared`].
    pub fn is_shared(&self) -> bool {
        self.0.is_shared()
    }

    /// See [`Catalog::outage_cause`].
    pub fn outage_cause(&self) -> Option<&'static str> {
        self.0.outage_cause()
    }

    /// See [`Catalog::add_load`].
    pub fn add_load(&self, load: &mut CatalogLoad) {
        self.0.add_load(load);
    }

    /// See [`Catalog::time`].
    pub fn time(&self) -> CatalogFuture<'_, CatalogTime> {
        self.0.time()
    }

    /// See [`Catalog::generations`].
    pub fn generations(&self) -> CatalogFuture<'_, Generations> {
        self.0.generations()
    }

    /// See [`Catalog::note_restored`].
    pub fn note_restored(&self) -> CatalogFuture<'_, ()> {
        self.0.note_restored()
    }

    /// See [`Catalog::note_reviewed`].
    pub fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        self.0.note_reviewed(seen)
    }

    /// See [`Catalog::zones`].
    pub fn zones(&self) -> CatalogFuture<'_, ZoneView> {
        self.0.zones()
    }

    /// See [`Catalog::retire_incarnation`].
    pub fn retire_incarnation(&self, request: RetireIncarnation) -> CatalogFuture<'_, ZoneView> {
        self.0.retire_incarnation(request)
    }

    /// See [`Catalog::incomplete_blobs`].
    pub fn incomplete_blobs(&self, request: ListIncomplete) -> CatalogFuture<'_, BlobPage<IncompletePosition>> {
        self.0.incomplete_blobs(request)
    }

    /// See [`Catalog::bucket`].
    pub fn bucket(&self, bucket: BucketId) -> CatalogFuture<'_, Option<FoundBucket>> {
        self.0.bucket(bucket)
    }
}

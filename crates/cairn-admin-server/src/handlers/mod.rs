//! The operations of the API, one module per resource.

pub mod audit;
pub mod backup;
pub mod bucket_check;
pub mod bucket_config;
mod bucket_documents;
mod bucket_policy;
pub mod buckets;
pub mod changes;
pub mod clusters;
mod console;
pub mod directory;
pub mod domains;
pub mod drains;
pub mod encryption;
pub mod entities;
mod existing_key;
pub mod explain;
pub mod gate;
pub mod history;
pub mod identity_imports;
pub mod impact;
pub mod imports;
pub mod jobs;
pub mod keys;
pub mod lifecycle;
pub mod limits;
pub mod losses;
pub mod maintenance;
pub mod manifests;
pub mod metering;
pub mod migration;
mod missing;
pub mod people;
pub mod prefixes;
pub mod private;
mod promotion;
pub mod public_access;
mod quorums;
pub mod remotes;
pub mod roles;

pub mod storage_classes;
mod trace;
pub mod trash;
mod undo;
pub mod upgrade;
pub mod usage;
pub mod vault;
pub mod warnings;
pub mod zones;

use crate::routes::Routes;

/// The handlers of all endpoints.
pub fn routes() -> Routes {
    let modules = [
        audit::routes,
        backup::routes,
        bucket_check::routes,
        bucket_config::routes,
        bucket_documents::routes,
        buckets::routes,
        changes::routes,
        clusters::routes,
        directory::routes,
        domains::routes,
        drains::routes,
        encryption::routes,
        entities::routes,
        explain::routes,
        history::routes,
        identity_imports::routes,
        imports::routes,
        jobs::routes,
        keys::routes,
        lifecycle::routes,
        limits::routes,
        losses::routes,
        maintenance::routes,
        manifests::routes,
        metering::routes,
        migration::routes,
        missing::routes,
        people::routes,
        prefixes::routes,
        private::routes,
        promotion::routes,
        public_access::routes,
        remotes::routes,
        roles::routes,
        storage_classes::routes,
        trash::routes,
        undo::routes,
        upgrade::routes,
        usage::routes,
        warnings::routes,
        zones::routes,
        console::routes,
        trace::routes,
    ];
    modules.into_iter().fold(Routes::default(), |routes, add| add(routes))
}

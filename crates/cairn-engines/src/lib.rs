//! Opens and supervises the catalog and the three zones of each deployment mode. It takes typed settings, and parses no options.
//!
//! [`embedded`] and [`master_key`] work on any [`Environment`](cairn_disk::Environment), so that tests can run a whole store on a
//! simulated machine.

pub mod clustered;
pub mod embedded;
pub mod master_key;
mod origin;

/// Why the gateway failed to start or had to stop. The message gives the cause, the state of the data and the next step.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServeError(pub String);

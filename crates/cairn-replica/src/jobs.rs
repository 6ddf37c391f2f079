//! Background jobs. A module's `job` function returns its registration for the [`cairn_jobs::Runner`].
//!
//! | Purpose | Jobs |
//! |---|---|
//! | Keep the writer session open | [`session`] |
//! | Find corrupt and missing copies | [`survey`], [`scrub`], [`quarantine`], [`audit`] |
//! | Find the copies in a volume | [`indexer`] |
//! | Restore copies and shards | [`corrupt_copies`], [`repair`] |
//! | Change the layout | [`conversion`] |
//! | Reclaim space | [`deletion`], [`collector`], [`compact`] |
//! | Migrate to another store | [`transfer`] |

pub mod audit;
pub mod collector;
pub mod compact;
pub mod conversion;
pub mod corrupt_copies;
pub(crate) mod corruption_queue;
pub mod deletion;
pub mod indexer;
pub mod quarantine;
pub mod repair;
pub(crate) mod salvage;
pub mod scrub;
pub mod session;
pub mod survey;
mod sweep_note;
pub mod sweep_plan;
pub mod transfer;

//! The store setting that pauses a background job (ADR 38).

use crate::CatalogTime;
use crate::codec::{fields, record};

/// A paused job. The setting's name is the job's name, and the job is paused for as long as the setting exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PausedJobRecord {
    /// When it was paused, in catalog time.
    pub since: CatalogTime,
}

fields!(PausedJobRecord { since });
record!(PausedJobRecord, "paused job");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3.
    #[test]
    fn a_paused_job_keeps_its_encoding() {
        assert_encoding(&PausedJobRecord { since: CatalogTime(5) }, &[1, 5]);
    }
}

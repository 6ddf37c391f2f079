//! The store settings that pause a background job (ADR 38) and set its rate (ADR 88).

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

/// The rate of the job that the setting is named after. It replaces the rate in each gateway's options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobRateRecord {
    /// In the job's own unit.
    pub per_second: u64,
}

fields!(JobRateRecord { per_second });
record!(JobRateRecord, "job rate");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3.
    #[test]
    fn a_paused_job_keeps_its_encoding() {
        assert_encoding(&PausedJobRecord { since: CatalogTime(5) }, &[1, 5]);
    }

    /// Invariant 8: these bytes are store format 5.
    #[test]
    fn a_rate_keeps_its_encoding() {
        assert_encoding(&JobRateRecord { per_second: 7 }, &[1, 7]);
    }
}

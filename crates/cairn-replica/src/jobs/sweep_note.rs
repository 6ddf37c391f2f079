//! The garbage collector's progress in a shared catalog, from which the next lease holder continues.
//!
//! The note only says what a sweep can skip. It never justifies a deletion, because each collector uses its own views of the
//! sessions (S2, P5). A wrong note therefore at worst leaves orphans to the next full sweep.

use std::time::Duration;

use cairn_catalog::notes::{Note, SWEEPS};
use cairn_types::Incarnation;
use serde::{Deserialize, Serialize};

use crate::catalog_port::{BlobCatalog, PerZone, PortResult};
use crate::checkpoint::Checkpoint;
use crate::jobs::sweep_plan::SweepHistory;

const NOTE: Note<SweepProgress> = SWEEPS.json();

/// The contents of the note. Its times are catalog time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepProgress {
    /// The progress is void in any other generation (P5).
    pub generation: u64,
    pub zones: PerZone<ZoneProgress>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneProgress {
    pub swept: SweepHistory,
    /// The running full sweep.
    pub full: Option<SweepPosition>,
}

/// How far a sweep has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepPosition {
    pub began: Duration,
    /// The sweep restarts if the zone's incarnation changes.
    pub incarnation: Option<Incarnation>,
    /// The zone's cursor.
    pub from: Option<Vec<u8>>,
    /// A delete has failed.
    pub failed: bool,
}

/// A collector's access to the note.
pub struct SweepNote {
    checkpoint: Checkpoint<SweepProgress>,
    /// The progress that this collector last read or saved.
    known: Option<SweepProgress>,
}

impl Default for SweepNote {
    fn default() -> Self {
        Self { checkpoint: Checkpoint::new(NOTE, Duration::ZERO), known: None }
    }
}

impl SweepNote {
    /// Returns the saved progress, unless this collector has already read it or saved it itself.
    pub async fn load_if_changed(&mut self, port: &BlobCatalog) -> PortResult<Option<SweepProgress>> {
        let loaded = self.checkpoint.load(port.notes()).await?;
        if !loaded.has_changed && loaded.value == self.known {
            return Ok(None);
        }
        self.known = loaded.value;
        Ok(Some(self.known.clone().unwrap_or_default()))
    }

    /// Does nothing if another collector has saved since the last load. The next load then returns that collector's progress.
    pub async fn save(&mut self, port: &BlobCatalog, progress: &SweepProgress) -> PortResult<()> {
        if self.known.as_ref() != Some(progress) && self.checkpoint.save(port.notes(), progress).await? {
            self.known = Some(progress.clone());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant 8.
    #[tokio::test]
    async fn format_1_is_stable() {
        let zone = concat!(
            r#"{"swept":{"settled":{"newest":9,"open":[5,9]},"whole":{"secs":60,"nanos":0}},"#,
            r#""full":{"began":{"secs":90,"nanos":0},"incarnation":2,"from":[1,255],"failed":false}}"#
        );
        let text = format!(r#"{{"generation":1,"zones":[{zone},{zone},{zone}]}}"#);
        cairn_testkit::notes::assert_stable(|| NOTE, "sweeps-1", &text).await;
    }
}

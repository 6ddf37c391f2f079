//! Inspects a zone's segment files without changing them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_disk::{Environment, File, OpenMode};
use futures::StreamExt;

use super::format::index::state_from_byte;
use super::format::record::RECORD_HEADER_BYTES;
use super::format::summary::Summary;
use super::format::{BLOCK_BYTES, IndexHeader, ParseError, RecordHeader, RecordState, SegmentHeader, SegmentState};
use super::scan::{SegmentScan, WINDOW_BYTES, scan};
use super::segment::{Check, Live, count_live};
use super::shared::{Owner, file_name, run_blocking, slot_of};
use super::{OpenError, Opening, Progress, index_file};

/// The result of inspecting one file. The first `u32` of a variant is the file's *slot*, which is the number in its name.
pub(super) enum Inspected {
    /// Its creation was interrupted, and it never held data.
    Leftover(u32),
    /// A spare file, with its length.
    Spare(u32, u64),
    /// Retired. The header names its last generation.
    Retired(u32, SegmentHeader),
    /// Holds records.
    Live(Box<Candidate>),
    /// Not empty, but unreadable.
    Unreadable(u32, String),
}

/// A segment with records, as found on disk.
pub(super) struct Candidate {
    pub(super) slot: u32,
    pub(super) length: u64,
    pub(super) header: SegmentHeader,
    /// Both header copies were unreadable, so the header was reconstructed from the rest of the file.
    pub(super) header_lost: bool,
    pub(super) check: Check,
    pub(super) content: Content,
}

/// How the records of a segment were found.
pub(super) enum Content {
    /// From the index: its header and the live chunk counts.
    Indexed(IndexHeader, Live),
    /// By a scan, because there is no valid index. Only these files stay open, since a zone can have more segments than
    /// descriptors.
    Scanned(SegmentScan, Arc<dyn File>),
}

/// The names in a directory. A missing directory has none.
pub(super) async fn names(environment: &Environment, directory: &Path) -> io::Result<Vec<String>> {
    match environment.disk.read_directory(directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

/// Inspects the segment files among `names` concurrently. It does not open those that the summary lists.
pub(super) async fn inspect_all(
    opening: &Opening,
    names: &[String],
    summary: Option<Summary>,
    progress: &Progress,
) -> Result<Vec<Inspected>, OpenError> {
    let Opening { environment, directory, settings, .. } = opening;
    let owner = opening.owner();
    let guard = summary.as_ref().map(|summary| summary.guard);
    let mut slots: BTreeSet<u32> = names.iter().filter_map(|name| slot_of(name)).filter(|slot| Some(*slot) != guard).collect();
    progress.begin(slots.len());
    let mut assumed = Vec::new();
    for sealed in summary.map_or_default(|summary| summary.segments) {
        if slots.remove(&sealed.slot) {
            assumed.push(super::summary::assume(&sealed, owner));
        }
    }
    let inspections = futures::stream::iter(slots.into_iter().map(|slot| {
        let environment = environment.clone();
        let path = directory.join(file_name(slot));
        async move {
            let disk = environment.disk.clone();
            let work = Box::pin(async move {
                let file = disk.open(&path, OpenMode::Write).await?;
                inspect(slot, file, owner).await
            });
            run_blocking(&environment, work).await?.inspect(|_| progress.advance())
        }
    }));
    // Keep name order, so that the same directory always gives the same result.
    let found: Vec<_> = inspections.buffered(settings.open_parallelism).collect().await;
    found.into_iter().chain(assumed.into_iter().map(Ok)).collect()
}

pub(super) async fn inspect(slot: u32, file: Arc<dyn File>, owner: Owner) -> Result<Inspected, OpenError> {
    let length = file.metadata().await?.length;
    let first = file.read_at(0, BLOCK_BYTES as usize).await?;
    let (header, header_lost) = match SegmentHeader::parse_block(&first) {
        Ok(header) => (header, false),
        Err(error @ ParseError::Version(_)) => return Err(OpenError::Refused(format!("{} has {error}", file_name(slot)))),
        Err(error) => match rebuild_header(&*file, owner, length).await? {
            Some(header) => (header, true),
            None if is_leftover(&*file, length).await? => return Ok(Inspected::Leftover(slot)),
            None => return Ok(Inspected::Unreadable(slot, format!("its header is {error}"))),
        },
    };
    check_owner(slot, &header, owner)?;
    match header.state {
        SegmentState::Spare => return Ok(Inspected::Spare(slot, length)),
        SegmentState::Retired => return Ok(Inspected::Retired(slot, header)),
        SegmentState::InUse => {}
    }
    let content = if let Some((index, live)) = read_index(&*file, &header, length).await? {
        Content::Indexed(index, live)
    } else {
        Content::Scanned(scan(&*file, &header, length).await?, file)
    };
    Ok(Inspected::Live(Box::new(Candidate { slot, length, header, header_lost, check: Check::Passed, content })))
}

/// Reads the index, if it is valid, and counts the live chunks. Reads the entries only if live and deleted records are mixed.
async fn read_index(file: &dyn File, header: &SegmentHeader, length: u64) -> io::Result<Option<(IndexHeader, Live)>> {
    let Some(index) = index_file::read_header(file, length).await? else {
        return Ok(None);
    };
    if (index.generation, index.nonce, index.base_position) != (header.generation, header.nonce, header.base_position) {
        return Ok(None);
    }
    let states = index_file::read_states(file, &index).await?;
    if states.len() < index.count as usize {
        return Ok(None);
    }
    let all_are = |state| states.iter().all(|byte| state_from_byte(*byte) == state);
    if all_are(RecordState::Live) {
        let record_bytes = index.offset.saturating_sub(BLOCK_BYTES);
        return Ok(Some((index, Live { count: u64::from(index.count), bytes: index.payload_bytes, record_bytes })));
    }
    if all_are(RecordState::Dead) {
        return Ok(Some((index, Live::default())));
    }
    let entries = index_file::read_entries(file, &index).await?;
    Ok(entries.map(|entries| (index, count_live(&entries))))
}

/// Reconstructs an unreadable header from the index or the first record. Returns `None` if neither is readable.
async fn rebuild_header(file: &dyn File, owner: Owner, length: u64) -> io::Result<Option<SegmentHeader>> {
    if let Some(index) = index_file::read_header(file, length).await? {
        return Ok(Some(owner.header(SegmentState::InUse, index.generation, index.nonce, index.base_position)));
    }
    let first = file.read_at(BLOCK_BYTES, RECORD_HEADER_BYTES).await?;
    Ok(match RecordHeader::parse(&first) {
        Ok((record, _)) if record.offset == BLOCK_BYTES => {
            Some(owner.header(SegmentState::InUse, record.generation, record.nonce, record.sequence.saturating_sub(1)))
        }
        _ => None,
    })
}

/// Whether the file's creation was interrupted, so that it holds only zeros. A file gets a durable header before it is used.
async fn is_leftover(file: &dyn File, length: u64) -> io::Result<bool> {
    let mut offset = 0;
    while offset < length {
        let window = file.read_at(offset, WINDOW_BYTES).await?;
        if window.is_empty() || window.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        offset += window.len() as u64;
    }
    Ok(true)
}

fn check_owner(slot: u32, header: &SegmentHeader, owner: Owner) -> Result<(), OpenError> {
    let name = file_name(slot);
    let message = if header.store != owner.store {
        format!("{name} belongs to store {}, this is store {}", header.store, owner.store)
    } else if header.zone != owner.zone {
        format!("{name} belongs to zone {}, this is zone {}", header.zone, owner.zone)
    } else if header.incarnation != owner.incarnation {
        format!("{name} belongs to incarnation {}, this is incarnation {}", header.incarnation, owner.incarnation)
    } else {
        return Ok(());
    };
    Err(OpenError::Refused(message))
}

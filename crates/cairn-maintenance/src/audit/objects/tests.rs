//! Tests the check of extents against their blobs.

use bytes::Bytes;
use cairn_types::records::{BlobContent, ChunkRecord, InlineId, PendingDeletion, ZoneSet};
use cairn_types::{CatalogTime, SessionId};

use super::*;

const ID: BlobId = BlobId { session: SessionId(3), counter: 1 };

fn blob(data_length: u32) -> BlobRecord {
    let chunks = vec![ChunkRecord { data_length, replicas: [const { None }; 3] }];
    let content = BlobContent::replicated(cairn_types::frame::FrameKind::Crc32c, chunks);
    BlobRecord { references: 1, pending_deletion: None, indexed_missing: ZoneSet::EMPTY, content }
}

fn run(offset: u64, length: u64) -> FoundExtents {
    FoundExtents { extents: vec![Extent::Blob { id: ID, offset, length }], ..FoundExtents::default() }
}

#[test]
fn extents_need_live_blobs_that_are_long_enough() {
    assert_eq!(stored_bytes(&run(0, 10), &[(ID, blob(10))]), Ok(10));
    assert_eq!(stored_bytes(&run(4, 6), &[(ID, blob(10))]), Ok(6));
    assert_eq!(
        stored_bytes(&run(4, 7), &[(ID, blob(10))]),
        Err("blob 3.1 has 10 bytes, but an extent needs 7 from offset 4".to_owned())
    );
    assert!(stored_bytes(&run(u64::MAX, 7), &[(ID, blob(10))]).is_err());
    assert_eq!(stored_bytes(&run(0, 10), &[]), Err("blob 3.1 is missing".to_owned()));
    let pending_deletion = PendingDeletion { due: CatalogTime(0), remaining: ZoneSet::ALL };
    let pending_deletion = BlobRecord { pending_deletion: Some(pending_deletion), ..blob(10) };
    assert_eq!(stored_bytes(&run(0, 10), &[(ID, pending_deletion)]), Err("blob 3.1 is pending deletion".to_owned()));
}

#[test]
fn bytes_in_the_catalog_are_counted_too() {
    let inline = |actual: &'static [u8]| FoundExtents {
        extents: vec![Extent::Inline { id: InlineId(1), length: 3 }, Extent::Blob { id: ID, offset: 0, length: 10 }],
        inline: vec![Bytes::from_static(actual)],
        ..FoundExtents::default()
    };
    assert_eq!(stored_bytes(&inline(b"abc"), &[(ID, blob(10))]), Ok(13));
    assert_eq!(stored_bytes(&inline(b"ab"), &[(ID, blob(10))]), Err("the catalog has 2 of 3 inline bytes".to_owned()));
}

#[test]
fn a_lost_chunk_affects_only_the_extents_that_cover_it() {
    let mut three_chunks = blob(10);
    three_chunks.content.chunks = vec![three_chunks.content.chunks[0].clone(); 3];
    let blobs = [(ID, three_chunks)];
    let lost = LostChunks::from([(ChunkId { blob: ID, ordinal: 1 }, Loss::Corrupt)]);
    for (offset, length, is_affected) in [(0, 10, false), (0, 11, true), (19, 1, true), (20, 10, false), (0, 30, true)] {
        assert_eq!(worst_loss(&run(offset, length), &blobs, &lost).is_some(), is_affected, "{length} from {offset}");
    }
}

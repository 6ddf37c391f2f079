use cairn_types::BlobId;
use proptest::prelude::*;

use super::*;

fn ids() -> impl Strategy<Value = ChunkId> {
    (any::<u64>(), any::<u64>(), any::<u32>())
        .prop_map(|(session, counter, ordinal)| ChunkId { blob: BlobId { session: SessionId(session), counter }, ordinal })
}

proptest! {
    #![proptest_config(cairn_testkit::seeds::properties())]

    #[test]
    fn headers_round_trip_and_reject_corruption(
        (store, zone, incarnation, session) in any::<(u128, u8, u64, u64)>(), id in ids(), bit in 0..HEADER_BYTES * 8,
    ) {
        let header = ChunkHeader {
            store: StoreId(store), zone: ZoneIndex(zone), incarnation: Incarnation(incarnation), session: SessionId(session), id,
        };
        let bytes = header.encode();
        prop_assert_eq!(bytes.len(), HEADER_BYTES);
        prop_assert_eq!(ChunkHeader::decode(&bytes), Some(header));
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(ChunkHeader::decode(&flipped), None);
        prop_assert_eq!(ChunkHeader::decode(&bytes[1..]), None);
    }

    #[test]
    fn locators_round_trip_and_reject_corruption(
        (incarnation, volume, key, cookie, length) in any::<(u64, u32, u64, u32, u32)>(), id in ids(), bit in 0..8_usize,
    ) {
        let address = NeedleAddress { incarnation: Incarnation(incarnation), fid: Fid { volume, key, cookie }, length, id };
        let locator = address.encode();
        prop_assert_eq!(NeedleAddress::decode(&locator), Some(address));
        for at in 0..locator.as_bytes().len() {
            let mut flipped = locator.as_bytes().to_vec();
            flipped[at] ^= 1 << bit;
            prop_assert_eq!(NeedleAddress::decode(&Locator::new(Bytes::from(flipped)).unwrap()), None);
        }
    }

    #[test]
    fn cursors_round_trip((scan, volume, key) in any::<(u64, u32, u64)>(), other in proptest::collection::vec(any::<u8>(), 0..40)) {
        let cursor = Cursor { scan, volume, key };
        prop_assert_eq!(Cursor::decode(&cursor.encode()), Some(cursor));
        prop_assert!(Cursor::decode(&other).is_none_or(|cursor| cursor.encode() == other));
    }

    #[test]
    fn keys_are_ordered_by_session((one, two) in any::<(u64, u64)>(), (first, second) in any::<(u64, u64)>()) {
        let earlier = SessionId(one.min(two).max(1));
        let later = SessionId(one.max(two).max(1));
        prop_assert!(key(later, first) >= first_key(earlier), "whatever the counters are");
        prop_assert!(key(earlier, second) < 1 << 63 && key(earlier, second) > 0);
        if later.0 < (1 << HINT_BITS) - 1 && earlier != later {
            prop_assert!(key(earlier, second) < first_key(later), "an earlier session is skipped");
        }
        prop_assert!((1..first_key(SessionId(0))).contains(&seal_key(first)), "seal keys are below all chunk keys");
    }

    #[test]
    fn seals_round_trip_and_do_not_parse_as_chunk_headers(
        (store, zone, incarnation, volume, number) in any::<(u128, u8, u64, u32, u64)>(), nonce in any::<[u8; 16]>(), bit in 0..HEADER_BYTES * 8,
    ) {
        let seal = SealHeader { store: StoreId(store), zone: ZoneIndex(zone), incarnation: Incarnation(incarnation), volume, number, nonce };
        let bytes = seal.encode();
        prop_assert_eq!(bytes.len(), HEADER_BYTES);
        prop_assert_eq!(SealHeader::decode(&bytes), Some(seal));
        prop_assert_eq!(ChunkHeader::decode(&bytes), None);
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(SealHeader::decode(&flipped), None);
    }
}

#[test]
fn file_ids_use_seaweedfs_notation() {
    assert_eq!(Fid { volume: 3, key: 1, cookie: 0x37d6 }.to_string(), "3,1000037d6", "the cookie has 8 digits");
    assert_eq!(Fid { volume: 12, key: 0x12_0000_3039, cookie: 0xdead_beef }.to_string(), "12,1200003039deadbeef");
}

/// The first entry comes from a volume server of the large-disk build, for a needle of 5,000 bytes.
#[test]
fn index_entries_of_both_builds_are_read() {
    let long = [0, 0, 0, 0x12, 0, 0, 0x30, 0x39, 0, 0, 0, 1, 0, 0, 0, 0x13, 0xa8];
    assert_eq!(IndexEntry::decode(&long), Some(IndexEntry { key: 0x12_0000_3039, offset: 8, deleted: false }));
    let far = [0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 1, 2, 0, 0, 0x13, 0xa8];
    assert_eq!(IndexEntry::decode(&far), Some(IndexEntry { key: 9, offset: ((2 << 32) + 1) * 8, deleted: false }));
    let short = [0, 0, 0, 0x12, 0, 0, 0x30, 0x39, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff];
    assert_eq!(IndexEntry::decode(&short), Some(IndexEntry { key: 0x12_0000_3039, offset: 8, deleted: true }));
    assert_eq!(IndexEntry::decode(&short[1..]), None);
}

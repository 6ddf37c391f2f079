//! CRC32C, the checksum of object data and of every stored format.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `data`.
#[must_use]
pub fn of(data: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(data)
}

/// Extends the checksum of earlier data, which is 0 for none.
#[must_use]
pub fn append(checksum: u32, data: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!checksum));
    digest.update(data);
    digest.finalize() as u32
}

/// The checksum of consecutive pieces.
#[must_use]
pub fn of_pieces(pieces: &[Bytes]) -> u32 {
    pieces.iter().fold(0, |checksum, piece| append(checksum, piece))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_split_gives_the_checksum_that_the_formats_store() {
        let data: Bytes = (0..70_000_u32).map(|at| (at % 251) as u8).collect();
        let bitwise = |sum: u32, byte: &u8| (0..8).fold(sum ^ u32::from(*byte), |sum, _| sum >> 1 ^ ((sum & 1) * 0x82f6_3b78));
        let expected = !data.iter().fold(!0, bitwise);
        assert_eq!(of(&data), expected);
        for split in (0..1100).chain([65_536, 70_000]) {
            assert_eq!(of_pieces(&[data.slice(..split), data.slice(split..)]), expected, "split at {split}");
        }
    }
}

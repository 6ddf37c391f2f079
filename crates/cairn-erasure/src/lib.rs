//! The Reed-Solomon 5+4 code (ADR 42). No I/O.
//!
//! The code and its SIMD arithmetic are those of `reed-solomon-simd`. That crate's decoder is built for thousands of shards, and
//! has a high fixed cost. The code is linear, so this crate runs the decoder once for each set of known shards, to learn its
//! coefficients. Any other shard is then a sum of five products.
//!
//! Each block of [`BLOCK`] bytes is coded independently, so any aligned range of the shards can be decoded alone.

use std::sync::OnceLock;

use bytes::Bytes;
use reed_solomon_simd::engine::{DefaultEngine, Engine as _, tables, utils};

/// The shards that hold a chunk's data. Any this many shards give all others.
pub const DATA_SHARDS: usize = 5;
/// The data shards and the parity shards.
pub const SHARDS: usize = 9;
/// Lengths and offsets in a shard are multiples of this.
pub const BLOCK: usize = 64;

/// The blocks that are computed at once. They fit in the processor's first cache.
const STEP_BLOCKS: usize = 128;

/// For each shard, its coefficient for each known shard.
type Coefficients = [[u16; DATA_SHARDS]; SHARDS];

/// The length of each shard of a chunk. The last data shard is padded with zeros.
#[must_use]
pub const fn shard_length(data_length: u32) -> u32 {
    data_length.div_ceil((DATA_SHARDS * BLOCK) as u32) * BLOCK as u32
}

/// Cuts a chunk into its data shards, without copying it.
#[must_use]
pub fn split(data: &[Bytes], shard_length: usize) -> [Option<Vec<Bytes>>; SHARDS] {
    let mut rest = Cursor::new(data);
    std::array::from_fn(|index| {
        if index >= DATA_SHARDS {
            return None;
        }
        let mut shard = Vec::new();
        let mut left = shard_length;
        while left > 0 {
            let piece = rest.take(left).unwrap_or_else(|| vec![0; left].into());
            left -= piece.len();
            shard.push(piece);
        }
        Some(shard)
    })
}

/// Computes the `wanted` shards from the first five known ones. A known shard is a list of buffers with `length` bytes in all.
/// Returns `None` if fewer are known, or if a length or an index is invalid.
#[must_use]
pub fn compute(known: &[Option<Vec<Bytes>>; SHARDS], wanted: &[usize], length: usize) -> Option<Vec<Bytes>> {
    let inputs: Vec<(usize, &[Bytes])> =
        known.iter().enumerate().filter_map(|(index, shard)| Some((index, shard.as_deref()?))).take(DATA_SHARDS).collect();
    let has_length = |(_, shard): &(usize, &[Bytes])| shard.iter().map(Bytes::len).sum::<usize>() == length;
    if inputs.len() < DATA_SHARDS || !length.is_multiple_of(BLOCK) || !inputs.iter().all(has_length) {
        return None;
    }
    let known_indexes: Vec<usize> = inputs.iter().map(|(index, _)| *index).collect();
    let coefficients = coefficients(known_indexes.try_into().ok()?)?;
    let rows: Vec<_> = wanted.iter().map(|index| coefficients.get(*index)).collect::<Option<_>>()?;
    let engine = DefaultEngine::new();
    let logarithms = &tables::get_exp_log().log;
    let mut cursors: Vec<Cursor<'_>> = inputs.iter().map(|(_, shard)| Cursor::new(shard)).collect();
    let mut outputs: Vec<Vec<u8>> = wanted.iter().map(|_| Vec::with_capacity(length)).collect();
    let mut input = [[0; BLOCK]; STEP_BLOCKS];
    let mut product = [[0; BLOCK]; STEP_BLOCKS];
    for start in (0..length / BLOCK).step_by(STEP_BLOCKS) {
        let count = STEP_BLOCKS.min(length / BLOCK - start);
        let input = &mut input[..count];
        let product = &mut product[..count];
        for output in &mut outputs {
            output.resize((start + count) * BLOCK, 0);
        }
        for (column, cursor) in cursors.iter_mut().enumerate() {
            cursor.fill(input.as_flattened_mut())?;
            for (row, output) in rows.iter().zip(&mut outputs) {
                let coefficient = row[column];
                // Zero has no logarithm, and adds nothing.
                if coefficient == 0 {
                    continue;
                }
                // output += coefficient × input. The engine takes the factor as a logarithm, and addition in the field is XOR.
                product.copy_from_slice(input);
                engine.mul(product, logarithms[usize::from(coefficient)]);
                let (output_blocks, _) = output.as_chunks_mut();
                utils::xor(&mut output_blocks[start..], product);
            }
        }
    }
    Some(outputs.into_iter().map(Bytes::from).collect())
}

/// The coefficients for these known shards. They are derived once for each set.
fn coefficients(known: [usize; DATA_SHARDS]) -> Option<&'static Coefficients> {
    static BY_SET: [OnceLock<Option<Coefficients>>; 1 << SHARDS] = [const { OnceLock::new() }; 1 << SHARDS];
    let bit_set: usize = known.iter().map(|index| 1_usize << index).sum();
    BY_SET[bit_set].get_or_init(|| derive_coefficients(known)).as_ref()
}

/// Decodes and encodes shards in which known shard `j` has a one as element `j`, and zeros elsewhere. Element `j` of each
/// resulting shard is then its coefficient for known shard `j`.
fn derive_coefficients(known: [usize; DATA_SHARDS]) -> Option<Coefficients> {
    let mut data = Vec::new();
    let mut parity = Vec::new();
    for (column, index) in known.into_iter().enumerate() {
        // A block holds the low bytes of its elements, and then their high bytes.
        let mut unit = vec![0_u8; BLOCK];
        unit[column] = 1;
        if index < DATA_SHARDS {
            data.push((index, unit));
        } else {
            parity.push((index - DATA_SHARDS, unit));
        }
    }
    let mut data_by_index = reed_solomon_simd::decode(DATA_SHARDS, SHARDS - DATA_SHARDS, data.clone(), parity).ok()?;
    data_by_index.extend(data);
    let mut shards: Vec<Vec<u8>> = (0..DATA_SHARDS).map(|index| data_by_index.remove(&index)).collect::<Option<_>>()?;
    shards.extend(reed_solomon_simd::encode(DATA_SHARDS, SHARDS - DATA_SHARDS, &shards).ok()?);
    let element = |shard: &[u8], column: usize| u16::from_le_bytes([shard[column], shard[BLOCK / 2 + column]]);
    Some(std::array::from_fn(|index| std::array::from_fn(|column| element(&shards[index], column))))
}

/// A position in a list of buffers.
struct Cursor<'a> {
    pieces: std::slice::Iter<'a, Bytes>,
    rest: Bytes,
}

impl<'a> Cursor<'a> {
    fn new(pieces: &'a [Bytes]) -> Self {
        Self { pieces: pieces.iter(), rest: Bytes::new() }
    }

    /// Returns 1 to `length_max` bytes, or `None` at the end.
    fn take(&mut self, length_max: usize) -> Option<Bytes> {
        while self.rest.is_empty() {
            self.rest = self.pieces.next()?.clone();
        }
        Some(self.rest.split_to(length_max.min(self.rest.len())))
    }

    fn fill(&mut self, mut buffer: &mut [u8]) -> Option<()> {
        while !buffer.is_empty() {
            let piece = self.take(buffer.len())?;
            buffer.split_off_mut(..piece.len())?.copy_from_slice(&piece);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All nine shards of a chunk that arrives in uneven pieces.
    fn encoded(length: u32) -> Vec<Bytes> {
        let data: Bytes = (0..length).map(|at| (at.wrapping_mul(2_654_435_761) >> 23) as u8).collect();
        let pieces: Vec<Bytes> = data.chunks(9_999).map(|piece| data.slice_ref(piece)).collect();
        let shard_length = shard_length(length) as usize;
        let known = split(&pieces, shard_length);
        let mut shards: Vec<Bytes> = known.iter().flatten().map(|shard| shard.concat().into()).collect();
        assert_eq!(shards.concat()[..data.len()], data);
        shards.extend(compute(&known, &[5, 6, 7, 8], shard_length).unwrap());
        shards
    }

    #[test]
    fn any_five_shards_give_any_range_of_all_nine() {
        for (length, range) in [(1, 0..64), (100_001, 0..20_032), (100_001, 640..1_280)] {
            let shards = encoded(length);
            assert_eq!(reed_solomon_simd::encode(5, 4, &shards[..5]).unwrap(), shards[5..]);
            let part: Vec<Bytes> = shards.iter().map(|shard| shard.slice(range.clone())).collect();
            for set in 0_u32..1 << SHARDS {
                let known = std::array::from_fn(|index| (set & 1 << index != 0).then(|| vec![part[index].clone()]));
                let computed = compute(&known, &[0, 1, 2, 3, 4, 5, 6, 7, 8], range.len());
                assert_eq!(computed.as_ref(), (set.count_ones() >= 5).then_some(&part), "{set:b}");
            }
        }
    }

    /// Invariant 8: stored parity stays valid after an update of the library.
    #[test]
    fn the_parity_never_changes() {
        let sums: Vec<u32> = encoded(1_000)[5..]
            .iter()
            .map(|shard| shard.iter().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte))))
            .collect();
        assert_eq!(sums, [1_386_591_760, 2_601_983_748, 3_928_728_496, 3_238_947_766]);
    }
}

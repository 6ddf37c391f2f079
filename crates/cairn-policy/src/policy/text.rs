//! Searches a text for the parts of a pattern, at a limited cost.
//!
//! The search is bit-parallel. The text is indexed once, with a bit set of the positions of each byte value. One step then
//! compares one byte of a pattern with 128 positions, so all patterns of a policy together take at most 9 steps per byte for a
//! key.

use std::cell::OnceCell;

use super::budget::Budget;
use super::truth::Uncomputable;

const BLOCK_BYTES: usize = u128::BITS as usize;
/// The longest text that is searched. AWS allows no more for all headers of a request.
const SEARCHED_BYTES_MAX: usize = 8 << 10;
/// Stands for `?` in a pattern. UTF-8 never has this byte.
pub(super) const ANY_CHARACTER: u8 = 0xfe;
/// The cost of starting a search, of building an index, and of each block, besides their bytes.
const STEPS_PER_SEARCH: usize = 8;
const STEPS_PER_INDEX: usize = 16;
const STEPS_PER_BLOCK: usize = 2;

/// Converts each character on its own. `str::to_lowercase` does so too, except for a sigma at the end of a word.
pub(super) fn to_lower_case(text: &str) -> String {
    if text.contains('Σ') { text.replace('Σ', "σ").to_lowercase() } else { text.to_lowercase() }
}

impl Budget {
    pub(super) fn lower_case(&self, text: &str) -> Result<String, Uncomputable> {
        let bytes_per_step = if text.is_ascii() { 16 } else { 2 };
        self.spend(4 + text.len() / bytes_per_step)?;
        Ok(to_lower_case(text))
    }
}

/// A text that patterns are matched against. It is indexed when the first pattern searches it.
pub(super) struct Text<'a> {
    pub value: &'a str,
    pub budget: &'a Budget,
    index: OnceCell<Index>,
}

/// Rows of bits, with one bit for each position in the text and one for its end.
struct Index {
    blocks: usize,
    /// The number of the row that marks the positions of each byte value, or [`ABSENT`]. UTF-8 has 243 byte values, so a row's
    /// number fits.
    row_of: [u8; 256],
    rows: Vec<u128>,
}

/// The row of all byte values that the text lacks. It has no bit set.
const ABSENT: u8 = 0;
/// The row of the first bytes of characters.
const FIRST_BYTES: u8 = 1;
/// The row of their other bytes.
const LATER_BYTES: u8 = 2;

impl Index {
    fn new(text: &str) -> Self {
        let blocks = text.len() / BLOCK_BYTES + 1;
        let mut index = Self { blocks, row_of: [ABSENT; 256], rows: vec![0; 3 * blocks] };
        let mut last_row = LATER_BYTES;
        for (position, byte) in text.bytes().enumerate() {
            let row = &mut index.row_of[usize::from(byte)];
            if *row == ABSENT {
                last_row += 1;
                *row = last_row;
                index.rows.resize(index.rows.len() + blocks, 0);
            }
            let kind = if text.is_char_boundary(position) { FIRST_BYTES } else { LATER_BYTES };
            let block = position / BLOCK_BYTES;
            let bit = 1 << (position % BLOCK_BYTES);
            index.rows[usize::from(*row) * blocks + block] |= bit;
            index.rows[usize::from(kind) * blocks + block] |= bit;
        }
        index
    }

    /// The row that a byte of a pattern is compared with.
    fn row(&self, byte: u8) -> u8 {
        if byte == ANY_CHARACTER { FIRST_BYTES } else { self.row_of[usize::from(byte)] }
    }

    fn block(&self, row: u8, block: usize) -> u128 {
        self.rows[usize::from(row) * self.blocks + block]
    }
}

/// One byte or `?` of a pattern, and what it carries from one block to the next.
struct Step {
    row: u8,
    shifted_out: u128,
    overflowed: bool,
}

impl<'a> Text<'a> {
    pub fn new(value: &'a str, budget: &'a Budget) -> Self {
        Self { value, budget, index: OnceCell::new() }
    }

    /// Returns the end of the first match that starts at `from` or later. The pattern is UTF-8 with [`ANY_CHARACTER`].
    pub fn find_end(&self, pattern: &[u8], from: usize) -> Result<Option<usize>, Uncomputable> {
        if self.value.len() > SEARCHED_BYTES_MAX {
            return Err(Uncomputable);
        }
        if self.index.get().is_none() {
            self.budget.spend(STEPS_PER_INDEX + self.value.len())?;
        }
        let index = self.index.get_or_init(|| Index::new(self.value));
        if from + pattern.len() > self.value.len() || pattern.iter().any(|byte| index.row(*byte) == ABSENT) {
            return Ok(None);
        }
        self.budget.spend(STEPS_PER_SEARCH)?;
        let step = |byte: &u8| Step { row: index.row(*byte), shifted_out: 0, overflowed: false };
        let mut steps: Vec<_> = pattern.iter().map(step).collect();
        let mut starts = u128::MAX << (from % BLOCK_BYTES);
        for block in from / BLOCK_BYTES..index.blocks {
            self.budget.spend(STEPS_PER_BLOCK + steps.len())?;
            let later_bytes = index.block(LATER_BYTES, block);
            // The positions at which a match of the steps so far ends.
            let mut ends = std::mem::replace(&mut starts, u128::MAX);
            for step in &mut steps {
                let matched = ends & index.block(step.row, block);
                ends = (matched << 1) | step.shifted_out;
                step.shifted_out = matched >> (BLOCK_BYTES - 1);
                if step.row == FIRST_BYTES && (later_bytes != 0 || step.overflowed) {
                    // A `?` matches a whole character, but so far only its first byte is consumed. Adding `later_bytes` makes the
                    // carry move each bit past the character's other bytes.
                    let (sum, overflowed) = ends.overflowing_add(later_bytes);
                    ends = sum.wrapping_add(step.overflowed.into()) & !later_bytes;
                    step.overflowed = overflowed;
                }
            }
            if ends != 0 {
                return Ok(Some(block * BLOCK_BYTES + ends.trailing_zeros() as usize));
            }
        }
        Ok(None)
    }
}

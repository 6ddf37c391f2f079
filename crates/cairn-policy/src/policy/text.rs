//! Searches a text for the parts of a pattern, at a limited cost.
//!
//! The search is bit-parallel. The text is indexed once, with a bit set of the positions of each byte value. One step then
//! compares one byte of a pattern with 128 positions, so all patterns of a policy together take at most 9 steps per byte for a
//! key.

use std::cell::{Cell, OnceCell};

use super::truth::Uncomputable;

const BLOCK_BYTES: usize = u128::BITS as usize;
/// The longest text that is searched. AWS allows no more for all headers of a request.
const SEARCHED_BYTES_MAX: usize = 8 << 10;
/// Enough for the largest policy on the longest key. Only long headers, or variables that repeat them, can exceed it.
const STEPS_MAX: usize = 1 << 18;

/// The steps that one pass over a policy may still take.
pub(super) struct Budget(Cell<usize>);

impl Budget {
    pub fn new() -> Self {
        Self(Cell::new(STEPS_MAX))
    }

    /// Once this has failed, every later call fails.
    pub fn spend(&self, steps: usize) -> Result<(), Uncomputable> {
        self.0.set(self.0.get().saturating_sub(steps));
        if self.0.get() == 0 { Err(Uncomputable) } else { Ok(()) }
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

    fn has_bytes_of(&self, literal: &str) -> bool {
        literal.as_bytes().iter().all(|byte| self.row_of[usize::from(*byte)] != ABSENT)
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

    /// Returns the end of the first match that starts at `from` or later. `None` in the pattern stands for any character.
    pub fn find_end<'p>(
        &self,
        pattern: impl Iterator<Item = Option<&'p str>> + Clone,
        from: usize,
    ) -> Result<Option<usize>, Uncomputable> {
        if self.value.len() > SEARCHED_BYTES_MAX {
            return Err(Uncomputable);
        }
        if self.index.get().is_none() {
            self.budget.spend(self.value.len())?;
        }
        let index = self.index.get_or_init(|| Index::new(self.value));
        // A variable can make a pattern long. These checks spend no steps, so they must be much cheaper than the search.
        let length: usize = pattern.clone().map(|piece| piece.map_or(1, str::len)).sum();
        if from + length > self.value.len() || !pattern.clone().flatten().all(|literal| index.has_bytes_of(literal)) {
            return Ok(None);
        }
        let mut steps = Vec::with_capacity(length);
        let step = |row| Step { row, shifted_out: 0, overflowed: false };
        for piece in pattern {
            match piece {
                Some(literal) => steps.extend(literal.bytes().map(|byte| step(index.row_of[usize::from(byte)]))),
                None => steps.push(step(FIRST_BYTES)),
            }
        }
        let mut starts = u128::MAX << (from % BLOCK_BYTES);
        for block in from / BLOCK_BYTES..index.blocks {
            self.budget.spend(steps.len())?;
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

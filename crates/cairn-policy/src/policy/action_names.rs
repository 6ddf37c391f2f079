//! Matches a pattern against many action names at once.
//!
//! A policy can have 2,000 patterns, and there are 200 names. One bit stands for each name, so each byte of a pattern costs one
//! pass over the positions in a name, however many names there are.

/// More than the length of any name.
const POSITIONS: usize = 64;

/// Up to 128 names. Letter case is ignored.
pub(super) struct ActionNames {
    /// For each byte value in lower case, the names that have it at each position. It is empty if no name has it.
    with_byte: Vec<Vec<u128>>,
    /// The names that are longer than each position.
    longer: Vec<u128>,
    all: u128,
}

impl ActionNames {
    pub fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let mut table = Self { with_byte: vec![Vec::new(); 256], longer: vec![0; POSITIONS], all: 0 };
        for (index, name) in names.enumerate() {
            assert!(index < u128::BITS as usize && name.len() < POSITIONS, "{name} does not fit the table");
            table.all |= 1 << index;
            for (position, byte) in name.bytes().enumerate() {
                let row = &mut table.with_byte[usize::from(byte.to_ascii_lowercase())];
                row.resize(POSITIONS, 0);
                row[position] |= 1 << index;
                table.longer[position] |= 1 << index;
            }
        }
        table
    }

    /// The names that a pattern with `*` and `?` matches, with one bit for each in their order.
    pub fn matching(&self, pattern: &str) -> u128 {
        // `matched[skipped]` has the names that match the pattern so far if its `*` stand for that many bytes.
        let mut matched = [0; POSITIONS];
        matched[0] = self.all;
        // The bytes of the pattern so far without its `*`, and the entries of `matched` that can be set.
        let (mut length, mut width) = (0, 1);
        let mut previous = 0;
        for byte in pattern.bytes() {
            if byte != b'*' {
                let row = if byte == b'?' { &self.longer } else { &self.with_byte[usize::from(byte.to_ascii_lowercase())] };
                let Some(row) = row.get(length..) else { return 0 };
                let mut any = 0;
                for skipped in 0..width.min(row.len()) {
                    matched[skipped] &= row[skipped];
                    any |= matched[skipped];
                }
                if any == 0 {
                    return 0;
                }
                length += 1;
                width = width.min(POSITIONS - length);
            } else if previous != b'*' {
                width = POSITIONS - length;
                let longer = &self.longer[length..];
                for skipped in 1..width {
                    matched[skipped] |= matched[skipped - 1] & longer[skipped - 1];
                }
            }
            previous = byte;
        }
        matched[..width].iter().zip(&self.longer[length..]).fold(0, |all, (names, longer)| all | names & !longer)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::policy::glob_matches;

    #[test]
    fn agrees_with_matching_each_name() {
        let longest = "ab".repeat(31) + "a";
        let names = ["a", "ab", "Ba", "aab", "abab", "bbbbb", &longest];
        let table = ActionNames::new(names.into_iter());
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(cairn_seeds::first());
        let drawn = (0..5000).map(|_| -> String {
            (0..random.random_range(0..7)).map(|_| ['a', 'b', 'b', 'é', '*', '*', '?'][random.random_range(0..7)]).collect()
        });
        for pattern in drawn.chain([longest.clone(), "?".repeat(63), "?".repeat(64), "*?".repeat(63), "*?".repeat(70)]) {
            let bits = names.iter().enumerate().filter(|(_, name)| glob_matches(&pattern, &name.to_lowercase()));
            assert_eq!(table.matching(&pattern), bits.map(|(index, _)| 1_u128 << index).sum::<u128>(), "{pattern}");
        }
    }
}

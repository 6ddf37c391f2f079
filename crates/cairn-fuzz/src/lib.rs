//! Properties that every parser of untrusted bytes (from clients, disks or administrators) must satisfy.
//!
//! A [`Target`] takes arbitrary bytes and panics if a property is violated. Besides "no panic", canonical formats must re-encode
//! to the same bytes, encoded values must decode to themselves, and checksums must detect a flipped bit. Targets also recompute
//! checksums, so that inputs reach the parsers behind them.
//!
//! Stateful targets interpret their input as edits to a zone's files ([`edits`]) or as traffic on a connection. Acknowledged data
//! must then be intact or reported as corrupt, and the service must keep working.
//!
//! `cargo xtask test --only fuzz` runs each target on its seeds and on seeded mutations. The suite `fuzz-coverage` runs libFuzzer
//! (the program in `fuzz/`) for `--fuzz-seconds` of CPU time per target. Neither needs a nightly compiler. `cargo xtask fuzz`
//! runs for hours and keeps its corpus (`docs/development/fuzzing.md`). Inputs that failed in the past are in
//! `regressions/TARGET/` and run every time.

pub mod edits;
pub mod exercise;
pub mod mutation;
pub mod reader;
mod targets;

pub use targets::all;

/// A group of related parsers that is fuzzed as one.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name, which is also the directory of its regressions.
    pub name: &'static str,
    /// The parsers, at most [`Target::PARTS_MAX`]. If there are several, an input's first byte selects one. Add parts only at the
    /// end, so that saved inputs keep their meaning.
    pub parts: &'static [Part],
    /// The cost of one input relative to a small parser. Short runs divide their number of inputs by this.
    pub cost: u64,
}

/// A parser and its properties.
#[derive(Clone, Copy)]
pub struct Part {
    /// The name.
    pub name: &'static str,
    /// Panics if the input violates a property.
    pub run: fn(&[u8]),
    /// Valid inputs to mutate.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The allocation limit.
    pub memory: Memory,
}

/// The total number of bytes that a part may allocate for one input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Memory {
    /// This many per input byte, plus [`Memory::FREE`].
    PerByte(usize),
    /// A fixed limit, for parts whose state has a size of its own.
    AtMost(usize),
}

impl Memory {
    /// The allowance of any input, in bytes.
    pub const FREE: usize = 256 * 1024;
}

impl Target {
    /// The maximum number of parts per target.
    pub const PARTS_MAX: usize = 16;

    /// The seeds of all parts.
    #[must_use]
    pub fn seeds(&self) -> Vec<Vec<u8>> {
        if let [only] = self.parts {
            return (only.seeds)();
        }
        let of_part = |(number, part): (usize, &Part)| {
            let with_number = move |seed: Vec<u8>| [&[number as u8][..], &seed].concat();
            (part.seeds)().into_iter().map(with_number).collect::<Vec<_>>()
        };
        self.parts.iter().enumerate().flat_map(of_part).collect()
    }

    /// The part that an input selects, and the bytes passed to it.
    #[must_use]
    pub fn part<'a>(&self, input: &'a [u8]) -> Option<(&'static Part, &'a [u8])> {
        if let [only] = self.parts {
            return Some((only, input));
        }
        let (number, rest) = input.split_first()?;
        Some((self.parts.get(usize::from(*number) % Self::PARTS_MAX)?, rest))
    }

    /// Panics if the input violates a property.
    pub fn run(&self, input: &[u8]) {
        if let Some((part, rest)) = self.part(input) {
            (part.run)(rest);
        }
    }

    /// The allocation limit for this input, in bytes.
    #[must_use]
    pub fn allocated_max(&self, input: &[u8]) -> usize {
        match self.part(input).map(|(part, _)| part.memory) {
            None => Memory::FREE,
            Some(Memory::PerByte(bytes)) => Memory::FREE + input.len() * bytes,
            Some(Memory::AtMost(bytes)) => bytes,
        }
    }
}

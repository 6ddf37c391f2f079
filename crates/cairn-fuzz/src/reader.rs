//! Reads values from a fuzzer's input, padding with zeros at the end.

/// Consumes values from the front of an input.
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Whether nothing is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads `LENGTH` bytes, padded with zeros.
    pub fn array<const LENGTH: usize>(&mut self) -> [u8; LENGTH] {
        let (taken, rest) = self.0.split_at(self.0.len().min(LENGTH));
        self.0 = rest;
        let mut array = [0; LENGTH];
        array.iter_mut().zip(taken).for_each(|(offset, byte)| *offset = *byte);
        array
    }

    /// A byte.
    pub fn u8(&mut self) -> u8 {
        u8::from_le_bytes(self.array())
    }

    /// Two bytes.
    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.array())
    }

    /// Four bytes.
    pub fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.array())
    }

    /// Eight bytes.
    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }

    /// Sixteen bytes.
    pub fn u128(&mut self) -> u128 {
        u128::from_le_bytes(self.array())
    }

    /// The remaining bytes.
    #[must_use]
    pub fn rest(self) -> &'a [u8] {
        self.0
    }
}

/// Copies the bytes and flips one bit, whose index is taken modulo their length. Empty input stays empty.
#[must_use]
pub fn with_bit_flipped(bytes: &[u8], offset: u32) -> Vec<u8> {
    let mut flipped = bytes.to_vec();
    let bits = flipped.len() * 8;
    if let Some(offset) = (offset as usize).checked_rem(bits)
        && let Some(byte) = flipped.get_mut(offset / 8)
    {
        *byte ^= 1 << (offset % 8);
    }
    flipped
}

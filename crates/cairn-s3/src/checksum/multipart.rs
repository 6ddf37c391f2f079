//! Derives a multipart object's ETag and checksum from those of its parts, without reading the data again.

use cairn_store::checksum::{Hasher, crc_checksum};
use cairn_types::{Checksum, ChecksumAlgorithm, ChecksumType, ETag};
use md5::{Digest as _, Md5};

/// Returns the multipart ETag: the MD5 of the parts' MD5 digests, and the part count.
#[must_use]
pub fn combine_etags(parts: &[ETag]) -> ETag {
    let mut state = Md5::new();
    for part in parts {
        state.update(part.digest);
    }
    ETag { digest: state.finalize().into(), part_count: u32::try_from(parts.len()).unwrap_or(u32::MAX) }
}

/// Whether S3 supports this checksum type for the algorithm (AWS, "Checking object integrity").
///
/// CRC64NVME is full-object only, and the other CRCs can be either. Only CRCs can be combined into a full-object checksum.
#[must_use]
pub fn is_supported(algorithm: ChecksumAlgorithm, kind: ChecksumType) -> bool {
    match algorithm {
        ChecksumAlgorithm::Crc32 | ChecksumAlgorithm::Crc32c => true,
        ChecksumAlgorithm::Crc64Nvme => kind == ChecksumType::FullObject,
        _ => kind == ChecksumType::Composite,
    }
}

/// Returns the checksum type of an upload that names only an algorithm.
#[must_use]
pub fn default_kind(algorithm: ChecksumAlgorithm) -> ChecksumType {
    match algorithm {
        ChecksumAlgorithm::Crc64Nvme => ChecksumType::FullObject,
        _ => ChecksumType::Composite,
    }
}

/// Combines the parts' checksums and lengths into the object's checksum. Returns `None` if a part has no checksum of this
/// algorithm, or if S3 does not support the combination.
#[must_use]
pub fn combine_checksums(
    algorithm: ChecksumAlgorithm,
    kind: ChecksumType,
    parts: &[(Option<Checksum>, u64)],
) -> Option<Checksum> {
    if !is_supported(algorithm, kind) || parts.is_empty() {
        return None;
    }
    let part_checksum =
        |checksum: &Option<Checksum>| checksum.filter(|checksum| checksum.algorithm() == algorithm && checksum.part_count() == 0);
    match kind {
        ChecksumType::Composite => {
            let mut hasher = Hasher::new(algorithm);
            for (checksum, _) in parts {
                hasher.update(part_checksum(checksum)?.value());
            }
            Checksum::composite(algorithm, hasher.finish()?.value(), u32::try_from(parts.len()).ok()?)
        }
        ChecksumType::FullObject => {
            let shifts = CrcShifts::new(algorithm);
            let mut combined = 0;
            for (checksum, length) in parts {
                let value = part_checksum(checksum)?.value().iter().fold(0_u64, |value, byte| value << 8 | u64::from(*byte));
                combined = shifts.shifted(combined, *length) ^ value;
            }
            crc_checksum(algorithm, combined)
        }
    }
}

/// Shifts a CRC past the bytes that follow it, by multiplying it by x^bits modulo the polynomial (zlib, `crc32_combine`).
///
/// `crc_fast` can do this too, but it builds matrices for every part and would block the thread for other requests.
struct CrcShifts {
    /// Bit-reflected, like all values here: the highest bit is the coefficient of x^0.
    polynomial: u64,
    bits: u32,
    /// The factors for 1, 2, 4 and so on bytes.
    factors: [u64; 64],
}

impl CrcShifts {
    fn new(algorithm: ChecksumAlgorithm) -> Self {
        let (polynomial, bits) = match algorithm {
            ChecksumAlgorithm::Crc32 => (0xedb8_8320, 32),
            ChecksumAlgorithm::Crc32c => (0x82f6_3b78, 32),
            _ => (0x9a6c_9329_ac4b_c9b5, 64),
        };
        let mut shifts = Self { polynomial, bits, factors: [0; 64] };
        // One byte shifts by x^8. Each further factor is the square of the one before it.
        let mut factor = 1 << (bits - 1 - u8::BITS);
        let mut factors = [0; 64];
        for slot in &mut factors {
            *slot = factor;
            factor = shifts.product(factor, factor);
        }
        shifts.factors = factors;
        shifts
    }

    /// Multiplies `crc` by the factor of each bit that is set in `by_bytes`.
    fn shifted(&self, crc: u64, by_bytes: u64) -> u64 {
        let factors = self.factors.iter().enumerate().filter(|(bit, _)| by_bytes >> bit & 1 == 1);
        factors.fold(crc, |crc, (_, factor)| self.product(*factor, crc))
    }

    /// Multiplies two polynomials over GF(2), modulo the CRC's polynomial.
    fn product(&self, one: u64, mut other: u64) -> u64 {
        let mut product = 0;
        for bit in (0..self.bits).rev() {
            let coefficient = one >> bit & 1;
            product ^= other * coefficient;
            // Multiply `other` by x. If its highest term overflows, subtract the polynomial.
            let overflow = other & 1;
            other = (other >> 1) ^ (self.polynomial * overflow);
        }
        product
    }
}

//! MD5 (RFC 1321) and SHA-256 (FIPS 180-4) of eight bodies at once. Each SIMD vector holds the same word of all eight.

#![allow(clippy::inline_always, reason = "only inlined code is compiled for the detected CPU features")]
#![allow(clippy::many_single_char_names, reason = "the standards use these names")]

use fearless_simd::{Level, Simd, SimdBase, SimdFrom, dispatch, u32x8};

/// The number of bodies hashed at once.
pub const LANES: usize = 8;
/// The block size of both algorithms.
pub type Block = [u8; 64];

/// The round constants of MD5.
#[rustfmt::skip]
const MD5_CONSTANTS: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// The round constants of SHA-256.
#[rustfmt::skip]
const SHA256_CONSTANTS: [u32; 64] = [
    0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5, 0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5,
    0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3, 0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174,
    0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc, 0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da,
    0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7, 0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967,
    0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13, 0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85,
    0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3, 0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070,
    0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5, 0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3,
    0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208, 0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2,
];

/// Hashes `count` blocks of each body with MD5. `states` is indexed by word, then by lane.
pub fn md5(level: Level, states: &mut [[u32; LANES]; 4], blocks: [&[Block]; LANES], count: usize) {
    dispatch!(level, simd => md5_in(simd, states, blocks, count));
}

/// Like [`md5`], for SHA-256.
pub fn sha256(level: Level, states: &mut [[u32; LANES]; 8], blocks: [&[Block]; LANES], count: usize) {
    dispatch!(level, simd => sha256_in(simd, states, blocks, count));
}

#[inline(always)]
fn rotated_left<S: Simd>(word: u32x8<S>, count: u32) -> u32x8<S> {
    (word << count) | (word >> (32 - count))
}

/// Loads eight words of each body in the algorithm's byte order, transposed so that vector n holds word n of every body.
#[inline(always)]
fn words<S: Simd>(
    simd: S,
    blocks: [&[Block]; LANES],
    index: usize,
    half: usize,
    word_of: impl Fn([u8; 4]) -> u32,
) -> [u32x8<S>; 8] {
    let row = |lane: usize| {
        let (words, _) = blocks[lane][index].as_chunks::<4>();
        let words: [u32; 8] = std::array::from_fn(|word| word_of(words[half * 8 + word]));
        u32x8::simd_from(simd, words)
    };
    let rows: [u32x8<S>; 8] = [row(0), row(1), row(2), row(3), row(4), row(5), row(6), row(7)];
    shuffled(shuffled(shuffled(rows)))
}

/// One of the three steps of an 8x8 transposition.
#[inline(always)]
fn shuffled<S: Simd>(rows: [u32x8<S>; 8]) -> [u32x8<S>; 8] {
    let [a, b, c, d, e, f, g, h] = rows;
    let ae = a.interleave(e);
    let bf = b.interleave(f);
    let cg = c.interleave(g);
    let dh = d.interleave(h);
    [ae.0, ae.1, bf.0, bf.1, cg.0, cg.1, dh.0, dh.1]
}

#[inline(always)]
fn md5_in<S: Simd>(simd: S, states: &mut [[u32; LANES]; 4], blocks: [&[Block]; LANES], count: usize) {
    let [mut a, mut b, mut c, mut d] = states.map(|word| u32x8::simd_from(simd, word));
    for index in 0..count {
        let first = words(simd, blocks, index, 0, u32::from_le_bytes);
        let second = words(simd, blocks, index, 1, u32::from_le_bytes);
        let word = |at: usize| if at < 8 { first[at] } else { second[at - 8] };
        let before = (a, b, c, d);
        macro_rules! steps {
            ($function:expr, $order:expr, $from:expr, $rotations:expr) => {
                let function = $function;
                let order = $order;
                let rotations: [u32; 4] = $rotations;
                macro_rules! step {
                    ($at:expr, $a:ident, $b:ident, $c:ident, $d:ident) => {
                        let sum = $a + function($b, $c, $d) + word(order($at) % 16) + MD5_CONSTANTS[$from + $at];
                        $a = $b + rotated_left(sum, rotations[$at % 4]);
                    };
                }
                macro_rules! four {
                    ($at:expr) => {
                        step!($at, a, b, c, d);
                        step!($at + 1, d, a, b, c);
                        step!($at + 2, c, d, a, b);
                        step!($at + 3, b, c, d, a);
                    };
                }
                four!(0);
                four!(4);
                four!(8);
                four!(12);
            };
        }
        steps!(|b: u32x8<S>, c, d| d ^ (b & (c ^ d)), |at: usize| at, 0, [7, 12, 17, 22]);
        steps!(|b: u32x8<S>, c, d| c ^ (d & (b ^ c)), |at: usize| 5 * at + 1, 16, [5, 9, 14, 20]);
        steps!(|b: u32x8<S>, c, d| b ^ c ^ d, |at: usize| 3 * at + 5, 32, [4, 11, 16, 23]);
        steps!(|b: u32x8<S>, c, d: u32x8<S>| c ^ (b | !d), |at: usize| 7 * at, 48, [6, 10, 15, 21]);
        (a, b, c, d) = (a + before.0, b + before.1, c + before.2, d + before.3);
    }
    *states = [a, b, c, d].map(<[u32; LANES]>::from);
}

#[inline(always)]
fn sha256_in<S: Simd>(simd: S, states: &mut [[u32; LANES]; 8], blocks: [&[Block]; LANES], count: usize) {
    let mut state = states.map(|word| u32x8::simd_from(simd, word));
    for index in 0..count {
        let first = words(simd, blocks, index, 0, u32::from_be_bytes);
        let second = words(simd, blocks, index, 1, u32::from_be_bytes);
        let mut words: [u32x8<S>; 16] = std::array::from_fn(|at| if at < 8 { first[at] } else { second[at - 8] });
        let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = state;
        macro_rules! step {
            ($from:expr, $at:expr, $a:ident, $b:ident, $c:ident, $d:ident, $e:ident, $f:ident, $g:ident, $h:ident) => {
                if $from > 0 {
                    let near = words[($at + 14) % 16];
                    let far = words[($at + 1) % 16];
                    let near = rotated_left(near, 15) ^ rotated_left(near, 13) ^ (near >> 10);
                    let far = rotated_left(far, 25) ^ rotated_left(far, 14) ^ (far >> 3);
                    words[$at] = words[$at] + near + words[($at + 9) % 16] + far;
                }
                let sum = rotated_left($e, 26) ^ rotated_left($e, 21) ^ rotated_left($e, 7);
                let first = $h + sum + ($g ^ ($e & ($f ^ $g))) + words[$at] + SHA256_CONSTANTS[$from + $at];
                let sum = rotated_left($a, 30) ^ rotated_left($a, 19) ^ rotated_left($a, 10);
                $d += first;
                $h = first + sum + (($a & $b) | ($c & ($a | $b)));
            };
        }
        macro_rules! eight {
            ($from:expr, $at:expr) => {
                step!($from, $at, a, b, c, d, e, f, g, h);
                step!($from, $at + 1, h, a, b, c, d, e, f, g);
                step!($from, $at + 2, g, h, a, b, c, d, e, f);
                step!($from, $at + 3, f, g, h, a, b, c, d, e);
                step!($from, $at + 4, e, f, g, h, a, b, c, d);
                step!($from, $at + 5, d, e, f, g, h, a, b, c);
                step!($from, $at + 6, c, d, e, f, g, h, a, b);
                step!($from, $at + 7, b, c, d, e, f, g, h, a);
            };
        }
        eight!(0, 0);
        eight!(0, 8);
        for from in [16, 32, 48] {
            eight!(from, 0);
            eight!(from, 8);
        }
        let after = [a, b, c, d, e, f, g, h];
        for (word, after) in state.iter_mut().zip(after) {
            *word += after;
        }
    }
    *states = state.map(<[u32; LANES]>::from);
}

//! Multi-buffer MD5 and SHA-256: hashes concurrent large bodies together with SIMD.
//!
//! This is a separate crate so that it is optimized in test builds too. Unoptimized, it would dominate the run time of the tests.

mod lanes;
mod scheduler;

pub use scheduler::{BODY_BYTES_MIN, BodyDigests, DigestThreads, Finished};

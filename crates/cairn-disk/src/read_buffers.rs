//! A bounded pool of buffers for large reads. Zeroing and faulting in a fresh 1 MiB buffer costs as much CPU time as the read
//! itself. A buffer returns to the pool when its last slice is dropped.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// Shorter reads are allocated directly, which is cheap.
const LENGTH_MIN: usize = 48 << 10;
/// Longer reads are rare, so their buffers are not pooled.
const LENGTH_MAX: usize = 2 << 20;
/// Buffer lengths are multiples of this, so that one buffer fits reads of many lengths.
const STEP: usize = 64 << 10;
/// The limit on the bytes of idle buffers.
const POOL_BYTES_MAX: usize = 16 << 20;

/// The pool of idle buffers.
#[derive(Debug, Default)]
pub struct ReadBuffers {
    pool: Arc<Mutex<Pool>>,
}

#[derive(Debug, Default)]
struct Pool {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

/// A buffer in use.
struct PooledBuffer {
    buffer: Vec<u8>,
    /// The number of valid bytes. The rest is left over from an earlier read and is never exposed.
    filled: usize,
    pool: Arc<Mutex<Pool>>,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.get(..self.filled).unwrap_or_default()
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        let mut pool = self.pool.lock();
        if pool.bytes + buffer.len() <= POOL_BYTES_MAX {
            pool.bytes += buffer.len();
            pool.buffers.push(buffer);
        }
    }
}

impl ReadBuffers {
    /// Calls `fill` with a buffer of `length` bytes, and returns as many bytes as it reports filled.
    ///
    /// # Errors
    /// Those of `fill`.
    pub fn read<E>(&self, length: usize, fill: impl FnOnce(&mut [u8]) -> Result<usize, E>) -> Result<Bytes, E> {
        if !(LENGTH_MIN..=LENGTH_MAX).contains(&length) {
            let mut buffer = vec![0; length];
            let filled = fill(&mut buffer)?;
            buffer.truncate(filled);
            return Ok(Bytes::from(buffer));
        }
        let mut pooled = PooledBuffer { buffer: self.take(length), filled: 0, pool: Arc::clone(&self.pool) };
        let filled = match pooled.buffer.get_mut(..length) {
            Some(wanted) => fill(wanted)?.min(length),
            None => 0,
        };
        pooled.filled = filled;
        Ok(Bytes::from_owner(pooled))
    }

    /// Returns a buffer of at least this length. A much longer pooled buffer is not used, so that a short read pins little
    /// memory.
    fn take(&self, length: usize) -> Vec<u8> {
        let needed = length.next_multiple_of(STEP);
        let mut pool = self.pool.lock();
        if let Some(offset) = pool.buffers.iter().rposition(|buffer| (needed..=needed + STEP).contains(&buffer.len())) {
            let buffer = pool.buffers.swap_remove(offset);
            pool.bytes -= buffer.len();
            return buffer;
        }
        drop(pool);
        vec![0; needed]
    }
}

#[cfg(test)]
mod tests;

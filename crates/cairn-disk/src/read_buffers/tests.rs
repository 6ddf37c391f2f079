use super::{LENGTH_MAX, LENGTH_MIN, POOL_BYTES_MAX, ReadBuffers};

fn read(buffers: &ReadBuffers, length: usize, filled: usize, byte: u8) -> bytes::Bytes {
    buffers
        .read(length, |buffer| {
            assert_eq!(buffer.len(), length);
            buffer[..filled].fill(byte);
            Ok::<_, std::io::Error>(filled)
        })
        .unwrap()
}

#[test]
fn a_buffer_is_reused_after_its_last_slice_and_hides_old_data() {
    let buffers = ReadBuffers::default();
    let first = read(&buffers, LENGTH_MIN + 1, LENGTH_MIN + 1, 1);
    let piece = first.slice(5..9);
    drop(first);
    let second = read(&buffers, LENGTH_MIN + 1, LENGTH_MIN + 1, 2);
    assert_eq!(&piece[..], &[1; 4], "a piece keeps its buffer");
    let offset = second.as_ptr();
    drop(second);
    let third = read(&buffers, LENGTH_MIN + 2, 3, 3);
    assert_eq!(third.as_ptr(), offset, "the buffer is used again");
    assert_eq!(&third[..], &[3; 3], "what an earlier read left is not seen");
}

#[test]
fn a_failed_read_returns_its_buffer() {
    let buffers = ReadBuffers::default();
    assert!(buffers.read(LENGTH_MIN, |_| Err(std::io::Error::other("no"))).is_err());
    assert_eq!(buffers.pool.lock().buffers.len(), 1);
}

#[test]
fn the_pool_is_bounded() {
    let buffers = ReadBuffers::default();
    let pooled: Vec<_> = (0..POOL_BYTES_MAX / LENGTH_MAX + 5).map(|_| read(&buffers, LENGTH_MAX, 1, 1)).collect();
    drop(pooled);
    let pool = buffers.pool.lock();
    assert_eq!(pool.bytes, POOL_BYTES_MAX);
    assert_eq!(pool.bytes, pool.buffers.iter().map(Vec::len).sum::<usize>());
    drop(pool);
    drop(read(&buffers, LENGTH_MIN - 1, 1, 1));
    drop(read(&buffers, LENGTH_MAX + 1, 1, 1));
    assert_eq!(buffers.pool.lock().bytes, POOL_BYTES_MAX);
}

//! Reads and writes with `O_DIRECT`. Filling the page cache costs more CPU time than the rest of a large PUT or GET.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use rustix::fs::{FsWord, Mode, OFlags};

use crate::ReadBuffers;

/// The file systems on which direct I/O is used: ext4 and XFS. The same files also get buffered reads and writes, which these two
/// file systems keep coherent with direct writes.
const FILE_SYSTEMS: [FsWord; 2] = [0xef53, 0x5846_5342];
/// The alignment of buffers in memory, and of reads in the file.
const ALIGNMENT: usize = 4096;
/// The size of one write.
const BUFFER_BYTES: usize = 2 << 20;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES + ALIGNMENT]);
}

/// Opens the same file for direct I/O, if its file system is suitable. It opens the file through its descriptor, because the path
/// may lead to another file by now (L6).
pub(super) fn reopen(file: &File, access: OFlags) -> Option<File> {
    let statistics = rustix::fs::fstatfs(file).ok()?;
    if !FILE_SYSTEMS.contains(&statistics.f_type) {
        return None;
    }
    let flags = access | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()), flags, Mode::empty()).ok().map(File::from)
}

/// The distance from the start of a buffer to its first aligned address.
fn bytes_before_alignment(buffer: &[u8]) -> usize {
    buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT
}

/// Reads the aligned blocks around a range, and returns the part of the range that is in the file.
pub(super) fn read(file: &File, buffers: &ReadBuffers, offset: u64, length: usize) -> io::Result<Bytes> {
    // The bytes of the first block that precede the range.
    let lead = (offset % ALIGNMENT as u64) as usize;
    let aligned_offset = offset - lead as u64;
    let aligned_length = (lead + length).next_multiple_of(ALIGNMENT);
    let mut padding = 0;
    let bytes = buffers.read(aligned_length + ALIGNMENT, |buffer| {
        padding = bytes_before_alignment(buffer);
        let buffer = &mut buffer[padding..padding + aligned_length];
        let mut filled = 0;
        // Only the end of the file leaves a partial block.
        while filled < aligned_length && filled.is_multiple_of(ALIGNMENT) {
            match file.read_at(&mut buffer[filled..], aligned_offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(padding + filled)
    })?;
    // The file may end before the range does, or before it starts.
    let start = (padding + lead).min(bytes.len());
    let end = (padding + lead + length).min(bytes.len());
    Ok(bytes.slice(start..end))
}

/// Writes the pieces through an aligned buffer.
pub(super) fn write(file: &File, mut offset: u64, pieces: &[Bytes]) -> io::Result<()> {
    BUFFER.with_borrow_mut(|buffer| {
        let start = bytes_before_alignment(buffer);
        let buffer = &mut buffer[start..start + BUFFER_BYTES];
        let mut filled = 0;
        for mut rest in pieces.iter().map(Bytes::as_ref) {
            while !rest.is_empty() {
                filled += io::Read::read(&mut rest, &mut buffer[filled..])?;
                if filled == BUFFER_BYTES {
                    file.write_all_at(buffer, offset)?;
                    offset += BUFFER_BYTES as u64;
                    filled = 0;
                }
            }
        }
        file.write_all_at(&buffer[..filled], offset)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, OpenMode, RealDisk};

    #[test]
    fn aligned_writes_need_no_fallback_on_a_suitable_file_system() {
        let file = tempfile::tempfile().unwrap();
        let is_suitable = FILE_SYSTEMS.contains(&rustix::fs::fstatfs(&file).unwrap().f_type);
        let written = reopen(&file, OFlags::WRONLY)
            .map(|direct| write(&direct, 4096, &[vec![1; 100].into(), vec![2; 3996].into()]).is_ok());
        assert_eq!(written, is_suitable.then_some(true));
    }

    #[test]
    fn a_direct_read_returns_exactly_its_range() {
        let file = tempfile::tempfile().unwrap();
        let buffers = ReadBuffers::default();
        let data: Vec<u8> = (0..=250).cycle().take(300_001).collect();
        // The pages are still dirty when they are first read.
        file.write_all_at(&data, 0).unwrap();
        // On a file system without direct I/O, the same blocks are read through the page cache.
        let direct = reopen(&file, OFlags::RDONLY).unwrap_or(file);
        for offset in [0, 1, 4095, 4096, 200_000, 300_000, 300_001, 400_000] {
            for length in [0, 1, 4096, 4097, 100_001, 3 << 20] {
                let expected = &data[offset.min(data.len())..(offset + length).min(data.len())];
                assert!(read(&direct, &buffers, offset as u64, length).unwrap() == expected, "{length} bytes at {offset}");
            }
        }
    }

    /// The unaligned ranges and the tmpfs take the fallback.
    #[tokio::test]
    async fn a_direct_write_replaces_exactly_its_range_in_cached_pages() {
        let data: Bytes = (0..=250).collect::<Vec<u8>>().repeat(3 * BUFFER_BYTES / 251).into();
        for parent in [std::env::temp_dir(), "/dev/shm".into()] {
            for (offset, length) in [(0, BUFFER_BYTES), (4096, 2 * BUFFER_BYTES + 4096), (4096, BUFFER_BYTES + 1), (7, 4096)] {
                let directory = tempfile::tempdir_in(&parent).unwrap();
                let file = RealDisk.open(&directory.path().join("segment"), OpenMode::CreateNew).await.unwrap();
                let mut expected = vec![255; data.len()];
                file.write_at(0, &[expected.clone().into()]).await.unwrap();
                let pieces: Vec<Bytes> = data[..length].chunks(65_540).map(|piece| data.slice_ref(piece)).collect();
                file.write_direct_at(offset as u64, &pieces).await.unwrap();
                expected[offset..offset + length].copy_from_slice(&data[..length]);
                assert!(file.read_at(0, data.len() + 1).await.unwrap() == expected, "{length} bytes at {offset} in {parent:?}");
            }
        }
    }
}

//! Limits on the size and cost of one commit.

/// Limits on the size and cost of one commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The largest body that is stored in the catalog itself, in bytes.
    pub inline_length_max: usize,
    /// The most chunks in one blob. The blob's record is rewritten whenever a straggler's copy is added.
    pub blob_chunks_max: usize,
    /// The most chunks in all blobs of one version or part. A copy rewrites their records in one commit, which must have room for
    /// them. The largest request body (5 GiB, as on AWS) needs half this many at the smallest target chunk size, 256 KiB. A
    /// writer that is short of memory never sends a chunk so small that it could exceed this limit.
    pub content_chunks_max: usize,
    /// The most extents in one version or part. A multipart version has a manifest instead and no such limit.
    pub extents_max: usize,
    /// The most objects that one request may delete (AWS: 1,000).
    pub delete_count_max: usize,
    /// The highest part number (AWS: 10,000).
    pub part_number_max: u32,
    /// The most entries in one page of a listing, whatever the request asks for.
    pub page_length_max: u32,
    /// How long an unreferenced blob keeps its chunks. A read older than half of this checks that its version still exists (S4).
    pub garbage_grace: std::time::Duration,
    /// How long a retried CompleteMultipartUpload returns the same result.
    pub completion_memory: std::time::Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            inline_length_max: 16 * 1024,
            blob_chunks_max: 1024,
            content_chunks_max: 40 * 1024,
            extents_max: 2048,
            delete_count_max: 1000,
            part_number_max: 10_000,
            page_length_max: 10_000,
            garbage_grace: std::time::Duration::from_hours(1),
            completion_memory: std::time::Duration::from_hours(24),
        }
    }
}

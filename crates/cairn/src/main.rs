//! The binary of Cairn: S3 object storage whose data stands in three datacentres.

use std::process::ExitCode;

/// It takes memory from the system in huge pages, where glibc's takes a system call and a page fault for each block that a cache grows by (ADR 21).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cairn::run()
}

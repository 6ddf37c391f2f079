//! Cairn: S3 object storage replicated across three datacentres.

use std::process::ExitCode;

/// mimalloc takes memory from the kernel in huge pages. glibc needs a system call and a page fault for each block that a cache
/// grows by (ADR 21).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cairn::run()
}

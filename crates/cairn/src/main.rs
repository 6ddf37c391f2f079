//! Cairn: S3 object storage replicated across three datacentres.

use std::process::ExitCode;

/// mimalloc takes memory from the kernel in huge pages. glibc needs a system call and a page fault for each block that a cache
/// grows by (ADR 21).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cairn_config::tls::select_provider();
    // A macro reads the commit ID here, so that a new commit recompiles only this file.
    // A build script would recompile the library and its tests too.
    cairn::run(git_version::git_version!(args = ["--always", "--abbrev=12", "--exclude=*"], fallback = "unknown"))
}

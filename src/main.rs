//! The `skep` binary: everything is in the library, so that tests reach it.

use std::process::ExitCode;

/// Replaces the C library's allocator, which is slow at short-lived objects of more than a
/// kilobyte. A manager has many, such as the nodes of the replicated state's maps.
#[cfg(feature = "daemon")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    #[cfg(feature = "daemon")]
    skep::daemon::disable_huge_pages();
    skep::cli::main()
}

//! The program `stonelogd`. `lib.rs` lists its modules.

/// The allocator of glibc gives large buffers back to the system, and pays for each page again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    stonelogd::main(stonelog_commit::commit!())
}

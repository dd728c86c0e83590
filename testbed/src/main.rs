//! The `testbed` program.

/// The daemon's allocator, because `bench index` runs a drive in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    holdfast_testbed::main()
}

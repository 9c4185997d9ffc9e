//! The `weft` binary.

/// mimalloc speeds up the many small allocations of the agent.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    weft::run()
}

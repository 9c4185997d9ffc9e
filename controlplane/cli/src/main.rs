//! The `weft` binary.

/// mimalloc speeds up the many small allocations of the agent.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let code = weft::run();
    // A return would run RocksDB's static destructors. After an error or a second signal, other threads may still use the
    // database, and would then abort the process. Standard output has no unflushed text.
    signal_hook::low_level::exit(code.into());
}

//! `weft` with the allocator of the C library, whose calls the tests in `e2e/costs` can count.

fn main() {
    signal_hook::low_level::exit(weft::run().into());
}

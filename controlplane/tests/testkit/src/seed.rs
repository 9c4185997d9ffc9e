//! Random numbers that a failed test can repeat.

use rand::SeedableRng as _;
use rand::rngs::SmallRng;

/// A generator with the seed in `WEFT_SEED`, or with a random one. The seed is printed.
pub fn seeded() -> SmallRng {
    let seed = std::env::var("WEFT_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    println!("WEFT_SEED={seed}");
    SmallRng::seed_from_u64(seed)
}

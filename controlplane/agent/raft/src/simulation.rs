//! Support for simulations of a Raft cluster: everything runs on one thread, and all random numbers come from one seed.
//!
//! Real servers never run a simulation. For them the checks here cost a read of a thread-local flag, on paths that are
//! about to use a disk or to draw an election timeout.

use std::cell::RefCell;
use std::convert::Infallible;

use rand::rngs::SmallRng;
use rand::{Rng, TryRng};

thread_local! {
    static RNG: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// A simulation on this thread. It ends when this value is dropped.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub struct Simulation(());

/// Starts a simulation on this thread: blocking work runs in place, random numbers come from the seed, and a
/// server panics with [`SimulatedAbort`] where it would end its process.
#[cfg(any(test, feature = "testing"))]
pub fn simulate(seed: u64) -> Simulation {
    RNG.set(Some(<SmallRng as rand::SeedableRng>::seed_from_u64(seed)));
    Simulation(())
}

#[cfg(any(test, feature = "testing"))]
impl Drop for Simulation {
    fn drop(&mut self) {
        RNG.set(None);
    }
}

/// The payload of the panic that a simulated server raises where a real server would end its process.
#[derive(Debug)]
pub struct SimulatedAbort(pub String);

pub(crate) fn active() -> bool {
    RNG.with_borrow(Option::is_some)
}

/// Random numbers, from the simulation's seed if there is one.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimulationRng;

impl SimulationRng {
    fn generate<T>(seeded: impl Fn(&mut SmallRng) -> T, free: impl Fn() -> T) -> T {
        RNG.with_borrow_mut(|rng| rng.as_mut().map(seeded)).unwrap_or_else(free)
    }
}

impl TryRng for SimulationRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(Self::generate(Rng::next_u32, || rand::rng().next_u32()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(Self::generate(Rng::next_u64, || rand::rng().next_u64()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            let random = self.try_next_u64()?.to_le_bytes();
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
        Ok(())
    }
}

//! Runs of the simulation: a few seeds, and with the feature `mutants` each deliberate bug.
#![allow(clippy::unwrap_used)]

mod mutants;
mod seeds;

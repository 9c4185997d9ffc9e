//! The checkers of the fault tests. Each reads a [`RunData`](crate::history::RunData) and nothing else, so that an
//! earlier test run can be checked again.

pub mod append;
pub mod authz;
mod calm;
pub mod coverage;
pub mod federation;
pub mod hash;
pub mod journal;
pub mod linear;
pub mod locks;
pub mod mesh;
pub mod modes;
pub mod process;
pub mod raft_invariants;
pub mod recovery;
pub mod restore;
pub mod revocation;
pub mod set;
pub mod slowness;
#[cfg(test)]
pub(crate) mod testing;
pub mod tokens;
pub mod verdict;
pub mod watch;

pub use verdict::{Checker, CheckerResult, Finding, Verdict, exit_code, run_checkers};

/// All checkers, in the order of `jepsen/README.md`.
#[must_use]
pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(linear::Linear::default()),
        Box::new(set::Set),
        Box::new(append::Append),
        Box::new(watch::Watch::default()),
        Box::new(locks::Locks),
        Box::new(authz::Authz),
        Box::new(modes::Modes),
        Box::new(restore::Restore),
        Box::new(raft_invariants::RaftInvariants),
        Box::new(hash::StateHash),
        Box::new(process::Process),
        Box::new(recovery::Recovery),
        Box::new(federation::Federation),
        Box::new(tokens::Tokens),
        Box::new(mesh::Mesh),
        Box::new(revocation::Revocation),
        Box::new(coverage::Coverage),
    ]
}

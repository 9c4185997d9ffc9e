//! The processes of a proxy that are children of this process.

use std::io;
use std::process::ExitStatus;

use rustix::process::{Pid, WaitOptions, waitpid};
use tokio::process::Child;

use crate::{Generation, Orphan, Processes};

/// The child processes of one proxy. A child stays listed until it is reaped, so no listed ID can belong to another program.
#[derive(Default)]
pub struct Children {
    /// The children of an earlier supervising process, oldest first.
    adopted: Vec<Orphan>,
    /// The children from before this process upgraded itself with `exec`, oldest first. Only their IDs survive that.
    inherited: Vec<i32>,
    /// The child that was spawned since then.
    current: Option<Child>,
}

impl Children {
    /// Takes over the children that [`Processes::pids`] listed before an `exec`. They count as outdated.
    #[must_use]
    pub fn inherit(pids: Vec<i32>) -> Self {
        let (inherited, others): (Vec<_>, Vec<_>) = pids.into_iter().partition(|&pid| !try_reap(pid));
        Self { adopted: others.into_iter().filter_map(Orphan::of).collect(), inherited, current: None }
    }

    /// Takes over the processes of an earlier supervisor that still run. They count as outdated.
    #[must_use]
    pub fn adopt(mut orphans: Vec<Orphan>) -> Self {
        orphans.retain(Orphan::is_running);
        Self { adopted: orphans, ..Self::default() }
    }

    /// Makes a newly spawned child the current one.
    pub fn set_current(&mut self, child: Child) {
        self.current = Some(child);
    }

    /// Stops tracking the current child, and returns whether there was one. tokio reaps it when it exits.
    pub fn release_current(&mut self) -> bool {
        self.current.take().is_some()
    }

    /// The newest child.
    #[must_use]
    pub fn latest(&self) -> Option<Generation> {
        match self.current_pid() {
            Some(pid) => Some(Generation { pid, is_outdated: false }),
            None => self.pids().last().map(|&pid| Generation { pid, is_outdated: true }),
        }
    }

    /// Reaps all children that have exited, and returns the exit status of the current one if it is among them. A child
    /// whose status cannot be queried counts as exited.
    pub fn reap_with_status(&mut self) -> Option<io::Result<ExitStatus>> {
        self.adopted.retain(Orphan::is_running);
        self.inherited.retain(|&pid| !try_reap(pid));

        let status = self.current.as_mut()?.try_wait().transpose()?;
        self.current = None;
        Some(status)
    }

    fn current_pid(&self) -> Option<i32> {
        let pid = self.current.as_ref()?.id()?;
        i32::try_from(pid).ok()
    }
}

impl Processes for Children {
    fn pids(&self) -> Vec<i32> {
        let adopted = self.adopted.iter().map(|orphan| orphan.pid);
        adopted.chain(self.inherited.iter().copied()).chain(self.current_pid()).collect()
    }

    fn reap(&mut self) {
        self.reap_with_status();
    }
}

/// Reaps a child if it has exited. Returns `false` only for a child that is still running.
fn try_reap(pid: i32) -> bool {
    let Some(pid) = Pid::from_raw(pid) else { return true };
    !matches!(waitpid(Some(pid), WaitOptions::NOHANG), Ok(None))
}

//! An application with a pool of workers. A queued request runs even if its caller has left.

use std::collections::{BTreeSet, VecDeque};

use crate::day::State;

pub(crate) struct Application {
    pub(crate) state: State,
    workers: usize,
    queue: VecDeque<usize>,
    running: BTreeSet<usize>,
    /// The attempts that would have finished while the application was frozen.
    pub(crate) suspended: Vec<usize>,
}

impl Application {
    pub(crate) fn new(workers: Option<usize>) -> Self {
        let workers = workers.unwrap_or(usize::MAX);
        Self { state: State::Well, workers, queue: VecDeque::new(), running: BTreeSet::new(), suspended: Vec::new() }
    }

    pub(crate) fn accept(&mut self, attempt: usize) {
        self.queue.push_back(attempt);
    }

    /// Gives the next attempt to a free worker.
    pub(crate) fn start_next(&mut self) -> Option<usize> {
        if self.state == State::Frozen || self.running.len() >= self.workers {
            return None;
        }

        let attempt = self.queue.pop_front()?;
        self.running.insert(attempt);
        Some(attempt)
    }

    /// Ends the work on an attempt. Returns whether the application can send the response.
    pub(crate) fn finish(&mut self, attempt: usize) -> bool {
        if self.state == State::Frozen {
            self.suspended.push(attempt);
            return false;
        }
        self.running.remove(&attempt)
    }

    /// Returns the attempts whose connections are reset.
    pub(crate) fn kill(&mut self) -> Vec<usize> {
        self.queue.drain(..).chain(std::mem::take(&mut self.running)).collect()
    }
}

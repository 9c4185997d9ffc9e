//! Decides when the process of a proxy is started, replaced or stopped. No IO.

use std::time::Duration;

/// The rules for restarting a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The minimum time between two starts, so that a crashing proxy does not restart in a tight loop.
    pub restart_pause: Duration,
    /// Whether a new process can take over the listeners of a running one. If not, an outdated process runs until it exits.
    pub hot_restart: bool,
    /// The number of processes above which the oldest one is terminated, even if it still has connections.
    pub max_generations: Option<usize>,
}

/// One process of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    pub pid: i32,
    /// Whether the program or its settings have changed since the process was started.
    pub is_outdated: bool,
}

/// What a proxy needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Step {
    /// Nothing: the latest process continues to serve.
    Keep,
    /// A new process, but only after the restart pause.
    Wait,
    /// A new process, because none was started yet or the latest one has exited.
    Start,
    /// A hot restart: a new process takes over from the latest one, which then drains its connections.
    Replace,
}

/// How the processes of a proxy are stopped.
#[derive(Clone, Copy, Debug)]
pub struct Shutdown {
    /// How long the processes may take to finish their requests after SIGTERM.
    pub grace_period: Duration,
    pub on_timeout: OnTimeout,
    /// How often the supervisor checks whether they have exited.
    pub poll_interval: Duration,
}

/// What happens to a process that outlasts the grace period.
#[derive(Clone, Copy, Debug)]
pub enum OnTimeout {
    Kill,
    LeaveRunning,
}

impl Policy {
    pub(crate) fn next_step(
        &self,
        running: &[i32],
        latest: Option<Generation>,
        since_last_start: Option<Duration>,
    ) -> Step {
        // Older processes do not count, because they accept no new connections.
        let serving = latest.filter(|latest| running.contains(&latest.pid));
        let needed = match serving {
            None => Step::Start,
            Some(serving) if serving.is_outdated && self.hot_restart => Step::Replace,
            Some(_) => return Step::Keep,
        };

        if self.is_pausing(since_last_start) { Step::Wait } else { needed }
    }

    pub(crate) fn is_pausing(&self, since_last_start: Option<Duration>) -> bool {
        since_last_start.is_some_and(|elapsed| elapsed < self.restart_pause)
    }

    /// The process to terminate because there are too many. `running` has the oldest one first.
    pub(crate) fn surplus_process(&self, running: &[i32]) -> Option<i32> {
        let limit = self.max_generations?;
        if running.len() > limit { running.first().copied() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);
    const POLICY: Policy = Policy { restart_pause: PAUSE, hot_restart: true, max_generations: Some(2) };
    const CURRENT: Option<Generation> = Some(Generation { pid: 7, is_outdated: false });
    const OUTDATED: Option<Generation> = Some(Generation { pid: 7, is_outdated: true });

    #[test]
    fn a_proxy_is_started_unless_its_latest_process_runs() {
        assert_eq!(POLICY.next_step(&[], None, None), Step::Start);
        assert_eq!(POLICY.next_step(&[6], CURRENT, None), Step::Start);
        assert_eq!(POLICY.next_step(&[6], OUTDATED, None), Step::Start);
        assert_eq!(POLICY.next_step(&[6, 7], CURRENT, None), Step::Keep);
    }

    #[test]
    fn an_outdated_process_is_replaced_only_by_a_hot_restart() {
        assert_eq!(POLICY.next_step(&[7], OUTDATED, None), Step::Replace);

        let cold = Policy { hot_restart: false, ..POLICY };
        assert_eq!(cold.next_step(&[7], OUTDATED, None), Step::Keep);
        assert_eq!(cold.next_step(&[], OUTDATED, None), Step::Start);
    }

    #[test]
    fn starts_and_replacements_wait_for_the_pause() {
        assert_eq!(POLICY.next_step(&[], CURRENT, Some(PAUSE / 2)), Step::Wait);
        assert_eq!(POLICY.next_step(&[7], OUTDATED, Some(PAUSE / 2)), Step::Wait);
        assert_eq!(POLICY.next_step(&[7], CURRENT, Some(PAUSE / 2)), Step::Keep);
        assert_eq!(POLICY.next_step(&[], CURRENT, Some(PAUSE)), Step::Start);
    }

    #[test]
    fn the_oldest_process_is_surplus_above_the_limit() {
        assert_eq!(POLICY.surplus_process(&[9, 6]), None);
        assert_eq!(POLICY.surplus_process(&[9, 6, 7]), Some(9));
        assert_eq!(Policy { max_generations: None, ..POLICY }.surplus_process(&[9, 6, 7]), None);
    }
}

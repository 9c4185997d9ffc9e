//! A process that has outlived the supervisor which started it.

/// Identifies a process within one boot. The kernel reuses the ID of a process that is not our child as soon as it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Orphan {
    pub pid: i32,
    /// In clock ticks since the boot.
    pub started_at: u64,
}

impl Orphan {
    /// The process that runs with this ID now.
    #[must_use]
    pub fn of(pid: i32) -> Option<Self> {
        const FIELDS_BETWEEN_STATE_AND_START: usize = 18;

        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let (_, after_name) = stat.rsplit_once(')')?;
        let mut fields = after_name.split_whitespace();
        if fields.next()? == "Z" {
            return None;
        }
        Some(Self { pid, started_at: fields.nth(FIELDS_BETWEEN_STATE_AND_START)?.parse().ok()? })
    }

    pub(crate) fn is_running(&self) -> bool {
        Self::of(self.pid) == Some(*self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Children, Processes as _};

    #[test]
    fn another_process_with_the_same_id_is_not_adopted() {
        let running = Orphan::of(std::process::id().try_into().unwrap()).unwrap();
        let ended = Orphan { started_at: running.started_at - 1, ..running };
        assert_eq!(Children::adopt(vec![running]).pids(), [running.pid]);
        assert!(Children::adopt(vec![ended]).pids().is_empty());
    }
}

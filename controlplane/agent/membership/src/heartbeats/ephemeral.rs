//! Decides when the leader removes an ephemeral machine that stays away. Pure.
//!
//! Only the time in which this leader listens counts, so an outage of the servers removes nothing. Many machines that fall
//! silent together are more likely cut off than gone, so they stay as long as any other failed node. So does a machine
//! that could not join again.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;
use weft_model::NodeName;
use weft_model::acl::{Machine, MachineOp};

use super::failure_detector::{GONE_AFTER, STALL};

/// Machines that fall silent within this time of each other do so together.
const TOGETHER: Duration = Duration::from_secs(30);

/// A partition is assumed if more than one in this many machines fall silent together. One of four zones is more.
const PARTITION_SHARE: usize = 5;

/// The silent machines, by the accessor IDs of their agents' tokens, which differ between two joins.
#[derive(Debug, Default)]
pub(super) struct Absences {
    last_poll: Duration,
    silent: BTreeMap<Uuid, Absence>,
    /// The number of ephemeral machines that stay beyond their time because they may only be cut off.
    pub(super) held: usize,
}

#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Duration,
    /// The time begins again when a partition ends, because its machines do not all return at once.
    counted_from: Duration,
    /// The sizes at the beginning. The replacements that an autoscaler starts must not make a partition look smaller.
    group_size: usize,
    datacenter_size: usize,
}

/// The machines of a group, or of the datacenter.
#[derive(Default)]
struct Population {
    size: usize,
    alive: usize,
    /// In ascending order.
    silent_since: Vec<Duration>,
}

impl Absences {
    /// The removals that are due.
    pub(super) fn poll(
        &mut self,
        now: Duration,
        machines: &[(&NodeName, &Machine)],
        is_alive: impl Fn(&NodeName) -> bool,
        can_rejoin: impl Fn(&Machine) -> bool,
    ) -> Vec<MachineOp> {
        let mut previous = std::mem::take(&mut self.silent);
        if now.saturating_sub(self.last_poll) > STALL {
            previous.clear();
        }
        self.last_poll = now;

        let mut datacenter = Population { size: machines.len(), ..Population::default() };
        let mut groups = BTreeMap::<_, Population>::new();
        for &(_, machine) in machines {
            groups.entry(machine.group()).or_default().size += 1;
        }

        for &(node, machine) in machines {
            let group = groups.entry(machine.group()).or_default();
            if is_alive(node) {
                group.alive += 1;
                datacenter.alive += 1;
                continue;
            }

            let absence = previous.remove(&machine.agent_token).unwrap_or(Absence {
                since: now,
                counted_from: now,
                group_size: group.size,
                datacenter_size: datacenter.size,
            });
            group.silent_since.push(absence.since);
            datacenter.silent_since.push(absence.since);
            self.silent.insert(machine.agent_token, absence);
        }
        for population in groups.values_mut().chain([&mut datacenter]) {
            population.silent_since.sort_unstable();
        }

        self.held = 0;
        let mut due = Vec::new();
        for &(node, machine) in machines {
            let Some(remove_after) = machine.remove_after() else { continue };
            let Some(absence) = self.silent.get_mut(&machine.agent_token) else { continue };

            let is_cut_off = datacenter.was_cut_at(absence.since, absence.datacenter_size)
                || groups[&machine.group()].was_cut_at(absence.since, absence.group_size);
            if (is_cut_off || !can_rejoin(machine)) && now < absence.since + GONE_AFTER {
                absence.counted_from = now;
                self.held += usize::from(now >= absence.since + remove_after);
            } else if now >= absence.counted_from + remove_after {
                due.push(MachineOp::Retire { node: node.clone(), agent_token: machine.agent_token });
            }
        }
        due
    }
}

impl Population {
    fn was_cut_at(&self, time: Duration, size_then: usize) -> bool {
        let first = self.silent_since.partition_point(|since| *since + TOGETHER < time);
        let end = self.silent_since.partition_point(|since| *since <= time + TOGETHER);

        let together = end - first;
        together > 1 && together * PARTITION_SHARE > size_then.min(together + self.alive)
    }
}

#[cfg(test)]
mod tests {
    use weft_model::acl::GroupMember;

    use super::*;

    #[test]
    fn a_machine_is_removed_when_it_has_been_silent_for_its_time() {
        assert_eq!(removals(&[2], 0..500, |machine, second| machine == 0 && second >= 10), [(110, 0)]);
        assert_eq!(removals(&[1], 0..500, |_, second| second >= 10 && second != 90), [(191, 0)]);
        assert_eq!(removals(&[10], 0..500, |machine, _| machine < 2), [(100, 0), (100, 1)]);
    }

    #[test]
    fn machines_that_end_one_after_the_other_are_no_partition() {
        assert_eq!(removals(&[3], 0..500, |machine, second| second >= 40 * machine), [(100, 0), (140, 1), (180, 2)]);
    }

    #[test]
    fn the_time_in_which_the_leader_does_not_listen_does_not_count() {
        assert_eq!(removals(&[1], (0..90).chain(1000..1200), |_, _| true), [(1100, 0)]);
    }

    #[test]
    fn a_partition_removes_nothing() {
        // All machines, one of four zones, a small group beside a large one, and groups of one.
        for (groups, cut_off) in [(&[12][..], 12), (&[12][..], 3), (&[2, 40][..], 2), (&[1, 1, 1][..], 2)] {
            let removed = removals(groups, 0..1000, |machine, second| machine < cut_off && second > machine);
            assert!(removed.is_empty(), "{groups:?}: {removed:?}");
        }
    }

    #[test]
    fn the_time_begins_again_after_a_partition() {
        let returns_at = |machine| if machine == 0 { u64::MAX } else { 500 + machine };
        assert_eq!(removals(&[10], 0..1000, |machine, second| second < returns_at(machine)), [(607, 0)]);
    }

    #[test]
    fn machines_that_have_vanished_together_are_removed_after_three_days() {
        let end = GONE_AFTER.as_secs() + 98;
        assert_eq!(removals(&[2], (0..=end).step_by(2), |_, _| true), [(end, 0), (end, 1)]);
    }

    #[test]
    fn replacements_do_not_end_a_partition() {
        let machines = Vec::from_iter((0..24).map(ephemeral));
        let all = Vec::from_iter(machines.iter().map(|(node, machine)| (node, machine)));
        let is_alive = |node: &NodeName| !["0", "1", "2"].contains(&node.as_str());

        let mut absences = Absences::default();
        for second in 0..500 {
            let size = if second < 60 { 12 } else { 24 };
            assert!(absences.poll(Duration::from_secs(second), &all[..size], is_alive, |_| true).is_empty());
        }
        assert_eq!(absences.held, 3);
    }

    #[test]
    fn a_machine_that_could_not_join_again_stays_for_three_days() {
        let (node, machine) = ephemeral(0);
        let end = GONE_AFTER.as_secs() + 98;

        let mut absences = Absences::default();
        for second in (0..=end).step_by(2) {
            let due = absences.poll(Duration::from_secs(second), &[(&node, &machine)], |_| false, |_| false);
            assert_eq!(due.len(), usize::from(second == end), "{second}");
        }
    }

    fn ephemeral(number: u32) -> (NodeName, Machine) {
        let member = Some(GroupMember { remove_after: Some(Duration::from_secs(100)), ..GroupMember::default() });
        (number.to_string().into(), Machine { agent_token: Uuid::new_v4(), member, ..Machine::default() })
    }

    /// Polls at these seconds, with groups of these sizes whose machines may stay away for 100 s. Returns the second and the
    /// machine's number for each removal.
    fn removals(
        groups: &[usize],
        seconds: impl Iterator<Item = u64>,
        is_silent: impl Fn(u64, u64) -> bool,
    ) -> Vec<(u64, u64)> {
        let mut machines = BTreeMap::new();
        for (group, size) in groups.iter().enumerate() {
            let remove_after = Some(Duration::from_secs(100));
            let member = Some(GroupMember { group: group.to_string(), remove_after, ..GroupMember::default() });
            for _ in 0..*size {
                let machine = Machine { agent_token: Uuid::new_v4(), member: member.clone(), ..Machine::default() };
                machines.insert(NodeName::from(machines.len().to_string()), machine);
            }
        }

        let number = |node: &NodeName| node.as_str().parse::<u64>().unwrap();
        let mut absences = Absences::default();
        let mut removed = Vec::new();
        for second in seconds {
            let now = Duration::from_secs(second);
            let due = absences.poll(now, &Vec::from_iter(&machines), |node| !is_silent(number(node), second), |_| true);
            for op in due {
                let MachineOp::Retire { node, .. } = op else { panic!("{op:?}") };
                machines.remove(&node);
                removed.push((second, number(&node)));
            }
        }
        removed
    }
}

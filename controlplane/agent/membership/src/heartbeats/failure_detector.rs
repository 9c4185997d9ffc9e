//! The leader's failure detector for client agents: sets `serfHealth` of their nodes. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_model::catalog::Node;
use weft_model::command::Target;
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::{CheckId, Command, NodeName};
use weft_state::StateView;

use crate::node::{ALIVE, GONE, RESTART_MAX, RESTARTING, SEGMENT, SERVER_SERVICE, serf_health_update};

/// An agent without a heartbeat for this long has failed. Agents send one every 1.5 seconds.
pub(super) const FAILED_AFTER: Duration = Duration::from_secs(6);

/// A node whose agent has failed for this long leaves the catalog: Consul's `reconnect_timeout`.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(72 * 3600);

/// A longer pause between two calls of [`FailureDetector::poll`] means that this process was suspended and missed
/// heartbeats.
pub(super) const STALL: Duration = Duration::from_secs(3);

/// The leader's failure detector for client agents. It remembers which agents have failed.
#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    /// Since when this leader receives heartbeats without a gap.
    since: Option<Duration>,
    last: Duration,
    failed: BTreeMap<NodeName, Duration>,
}

impl FailureDetector {
    /// The commands that update `serfHealth` of client agents' nodes, or deregister the nodes. `heard` holds the time
    /// since each agent's last heartbeat.
    pub(super) fn poll(
        &mut self,
        now: Duration,
        heard: &BTreeMap<NodeName, Duration>,
        view: &StateView<'_>,
    ) -> Vec<Command> {
        // After a start or a stall of this server, missing heartbeats say nothing about the agents.
        if self.since.is_none() || now.saturating_sub(self.last) > STALL {
            self.since = Some(now);
        }
        self.last = now;
        let listening_for = now.saturating_sub(self.since.unwrap_or(now));

        let agents: Vec<_> = view.nodes().into_iter().filter(|node| is_agent(view, &node.value)).collect();
        self.failed.retain(|name, _| agents.iter().any(|node| node.value.name == *name));

        let commands = agents.iter().filter_map(|node| {
            let name = &node.value.name;
            let health = view.check(name, &CheckId::from(SERF_HEALTH))?.value;
            let is_alive = heard.get(name).is_some_and(|ago| *ago < FAILED_AFTER);
            if is_alive {
                self.failed.remove(name);
                return (health.status != CheckStatus::Passing)
                    .then(|| serf_health_update(name, CheckStatus::Passing, ALIVE));
            }

            if listening_for < FAILED_AFTER {
                return None;
            }
            let since = *self.failed.entry(name.clone()).or_insert(now);
            if now.saturating_sub(since) >= GONE_AFTER {
                return Some(Command::Deregister { node: name.clone(), target: Target::Node });
            }

            let may_come_back = health.output == RESTARTING && now.saturating_sub(since) < RESTART_MAX;
            (health.status != CheckStatus::Critical && !may_come_back)
                .then(|| serf_health_update(name, CheckStatus::Critical, GONE))
        });
        commands.collect()
    }
}

/// Whether a node belongs to a client agent. Nodes that API clients register lack the metadata of agents.
fn is_agent(view: &StateView<'_>, node: &Node) -> bool {
    node.meta.contains_key(SEGMENT)
        && view.check(&node.name, &CheckId::from(SERF_HEALTH)).is_some()
        && view.service(&node.name, &SERVER_SERVICE.into()).is_none()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::catalog::Service;
    use weft_model::health::Check;
    use weft_model::registration::{Registration, ServiceRegistration};
    use weft_model::{Envelope, RequestId, Timestamp};
    use weft_state::{State, apply};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A catalog with the agent `a`, the server `s`, and the node `x` that an API client has registered with
    /// `serfHealth`.
    struct Catalog(State, u64);

    impl Catalog {
        fn new() -> Self {
            let mut catalog = Self(State::default(), 0);
            for (name, is_agent, is_server) in [("a", true, false), ("s", true, true), ("x", false, false)] {
                let mut node = Node { name: name.into(), address: "10.0.0.1".into(), ..Node::default() };
                if is_agent {
                    node.meta.insert(SEGMENT.to_owned(), String::new());
                }
                let service = Service { id: SERVER_SERVICE.into(), name: SERVER_SERVICE.into(), ..Service::default() };
                let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
                let services = if is_server { services } else { vec![] };
                let check = Check { status: CheckStatus::Passing, ..crate::node::alive(&node) };
                catalog.apply(Command::Register(Box::new(Registration {
                    node,
                    services,
                    checks: vec![check],
                    ..Registration::default()
                })));
            }
            catalog
        }

        fn apply(&mut self, command: Command) {
            self.1 += 1;
            let id = RequestId { origin: 1, sequence: self.1 };
            let envelope = Envelope::new(id, self.1, Timestamp(1), command);
            self.0 = apply(&self.0, self.1, &envelope).state;
        }

        /// Runs the failure detector for each simulated second and applies its commands. Returns each new `serfHealth`
        /// status (`None`: deregistered) with its second.
        fn watch(
            &mut self,
            watch: &mut FailureDetector,
            seconds: std::ops::Range<u64>,
            heard: impl Fn(u64) -> Option<u64>,
        ) -> Vec<(u64, Option<CheckStatus>)> {
            let mut said = Vec::new();
            for second in seconds {
                let ago = heard(second).map(|at| (NodeName::from("a"), SECOND * u32::try_from(second - at).unwrap()));
                let now = SECOND * u32::try_from(second).unwrap();
                for command in watch.poll(now, &ago.into_iter().collect(), &StateView::new(&self.0)) {
                    let status = if let Command::UpdateCheck { node, status, .. } = &command {
                        assert_eq!(*node, "a");
                        Some(*status)
                    } else {
                        assert_eq!(command, Command::Deregister { node: "a".into(), target: Target::Node });
                        None
                    };
                    said.push((second, status));
                    self.apply(command);
                }
            }
            said
        }
    }

    #[test]
    fn an_agent_with_heartbeats_stays_passing() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        assert_eq!(catalog.watch(&mut watch, 0..60, |now| Some(now.saturating_sub(2))), []);
    }

    #[test]
    fn a_silent_agent_turns_critical_and_passes_again_with_its_next_heartbeat() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        let speaks = |now: u64| Some(if now < 40 { now.min(20) } else { now });
        let said = catalog.watch(&mut watch, 0..60, speaks);
        assert_eq!(said, [(26, Some(CheckStatus::Critical)), (40, Some(CheckStatus::Passing))]);
    }

    #[test]
    fn a_restarting_agent_has_a_minute_to_come_back() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        let critical = Some(CheckStatus::Critical);
        for (said, seconds) in [(RESTARTING, 6 + 60), (ALIVE, 6)] {
            catalog.apply(serf_health_update(&"a".into(), CheckStatus::Passing, said));
            assert_eq!(catalog.watch(&mut watch, 0..90, |_| None), [(seconds, critical)], "{said}");
            watch = FailureDetector::default();
        }
    }

    #[test]
    fn a_new_leader_waits_for_heartbeats_before_it_fails_agents() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        assert_eq!(catalog.watch(&mut watch, 0..20, |_| None), [(6, Some(CheckStatus::Critical))]);
        let mut next = FailureDetector::default();
        assert_eq!(catalog.watch(&mut next, 20..26, |_| None), []);
        assert_eq!(catalog.watch(&mut next, 26..27, Some), [(26, Some(CheckStatus::Passing))]);
    }

    #[test]
    fn a_suspended_leader_waits_for_heartbeats_again() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        catalog.watch(&mut watch, 0..20, Some);
        assert_eq!(catalog.watch(&mut watch, 40..46, |_| Some(20)), []);
        assert_eq!(catalog.watch(&mut watch, 46..47, |_| Some(20)), [(46, Some(CheckStatus::Critical))]);
    }

    #[test]
    fn an_agent_is_deregistered_after_three_days() {
        let mut catalog = Catalog::new();
        let mut watch = FailureDetector::default();
        let said = catalog.watch(&mut watch, 0..72 * 3600 + 10, |_| None);
        assert_eq!(said, [(6, Some(CheckStatus::Critical)), (72 * 3600 + 6, None)]);
    }
}

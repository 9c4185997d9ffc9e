//! The ports of a pod in the mesh: those that its containers declare, and the targets of its Services.

use std::collections::BTreeSet;

use super::selection::target;
use super::{PUBLIC_PORT, Workload};
use crate::kubernetes::api::Service;

/// A port of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(crate) name: String,
    pub(crate) number: u16,
    /// The port of the sidecar.
    pub(crate) public: u16,
}

/// The ports of a pod's instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ports {
    /// Empty for a pod that only calls others.
    pub(crate) all: Vec<Port>,
    /// The port that callers reach unless they ask for another one; 0 if there is none.
    pub(crate) default: u16,
}

impl Ports {
    /// Assigns a listener of the sidecar (`public`) to each port of a pod. Spare listeners take the target ports of
    /// Services that no container declares.
    ///
    /// The default port is the one that the annotation has chosen, else the first target of the Service with the name
    /// of the pod's service or of the oldest one, else the first port of the containers, else 0. `services` are sorted
    /// by age.
    pub(crate) fn of(workload: &Workload, name: &str, services: &[&Service]) -> Self {
        let main_service = services.iter().find(|service| service.name() == name).or(services.first());
        let default = main_service.and_then(|service| targets(workload, service).next());
        let all_targets: Vec<_> = services.iter().flat_map(|service| targets(workload, service)).collect();
        let spare = workload.spare_ports();

        let declared = workload.ports.iter().cloned().zip(workload.public_ports());
        let all = declared.map(|((name, number), public)| Port { name, number, public }).collect();
        let mut ports = Self { all, default: 0 };

        // The kernel redirects undeclared ports to the first listener. A new Service must not give it another meaning.
        let first_target = if spare.is_empty() { default } else { all_targets.first().copied() };
        if let Some(number) = first_target
            && workload.ports.len() <= 1
            && !ports.has(number)
        {
            ports.all = vec![Port { name: number.to_string(), number, public: PUBLIC_PORT }];
        }

        let undeclared = all_targets.into_iter().map(|number| (number.to_string(), number));
        ports.add_on_spare_listeners(workload.ports.iter().cloned().chain(undeclared), &spare);

        let first = ports.all.first().map(|port| port.number);
        ports.default = default.filter(|number| ports.has(*number)).or(first).unwrap_or_default();
        ports
    }

    /// Gives each wanted port that has no listener yet a spare port of the sidecar, as long as some are left.
    fn add_on_spare_listeners(&mut self, wanted: impl Iterator<Item = (String, u16)>, spare: &BTreeSet<u16>) {
        let mut free = spare.clone();
        for (name, number) in wanted {
            if free.is_empty() || self.has(number) {
                continue;
            }

            // The listener follows from the number, so that it stays when other Services come and go.
            if let Some(preferred) = spare.iter().nth(usize::from(number) % spare.len())
                && let Some(&public) = free.range(preferred..).next().or(free.first())
            {
                free.remove(&public);
                self.all.push(Port { name, number, public });
            }
        }
    }

    pub(crate) fn has(&self, number: u16) -> bool {
        self.all.iter().any(|port| port.number == number)
    }

    /// Whether a sidecar that has the other ports needs no new listener for these.
    pub(crate) fn has_only_listeners_of(&self, other: &Self) -> bool {
        self.all
            .iter()
            .all(|port| other.all.iter().any(|known| (known.number, known.public) == (port.number, port.public)))
    }

    /// The name of a port in the catalog. A single port has none.
    pub(crate) fn name(&self, number: u16) -> Option<&str> {
        self.all.iter().find(|port| port.number == number && self.all.len() > 1).map(|port| port.name.as_str())
    }

    /// The names of the ports besides the default one.
    pub(crate) fn others(&self) -> Vec<String> {
        self.all.iter().filter(|port| port.number != self.default).map(|port| port.name.clone()).collect()
    }

    /// The ports that the kernel redirects to their own listeners.
    pub(super) fn redirected(&self, workload: &Workload) -> BTreeSet<u16> {
        self.all
            .iter()
            .filter(|port| workload.public_ports().any(|public| public == port.public))
            .map(|port| port.number)
            .collect()
    }
}

/// The ports that a Service opens on a pod. It opens none if the pod's annotation has chosen the ports.
fn targets(workload: &Workload, service: &Service) -> impl Iterator<Item = u16> {
    let numbers = service.tcp_ports().filter_map(move |port| target(workload, port));
    numbers.filter(move |number| !workload.has_chosen_ports && !workload.is_of_sidecar(*number))
}

//! The ports of a pod in the mesh: those that its containers declare, and the targets of its Services.

use std::collections::BTreeSet;

use super::selection::{target, tcp_ports};
use super::{PUBLIC_PORT, Workload};
use crate::kubernetes::Object;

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
    /// The default port is the one that the annotation has chosen, else the first target of the Service with the name
    /// of the pod's service or of the oldest one, else the first port of the containers. `services` are sorted by age.
    pub(crate) fn of(workload: &Workload, name: &str, services: &[&Object]) -> Self {
        let targets = |service: &&Object| -> Vec<u16> {
            let all = tcp_ports(service).filter_map(|(number, port)| target(workload, number, port));
            all.filter(|number| !workload.has_chosen_ports && !workload.is_of_sidecar(*number)).collect()
        };
        let first = |service: Option<&&Object>| targets(service?).first().copied();
        let default = first(services.iter().find(|service| service.name() == name).or(services.first()));
        let declared = workload.ports.iter().cloned().zip(workload.public_ports());
        let all = declared.map(|((name, number), public)| Port { name, number, public }).collect();
        let all_spare = workload.spare_ports();
        let mut this = Self { all, default: 0 };
        let mut spare = all_spare.clone();
        // The kernel redirects undeclared ports to the first listener. A new Service must not give it another meaning.
        let main = if spare.is_empty() { default } else { services.iter().flat_map(targets).next() };
        if let Some(number) = main.filter(|number| workload.ports.len() <= 1 && !this.has(*number)) {
            this.all = vec![Port { name: number.to_string(), number, public: PUBLIC_PORT }];
        }
        let undeclared = services.iter().flat_map(targets).map(|number| (number.to_string(), number));
        for (name, number) in workload.ports.iter().cloned().chain(undeclared) {
            // The listener follows from the number, so that it stays when other Services come and go.
            let preferred = all_spare.iter().nth(usize::from(number) % all_spare.len().max(1));
            let public = preferred.and_then(|preferred| spare.range(preferred..).chain(&spare).next()).copied();
            if let Some(public) = public.filter(|_| !this.has(number)) {
                spare.remove(&public);
                this.all.push(Port { name, number, public });
            }
        }
        this.default = default.filter(|it| this.has(*it)).or(this.all.first().map(|it| it.number)).unwrap_or_default();
        this
    }

    pub(crate) fn has(&self, number: u16) -> bool {
        self.all.iter().any(|port| port.number == number)
    }

    /// Whether a sidecar that has the other ports needs no new listener for these.
    pub(crate) fn has_only_listeners_of(&self, other: &Self) -> bool {
        self.all.iter().all(|port| other.all.iter().any(|it| (it.number, it.public) == (port.number, port.public)))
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
            .filter(|port| workload.public_ports().any(|it| it == port.public))
            .map(|port| port.number)
            .collect()
    }
}

//! `NAME.NAMESPACE.svc.cluster.local`: the address at which a transparent proxy outside Kubernetes calls a Service.

use weft_model::ServiceName;
use weft_model::names::namespace;

use super::{Question, Reply};
use crate::record;

impl Question<'_> {
    pub(super) fn kubernetes_service(&self, cluster: &str, namespace: &str, name: &str) -> Reply {
        // The controller assigns a Service's cluster IPs to a resolver with this name.
        let resolver = format!("{cluster}_{}_{namespace}_{name}", self.settings.datacenter);
        let addresses = self.view.chosen_ips(&ServiceName::from(resolver.as_str()));
        if addresses.is_empty() {
            // Callers can use the name while the service still runs only on machines.
            return self.virtual_address(&namespace::join(namespace, name));
        }
        if !self.readable.service(&resolver) {
            return Reply::missing();
        }

        let ttl = self.settings.node_ttl;
        let answers = addresses.iter().filter_map(|address| record::address(self.name, ttl, *address, self.kind));
        Reply { answers: answers.collect(), ..Reply::default() }
    }
}

//! `NAME.ingress`: the ingress gateways that expose a service.

use weft_model::ServiceName;
use weft_model::catalog::ServiceKind;
use weft_state::Instance;

use super::{Question, Reply};

impl Question<'_> {
    pub(super) fn ingress(&self, name: &str) -> Reply {
        self.instances(self.find_ignoring_case(name, |name| self.gateways_of(name)), name)
    }

    fn gateways_of(&self, service: &ServiceName) -> Vec<Instance> {
        let gateways = self.view.ingress_gateways_to(service);
        let instances = gateways.iter().flat_map(|gateway| self.view.instances(gateway));
        instances.filter(|instance| instance.service.value.kind == ServiceKind::IngressGateway).collect()
    }
}

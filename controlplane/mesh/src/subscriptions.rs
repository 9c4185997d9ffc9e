//! The services of other datacenters that the proxies of this one call. The servers copy their instances.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::ServiceKind;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::{CompiledChain, Overrides};
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::{Mesh, chain};

/// The services of each other datacenter that an upstream or a resolver leads to.
#[must_use]
pub fn subscriptions(mesh: &Mesh, view: &StateView<'_>) -> BTreeMap<Datacenter, BTreeSet<ServiceName>> {
    let own = &mesh.scope().datacenter;
    let mut wanted: BTreeMap<Datacenter, BTreeSet<ServiceName>> = BTreeMap::new();
    let mut add = |chain: &Result<CompiledChain, String>| {
        let targets = chain.iter().flat_map(|chain| chain.targets.values());
        for target in targets.filter(|target| target.peer.is_empty() && target.datacenter != *own) {
            wanted.entry(target.datacenter.clone()).or_default().insert(target.service.clone());
        }
    };
    for resolver in view.config_entries(Kind::ServiceResolver) {
        add(&mesh.chain(view, &resolver.value.name().into()).value.compiled);
    }
    let proxies = view.instances_of(ServiceKind::ConnectProxy);
    let upstreams =
        proxies.iter().filter_map(|proxy| proxy.service.value.proxy.as_ref()).flat_map(|proxy| &proxy.upstreams);
    let elsewhere = upstreams.filter(|upstream| !upstream.datacenter.is_empty());
    for (service, datacenter) in elsewhere.map(|one| (&one.destination_name, &one.datacenter)).collect::<BTreeSet<_>>()
    {
        add(&chain::compiled(view, service, datacenter, Overrides::default()));
    }
    wanted
}

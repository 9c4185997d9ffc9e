//! The part of a sidecar's plan that all instances with equal registrations share: its upstreams and filters.
//!
//! ```text
//! registration ─without what is the instance's own─> Template ─with an instance─> its public listeners
//! ```
//!
//! Both halves together have the parts of [`plan`](super::plan). Where they would not, the instance gets no half.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::Topic;
use weft_model::catalog::{Proxy, Service, ServiceKind};
use weft_model::registration::transparent::DEFAULTS_META;
use weft_state::StateView;

use super::{Asked, ISOLATED, ListenerForm, Listeners, Part, Plan, ProxyId, exposed, inbound, sidecar};
use crate::address::Bind;
use crate::{Mesh, Notice, effective, no_effect};

/// Stands for the node and the ID of an instance.
const ANY: &str = "\0";

/// The keys of `Config` in which the instances of a service differ, and which no upstream uses.
const OWN_KEYS: [&str; 3] = ["bind_address", "bind_port", "envoy_stats_tags"];

/// What an instance needs to know of the shared half of its plan.
#[derive(Debug)]
pub struct Template {
    listeners: Listeners,
    binds: BTreeSet<Bind>,
    notices: Vec<Notice>,
}

impl Template {
    /// The fields of a registration on which its template depends; `None` if it is no sidecar, or that of a container,
    /// whose endpoints depend on its networks.
    #[must_use]
    pub fn registration(service: &Service) -> Option<Service> {
        if service.kind != ServiceKind::ConnectProxy || service.is_container() {
            return None;
        }
        let registered = service.proxy.as_deref()?;
        let mut proxy = Proxy {
            destination_service_id: ANY.into(),
            local_service_address: String::new(),
            local_service_port: 0,
            local_service_socket_path: String::new(),
            expose: weft_model::catalog::Expose::default(),
            ..registered.clone()
        };
        proxy.config.retain(|key, _| !OWN_KEYS.contains(&key.as_str()));
        let meta = [ISOLATED, DEFAULTS_META]
            .into_iter()
            .filter_map(|key| Some((key.to_owned(), service.meta.get(key)?.clone())))
            .collect();
        Some(Service { kind: service.kind, id: ANY.into(), meta, proxy: Some(proxy.into()), ..Service::default() })
    }

    /// Plans the shared parts for a result of [`Self::registration`]. `None` if they depend on the instance after all, as
    /// with routing by locality, and for gRPC programs.
    #[must_use]
    pub fn plan(
        mesh: &Mesh,
        view: &StateView<'_>,
        service: &Arc<Service>,
        form: ListenerForm,
        asked: Option<&Asked>,
    ) -> Option<(Self, BTreeSet<Part>)> {
        if form == ListenerForm::Proxyless {
            return None;
        }
        let mut plan = Plan::empty(&ProxyId { node: ANY.into(), id: ANY.into() }, service)?;
        let effective = effective::proxy(view, service);
        let listeners = sidecar::listeners(&mut plan, mesh, view, &effective, form);
        sidecar::add_upstreams(&mut plan, mesh, view, &effective, &listeners, asked);
        sidecar::patch(&mut plan, &listeners);
        if view.has_noted(&Topic::Instance(ANY.into(), ANY.into())) || view.has_noted(&Topic::Node(ANY.into())) {
            return None;
        }
        let binds = plan.parts.iter().filter_map(Part::listener).map(|(bind, _)| bind.clone()).collect();
        let notices: BTreeSet<_> = plan.notices.into_iter().chain(plan.of_entries).collect();
        Some((Self { listeners, binds, notices: notices.into_iter().collect() }, plan.parts))
    }

    /// Plans the other parts of an instance. `None` if it does not exist, or if one of them has the address of an upstream.
    #[must_use]
    pub fn instance(&self, mesh: &Mesh, view: &StateView<'_>, proxy: &ProxyId) -> Option<Plan> {
        let service = view.own_service(&proxy.node, &proxy.id)?.value;
        let mut plan = Plan { parts: BTreeSet::new(), ..Plan::empty(proxy, &service)? };
        no_effect::proxy(&format!("proxy {}", proxy.id), service.proxy.as_ref()?, &mut plan.notices);

        let effective = effective::without_upstreams(view, &service);
        inbound::add(&mut plan, view, &service, &effective, &self.listeners);
        exposed::add(&mut plan, mesh, view, &service, &effective, self.listeners.form);
        sidecar::patch(&mut plan, &self.listeners);

        // The template's notices have a placeholder for the ID of the proxy.
        let with_proxy_id = |text: &str| text.replace(ANY, proxy.id.as_str());
        plan.notices.extend(
            self.notices.iter().map(|notice| Notice::new(with_proxy_id(&notice.about), with_proxy_id(&notice.reason))),
        );

        let clashes = plan.parts.iter().filter_map(Part::listener).any(|(bind, _)| self.binds.contains(bind));
        (!clashes).then_some(plan)
    }
}

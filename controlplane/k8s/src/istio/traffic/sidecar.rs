//! Reads a `Sidecar`. Its list of hosts restricts calls only together with `REGISTRY_ONLY`.

use std::collections::BTreeSet;

use weft_model::config_entry::Kind;

use super::hostname;
use crate::gateway_api::hostnames::intersection;
use crate::istio::accounts::Accounts;
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::Output;
use crate::istio::workload::Workload;
use crate::istio::{Remark, Severity};
use crate::kubernetes::Key;
use crate::kubernetes::api::Service;

const BLOCKS_MORE: &str = "outside: deny also blocks the Services of unmeshed namespaces, such as the Kubernetes API, \
                           until a destination in ServiceDefaults lists them";

/// The only hosts that a workload can call.
#[derive(PartialEq)]
pub(in crate::istio) struct EgressLimit<'a>(Vec<Hosts<'a>>);

/// An item of a Sidecar's `egress.hosts`.
#[derive(PartialEq)]
struct Hosts<'a> {
    /// That of the Service or the ServiceEntry, or `*`.
    namespace: &'a str,
    name: String,
    port: Option<u16>,
}

pub(super) fn convert(input: &Input<'_>, accounts: &Accounts<'_>, output: &mut Output) {
    for spec in input.specs("Sidecar") {
        spec.get("workloadSelector").get("labels").labels();
        check_listeners(&spec);

        let is_own =
            |workload: &Workload| applying(input, workload).is_some_and(|own| own.source.key == spec.source.key);
        if !is_registry_only(input, &spec) {
            spec.source.mark_needless("it only narrows the configuration that Istio's proxies receive");
        } else if input.workloads.iter().any(|workload| workload.is_meshed() && is_own(workload)) {
            spec.narrow(&format!("{BLOCKS_MORE}; meshed pods that are not in the input stay reachable"));
        } else {
            spec.report("the Sidecar applies to no workload in the input: add the manifests, or pass --cluster");
        }
    }

    for (key, members) in &accounts.0 {
        if members.workloads.iter().any(|workload| EgressLimit::of(input, workload).is_some()) {
            output.shared(Kind::ServiceDefaults, key)["outside"] = "deny".into();
        }
    }
    if input.mesh.is_registry_only {
        remark_on_mesh(input, output);
    }
}

fn remark_on_mesh(input: &Input<'_>, output: &mut Output) {
    let message = format!("{BLOCKS_MORE}; for accounts that are not in the input, set it in the resource Mesh");
    for spec in input.specs("IstioOperator") {
        spec.source.add_reason(Severity::Narrower, message.clone());
    }
    let object = "mesh configuration".to_owned();
    if input.mesh.hides_services() {
        output.remarks.push(Remark {
            severity: Severity::NotConverted,
            object: object.clone(),
            field: "defaultServiceExportTo".to_owned(),
            message: "the Services of other namespaces become reachable: deny these calls with intentions".to_owned(),
        });
    }
    output.remarks.push(Remark {
        severity: Severity::Narrower,
        object,
        field: "outboundTrafficPolicy".to_owned(),
        message,
    });
}

/// The accounts whose Sidecars hide all Services of one of these workloads.
pub(in crate::istio) fn blocked_callers<'k>(
    input: &Input<'_>,
    accounts: &'k Accounts<'_>,
    called: &[&Workload],
) -> BTreeSet<&'k Key> {
    let services_of =
        |workload: &&Workload| input.services.iter().filter(|service| workload.is_behind(service)).collect();
    let mut services: Vec<Vec<_>> = called.iter().map(services_of).collect();
    services.retain(|own| !own.is_empty());

    callers_that_hide(input, accounts, &|limit| {
        services.iter().any(|own| !own.iter().any(|service| limit.includes_service(service)))
    })
}

/// The accounts that have a workload with such a limit.
pub(super) fn callers_that_hide<'k>(
    input: &Input<'_>,
    accounts: &'k Accounts<'_>,
    hides: &dyn Fn(&EgressLimit<'_>) -> bool,
) -> BTreeSet<&'k Key> {
    if input.specs("Sidecar").iter().all(|spec| !is_registry_only(input, spec)) {
        return BTreeSet::new();
    }
    let is_blocked = |workload: &&Workload| EgressLimit::of(input, workload).is_some_and(|limit| hides(&limit));
    accounts.0.iter().filter(|(_, members)| members.workloads.iter().any(is_blocked)).map(|(key, _)| key).collect()
}

impl<'a> EgressLimit<'a> {
    /// `None` if the workload can call hosts that its proxy does not know.
    pub(in crate::istio) fn of(input: &'a Input<'_>, workload: &'a Workload) -> Option<Self> {
        let known = || Self(vec![Hosts { namespace: "*", name: String::new(), port: None }]);
        let Some(spec) = applying(input, workload) else { return input.mesh.is_registry_only.then(known) };
        if !is_registry_only(input, &spec) {
            return None;
        }
        if !spec.get("egress").is_set() {
            return Some(known());
        }

        let mut hosts = Vec::new();
        for listener in spec.get("egress").items() {
            let port = listener.get("port").get("number").port();
            for (namespace, name) in listener.get("hosts").texts().into_iter().filter_map(|host| host.split_once('/')) {
                let namespace = if namespace == "." { &workload.account.namespace } else { namespace };
                hosts.push(Hosts { namespace, name: hostname(name), port });
            }
        }
        Some(Self(hosts))
    }

    pub(super) fn includes(&self, namespace: &str, host: &str, port: u16) -> bool {
        // A listener for the port replaces the one for all ports.
        let listener = self.0.iter().find_map(|hosts| hosts.port.filter(|own| *own == port));
        self.0.iter().any(|hosts| {
            (hosts.namespace == "*" || hosts.namespace == namespace)
                && hosts.port == listener
                && intersection(&hosts.name, host) == Some(host)
        })
    }

    fn includes_service(&self, service: &Service) -> bool {
        let host = format!("{}.{}.svc.cluster.local", service.name(), service.namespace());
        service.tcp_port_numbers().all(|port| self.includes(service.namespace(), &host, port))
    }
}

/// The Sidecar of a workload: one that selects it, or else that of its namespace, or else that of the mesh.
fn applying<'a>(input: &'a Input<'_>, workload: &Workload) -> Option<Field<'a>> {
    let rank = |spec: &Field<'_>| {
        let selector = spec.get("workloadSelector").get("labels").labels();
        if spec.namespace() == workload.account.namespace && workload.has_labels(&selector) {
            return Some(usize::from(selector.is_empty()));
        }
        (spec.namespace() == input.root_namespace && selector.is_empty()).then_some(2)
    };
    let ranked = input.specs("Sidecar").into_iter().filter_map(|spec| Some((rank(&spec)?, spec)));
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, spec)| spec)
}

pub(super) fn is_registry_only(input: &Input<'_>, spec: &Field<'_>) -> bool {
    let policy = spec.get("outboundTrafficPolicy");
    match policy.get("mode").text() {
        Some(mode) => mode != "ALLOW_ANY",
        // REGISTRY_ONLY is the zero value of the mode.
        None => policy.is_set() || input.mesh.is_registry_only,
    }
}

/// Reports the listeners that change where calls go.
fn check_listeners(spec: &Field<'_>) {
    for listener in spec.get("egress").items() {
        listener.get("hosts").texts();
        check_listener(&listener);
    }

    for listener in spec.get("ingress").items() {
        let port = check_listener(&listener);
        let endpoint = listener.get("defaultEndpoint");
        let target = endpoint.text().map(|address| address.rsplit(':').next().unwrap_or_default().parse().ok());
        if target.is_some_and(|target| target != port) {
            endpoint.report("a sidecar forwards a call to the port that was called");
        }
    }
}

/// Returns the listener's port.
fn check_listener(listener: &Field<'_>) -> Option<u16> {
    if listener.get("captureMode").text() == Some("NONE") {
        listener.get("captureMode").report("for a listener on localhost, use the annotation connect-service-upstreams");
    }

    let port = listener.get("port");
    port.get("name").text();
    port.get("protocol").text();
    port.get("number").port()
}

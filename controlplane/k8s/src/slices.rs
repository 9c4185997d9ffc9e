//! The endpoints of Services that only their EndpointSlices show: those without a sidecar, and those that no selector
//! chooses. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use serde_json::Value;
use weft_model::config_entry::BackendEndpoint;

use crate::cluster::Cluster;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::watch::{changes, in_namespace};
use crate::kubernetes::{Key, Object, items, text};
use crate::names;
use crate::pod::registration::Group;
use crate::pod::selection::cluster_ips;
use crate::pod::{Place, Pod, port_number};
use crate::settings::Settings;

/// The most endpoints of a Service that its config entry lists, counted for each port.
const ENDPOINTS_MAX: usize = 2000;

/// What the controller keeps of an EndpointSlice.
#[derive(Debug, PartialEq)]
pub(crate) struct Slice {
    service: String,
    /// Whether Kubernetes has not made the slice from a selector.
    is_manual: bool,
    /// The names of the Service's TCP ports, with their targets.
    ports: Vec<(String, u16)>,
    endpoints: Vec<Endpoint>,
    /// Whether it has endpoints with host names.
    has_other_addresses: bool,
}

#[derive(Debug, PartialEq)]
struct Endpoint {
    address: IpAddr,
    is_ready: bool,
    /// Like `is_ready`, but also while its pod is being deleted.
    is_serving: bool,
    node: Box<str>,
    pod: Box<str>,
    uid: Box<str>,
}

impl Slice {
    pub(crate) fn read(slice: &Object) -> Self {
        let ports = items(&slice.ports).iter().filter(|port| matches!(text(&port["protocol"]), "" | "TCP"));
        let endpoint = |it: &Value| {
            Some(Endpoint {
                address: text(&it["addresses"][0]).parse::<IpAddr>().ok()?.to_canonical(),
                is_ready: it["conditions"]["ready"] != false,
                is_serving: it["conditions"]["serving"] == true,
                node: text(&it["nodeName"]).into(),
                pod: text(&it["targetRef"]["name"]).into(),
                uid: text(&it["targetRef"]["uid"]).into(),
            })
        };
        let endpoints: Vec<_> = items(&slice.endpoints).iter().filter_map(endpoint).collect();
        Self {
            service: slice.label("kubernetes.io/service-name").unwrap_or_default().to_owned(),
            is_manual: slice.label("endpointslice.kubernetes.io/managed-by") != Some("endpointslice-controller.k8s.io"),
            ports: ports.filter_map(|it| Some((text(&it["name"]).to_owned(), port_number(&it["port"])?))).collect(),
            has_other_addresses: endpoints.len() < items(&slice.endpoints).len(),
            endpoints,
        }
    }
}

/// The ready endpoints of a Service, without the pods with sidecars that it selects.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Listed {
    pub(crate) endpoints: BTreeMap<ListedPort, BTreeSet<BackendEndpoint>>,
    /// Why some endpoints are left out.
    pub(crate) fault: Option<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListedPort {
    /// The name of the Service's port.
    pub(crate) name: String,
    pub(crate) target: u16,
    /// `None` for endpoints without a sidecar.
    pub(crate) group: Option<Arc<Group>>,
    /// Whether the slice has not followed a new selector yet.
    pub(crate) is_outdated: bool,
}

/// The listed endpoints of all Services, which follow the cluster change by change.
#[derive(Default)]
pub(crate) struct Slices {
    pub(crate) listed: OrdMap<Key, Arc<Listed>>,
    /// The Services with manual slices, and their addresses.
    manual: BTreeMap<Key, BTreeSet<IpAddr>>,
}

/// The pods with sidecars.
#[derive(Clone, Copy)]
pub(crate) struct Meshed<'a> {
    pub(crate) groups: &'a BTreeMap<Key, Arc<Group>>,
    /// Whether a UID is that of a pod which was deleted a moment ago.
    pub(crate) has_left: &'a dyn Fn(&str) -> bool,
}

/// The namespace that has an address, and its pod if that has a proxy.
type Owners<'a> = BTreeMap<IpAddr, (&'a str, Option<&'a Key>)>;

fn addresses_of(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    pod.place.iter().flat_map(Place::addresses)
}

fn addresses_of_service(service: &Object) -> impl Iterator<Item = IpAddr> {
    cluster_ips(service).filter_map(|address| address.parse().ok())
}

impl Slices {
    /// `pods` are those whose groups may have changed.
    pub(crate) fn update(
        &mut self,
        settings: &Settings,
        (before, cluster): (&Cluster, &Cluster),
        pods: &BTreeSet<Key>,
        meshed: Meshed<'_>,
    ) {
        let mut due = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for (key, old, new) in changes(&before.slices, &cluster.slices) {
            for slice in old.into_iter().chain(new) {
                due.insert(Key::new(&key.namespace, &slice.service));
                addresses.extend(slice.endpoints.iter().map(|endpoint| endpoint.address));
            }
        }
        for (key, old, new) in changes(&before.table(&SERVICE), &cluster.table(&SERVICE)) {
            due.insert(key.clone());
            addresses.extend(old.into_iter().chain(new).flat_map(addresses_of_service));
        }
        let versions = pods.iter().flat_map(|key| [before.pods.get(key), cluster.pods.get(key)]);
        addresses.extend(versions.flatten().flat_map(|pod| addresses_of(pod)));
        // A running pod can get and lose a proxy of its node, which changes no slice.
        let is_on_node = |cluster: &Cluster, key| cluster.pods.get(key).is_some_and(|pod| pod.node_state().is_some());
        for key in pods.iter().filter(|key| is_on_node(before, *key) || is_on_node(cluster, *key)) {
            let slices = in_namespace(&cluster.slices, &key.namespace).map(|(_, slice)| slice);
            let own = slices.filter(|slice| slice.endpoints.iter().any(|endpoint| *endpoint.pod == key.name));
            due.extend(own.map(|slice| Key::new(&key.namespace, &slice.service)));
        }
        due.extend(self.manual.iter().filter(|(_, own)| !own.is_disjoint(&addresses)).map(|(key, _)| key.clone()));
        let owners = std::cell::LazyCell::new(|| owners(cluster));
        for key in due {
            let slices = in_namespace(&cluster.slices, &key.namespace).map(|(_, slice)| slice);
            let mut slices: Vec<_> = slices.filter(|slice| slice.service == key.name).collect();
            // With both families, each pod is in two slices.
            let has_ipv4 = |slice: &&Slice| slice.endpoints.iter().any(|endpoint| endpoint.address.is_ipv4());
            if slices.iter().any(has_ipv4) {
                slices.retain(has_ipv4);
            }
            let has_selector = cluster.get(&SERVICE, &key).is_some_and(|it| it.spec["selector"].is_object());
            let mut listed = Listed::default();
            let mut manual = BTreeSet::new();
            let has_ready = slices.iter().flat_map(|slice| &slice.endpoints).any(|endpoint| endpoint.is_ready);
            for slice in &slices {
                let is_manual = slice.is_manual || !has_selector;
                manual.extend(slice.endpoints.iter().filter(|_| is_manual).map(|endpoint| endpoint.address));
                listed.add(settings, cluster, (&key, slice, has_ready), is_manual.then(|| &*owners), meshed);
            }
            if slices.iter().any(|it| it.has_other_addresses) && slices.iter().all(|it| it.endpoints.is_empty()) {
                listed.fault = Some("its EndpointSlices have no IP address".to_owned());
            }
            self.manual.remove(&key);
            self.manual.extend((!manual.is_empty()).then(|| (key.clone(), manual)));
            let listed = (listed != Listed::default()).then(|| Arc::new(listed));
            if self.listed.get(&key) != listed.as_ref() {
                self.listed = self.listed.alter(|_| listed, key);
            }
        }
    }
}

fn owners(cluster: &Cluster) -> Owners<'_> {
    let mut owners = Owners::new();
    // Anybody can give a slice the label of the controller, which writes only those of Services with a selector.
    let lacks_selector = |key: &Key| cluster.get(&SERVICE, key).is_some_and(|it| !it.spec["selector"].is_object());
    let is_managed = |key: &Key, it: &Slice| !it.is_manual && !lacks_selector(&Key::new(&key.namespace, &it.service));
    for (key, slice) in cluster.slices.iter().filter(|(key, slice)| is_managed(key, slice)) {
        owners.extend(slice.endpoints.iter().map(|endpoint| (endpoint.address, (key.namespace.as_str(), None))));
    }
    // A cluster IP is no endpoint in any namespace.
    owners.extend(
        cluster.all(&SERVICE).flat_map(|service| addresses_of_service(service)).map(|address| (address, ("", None))),
    );
    let pods = cluster.pods.iter();
    owners
        .extend(pods.flat_map(|(key, pod)| addresses_of(pod).map(move |it| (it, (key.namespace.as_str(), Some(key))))));
    owners
}

impl Listed {
    /// `owners` is `None` for a slice whose references to pods come from Kubernetes.
    fn add(
        &mut self,
        settings: &Settings,
        cluster: &Cluster,
        (service, slice, has_ready): (&Key, &Slice, bool),
        owners: Option<&Owners<'_>>,
        meshed: Meshed<'_>,
    ) {
        let mut count: usize = self.endpoints.values().map(BTreeSet::len).sum();
        let called = slice.endpoints.iter().filter(|it| if has_ready { it.is_ready } else { it.is_serving });
        for endpoint in called.filter(|it| !(meshed.has_left)(&it.uid)) {
            let address = endpoint.address;
            let named = Key::new(&service.namespace, &endpoint.pod);
            let owner = owners.and_then(|owners| owners.get(&address));
            let is_link_local = match address {
                IpAddr::V4(address) => address.is_link_local(),
                IpAddr::V6(address) => address.is_unicast_link_local(),
            };
            let is_special = address.is_loopback() || is_link_local || address.is_unspecified();
            if is_special || owner.is_some_and(|(namespace, _)| *namespace != service.namespace) {
                self.fault = Some(format!(
                    "its endpoint {address} is a local address, a cluster IP or a pod of another namespace: name the \
                     Service of that namespace instead"
                ));
                continue;
            }
            let key = if owners.is_some() { owner.and_then(|(_, pod)| *pod) } else { Some(&named) };
            let workload = key.and_then(|key| cluster.pods.get(key)).map(|pod| pod.workload.as_ref());
            let group = key.and_then(|key| meshed.groups.get(key));
            let is_selected = group.is_some_and(|it| it.selections.iter().any(|by| by.service == service.name));
            for (name, target) in &slice.ports {
                let group = group.filter(|group| group.ports.has(*target));
                let is_plain = workload.is_none_or(|own| own.is_ok_and(|own| own.accepts_plain_text(*target)));
                if group.is_none() && !is_plain && owners.is_some() {
                    self.fault = Some(format!("the pod at {address} does not declare the port {target}: declare it"));
                }
                if if group.is_some() { is_selected } else { !is_plain } {
                    continue;
                }
                count += 1;
                if count > ENDPOINTS_MAX {
                    self.fault = Some(format!("only {ENDPOINTS_MAX} of its endpoints without a sidecar get calls"));
                    return;
                }
                let is_outdated = group.is_some() && owners.is_none();
                let port = ListedPort { name: name.clone(), target: *target, group: group.cloned(), is_outdated };
                let node = names::node(&settings.cluster, &endpoint.node);
                self.endpoints.entry(port).or_default().insert(BackendEndpoint { address: address.to_string(), node });
            }
        }
    }
}

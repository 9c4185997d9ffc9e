//! The endpoints of Services that only their EndpointSlices show: those without a sidecar, and those that no selector
//! chooses. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use weft_base::cloud_metadata;
use weft_model::config_entry::BackendEndpoint;
use weft_policy::controller_limits::ENDPOINTS_MAX;

use crate::cluster::Cluster;
use crate::kubernetes::api::{Service, SliceEndpoint};
use crate::kubernetes::watch::{changes, in_namespace};
use crate::kubernetes::{Key, Object};
use crate::names;
use crate::pod::registration::Group;
use crate::pod::{Place, Pod};
use crate::settings::Settings;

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

impl Endpoint {
    /// `None` for an endpoint without an IP address.
    fn read(endpoint: &SliceEndpoint) -> Option<Self> {
        Some(Self {
            address: endpoint.addresses.first()?.parse::<IpAddr>().ok()?.to_canonical(),
            is_ready: endpoint.is_ready(),
            is_serving: endpoint.conditions.serving,
            node: endpoint.node_name.as_str().into(),
            pod: endpoint.target_ref.name.as_str().into(),
            uid: endpoint.target_ref.uid.as_str().into(),
        })
    }
}

impl Slice {
    pub(crate) fn read(slice: &Object) -> Self {
        let tcp_ports = slice.ports.iter().filter(|port| port.protocol.is_tcp() && port.number != Some(0));
        let endpoints: Vec<_> = slice.endpoints.iter().filter_map(Endpoint::read).collect();
        Self {
            service: slice.label("kubernetes.io/service-name").unwrap_or_default().to_owned(),
            is_manual: slice.label("endpointslice.kubernetes.io/managed-by") != Some("endpointslice-controller.k8s.io"),
            ports: tcp_ports.filter_map(|port| Some((port.name.clone(), port.number?))).collect(),
            has_other_addresses: endpoints.len() < slice.endpoints.len(),
            endpoints,
        }
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.endpoints.iter().map(|endpoint| endpoint.address)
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

fn addresses_of_service(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.cluster_ips().filter_map(|address| address.parse().ok())
}

impl Slices {
    /// Lists the endpoints of the Services that a change of the cluster affects. `pods` are those whose groups may have changed.
    pub(crate) fn update(
        &mut self,
        settings: &Settings,
        before: &Cluster,
        cluster: &Cluster,
        pods: &BTreeSet<Key>,
        meshed: Meshed<'_>,
    ) {
        // The namespace and pod of each address. Only manual slices, which Kubernetes has not derived from a selector,
        // need this map.
        let owners = std::cell::LazyCell::new(|| owners(cluster));
        for key in self.affected_services(before, cluster, pods) {
            let slices = slices_of(cluster, &key);
            let has_selector = cluster.service(&key).is_some_and(|service| service.spec.selector.is_some());
            let has_ready = slices.iter().flat_map(|slice| &slice.endpoints).any(|endpoint| endpoint.is_ready);
            let listing = Listing { settings, cluster, meshed, service: &key, has_ready };

            let mut listed = Listed::default();
            let mut manual = BTreeSet::new();
            for slice in &slices {
                if slice.is_manual || !has_selector {
                    manual.extend(slice.addresses());
                    listed.add(listing, slice, Some(&*owners));
                } else {
                    listed.add(listing, slice, None);
                }
            }
            if slices.iter().any(|slice| slice.has_other_addresses)
                && slices.iter().all(|slice| slice.endpoints.is_empty())
            {
                listed.fault = Some("its EndpointSlices have no IP address".to_owned());
            }

            if manual.is_empty() {
                self.manual.remove(&key);
            } else {
                self.manual.insert(key.clone(), manual);
            }
            // An unchanged row is left alone, so that the table stays cheap to compare with its clones.
            let listed = (listed != Listed::default()).then(|| Arc::new(listed));
            if self.listed.get(&key) != listed.as_ref() {
                self.listed = self.listed.alter(|_| listed, key);
            }
        }
    }

    /// The Services whose listed endpoints may differ between two versions of the cluster.
    fn affected_services(&self, before: &Cluster, cluster: &Cluster, pods: &BTreeSet<Key>) -> BTreeSet<Key> {
        let mut services = BTreeSet::new();
        let mut changed_addresses = BTreeSet::new();
        for (key, old, new) in changes(&before.slices, &cluster.slices) {
            for slice in old.into_iter().chain(new) {
                services.insert(Key::new(&key.namespace, &slice.service));
                changed_addresses.extend(slice.addresses());
            }
        }
        for (key, old, new) in changes(&before.services, &cluster.services) {
            services.insert(key.clone());
            changed_addresses.extend(old.into_iter().chain(new).flat_map(addresses_of_service));
        }

        for key in pods {
            let versions = [before.pods.get(key), cluster.pods.get(key)];
            changed_addresses.extend(versions.iter().flatten().flat_map(|pod| addresses_of(pod)));

            // A running pod can get and lose a node proxy, which changes no slice.
            if versions.iter().flatten().any(|pod| pod.node_state().is_some()) {
                for (_, slice) in in_namespace(&cluster.slices, &key.namespace) {
                    if slice.endpoints.iter().any(|endpoint| *endpoint.pod == key.name) {
                        services.insert(Key::new(&key.namespace, &slice.service));
                    }
                }
            }
        }

        // The addresses in manual slices may have new owners.
        for (service, addresses) in &self.manual {
            if !addresses.is_disjoint(&changed_addresses) {
                services.insert(service.clone());
            }
        }
        services
    }
}

/// The slices of a Service. With both address families, each pod is in two slices, and only those with IPv4 count.
fn slices_of<'a>(cluster: &'a Cluster, service: &'a Key) -> Vec<&'a Slice> {
    let slices = in_namespace(&cluster.slices, &service.namespace).map(|(_, slice)| slice);
    let mut slices: Vec<_> = slices.filter(|slice| slice.service == service.name).collect();
    let has_ipv4 = |slice: &&Slice| slice.addresses().any(|address| address.is_ipv4());
    if slices.iter().any(has_ipv4) {
        slices.retain(has_ipv4);
    }
    slices
}

fn owners(cluster: &Cluster) -> Owners<'_> {
    let mut owners = Owners::new();
    for (key, slice) in cluster.slices.iter().filter(|(_, slice)| !slice.is_manual) {
        // Anybody can give a slice the label of the controller, which writes only those of Services with a selector.
        let service = cluster.service(&Key::new(&key.namespace, &slice.service));
        if service.is_none_or(|service| service.spec.selector.is_some()) {
            owners.extend(slice.addresses().map(|address| (address, (key.namespace.as_str(), None))));
        }
    }

    // A cluster IP is not an endpoint of any namespace.
    for service in cluster.services.values() {
        owners.extend(addresses_of_service(service).map(|address| (address, ("", None))));
    }
    for (key, pod) in &cluster.pods {
        owners.extend(addresses_of(pod).map(|address| (address, (key.namespace.as_str(), Some(key)))));
    }
    owners
}

/// Whether an address would lead a caller to itself, to its own link or to the credentials of its node.
const fn is_local(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || address.is_loopback() || address.is_unspecified() || cloud_metadata::contains(address)
}

/// The Service whose endpoints are being listed, and its surroundings.
#[derive(Clone, Copy)]
struct Listing<'a> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    meshed: Meshed<'a>,
    service: &'a Key,
    /// Whether any endpoint is ready. If none is, the terminating endpoints that still serve get the calls.
    has_ready: bool,
}

impl Listed {
    /// Adds those endpoints of a slice that callers cannot find in the catalog: the ones reached in plain text, and
    /// pods with sidecars that the Service's selector does not match. Forbidden addresses are skipped, and set `fault`.
    ///
    /// `owners` has the namespace and pod of each address. It is given for a manual slice, one that Kubernetes has not
    /// derived from a selector, because its references to pods cannot be trusted.
    fn add(&mut self, listing: Listing<'_>, slice: &Slice, owners: Option<&Owners<'_>>) {
        let Listing { settings, cluster, meshed, service, has_ready } = listing;
        let is_manual = owners.is_some();
        let mut count: usize = self.endpoints.values().map(BTreeSet::len).sum();

        for endpoint in &slice.endpoints {
            // Terminating endpoints that still serve get calls only if none is ready. Pods that were just deleted get
            // none.
            let gets_calls = if has_ready { endpoint.is_ready } else { endpoint.is_serving };
            if !gets_calls || (meshed.has_left)(&endpoint.uid) {
                continue;
            }

            let address = endpoint.address;
            let owner = owners.and_then(|owners| owners.get(&address));
            if is_local(address) || owner.is_some_and(|(namespace, _)| *namespace != service.namespace) {
                self.fault = Some(format!(
                    "its endpoint {address} is a local address, a cluster IP or a pod of another namespace: name the \
                     Service of that namespace instead"
                ));
                continue;
            }

            // `pod` and `group` are `None` for an endpoint without a proxy.
            let named_pod = Key::new(&service.namespace, &endpoint.pod);
            let pod_key = if is_manual { owner.and_then(|(_, pod)| *pod) } else { Some(&named_pod) };
            let pod = pod_key.and_then(|key| cluster.pods.get(key));
            let group = pod_key.and_then(|key| meshed.groups.get(key));
            let is_selected =
                group.is_some_and(|group| group.selections.iter().any(|selection| selection.service == service.name));

            for (name, target) in &slice.ports {
                let group = group.filter(|group| group.ports.has(*target));
                // Callers find the sidecars of selected pods in the catalog.
                if group.is_some() && is_selected {
                    continue;
                }
                let accepts_plain_text = pod
                    .is_none_or(|pod| pod.workload.as_ref().is_ok_and(|workload| workload.accepts_plain_text(*target)));
                if group.is_none() && !accepts_plain_text {
                    if is_manual {
                        self.fault =
                            Some(format!("the pod at {address} does not declare the port {target}: declare it"));
                    }
                    continue;
                }

                count += 1;
                if count > ENDPOINTS_MAX {
                    self.fault = Some(format!("only {ENDPOINTS_MAX} of its endpoints without a sidecar get calls"));
                    return;
                }

                // Kubernetes still lists this pod, although the selector no longer matches it.
                let is_outdated = group.is_some() && !is_manual;
                let port = ListedPort { name: name.clone(), target: *target, group: group.cloned(), is_outdated };
                let node = names::node(&settings.cluster, &endpoint.node);
                self.endpoints.entry(port).or_default().insert(BackendEndpoint { address: address.to_string(), node });
            }
        }
    }
}

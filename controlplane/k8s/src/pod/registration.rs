//! The instances of the catalog that a pod becomes.

use serde_json::{Value, json};
use weft_mesh::endpoints::{OUTBOUND_ONLY, TERMINATING};
use weft_mesh::plan::ISOLATED;
use weft_mesh::withdrawal::WITHDRAWN;
use weft_model::catalog::{
    ConfigKey, EXCLUDED_PORTS_META, PERMISSIVE_META, REDIRECTED_PORTS_META, STABLE_PORTS_META, ServiceKind,
    UDP_PORTS_META,
};
use weft_model::names::namespace::{DEFAULT, split};
use weft_model::registration::transparent::BIND_ADDRESS;
use weft_model::settings::DIRECT_CALLS;

use super::containers::listed;
use super::ports::{Port, Ports};
use super::selection::{Selection, ServiceIndex};
use super::workload::{Gateway, WanAddress};
use super::{NodeState, PUBLIC_PORT, Place, Pod, Termination, Workload, upstreams};
use crate::catalog::{Instance, in_namespace_of};
use crate::cluster::Cluster;
use crate::kubernetes::api::{Service, ServiceType};
use crate::kubernetes::{Key, Object};
use crate::names::{self, POD_UID_META};
use crate::openings;
use crate::settings::Settings;

/// The pods of one service that the same Services select. The config entries and the virtual IPs depend on the groups,
/// so that a pod which joins or leaves an existing group changes none of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) namespace: String,
    /// The name of the service in the mesh.
    pub(crate) service: String,
    pub(crate) ports: Ports,
    pub(crate) selections: Vec<Selection>,
    /// Whether the pods get calls. Others, such as those of a Job, only use the identity of the service.
    pub(crate) has_port: bool,
}

/// The registration of a pod.
#[derive(Default)]
pub(crate) struct Registration {
    /// None while the pod does not run.
    pub(crate) instances: Vec<Instance>,
    /// `None` for a gateway.
    pub(crate) group: Option<Group>,
}

/// The registration of a pod. It keeps its ports for the `former` versions of Services, which callers may still have.
///
/// The registration is empty if the pod has no address, has left the mesh, or is in a namespace that is not watched.
///
/// # Errors
/// The pod must not be registered. Anybody can give a pod the label of the webhook, so its checks are repeated.
pub(crate) fn register(
    settings: &Settings,
    cluster: &Cluster,
    [index, former]: [&ServiceIndex; 2],
    key: &Key,
    pod: &Pod,
) -> Result<Registration, String> {
    let Some(place) = &pod.place else { return Ok(Registration::default()) };
    if !settings.watches(&key.namespace) || pod.node_state() == Some(NodeState::Left) {
        return Ok(Registration::default());
    }

    let namespace = cluster
        .mesh_namespace(settings, &key.namespace)
        .ok_or("the pod has a proxy, but its namespace is not in the mesh: label the namespace, or restart the pod")?;
    let workload = pod.workload.as_ref()?;
    let account = cluster.account(&Key::new(&key.namespace, &workload.account));
    let name = workload.service(settings, namespace, account)?;
    cluster.may_configure(settings, &key.namespace, &name)?;

    let services = index.selecting(&key.namespace, &pod.labels);
    let admitted = AdmittedPod { settings, cluster, namespace, key, pod, place, workload, name, services };
    Ok(match &workload.gateway {
        Some(gateway) => admitted.register_gateway(gateway),
        None => admitted.register_with_sidecar(former),
    })
}

/// A pod that may be registered. Its methods build the definitions of its instances. The order of their fields is part of
/// their digest, so a new order would register all pods again.
struct AdmittedPod<'a> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    namespace: &'a Object,
    key: &'a Key,
    pod: &'a Pod,
    place: &'a Place,
    workload: &'a Workload,
    /// The full name of the pod's service.
    name: String,
    /// The Services that select the pod, from the oldest to the newest.
    services: Vec<&'a Service>,
}

impl AdmittedPod<'_> {
    fn mesh_namespace(&self) -> &str {
        split(&self.name).0
    }

    /// Whether the pod's node proxy is still starting, so that callers must not use it yet.
    fn is_joining(&self) -> bool {
        self.workload.on_node == Some(NodeState::Joining)
    }

    fn instance(&self, id: String, definition: Value) -> Instance {
        let node = names::node(&self.settings.cluster, &self.place.node);
        Instance::new(&node, &self.place.node_address, id, definition, self.pod.is_ready)
    }

    /// The fields that all instances of the pod have.
    fn common_fields(&self) -> Value {
        let mut meta = self.workload.meta.clone();
        // The controller may set this key, but the author of a pod may not.
        meta.remove(PERMISSIVE_META);
        meta.insert("k8s-namespace".to_owned(), self.key.namespace.clone());
        meta.insert("pod-name".to_owned(), self.key.name.clone());
        meta.insert(POD_UID_META.to_owned(), self.pod.uid.clone());

        let fields =
            json!({"Service": self.name, "Address": self.place.address, "Tags": self.workload.tags, "Meta": meta});
        in_namespace_of(&self.name, fields)
    }

    fn register_gateway(&self, gateway: &Gateway) -> Registration {
        let mut definition = self.common_fields();
        definition["Kind"] = json!(gateway.kind);
        definition["Port"] = json!(gateway.port);

        // The other kinds need more than the role of a tenant.
        let is_for_tenants = matches!(gateway.kind, ServiceKind::IngressGateway | ServiceKind::TerminatingGateway);
        if is_for_tenants && self.mesh_namespace() != DEFAULT {
            definition["Meta"][ISOLATED] = json!("true");
        }
        if let Some((source, port)) = &gateway.wan
            && let Some(address) = self.wan_address(source)
        {
            definition["TaggedAddresses"] = json!({"wan": {"Address": address, "Port": port}});
        }
        if self.workload.metrics_port.is_some() {
            definition["Proxy"] = json!({"Expose": {"Paths": self.workload.exposed_paths()}});
        }

        let id = names::proxy(&self.key.namespace, &self.key.name);
        Registration { instances: vec![self.instance(id, definition)], group: None }
    }

    /// The address at which other datacenters reach a gateway; `None` while its Service has none.
    fn wan_address<'s>(&'s self, source: &'s WanAddress) -> Option<&'s str> {
        let service = match source {
            WanAddress::Static(address) => return Some(address),
            WanAddress::Node => return Some(&self.place.node_address),
            WanAddress::Service => self.services.first()?,
        };
        match service.spec.kind {
            ServiceType::LoadBalancer => service.load_balancer().next(),
            ServiceType::NodePort => Some(&self.place.node_address),
            ServiceType::ClusterIp | ServiceType::ExternalName | ServiceType::Other(_) => service.cluster_ip(),
        }
    }

    /// Registers the application and its sidecar. The pod keeps its ports for the `former` versions of Services.
    fn register_with_sidecar(self, former: &ServiceIndex) -> Registration {
        let Self { settings, key, workload, .. } = self;
        let mut with_former = self.services.clone();
        with_former.extend(former.selecting(&key.namespace, &self.pod.labels));
        with_former.sort_by_cached_key(|service| service.age());
        let ports = Ports::of(workload, split(&self.name).1, &with_former);

        let id = names::instance(&key.namespace, &key.name);
        let common = self.common_fields();
        let sidecar = self.sidecar(common.clone(), &id, &ports);
        let application = with_ports(common, &ports, |port| port.number, 0);
        let instances =
            vec![self.instance(id, application), self.instance(names::proxy(&key.namespace, &key.name), sidecar)];

        // Services lead to a node proxy only while it accepts calls.
        if workload.on_node.is_some_and(|state| !state.gets_calls()) {
            return Registration { instances, group: None };
        }
        let selections =
            self.services.iter().map(|service| Selection::of(&settings.cluster, service, workload, &ports)).collect();
        let has_port = ports.default != 0;
        let group = Group { namespace: key.namespace.clone(), service: self.name, ports, selections, has_port };
        Registration { instances, group: Some(group) }
    }

    fn sidecar(&self, common: Value, application_id: &str, ports: &Ports) -> Value {
        let mut sidecar = with_ports(common, ports, |port| port.public, PUBLIC_PORT);
        sidecar["Tags"] = self.sidecar_tags();
        self.add_sidecar_meta(&mut sidecar["Meta"], ports);
        sidecar["Kind"] = json!("connect-proxy");
        sidecar["Service"] = json!(format!("{}-sidecar-proxy", self.name));
        sidecar["Proxy"] = self.proxy(application_id, ports);

        if self.listens_on_ipv6()
            && let Some(address) = self.place.second_address
        {
            let tag = if address.is_ipv6() { "lan_ipv6" } else { "lan_ipv4" };
            let default_port = ports.all.iter().find(|port| port.number == ports.default);
            let port = default_port.map_or(PUBLIC_PORT, |port| port.public);
            sidecar["TaggedAddresses"] = json!({tag: {"Address": address, "Port": port}});
        }
        sidecar
    }

    fn listens_on_ipv6(&self) -> bool {
        self.workload.has_ipv6 && self.place.addresses().any(|address| address.is_ipv6())
    }

    /// Adds the metadata that tells the servers how the sidecar may be called.
    fn add_sidecar_meta(&self, meta: &mut Value, ports: &Ports) {
        let workload = self.workload;
        if workload.is_transparent && !self.is_joining() {
            meta[REDIRECTED_PORTS_META] = json!(listed(ports.redirected(workload)));
        }
        if workload.is_transparent && openings::is_permissive(self.settings, self.namespace) {
            meta[PERMISSIVE_META] = json!("true");
        }
        if !workload.excluded_ports.is_empty() {
            meta[EXCLUDED_PORTS_META] = json!(listed(workload.excluded_ports.iter().copied()));
        }
        if !workload.udp_ports.is_empty() {
            meta[UDP_PORTS_META] = json!(listed(workload.udp_ports.iter().copied()));
        }
        // The sidecar's listeners stay the same when another port becomes the default one.
        if workload.has_spare_ports && ports.all.len() > 1 {
            meta[STABLE_PORTS_META] = json!("true");
        }

        // An isolated proxy gets the instances and routes of other namespaces only if intentions allow its calls.
        if self.mesh_namespace() != DEFAULT {
            meta[ISOLATED] = json!("true");
        }
        match self.pod.termination {
            Some(Termination::Serving) => meta[TERMINATING] = json!("true"),
            Some(Termination::NotServing) => meta[WITHDRAWN] = json!("true"),
            None => {}
        }
        // A pod gets no calls through the mesh if it has no port, or if its node proxy is still starting.
        if ports.default == 0 || self.is_joining() {
            meta[OUTBOUND_ONLY] = json!("true");
        }
    }

    /// The tags of the sidecar: those of the pod's annotation, and those by which Services choose it.
    fn sidecar_tags(&self) -> Value {
        let cluster = self.settings.cluster.as_str();
        let namespace = self.key.namespace.as_str();

        let annotated = self.workload.tags.iter().filter(|tag| !names::is_selection_tag(cluster, tag)).cloned();
        let selected = self.services.iter().map(|service| names::selected_by(cluster, namespace, service.name()));
        let labels = self.pod.labels.iter().map(|(key, value)| names::label_tag((cluster, namespace), key, value));
        let ports = self
            .workload
            .declared_ports
            .named()
            .map(|(name, number)| names::port_tag((cluster, namespace), name, *number));
        annotated.chain(selected).chain([self.settings.owner()]).chain(labels).chain(ports).collect()
    }

    /// The field `Proxy` of the sidecar's definition.
    fn proxy(&self, application_id: &str, ports: &Ports) -> Value {
        let workload = self.workload;
        // The callers of a headless Service connect to the addresses of its pods.
        let has_headless_service = self.services.iter().any(|service| service.cluster_ip().is_none());
        let is_dialed_directly = has_headless_service && workload.is_transparent && !self.is_joining();
        let upstreams: Vec<_> = workload
            .upstreams
            .iter()
            .map(|upstream| upstreams::registered(upstream, self.mesh_namespace(), &self.cluster.owners))
            .collect();

        let mut proxy = json!({
            "DestinationServiceName": self.name,
            "DestinationServiceID": application_id,
            "LocalServiceAddress": "127.0.0.1",
            // A sidecar has a public listener even if its application has no port. Nothing listens on this one.
            "LocalServicePort": if ports.default == 0 { PUBLIC_PORT - 1 } else { ports.default },
            "Mode": if workload.is_transparent { "transparent" } else { "direct" },
            "TransparentProxy": {"DialedDirectly": is_dialed_directly},
            "Upstreams": upstreams,
            "Expose": {"Paths": workload.exposed_paths()},
        });

        // While the node proxy is starting, calls to the pod's own address must not be sent to it.
        if self.is_joining() {
            proxy["Config"][DIRECT_CALLS.about.key] = json!(false);
        }
        if self.listens_on_ipv6() {
            proxy["Config"][BIND_ADDRESS] = json!("0.0.0.0");
            proxy["Config"][ConfigKey::ListenIpv6.as_str()] = json!(true);
        }
        proxy
    }
}

/// Gives an instance the number that `number` chooses for each port, or else `none`.
fn with_ports(mut service: Value, ports: &Ports, number: fn(&Port) -> u16, none: u16) -> Value {
    if ports.all.len() <= 1 {
        service["Port"] = json!(ports.all.first().map_or(none, number));
    } else {
        let port =
            |port: &Port| json!({"Name": port.name, "Port": number(port), "Default": port.number == ports.default});
        service["Ports"] = ports.all.iter().map(port).collect();
    }
    service
}

//! The instances of the catalog that a pod becomes.

use serde_json::{Value, json};
use weft_mesh::endpoints::{OUTBOUND_ONLY, TERMINATING};
use weft_mesh::plan::ISOLATED;
use weft_model::catalog::{
    ConfigKey, EXCLUDED_PORTS_META, PERMISSIVE_META, REDIRECTED_PORTS_META, STABLE_PORTS_META, ServiceKind,
};
use weft_model::names::namespace::{DEFAULT, split};
use weft_model::registration::transparent::BIND_ADDRESS;
use weft_model::settings::DIRECT_CALLS;

use super::containers::listed;
use super::ports::{Port, Ports};
use super::selection::{Selection, ServiceIndex, cluster_ip, load_balancer};
use super::workload::{Gateway, WanAddress};
use super::{NodeState, PUBLIC_PORT, Place, Pod, Workload, upstreams};
use crate::catalog::{Instance, in_namespace_of};
use crate::cluster::Cluster;
use crate::kubernetes::resource::SERVICE_ACCOUNT;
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
/// # Errors
/// The pod must not be registered. Anybody can give a pod the label of the webhook, so its checks are repeated.
pub(crate) fn register(
    settings: &Settings,
    cluster: &Cluster,
    [index, former]: [&ServiceIndex; 2],
    key: &Key,
    pod: &Pod,
) -> Result<Registration, String> {
    let Some(place) =
        pod.place.as_ref().filter(|_| settings.watches(&key.namespace) && pod.node_state() != Some(NodeState::Left))
    else {
        return Ok(Registration::default());
    };
    let namespace = cluster.mesh_namespace(settings, &key.namespace);
    let namespace = namespace
        .ok_or("the pod has a proxy, but its namespace is not in the mesh: label the namespace, or restart the pod")?;
    let workload = pod.workload.as_ref()?;
    let name = workload.service(
        settings,
        namespace,
        cluster.get(&SERVICE_ACCOUNT, &Key::new(&key.namespace, &workload.account)),
    )?;
    cluster.may_configure(settings, &key.namespace, &name)?;
    let services = index.selecting(&key.namespace, &pod.labels);
    let mut meta = workload.meta.clone();
    // The controller has the permission for this key, and the author of a pod has not.
    meta.remove(PERMISSIVE_META);
    let own = [("k8s-namespace", &key.namespace), ("pod-name", &key.name), (POD_UID_META, &pod.uid)];
    meta.extend(own.map(|(key, value)| (key.to_owned(), value.clone())));
    let common = json!({"Service": name, "Address": place.address, "Tags": workload.tags, "Meta": meta});
    let common = in_namespace_of(&name, common);
    let (mirror, name_there) = split(&name);
    let node = names::node(&settings.cluster, &place.node);
    let instance = |id, service| Instance::new((&node, &place.node_address), id, service, pod.is_ready);
    let proxy_id = names::proxy(&key.namespace, &key.name);
    if let Some(gateway) = &workload.gateway {
        let mut service = self::gateway(common, gateway, place, &services);
        if workload.metrics_port.is_some() {
            service["Proxy"] = json!({"Expose": {"Paths": workload.exposed_paths()}});
        }
        return Ok(Registration { instances: vec![instance(proxy_id, service)], group: None });
    }
    let mut with_former = [services.clone(), former.selecting(&key.namespace, &pod.labels)].concat();
    with_former.sort_by_cached_key(|service| service.age());
    let ports = Ports::of(workload, name_there, &with_former);
    let id = names::instance(&key.namespace, &key.name);
    let mut sidecar = with_ports(common.clone(), &ports, |port| port.public, PUBLIC_PORT);
    sidecar["Tags"] = tags(settings, (key, pod), workload, &services);
    let is_joining = workload.on_node == Some(NodeState::Joining);
    if workload.is_transparent && !is_joining {
        sidecar["Meta"][REDIRECTED_PORTS_META] = json!(listed(ports.redirected(workload)));
    }
    if workload.is_transparent && openings::is_permissive(settings, namespace) {
        sidecar["Meta"][PERMISSIVE_META] = json!("true");
    }
    if !workload.excluded_ports.is_empty() {
        sidecar["Meta"][EXCLUDED_PORTS_META] = json!(listed(workload.excluded_ports.iter().copied()));
    }
    if workload.has_spare_ports && ports.all.len() > 1 {
        sidecar["Meta"][STABLE_PORTS_META] = json!("true");
    }
    if mirror != DEFAULT {
        sidecar["Meta"][ISOLATED] = json!("true");
    }
    if pod.is_terminating {
        sidecar["Meta"][TERMINATING] = json!("true");
    }
    let has_port = ports.default != 0;
    if !has_port || is_joining {
        sidecar["Meta"][OUTBOUND_ONLY] = json!("true");
    }
    let upstreams = workload.upstreams.iter().map(|it| upstreams::registered(it, mirror, &cluster.owners)).collect();
    let mut workload = workload.clone();
    workload.upstreams = upstreams;
    let workload = &workload;
    sidecar["Kind"] = json!("connect-proxy");
    sidecar["Service"] = json!(format!("{name}-sidecar-proxy"));
    sidecar["Proxy"] = proxy(workload, (&name, &id), &ports, if is_joining { &[] } else { &services });
    if is_joining {
        sidecar["Proxy"]["Config"][DIRECT_CALLS.about.key] = json!(false);
    }
    if workload.has_ipv6 && place.addresses().any(|address| address.is_ipv6()) {
        listen_on_both_families(&mut sidecar, place);
    }
    let application = with_ports(common, &ports, |port| port.number, 0);
    let selections =
        services.iter().map(|service| Selection::of(&settings.cluster, service, workload, &ports)).collect();
    Ok(Registration {
        instances: vec![instance(id, application), instance(proxy_id, sidecar)],
        group: workload.on_node.is_none_or(NodeState::gets_calls).then(|| Group {
            namespace: key.namespace.clone(),
            service: name,
            ports,
            selections,
            has_port,
        }),
    })
}

fn listen_on_both_families(sidecar: &mut Value, place: &Place) {
    sidecar["Proxy"]["Config"][BIND_ADDRESS] = json!("0.0.0.0");
    sidecar["Proxy"]["Config"][ConfigKey::ListenIpv6.as_str()] = json!(true);
    if let Some(address) = place.second_address {
        let port = sidecar["Port"].clone();
        let port = crate::kubernetes::items(&sidecar["Ports"])
            .iter()
            .find(|it| it["Default"] == true)
            .map_or(port, |it| it["Port"].clone());
        sidecar["TaggedAddresses"][if address.is_ipv6() { "lan_ipv6" } else { "lan_ipv4" }] =
            json!({"Address": address, "Port": port});
    }
}

/// Gives an instance the number that `number` chooses for each port, or else `none`.
fn with_ports(mut service: Value, ports: &Ports, number: fn(&Port) -> u16, none: u16) -> Value {
    if ports.all.len() <= 1 {
        service["Port"] = json!(ports.all.first().map_or(none, number));
    } else {
        let port = |it: &Port| json!({"Name": it.name, "Port": number(it), "Default": it.number == ports.default});
        service["Ports"] = ports.all.iter().map(port).collect();
    }
    service
}

/// The tags of a sidecar: its own, and those by which Services choose it.
fn tags(settings: &Settings, (key, pod): (&Key, &Pod), workload: &Workload, services: &[&Object]) -> Value {
    let place @ (cluster, namespace) = (settings.cluster.as_str(), key.namespace.as_str());
    let own = workload.tags.iter().filter(|tag| !names::is_selection_tag(cluster, tag)).cloned();
    let selected = services.iter().map(|service| names::selected_by(cluster, namespace, service.name()));
    let labels = pod.labels.iter().map(|(key, value)| names::label_tag(place, key, value));
    let ports = workload.declared_ports.named().map(|(name, number)| names::port_tag(place, name, *number));
    own.chain(selected).chain([settings.owner()]).chain(labels).chain(ports).collect()
}

fn proxy(workload: &Workload, (name, id): (&str, &str), ports: &Ports, services: &[&Object]) -> Value {
    // The callers of a headless Service connect to the addresses of its pods.
    let is_dialed_directly = services.iter().any(|service| cluster_ip(service).is_none());
    json!({
        "DestinationServiceName": name,
        "DestinationServiceID": id,
        "LocalServiceAddress": "127.0.0.1",
        // A sidecar has a public listener also if its application has no port. Nothing listens on this one.
        "LocalServicePort": if ports.default == 0 { PUBLIC_PORT - 1 } else { ports.default },
        "Mode": if workload.is_transparent { "transparent" } else { "direct" },
        "TransparentProxy": {"DialedDirectly": is_dialed_directly && workload.is_transparent},
        "Upstreams": workload.upstreams,
        "Expose": {"Paths": workload.exposed_paths()},
    })
}

fn gateway(mut service: Value, gateway: &Gateway, place: &Place, services: &[&Object]) -> Value {
    service["Kind"] = json!(gateway.kind);
    service["Port"] = json!(gateway.port);
    // The other kinds need more than the role of a tenant.
    let is_for_tenants = matches!(gateway.kind, ServiceKind::IngressGateway | ServiceKind::TerminatingGateway);
    if is_for_tenants && service["Namespace"].is_string() {
        service["Meta"][ISOLATED] = json!("true");
    }
    let Some((source, port)) = &gateway.wan else { return service };
    let address = match source {
        WanAddress::Static(address) => Some(address.as_str()),
        WanAddress::Node => Some(place.node_address.as_str()),
        WanAddress::Service => services.first().and_then(|service| match service.spec["type"].as_str() {
            Some("LoadBalancer") => load_balancer(service).next(),
            Some("NodePort") => Some(place.node_address.as_str()),
            _ => cluster_ip(service),
        }),
    };
    if let Some(address) = address {
        service["TaggedAddresses"] = json!({"wan": {"Address": address, "Port": port}});
    }
    service
}

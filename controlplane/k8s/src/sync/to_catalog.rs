//! The loop that registers Services in the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use weft_model::names::namespace::DEFAULT;

use crate::catalog::{AUDIT_PAUSE, Catalog, Instance, in_namespace_of};
use crate::cluster::Cluster;
use crate::controller::Context;
use crate::endpoints::Groups;
use crate::kubernetes::api::{NodeAddressType, NodeStatus, Service, ServicePort, ServiceType, SliceEndpoint};
use crate::kubernetes::resource::{NODE, SERVICE};
use crate::kubernetes::watch::{changes, in_namespace};
use crate::kubernetes::{Key, Object};
use crate::names::SYNCED_LABEL;
use crate::pod::annotations::{Annotations, SERVICE_NAME, expected};
use crate::report::Problem;
use crate::settings::{NodePortAddresses, Settings, may_use};

const SYNC: &str = "consul.hashicorp.com/service-sync";
const PORT: &str = "consul.hashicorp.com/service-port";
const WEIGHT: &str = "consul.hashicorp.com/service-weight";
/// The label of an EndpointSlice with the name of its Service.
const SLICE_OF: &str = "kubernetes.io/service-name";

/// An address under which a Service is registered.
struct Endpoint<'a> {
    address: &'a str,
    port: u16,
    is_ready: bool,
}

/// The full name of a Service in the catalog; `None` if it is not copied.
pub(crate) fn synced_name(settings: &Settings, cluster: &Cluster, service: &Service) -> Result<Option<String>, String> {
    let sync = &settings.sync;
    let annotations = Annotations(service.annotations());
    let namespace = service.namespace();
    // Copies from the catalog are never synced back, and weft's own Services only if their annotation asks for it.
    let is_copy = service.label(SYNCED_LABEL).is_some();
    let is_own = namespace == settings.namespace && service.label("app.kubernetes.io/name") == Some("weft");
    if !sync.to_catalog
        || is_copy
        || !sync.namespaces.contains(namespace)
        || !annotations.switch(SYNC)?.unwrap_or(sync.default && !is_own)
    {
        return Ok(None);
    }

    let suffix = if sync.adds_namespace_suffix { format!("-{namespace}") } else { String::new() };
    let derived = format!("{}{}{suffix}", sync.catalog_prefix, service.name());
    let name = annotations.text(SERVICE_NAME).unwrap_or(&derived);
    if name.eq_ignore_ascii_case("consul") {
        return Err(format!(
            "\"consul\" is the name of the servers in the catalog: choose another one with the annotation {SERVICE_NAME}"
        ));
    }
    let Some(in_namespace) = cluster.namespace(namespace) else { return Ok(None) };
    may_use(in_namespace, name).map(|()| Some(cluster.service_name(settings, namespace, name)))
}

/// The catalog instances of a Service, one per address and port; none if it is not synced. `slices` are its
/// EndpointSlices. Fails if an annotation is invalid, or if the namespace may not use the service's name.
fn instances(
    settings: &Settings,
    cluster: &Cluster,
    service: &Service,
    slices: &[&Object],
) -> Result<Vec<Instance>, String> {
    let sync = &settings.sync;
    let annotations = Annotations(service.annotations());
    let namespace = service.namespace();
    let Some(name) = synced_name(settings, cluster, service)? else { return Ok(Vec::new()) };
    cluster.may_configure(settings, namespace, &name)?;

    let weight = annotations.number::<std::num::NonZero<u16>>(WEIGHT, "a weight from 1 to 65535")?.map_or(1, u16::from);
    let mut meta = annotations.meta();
    meta.insert("external-k8s-ns".to_owned(), namespace.to_owned());
    meta.insert("k8s-service-name".to_owned(), service.name().to_owned());
    let tags: Vec<_> =
        std::iter::once(sync.tag.clone()).filter(|tag| !tag.is_empty()).chain(annotations.tags()).collect();

    let mut unique = BTreeMap::<_, bool>::new();
    for endpoint in endpoints(settings, cluster, service, slices)? {
        // Several pods can share the address of their node.
        *unique.entry((endpoint.address, endpoint.port)).or_default() |= endpoint.is_ready;
    }

    let node = format!("{}-sync", settings.cluster);
    let is_mirrored = cluster.mirror(settings, namespace) != DEFAULT;
    let weights = json!({"Passing": weight, "Warning": 1});
    let mut instances = Vec::new();
    // While a service moves between mesh namespaces, it is registered under its name in `default` too.
    for name in std::iter::once(name.as_str()).chain(cluster.owners.former_name(&name)) {
        for (&(address, port), &is_ready) in &unique {
            let mut definition = json!({
                "Service": name, "Address": address, "Port": port, "Tags": tags, "Meta": meta, "Weights": weights,
            });
            if is_mirrored {
                definition = in_namespace_of(name, definition);
            }
            let id = format!("{namespace}.{}_{address}_{port}", service.name());
            instances.push(Instance::new(&node, "127.0.0.1", id, definition, is_ready));
        }
    }
    Ok(instances)
}

/// The port of a Service that is registered: the one that its annotation names, or else its first one.
struct ChosenPort<'a> {
    declared: Option<&'a ServicePort>,
    /// The number in the annotation, or else 0. It is registered as it is if the Service has no such port.
    fallback: u16,
}

impl<'a> ChosenPort<'a> {
    fn of(service: &'a Service) -> Result<Self, String> {
        let ports = &service.spec.ports;
        let Some(chosen) = Annotations(service.annotations()).text(PORT) else {
            return Ok(Self { declared: ports.first(), fallback: 0 });
        };

        let number = chosen.parse::<u16>().ok();
        let declared = ports.iter().find(|port| port.name == chosen || Some(port.number) == number);
        if declared.is_none() && number.is_none() {
            return Err(expected(PORT, "a number, or the name of a port of the Service", chosen));
        }
        Ok(Self { declared, fallback: number.unwrap_or_default() })
    }

    fn on_service(&self) -> u16 {
        self.declared.map_or(self.fallback, |port| port.number)
    }

    fn on_node(&self) -> u16 {
        self.declared.and_then(|port| port.node_port).unwrap_or(self.fallback)
    }

    fn on_pods(&self, slice: &Object) -> u16 {
        let Some(port) = self.declared else { return self.fallback };
        let target = slice.ports.iter().find(|target| target.name == port.name);
        target.and_then(|target| target.number).unwrap_or(self.fallback)
    }
}

/// The addresses under which a Service is registered: its external IPs, or else those that its type implies.
fn endpoints<'a>(
    settings: &Settings,
    cluster: &'a Cluster,
    service: &'a Service,
    slices: &[&'a Object],
) -> Result<Vec<Endpoint<'a>>, String> {
    let port = ChosenPort::of(service)?;
    let pods = || slices.iter().flat_map(|slice| &slice.endpoints);

    // An address of the whole Service is ready if any pod is.
    let any_ready = pods().any(SliceEndpoint::is_ready);
    let of_service = |address| Endpoint { address, port: port.on_service(), is_ready: any_ready };
    if !service.spec.external_ips.is_empty() {
        return Ok(service.spec.external_ips.iter().map(String::as_str).map(of_service).collect());
    }

    let mut endpoints = Vec::new();
    match service.spec.kind {
        ServiceType::LoadBalancer => endpoints.extend(service.load_balancer().map(of_service)),
        ServiceType::NodePort => {
            for pod in pods() {
                if let Some(node) = cluster.nodes.get(&Key::new("", &pod.node_name))
                    && let Some(address) = node_address(node, settings.sync.node_port_addresses)
                {
                    endpoints.push(Endpoint { address, port: port.on_node(), is_ready: pod.is_ready() });
                }
            }
        }
        ServiceType::ClusterIp if settings.sync.cluster_ip_services => {
            for slice in slices {
                for pod in &slice.endpoints {
                    let Some(address) = pod.addresses.first() else { continue };
                    endpoints.push(Endpoint { address, port: port.on_pods(slice), is_ready: pod.is_ready() });
                }
            }
        }
        ServiceType::ClusterIp | ServiceType::ExternalName | ServiceType::Other(_) => {}
    }
    Ok(endpoints)
}

fn node_address(node: &NodeStatus, wanted: NodePortAddresses) -> Option<&str> {
    let external = node.address(&NodeAddressType::External);
    let internal = node.address(&NodeAddressType::Internal);
    match wanted {
        NodePortAddresses::ExternalOnly => external,
        NodePortAddresses::ExternalFirst => external.or(internal),
        NodePortAddresses::InternalOnly => internal,
    }
}

/// The registrations of all Services, which follow the cluster change by change.
#[derive(Default)]
struct Services {
    cluster: Cluster,
    /// The Services that select pods with sidecars, which are in the catalog already.
    meshed: BTreeSet<Key>,
    /// The EndpointSlices of each Service.
    slices: BTreeMap<Key, BTreeSet<Key>>,
    invalid: BTreeMap<Key, String>,
}

impl Services {
    fn update(&mut self, settings: &Settings, cluster: Cluster, meshed: Option<BTreeSet<Key>>, catalog: &mut Catalog) {
        let mut keys = self.affected(&cluster);
        if let Some(meshed) = meshed {
            keys.extend(meshed.symmetric_difference(&self.meshed).cloned());
            self.meshed = meshed;
        }

        for key in keys {
            self.invalid.remove(&key);
            match self.instances_of(settings, &cluster, &key) {
                Ok(instances) => catalog.set(&key, instances),
                Err(why) => {
                    catalog.set(&key, Vec::new());
                    self.invalid.insert(key, why);
                }
            }
        }
        self.cluster = cluster;
    }

    /// A Service has no instances if it is gone, or if its pods are in the catalog already.
    fn instances_of(&self, settings: &Settings, cluster: &Cluster, key: &Key) -> Result<Vec<Instance>, String> {
        let Some(service) = cluster.service(key) else { return Ok(Vec::new()) };
        if self.meshed.contains(key) {
            return Ok(Vec::new());
        }

        let slice_keys = self.slices.get(key).into_iter().flatten();
        let slices: Vec<&Object> =
            slice_keys.filter_map(|slice| cluster.synced_slices.get(slice)).map(Arc::as_ref).collect();
        instances(settings, cluster, service, &slices)
    }

    /// Returns the Services whose instances may differ in a new version of the cluster, and updates the index of their slices.
    fn affected(&mut self, cluster: &Cluster) -> BTreeSet<Key> {
        let before = &self.cluster;
        let mut keys: BTreeSet<_> = changes(&before.services, &cluster.services).map(|(key, ..)| key.clone()).collect();

        let service_of = |slice: &Object| Some(Key::new(slice.namespace(), slice.label(SLICE_OF)?));
        for (key, old, new) in changes(&before.synced_slices, &cluster.synced_slices) {
            if let Some(service) = old.and_then(service_of) {
                let mut slices = self.slices.remove(&service).unwrap_or_default();
                slices.remove(key);
                if !slices.is_empty() {
                    self.slices.insert(service.clone(), slices);
                }
                keys.insert(service);
            }
            if let Some(service) = new.and_then(service_of) {
                self.slices.entry(service.clone()).or_default().insert(key.clone());
                keys.insert(service);
            }
        }

        for (namespace, ..) in changes(&before.namespaces, &cluster.namespaces) {
            keys.extend(in_namespace(&cluster.services, &namespace.name).map(|(key, _)| key.clone()));
        }

        // Kubernetes namespaces own service names. A change of these owners can affect any Service.
        if cluster.has_other_owners(before) {
            keys.extend(cluster.services.keys().cloned());
        } else if cluster.differs(before, [&NODE]) {
            let on_nodes = cluster.services.iter().filter(|(_, service)| service.spec.kind == ServiceType::NodePort);
            keys.extend(on_nodes.map(|(key, _)| key.clone()));
        }
        keys
    }
}

/// Registers the Services. With the sync turned off, the loop removes what it has registered before.
pub(crate) async fn run(
    context: Context,
    mut cluster: watch::Receiver<Cluster>,
    mut groups: watch::Receiver<Option<Arc<Groups>>>,
) {
    let mut catalog = Catalog::new(context.servers.clone(), &context.settings.cluster, "sync");
    let mut retries = context.retries("sync to the catalog");
    let mut services = Services::default();
    let mut next_audit = Instant::now() + AUDIT_PAUSE;
    let mut has_new_groups = groups.wait_for(Option::is_some).await.is_ok();

    loop {
        // The Services that select pods with sidecars; `None` if the groups of pods are unchanged.
        let mut meshed = None;
        if has_new_groups {
            has_new_groups = false;
            let latest = groups.borrow_and_update().clone().unwrap_or_default();
            meshed = Some(meshed_services(&latest));
        }
        let current = cluster.borrow_and_update().clone();
        services.update(&context.settings, current, meshed, &mut catalog);

        let round = async {
            if next_audit <= Instant::now() {
                catalog.audit().await?;
                next_audit = Instant::now() + AUDIT_PAUSE;
            }
            catalog.write().await
        };
        if let Err(error) = round.await {
            retries.failed(error).await;
            continue;
        }
        retries.succeeded();
        if !context.settings.sync.to_catalog {
            return std::future::pending().await;
        }

        let problem = |(key, why)| Some(Problem::of(SERVICE, services.cluster.service(key)?, why));
        let problems = services.invalid.iter().chain(catalog.refusals()).filter_map(problem).collect();
        context.reporter.set("Services copied to the catalog", catalog.owners(), problems);
        tokio::select! {
            changed = cluster.changed() => if changed.is_err() { return },
            Ok(()) = groups.changed() => has_new_groups = true,
            () = sleep_until(next_audit) => {}
        }
    }
}

/// The Services that select pods with sidecars.
fn meshed_services(groups: &Groups) -> BTreeSet<Key> {
    let mut services = BTreeSet::new();
    for group in groups.pods.keys() {
        services.extend(group.selections.iter().map(|selection| Key::new(&group.namespace, &selection.service)));
    }
    services
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::testing::{cluster, settings, text};

    const AROUND: &str = "
{kind: Namespace, metadata: {name: shop}}
---
{kind: Node, metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 10.0.0.1}]}}
---
{kind: Node, metadata: {name: n2}, status: {addresses: [{type: InternalIP, address: 10.0.0.2}, {type: ExternalIP, address: 203.0.113.2}]}}
---
kind: EndpointSlice
metadata: {name: db-1, namespace: shop}
ports: [{name: admin, port: 9091}, {name: sql, port: 5433}]
endpoints:
  - {addresses: [10.1.0.1], nodeName: n1, conditions: {ready: true}}
  - {addresses: [10.1.0.2], nodeName: n1, conditions: {ready: false}}
  - {addresses: [10.1.0.3], nodeName: n2, conditions: {ready: false}}
";

    /// The name, address and port of each instance of the Service `db` with these fields.
    fn registered(metadata: &str, spec: &str) -> Result<Vec<String>, String> {
        let ports = "[{name: sql, port: 5432, nodePort: 30432}, {name: admin, port: 9090, nodePort: 30090}]";
        let status = "{loadBalancer: {ingress: [{hostname: lb.example}]}}";
        let service = format!(
            "{{kind: Service, metadata: {{name: db, namespace: shop, {metadata}}}, spec: {{ports: {ports}, {spec}}}, status: {status}}}"
        );
        let cluster = cluster(&format!("{AROUND}---\n{service}"));
        let slices: Vec<_> = cluster.synced_slices.values().map(|slice| &**slice).collect();
        let found = instances(&settings(), &cluster, cluster.service(&Key::new("shop", "db")).unwrap(), &slices)?;
        let line = |it: Value| format!("{} {}:{}", text(&it["Service"]), text(&it["Address"]), it["Port"]);
        Ok(found.iter().map(|instance| line(serde_json::from_str(&instance.service).unwrap())).collect())
    }

    #[test]
    fn each_type_of_service_has_its_addresses() {
        let pods = ["db-shop 10.1.0.1:5433", "db-shop 10.1.0.2:5433", "db-shop 10.1.0.3:5433"];
        assert_eq!(registered("", "type: ClusterIP").unwrap(), pods);
        assert_eq!(registered("", "type: NodePort").unwrap(), ["db-shop 10.0.0.1:30432", "db-shop 203.0.113.2:30432"]);
        assert_eq!(registered("", "type: LoadBalancer").unwrap(), ["db-shop lb.example:5432"]);
        assert_eq!(registered("", "type: NodePort, externalIPs: [192.0.2.1]").unwrap(), ["db-shop 192.0.2.1:5432"]);
        assert!(registered("", "type: ExternalName").unwrap().is_empty());
    }

    #[test]
    fn annotations_choose_the_name_and_the_port() {
        let with = |pairs: &str, kind: &str| registered(&format!("annotations: {{{pairs}}}"), &format!("type: {kind}"));
        assert_eq!(with(&format!("{SERVICE_NAME}: sql, {PORT}: admin"), "ClusterIP").unwrap()[0], "sql 10.1.0.1:9091");
        assert_eq!(with(&format!("{PORT}: '443'"), "LoadBalancer").unwrap(), ["db-shop lb.example:443"]);
        assert!(with(&format!("{SYNC}: 'false'"), "ClusterIP").unwrap().is_empty());
        assert!(with(&format!("{PORT}: web"), "ClusterIP").unwrap_err().contains(PORT));
        assert!(with(&format!("{SYNC}: maybe"), "ClusterIP").unwrap_err().contains("true or false"));
        assert!(with(&format!("{SERVICE_NAME}: Consul"), "ClusterIP").unwrap_err().contains("name of the servers"));
    }

    #[test]
    fn a_copy_from_the_catalog_is_not_copied_back() {
        assert!(registered(&format!("labels: {{{SYNCED_LABEL}: other}}"), "type: ClusterIP").unwrap().is_empty());
    }
}

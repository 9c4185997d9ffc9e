//! The loop that registers Services in the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use weft_model::names::namespace::DEFAULT;

use crate::catalog::{AUDIT_PAUSE, Catalog, Instance, in_namespace_of};
use crate::cluster::Cluster;
use crate::controller::Context;
use crate::endpoints::Groups;
use crate::kubernetes::resource::{ENDPOINT_SLICE, NAMESPACE, NODE, SERVICE};
use crate::kubernetes::watch::{changes, in_namespace};
use crate::kubernetes::{Key, Object, items, text};
use crate::names::SYNCED_LABEL;
use crate::pod::annotations::{Annotations, SERVICE_NAME, expected};
use crate::pod::selection::load_balancer;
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
    port: u64,
    is_ready: bool,
}

/// The full name of a Service in the catalog; `None` if it is not copied.
pub(crate) fn synced_name(settings: &Settings, cluster: &Cluster, service: &Object) -> Result<Option<String>, String> {
    let sync = &settings.sync;
    let annotations = Annotations(service.annotations());
    let namespace = service.namespace();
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

/// The instances of a Service. `slices` are its EndpointSlices.
fn instances(
    settings: &Settings,
    cluster: &Cluster,
    service: &Object,
    slices: &[&Object],
) -> Result<Vec<Instance>, String> {
    let sync = &settings.sync;
    let annotations = Annotations(service.annotations());
    let namespace = service.namespace();
    let Some(name) = synced_name(settings, cluster, service)? else { return Ok(Vec::new()) };
    cluster.may_configure(settings, namespace, &name)?;
    let weight = annotations.number::<std::num::NonZero<u16>>(WEIGHT, "a weight from 1 to 65535")?.map_or(1, u16::from);
    let mut meta = annotations.meta();
    meta.extend(
        [("external-k8s-ns", namespace), ("k8s-service-name", service.name())]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    let tags: Vec<_> =
        std::iter::once(sync.tag.clone()).filter(|tag| !tag.is_empty()).chain(annotations.tags()).collect();
    let mut unique = BTreeMap::<_, bool>::new();
    for endpoint in endpoints(settings, cluster, service, slices)? {
        // Several pods can share the address of their node.
        *unique.entry((endpoint.address, endpoint.port)).or_default() |= endpoint.is_ready;
    }
    let node = format!("{}-sync", settings.cluster);
    let is_mirrored = cluster.mirror(settings, namespace) != DEFAULT;
    let instance = |name: &str, (&(address, port), &is_ready): (&(&str, u64), &bool)| {
        let weights = json!({"Passing": weight, "Warning": 1});
        let definition =
            json!({"Service": name, "Address": address, "Port": port, "Tags": tags, "Meta": meta, "Weights": weights});
        Instance::new(
            (&node, "127.0.0.1"),
            format!("{namespace}.{}_{address}_{port}", service.name()),
            if is_mirrored { in_namespace_of(name, definition) } else { definition },
            is_ready,
        )
    };
    let names = std::iter::once(name.as_str()).chain(cluster.owners.former_name(&name));
    Ok(names.flat_map(|name| unique.iter().map(move |endpoint| instance(name, endpoint))).collect())
}

fn endpoints<'a>(
    settings: &Settings,
    cluster: &'a Cluster,
    service: &'a Object,
    slices: &[&'a Object],
) -> Result<Vec<Endpoint<'a>>, String> {
    let ports = items(&service.spec["ports"]);
    let chosen = Annotations(service.annotations()).text(PORT);
    let number = chosen.and_then(|chosen| chosen.parse::<u16>().ok()).map(u64::from);
    let port = match chosen {
        Some(chosen) => ports.iter().find(|port| port["name"] == chosen || port["port"].as_u64() == number),
        None => ports.first(),
    };
    if let (Some(chosen), None, None) = (chosen, port, number) {
        return Err(expected(PORT, "a number, or the name of a port of the Service", chosen));
    }
    // A number that is no port of the Service is registered as it is.
    let port = port.unwrap_or(&Value::Null);
    let or_chosen = |value: &Value| value.as_u64().or(number).unwrap_or_default();
    let is_ready = |endpoint: &Value| endpoint["conditions"]["ready"] != false;
    let pods =
        || slices.iter().flat_map(|slice| items(&slice.endpoints).iter().map(move |endpoint| (*slice, endpoint)));
    let any_ready = pods().any(|(_, endpoint)| is_ready(endpoint));
    let outer = |address| Endpoint { address, port: or_chosen(&port["port"]), is_ready: any_ready };
    let external = items(&service.spec["externalIPs"]);
    Ok(match text(&service.spec["type"]) {
        _ if !external.is_empty() => external.iter().map(text).map(outer).collect(),
        "LoadBalancer" => load_balancer(service).map(outer).collect(),
        "NodePort" => {
            let on_node = |(_, endpoint): (_, &Value)| {
                let node = cluster.get(&NODE, &Key::new("", text(&endpoint["nodeName"])))?;
                let address = node_address(node, settings.sync.node_port_addresses)?;
                Some(Endpoint { address, port: or_chosen(&port["nodePort"]), is_ready: is_ready(endpoint) })
            };
            pods().filter_map(on_node).collect()
        }
        "ClusterIP" if settings.sync.cluster_ip_services => {
            let of_pod = |(slice, endpoint): (&'a Object, &'a Value)| {
                let target = items(&slice.ports)
                    .iter()
                    .find(|target| !port.is_null() && text(&target["name"]) == text(&port["name"]));
                let port = or_chosen(target.map_or(&Value::Null, |target| &target["port"]));
                Some(Endpoint { address: endpoint["addresses"][0].as_str()?, port, is_ready: is_ready(endpoint) })
            };
            pods().filter_map(of_pod).collect()
        }
        _ => Vec::new(),
    })
}

fn node_address(node: &Object, wanted: NodePortAddresses) -> Option<&str> {
    let of = |kind: &str| items(&node.status["addresses"]).iter().find(|it| it["type"] == kind)?["address"].as_str();
    match wanted {
        NodePortAddresses::ExternalOnly => of("ExternalIP"),
        NodePortAddresses::ExternalFirst => of("ExternalIP").or_else(|| of("InternalIP")),
        NodePortAddresses::InternalOnly => of("InternalIP"),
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
            let slices =
                self.slices.get(&key).into_iter().flatten().filter_map(|slice| cluster.get(&ENDPOINT_SLICE, slice));
            let service = cluster.get(&SERVICE, &key).filter(|_| !self.meshed.contains(&key));
            self.invalid.remove(&key);
            let found = service
                .map_or(Ok(Vec::new()), |service| instances(settings, &cluster, service, &slices.collect::<Vec<_>>()));
            catalog.set(&key, found.map_err(|why| self.invalid.insert(key.clone(), why)).unwrap_or_default());
        }
        self.cluster = cluster;
    }

    fn affected(&mut self, cluster: &Cluster) -> BTreeSet<Key> {
        let tables = |kind| (self.cluster.table(kind), cluster.table(kind));
        let services = tables(&SERVICE);
        let slices = tables(&ENDPOINT_SLICE);
        let namespaces = tables(&NAMESPACE);
        let mut keys: BTreeSet<_> = changes(&services.0, &services.1).map(|(key, ..)| key.clone()).collect();
        let service_of = |slice: &Object| Some(Key::new(slice.namespace(), slice.label(SLICE_OF)?));
        for (key, old, new) in changes(&slices.0, &slices.1) {
            if let Some(service) = old.and_then(service_of) {
                let mut own = self.slices.remove(&service).unwrap_or_default();
                own.remove(key);
                self.slices.extend((!own.is_empty()).then(|| (service.clone(), own)));
                keys.insert(service);
            }
            if let Some(service) = new.and_then(service_of) {
                self.slices.entry(service.clone()).or_default().insert(key.clone());
                keys.insert(service);
            }
        }
        for (namespace, ..) in changes(&namespaces.0, &namespaces.1) {
            keys.extend(in_namespace(&services.1, &namespace.name).map(|(key, _)| key.clone()));
        }
        if cluster.has_other_owners(&self.cluster) {
            keys.extend(services.1.keys().cloned());
        } else if cluster.differs(&self.cluster, [&NODE]) {
            keys.extend(
                services.1.iter().filter(|(_, service)| service.spec["type"] == "NodePort").map(|(key, _)| key.clone()),
            );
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
        let meshed = std::mem::take(&mut has_new_groups).then(|| {
            let groups = groups.borrow_and_update().clone().unwrap_or_default();
            groups
                .pods
                .keys()
                .flat_map(|group| group.selections.iter().map(|it| Key::new(&group.namespace, &it.service)))
                .collect()
        });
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
        let problem = |(key, why)| Some(Problem::of(SERVICE, services.cluster.get(&SERVICE, key)?, why));
        let problems = services.invalid.iter().chain(catalog.refusals()).filter_map(problem).collect();
        context.reporter.set("Services copied to the catalog", catalog.owners(), problems);
        tokio::select! {
            changed = cluster.changed() => if changed.is_err() { return },
            Ok(()) = groups.changed() => has_new_groups = true,
            () = sleep_until(next_audit) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, settings};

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
        let slices: Vec<_> = cluster.all(&ENDPOINT_SLICE).map(|slice| &**slice).collect();
        let found = instances(&settings(), &cluster, cluster.get(&SERVICE, &Key::new("shop", "db")).unwrap(), &slices)?;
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

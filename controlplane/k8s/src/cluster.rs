//! What the controller knows of the Kubernetes cluster: one value that the watches replace, and the loops read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use weft_model::names::namespace::{DEFAULT, join};

use crate::config::kinds::{CUSTOM_KINDS, CustomKind};
use crate::kubernetes::api::{
    BackendTlsPolicy, Gateway, GatewayClass, Ingress, IngressClass, NodeStatus, ReferenceGrant, RouteObject, Service,
};
use crate::kubernetes::resource::{
    BACKEND_TLS_POLICY, ENDPOINT_SLICE, GATEWAY, GATEWAY_CLASS, GRPC_ROUTE, HTTP_ROUTE, INGRESS, INGRESS_CLASS,
    NAMESPACE, NODE, POD, REFERENCE_GRANT, SERVICE, SERVICE_ACCOUNT, TCP_ROUTE, TLS_ROUTE, TRAFFIC_POLICY,
};
use crate::kubernetes::watch::{Table, Watch, changes, in_namespace};
use crate::kubernetes::{Key, Kubernetes, Object, Resource};
use crate::lenient;
use crate::names::INJECTED_LABEL;
use crate::owners::Owners;
use crate::owners::mirroring::mirror;
use crate::owners::uses::Subject;
use crate::pod::Pod;
use crate::report::Reporter;
use crate::settings::{Settings, may_use};
use crate::slices::Slice;

/// The objects of the cluster. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Cluster {
    /// The pods that have a proxy.
    pub(crate) pods: Table<Pod>,
    pub(crate) slices: Table<Slice>,
    pub(crate) namespaces: Table<Object>,
    pub(crate) accounts: Table<Object>,
    pub(crate) services: Table<Service>,
    /// The EndpointSlices with all their ports and addresses. Only the sync to the catalog needs them, and `nodes`.
    pub(crate) synced_slices: Table<Object>,
    pub(crate) nodes: Table<NodeStatus>,
    pub(crate) gateway_classes: Table<GatewayClass>,
    pub(crate) gateways: Table<Gateway>,
    pub(crate) routes: BTreeMap<Resource, Table<RouteObject>>,
    pub(crate) tls_policies: Table<BackendTlsPolicy>,
    pub(crate) grants: Table<ReferenceGrant>,
    pub(crate) ingress_classes: Table<IngressClass>,
    pub(crate) ingresses: Table<Ingress>,
    /// weft's own resources. Their specs stay JSON until they are decoded as config entries.
    pub(crate) custom: BTreeMap<Resource, Table<Object>>,
    pub(crate) owners: Arc<Owners>,
}

impl Cluster {
    /// Adds an object to the table that the watch of its kind would fill. Returns whether there is such a table.
    pub(crate) fn add(&mut self, kind: &str, object: Object) -> bool {
        fn insert<T>(table: &mut Table<T>, key: Key, row: T) {
            table.insert(key, Arc::new(row));
        }

        let key = object.key();
        let mut custom = CUSTOM_KINDS.iter().map(|custom| custom.resource).chain([TRAFFIC_POLICY]);
        if let Some(custom) = custom.find(|custom| custom.kind == kind) {
            insert(self.custom.entry(custom).or_default(), key, object);
            return true;
        }
        if let Some(route) = [HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE].into_iter().find(|route| route.kind == kind)
        {
            insert(self.routes.entry(route).or_default(), key, object.into_typed());
            return true;
        }

        match kind {
            "Pod" => insert(&mut self.pods, key, Pod::read(&object.into_typed())),
            "Namespace" => insert(&mut self.namespaces, key, object),
            "ServiceAccount" => insert(&mut self.accounts, key, object),
            "Service" => insert(&mut self.services, key, object.into_typed()),
            "Node" => insert(&mut self.nodes, key, lenient::decode(&object.status)),
            "GatewayClass" => insert(&mut self.gateway_classes, key, object.into_typed()),
            "Gateway" => insert(&mut self.gateways, key, object.into_typed()),
            "BackendTLSPolicy" => insert(&mut self.tls_policies, key, object.into_typed()),
            "IngressClass" => insert(&mut self.ingress_classes, key, object.into_typed()),
            "Ingress" => insert(&mut self.ingresses, key, object.into_typed()),
            "ReferenceGrant" => insert(&mut self.grants, key, object.into_typed()),
            "EndpointSlice" => {
                insert(&mut self.slices, key.clone(), Slice::read(&object));
                insert(&mut self.synced_slices, key, object);
            }
            _ => return false,
        }
        true
    }

    /// The resources of one of weft's own kinds.
    pub(crate) fn resources(&self, kind: &CustomKind) -> impl Iterator<Item = &Arc<Object>> + use<'_> {
        self.custom.get(&kind.resource).into_iter().flat_map(Table::values)
    }

    pub(crate) fn service(&self, key: &Key) -> Option<&Service> {
        self.services.get(key).map(Arc::as_ref)
    }

    pub(crate) fn account(&self, key: &Key) -> Option<&Object> {
        self.accounts.get(key).map(Arc::as_ref)
    }

    pub(crate) fn class_of(&self, gateway: &Gateway) -> Option<&GatewayClass> {
        self.gateway_classes.get(&Key::new("", &gateway.spec.gateway_class_name)).map(Arc::as_ref)
    }

    pub(crate) fn namespace(&self, name: &str) -> Option<&Object> {
        self.namespaces.get(&Key::new("", name)).map(Arc::as_ref)
    }

    /// The namespace with this name, if it belongs to the mesh.
    pub(crate) fn mesh_namespace(&self, settings: &Settings, name: &str) -> Option<&Object> {
        self.namespace(name).filter(|namespace| settings.is_in_mesh(namespace))
    }

    /// The namespace of the mesh for the objects of a namespace.
    pub(crate) fn mirror(&self, settings: &Settings, namespace: &str) -> &str {
        self.namespace(namespace).map_or(DEFAULT, |namespace| mirror(settings, namespace))
    }

    /// The full name of a service that an object of a namespace defines.
    pub(crate) fn service_name(&self, settings: &Settings, namespace: &str, name: &str) -> String {
        join(self.mirror(settings, namespace), name)
    }

    /// Checks that the objects of a namespace may run a service, and write its config entries.
    pub(crate) fn may_configure(&self, settings: &Settings, namespace: &str, service: &str) -> Result<(), String> {
        self.namespace(namespace).map_or(Ok(()), |namespace| may_use(namespace, service))?;
        self.owners.check(settings, namespace, &Subject::Service(service.to_owned()))
    }

    /// Whether names have other owners than in an earlier value.
    pub(crate) fn has_other_owners(&self, earlier: &Self) -> bool {
        self.owners.generation != earlier.owners.generation
    }

    /// Whether the owners of names, or the objects of one of these kinds, differ from those of an earlier value.
    pub(crate) fn differs<'a>(&self, earlier: &Self, kinds: impl IntoIterator<Item = &'a Resource>) -> bool {
        self.has_other_owners(earlier) || kinds.into_iter().any(|kind| self.kind_differs(earlier, kind))
    }

    fn kind_differs(&self, earlier: &Self, kind: &Resource) -> bool {
        match *kind {
            POD => tables_differ(&self.pods, &earlier.pods),
            ENDPOINT_SLICE => tables_differ(&self.synced_slices, &earlier.synced_slices),
            NAMESPACE => tables_differ(&self.namespaces, &earlier.namespaces),
            SERVICE_ACCOUNT => tables_differ(&self.accounts, &earlier.accounts),
            SERVICE => tables_differ(&self.services, &earlier.services),
            NODE => tables_differ(&self.nodes, &earlier.nodes),
            GATEWAY_CLASS => tables_differ(&self.gateway_classes, &earlier.gateway_classes),
            GATEWAY => tables_differ(&self.gateways, &earlier.gateways),
            BACKEND_TLS_POLICY => tables_differ(&self.tls_policies, &earlier.tls_policies),
            INGRESS_CLASS => tables_differ(&self.ingress_classes, &earlier.ingress_classes),
            INGRESS => tables_differ(&self.ingresses, &earlier.ingresses),
            REFERENCE_GRANT => tables_differ(&self.grants, &earlier.grants),
            HTTP_ROUTE | GRPC_ROUTE | TLS_ROUTE | TCP_ROUTE => {
                optional_tables_differ(self.routes.get(kind), earlier.routes.get(kind))
            }
            _ => optional_tables_differ(self.custom.get(kind), earlier.custom.get(kind)),
        }
    }

    /// Whether a namespace has an object of the Gateway API, an Ingress, or one of weft's resources.
    pub(crate) fn has_configuration_in(&self, namespace: &str) -> bool {
        has_rows_in(&self.grants, namespace)
            || has_rows_in(&self.gateways, namespace)
            || has_rows_in(&self.ingresses, namespace)
            || has_rows_in(&self.tls_policies, namespace)
            || self.routes.values().any(|routes| has_rows_in(routes, namespace))
            || self.custom.values().any(|resources| has_rows_in(resources, namespace))
    }
}

fn tables_differ<T: PartialEq>(now: &Table<T>, earlier: &Table<T>) -> bool {
    changes(earlier, now).next().is_some()
}

fn optional_tables_differ<T: PartialEq>(now: Option<&Table<T>>, earlier: Option<&Table<T>>) -> bool {
    match (now, earlier) {
        (Some(now), Some(earlier)) => tables_differ(now, earlier),
        _ => now.is_some() != earlier.is_some(),
    }
}

fn has_rows_in<T>(table: &Table<T>, namespace: &str) -> bool {
    in_namespace(table, namespace).next().is_some()
}

/// Starts the watches, and waits until each has listed its objects: an incomplete list would look like deletions.
pub(crate) async fn watch(
    kubernetes: &Kubernetes,
    settings: &Settings,
    reporter: &Reporter,
    tasks: &mut JoinSet<()>,
) -> watch::Receiver<Cluster> {
    let (sender, receiver) = watch::channel(Cluster::default());
    let mut watches =
        Watches { kubernetes, reporter, tasks, cluster: sender, started: 0, listed: watch::Sender::default() };

    watches.start(NAMESPACE, without_version, |cluster| &mut cluster.namespaces);
    watches.start(SERVICE, |service| without_version(service).into_typed(), |cluster| &mut cluster.services);

    if settings.sync.to_catalog {
        watches.start(ENDPOINT_SLICE, without_version, |cluster| &mut cluster.synced_slices);
        watches.start(NODE, |node| lenient::decode(&node.status), |cluster| &mut cluster.nodes);
    }

    if settings.inject.enabled {
        watches.start(POD, |pod| Pod::read(&pod.into_typed()), |cluster| &mut cluster.pods);
        watches.start(ENDPOINT_SLICE, |slice| Slice::read(&slice), |cluster| &mut cluster.slices);
        watches.start(SERVICE_ACCOUNT, without_version, |cluster| &mut cluster.accounts);
        watches.start(GATEWAY_CLASS, Object::into_typed, |cluster| &mut cluster.gateway_classes);
        watches.start(GATEWAY, Object::into_typed, |cluster| &mut cluster.gateways);
        watches.start(BACKEND_TLS_POLICY, Object::into_typed, |cluster| &mut cluster.tls_policies);
        watches.start(TRAFFIC_POLICY, |object| object, |cluster| cluster.custom.entry(TRAFFIC_POLICY).or_default());
        watches.start(REFERENCE_GRANT, Object::into_typed, |cluster| &mut cluster.grants);
        for kind in [HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE] {
            watches.start(kind, Object::into_typed, move |cluster| cluster.routes.entry(kind).or_default());
        }
        for kind in CUSTOM_KINDS {
            watches.start(
                kind.resource,
                |object| object,
                move |cluster| cluster.custom.entry(kind.resource).or_default(),
            );
        }
    }

    if settings.gateways.ingress.is_some() {
        watches.start(INGRESS_CLASS, Object::into_typed, |cluster| &mut cluster.ingress_classes);
        watches.start(INGRESS, Object::into_typed, |cluster| &mut cluster.ingresses);
    }

    // The wait cannot fail, because `watches` has a sender.
    let _ = watches.listed.subscribe().wait_for(|listed| listed.len() == watches.started).await;
    receiver
}

/// The watches that fill the tables of a [`Cluster`].
struct Watches<'a> {
    kubernetes: &'a Kubernetes,
    reporter: &'a Reporter,
    tasks: &'a mut JoinSet<()>,
    cluster: watch::Sender<Cluster>,
    started: usize,
    /// The numbers of the watches that have published their first list.
    listed: watch::Sender<BTreeSet<usize>>,
}

impl Watches<'_> {
    /// Starts a watch that converts each object with `read`, and keeps the results in the table that `table_of` returns.
    fn start<T: PartialEq + Send + Sync + 'static>(
        &mut self,
        resource: Resource,
        read: fn(Object) -> T,
        table_of: impl Fn(&mut Cluster) -> &mut Table<T> + Send + 'static,
    ) {
        let number = self.started;
        self.started += 1;

        let cluster = self.cluster.clone();
        let listed = self.listed.clone();
        // With a box, the watches of tables of one type share their code.
        let publish: Box<dyn Fn(Table<T>) + Send> = Box::new(move |table| {
            cluster.send_modify(|cluster| *table_of(cluster) = table);
            listed.send_if_modified(|listed| listed.insert(number));
        });

        // The controller needs only the pods that have a proxy.
        let labels = if resource == POD { INJECTED_LABEL } else { "" };
        let watch = Watch { resource, labels, read };
        weft_tasks::spawn_in(self.tasks, watch.run(self.kubernetes.clone(), self.reporter.clone(), publish));
    }
}

/// Without its version, an object is unchanged after a change of fields that the controller does not read.
fn without_version(mut object: Object) -> Object {
    object.metadata.resource_version = None;
    object
}

//! What the controller knows of the Kubernetes cluster: one value that the watches replace, and the loops read.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use weft_model::names::namespace::{DEFAULT, join};

use crate::config::kinds::CUSTOM_KINDS;
use crate::kubernetes::resource::{
    ENDPOINT_SLICE, NAMESPACE, NODE, POD, REFERENCE_GRANT, ROUTING_KINDS, SERVICE, SERVICE_ACCOUNT,
};
use crate::kubernetes::watch::{Table, Watch};
use crate::kubernetes::{Key, Kubernetes, Object, Resource};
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
    /// The other objects, by the plural of their kind.
    pub(crate) objects: BTreeMap<&'static str, Table<Object>>,
    pub(crate) owners: Arc<Owners>,
}

impl Cluster {
    /// The objects of one kind; none if the controller does not watch it.
    pub(crate) fn table(&self, resource: &Resource) -> Table<Object> {
        self.objects.get(resource.plural).cloned().unwrap_or_default()
    }

    pub(crate) fn all(&self, resource: &Resource) -> impl Iterator<Item = &Arc<Object>> + use<'_> {
        self.objects.get(resource.plural).into_iter().flat_map(Table::values)
    }

    pub(crate) fn get(&self, resource: &Resource, key: &Key) -> Option<&Object> {
        self.objects.get(resource.plural)?.get(key).map(|object| &**object)
    }

    pub(crate) fn namespace(&self, name: &str) -> Option<&Object> {
        self.get(&NAMESPACE, &Key::new("", name))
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
        let mut tables =
            kinds.into_iter().map(|kind| (self.objects.get(kind.plural), earlier.objects.get(kind.plural)));
        self.has_other_owners(earlier)
            || tables.any(|(now, then)| {
                now.zip(then).map_or(now.is_some() != then.is_some(), |(now, then)| {
                    !now.ptr_eq(then) && now.diff(then).next().is_some()
                })
            })
    }
}

/// Starts the watches, and waits until each has listed its objects: an incomplete list would look like deletions.
pub(crate) async fn watch(
    kubernetes: &Kubernetes,
    settings: &Settings,
    reporter: &Reporter,
    tasks: &mut JoinSet<()>,
) -> watch::Receiver<Cluster> {
    let (sender, mut receiver) = watch::channel(Cluster::default());
    let mut watches = vec![reduced(NAMESPACE, without_version), reduced(SERVICE, without_version)];
    if settings.sync.to_catalog {
        watches.extend([reduced(ENDPOINT_SLICE, without_version), reduced(NODE, addresses_only)]);
    }
    if settings.inject.enabled {
        watches.push(reduced(SERVICE_ACCOUNT, without_version));
        let routing = ROUTING_KINDS.into_iter().chain([REFERENCE_GRANT]);
        let whole = routing.chain(CUSTOM_KINDS.iter().map(|kind| kind.resource));
        watches.extend(whole.map(|resource| reduced(resource, |object| object)));
        let of_slices = sender.clone();
        let slices = Watch { resource: ENDPOINT_SLICE, labels: "", read: |slice| Slice::read(&slice) };
        tasks.spawn(slices.run(kubernetes.clone(), reporter.clone(), move |table| {
            of_slices.send_modify(|cluster| {
                cluster.slices = table;
                cluster.objects.entry("slices").or_default();
            });
        }));
        let sender = sender.clone();
        let pods = Watch { resource: POD, labels: INJECTED_LABEL, read: |pod| Pod::read(&pod) };
        tasks.spawn(pods.run(kubernetes.clone(), reporter.clone(), move |table| {
            sender.send_modify(|cluster| {
                cluster.pods = table;
                cluster.objects.entry(POD.plural).or_default();
            });
        }));
    }
    let kinds = watches.len() + 2 * usize::from(settings.inject.enabled);
    for watch in watches {
        let sender = sender.clone();
        let plural = watch.resource.plural;
        tasks.spawn(watch.run(kubernetes.clone(), reporter.clone(), move |table| {
            sender.send_modify(|cluster| drop(cluster.objects.insert(plural, table)));
        }));
    }
    // The wait cannot fail, because this function has a sender.
    let _ = receiver.wait_for(|cluster| cluster.objects.len() == kinds).await;
    receiver
}

fn reduced(resource: Resource, read: fn(Object) -> Object) -> Watch<Object> {
    Watch { resource, labels: "", read }
}

/// Without its version, an object is unchanged after a change of fields that the controller does not read.
fn without_version(mut object: Object) -> Object {
    object.metadata.resource_version = None;
    object
}

fn addresses_only(node: Object) -> Object {
    let mut reduced = Object { status: json!({"addresses": node.status["addresses"]}), ..Object::default() };
    reduced.metadata.name = node.metadata.name;
    reduced
}

//! Gives each Service of a linked cluster a name in this one: `api-east` stands for `api` in the datacenter `east`.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};
use weft_model::config_entry::VirtualPort;

use super::linked::RemoteServices;
use crate::cluster::Cluster;
use crate::http::{Error, unless};
use crate::kubernetes::api::Service;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Kubernetes, Object};
use crate::names::{FAILOVER_ANNOTATION, REMOTE_LABEL, is_label};
use crate::settings::Settings;

/// The creation, update or deletion of one Service.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) namespace: Option<Arc<Object>>,
    stored: Option<Object>,
    pub(super) manifest: Option<Value>,
}

pub(super) fn local_key(datacenter: &str, service: &Key) -> Key {
    Key::new(&service.namespace, &format!("{}-{}", service.name, datacenter.replace('_', "-")))
}

/// The changes in the namespaces of the mesh. A Service that somebody else has created is never replaced.
pub(super) fn plan(settings: &Settings, cluster: &Cluster, remote: &RemoteServices) -> Vec<Change> {
    let owner = settings.owner();
    let is_own = |service: &Service| service.label(REMOTE_LABEL) == Some(&owner);
    let metadata = |service: &Service| Object { metadata: service.metadata.clone(), ..Object::default() };

    let mut wanted = BTreeMap::new();
    for ((datacenter, service), remote) in remote {
        let key = local_key(datacenter, service);
        let has_namespace =
            cluster.mesh_namespace(settings, &key.namespace).is_some_and(|found| !found.is_being_deleted());
        if has_namespace && is_label(&key.name) && !remote.ports.is_empty() && cluster.service(&key).is_none_or(is_own)
        {
            wanted.insert(key, (format!("{datacenter}/{}", service.name), &remote.ports));
        }
    }

    let namespace = |key: &Key| cluster.namespaces.get(&Key::new("", &key.namespace)).cloned();
    let mut changes = Vec::new();
    for (key, service) in cluster.services.iter().filter(|(key, service)| is_own(service) && !wanted.contains_key(*key))
    {
        changes.push(Change {
            key: key.clone(),
            namespace: namespace(key),
            stored: Some(metadata(service)),
            manifest: None,
        });
    }
    for (key, (target, ports)) in wanted {
        let stored = cluster.service(&key);
        if stored.is_none_or(|stored| !is_current(stored, &target, ports)) {
            let manifest = Some(manifest(&key, &owner, &target, ports));
            changes.push(Change { namespace: namespace(&key), key, stored: stored.map(metadata), manifest });
        }
    }
    changes
}

fn is_current(stored: &Service, target: &str, ports: &[VirtualPort]) -> bool {
    let stored_ports = stored.tcp_ports().map(|port| (port.number, port.app_protocol.as_ref()));
    stored.annotation(FAILOVER_ANNOTATION) == Some(target)
        && stored_ports.eq(ports.iter().map(|port| (port.port, Some(&port.protocol))))
}

/// A Service without pods, whose calls therefore always fail over.
fn manifest(key: &Key, owner: &str, target: &str, ports: &[VirtualPort]) -> Value {
    let port = |VirtualPort { port, protocol, .. }: &VirtualPort| json!({"name": format!("port-{port}"), "port": port, "appProtocol": protocol});
    json!({
        "metadata": {"name": key.name, "labels": {REMOTE_LABEL: owner}, "annotations": {FAILOVER_ANNOTATION: target}},
        "spec": {"ports": Vec::from_iter(ports.iter().map(port))},
    })
}

impl Change {
    /// A conflict means that the watch has not shown a change yet. The next round sees it.
    pub(super) async fn write(self, kubernetes: Kubernetes) -> Result<(), Error> {
        let written = match (self.stored, self.manifest) {
            (None, Some(manifest)) => kubernetes.create(&SERVICE, &self.key.namespace, manifest).await.map(drop),
            (Some(stored), Some(manifest)) => kubernetes.merge(&SERVICE, &stored, manifest).await.map(drop),
            (Some(stored), None) => kubernetes.delete(&SERVICE, &stored).await,
            (None, None) => Ok(()),
        };
        unless(StatusCode::CONFLICT, written).map(drop)
    }
}

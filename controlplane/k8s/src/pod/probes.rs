//! The probes and lifecycle hooks of a pod with a transparent proxy. The kubelet has no certificate of the mesh, so it
//! calls the prober instead of the application, and for gRPC a path that the sidecar exposes.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::catalog::ExposePath;

use super::CONTAINERS_MAX;
use super::workload::{ContainerPorts, running_containers};
use crate::kubernetes::{items, text};
use crate::prober::{Probe, Scheme};

/// The probes, each with the port for the first container, as in Consul.
const PROBES: [(&str, u16); 3] = [("livenessProbe", 20300), ("readinessProbe", 20400), ("startupProbe", 20500)];
const HOOKS: [&str; 2] = ["/lifecycle/postStart/httpGet", "/lifecycle/preStop/httpGet"];
const HOOKS_PORT: u16 = 20299;

/// The result of rewriting probes.
#[derive(Default)]
pub(super) struct Rewritten {
    pub(super) paths: Vec<ExposePath>,
    pub(super) probes: Vec<Probe>,
}

/// Points the probes and hooks of the containers to the sidecar, except those of the ports that are not redirected.
pub(super) fn rewrite<'a>(containers: impl Iterator<Item = &'a mut Value>, excluded: &[u16]) -> Rewritten {
    let mut rewritten = Rewritten::default();
    for (position, container) in (0..CONTAINERS_MAX).zip(containers) {
        let ports = ContainerPorts::of([&*container]);
        let redirected = |handler: &Value| {
            ports.resolve(&handler["port"]).filter(|port| !excluded.contains(port) && text(&handler["host"]).is_empty())
        };
        for (field, first_port) in PROBES {
            let (Some(probe), listener_port) = (container.get_mut(field), first_port + position) else { continue };
            if let Some(port) = redirected(&probe["grpc"]) {
                probe["grpc"]["port"] = json!(listener_port);
                rewritten.paths.push(grpc(listener_port, port));
            } else if let Some(port) = redirected(&probe["httpGet"]) {
                probe["httpGet"] = rewritten.add(http(&probe["httpGet"], listener_port, port));
            } else if let Some(port) = redirected(&probe["tcpSocket"]) {
                // The sidecar would accept the connection, whatever the state of the application.
                probe.as_object_mut().map(|fields| fields.shift_remove("tcpSocket"));
                let path = "/".to_owned();
                probe["httpGet"] =
                    rewritten.add(Probe { listener_port, scheme: Scheme::Tcp, port, path, ..Probe::default() });
            }
        }
        for pointer in HOOKS {
            let Some(hook) = container.pointer_mut(pointer) else { continue };
            if let Some(port) = redirected(hook) {
                let hook_path = Some(format!("/{:032x}", rand::random::<u128>()));
                *hook = rewritten.add(Probe { hook_path, ..http(hook, HOOKS_PORT, port) });
            }
        }
    }
    rewritten
}

/// The ports of a pod that the kubelet calls.
pub(crate) fn ports(spec: &Value) -> BTreeSet<u16> {
    let mut found = BTreeSet::new();
    for container in running_containers(spec) {
        let probes =
            PROBES.iter().flat_map(|(field, _)| ["grpc", "httpGet", "tcpSocket"].map(|kind| &container[field][kind]));
        let handlers = probes.chain(HOOKS.iter().filter_map(|pointer| container.pointer(pointer)));
        found.extend(handlers.filter_map(|handler| ContainerPorts::of([container]).resolve(&handler["port"])));
    }
    found
}

impl Rewritten {
    /// Returns the `httpGet` by which the kubelet runs the probe.
    fn add(&mut self, probe: Probe) -> Value {
        let handler = json!({"path": probe.hook_path.as_ref().unwrap_or(&probe.path), "port": probe.listener_port});
        self.probes.push(probe);
        handler
    }
}

fn http(handler: &Value, listener_port: u16, port: u16) -> Probe {
    let header = |header: &Value| (text(&header["name"]).to_owned(), text(&header["value"]).to_owned());
    let path = text(&handler["path"]);
    Probe {
        listener_port,
        hook_path: None,
        scheme: if handler["scheme"] == "HTTPS" { Scheme::Https } else { Scheme::Http },
        port,
        path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        headers: items(&handler["httpHeaders"]).iter().map(header).collect(),
    }
}

fn grpc(listener_port: u16, local_path_port: u16) -> ExposePath {
    let path = "/grpc.health.v1.Health/Check".to_owned();
    let protocol = "http2".to_owned();
    ExposePath { listener_port, path, local_path_port, protocol, parsed_from_check: false }
}

//! The probes of a pod with a transparent proxy. The kubelet has no certificate of the mesh, so the sidecar exposes the
//! path of each probe at a port of its own.

use serde_json::{Value, json};
use weft_model::catalog::ExposePath;

use super::CONTAINERS_MAX;
use super::annotations::EXCLUDE_INBOUND_PORTS;
use super::workload::ContainerPorts;
use crate::kubernetes::text;

/// The probes, each with the port for the first container, as in Consul.
const PROBES: [(&str, u16); 3] = [("livenessProbe", 20300), ("readinessProbe", 20400), ("startupProbe", 20500)];

/// The result of rewriting probes.
#[derive(Default)]
pub(super) struct Rewritten {
    pub(super) paths: Vec<ExposePath>,
    pub(super) warnings: Vec<String>,
}

/// Points the probes of the containers to the sidecar, except those of the ports that are not redirected.
pub(super) fn rewrite<'a>(
    containers: impl Iterator<Item = &'a mut Value>,
    excluded: &[u16],
) -> Result<Rewritten, String> {
    let mut rewritten = Rewritten::default();
    for (position, container) in (0..CONTAINERS_MAX).zip(containers) {
        let (name, ports) = (text(&container["name"]).to_owned(), ContainerPorts::of([&*container]));
        for (field, first_port) in PROBES {
            let handlers = container.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten();
            for (kind, handler) in handlers.filter(|(_, handler)| text(&handler["host"]).is_empty()) {
                let Some(port) = ports.resolve(&handler["port"]).filter(|port| !excluded.contains(port)) else {
                    continue;
                };
                let about = format!("the {field} of the container {name}");
                let remedy = format!(
                    "use httpGet without TLS, grpc or exec, or add {port} to the annotation {EXCLUDE_INBOUND_PORTS}"
                );
                let (path, protocol) = match (kind.as_str(), text(&handler["scheme"])) {
                    ("httpGet", "HTTPS") => {
                        return Err(format!("{about} cannot pass the sidecar with HTTPS: {remedy}"));
                    }
                    ("httpGet", _) => (text(&handler["path"]).split('?').next().unwrap_or_default(), "http"),
                    ("grpc", _) => ("/grpc.health.v1.Health/Check", "http2"),
                    _ => {
                        rewritten.warnings.push(format!(
                            "{about} always passes, because the sidecar accepts its connection: {remedy}"
                        ));
                        continue;
                    }
                };
                let listener_port = first_port + position;
                rewritten.paths.push(ExposePath {
                    listener_port,
                    path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
                    local_path_port: port,
                    protocol: protocol.to_owned(),
                    parsed_from_check: false,
                });
                handler["port"] = json!(listener_port);
            }
        }
    }
    Ok(rewritten)
}

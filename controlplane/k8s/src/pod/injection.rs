//! Puts a proxy into a new pod.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::names::namespace::split;
use weft_model::settings::{MESH_GATEWAY_PROGRAM, ProxyProgram};

use super::annotations::{self, Annotations, with_defaults};
use super::containers::{self, Containers, PROXY_USER, Program, variable};
use super::workload::{Gateway, running_containers};
use super::{
    CONTAINERS_MAX, LOGIN_CONTAINER, NodeState, PROXY_CONTAINER, REDIRECT_CONTAINER, Workload, metrics, on_node, probes,
};
use crate::kubernetes::{Labels, Object, items, text};
use crate::names::{GATEWAY_LABEL, INJECT_LABEL, INJECTED_LABEL, NAMESPACE_KEY, ON_NODE};
use crate::owners::mirroring::Mirroring;
use crate::prober::Probe;
use crate::settings::Settings;

/// The containers of the sidecars of other meshes, which redirect the same connections.
const OTHER_SIDECARS: [&str; 4] = ["consul-dataplane", "envoy-sidecar", "linkerd-proxy", "istio-proxy"];

/// What the webhook knows besides the pod.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) namespace: &'a Object,
    pub(crate) account: Option<&'a Object>,
    /// The CA of the controller's certificates.
    pub(crate) controller_ca: &'a str,
}

/// What the webhook does with a pod that it admits.
#[derive(Debug, Default)]
pub(crate) struct Injection {
    /// The changed pod; `None` if the pod gets no proxy.
    pub(crate) pod: Option<Object>,
    pub(crate) warnings: Vec<String>,
}

/// Whether a pod of a namespace in the mesh asks for a proxy, by its own annotations or by the defaults.
pub(crate) fn is_wanted(pod: &Object, namespace: &Object, settings: &Settings) -> Result<bool, String> {
    if pod.label(GATEWAY_LABEL).is_some() {
        return Ok(true);
    }
    let annotations = with_defaults(pod.annotations(), namespace.annotations(), &settings.inject.defaults);
    let is_wanted = Annotations(&annotations).switch(annotations::INJECT)?.unwrap_or_default();
    Ok(is_wanted && pod.label(INJECT_LABEL) != Some("disabled"))
}

/// Whether a pod that exists has no proxy, although a new one would get it.
pub(crate) fn lacks_proxy(pod: &Object, namespace: &Object, settings: &Settings) -> bool {
    pod.label(INJECTED_LABEL).is_none()
        && namespace.name() != settings.namespace
        && pod.spec["hostNetwork"] != true
        && is_wanted(pod, namespace, settings) == Ok(true)
}

/// Adds the proxy to a pod.
///
/// # Errors
/// The pod cannot work in the mesh. The text says what to change.
pub(crate) fn inject(pod: Object, around: Surroundings<'_>) -> Result<Injection, String> {
    add_proxy(pod, around, false)
}

/// Gives a running pod the label and the annotations by which its node runs a proxy for it.
pub(crate) fn enrol(pod: Object, around: Surroundings<'_>) -> Result<Injection, String> {
    add_proxy(pod, around, true)
}

fn add_proxy(mut pod: Object, around: Surroundings<'_>, is_running: bool) -> Result<Injection, String> {
    let Surroundings { settings, namespace, .. } = around;
    if !pod.spec["containers"][0].is_object() {
        return Err("expected a pod with containers".to_owned());
    }
    let all = items(&pod.spec["containers"]).iter().chain(items(&pod.spec["initContainers"]));
    let names: Vec<_> = all.map(|container| text(&container["name"])).collect();
    if !settings.is_in_mesh(namespace) || !is_wanted(&pod, namespace, settings)? {
        return Ok(Injection::default());
    }
    // The copy of a pod, from a backup or from `kubectl debug`, has its containers already, but may lack the label.
    if names.contains(&LOGIN_CONTAINER) {
        return Ok(Injection { pod: Some(labelled(pod, "true")), warnings: Vec::new() });
    }
    let waits_for_node = names.contains(&REDIRECT_CONTAINER);
    if names.len() > CONTAINERS_MAX.into() {
        return Err(format!("a pod with a proxy can have at most {CONTAINERS_MAX} containers"));
    }
    let skipped =
        |why: String| Ok(Injection { pod: None, warnings: vec![format!("the pod gets no proxy of weft: {why}")] });
    if let Some(other) = names.iter().find(|name| OTHER_SIDECARS.contains(name) || **name == PROXY_CONTAINER) {
        return skipped(format!("it has the sidecar {other}"));
    }
    if pod.spec["hostNetwork"] == true {
        return skipped("it uses the network of its node".to_owned());
    }
    // The default of a namespace is for its gateways, so only the pod's own annotation counts.
    let limits = annotations::GATEWAY_LIMITS;
    if pod.label(GATEWAY_LABEL).is_none() && Annotations(pod.annotations()).text(limits).is_some() {
        return Err(format!("annotation {limits}: only for gateways: set the limits of a sidecar in ServiceDefaults"));
    }
    let warnings = Annotations(pod.annotations()).warnings();
    // The pod keeps the values that apply now, whatever happens to the defaults later.
    let mut annotations = with_defaults(pod.annotations(), namespace.annotations(), &settings.inject.defaults);
    annotations.remove(annotations::EXPOSED_PATHS);
    annotations.insert(annotations::SPARE_PORTS.to_owned(), "true".to_owned());
    annotations.insert(annotations::IPV6.to_owned(), "true".to_owned());
    annotations.remove(annotations::NODE_STATE);
    annotations.remove(NAMESPACE_KEY);
    if is_running {
        // Prometheus would look for the new port before a proxy has it, and after the pod has left the mesh.
        annotations.remove(annotations::MERGE_METRICS);
    } else if pod.label(GATEWAY_LABEL).is_some() {
        choose_gateway_proxy(settings, &mut pod.spec["containers"][0], &mut annotations);
    } else {
        metrics::record_own(settings, &mut annotations)?;
    }
    let wants_proxy = pod.annotations().get(annotations::INJECT).cloned();
    if Mirroring::of(settings, namespace) != Mirroring::Off {
        annotations.insert(NAMESPACE_KEY.to_owned(), namespace.name().to_owned());
    }
    pod.metadata.annotations = Some(annotations.clone());
    let mut workload = Workload::read(&pod)?;
    // A later change of the account must not rename a pod, whose token has the former name.
    let service = workload.service(settings, namespace, around.account)?;
    pod.metadata
        .annotations
        .get_or_insert_default()
        .insert(annotations::SERVICE.to_owned(), split(&service).1.to_owned());
    let given = Annotations(&annotations);
    let program =
        workload.gateway.as_ref().map_or_else(|| Program::of_sidecar(given), |gateway| Ok(gateway.program))?;
    let containers = Containers { settings, annotations: given, program };
    // In a user namespace, the rules could not tell the connections of the node's proxy from those of the application.
    let fits_node = workload.gateway.is_none()
        && workload.is_transparent
        && program == Program::Weft
        && pod.spec["hostUsers"] != false;
    // When a job has ended, its network is gone before a proxy of the node could report the last calls.
    let is_new_job =
        !is_running && !waits_for_node && matches!(text(&pod.spec["restartPolicy"]), "Never" | "OnFailure");
    if fits_node && !is_new_job && (settings.has_node_proxies(namespace) || waits_for_node) {
        workload.check_ports(BTreeSet::new())?;
        on_node::NodeProxy::of(settings, &pod)?;
        let own = pod.metadata.annotations.get_or_insert_default();
        let state = if is_running { NodeState::Joining } else { NodeState::Joined };
        own.insert(annotations::NODE_STATE.to_owned(), state.as_str().to_owned());
        // The pod leaves the mesh when the default of its namespace changes.
        own.remove(annotations::INJECT);
        own.extend(wants_proxy.map(|value| (annotations::INJECT.to_owned(), value)));
        own.extend(recorded(&workload, given));
        if !is_running && !waits_for_node {
            name_upstreams(&mut pod.spec, &workload);
            pod.spec["initContainers"] =
                json!([&[containers.redirect(None)], items(&pod.spec["initContainers"])].concat());
        }
        return Ok(Injection { pod: Some(labelled(pod, ON_NODE)), warnings });
    }
    if is_running {
        return Err(
            "the node runs only transparent proxies of weft, for pods with the users of the host: restart the pod, which gets a sidecar".to_owned()
        );
    }
    let mut added = vec![containers.login(around.controller_ca)];
    match workload.gateway.clone() {
        Some(gateway) => {
            run_gateway(&mut pod.spec["containers"][0], &containers, &gateway)?;
            allow_low_ports(&mut pod.spec);
        }
        None => {
            let mut probes = Vec::new();
            if workload.is_transparent {
                added.push(redirect(&mut pod.spec, &containers, &mut workload, &mut probes)?);
            }
            probes.extend(workload.merged_metrics.clone());
            workload.check_ports(probes.iter().map(|probe| probe.listener_port).collect())?;
            added.extend(containers.sidecars(&probes)?);
            if let Some(sidecar) = added.last_mut().filter(|_| is_new_job) {
                containers.await_last_report(sidecar, pod.spec["terminationGracePeriodSeconds"].as_u64().unwrap_or(30));
            }
            name_upstreams(&mut pod.spec, &workload);
        }
    }
    pod.metadata.annotations.get_or_insert_default().extend(recorded(&workload, given));
    // The proxy starts first, so that the pod's own init containers can call the mesh.
    pod.spec["initContainers"] = json!([&added[..], items(&pod.spec["initContainers"])].concat());
    pod.spec["volumes"] = json!([items(&pod.spec["volumes"]), &Containers::volumes()].concat());
    Ok(Injection { pod: Some(labelled(pod, "true")), warnings })
}

fn labelled(mut pod: Object, value: &str) -> Object {
    pod.metadata.labels.get_or_insert_default().insert(INJECTED_LABEL.to_owned(), value.to_owned());
    pod
}

/// A gateway with the image of weft runs the built-in proxy. The chart writes `auto`, because it cannot know the default.
fn choose_gateway_proxy(settings: &Settings, container: &mut Value, all: &mut Labels) {
    let chosen = Annotations(all).text(annotations::GATEWAY_PROXY);
    if chosen == Some("auto") && settings.default_of(&MESH_GATEWAY_PROGRAM) == ProxyProgram::Envoy {
        container["image"] = json!(settings.envoy_image);
        all.insert(annotations::GATEWAY_PROXY.to_owned(), "envoy".to_owned());
    } else if chosen == Some("auto") || (chosen.is_none() && text(&container["image"]).trim() == settings.image) {
        all.insert(annotations::GATEWAY_PROXY.to_owned(), "weft".to_owned());
    }
}

/// Makes the first container of a gateway's pod run the proxy. Its image, ports and resources stay.
fn run_gateway(container: &mut Value, containers: &Containers<'_>, gateway: &Gateway) -> Result<(), String> {
    // The chart adds a space to the image, so that the API server refuses a pod that has not passed the webhook.
    container["image"] = json!(text(&container["image"]).trim());
    let proxy = containers.proxy()?;
    for field in ["command", "args", "securityContext"] {
        container[field] = proxy[field].clone();
    }
    container["args"] = json!([items(&proxy["args"]), &containers.client_limits()?].concat());
    container["volumeMounts"] = json!([items(&container["volumeMounts"]), items(&proxy["volumeMounts"])].concat());
    if !proxy["env"].is_null() {
        container["env"] = json!([items(&proxy["env"]), items(&container["env"])].concat());
    }
    if container["readinessProbe"].is_null() {
        container["readinessProbe"] = json!({"tcpSocket": {"port": gateway.port}, "periodSeconds": 2});
    }
    Ok(())
}

/// Lets a gateway listen on ports such as 80 without a capability.
fn allow_low_ports(spec: &mut Value) {
    const SYSCTL: &str = "net.ipv4.ip_unprivileged_port_start";
    let given = items(&spec["securityContext"]["sysctls"]);
    if given.iter().all(|sysctl| sysctl["name"] != SYSCTL) {
        let all = [given, &[json!({"name": SYSCTL, "value": "0"})]].concat();
        let mut context = spec["securityContext"].as_object().cloned().unwrap_or_default();
        context.insert("sysctls".to_owned(), all.into());
        spec["securityContext"] = context.into();
    }
}

/// Rewrites the probes of a pod, and returns the container that redirects its connections.
fn redirect(
    spec: &mut Value,
    containers: &Containers<'_>,
    workload: &mut Workload,
    probes: &mut Vec<Probe>,
) -> Result<Value, String> {
    let user = |container: &Value| {
        container["securityContext"]["runAsUser"].as_u64().or(spec["securityContext"]["runAsUser"].as_u64())
    };
    if let Some(container) = running_containers(spec).find(|container| user(container) == Some(PROXY_USER.into())) {
        let name = text(&container["name"]);
        return Err(format!(
            "the container {name} runs as user {PROXY_USER}, whose connections bypass the proxy: choose another user"
        ));
    }
    let mut excluded = containers::ports(containers.annotations, annotations::EXCLUDE_INBOUND_PORTS, workload)?;
    if containers.annotations.switch(annotations::OVERWRITE_PROBES)?.unwrap_or(true) {
        let rewritten = probes::rewrite(all_containers(spec), &excluded);
        (workload.probes, *probes) = (rewritten.paths, rewritten.probes);
        excluded.extend(probes.iter().map(|probe| probe.listener_port));
    }
    Ok(containers.redirect(Some(containers.rules(workload, &excluded)?)))
}

fn all_containers(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = spec.as_object_mut().into_iter().flatten();
    let lists = fields.filter(|(field, _)| matches!(field.as_str(), "containers" | "initContainers"));
    lists.filter_map(|(_, list)| list.as_array_mut()).flatten()
}

/// Gives the containers Consul's variables with the local address of each upstream.
fn name_upstreams(spec: &mut Value, workload: &Workload) {
    let variables = workload.upstreams.iter().flat_map(|upstream| {
        let name = upstream
            .destination_name
            .as_str()
            .to_uppercase()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let port = upstream.local_bind_port.to_string();
        [
            variable(&format!("{name}_CONNECT_SERVICE_HOST"), "127.0.0.1"),
            variable(&format!("{name}_CONNECT_SERVICE_PORT"), &port),
        ]
    });
    let variables: Vec<_> = variables.collect();
    for container in all_containers(spec).filter(|container| container.is_object() && !variables.is_empty()) {
        // The container's own variables come last, so that they win, and can refer to these.
        container["env"] = json!([&variables[..], items(&container["env"])].concat());
    }
}

/// The annotations that tell the controller of the probes, and Prometheus of the metrics.
fn recorded(workload: &Workload, given: Annotations<'_>) -> Labels {
    let mut pairs = Vec::new();
    if !workload.probes.is_empty() {
        pairs.push((annotations::EXPOSED_PATHS, json!(workload.probes).to_string()));
    }
    pairs.extend(metrics::for_prometheus(workload, given));
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

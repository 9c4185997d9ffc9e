//! The containers and volumes that a pod gets.
//!
//! ```text
//! weft-login: waits for the registration, gets a token ─> weft-redirect: rules of nftables ─> weft-proxy ─> application
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZero;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::{Value, json};
use weft_model::GoDuration;
use weft_model::names::namespace;
use weft_model::settings::{GATEWAY_PROGRAM, ProxyProgram, VERIFY_ENVOY};

use super::annotations::{self, Annotations, expected};
use super::{ADMIN_PORT, LOGIN_CONTAINER, PROXY_CONTAINER, READY_PORT, REDIRECT_CONTAINER, Workload, manifest};
use crate::kubernetes::api::Container;
use crate::prober::{self, Probe};
use crate::settings::Settings;
use crate::webhook::login::{AUDIENCE, BOOTSTRAP_FILE, CA_FILE, TOKEN_FILE};
use crate::{cni, lenient, names};

/// The user of the proxy, whose connections are not redirected. It is Consul's.
pub(super) const PROXY_USER: u32 = 5995;

const DIR: &str = "/weft";
const ACCOUNT_DIR: &str = "/weft-account";
const VOLUME: &str = "weft";
const ACCOUNT_VOLUME: &str = "weft-account";

/// The program that runs a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Weft,
    Envoy,
}

impl Program {
    pub(super) fn of_sidecar(annotations: Annotations<'_>) -> Result<Self, String> {
        Self::read(annotations, annotations::PROXY, Self::Weft)
    }

    /// The choice of a gateway's pod or of a GatewayClass. It is not that for sidecars, because it has to fit the pod's image.
    pub(crate) fn of_gateway(annotations: Annotations<'_>, default: Self) -> Result<Self, String> {
        Self::read(annotations, annotations::GATEWAY_PROXY, default)
    }

    /// The proxy of the gateways whose image weft chooses.
    pub(crate) fn for_gateways(settings: &Settings) -> Self {
        // The chart writes a chosen value into the annotation of its own class, so other classes keep the default.
        Self::of_setting(settings.default_of(&GATEWAY_PROGRAM))
    }

    /// The proxy of the gateways that serve Ingresses.
    pub(crate) fn for_ingresses(settings: &Settings) -> Self {
        Self::of_setting(settings.get(&GATEWAY_PROGRAM))
    }

    fn of_setting(program: ProxyProgram) -> Self {
        match program {
            ProxyProgram::Weft => Self::Weft,
            ProxyProgram::Envoy => Self::Envoy,
        }
    }

    fn read(annotations: Annotations<'_>, key: &str, default: Self) -> Result<Self, String> {
        match annotations.text(key) {
            None => Ok(default),
            Some("weft") => Ok(Self::Weft),
            Some("envoy") => Ok(Self::Envoy),
            Some(other) => Err(expected(key, "weft or envoy", other)),
        }
    }
}

/// Builds the containers of one pod.
pub(super) struct Containers<'a> {
    pub(super) settings: &'a Settings,
    pub(super) annotations: Annotations<'a>,
    pub(super) program: Program,
}

impl Containers<'_> {
    /// The volumes of the proxy, which the containers of the application do not mount.
    pub(super) fn volumes() -> [Value; 2] {
        let token = json!({"serviceAccountToken": {"audience": AUDIENCE, "expirationSeconds": 600, "path": "token"}});
        [
            json!({"name": VOLUME, "emptyDir": {"medium": "Memory"}}),
            json!({"name": ACCOUNT_VOLUME, "projected": {"sources": [token]}}),
        ]
    }

    /// The init container that waits for the pod's registration and gets its token. `controller_ca` verifies the controller.
    pub(super) fn login(&self, controller_ca: &str) -> Value {
        let mut arguments = words(&format!(
            "k8s login --controller https://{} --bearer-token-file {ACCOUNT_DIR}/token --dir {DIR}",
            self.settings.controller_host()
        ));
        if self.program == Program::Envoy {
            arguments.push("--envoy".to_owned());
        }
        let mut environment = self.environment();
        environment.push(variable("WEFT_CONTROLLER_CA", controller_ca));

        let mut container = self.container(LOGIN_CONTAINER, &self.settings.image, "weft", &arguments);
        container["env"] = json!(environment);
        container["resources"] = self.settings.inject.init_resources.clone();
        container["volumeMounts"] = json!([mount(VOLUME, DIR), mount(ACCOUNT_VOLUME, ACCOUNT_DIR)]);
        container
    }

    /// The flags of `weft connect redirect-traffic`, without the user of the proxy.
    pub(super) fn rules(&self, workload: &Workload, excluded_inbound: &[u16]) -> Result<Vec<String>, String> {
        let mut line = format!("--ipv6 --proxy-inbound-port {}", super::PUBLIC_PORT);
        let mut add = |flag: &str, value: String| line += &format!(" --{flag} {value}");

        // The first port needs no rule, because all unlisted ports lead to the first listener.
        for ((_, port), public) in workload.ports.iter().zip(workload.public_ports()).skip(1) {
            add("inbound-port", format!("{port}:{public}"));
        }

        // Inbound connections that are not redirected: those to the sidecar's other listeners, and to excluded ports.
        let exposed = workload.exposed_paths().into_iter().map(|path| path.listener_port);
        let exposed = exposed.chain(workload.merged_metrics.iter().map(|probe| probe.listener_port));
        for port in exposed.chain(excluded_inbound.iter().copied()) {
            add("exclude-inbound-port", port.to_string());
        }
        if !workload.spare_ports().is_empty() {
            add("exclude-inbound-port", listed(workload.spare_ports()));
        }

        // Outbound connections that bypass the proxy.
        for port in ports(self.annotations, annotations::EXCLUDE_OUTBOUND_PORTS, workload)? {
            add("exclude-outbound-port", port.to_string());
        }
        for network in self.annotations.list(annotations::EXCLUDE_OUTBOUND_CIDRS) {
            if !is_network(network) {
                return Err(expected(annotations::EXCLUDE_OUTBOUND_CIDRS, "a network such as 10.0.0.0/8", network));
            }
            add("exclude-outbound-cidr", network.to_owned());
        }
        for user in self.annotations.list(annotations::EXCLUDE_UIDS) {
            let number =
                user.parse::<u32>().map_err(|_| expected(annotations::EXCLUDE_UIDS, "the number of a user", user))?;
            add("exclude-uid", number.to_string());
        }

        if self.annotations.switch(annotations::REFUSE_UNPROXIED)? == Some(true) {
            line += " --refuse-unproxied";
        }
        Ok(words(&line))
    }

    /// The init container that redirects the pod's traffic to the proxy. It is the only container with privileges, and has no
    /// token. With the CNI plugin, it needs no privileges and only waits: for the rules, or without `rules` for a node proxy.
    pub(super) fn redirect(&self, rules: Option<Vec<String>>) -> Value {
        let has_plugin = self.settings.inject.cni_namespace.is_some();
        let command = if has_plugin { &cni::WAIT_COMMAND.join(" ") } else { "connect redirect-traffic" };
        let mut arguments = words(command);
        if let Some(rules) = rules {
            arguments.extend(words(&format!("--proxy-uid {PROXY_USER}")));
            arguments.extend(rules);
        }

        let mut container = self.container(REDIRECT_CONTAINER, &self.settings.image, "weft", &arguments);
        container["resources"] = self.settings.inject.init_resources.clone();
        if has_plugin {
            container["env"] = json!([field("POD_UID", "metadata.uid")]);
            return container;
        }

        let security = &mut container["securityContext"];
        security["runAsUser"] = json!(0);
        security["runAsGroup"] = json!(0);
        security["runAsNonRoot"] = json!(false);
        security["capabilities"]["add"] = json!(["NET_ADMIN"]);
        container
    }

    /// The containers that run beside the application. The built-in proxy is also the prober.
    pub(super) fn sidecars(&self, probes: &[Probe]) -> Result<Vec<Value>, String> {
        let mut sidecars = Vec::from_iter(self.prober(probes));
        sidecars.push(self.sidecar()?);
        if self.program == Program::Weft {
            serve_probes(&mut sidecars[0], probes);
        }
        Ok(sidecars)
    }

    /// The container beside Envoy that runs the probes of the kubelet and of `weft verify`.
    pub(super) fn prober(&self, probes: &[Probe]) -> Option<Value> {
        if self.program == Program::Weft || (probes.is_empty() && !self.settings.get(&VERIFY_ENVOY)) {
            return None;
        }

        let mut prober = self.container(super::PROBER_CONTAINER, &self.settings.image, "weft", &words("k8s prober"));
        prober["env"] = json!(self.environment());
        prober["restartPolicy"] = json!("Always");
        prober["resources"] = self.settings.inject.init_resources.clone();
        prober["volumeMounts"] = json!([{"name": VOLUME, "mountPath": DIR, "readOnly": !self.has_advisor()}]);
        serve_probes(&mut prober, probes);
        Some(prober)
    }

    /// Delays the shutdown of a job's Envoy until it has reported its last calls, because Envoy does not flush them on exit.
    /// Kubernetes accepts a delay of at most `grace_seconds`.
    pub(super) fn await_last_report(&self, sidecar: &mut Value, grace_seconds: u64) {
        if self.program != Program::Envoy || grace_seconds == 0 {
            return;
        }
        let arguments = lenient::decode::<Container>(sidecar).args;
        // Envoy takes this flag only once. Its default interval is 5 s.
        let has_flag = arguments.iter().any(|word| word.starts_with("--config-yaml"));
        if !has_flag {
            manifest::append(sidecar, "args", &[json!("--config-yaml"), json!("stats_flush_interval: 1s")]);
        }
        let seconds = grace_seconds.min(if has_flag { 6 } else { 2 });
        sidecar["lifecycle"] = json!({"preStop": {"sleep": {"seconds": seconds}}});
    }

    /// The sidecar. Kubernetes starts the application when the sidecar is ready, and stops the sidecar last.
    fn sidecar(&self) -> Result<Value, String> {
        let mut container = self.proxy()?;
        let probe = |seconds: u32, failures: u32| {
            let request = json!({"path": "/ready", "port": READY_PORT});
            json!({"httpGet": request, "periodSeconds": seconds, "timeoutSeconds": 3, "failureThreshold": failures})
        };
        container["restartPolicy"] = json!("Always");
        container["startupProbe"] = probe(1, 300);
        container["readinessProbe"] = probe(5, 3);
        container["resources"] = self.resources()?;
        Ok(container)
    }

    pub(super) fn threads(&self) -> Result<Option<NonZero<u16>>, String> {
        self.annotations.number(annotations::CONCURRENCY, "a number of threads")
    }

    /// The arguments of the built-in proxy, whose files are in `dir`.
    pub(super) fn built_in_proxy(dir: &str, flags: &str) -> Vec<String> {
        words(&format!("connect proxy --state-dir {dir}/state --admin-bind 127.0.0.1:{ADMIN_PORT} {flags}"))
    }

    /// The fields that make a container run the proxy.
    pub(super) fn proxy(&self) -> Result<Value, String> {
        let threads = self.threads()?.map(|threads| format!("--concurrency {threads}")).unwrap_or_default();
        let mut container = match self.program {
            Program::Weft => {
                let mut container =
                    self.container(PROXY_CONTAINER, &self.settings.image, "weft", &Self::built_in_proxy(DIR, &threads));
                container["env"] = json!(self.environment());
                container
            }
            Program::Envoy => {
                // `weft connect envoy` drains listeners in the same way.
                let draining = "--disable-hot-restart --drain-time-s 1 --drain-strategy immediate";
                let extra = self.annotations.text(annotations::ENVOY_ARGUMENTS).unwrap_or_default();
                let line = format!("--config-path {DIR}/{BOOTSTRAP_FILE} {draining} {threads} {extra}");
                self.container(PROXY_CONTAINER, &self.settings.envoy_image, "envoy", &words(&line))
            }
        };
        container["volumeMounts"] = json!([mount(VOLUME, DIR)]);
        Ok(container)
    }

    /// The flags with the limits for the clients of a gateway.
    pub(super) fn client_limits(&self) -> Result<Vec<Value>, String> {
        const KEY: &str = annotations::GATEWAY_LIMITS;
        let mut seen = BTreeSet::new();
        let mut flags = Vec::new();
        for limit in self.annotations.list(KEY) {
            if self.program == Program::Envoy {
                return Err(format!("{KEY}: Envoy has no such limits; use the built-in proxy"));
            }

            let (name, value) = limit.split_once('=').unwrap_or((limit, ""));
            if !seen.insert(name) {
                return Err(expected(KEY, "each limit once", limit));
            }
            check_limit(name, value).map_err(|what| expected(KEY, what, limit))?;
            flags.push(json!(format!("--{limit}")));
        }
        Ok(flags)
    }

    /// An unprivileged container that runs as the proxy's user.
    fn container(&self, name: &str, image: &str, program: &str, arguments: &[String]) -> Value {
        let mut container = json!({
            "name": name, "image": image, "command": [program], "args": arguments,
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "runAsUser": PROXY_USER, "runAsGroup": PROXY_USER, "runAsNonRoot": true, "readOnlyRootFilesystem": true,
                "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
            },
        });
        if let Some(policy) = &self.settings.image_pull_policy {
            container["imagePullPolicy"] = json!(policy);
        }
        container
    }

    /// The `env` of a container that talks to the servers.
    fn environment(&self) -> Vec<Value> {
        // These come first, because Kubernetes expands `$(NAME)` only for variables that are already defined.
        let mut environment = vec![
            field("POD_NAME", "metadata.name"),
            field("POD_NAMESPACE", "metadata.namespace"),
            field("NODE_NAME", "spec.nodeName"),
        ];
        for (name, value) in self.variables(["$(POD_NAMESPACE)", "$(POD_NAME)", "$(NODE_NAME)"], DIR) {
            environment.push(variable(&name, &value));
        }
        if self.has_advisor() {
            environment.push(variable(prober::ADVISOR_VARIABLE, &format!("{DIR}/advisor.sock")));
        }
        environment
    }

    /// Whether the pod certainly has the container of [`Self::prober`], which then also runs Envoy's advisor.
    fn has_advisor(&self) -> bool {
        self.program == Program::Envoy && self.settings.get(&VERIFY_ENVOY)
    }

    /// The variables that tell `weft connect` the servers and the proxy's registration.
    pub(super) fn variables(&self, [pod_namespace, pod, node]: [&str; 3], dir: &str) -> Vec<(String, String)> {
        let settings = self.settings;
        let mesh_namespace = self.annotations.text(names::NAMESPACE_KEY).unwrap_or_default();
        let mut servers = settings.server_urls(settings.servers.grpc_port);
        if self.program != Program::Envoy {
            servers.extend(settings.any_server_url());
        }

        let mut variables = vec![
            ("CONNECT_PROXY_ID", namespace::join(mesh_namespace, &names::proxy(pod_namespace, pod))),
            ("CONNECT_NODE_NAME", names::node(&settings.cluster, node)),
            ("WEFT_HTTP_ADDR", settings.server_urls(settings.servers.http_port).into_iter().next().unwrap_or_default()),
            ("WEFT_GRPC_ADDR", servers.join(",")),
            ("WEFT_HTTP_TOKEN_FILE", format!("{dir}/{TOKEN_FILE}")),
        ];
        if let Some(tls) = &settings.tls {
            variables.push(("WEFT_CACERT", format!("{dir}/{CA_FILE}")));
            variables.push(("WEFT_TLS_SERVER_NAME", tls.server_name.clone()));
        }
        variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The sidecar's resource requests and limits, from the pod's annotations.
    fn resources(&self) -> Result<Value, String> {
        let mut resources = json!({});
        for (key, bound, resource) in [
            (annotations::CPU_REQUEST, "requests", "cpu"),
            (annotations::CPU_LIMIT, "limits", "cpu"),
            (annotations::MEMORY_REQUEST, "requests", "memory"),
            (annotations::MEMORY_LIMIT, "limits", "memory"),
        ] {
            let Some(quantity) = self.annotations.text(key) else { continue };
            if super::quantity::parse(quantity).is_none() {
                return Err(expected(key, "a quantity such as 100m or 64Mi", quantity));
            }
            resources[bound][resource] = json!(quantity);
        }
        Ok(resources)
    }
}

fn serve_probes(container: &mut Value, probes: &[Probe]) {
    if !probes.is_empty() {
        // Kubernetes expands `$(NAME)` in the value of a variable.
        let probes = variable(prober::VARIABLE, &json!(probes).to_string().replace('$', "\\u0024"));
        manifest::append(container, "env", &[probes]);
    }
}

/// Checks one limit for the clients of a gateway. The error describes what was expected.
fn check_limit(name: &str, value: &str) -> Result<(), &'static str> {
    const NUMBERS: [&str; 5] =
        ["max-connections", "max-connections-per-address", "max-client-memory", "max-handshake-rate", "min-body-rate"];

    if matches!(name, "handshake-timeout" | "header-timeout") {
        let is_valid =
            GoDuration::parse(value).is_ok_and(|time| !time.0.is_zero() && time.0 <= Duration::from_hours(24));
        if !is_valid {
            return Err("a timeout above 0s and up to 24h");
        }
    } else if !NUMBERS.contains(&name) || value.parse::<u32>().is_err() {
        return Err("limits such as max-connections=1000,header-timeout=10s");
    }
    Ok(())
}

/// Whether a text is an IP address, with or without a prefix length.
fn is_network(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "0"));
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    length.parse().is_ok_and(|length| IpNet::new(address, length).is_ok())
}

/// The ports that an annotation lists by number or by name.
pub(super) fn ports(annotations: Annotations<'_>, key: &str, workload: &Workload) -> Result<Vec<u16>, String> {
    let port =
        |text| workload.declared_ports.number(text).ok_or_else(|| expected(key, "ports, separated by commas", text));
    annotations.list(key).map(port).collect()
}

/// Ports with commas between them.
pub(super) fn listed(ports: impl IntoIterator<Item = u16>) -> String {
    ports.into_iter().map(|port| port.to_string()).collect::<Vec<_>>().join(",")
}

pub(super) fn variable(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

fn field(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}

fn mount(volume: &str, path: &str) -> Value {
    json!({"name": volume, "mountPath": path})
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use weft_model::settings::Release;
    use weft_model::settings::installation::Installation;

    use super::*;

    #[test]
    fn ingresses_get_the_proxy_that_the_chart_chooses() {
        for (name, program) in [("weft", Program::Weft), ("envoy", Program::Envoy)] {
            let mut settings = crate::testing::settings();
            let switches = [("apiGateway.managedGatewayClass.program".to_owned(), name.into())];
            settings.switches = Installation::new(Release::V0_1, switches.into_iter().collect());

            assert_eq!(Program::for_ingresses(&settings), program);
        }
    }
}

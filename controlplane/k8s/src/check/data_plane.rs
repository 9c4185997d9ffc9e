//! The checks of the pods and resources in the mesh.

use std::collections::{BTreeMap, BTreeSet};

use super::network_policies::{self, Member};
use super::{Installation, Lines, cluster, openings, tenants};
use crate::http::Error;
use crate::kubernetes::Object;
use crate::kubernetes::api::{ConditionStatus, GatewayClass, NetworkPolicy, PodObject, Service};
use crate::kubernetes::resource::{GATEWAY_CLASS, NAMESPACE, NETWORK_POLICY, SERVICE, SERVICE_ACCOUNT};
use crate::names::{GATEWAY_CONTROLLER, INJECT_LABEL, INJECTED_LABEL};
use crate::pod::injection::lacks_proxy;
use crate::pod::{LOGIN_CONTAINER, NodeState, Workload};
use crate::settings::Settings;

/// What is wrong with the pods of the mesh.
#[derive(Clone, Default)]
struct Findings {
    without_proxy: Vec<String>,
    unready: Vec<String>,
    outdated: Vec<String>,
    with_older_connections: Vec<String>,
    /// The commands that give NetworkPolicies the rules for proxies.
    patches: Vec<String>,
    /// For each namespace, the first containers of the pods that have no service account of their own.
    without_account: BTreeMap<String, BTreeSet<String>>,
    /// The namespaces in which each service runs.
    namespaces: BTreeMap<String, BTreeSet<String>>,
}

/// Adds the section on the mesh: the controller's problems, and the namespaces, pods, identities and Gateways.
pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let Installation { kubernetes, settings } = installation;
    lines.section = "Mesh";
    let report = installation.report().await.map(Option::unwrap_or_default);
    let problems = report.clone().map(|report| report.problems);
    lines.advise(
        "all pods, Services, routes and resources take effect",
        problems,
        "change these objects as the messages say",
    );
    if !settings.inject.enabled {
        return;
    }

    let namespaces = kubernetes.list(&NAMESPACE, "", "").await;
    check_labels(settings, namespaces.clone(), lines);
    let mut namespaces = namespaces.unwrap_or_default();
    namespaces.retain(|namespace| settings.is_in_mesh(namespace));

    let findings = installation.examine(&namespaces).await;
    check_proxies(settings, &findings, lines);
    openings::check(installation, &namespaces, lines).await;
    check_identities(findings, lines);
    tenants::check(settings, &namespaces, report.map(|report| report.moves), lines);

    super::ingresses::check(installation, lines).await;
    if cluster::check_gateway_api(kubernetes, lines).await && settings.gateways.enabled {
        let classes = kubernetes.list_typed(&GATEWAY_CLASS, "", "").await.map(|classes: Vec<GatewayClass>| {
            let has_own = classes.iter().any(|class| class.spec.controller_name == GATEWAY_CONTROLLER);
            (!has_own).then(|| format!("no GatewayClass has the controller {GATEWAY_CONTROLLER}")).into_iter().collect()
        });
        lines.advise(
            "there is a GatewayClass of weft",
            classes,
            "upgrade the installation: the chart creates the class if the Gateway API is installed; \
             \"helm template\" needs --api-versions gateway.networking.k8s.io/v1",
        );
    }
}

fn check_labels(settings: &Settings, namespaces: Result<Vec<Object>, Error>, lines: &mut Lines) {
    let details = namespaces.map(|namespaces| label_problems(settings, &namespaces));
    let labels = settings.inject.namespace_selector.match_labels.iter().flatten();
    let labels: String = labels.map(|(key, value)| format!(" {key}={value}")).collect();
    let remedy = format!("kubectl label --overwrite namespace NAME{labels}");
    lines.advise("namespaces have the label of the mesh", details, &remedy);
}

fn label_problems(settings: &Settings, namespaces: &[Object]) -> Vec<String> {
    let (inside, outside): (Vec<_>, Vec<_>) = namespaces.iter().partition(|namespace| settings.is_in_mesh(namespace));
    let mut problems = Vec::new();
    if inside.len() <= 1 {
        problems.push("only the namespace of weft itself is in the mesh".to_owned());
    }

    for namespace in outside {
        if let Some(value) = namespace.label(INJECT_LABEL)
            && !matches!(value, "enabled" | "disabled")
        {
            let name = namespace.name();
            let hint = if value == crate::names::ON_NODE { " without nodeProxy.enabled" } else { "" };
            problems
                .push(format!("the namespace {name} has the label {INJECT_LABEL}={value}, which has no effect{hint}"));
        }
    }
    problems
}

fn check_proxies(settings: &Settings, findings: &Result<Findings, Error>, lines: &mut Lines) {
    let mut advise = |title, details: fn(Findings) -> Vec<String>, remedy| {
        lines.advise(title, findings.clone().map(details), remedy);
    };
    let restart = "kubectl -n NAMESPACE rollout restart deployment,statefulset,daemonset";

    advise("all pods of these namespaces have a proxy", |findings| findings.without_proxy, restart);
    advise("all proxies are ready", |findings| findings.unready, "kubectl -n NAMESPACE logs POD --container CONTAINER");
    advise("all proxies have the image of the installation", |findings| findings.outdated, restart);
    if settings.inject.node_proxies {
        advise(
            "no pod has connections that are older than its proxy",
            |findings| findings.with_older_connections,
            "let their callers and the pods connect again, or restart the pods",
        );
    }
    advise(
        "NetworkPolicies admit the proxies",
        |findings| findings.patches,
        "run these commands, before pods get proxies",
    );
}

/// Warns where different applications may share one identity.
fn check_identities(findings: Result<Findings, Error>, lines: &mut Lines) {
    let mixed = findings.clone().map(|findings| {
        with_several(findings.without_account, ", ")
            .map(|(namespace, names)| format!("in {namespace}, the pods with the containers {names} are one service"))
            .collect()
    });
    let remedy = "give each a service account: an intention for one allows all";
    lines.advise("applications have identities of their own", mixed, remedy);

    let shared = findings.map(|findings| {
        with_several(findings.namespaces, " and ")
            .map(|(service, namespaces)| format!("{service} runs in {namespaces}"))
            .collect()
    });
    let remedy = "if these are different services, give their namespaces the label weft.internal/namespace=mirror";
    lines.advise("each service runs in one namespace", shared, remedy);
}

/// The keys that have several names, each with these names joined.
fn with_several(names: BTreeMap<String, BTreeSet<String>>, separator: &str) -> impl Iterator<Item = (String, String)> {
    let several = names.into_iter().filter(|(_, names)| names.len() > 1);
    several.map(move |(key, names)| (key, Vec::from_iter(names).join(separator)))
}

impl Findings {
    /// Records whether a pod's proxy is unready or outdated, and whether connections that were opened before the pod
    /// joined the mesh still bypass it.
    fn examine_proxy(&mut self, settings: &Settings, pod: &PodObject) {
        let key = pod.key();
        // Only a pod whose proxy is run by the node's agent has this state.
        if let Some(state) = NodeState::of(pod) {
            if state == NodeState::OlderConnections {
                self.with_older_connections.push(key.to_string());
            }
            if !state.gets_calls() {
                let log = format!("see the log of {} on {}", settings.own("cni").name, pod.spec.node_name);
                self.unready.push(format!("{key}: its proxy is {}: {log}", state.as_str()));
            }
        }

        // In a namespace with a CronJob, some pod is nearly always starting.
        let is_unready =
            pod.status.init_container_statuses.iter().any(|status| status.name.starts_with("weft-") && !status.ready);
        if is_unready
            && !is_starting_job(pod)
            && let Some(why) = why_unready(pod)
        {
            self.unready.push(format!("{key}: {why}"));
        }

        if let Some(first) = pod.spec.init_containers.first()
            && first.name == LOGIN_CONTAINER
            && first.image != settings.image
        {
            self.outdated.push(format!("{key} has {}", first.image));
        }
    }

    /// Records a pod's service, and whether it uses the shared account `default`.
    fn examine_identity(&mut self, settings: &Settings, namespace: &Object, accounts: &[Object], pod: &PodObject) {
        let Ok(workload) = Workload::read(pod) else { return };
        if workload.account == "default" {
            let container = pod.spec.first_container_name().to_owned();
            self.without_account.entry(namespace.name().to_owned()).or_default().insert(container);
        }

        let account = accounts.iter().find(|account| account.name() == workload.account);
        if let Ok(service) = workload.service(settings, namespace, account) {
            self.namespaces.entry(service).or_default().insert(namespace.name().to_owned());
        }
    }
}

impl Installation<'_> {
    /// Reads the pods and NetworkPolicies of these namespaces, and collects what is wrong with them.
    async fn examine(&self, namespaces: &[Object]) -> Result<Findings, Error> {
        let Self { kubernetes, settings } = self;
        let mut findings = Findings::default();
        let mut members = Vec::new();
        let mut policies = Vec::<NetworkPolicy>::new();
        for namespace in namespaces {
            let services: Vec<Service> = kubernetes.list_typed(&SERVICE, namespace.name(), "").await?;
            policies.append(&mut kubernetes.list_typed(&NETWORK_POLICY, namespace.name(), "").await?);
            let accounts = kubernetes.list(&SERVICE_ACCOUNT, namespace.name(), "").await?;
            let pods = kubernetes.pods(namespace.name(), "").await?;

            for pod in pods.iter().filter(|pod| pod.is_active()) {
                if pod.label(INJECTED_LABEL).is_some() {
                    findings.examine_proxy(settings, pod);
                    findings.examine_identity(settings, namespace, &accounts, pod);
                } else if lacks_proxy(pod, namespace, settings) {
                    findings.without_proxy.push(pod.key().to_string());
                } else {
                    continue;
                }
                // The policies must also admit the proxies that pods will get when they restart.
                members.extend(Member::of(namespace, pod, &services));
            }
        }

        if let Some(weft_namespace) = namespaces.iter().find(|namespace| namespace.name() == settings.namespace) {
            findings.patches = network_policies::patches(settings, weft_namespace, &members, &policies);
        }
        Ok(findings)
    }
}

fn is_starting_job(pod: &PodObject) -> bool {
    const START_SECONDS: i64 = 30;
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    pod.spec.is_job() && created.is_some_and(|at| now - at < START_SECONDS)
}

/// What the status of a pod says about its first container that is not ready, or about its scheduling.
pub(super) fn why_unready(pod: &PodObject) -> Option<String> {
    if let Some(unscheduled) = pod.status.condition("PodScheduled", &ConditionStatus::False) {
        return Some(unscheduled.message.clone());
    }

    let container = pod.status.containers().find(|container| !container.ready)?;
    let waiting = &container.state.waiting;
    let reasons = [&container.last_state.terminated.message, &waiting.message, &waiting.reason];
    let reason = reasons.into_iter().find_map(|reason| reason.lines().last()).unwrap_or("it is running");
    Some(format!("the container {} is not ready: {reason}", container.name))
}

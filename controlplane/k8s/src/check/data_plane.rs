//! The checks of the pods and resources in the mesh.

use std::collections::{BTreeMap, BTreeSet};

use super::network_policies::{self, Member};
use super::{Installation, Lines, cluster, openings, tenants};
use crate::http::Error;
use crate::kubernetes::resource::{GATEWAY_CLASS, NAMESPACE, NETWORK_POLICY, POD, SERVICE, SERVICE_ACCOUNT};
use crate::kubernetes::{Object, items, text};
use crate::names::{GATEWAY_CONTROLLER, INJECT_LABEL, INJECTED_LABEL};
use crate::pod::injection::lacks_proxy;
use crate::pod::{LOGIN_CONTAINER, NodeState, Workload};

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
    let mut namespaces = kubernetes.list(&NAMESPACE, "", "").await;
    let mislabelled =
        namespaces.iter().flatten().filter(|namespace| !settings.is_in_mesh(namespace)).filter_map(|namespace| {
            let value = namespace.label(INJECT_LABEL).filter(|value| !matches!(*value, "enabled" | "disabled"))?;
            Some(format!(
                "the namespace {} has the label {INJECT_LABEL}={value}, which has no effect{}",
                namespace.name(),
                if value == crate::names::ON_NODE { " without nodeProxy.enabled" } else { "" }
            ))
        });
    let mislabelled: Vec<_> = mislabelled.collect();
    namespaces.iter_mut().for_each(|all| all.retain(|namespace| settings.is_in_mesh(namespace)));
    let none = namespaces.clone().map(|all| {
        (all.len() <= 1)
            .then(|| "only the namespace of weft itself is in the mesh".to_owned())
            .into_iter()
            .chain(mislabelled)
            .collect()
    });
    let labels =
        settings.inject.namespace_selector.match_labels.iter().flatten().map(|(key, value)| format!(" {key}={value}"));
    lines.advise(
        "namespaces have the label of the mesh",
        none,
        &format!("kubectl label --overwrite namespace NAME{}", labels.collect::<String>()),
    );
    let namespaces = namespaces.unwrap_or_default();
    let found = installation.examine(&namespaces).await;
    let part = |part: fn(Findings) -> Vec<String>| found.clone().map(part);
    let restart = "kubectl -n NAMESPACE rollout restart deployment,statefulset,daemonset";
    lines.advise("all pods of these namespaces have a proxy", part(|it| it.without_proxy), restart);
    lines.advise("all proxies are ready", part(|it| it.unready), "kubectl -n NAMESPACE logs POD --container CONTAINER");
    lines.advise("all proxies have the image of the installation", part(|it| it.outdated), restart);
    if settings.inject.node_proxies {
        let remedy = "let their callers and the pods connect again, or restart the pods";
        lines.advise(
            "no pod has connections that are older than its proxy",
            part(|it| it.with_older_connections),
            remedy,
        );
    }
    lines.advise(
        "NetworkPolicies admit the proxies",
        part(|it| it.patches),
        "run these commands, before pods get proxies",
    );
    openings::check(installation, &namespaces, lines).await;
    let mixed = part(|it| {
        let mixed = it.without_account.into_iter().filter(|(_, containers)| containers.len() > 1);
        let named = mixed.map(|(namespace, all)| (namespace, Vec::from_iter(all).join(", ")));
        named
            .map(|(namespace, all)| format!("in {namespace}, the pods with the containers {all} are one service"))
            .collect()
    });
    lines.advise(
        "applications have identities of their own",
        mixed,
        "give each a service account: an intention for one allows all",
    );
    let shared = part(|it| {
        let shared = it.namespaces.into_iter().filter(|(_, namespaces)| namespaces.len() > 1);
        shared
            .map(|(service, all)| format!("{service} runs in {}", all.into_iter().collect::<Vec<_>>().join(" and ")))
            .collect()
    });
    let remedy = "if these are different services, give their namespaces the label weft.internal/namespace=mirror";
    lines.advise("each service runs in one namespace", shared, remedy);
    tenants::check(settings, &namespaces, report.map(|report| report.moves), lines);
    if cluster::check_gateway_api(kubernetes, lines).await && settings.gateways.enabled {
        let classes = kubernetes.list(&GATEWAY_CLASS, "", "").await.map(|classes| {
            let has_own = classes.iter().any(|class| class.spec["controllerName"] == GATEWAY_CONTROLLER);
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

impl Installation<'_> {
    async fn examine(&self, namespaces: &[Object]) -> Result<Findings, Error> {
        let settings = &self.settings;
        let mut found = Findings::default();
        let mut members = Vec::new();
        let mut policies = Vec::new();
        for namespace in namespaces {
            let services = self.kubernetes.list(&SERVICE, namespace.name(), "").await?;
            policies.extend(self.kubernetes.list(&NETWORK_POLICY, namespace.name(), "").await?);
            let accounts = self.kubernetes.list(&SERVICE_ACCOUNT, namespace.name(), "").await?;
            let pods = self.kubernetes.list(&POD, namespace.name(), "").await?;
            for pod in pods
                .iter()
                .filter(|pod| matches!(text(&pod.status["phase"]), "Pending" | "Running") && !pod.is_being_deleted())
            {
                if pod.label(INJECTED_LABEL).is_none() {
                    let is_missing = lacks_proxy(pod, namespace, settings);
                    found.without_proxy.extend(is_missing.then(|| pod.key().to_string()));
                    members.extend(Member::of(namespace, pod, &services).filter(|_| is_missing));
                    continue;
                }
                members.extend(Member::of(namespace, pod, &services));
                let state = NodeState::of(pod);
                found
                    .with_older_connections
                    .extend((state == Some(NodeState::OlderConnections)).then(|| pod.key().to_string()));
                let waits = state.filter(|state| !state.gets_calls()).map(NodeState::as_str);
                let log = format!("see the log of {} on {}", settings.own("cni").name, text(&pod.spec["nodeName"]));
                found.unready.extend(waits.map(|state| format!("{}: its proxy is {state}: {log}", pod.key())));
                let mut own = items(&pod.status["initContainerStatuses"])
                    .iter()
                    .filter(|it| text(&it["name"]).starts_with("weft-"));
                let reason = own.any(|container| container["ready"] != true).then(|| why_unready(pod)).flatten();
                // In a namespace with a CronJob, some pod is nearly always starting.
                let reason = reason.filter(|_| !is_starting_job(pod));
                found.unready.extend(reason.map(|why| format!("{}: {why}", pod.key())));
                let image = text(&pod.spec["initContainers"][0]["image"]);
                let is_outdated = pod.spec["initContainers"][0]["name"] == LOGIN_CONTAINER && image != settings.image;
                found.outdated.extend(is_outdated.then(|| format!("{} has {image}", pod.key())));
                let Ok(workload) = Workload::read(pod) else { continue };
                if workload.account == "default" {
                    let container = text(&pod.spec["containers"][0]["name"]).to_owned();
                    found.without_account.entry(namespace.name().to_owned()).or_default().insert(container);
                }
                if let Ok(service) =
                    workload.service(settings, namespace, accounts.iter().find(|it| it.name() == workload.account))
                {
                    found.namespaces.entry(service).or_default().insert(namespace.name().to_owned());
                }
            }
        }
        let own = namespaces.iter().find(|namespace| namespace.name() == settings.namespace);
        found.patches =
            own.map(|own| network_policies::patches(settings, own, &members, &policies)).unwrap_or_default();
        Ok(found)
    }
}

fn is_starting_job(pod: &Object) -> bool {
    const START_SECONDS: i64 = 30;
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    matches!(text(&pod.spec["restartPolicy"]), "Never" | "OnFailure")
        && created.is_some_and(|at| now - at < START_SECONDS)
}

/// What the status of a pod says about its first container that is not ready, or about its scheduling.
pub(super) fn why_unready(pod: &Object) -> Option<String> {
    let unscheduled =
        items(&pod.status["conditions"]).iter().find(|it| it["type"] == "PodScheduled" && it["status"] == "False");
    if let Some(condition) = unscheduled {
        return Some(text(&condition["message"]).to_owned());
    }
    let mut containers =
        items(&pod.status["initContainerStatuses"]).iter().chain(items(&pod.status["containerStatuses"]));
    let container = containers.find(|container| container["ready"] != true)?;
    let waiting = &container["state"]["waiting"];
    let reasons = [&container["lastState"]["terminated"]["message"], &waiting["message"], &waiting["reason"]];
    let reason = reasons.into_iter().find_map(|reason| text(reason).lines().last()).unwrap_or("it is running");
    Some(format!("the container {} is not ready: {reason}", text(&container["name"])))
}

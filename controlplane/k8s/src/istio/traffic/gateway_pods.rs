//! Finds the deployments that Istio's Gateways select. Istio's charts create them, so files often lack them.

use std::collections::BTreeSet;

use crate::istio::field::Field;
use crate::istio::input::{Input, only};
use crate::istio::workload::Workload;
use crate::kubernetes::{Key, Labels, Object};
use crate::names::GATEWAY_NAME_LABEL;

/// The labels of the ingress gateway that `istioctl install` creates.
const DEFAULT_LABELS: [(&str, &str); 2] = [("app", "istio-ingressgateway"), ("istio", "ingressgateway")];

/// The pods that serve one or more of Istio's Gateways.
#[derive(Clone)]
pub(in crate::istio) struct Deployment {
    /// At least one.
    pub(in crate::istio) pods: Vec<Workload>,
    /// `Some` if the input lacks the pods, so that presumed ones stand in.
    pub(in crate::istio) guess: Option<Guess>,
}

/// What other objects reveal about missing pods.
#[derive(Clone)]
pub(in crate::istio) struct Guess {
    /// The labels that the pods certainly have.
    pub(in crate::istio) labels: Labels,
    pub(in crate::istio) has_namespace: bool,
    pub(in crate::istio) has_account: bool,
}

/// Each deployment, with the specs of the Gateways that select it.
pub(super) fn deployments<'a>(input: &Input<'_>, specs: &[Field<'a>]) -> Vec<(Deployment, Vec<Field<'a>>)> {
    let mut found = Vec::<(Deployment, Vec<Field<'a>>)>::new();
    let mut missing = Vec::<(Labels, Vec<Field<'a>>)>::new();
    for spec in specs {
        let selector = spec.get("selector").labels();
        let selected = selected(input, &selector);
        if selected.is_empty() && selector.is_empty() {
            spec.refuse("the gateway has no selector, and the input has no gateway pods: add their Deployment");
        } else if selected.is_empty() {
            match missing.iter_mut().find(|(labels, _)| are_same_pods(labels, &selector)) {
                Some((labels, own)) => {
                    labels.extend(selector);
                    own.push(spec.clone());
                }
                None => missing.push((selector, vec![spec.clone()])),
            }
        }

        for pods in selected {
            match found.iter_mut().find(|(known, _)| known.pods == pods) {
                Some((_, own)) => own.push(spec.clone()),
                None => found.push((Deployment { pods, guess: None }, vec![spec.clone()])),
            }
        }
    }

    found.extend(missing.into_iter().map(|(labels, own)| (guessed(input, labels, &own), own)));
    found
}

/// The pods of each deployment that has these labels.
fn selected(input: &Input<'_>, selector: &Labels) -> Vec<Vec<Workload>> {
    let mut groups = Vec::<Vec<Workload>>::new();
    for workload in &input.workloads {
        if !workload.has_labels(selector) || (selector.is_empty() && !workload.is_gateway) {
            continue;
        }
        match groups.iter_mut().find(|group| group[0].owner == workload.owner && group[0].account == workload.account) {
            Some(group) => group.push(workload.clone()),
            None => groups.push(vec![workload.clone()]),
        }
    }
    groups
}

fn are_same_pods(first: &Labels, second: &Labels) -> bool {
    is_within(first, second) || is_within(second, first) || (is_default(first) && is_default(second))
}

fn is_within(some: &Labels, all: &Labels) -> bool {
    some.iter().all(|(key, value)| all.get(key) == Some(value))
}

fn is_default(labels: &Labels) -> bool {
    labels.iter().all(|(key, value)| DEFAULT_LABELS.contains(&(key, value)))
}

/// Whether a name or a label's value suggests one of Istio's gateways.
pub(in crate::istio) fn suggests_gateway(text: &str) -> bool {
    ["gateway", "ingress", "istio"].iter().any(|word| text.contains(word))
}

fn guessed(input: &Input<'_>, mut labels: Labels, specs: &[Field<'_>]) -> Deployment {
    let service =
        input.services.iter().find(|service| service.pod_selector().is_some_and(|own| is_within(&labels, own)));
    labels.extend(service.and_then(|service| service.pod_selector()).cloned().unwrap_or_default());

    let account = named_account(input, &labels);
    let namespace = service
        .map(|service| service.namespace())
        .or(account.as_ref().map(|account| account.namespace.as_str()))
        .or(namespace_of_policies(input, &labels))
        .or(only(
            specs.iter().map(Field::namespace).filter(|namespace| suggests_gateway(namespace)).collect::<BTreeSet<_>>(),
        ));
    let account = account.clone().filter(|account| Some(account.namespace.as_str()) == namespace);
    let guess = Guess { labels: labels.clone(), has_namespace: namespace.is_some(), has_account: account.is_some() };

    if is_default(&labels) {
        labels.extend(DEFAULT_LABELS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    let namespace = namespace.unwrap_or(&input.root_namespace);
    let account = account.unwrap_or_else(|| Key::new(namespace, "istio-ingressgateway-service-account"));
    Deployment { pods: vec![Workload { account, labels, ..Workload::default() }], guess: Some(guess) }
}

/// The only account in any policy whose name Istio's installers derive from these labels.
fn named_account(input: &Input<'_>, labels: &Labels) -> Option<Key> {
    let mut accounts = BTreeSet::new();
    for rule in input.specs("AuthorizationPolicy").iter().flat_map(|spec| spec.view("rules").as_array()).flatten() {
        let sources = rule["from"].as_array().into_iter().flatten();
        for principal in sources.flat_map(|from| from["source"]["principals"].as_array()).flatten() {
            let parts: Vec<_> = principal.as_str().unwrap_or_default().split('/').collect();
            let [_, "ns", namespace, "sa", name] = parts[..] else { continue };

            let release = name.trim_end_matches("-service-account");
            let fits = match labels.get("app") {
                Some(app) => app == release,
                None => labels.get("istio").is_some_and(|label| label == release.trim_start_matches("istio-")),
            };
            if fits && !namespace.contains('*') {
                accounts.insert(Key::new(namespace, name));
            }
        }
    }
    only(accounts)
}

/// The only namespace besides the root whose policies select these labels.
fn namespace_of_policies<'a>(input: &'a Input<'_>, labels: &Labels) -> Option<&'a str> {
    let mut namespaces = BTreeSet::new();
    for spec in [input.specs("AuthorizationPolicy"), input.specs("RequestAuthentication")].concat() {
        let selector: Labels = crate::lenient::decode(&spec.view("selector")["matchLabels"]);
        if !selector.is_empty() && is_within(&selector, labels) && spec.namespace() != input.root_namespace {
            namespaces.insert(spec.namespace());
        }
    }
    only(namespaces)
}

impl Deployment {
    /// The pods of a Gateway of the Gateway API, or else those that Istio creates for it.
    pub(super) fn of_gateway_api(input: &Input<'_>, object: &Object) -> Self {
        let selector = Labels::from([(GATEWAY_NAME_LABEL.to_owned(), object.name().to_owned())]);
        let mut pods = input.workloads.clone();
        pods.retain(|workload| workload.account.namespace == object.namespace() && workload.has_labels(&selector));
        if !pods.is_empty() {
            return Self { pods, guess: None };
        }

        let mut labels: Labels = crate::lenient::decode(&object.spec["infrastructure"]["labels"]);
        if labels.is_empty() {
            labels.clone_from(object.labels());
        }
        for key in [GATEWAY_NAME_LABEL, "istio.io/gateway-name"] {
            labels.insert(key.to_owned(), object.name().to_owned());
        }

        let account = Key::new(object.namespace(), &format!("{}-istio", object.name()));
        let guess = Guess { labels: selector, has_namespace: true, has_account: true };
        Self { pods: vec![Workload { account, labels, ..Workload::default() }], guess: Some(guess) }
    }

    pub(in crate::istio) fn namespace(&self) -> &str {
        &self.pods[0].account.namespace
    }

    pub(super) fn name(&self) -> &str {
        let pods = &self.pods[0];
        let label = ["app", "istio", "app.kubernetes.io/instance"].iter().find_map(|key| pods.labels.get(*key));
        pods.owner.as_ref().map(|owner| &owner.name).or(label).map_or("ingress", String::as_str)
    }

    /// Whether the pods have the label of Istio's default gateway, which is public.
    pub(super) fn is_default(&self) -> bool {
        self.pods[0].labels.get("istio").is_some_and(|name| name == "ingressgateway")
    }
}

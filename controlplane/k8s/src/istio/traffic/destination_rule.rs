//! Converts a `DestinationRule`: load balancing into a resolver, and limits into the defaults of each caller.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::traffic_policy::Settings;
use super::{Gateway, exported_to};
use crate::gateway_api::hostnames::intersection;
use crate::istio::accounts::Accounts;
use crate::istio::field::Field;
use crate::istio::input::{Input, service_key};
use crate::istio::output::Output;
use crate::istio::workload::{Protocol, Workload};
use crate::kubernetes::api::Service;
use crate::kubernetes::{Key, Labels};

/// What makes a name in a resource that of a Service.
const SERVICE_PREFIX: &str = "svc:";

struct Rule<'a> {
    spec: Field<'a>,
    host: &'a str,
    /// `None` for a wildcard or an outside host.
    service: Option<Key>,
    /// The labels of the callers.
    selector: Labels,
    exported: Option<Vec<&'a str>>,
    general: Settings,
    /// These replace the general settings as a whole.
    by_port: BTreeMap<u16, Settings>,
}

/// What the callers and ports that share one setting in weft have in Istio, each with the rule that says so.
type Wishes<'a> = Vec<(&'a Value, Option<&'a Rule<'a>>)>;

pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], accounts: &Accounts<'_>, output: &mut Output) {
    let rules: Vec<_> = input.specs("DestinationRule").into_iter().map(Rule::read).collect();
    let mut callers = accounts.patched();
    callers.extend(gateways.iter().map(|gateway| (&gateway.key, Vec::from_iter(&gateway.deployment.pods))));

    let mut used = BTreeSet::new();
    let mut overrides = BTreeMap::<&Key, Vec<Value>>::new();
    for (account, workloads) in accounts.patched() {
        let services = services_with_rules(input, account, &workloads, &rules);
        let mut resolvers = Wishes::new();
        for (caller, pods) in &callers {
            let mut upstreams = Wishes::new();
            for (settings, rule) in pods.iter().flat_map(|pod| settings_of_caller(input, pod, &services)) {
                used.extend(rule.map(|rule| &rule.spec.source.key));
                resolvers.push((&settings.resolver, rule));
                upstreams.push((&settings.upstream, rule));
            }

            if let Some(mut upstream) = choose(&upstreams, account, "one set of limits for each calling account") {
                upstream["name"] = json!(account.name);
                upstream["namespace"] = json!(account.namespace);
                overrides.entry(*caller).or_default().push(upstream);
            }
        }

        if let Some(resolver) = choose(&resolvers, account, "one load balancer for all callers") {
            *output.shared(Kind::ServiceResolver, account) = resolver;
        }
    }

    for rule in rules.iter().filter(|rule| rule.has_settings()) {
        let Some(service) = missing_pods(input, rule, &rules) else { continue };
        rule.spec.get("host").note(&format!(
            "the pods of {service} are not in the input, so the settings name the Service, which needs an account of its own"
        ));
        if rule.by_port.values().any(|settings| *settings != rule.general) {
            rule.spec.get("trafficPolicy").get("portLevelSettings").narrow("all ports get the same settings");
        }

        let settings = rule.by_port.values().chain([&rule.general]).rfind(|settings| settings.is_set());
        let Some(Settings { resolver, upstream }) = settings else { continue };
        let name = format!("{SERVICE_PREFIX}{}", service.name);
        if !resolver.is_null() {
            let mut spec = resolver.clone();
            spec["name"] = json!(name);
            *output.shared(Kind::ServiceResolver, &Key::new(&service.namespace, &format!("svc-{}", service.name))) =
                spec;
            used.insert(&rule.spec.source.key);
        }
        if upstream.is_null() {
            continue;
        }
        for (caller, _) in callers.iter().filter(|(_, pods)| pods.iter().any(|pod| rule.is_for(pod))) {
            let mut upstream = upstream.clone();
            upstream["name"] = json!(name);
            upstream["namespace"] = json!(service.namespace);
            overrides.entry(*caller).or_default().push(upstream);
            used.insert(&rule.spec.source.key);
        }
    }

    for (caller, list) in overrides {
        output.shared(Kind::ServiceDefaults, caller)["upstreamConfig"]["overrides"] = list.into();
    }
    for rule in rules.iter().filter(|rule| !rule.has_settings() && rule.spec.get("subsets").items().is_empty()) {
        if rules.iter().all(|other| !other.has_settings() || !other.overlaps(rule)) {
            rule.spec.source.mark_needless("weft's proxies choose mutual TLS and the HTTP version themselves");
        }
    }
    for rule in rules.iter().filter(|rule| rule.has_settings() && !used.contains(&rule.spec.source.key)) {
        let why = "the input has no meshed pods or no callers for this host, or other rules override it";
        if rule.only_balances() {
            rule.spec.get("host").narrow(&format!("calls are balanced in the default way: {why}"));
        } else {
            rule.spec.get("host").report(&format!("the traffic policy is left out: {why}"));
        }
    }
}

/// The Service of a rule, if the input lacks its pods and no other rule has settings for it.
fn missing_pods(input: &Input<'_>, rule: &Rule<'_>, all: &[Rule<'_>]) -> Option<Key> {
    let key = rule.service.clone()?;
    let service = input.service(&key.namespace, &key.name);
    let has_pods = service.is_some_and(|service| {
        service.pod_selector().is_none() || input.workloads.iter().any(|workload| workload.is_behind(service))
    });
    let is_alone = all.iter().filter(|other| other.service == rule.service && other.has_settings()).count() == 1;
    (!has_pods && is_alone && input.is_meshed(&key.namespace)).then_some(key)
}

/// The Services of an account's workloads for which any rule has settings, each with all its rules.
fn services_with_rules<'a>(
    input: &'a Input<'_>,
    key: &Key,
    workloads: &[&Workload],
    rules: &'a [Rule<'a>],
) -> Vec<(&'a Service, Vec<&'a Rule<'a>>)> {
    let mut services = Vec::new();
    for service in input.services.iter().filter(|service| workloads.iter().any(|workload| workload.is_behind(service)))
    {
        let own: Vec<_> = rules.iter().filter(|rule| rule.covers(service)).collect();
        let is_shared = workloads.iter().any(|workload| !workload.is_behind(service) && !workload.ports.is_empty());
        let lacks_protocol = service.tcp_ports().any(|port| Protocol::of(port) == Protocol::Undeclared);

        for rule in own.iter().filter(|rule| rule.has_settings() && rule.service.is_some()) {
            if is_shared {
                rule.spec.note(&format!("the traffic policy also applies to the other pods of the account {key}"));
            }
            if lacks_protocol {
                rule.spec.note(&format!("settings for HTTP need an appProtocol on the ports of {}", service.key()));
            }
        }
        if own.iter().any(|rule| rule.has_settings()) {
            services.push((service, own));
        }
    }
    services
}

/// What Istio gives a caller for each port of the Services.
fn settings_of_caller<'a>(
    input: &Input<'_>,
    caller: &Workload,
    services: &[(&Service, Vec<&'a Rule<'a>>)],
) -> Vec<(&'a Settings, Option<&'a Rule<'a>>)> {
    static UNSET: Settings = Settings { resolver: Value::Null, upstream: Value::Null };

    let mut all = Vec::new();
    for (service, rules) in services {
        let namespaces = [caller.account.namespace.as_str(), service.namespace(), input.root_namespace.as_str()];
        // A caller in the root namespace does not prefer the mesh-wide rules there.
        let is_own =
            |rule: &Rule<'_>| namespaces[0] != namespaces[2] || rule.exported.is_some() || !rule.selector.is_empty();
        let rule = namespaces.iter().enumerate().find_map(|(level, namespace)| {
            let there = rules.iter().copied().filter(|rule| rule.spec.namespace() == *namespace);
            there.filter(|rule| rule.is_for(caller) && (level > 0 || is_own(rule))).min_by_key(|rule| rule.rank())
        });

        for port in service.tcp_port_numbers() {
            all.push((rule.map_or(&UNSET, |rule| rule.by_port.get(&port).unwrap_or(&rule.general)), rule));
        }
    }
    all
}

/// The first setting that is wished for. If the wishes differ, their rules report the `limit` of weft.
fn choose(wishes: &Wishes<'_>, account: &Key, limit: &str) -> Option<Value> {
    let (chosen, owner) = wishes.iter().find(|(value, _)| !value.is_null())?;
    if wishes.iter().any(|(value, _)| value != chosen) {
        let owner = &owner.as_ref()?.spec.source.key;
        let message = format!("all ports of the account {account} share {limit}, which comes from {owner}");
        for rule in wishes.iter().filter_map(|(_, rule)| *rule) {
            rule.spec.get("host").narrow(&message);
        }
    }
    Some((*chosen).clone())
}

impl<'a> Rule<'a> {
    fn read(spec: Field<'a>) -> Self {
        // Subsets matter only to the routes that name them.
        for subset in spec.get("subsets").items() {
            subset.get("name").text();
            subset.get("labels").labels();
        }
        tls_settings(&spec).iter().for_each(check_tls);

        let policy = spec.get("trafficPolicy");
        let mut by_port = BTreeMap::new();
        for item in policy.get("portLevelSettings").items() {
            if let Some(port) = item.get("port").get("number").port() {
                by_port.entry(port).or_insert_with(|| Settings::read(&item));
            }
        }

        let general = with_subsets(&spec, Settings::read(&policy));

        let host = spec.get("host");
        if !host.is_set() {
            host.report("expected a host");
        }
        Self {
            host: host.text().unwrap_or_default(),
            service: service_key(&host),
            selector: spec.get("workloadSelector").get("matchLabels").labels(),
            exported: exported_to(&spec),
            general,
            by_port,
            spec,
        }
    }

    fn has_settings(&self) -> bool {
        self.general.is_set() || self.by_port.values().any(Settings::is_set)
    }

    /// Whether the rule only chooses among the algorithms that spread calls evenly.
    fn only_balances(&self) -> bool {
        let is_even = |policy| json!({"loadBalancer": {"policy": policy}});
        let even = ["least_request", "round_robin", "random"].map(is_even);
        let mut all = self.by_port.values().chain([&self.general]);
        all.all(|settings| {
            settings.upstream.is_null() && (settings.resolver.is_null() || even.contains(&settings.resolver))
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.host.starts_with('*')
            || other.host.starts_with('*')
            || (self.service.is_some() && self.service == other.service)
    }

    fn covers(&self, service: &Service) -> bool {
        if !self.host.starts_with('*') {
            return self.service == Some(service.key());
        }
        intersection(self.host, &format!("{}.{}.svc.cluster.local", service.name(), service.namespace())).is_some()
    }

    fn is_for(&self, caller: &Workload) -> bool {
        let namespace = caller.account.namespace.as_str();
        if self.selector.is_empty() {
            return self.exported.as_ref().is_none_or(|names| names.contains(&namespace));
        }
        self.spec.namespace() == namespace && caller.has_labels(&self.selector)
    }

    /// Within a namespace, the lowest wins: the most specific host, then a rule with a selector, then one with a policy.
    fn rank(&self) -> (usize, bool, bool) {
        let width = if self.service.is_some() { 0 } else { usize::MAX - self.host.len() };
        (width, self.selector.is_empty(), !self.spec.get("trafficPolicy").is_set())
    }
}

/// A subset has no settings of its own in weft. If all subsets have the same ones, the whole Service gets them.
fn with_subsets(spec: &Field<'_>, general: Settings) -> Settings {
    let policies: Vec<_> = spec.get("subsets").items().iter().map(|subset| subset.get("trafficPolicy")).collect();
    let mut all: Vec<_> = policies.iter().map(Settings::read).collect();
    let is_shared = !general.is_set() && all.windows(2).all(|pair| pair[0] == pair[1]);

    for (policy, settings) in policies.iter().zip(&all) {
        if !settings.is_set() || *settings == general {
            continue;
        }
        if is_shared {
            policy.narrow("the settings also apply to calls that name no subset");
        } else {
            policy.report("a subset has no traffic policy of its own");
        }
    }
    if is_shared { all.pop().unwrap_or(general) } else { general }
}

/// The labels of a subset. `None` if they may be misspelled, or if rules disagree, so that they depend on the caller.
pub(super) fn subset_labels(input: &Input<'_>, service: &Service, name: &str) -> Option<Labels> {
    let mut rules = input.specs("DestinationRule");
    rules.retain(|spec| input.host(&spec.get("host")).is_some_and(|host| host.key() == service.key()));

    let mut found = None::<Labels>;
    for subset in rules.iter().flat_map(|spec| spec.get("subsets").items()) {
        if subset.get("name").text() != Some(name) {
            continue;
        }
        let labels = subset.get("labels").labels();
        if !subset.is_understood_except(&[&subset.get("trafficPolicy")]) || found.is_some_and(|other| other != labels) {
            return None;
        }
        found = Some(labels);
    }
    found
}

/// Whether a rule certainly leaves the encryption of calls to the application.
pub(super) fn adds_no_tls(spec: &Field<'_>) -> bool {
    spec.source.root().is_understood()
        && tls_settings(spec).iter().all(|tls| matches!(tls.get("mode").text(), None | Some("DISABLE")))
}

/// The fields `tls` of a rule, of its subsets and of their ports.
fn tls_settings<'a>(spec: &Field<'a>) -> Vec<Field<'a>> {
    let mut all = Vec::new();
    for owner in spec.get("subsets").items().iter().chain([spec]) {
        let policy = owner.get("trafficPolicy");
        all.push(policy.get("tls"));
        for item in policy.get("portLevelSettings").items() {
            item.get("port").get("number").port();
            all.push(item.get("tls"));
        }
    }
    all
}

fn check_tls(tls: &Field<'_>) {
    match tls.get("mode").text() {
        None => {}
        Some(mode @ ("ISTIO_MUTUAL" | "DISABLE")) => {
            // The name only selects a server of an egress gateway.
            tls.get("sni").text();
            if mode == "DISABLE" {
                tls.note("weft uses mutual TLS if the called pod has a proxy, and plaintext otherwise");
            }
        }
        Some(_) => tls.refuse("sidecars do not originate TLS: use a TerminatingGateway or a BackendTLSPolicy"),
    }
}

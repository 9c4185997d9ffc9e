//! Reads Istio's three kinds of security policies, and finds the workloads to which each applies.

use super::check::Check;
use super::condition::{Calls, Condition};
use super::decisions::{Decisions, TooLong};
use super::jwt::{self, Provider};
use super::rule::Rule;
use crate::istio::field::Field;
use crate::istio::injection::Proxy;
use crate::istio::input::Input;
use crate::istio::output::Output;
use crate::istio::traffic::Gateway;
use crate::istio::workload::Workload;
use crate::kubernetes::{Key, Labels};

/// A policy of any kind. The fields of the other kinds are empty.
pub(in crate::istio) struct Policy<'a> {
    pub(super) spec: Field<'a>,
    pub(super) is_in_root: bool,
    pub(super) selector: Labels,
    /// The Gateways of the Gateway API to which the policy applies instead of workloads.
    pub(super) gateways: Vec<Key>,
    /// Whether the input lacks the pods of the selector.
    pub(super) is_orphan: bool,
    /// `Some` denies all calls that no rule of any policy allows, even if it is empty.
    pub(super) allows: Option<Vec<Rule<'a>>>,
    pub(super) denies: Vec<Rule<'a>>,
    pub(super) providers: Vec<Provider<'a>>,
    pub(super) check: Option<Check<'a>>,
    pub(super) mutual_tls: Option<MutualTls>,
}

/// A PeerAuthentication. A mode of `None` is inherited.
pub(super) struct MutualTls {
    mode: Option<Mode>,
    ports: Vec<(u16, Option<Mode>)>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Strict,
    Permissive,
    Disable,
}

/// The policies that apply to one workload.
pub(super) struct Applied<'a>(pub(super) Vec<&'a Policy<'a>>);

pub(in crate::istio) fn read_all<'a>(
    input: &'a Input<'a>,
    gateways: &[Gateway],
    output: &mut Output,
) -> Vec<Policy<'a>> {
    let mut policies = Vec::new();
    for spec in in_effect(input, "AuthorizationPolicy") {
        policies.extend(authorization(input, gateways, &spec));
    }
    for spec in in_effect(input, "PeerAuthentication") {
        if changes_no_mode(input, &spec) {
            spec.source
                .skip_as_needless("weft accepts plaintext by default too, and no policy here requires mutual TLS");
        } else {
            policies.push(peer_authentication(input, gateways, &spec));
        }
    }

    for spec in in_effect(input, "RequestAuthentication") {
        let rules = spec.get("jwtRules");
        let mut policy = Policy::without_rules(input, gateways, &spec, &rules);
        for (position, rule) in rules.items().iter().enumerate() {
            policy.providers.extend(jwt::provider(rule, position, input.options, output));
        }
        if !rules.is_converted() {
            rules.report("all calls to the selected workloads are denied, because their tokens cannot be verified");
            policy.denies.push(Rule::UNKNOWN);
        }
        policies.push(policy);
    }

    // Such a listener may verify client certificates on a port that a PeerAuthentication opens.
    for spec in input.specs("Sidecar") {
        let listeners = spec.get("ingress");
        if listeners.items().iter().any(|listener| listener.get("tls").is_set()) {
            listeners
                .report("sidecars do not terminate an application's TLS, so the selected workloads refuse all calls");
            spec.skip();
            let policy = Policy::without_rules(input, gateways, &spec, &listeners);
            let selector = spec.get("workloadSelector").get("labels").labels();
            policies.push(Policy { selector, denies: vec![Rule::UNKNOWN], ..policy });
        }
    }
    policies
}

/// The policies of a kind, without those whose pods all lack a proxy.
fn in_effect<'a>(input: &'a Input<'a>, kind: &str) -> Vec<Field<'a>> {
    let mut specs = Vec::new();
    for spec in input.specs(kind) {
        if selects_no_proxy(input, &spec) {
            spec.source.skip_as_needless("the selected pods have no proxy, so Istio does not enforce the policy");
        } else {
            specs.push(spec);
        }
    }
    specs
}

fn selects_no_proxy(input: &Input<'_>, spec: &Field<'_>) -> bool {
    let selector = spec.get("selector").get("matchLabels").labels();
    let is_in_root = spec.namespace() == input.root_namespace;
    let has_targets = spec.peek("targetRefs").is_set() || spec.peek("targetRef").is_set();
    // The pods of a gateway are often missing from the input, and need no label on their namespace.
    let has_gateways = !input.api_gateways.is_empty() || !input.specs("Gateway").is_empty();
    let may_select_others = is_in_root || (selector.is_empty() && (has_gateways || input.is_meshed(spec.namespace())));
    if may_select_others || has_targets || !spec.get("selector").is_understood() {
        return false;
    }

    let mut selected = input.workloads.iter().collect::<Vec<_>>();
    selected.retain(|workload| workload.account.namespace == spec.namespace() && workload.has_labels(&selector));
    if input.is_meshed(spec.namespace()) {
        selected.retain(|workload| !workload.is_opted_out_job());
    }
    !selected.is_empty() && selected.iter().all(|workload| workload.proxy != Proxy::Present)
}

/// Whether a PeerAuthentication, and all others that may apply to its pods, only allow both kinds of calls.
fn changes_no_mode(input: &Input<'_>, spec: &Field<'_>) -> bool {
    let is_near = |other: &Field<'_>| {
        [other.namespace(), spec.namespace()].contains(&input.root_namespace.as_str())
            || other.namespace() == spec.namespace()
    };
    let is_permissive = |other: &Field<'_>| {
        other.get("selector").get("matchLabels").labels();
        let mut settings: Vec<_> = other.get("portLevelMtls").entries().into_iter().map(|(_, port)| port).collect();
        settings.push(other.get("mtls"));
        settings.iter().all(|settings| matches!(mode(settings), None | Some(Mode::Permissive)))
    };
    input.specs("PeerAuthentication").iter().filter(|other| is_near(other)).all(is_permissive)
        && spec.source.root().is_understood()
}

fn authorization<'a>(input: &'a Input<'a>, gateways: &[Gateway], spec: &Field<'a>) -> Option<Policy<'a>> {
    let action = spec.get("action");
    let dry_run = spec.source.root().get("metadata").get("annotations").get("istio.io/dry-run").text();
    if action.text() == Some("AUDIT") || dry_run.and_then(weft_model::go_text::boolean) == Some(true) {
        spec.source.skip_as_needless("Istio does not enforce it; to try a rule, use audit in ServiceIntentions");
        return None;
    }

    let list = spec.get("rules");
    let is_custom = action.text() == Some("CUSTOM");
    if is_custom {
        spec.get("provider").get("name").text();
    }
    if list.items().is_empty() && (is_custom || action.text() == Some("DENY")) && (list.was_read() || !list.is_set()) {
        spec.get("selector").get("matchLabels").labels();
        if spec.source.root().is_understood_except(&[&spec.get("targetRef"), &spec.get("targetRefs")]) {
            spec.source.skip_as_needless("it has no rules, so it matches no call");
            return None;
        }
    }

    let rules = || list.items().iter().map(|rule| Rule::read(input, rule)).collect::<Vec<_>>();
    let mut policy = Policy::without_rules(input, gateways, spec, &list);
    if list.is_set() && !list.was_read() {
        policy.denies.push(Rule::UNKNOWN);
    }

    match action.text().unwrap_or("ALLOW") {
        "ALLOW" => policy.allows = Some(rules()),
        "DENY" => policy.denies.extend(rules()),
        "CUSTOM" => match Check::read(input, gateways, &policy) {
            Ok(check) => policy.check = Some(check),
            Err(why) => {
                spec.get("provider").report(&format!("the calls that need external authorization are denied: {why}"));
                policy.denies.extend(rules());
            }
        },
        _ => {
            action.report("expected ALLOW, DENY, CUSTOM or AUDIT; all calls to the selected workloads are denied");
            policy.denies.push(Rule::UNKNOWN);
        }
    }
    Some(policy)
}

fn peer_authentication<'a>(input: &'a Input<'a>, gateways: &[Gateway], spec: &Field<'a>) -> Policy<'a> {
    let mut ports = Vec::new();
    for (port, settings) in spec.get("portLevelMtls").entries() {
        if let Ok(port) = port.parse() {
            ports.push((port, mode(&settings)));
        }
    }

    let settings = spec.get("mtls");
    let mode = mode(&settings);
    let policy = Policy::without_rules(input, gateways, spec, &settings);
    if mode == Some(Mode::Strict) && policy.selector.is_empty() {
        policy.note_new_accounts();
    }
    Policy { mutual_tls: Some(MutualTls { mode, ports }), ..policy }
}

fn mode(settings: &Field<'_>) -> Option<Mode> {
    match (settings.get("mode").text(), settings.is_understood()) {
        (None | Some("UNSET"), true) => None,
        (Some("PERMISSIVE"), true) => Some(Mode::Permissive),
        (Some("DISABLE"), true) => Some(Mode::Disable),
        (Some("STRICT"), true) => Some(Mode::Strict),
        _ => {
            settings.report("expected the mode STRICT, PERMISSIVE, DISABLE or UNSET; STRICT is used");
            Some(Mode::Strict)
        }
    }
}

impl<'a> Policy<'a> {
    /// Reads to what a policy applies. If anything besides its `rules` is unclear, it denies all that it may apply to.
    fn without_rules(input: &Input<'_>, gateways: &[Gateway], spec: &Field<'a>, rules: &Field<'a>) -> Self {
        let mut policy = Self {
            spec: spec.clone(),
            is_in_root: spec.namespace() == input.root_namespace,
            selector: spec.get("selector").get("matchLabels").labels(),
            gateways: Vec::new(),
            is_orphan: false,
            allows: None,
            denies: Vec::new(),
            providers: Vec::new(),
            check: None,
            mutual_tls: None,
        };

        let mut is_scope_clear = spec.get("selector").is_understood();
        let mut targets = spec.get("targetRefs").items();
        targets.push(spec.get("targetRef"));
        for target in targets.iter().filter(|target| target.is_set()) {
            target.get("group").text();
            let key = Key::new(spec.namespace(), target.get("name").text().unwrap_or_default());
            let is_known = gateways.iter().any(|gateway| gateway.is_of_gateway_api() && gateway.key == key);
            if target.get("kind").text() != Some("Gateway") || !is_known {
                target
                    .refuse("expected an ingress Gateway that is in the input; for a waypoint, use a selector instead");
                is_scope_clear = false;
            }
            policy.gateways.push(key);
        }

        if !is_scope_clear {
            policy.selector.clear();
            policy.gateways.clear();
        }
        if !spec.source.root().is_understood_except(&[rules]) || !is_scope_clear {
            spec.report("all calls to the workloads that this policy may select are denied");
            policy.denies.push(Rule::UNKNOWN);
        }

        let applications = input.workloads.iter().filter(|workload| !workload.is_opted_out_job());
        let mut workloads = applications.chain(gateways.iter().flat_map(|gateway| &gateway.deployment.pods));
        policy.is_orphan = policy.gateways.is_empty() && !workloads.any(|workload| policy.selects(workload));
        if policy.is_orphan {
            spec.report("the policy selects no workload in the input: add the manifests, or pass --cluster");
        }
        for pods in input.workloads.iter().filter(|workload| workload.is_gateway && policy.selects(workload)) {
            if !policy.selector.is_empty() && gateways.iter().all(|gateway| !gateway.deployment.pods.contains(pods)) {
                spec.report(&format!("the policy selects the gateway {}, which is not converted", pods.account));
            }
        }
        policy
    }

    pub(super) fn reaches(&self, namespace: &str) -> bool {
        self.gateways.is_empty() && (self.is_in_root || self.spec.namespace() == namespace)
    }

    pub(super) fn selects(&self, workload: &Workload) -> bool {
        self.reaches(&workload.account.namespace) && workload.has_labels(&self.selector)
    }

    pub(super) fn applies_to(&self, gateway: &Gateway) -> bool {
        self.gateways.contains(&gateway.key) || gateway.deployment.pods.iter().any(|pods| self.selects(pods))
    }

    /// Whether the policy does more than allow or deny all calls, which always converts.
    pub(super) fn has_conditions(&self) -> bool {
        !self.leaves().is_empty() || !self.providers.is_empty() || self.check.is_some()
    }

    /// The conditions without parts in all rules.
    pub(super) fn leaves(&self) -> Vec<&Condition<'a>> {
        self.allows.iter().flatten().chain(&self.denies).flat_map(|rule| rule.condition.leaves()).collect()
    }

    /// The ports that the policy lists or excludes.
    pub(super) fn ports(&self) -> Vec<u16> {
        let mut numbers: Vec<_> =
            self.mutual_tls.iter().flat_map(|tls| &tls.ports).map(|(number, _)| *number).collect();
        for leaf in self.leaves() {
            if let Condition::Port(number) = leaf {
                numbers.push(*number);
            }
        }
        numbers
    }

    /// Whether the policy can refuse a caller that uses mutual TLS.
    pub(super) fn restricts(&self) -> bool {
        self.allows.is_some() || !self.denies.is_empty() || !self.providers.is_empty() || self.check.is_some()
    }

    /// A Namespace is never printed, because `kubectl delete -f` would delete it with everything in it.
    pub(super) fn note_new_accounts(&self) {
        self.spec.note(if self.is_in_root {
            "to protect future accounts and namespaces, set the chart's connectInject.allowPlainText (and for \
             authorization allowByDefault) to false"
        } else {
            "to refuse plaintext for future accounts too, annotate the namespace with weft.internal/mutual-tls=strict"
        });
    }
}

impl<'a> Applied<'a> {
    pub(super) fn to(workload: &Workload, policies: &'a [Policy<'a>]) -> Self {
        Self(policies.iter().filter(|policy| policy.selects(workload)).collect())
    }

    /// Which of the calls Istio certainly allows: no rule denies them, and one allows them if there are ALLOW policies.
    pub(super) fn decide(&self, calls: Calls<'_>) -> Result<Decisions<'a>, TooLong> {
        let mut denied = Decisions::always(false);
        let mut allowed = Decisions::always(self.0.iter().all(|policy| policy.allows.is_none()));
        for policy in &self.0 {
            for rule in &policy.denies {
                denied = denied.or(rule.condition.decide(calls, true)?)?;
            }
            for rule in policy.allows.iter().flatten().filter(|rule| calls.is_http || !rule.needs_http) {
                allowed = allowed.or(rule.condition.decide(calls, false)?)?;
            }
        }
        denied.negated().and(&allowed)
    }

    pub(super) fn rules(&self) -> Vec<&'a Rule<'a>> {
        self.0.iter().flat_map(|&policy| policy.allows.iter().flatten().chain(&policy.denies)).collect()
    }

    pub(super) fn providers(&self) -> Vec<&'a Provider<'a>> {
        self.0.iter().flat_map(|&policy| &policy.providers).collect()
    }

    pub(super) fn checks(&self) -> Vec<&'a Check<'a>> {
        self.0.iter().filter_map(|&policy| policy.check.as_ref()).collect()
    }

    /// The mode of a port: that of the workload, or else of its namespace, or else of the mesh.
    pub(super) fn mode(&self, port: Option<u16>) -> Mode {
        let mut mode = Mode::Permissive;
        for level in [(true, true), (false, true), (false, false)] {
            let mut modes = Vec::new();
            for policy in self.0.iter().filter(|policy| (policy.is_in_root, policy.selector.is_empty()) == level) {
                let Some(settings) = &policy.mutual_tls else { continue };
                let of_port =
                    settings.ports.iter().find(|(number, _)| Some(*number) == port && !policy.selector.is_empty());
                modes.push(of_port.and_then(|(_, mode)| *mode).or(settings.mode).unwrap_or(mode));
            }

            // Istio takes the oldest of several policies, but files do not say which that is.
            mode = if modes.contains(&Mode::Strict) { Mode::Strict } else { modes.first().copied().unwrap_or(mode) };
        }
        mode
    }

    /// Reports at each restricting policy that the output denies more.
    pub(super) fn report(&self, message: &str) {
        for policy in self.0.iter().filter(|policy| policy.restricts()) {
            policy.spec.report(message);
        }
    }
}

//! The intentions and the mode of mutual TLS for one service account.
//!
//! Istio decides for each pod and port, and weft for a whole account. So an account allows what all its ports allow.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::DEFAULT;

use super::condition::{Caller, Calls, Condition, covers};
use super::decisions::{Decisions, TooLong};
use super::permissions::{NO_ADDRESSES, action, permissions};
use super::policy::{Applied, Mode, Policy};
use crate::istio::Options;
use crate::istio::output::Output;
use crate::istio::traffic::Gateway;
use crate::istio::workload::{Protocol, Workload};
use crate::kubernetes::Key;

pub(super) struct Account<'a> {
    key: &'a Key,
    ports: Vec<Port<'a>>,
    /// Ports that stand for all those that the workloads do not declare. They are outside the mesh until a Service leads to them.
    undeclared: Vec<Port<'a>>,
    has_all_services: bool,
    /// The policies of any of the account's workloads.
    pub(super) policies: Applied<'a>,
    /// Whether weft tells the HTTP ports from the others, as Istio does. Protocols, too, belong to the account.
    has_same_ports: bool,
}

/// A port of one workload.
struct Port<'a> {
    /// `None` for a workload without ports.
    number: Option<u16>,
    protocol: Option<Protocol>,
    policies: Applied<'a>,
}

impl<'a> Port<'a> {
    const fn is_http(&self) -> bool {
        matches!(self.protocol, Some(Protocol::Http(_)))
    }

    fn decide(&self, caller: Caller<'_>, is_http: bool) -> Result<Decisions<'a>, TooLong> {
        let caller = if self.policies.mode(self.number) == Mode::Disable { Caller::Plaintext } else { caller };
        self.policies.decide(Calls { caller, port: self.number, is_http })
    }

    /// Whether Istio verifies tokens here, on a declared or a detected HTTP connection.
    fn verifies_tokens(&self) -> bool {
        self.protocol != Some(Protocol::Tcp) && !self.policies.providers().is_empty()
    }

    /// The plaintext calls that Istio allows: all, none, or (`None`) some.
    fn allows_plaintext(&self) -> Option<bool> {
        if self.policies.mode(self.number) == Mode::Strict {
            return Some(false);
        }
        let allows = self.decide(Caller::Plaintext, self.is_http()).ok()?.constant()?;
        if allows && self.verifies_tokens() { None } else { Some(allows) }
    }
}

impl<'a> Account<'a> {
    pub(super) fn new(key: &'a Key, workloads: &[&Workload], policies: &'a [Policy<'a>], options: &Options) -> Self {
        // Proxies do not call a pod without ports.
        let mut called = workloads.to_vec();
        called.retain(|workload| !workload.ports.is_empty());

        // If a policy is only for such pods, their Service is probably missing from the input.
        let mut of_uncalled: Vec<_> = policies.iter().filter(|policy| policy.restricts()).collect();
        of_uncalled.retain(|policy| !called.iter().any(|workload| policy.selects(workload)));

        let mut ports = Vec::new();
        let mut undeclared = Vec::new();
        let mut has_same_ports = called.iter().all(|workload| workload.ports == called[0].ports);
        for workload in workloads {
            let port = |number, protocol| Port { number, protocol, policies: Applied::to(workload, policies) };
            ports.extend(workload.ports.iter().map(|own| port(Some(own.number), own.protocol)));
            if called.is_empty() || of_uncalled.iter().any(|policy| policy.selects(workload)) {
                ports.push(port(None, None));
                has_same_ports &= called.is_empty();
            }
            undeclared.extend(undeclared_ports(workload, policies).into_iter().map(|number| port(Some(number), None)));
        }

        let applied = policies.iter().filter(|policy| workloads.iter().any(|workload| policy.selects(workload)));
        Self {
            key,
            ports,
            undeclared,
            has_all_services: options.has_all_services,
            policies: Applied(applied.collect()),
            has_same_ports,
        }
    }

    /// Adds the intentions as the resource `key`. They decide about every caller, so the default policy does not matter.
    pub(super) fn add_intentions(&self, key: &Key, gateways: &[Gateway], output: &mut Output) {
        let added = self.sources(gateways).and_then(|sources| {
            if sources.iter().any(|source| source.get("permissions").is_some()) {
                self.add_protocol(output)?;
            }
            output.add_entry(Kind::ServiceIntentions, key, intentions(self.key, &sources))
        });

        if let Err(why) = added {
            self.policies.report(&format!("all calls to {} are denied: {why}", self.key));
            deny_all(key, self.key, output);
        }
    }

    fn sources(&self, gateways: &[Gateway]) -> Result<Vec<Value>, String> {
        let providers = self.policies.providers();
        if self.ports.iter().any(|port| port.is_http() && port.policies.providers() != providers) {
            return Err("its workloads accept different tokens, so each needs an account of its own".to_owned());
        }

        let mut callers = BTreeSet::from([Key::new(WILDCARD, WILDCARD)]);
        callers.extend(gateways.iter().map(|gateway| gateway.identity.clone()));
        for rule in self.policies.rules() {
            for leaf in rule.condition.leaves() {
                if let Condition::Caller(key) = leaf {
                    callers.insert(key.clone());
                }
            }
        }

        // `*` sorts first, so a caller follows the wildcards that cover it. It is listed only if it differs from them.
        let mut listed = Vec::<(&Key, &str, Value)>::new();
        for key in &callers {
            let caller = match gateways.iter().find(|gateway| gateway.identity == *key) {
                Some(gateway) => self.identity(gateway),
                None => Caller::Account(key),
            };
            let (field, rule) = self.rule(caller).map_err(|TooLong| "its rules need too many permissions")?;
            if listed.iter().rfind(|(wider, ..)| covers(wider, key)).is_none_or(|(.., inherited)| *inherited != rule) {
                listed.push((key, field, rule));
            }
        }
        Ok(listed
            .into_iter()
            .map(|(key, field, rule)| json!({"name": key.name, "namespace": key.namespace, field: rule}))
            .collect())
    }

    /// The caller that Istio's policies see in a gateway.
    fn identity<'g>(&self, gateway: &'g Gateway) -> Caller<'g> {
        let mut leaves = self.policies.rules().into_iter().flat_map(|rule| rule.condition.leaves());
        let names_callers = leaves.any(|leaf| matches!(leaf, Condition::Caller(key) if key.namespace != WILDCARD));

        // Istio's own kind of Gateway selects pods in any namespace.
        if names_callers && gateway.deployment.guess.as_ref().is_some_and(|guess| !guess.has_account) {
            self.policies.report(&format!(
                "the calls that depend on the identity of the Gateway {} are denied: add its Deployment to the input",
                gateway.key
            ));
            return Caller::Unknown;
        }

        let account = &gateway.deployment.pods[0].account;
        if gateway.deployment.pods.iter().all(|pod| pod.account == *account) {
            Caller::Account(account)
        } else {
            Caller::Unknown
        }
    }

    /// The `action` or the `permissions` for a caller. Permissions deny all connections to ports without HTTP.
    fn rule(&self, caller: Caller<'_>) -> Result<(&'static str, Value), TooLong> {
        let has_http = self.ports.iter().any(Port::is_http);
        let mut requests = Decisions::always(has_http);
        let mut allows_all = true;
        for port in &self.ports {
            let decisions = port.decide(caller, port.is_http())?;
            allows_all &= decisions.constant() == Some(true) && !port.verifies_tokens();

            if port.is_http() || !self.has_same_ports {
                requests = requests.and(&decisions)?;
            } else if port.protocol == Some(Protocol::Undeclared) {
                // A route can make this an HTTP port.
                requests = requests.and(&port.decide(caller, true)?)?;
            }
        }

        for port in &self.undeclared {
            let of_port = port.decide(caller, true)?;
            let allows_connections = port.decide(caller, false)?.constant() == Some(true);
            let allows_as_much = if allows_all { allows_connections } else { requests.is_within(&of_port)? };
            if allows_as_much {
                continue;
            }

            self.remark_on_undeclared(port);
            if !self.has_all_services {
                allows_all = false;
                requests = requests.and(&of_port)?;
            }
        }
        if allows_all {
            return Ok(("action", action(true).into()));
        }

        self.report_stricter_ports(caller, &requests)?;
        if requests.constant() == Some(false) {
            return Ok(("action", action(false).into()));
        }
        let permissions = permissions(&requests, &self.policies.providers(), &|why| self.report(why));
        Ok(("permissions", permissions.into()))
    }

    fn remark_on_undeclared(&self, port: &Port<'_>) {
        if !self.has_all_services {
            return self.report(
                "a missing Service could open a port that Istio closes; pass --cluster or --assume-all-services",
            );
        }
        for policy in port.policies.0.iter().filter(|policy| policy.restricts()) {
            policy.spec.note(&format!(
                "the undeclared ports of {} stay closed only until a Service or a container declares them",
                self.key
            ));
        }
    }

    /// Reports the ports on which Istio allows more than these requests.
    fn report_stricter_ports(&self, caller: Caller<'_>, requests: &Decisions<'a>) -> Result<(), TooLong> {
        for port in &self.ports {
            let Some(number) = port.number else { continue };
            let is_tcp = port.protocol == Some(Protocol::Tcp);
            let wanted = port.decide(caller, !is_tcp)?;
            if wanted.constant() == Some(false) || (port.is_http() && wanted == *requests) {
                continue;
            }

            if is_tcp && wanted.constant().is_none() {
                self.report(NO_ADDRESSES);
            } else if is_tcp || port.is_http() {
                self.report(&format!(
                    "port {number} shares its intentions with the account's other ports and workloads"
                ));
            } else {
                self.report(&format!("no Service declares the protocol of port {number}"));
            }
        }
        Ok(())
    }

    fn report(&self, why: &str) {
        self.policies.report(&format!("{} denies more calls than in Istio: {why}", self.key));
    }

    /// The controller takes protocols from Services, except for the `default` account.
    fn add_protocol(&self, output: &mut Output) -> Result<(), String> {
        if self.key.name != DEFAULT {
            return Ok(());
        }
        match self.ports[0].protocol {
            Some(first @ Protocol::Http(name)) if self.ports.iter().all(|port| port.protocol == Some(first)) => {
                output.shared(Kind::ServiceDefaults, self.key)["protocol"] = name.into();
                Ok(())
            }
            _ => Err("its ports have different protocols, so the workloads need accounts of their own".to_owned()),
        }
    }

    /// Plaintext bypasses intentions, so a port accepts it only if Istio allows every plaintext call there.
    pub(super) fn add_mutual_tls(&self, output: &mut Output) {
        let mut closed = Vec::new();
        for port in &self.ports {
            let allows = port.allows_plaintext();
            if allows != Some(true) {
                closed.push(port.number);
            }
            if allows.is_none() {
                for policy in port.policies.0.iter().filter(|policy| policy.restricts()) {
                    policy
                        .spec
                        .note("callers without a proxy are refused, because weft cannot apply the policy to them");
                }
            }
        }
        // An open port is not enough: a rule about ports may close those that the pods do not declare.
        let are_others_open = self.undeclared.iter().all(|port| port.allows_plaintext() == Some(true));
        let has_exception =
            self.policies.0.iter().any(|policy| policy.mutual_tls.is_some() && !policy.selector.is_empty());
        if closed.is_empty() && are_others_open && !has_exception {
            return;
        }
        output.shared(Kind::ServiceDefaults, self.key)["mutualTLSMode"] = "strict".into();

        let mut sources = Vec::new();
        for port in self.ports.iter().filter(|port| port.number.is_some() && port.allows_plaintext() == Some(true)) {
            if closed.contains(&port.number) || closed.contains(&None) {
                for policy in &self.policies.0 {
                    policy.spec.report(&format!("all workloads of {} refuse plaintext, because some must", self.key));
                }
                continue;
            }
            for network in ["0.0.0.0/0", "::/0"] {
                let source = json!({"network": network, "port": port.number});
                if !sources.contains(&source) {
                    sources.push(source);
                }
            }
        }
        if !sources.is_empty() {
            output.shared(Kind::NetworkIntentions, self.key)["sources"] = sources.into();
        }
    }
}

/// The ports that a workload does not declare: those that its policies name, and 0 for all others.
fn undeclared_ports(workload: &Workload, policies: &[Policy<'_>]) -> BTreeSet<u16> {
    let mut numbers = BTreeSet::from([0]);
    for policy in policies.iter().filter(|policy| policy.selects(workload)) {
        numbers.extend(policy.ports());
    }
    numbers.retain(|number| workload.ports.iter().all(|own| own.number != *number));
    numbers
}

pub(super) fn deny_all(key: &Key, destination: &Key, output: &mut Output) {
    let everybody = json!({"name": WILDCARD, "namespace": WILDCARD, "action": action(false)});
    *output.shared(Kind::ServiceIntentions, key) = intentions(destination, &[everybody]);
}

fn intentions(destination: &Key, sources: &[Value]) -> Value {
    json!({"destination": {"name": destination.name, "namespace": destination.namespace}, "sources": sources})
}

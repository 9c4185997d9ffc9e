//! The intentions of one service account.
//!
//! Istio decides for each pod and port, and weft for a whole account. So an account allows what all its ports allow.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::DEFAULT;

use super::condition::{Caller, Calls, Condition, covers};
use super::decisions::{Decisions, TooLong};
use super::permissions::{NO_ADDRESSES, action, permissions};
use super::policy::{Applied, Mode, Policy};
use crate::istio::accounts::Accounts;
use crate::istio::output::Output;
use crate::istio::traffic::Gateway;
use crate::istio::workload::{Protocol, Workload};
use crate::istio::{Options, Severity};
use crate::kubernetes::Key;

pub(super) struct Account<'a> {
    pub(super) key: &'a Key,
    pub(super) ports: Vec<Port<'a>>,
    /// Ports that stand for all those that the workloads do not declare. They are outside the mesh until a Service leads to them.
    pub(super) undeclared: Vec<Port<'a>>,
    has_all_services: bool,
    /// The policies of any of the account's workloads.
    pub(super) policies: Applied<'a>,
    /// Whether weft tells the HTTP ports from the others, as Istio does. Protocols, too, belong to the account.
    has_same_ports: bool,
    /// Whether the account gets the protocol `http`, which Istio detects and no Service declares.
    assumes_http: bool,
    /// Where the account differs from Istio, and why.
    findings: RefCell<BTreeSet<(Severity, String)>>,
}

/// The callers that Istio's policies know by other names, or not at all.
pub(super) struct Callers<'a> {
    pub(super) gateways: &'a [Gateway],
    pub(super) accounts: &'a Accounts<'a>,
    /// The accounts whose Sidecars hide the destination.
    pub(super) blocked: BTreeSet<&'a Key>,
}

/// A port of one workload.
pub(super) struct Port<'a> {
    /// `None` for a workload without ports.
    pub(super) number: Option<u16>,
    protocol: Option<Protocol>,
    /// Whether a Service declares HTTP, so that Istio refuses other protocols.
    is_declared_http: bool,
    pub(super) policies: Applied<'a>,
}

impl<'a> Port<'a> {
    pub(super) const fn is_http(&self) -> bool {
        matches!(self.protocol, Some(Protocol::Http(_)))
    }

    /// Whether Istio finds out from each connection whether it has HTTP.
    pub(super) const fn is_detected(&self) -> bool {
        self.number.is_some() && matches!(self.protocol, None | Some(Protocol::Undeclared))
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
    pub(super) fn allows_plaintext(&self) -> Option<bool> {
        if self.policies.mode(self.number) == Mode::Strict {
            return Some(false);
        }
        let allows = self.decide(Caller::Plaintext, self.is_declared_http).ok()?.constant()?;
        if allows && (self.verifies_tokens() || !self.policies.checks().is_empty()) { None } else { Some(allows) }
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
            let port = |number, protocol| Port {
                number,
                protocol,
                is_declared_http: matches!(protocol, Some(Protocol::Http(_))),
                policies: Applied::to(workload, policies),
            };
            ports.extend(workload.ports.iter().map(|own| port(Some(own.number), own.protocol)));
            if called.is_empty() || of_uncalled.iter().any(|policy| policy.selects(workload)) {
                ports.push(port(None, None));
                has_same_ports &= called.is_empty();
            }
            undeclared.extend(undeclared_ports(workload, policies).into_iter().map(|number| port(Some(number), None)));
        }

        let assumes_http = has_undeclared_http(&ports);
        if assumes_http {
            ports.iter_mut().for_each(|port| port.protocol = Some(Protocol::Http("http")));
        }

        let applied = policies.iter().filter(|policy| workloads.iter().any(|workload| policy.selects(workload)));
        Self {
            key,
            ports,
            undeclared,
            has_all_services: options.has_all_services,
            policies: Applied(applied.collect()),
            has_same_ports,
            assumes_http,
            findings: RefCell::default(),
        }
    }

    /// Adds the intentions as the resource `key`. They decide about every caller, so the default policy does not matter.
    pub(super) fn add_intentions(&self, key: &Key, callers: &Callers<'_>, output: &mut Output) {
        let added = self.checked_sources(callers, output).and_then(|sources| {
            self.add_checks(callers.accounts, output)?;
            output.add_entry(Kind::ServiceIntentions, key, intentions(self.key, &sources))
        });

        if let Err(why) = added {
            self.find(Severity::NotConverted, &format!("all calls are denied: {why}"));
            deny_all(key, self.key, output);
        }
    }

    /// What the account would refuse although Istio allows it, whoever its callers are.
    pub(super) fn losses(&self) -> BTreeSet<String> {
        let callers = Callers { gateways: &[], accounts: &Accounts(BTreeMap::new()), blocked: BTreeSet::new() };
        let mut unused = Output::default();
        let failure = self.checked_sources(&callers, &mut unused).err();
        self.add_mutual_tls(&mut unused);

        let findings = self.findings.take().into_iter().filter(|(severity, _)| *severity != Severity::Note);
        findings.map(|(_, why)| why).chain(failure).collect()
    }

    pub(super) fn find(&self, severity: Severity, why: &str) {
        self.findings.borrow_mut().insert((severity, why.to_owned()));
    }

    /// Reports all findings in one remark, which counts for the policies that can have caused them.
    pub(super) fn publish(&self, output: &mut Output) {
        let findings = self.findings.take();
        let Some(&(severity, _)) = findings.last() else { return };
        let reasons = findings.iter().rev().map(|(_, why)| why.as_str()).collect::<Vec<_>>().join("; ");

        let mut causes = self.policies.0.clone();
        if causes.iter().any(|policy| policy.has_conditions()) {
            causes.retain(|policy| policy.has_conditions());
        }
        for policy in &causes {
            policy.spec.source.add_reason(severity, format!("{}: {reasons}", self.key));
        }

        let names: BTreeSet<_> = causes.iter().map(|policy| policy.spec.source.key.to_string()).collect();
        output.remark_on_account(severity, self.key, format!("{reasons} (from {})", Vec::from_iter(names).join(", ")));
    }

    /// The sources of the intentions. Adds the protocol that they and the checks need.
    fn checked_sources(&self, callers: &Callers<'_>, output: &mut Output) -> Result<Vec<Value>, String> {
        self.judge_checks()?;
        let sources = self.sources(callers)?;

        let has_http = self.ports.iter().any(Port::is_http);
        let has_http_checks = self.policies.checks().iter().any(|check| has_http || !check.authorizer.is_grpc);
        let needs_http = has_http_checks || sources.iter().any(|source| source.get("permissions").is_some());
        if self.assumes_http {
            self.find(Severity::Narrower, "its ports accept only HTTP/1.1, because no appProtocol says otherwise");
        }
        if self.assumes_http || needs_http {
            self.add_protocol(output)?;
        }
        Ok(sources)
    }

    fn sources(&self, known: &Callers<'_>) -> Result<Vec<Value>, String> {
        let providers = self.policies.providers();
        if self.ports.iter().any(|port| port.is_http() && port.policies.providers() != providers) {
            return Err("its workloads accept different tokens, so each needs an account of its own".to_owned());
        }

        let mut callers = BTreeSet::from([Key::new(WILDCARD, WILDCARD)]);
        callers.extend(known.gateways.iter().map(|gateway| gateway.identity.clone()));
        callers.extend(known.blocked.iter().copied().cloned());
        let separated = known.accounts.0.iter().filter(|(key, members)| members.original() != *key);
        callers.extend(separated.map(|(key, _)| key.clone()));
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
            let caller = match known.gateways.iter().find(|gateway| gateway.identity == *key) {
                Some(gateway) => self.identity(gateway),
                None => Caller::Account(known.accounts.0.get(key).map_or(key, |members| members.original())),
            };
            let (field, rule) = if known.blocked.contains(key) {
                ("action", action(false).into())
            } else {
                self.rule(caller).map_err(|TooLong| "its rules need too many permissions")?
            };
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
            self.find(Severity::NotConverted, &format!(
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

            self.remark_on_undeclared();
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
        let report =
            |why: &str| self.find(if why == NO_ADDRESSES { Severity::NotConverted } else { Severity::Narrower }, why);
        let permissions = permissions(&requests, &self.policies.providers(), &report);
        Ok(("permissions", permissions.into()))
    }

    fn remark_on_undeclared(&self) {
        if self.has_all_services {
            self.find(Severity::Note, "undeclared ports stay closed only until a Service or a container declares them");
        } else {
            let why = "a missing Service could open a port that Istio closes: pass --cluster or --assume-all-services";
            self.find(Severity::NotConverted, why);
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

            // A Service's port is lost if the caller cannot use it at all.
            let is_closed = !port.is_http() || requests.constant() == Some(false);
            let severity =
                if is_closed && port.protocol.is_some() { Severity::NotConverted } else { Severity::Narrower };
            if is_tcp && wanted.constant().is_none() {
                self.find(severity, NO_ADDRESSES);
            } else if is_tcp || port.is_http() {
                self.find(severity, &format!("port {number} refuses the calls that another port or workload refuses"));
            } else {
                self.find(
                    severity,
                    &format!("port {number} refuses more calls, because no Service declares its protocol"),
                );
            }
        }
        Ok(())
    }

    /// The controller takes protocols from Services, except for the `default` account.
    fn add_protocol(&self, output: &mut Output) -> Result<(), String> {
        if self.key.name != DEFAULT && !self.assumes_http {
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
}

/// Whether a policy with HTTP rules selects workloads whose only undeclared port must therefore be for HTTP.
fn has_undeclared_http(ports: &[Port<'_>]) -> bool {
    let needs_http = |policy: &&Policy<'_>| {
        let mut rules = policy.allows.iter().flatten().chain(&policy.denies);
        !policy.selector.is_empty()
            && (rules.any(|rule| rule.needs_http) || !policy.providers.is_empty() || policy.check.is_some())
    };
    let has_services = ports.iter().any(|port| port.protocol.is_some());
    let undeclared = if has_services { Some(Protocol::Undeclared) } else { None };
    let numbers: BTreeSet<_> =
        ports.iter().filter(|port| port.protocol == undeclared).map(|port| port.number).collect();

    let fits = |port: &Port<'_>| {
        matches!(port.protocol, None | Some(Protocol::Undeclared | Protocol::Http("http")))
            && port.number.is_some()
            && port.policies.0.iter().any(needs_http)
    };
    numbers.len() == 1 && ports.iter().all(fits)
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

pub(super) fn intentions(destination: &Key, sources: &[Value]) -> Value {
    json!({"destination": {"name": destination.name, "namespace": destination.namespace}, "sources": sources})
}

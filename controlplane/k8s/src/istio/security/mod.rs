//! Converts the kinds of `security.istio.io`. The result never allows a call that Istio denies.
//!
//! ```text
//! policy, rule ─> Condition ─ for a caller and a port ─> Decisions ─┬─> account: intentions, mutual TLS
//!                                                                   └─> gateway: address lists, a JWT, routes
//! CUSTOM policy ─> Check ─> an extension of the account, or a TrafficPolicy of the gateway
//! ```

mod account;
mod authorizer;
mod check;
mod condition;
mod decisions;
mod gateway;
mod gateway_routes;
mod jwt;
mod permissions;
mod plaintext;
mod policy;
mod route_match;
mod rule;
mod separation;
mod sidecar_checks;

use std::collections::BTreeSet;

use serde_json::json;
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::DEFAULT;

use self::account::{Account, Callers, deny_all, intentions};
use self::authorizer::Location;
use self::permissions::action;
use self::policy::Policy;
pub(super) use self::policy::read_all;
pub(super) use self::separation::separate;
use self::separation::{is_called, missing_user};
use super::Severity;
use super::accounts::{Accounts, Members};
use super::input::Input;
use super::output::Output;
use super::traffic::{Gateway, blocked_callers};
use super::workload::Workload;
use crate::kubernetes::Key;

/// The name of the intentions for the accounts that are not in the input.
const OTHER_ACCOUNTS: &str = "istio-other-accounts";

struct Conversion<'a> {
    input: &'a Input<'a>,
    gateways: &'a [Gateway],
    policies: &'a [Policy<'a>],
    accounts: &'a Accounts<'a>,
}

pub(super) fn convert<'a>(
    input: &'a Input<'a>,
    gateways: &'a [Gateway],
    policies: &'a [Policy<'a>],
    accounts: &'a Accounts<'a>,
    output: &mut Output,
) {
    for gateway in gateways {
        gateway::convert(input, gateway, policies, output);
    }

    let conversion = Conversion { input, gateways, policies, accounts };
    let mut namespaces: BTreeSet<_> = accounts.0.keys().map(|account| account.namespace.as_str()).collect();
    namespaces.extend(policies.iter().filter(|policy| !policy.is_in_root).map(|policy| policy.spec.namespace()));
    namespaces.retain(|namespace| conversion.add_other_accounts(namespace, output));

    for (key, members) in &accounts.0 {
        conversion.add_account(key, members, namespaces.contains(key.namespace.as_str()), output);
    }
}

impl Conversion<'_> {
    /// `has_wildcard` says whether the namespace has intentions for all its accounts, which this one must override.
    fn add_account(&self, key: &Key, members: &Members<'_>, has_wildcard: bool, output: &mut Output) {
        let account = Account::new(key, &members.workloads, self.policies, self.input.options);
        let has_called_pods = members.remaining().iter().any(|workload| is_called(workload, self.policies));
        if let Some(policy) = missing_user(key, self.policies) {
            deny_all(key, key, output);
            output.shared(Kind::ServiceDefaults, key)["mutualTLSMode"] = "strict".into();
            if has_called_pods {
                let why =
                    format!("all calls are denied, because the missing pods of {} may use it", policy.spec.source.key);
                account.find(Severity::NotConverted, &why);
                account.publish(output);
            }
            return;
        }

        let blocked = blocked_callers(self.input, self.accounts, &members.workloads);
        if has_wildcard || account.policies.0.iter().any(|policy| policy.restricts()) {
            account.add_intentions(key, &self.callers(blocked), output);
        } else {
            self.add_exceptions(key, members, &blocked, output);
        }
        account.add_mutual_tls(output);

        // The remark with the patches stands for all that a shared account loses until they are applied.
        if members.patches.is_empty() || has_called_pods {
            account.publish(output);
        }
    }

    fn callers<'k>(&'k self, blocked: BTreeSet<&'k Key>) -> Callers<'k> {
        Callers { gateways: self.gateways, accounts: self.accounts, blocked }
    }

    /// The intentions of an account without policies, which leave most callers to the default policy.
    fn add_exceptions(&self, key: &Key, members: &Members<'_>, blocked: &BTreeSet<&Key>, output: &mut Output) {
        let mut callers = self.askers(&members.remaining());
        callers.extend(blocked);

        let source = |caller: &&Key| json!({"name": caller.name, "namespace": caller.namespace, "action": action(!blocked.contains(caller))});
        let sources: Vec<_> = callers.iter().map(source).collect();
        if !sources.is_empty() {
            *output.shared(Kind::ServiceIntentions, key) = intentions(key, &sources);
        }
    }

    /// The accounts and gateways that ask these workloads for authorization.
    fn askers(&self, workloads: &[&Workload]) -> BTreeSet<&Key> {
        let mut askers = BTreeSet::new();
        for policy in self.policies {
            let Some(check) = &policy.check else { continue };
            let Location::Service(key) = &check.authorizer.location else { continue };
            let Some(service) = self.input.service(&key.namespace, &key.name) else { continue };
            if !workloads.iter().any(|workload| workload.is_behind(service)) {
                continue;
            }

            let selected =
                self.accounts.0.iter().filter(|(_, members)| members.workloads.iter().any(|pods| policy.selects(pods)));
            askers.extend(selected.map(|(account, _)| account));
            askers.extend(
                self.gateways.iter().filter(|gateway| policy.applies_to(gateway)).map(|gateway| &gateway.identity),
            );
        }
        askers
    }

    /// Adds the intentions for a namespace's accounts that are not in the input. Returns whether any policy needs them.
    fn add_other_accounts(&self, namespace: &str, output: &mut Output) -> bool {
        let mut wide: Vec<_> =
            self.policies.iter().filter(|policy| policy.restricts() && policy.reaches(namespace)).collect();
        wide.retain(|policy| policy.selector.is_empty() || policy.is_orphan);
        let Some(first) = wide.first() else { return false };
        wide.iter().for_each(|policy| policy.note_new_accounts());

        let destination = Key::new(namespace, WILDCARD);
        let key = Key::new(namespace, OTHER_ACCOUNTS);
        if namespace == DEFAULT {
            // Machines share the mesh's `default`, and no policy of Istio may open them.
            first
                .spec
                .note("other services in the mesh namespace default, including those of machines, now need intentions");
            deny_all(&Key::new(&self.input.options.weft_namespace, OTHER_ACCOUNTS), &destination, output);
        } else if let Some(orphan) = wide.iter().find(|policy| !policy.selector.is_empty()) {
            orphan.spec.report(&format!("calls to the accounts of {namespace} that are not in the input are denied"));
            deny_all(&key, &destination, output);
        } else {
            let workload = Workload { account: destination.clone(), ..Workload::default() };
            let account = Account::new(&destination, &[&workload], self.policies, self.input.options);
            account.add_intentions(&key, &self.callers(BTreeSet::new()), output);
            if !account.losses().is_empty() {
                first.spec.note(&format!(
                    "accounts of {namespace} that are not in the input refuse more calls than in Istio"
                ));
            }
        }
        true
    }
}

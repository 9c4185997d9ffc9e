//! Converts the kinds of `security.istio.io`. The result never allows a call that Istio denies.
//!
//! ```text
//! policy, rule ─> Condition ─ for a caller and a port ─> Decisions ─┬─> account: intentions, mutual TLS
//!                                                                   └─> gateway: lists of addresses, a JWT
//! ```

mod account;
mod condition;
mod decisions;
mod gateway;
mod jwt;
mod permissions;
mod policy;
mod rule;

use std::collections::BTreeSet;

use weft_model::names::WILDCARD;
use weft_model::names::namespace::DEFAULT;

use self::account::{Account, deny_all};
use self::policy::Policy;
use super::input::Input;
use super::output::Output;
use super::traffic::Gateway;
use super::workload::Workload;
use crate::kubernetes::Key;

/// The name of the intentions for the accounts that are not in the input.
const OTHER_ACCOUNTS: &str = "istio-other-accounts";

pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], output: &mut Output) {
    let policies = policy::read_all(input, gateways, output);
    for gateway in gateways {
        gateway::convert(input, gateway, &policies, output);
    }

    let accounts = input.accounts();
    let mut namespaces: BTreeSet<_> = accounts.keys().map(|account| account.namespace.as_str()).collect();
    namespaces.extend(policies.iter().filter(|policy| !policy.is_in_root).map(|policy| policy.spec.namespace()));
    namespaces.retain(|namespace| add_other_accounts(input, namespace, &policies, gateways, output));

    for (key, workloads) in &accounts {
        let account = Account::new(key, workloads, &policies, input.options);
        if namespaces.contains(key.namespace.as_str()) || account.policies.0.iter().any(|policy| policy.restricts()) {
            account.add_intentions(key, gateways, output);
        }
        account.add_mutual_tls(output);
    }
}

/// Adds the intentions for a namespace's accounts that are not in the input. Returns whether any policy needs them.
fn add_other_accounts(
    input: &Input<'_>,
    namespace: &str,
    policies: &[Policy<'_>],
    gateways: &[Gateway],
    output: &mut Output,
) -> bool {
    let mut wide: Vec<_> = policies.iter().filter(|policy| policy.restricts() && policy.reaches(namespace)).collect();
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
        deny_all(&Key::new(&input.options.weft_namespace, OTHER_ACCOUNTS), &destination, output);
    } else if let Some(orphan) = wide.iter().find(|policy| !policy.selector.is_empty()) {
        orphan.spec.report(&format!("calls to the accounts of {namespace} that are not in the input are denied"));
        deny_all(&key, &destination, output);
    } else {
        let workload = Workload { account: destination.clone(), ..Workload::default() };
        Account::new(&destination, &[&workload], policies, input.options).add_intentions(&key, gateways, output);
    }
    true
}

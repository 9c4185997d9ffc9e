//! Gives workloads accounts of their own where a shared one cannot have the policies of each.
//!
//! The shared account keeps what all its workloads allow, so nothing is open before the patches are applied.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::names::namespace::DEFAULT;

use super::account::Account;
use super::condition::Condition;
use super::policy::Policy;
use crate::istio::accounts::{AccountPatch, Accounts, Members};
use crate::istio::input::Input;
use crate::istio::output::{Output, label};
use crate::istio::traffic::{EgressLimit, Gateway, suggests_gateway};
use crate::istio::workload::{Port, Workload};
use crate::istio::{ObjectName, Severity};
use crate::kubernetes::Key;

/// What workloads must have in common to share a new account.
#[derive(PartialEq)]
struct Profile<'a> {
    application: &'a str,
    /// The positions of the policies that select any of the pods.
    policies: Vec<usize>,
    ports: &'a [Port],
    egress: Option<EgressLimit<'a>>,
}

struct Group<'a> {
    profile: Profile<'a>,
    owners: Vec<&'a ObjectName>,
    workloads: Vec<&'a Workload>,
}

pub(in crate::istio) fn separate<'a>(
    input: &'a Input<'_>,
    gateways: &[Gateway],
    policies: &[Policy<'_>],
    output: &mut Output,
) -> Accounts<'a> {
    let mut taken = taken_names(input, gateways, policies);
    let mut accounts = BTreeMap::new();
    for (key, workloads) in input.accounts() {
        let groups = groups(input, &workloads, policies);
        let mut patches = Vec::new();
        if needs_separation(input, key, &workloads, &groups, policies) {
            for group in groups {
                let account = free_name(key, &group, &mut taken);
                output.add_account(&account, input.service_accounts.get(key));
                for owner in group.owners {
                    patches.push(AccountPatch { workload: owner.clone(), account: account.name.clone() });
                }
                accounts.insert(account, Members { workloads: group.workloads, patches: Vec::new() });
            }
        }

        if !patches.is_empty() {
            remark(key, &workloads, &patches, policies, output);
        }
        accounts.insert(key.clone(), Members { workloads, patches });
    }
    Accounts(accounts)
}

/// The policy whose pods are missing from the input and may use this account, as those of many operators do.
pub(super) fn missing_user<'p, 'a>(account: &Key, policies: &'p [Policy<'a>]) -> Option<&'p Policy<'a>> {
    if account.name != DEFAULT {
        return None;
    }
    let is_for_gateway =
        |policy: &Policy<'_>| policy.is_in_root && policy.selector.values().any(|value| suggests_gateway(value));
    let mut orphans = policies.iter().filter(|policy| policy.is_orphan && !policy.selector.is_empty());
    orphans.find(|policy| policy.restricts() && policy.reaches(&account.namespace) && !is_for_gateway(policy))
}

/// The workloads that can move. Pods that nobody calls stay, unless the account limits their own calls.
fn groups<'a>(input: &'a Input<'_>, workloads: &[&'a Workload], policies: &[Policy<'_>]) -> Vec<Group<'a>> {
    let mut by_owner = BTreeMap::<&ObjectName, Vec<&Workload>>::new();
    for &workload in workloads {
        if let Some(owner) = &workload.owner {
            by_owner.entry(owner).or_default().push(workload);
        }
    }

    let has_limits = differ_in_egress(input, workloads);
    let mut groups = Vec::<Group<'a>>::new();
    for (owner, pods) in by_owner {
        if !has_limits && !pods.iter().any(|pod| is_called(pod, policies)) {
            continue;
        }

        let application = super::gateway::NAME_LABELS.iter().find_map(|key| pods[0].labels.get(*key));
        let profile = Profile {
            application: application.unwrap_or(&owner.name),
            policies: selecting(&pods, policies),
            ports: &pods[0].ports,
            egress: EgressLimit::of(input, pods[0]),
        };
        match groups.iter_mut().find(|group| group.profile == profile) {
            Some(group) => {
                group.owners.push(owner);
                group.workloads.extend(pods);
            }
            None => groups.push(Group { profile, owners: vec![owner], workloads: pods }),
        }
    }
    groups
}

/// A policy for pods without ports suggests that their Service is missing from the input.
pub(super) fn is_called(workload: &Workload, policies: &[Policy<'_>]) -> bool {
    let is_aimed_at =
        |policy: &Policy<'_>| policy.restricts() && !policy.selector.is_empty() && policy.selects(workload);
    !workload.ports.is_empty() || policies.iter().any(is_aimed_at)
}

fn selecting(workloads: &[&Workload], policies: &[Policy<'_>]) -> Vec<usize> {
    (0..policies.len())
        .filter(|position| workloads.iter().any(|workload| policies[*position].selects(workload)))
        .collect()
}

fn differ_in_egress(input: &Input<'_>, workloads: &[&Workload]) -> bool {
    workloads.windows(2).any(|pair| EgressLimit::of(input, pair[0]) != EgressLimit::of(input, pair[1]))
}

fn needs_separation(
    input: &Input<'_>,
    key: &Key,
    workloads: &[&Workload],
    groups: &[Group<'_>],
    policies: &[Policy<'_>],
) -> bool {
    if missing_user(key, policies).is_some() || differ_in_egress(input, workloads) {
        return true;
    }

    // A sidecar asks an account, not a Service, for authorization.
    let mut services = policies.iter().filter_map(|policy| policy.check.as_ref()?.service_for_sidecars);
    let is_partly_behind = |service| {
        workloads.iter().any(|workload| workload.is_behind(service))
            && workloads.iter().any(|workload| !workload.ports.is_empty() && !workload.is_behind(service))
    };
    if services.any(is_partly_behind) {
        return true;
    }

    let losses = |key: &Key, workloads: &[&Workload]| Account::new(key, workloads, policies, input.options).losses();
    let shared = losses(key, workloads);
    if shared.is_empty() {
        return false;
    }
    if groups.windows(2).any(|pair| pair[0].profile.policies != pair[1].profile.policies) {
        return true;
    }
    let separate = Key::new(&key.namespace, "separate");
    let unavoidable: BTreeSet<_> = groups.iter().flat_map(|group| losses(&separate, &group.workloads)).collect();
    !shared.is_subset(&unavoidable)
}

/// A new account must not get the permissions of another one, even if only a policy mentions that.
fn taken_names(input: &Input<'_>, gateways: &[Gateway], policies: &[Policy<'_>]) -> BTreeSet<Key> {
    let mut taken: BTreeSet<_> = input.service_accounts.keys().cloned().collect();
    taken.extend(input.workloads.iter().map(|workload| workload.account.clone()));
    taken.extend(gateways.iter().map(|gateway| gateway.identity.clone()));
    for leaf in policies.iter().flat_map(Policy::leaves) {
        if let Condition::Caller(account) = leaf {
            taken.insert(account.clone());
        }
    }
    taken
}

fn free_name(shared: &Key, group: &Group<'_>, taken: &mut BTreeSet<Key>) -> Key {
    let name = if let [only] = group.owners[..] { &only.name } else { group.profile.application };
    let mut key = Key::new(&shared.namespace, &label(name));
    let mut number = 1;
    while key.name == DEFAULT || !taken.insert(key.clone()) {
        number += 1;
        key.name = label(&format!("{name}-{number}"));
    }
    key
}

fn remark(key: &Key, workloads: &[&Workload], patches: &[AccountPatch], policies: &[Policy<'_>], output: &mut Output) {
    let mut message = match missing_user(key, policies) {
        Some(policy) => {
            format!("the missing pods of {} may use this account, so it refuses all calls", policy.spec.source.key)
        }
        None => "the workloads need different policies, so the account allows only what all of them allow".to_owned(),
    };
    message.push_str(
        ". The output has new accounts for them: give these the RoleBindings, pull Secrets and cloud identity of the old \
         one. Switch when you move the namespace, because Istio's policies name the old account",
    );

    let mut commands = Vec::new();
    for patch in patches {
        match patch.command() {
            Some(command) => commands.push(command),
            None => message.push_str(&format!(". Create {} with serviceAccountName {}", patch.workload, patch.account)),
        }
    }
    if !commands.is_empty() {
        message.push_str(&format!(". Run: {}", commands.join("; ")));
    }
    output.remark_on_account(Severity::Narrower, key, message);

    for policy in policies.iter().filter(|policy| !policy.selector.is_empty()) {
        if workloads.iter().any(|workload| policy.selects(workload)) {
            let reason = format!("{key} is stricter until its workloads have the new accounts");
            policy.spec.source.add_reason(Severity::Narrower, reason);
        }
    }
}

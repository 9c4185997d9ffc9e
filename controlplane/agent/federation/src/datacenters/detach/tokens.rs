//! Decides on which side of a detachment each global token stays valid. None is valid on both.

use std::collections::BTreeSet;

use uuid::Uuid;
use weft_host::detach::{DetachOptions, DetachPlan};
use weft_model::acl::{
    AccessLevel, Authorizer, Fallback, GlobalResource, NamedResource, Permission, SecretHash, Token,
};
use weft_model::{Datacenter, Timestamp};
use weft_state::{State, StateView};

/// The most tokens that a plan names among those that stop working.
const NAMED_MAX: usize = 10;

/// The datacenter whose use of tokens is in question.
pub(super) struct Users<'a> {
    pub(super) datacenter: &'a Datacenter,
    /// The datacenter that leaves, which may be the same.
    pub(super) leaving: &'a Datacenter,
    /// The server's own tokens, such as that for DNS.
    pub(super) configured: [SecretHash; 4],
}

/// Those of `tokens` on which the proxies or agents of a datacenter may depend: the server's own, those that hold a certificate,
/// and those that may write one of its nodes. Where certificates name no holder, so may each token of a proxy's service.
pub(super) fn used(state: &State, users: &Users<'_>, tokens: &BTreeSet<Uuid>, now: Timestamp) -> BTreeSet<Uuid> {
    let has_unknown_holders = state.has_unrevocable_leaves(now);
    let nodes = StateView::untracked(state).nodes().into_iter().map(|node| node.value.name.to_string());
    let mut services = BTreeSet::new();
    for (_, registration) in StateView::untracked(state).registrations() {
        // A mesh gateway needs no certificate.
        if has_unknown_holders || registration.kind == weft_model::catalog::ServiceKind::MeshGateway {
            services.extend(registration.proxy_identity().map(ToString::to_string));
        }
    }
    let of_nodes = Vec::from_iter(nodes.map(|name| Permission::Named(NamedResource::Node, name, AccessLevel::Write)));
    let of_services = Vec::from_iter(
        services.into_iter().map(|name| Permission::Named(NamedResource::Service, name, AccessLevel::Write)),
    );

    let is_used = |token: &&Token| {
        if state.holding(token.accessor).is_some_and(|holding| holding.until > now) {
            return true;
        }
        let here = rights(state, users.datacenter, token);
        if manages_acls(&here) {
            return false;
        }
        if users.configured.contains(&token.secret) || of_nodes.iter().any(|need| here.allows(need)) {
            return true;
        }

        // The controller of a linked Kubernetes cluster may write all services of the federation, for their config entries.
        !manages_acls(&rights(state, users.leaving, token)) && of_services.iter().any(|need| here.allows(need))
    };
    let asked = state.global_tokens().filter(|token| tokens.contains(&token.accessor));
    asked.filter(is_used).map(|token| token.accessor).collect()
}

/// The global tokens that manage the ACLs of a datacenter.
pub(super) fn managing(state: &State, datacenter: &Datacenter) -> BTreeSet<Uuid> {
    let managing = state.global_tokens().filter(|token| manages_acls(&rights(state, datacenter, token)));
    managing.map(|token| token.accessor).collect()
}

/// A token goes with the leaving datacenter if only that one uses it. The operator decides about the shared ones.
pub(super) fn divide(
    state: &State,
    datacenter: &Datacenter,
    options: &DetachOptions,
    used_here: &BTreeSet<Uuid>,
    used_elsewhere: &BTreeSet<Uuid>,
) -> DetachPlan {
    let mut plan = DetachPlan::default();
    let mut unknown: BTreeSet<_> = options.take.union(&options.leave).collect();
    let mut ended = Vec::new();
    let mut members = state.other_members();
    members.extend(state.place().map(|place| place.primary.clone()));

    for token in state.global_tokens() {
        let accessor = token.accessor;
        let name = format!("the global token {accessor} ({:?})", token.description);
        let is_chosen = options.take.contains(&accessor);
        let is_left = options.leave.contains(&accessor);
        unknown.remove(&accessor);

        // The controller of a linked Kubernetes cluster has such a token.
        let manages_federation = members.iter().any(|member| manages_acls(&rights(state, member, token)));
        let manages_only_here = !manages_federation && manages_acls(&rights(state, datacenter, token));

        if is_chosen && is_left {
            plan.obstacles.push(format!("{name} cannot be both taken and left"));
        } else if is_left || !(is_chosen || manages_only_here || used_here.contains(&accessor)) {
            ended.push((manages_federation, name));
        } else if manages_federation {
            plan.obstacles.push(format!(
                "{name} manages ACLs, so it must stay with the federation: give its users in {datacenter} local tokens, \
                 then add --leave-token {accessor}"
            ));
        } else if is_chosen || !used_elsewhere.contains(&accessor) {
            plan.taken.insert(accessor);
            plan.notes.push(format!("{name} goes with {datacenter}"));
        } else {
            plan.obstacles.push(format!(
                "{name} may be in use on both sides: if it is, replace it on one. Then add --take-token or --leave-token {accessor}"
            ));
        }
    }

    plan.obstacles
        .extend(unknown.into_iter().map(|accessor| format!("no global token has the accessor ID {accessor}")));

    // The tokens that manage ACLs come first, because the survey cannot tell whether agents use them.
    ended.sort_by_key(|(manages_federation, _)| !manages_federation);
    for (_, name) in ended.iter().take(NAMED_MAX) {
        plan.notes.push(format!("{name} stops working in {datacenter}: replace it first if agents there use it"));
    }
    if !ended.is_empty() {
        let count = ended.len();
        plan.notes
            .push(format!("global tokens that stop working in {datacenter}: {count}; its local tokens stay valid"));
    }
    plan
}

fn rights(state: &State, datacenter: &Datacenter, token: &Token) -> Authorizer {
    let rules = state.grant(&token.secret, datacenter.as_str()).and_then(|grant| grant.rules);
    Authorizer::new(rules.unwrap_or_default(), Fallback::Deny)
}

fn manages_acls(rights: &Authorizer) -> bool {
    rights.allows(&Permission::Global(GlobalResource::Acl, AccessLevel::Write))
}

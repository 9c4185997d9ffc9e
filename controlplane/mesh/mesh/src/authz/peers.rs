//! The intentions of callers at cluster peers. Each peer has a list of its own, which is compiled for its trust domain.

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_model::intention::{Action, Intention, Rule};

use super::compile::{compile_for, refuse_underscores};
use super::{Authorization, Denial, Layer7, Principal, Terms};
use crate::trust::Trust;

/// The intentions that decide about the callers at one peer, sorted by precedence. `intentions` are all of a destination.
///
/// The source `*` without a peer allows nothing to peers. But if it restricts the services of this mesh, it denies those of
/// peers, which would otherwise get more from the default policy `allow`.
pub(crate) fn intentions_of_peer(intentions: &[Intention], peer: &str) -> Vec<Intention> {
    let for_all = intentions.iter().filter(|found| found.source_peer.is_empty() && found.source.is_wildcard());
    let restricting = for_all
        .filter(|found| found.grant.is_none())
        .filter(|found| found.rule != Rule::Action(Action::Allow) || found.jwt.is_some());
    let denial = restricting.map(|found| Intention {
        source_peer: peer.to_owned(),
        rule: Rule::Action(Action::Deny),
        jwt: None,
        ..found.clone()
    });
    intentions.iter().filter(|found| found.source_peer == peer).cloned().chain(denial).collect()
}

/// Compiles the intentions of one destination for the callers of this mesh and for those at the `importers`.
pub(super) fn compile_all(
    intentions: &[Intention],
    terms: Terms,
    (any, trust_domain): (&ServiceName, &str),
    importers: &BTreeMap<String, Trust>,
) -> Authorization {
    let own = super::selected(intentions, |found| found.source_peer.is_empty());
    let mut all = compile_for(any, &own, terms, trust_domain);
    for (peer, Trust { domain, .. }) in importers {
        let compiled = compile_for(any, &intentions_of_peer(intentions, peer), terms, domain);
        let at_peer = |callers| Principal::OfPeer(domain.clone(), Box::new(callers));
        all.layer4.extend(compiled.layer4.into_iter().map(at_peer));
        let layer7 = compiled.layer7.into_iter();
        all.layer7.extend(layer7.map(|Layer7 { principal, rules }| Layer7 { principal: at_peer(principal), rules }));
        let denials = compiled.denials.into_iter();
        all.denials.extend(denials.map(|denial| Denial { principal: at_peer(denial.principal), ..denial }));
        all.admitted.extend(compiled.admitted.into_iter().map(at_peer));
        all.notices.extend(compiled.notices);
        all.peer_domains.push(domain.clone());
    }
    if !importers.is_empty() {
        all.refuse_underscores = refuse_underscores(intentions);
    }
    all
}

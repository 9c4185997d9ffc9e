//! The part of a trial about the callers that are idle while it runs.

use std::collections::BTreeMap;

use weft_model::remembered::{EdgeKind, Loss, Losses, LostEdge};

use crate::observed::{JudgedRequests, TrialPair};

/// The lost edges about which the trial has learnt nothing from live calls. For the others, the budget decides.
pub(super) fn idle(losses: &Losses, pairs: &[(TrialPair, JudgedRequests, &str)]) -> Losses {
    let mut judged = BTreeMap::<&TrialPair, JudgedRequests>::new();
    for (pair, requests, _) in pairs {
        judged.entry(pair).or_default().add(requests.clone());
    }

    let is_judged = |LostEdge { edge, loss }: &LostEdge| {
        let to = edge.counterpart.callee().cloned().unwrap_or_else(|| edge.counterpart.to_string().into());
        let pair = TrialPair { to, from: Some(edge.service.clone()), peer: None };
        let Some(judged) = judged.get(&pair) else { return false };

        // A trial counts the connections without TLS of all addresses together.
        edge.counterpart.kind() != EdgeKind::Plain
            && match loss {
                Loss::All => judged.refused > 0,
                Loss::Possible => judged.requests > 0,
            }
    };

    let mut idle = losses.clone();
    idle.lost.retain(|lost| !is_judged(lost));
    idle
}

/// Why a trial cannot pass with these idle edges, if that is so.
#[must_use]
pub fn objection(idle: &Losses) -> Option<String> {
    // No trial could dispel a doubt about a replaced pod, or about requests in another datacenter.
    let objects = |LostEdge { edge, loss }: &&LostEdge| {
        *loss == Loss::All || (!edge.has_joined && (edge.has_sidecar || edge.datacenter.is_none()))
    };
    let count = idle.lost.iter().filter(objects).count() + idle.omitted;
    if count == 0 || !idle.is_binding {
        return None;
    }

    let callers = if count == 1 { "a remembered caller".to_owned() } else { format!("{count} remembered callers") };
    let advice = if idle.lost.iter().filter(objects).any(|lost| lost.edge.has_sidecar) {
        "give each job on a joined machine an owner, and run \"weft edges --forget --plain --joined\""
    } else {
        "allow the calls, or disregard older ones with --window"
    };
    Some(format!("the change may lock out {callers}: {advice}"))
}

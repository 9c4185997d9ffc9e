//! I4: log indexes are unique and increase: a write that is requested after an answer gets a higher index.

use std::collections::BTreeSet;

use crate::cluster::Cluster;
use crate::history::{Events, OperationResult, Span};

pub(crate) fn check(cluster: &Cluster, events: &Events) {
    let registers = events.registers.iter().filter_map(|register| Some((register.index?, register.span)));
    let issues = events.issues.iter().filter_map(|issue| match issue.outcome {
        OperationResult::Done((index, _)) => Some((index, issue.span)),
        OperationResult::Failed | OperationResult::Unknown => None,
    });
    let mut all: Vec<(u64, Span)> = registers.chain(issues).filter(|(index, _)| *index > 0).collect();
    let mut used = BTreeSet::new();
    for (index, _) in &all {
        if !used.insert(*index) {
            cluster.violated("I4", format!("index {index} was given to two writes"));
        }
    }
    // The log index of each write must be higher than those of all writes that were answered before it was requested.
    all.sort_by_key(|(_, span)| span.asked);
    let mut by_answer = all.clone();
    by_answer.sort_by_key(|(_, span)| span.answered);
    let mut highest = 0;
    let mut answered = by_answer.iter().peekable();
    for (index, span) in &all {
        while let Some((before, _)) = answered.next_if(|(_, before)| before.answered < span.asked) {
            highest = highest.max(*before);
        }
        if *index <= highest {
            cluster.violated("I4", format!("a write got index {index} after one with {highest} had been answered"));
        }
    }
}

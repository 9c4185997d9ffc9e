//! The changes to a proxy's resource set that the client does not have yet, by the Raft indexes at which they were
//! committed.
//!
//! ```text
//! set changes ─> unsent ─response─> sent ─ACK─> settled
//!                   ^──────NACK──────┘
//! ```
//!
//! A resource set is built from a state of many commits, so a changed resource has no exact Raft index: its content
//! changed somewhere in the span of indexes between two sets.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::set::Name;

/// The maximum number of Raft index spans in a list. If there are more, the oldest two become one, which includes the
/// indexes between them.
const SPANS_MAX: usize = 8;

/// This name stands for the resources that a SotW client may have from an earlier stream, and that the server does not
/// know.
pub(super) const EARLIER_RESOURCES: &str = "*";

/// A range of Raft indexes, including both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    first: u64,
    last: u64,
}

impl Span {
    /// The span of Raft indexes of the changes between two resource sets: the former one was current until
    /// `current_until`, and the new one is that of `index`. `None`: no commit has caused the changes, for example those
    /// of a renewed certificate.
    pub(super) fn between(current_until: u64, index: u64) -> Option<Self> {
        (current_until < index).then(|| Self { first: current_until + 1, last: index })
    }

    /// The span of all Raft indexes up to this one.
    pub(super) fn until(index: u64) -> Self {
        Self { first: 0, last: index }
    }

    fn contains(self, index: u64) -> bool {
        (self.first..=self.last).contains(&index)
    }

    fn join(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

/// Spans of Raft indexes in ascending order, without overlaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Span>);

impl Spans {
    fn add(&mut self, span: Span) {
        let start = self.0.partition_point(|known| known.last < span.first);
        let end = self.0.partition_point(|known| known.first <= span.last);
        let joined = self.0[start..end].iter().fold(span, |joined, known| joined.join(*known));
        self.0.splice(start..end, [joined]);
        if self.0.len() > SPANS_MAX {
            let oldest = self.0.remove(0);
            self.0[0] = self.0[0].join(oldest);
        }
    }

    fn append(&mut self, other: Self) {
        for span in other.0 {
            self.add(span);
        }
    }
}

/// The changes of one resource that the client does not have yet.
#[derive(Debug, Default)]
struct Changes {
    /// The Raft indexes of changes that no pending response contains.
    unsent: Spans,
    /// The Raft indexes of changes in the pending response.
    sent: Spans,
    /// The error text with which the client has rejected the resource.
    refusal: Option<Arc<str>>,
}

/// The resources of one type of which the client does not have the latest version yet.
#[derive(Debug, Default)]
pub(super) struct UnsettledNames(BTreeMap<Name, Changes>);

impl UnsettledNames {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Name> {
        self.0.keys()
    }

    /// The first error text with which the client has rejected a resource of this type.
    pub(super) fn first_refusal(&self) -> Option<&Arc<str>> {
        self.0.values().find_map(|changes| changes.refusal.as_ref())
    }

    pub(super) fn refusals(&self) -> impl Iterator<Item = (&Name, &Arc<str>)> {
        self.0.iter().filter_map(|(name, changes)| Some((name, changes.refusal.as_ref()?)))
    }

    /// Lets a rejected certificate of a user hold up only the changes that may have asked for it: the last one before the
    /// client's request, unless the client `had` this version. Other changes, such as intentions, do not depend on it.
    pub(super) fn narrow(&mut self, name: &str, had: bool) {
        let Some(Changes { unsent: Spans(spans), .. }) = self.0.get_mut(name) else { return };
        spans.retain(|span| !had || span.first > 0);
        for span in spans.iter_mut().filter(|span| span.first == 0) {
            span.first = span.last;
        }
    }

    /// Records that a resource was changed within a span of Raft indexes.
    pub(super) fn change(&mut self, name: &Name, span: Span) {
        self.0.entry(name.clone()).or_default().unsent.add(span);
    }

    /// Records that the client has requested a resource. If the changes that it lacks are not known, it may have any
    /// earlier version.
    pub(super) fn request(&mut self, name: &Name, index: u64) {
        if !self.contains(name) {
            self.change(name, Span::until(index));
        }
    }

    /// The Raft indexes of a resource's changes in the pending response.
    pub(super) fn sent_changes(&self, name: &str) -> Spans {
        self.0.get(name).map_or_else(Spans::default, |changes| changes.sent.clone())
    }

    /// Records that the changes of a cluster or listener, the parent, count as enforced only when the client also has
    /// this resource.
    pub(super) fn inherit(&mut self, name: &Name, parent: &Spans) {
        for span in &parent.0 {
            self.change(name, *span);
        }
    }

    /// Like [`Self::inherit`], for a resource that the client has not requested yet. Its own changes since the first
    /// one of the parent were not recorded, so include all Raft indexes until that of the latest resource set.
    pub(super) fn inherit_unrequested(&mut self, name: &Name, parent: &Spans, index: u64) {
        if let Some(oldest) = parent.0.first() {
            self.change(name, oldest.join(Span { first: index, last: index }));
        }
    }

    /// Records that the pending response contains the latest version of the resource.
    pub(super) fn send(&mut self, name: &str) {
        if let Some(changes) = self.0.get_mut(name) {
            changes.sent.append(std::mem::take(&mut changes.unsent));
        }
    }

    /// Records that the client has accepted the resource in the pending response.
    pub(super) fn ack(&mut self, name: &str) {
        if let Some(changes) = self.0.get_mut(name) {
            changes.sent = Spans::default();
            if changes.unsent.0.is_empty() {
                self.0.remove(name);
            }
        }
    }

    /// Records that the client has answered the response, but does not have this resource, so the resource is sent
    /// again.
    pub(super) fn resend(&mut self, name: &str) {
        if let Some(changes) = self.0.get_mut(name) {
            changes.unsent.append(std::mem::take(&mut changes.sent));
        }
    }

    /// Records that the client has rejected the resource, which is not sent again until a resource or the subscription
    /// changes.
    pub(super) fn refuse(&mut self, name: &str, error: &Arc<str>) {
        self.resend(name);
        if let Some(changes) = self.0.get_mut(name) {
            changes.refusal = Some(Arc::clone(error));
        }
    }

    /// Records that a rejected resource is sent again.
    pub(super) fn retry(&mut self, name: &str) {
        if let Some(changes) = self.0.get_mut(name) {
            changes.refusal = None;
        }
    }

    /// Records that the client has the latest version of the resource.
    pub(super) fn settle(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(&Name) -> bool) {
        self.0.retain(|name, _| is_needed(name));
    }
}

/// The changes that a client does not have yet, over all its resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnsettledChanges {
    /// The Raft indexes of changes that the client has neither accepted nor rejected, in ascending order, without
    /// overlaps.
    pending: Vec<Span>,
    /// The Raft indexes of changes that the client has rejected, with the error texts, in ascending order.
    refused: Vec<(Span, Arc<str>)>,
}

impl UnsettledChanges {
    /// Whether a resource that may have changed at this Raft index has not reached the client yet, and was not
    /// rejected.
    pub fn is_pending(&self, index: u64) -> bool {
        self.pending.iter().any(|span| span.contains(index))
    }

    /// The error text with which the client has rejected a resource that may have changed at this Raft index.
    pub fn refusal(&self, index: u64) -> Option<&Arc<str>> {
        let refused = self.refused.iter().find(|(span, _)| span.contains(index));
        refused.map(|(_, error)| error)
    }

    /// The error text with which the client has rejected changes in a range of Raft indexes that `is_wanted` selects.
    pub(crate) fn refusal_within(&self, is_wanted: impl Fn(RangeInclusive<u64>) -> bool) -> Option<&Arc<str>> {
        self.refused.iter().find(|(span, _)| is_wanted(span.first..=span.last)).map(|(_, error)| error)
    }

    /// Whether the client lacks a change up to this Raft index that it has not rejected.
    pub(crate) fn has_pending_until(&self, index: u64) -> bool {
        self.pending.first().is_some_and(|span| span.first <= index)
    }

    /// Whether the client lacks any change that it has not rejected.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The error text of the oldest change that the client has rejected.
    pub(crate) fn first_refusal(&self) -> Option<&str> {
        self.refused.first().map(|(_, error)| &**error)
    }

    /// Adds the changes of one resource type that the client does not have yet. `blocker` is the error text of a
    /// rejected resource for which the due resources wait: their changes then count as rejected with the same text.
    pub(super) fn add(&mut self, names: &UnsettledNames, blocker: Option<&Arc<str>>, is_due: impl Fn(&Name) -> bool) {
        for (name, changes) in &names.0 {
            let mut refusal = changes.refusal.as_ref();
            if refusal.is_none() && blocker.is_some() && (is_due(name) || **name == *EARLIER_RESOURCES) {
                refusal = blocker;
            }
            let spans = changes.unsent.0.iter().chain(&changes.sent.0).copied();
            match refusal {
                Some(error) => self.refused.extend(spans.map(|span| (span, Arc::clone(error)))),
                None => self.pending.extend(spans),
            }
        }
    }

    /// Adds all changes until the Raft index `index`, for a resource type that the client has not requested yet.
    pub(super) fn add_unrequested(&mut self, index: u64) {
        self.pending.push(Span::until(index));
    }

    /// Sorts and merges the spans of Raft indexes, so that equal changes compare equal, and thousands of resources with
    /// the same change take one span.
    pub(super) fn normalize(&mut self) {
        self.pending.sort_unstable();
        self.pending.dedup_by(|next, last| {
            let is_adjacent = next.first <= last.last + 1;
            if is_adjacent {
                *last = last.join(*next);
            }
            is_adjacent
        });
        self.refused.sort_unstable();
        self.refused.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(added: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let mut spans = Spans::default();
        for (first, last) in added.iter() {
            spans.add(Span { first: *first, last: *last });
        }
        spans.0.iter().map(|span| (span.first, span.last)).collect()
    }

    fn unsettled(names: &UnsettledNames) -> UnsettledChanges {
        let mut changes = UnsettledChanges::default();
        changes.add(names, None, |_| false);
        changes.normalize();
        changes
    }

    fn pending(names: &UnsettledNames) -> Vec<u64> {
        let changes = unsettled(names);
        (0..100).filter(|index| changes.is_pending(*index)).collect()
    }

    #[test]
    fn spans_are_sorted_and_overlapping_ones_are_merged() {
        assert_eq!(spans(&[(5, 6), (1, 2), (9, 9)]), [(1, 2), (5, 6), (9, 9)]);
        assert_eq!(spans(&[(1, 2), (5, 6), (9, 9), (2, 5)]), [(1, 6), (9, 9)]);
        assert_eq!(spans(&[(3, 4), (3, 4)]), [(3, 4)]);
    }

    #[test]
    fn the_oldest_two_of_too_many_spans_are_merged() {
        let added: Vec<_> = (1..=9).map(|n| (n * 10, n * 10 + 1)).collect();
        let merged = spans(&added);
        assert_eq!(merged.len(), SPANS_MAX);
        assert_eq!(merged[..2], [(10, 21), (30, 31)]);
    }

    #[test]
    fn the_changes_between_two_sets_begin_after_the_last_index_of_the_former_one() {
        assert_eq!(Span::between(4, 7), Some(Span { first: 5, last: 7 }));
        assert_eq!(Span::between(7, 7), None);
        assert_eq!(Span::between(9, 7), None);
    }

    #[test]
    fn an_ack_settles_only_the_changes_in_the_response() {
        let mut names = UnsettledNames::default();
        let name = Name::from("a");
        names.change(&name, Span { first: 3, last: 3 });
        names.send(&name);
        names.change(&name, Span { first: 5, last: 6 });
        assert_eq!(pending(&names), [3, 5, 6]);
        names.ack(&name);
        assert_eq!(pending(&names), [5, 6]);
        names.send(&name);
        names.ack(&name);
        assert!(names.is_empty());
    }

    #[test]
    fn a_refused_change_is_pending_again_when_it_is_sent_again() {
        let mut names = UnsettledNames::default();
        let name = Name::from("a");
        names.change(&name, Span { first: 3, last: 3 });
        names.send(&name);
        names.refuse(&name, &"bad port".into());
        let changes = unsettled(&names);
        assert_eq!(changes.refusal(3).map(|error| &**error), Some("bad port"));
        assert!(!changes.is_pending(3) && changes.refusal(4).is_none());
        names.retry(&name);
        assert_eq!(pending(&names), [3]);
    }
}

//! The table of remembered edges. Each edge belongs to the service whose proxies report it, and counts against that
//! service's limits. No edge ever makes room for another one: the rarest caller would go first, and it matters most.
//!
//! The table has no topic, so that its changes wake no reader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use weft_model::feature::REMEMBERED_EDGES;
use weft_model::remembered::{
    Counterpart, DAY, EdgeKind, EdgesOp, GUARANTEED_EDGES, SERVICES_MAX, Seen, Sighting, Span,
};
use weft_model::settings::EDGE_RETENTION;
use weft_model::{Command, ServiceName, Timestamp};

use crate::{State, StateView};

/// The time without a report that counts as a gap, and the number of gaps that are told apart.
const GAP_MIN: Duration = Duration::from_secs(3 * 3600);
const GAPS_MAX: usize = 8;

/// Who has called whom in one datacenter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeMemory {
    services: OrdMap<ServiceName, Arc<Record>>,
    /// The number of edges of each kind.
    sizes: [usize; 3],
    observed: Option<Span>,
    gaps: BTreeSet<Span>,
    /// When a service last found no room.
    overflowed_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    reports: Option<Span>,
    /// By kind.
    edges: [BTreeMap<Counterpart, Seen>; 3],
}

impl State {
    #[must_use]
    pub const fn edge_memory(&self) -> &EdgeMemory {
        &self.edge_memory
    }

    /// How long edges are remembered; zero if they are not.
    #[must_use]
    pub fn edge_retention(&self) -> Duration {
        if self.level < REMEMBERED_EDGES {
            return Duration::ZERO;
        }
        DAY * StateView::untracked(self).resolve(&EDGE_RETENTION).value.0
    }

    /// The command that removes the expired edges, if it is due. Readers skip these, so one command a day is enough.
    #[must_use]
    pub fn expired_edges(&self, now: Timestamp) -> Option<Command> {
        let oldest = self.edge_memory.services.values().filter_map(|record| record.oldest()).min()?;
        let retention = self.edge_retention();
        let before = if retention.is_zero() { Timestamp(i64::MAX) } else { now.minus(retention) };

        (oldest < before.minus(DAY)).then_some(Command::Edges(EdgesOp::Expire { before }))
    }
}

impl EdgeMemory {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    #[must_use]
    pub const fn len(&self, kind: EdgeKind) -> usize {
        self.sizes[kind as usize]
    }

    #[must_use]
    pub fn services(&self) -> usize {
        self.services.len()
    }

    /// The time of the first report.
    #[must_use]
    pub fn since(&self) -> Option<Timestamp> {
        self.observed.map(|observed| observed.first)
    }

    pub fn gaps(&self) -> impl Iterator<Item = Span> {
        self.gaps.iter().copied()
    }

    #[must_use]
    pub const fn overflowed_at(&self) -> Option<Timestamp> {
        self.overflowed_at
    }

    /// The first and the last report of each service.
    pub fn reports(&self) -> impl Iterator<Item = (&ServiceName, Span)> {
        self.services.iter().filter_map(|(service, record)| Some((service, record.reports?)))
    }

    pub fn edges(&self) -> impl Iterator<Item = (&ServiceName, &Counterpart, Seen)> {
        self.services.iter().flat_map(|(service, record)| {
            record.edges.iter().flatten().map(move |(counterpart, seen)| (service, counterpart, *seen))
        })
    }

    /// All rows, in the form in which they are added.
    pub fn sightings(&self) -> impl Iterator<Item = Sighting> {
        let reports = self.reports().map(|(service, span)| (service, None, Seen { span, called: None }));
        let edges = self.edges().map(|(service, counterpart, seen)| (service, Some(counterpart.clone()), seen));
        reports.chain(edges).map(|(service, counterpart, seen)| Sighting {
            service: service.clone(),
            counterpart,
            seen,
        })
    }

    /// Gives a sighting for which there is no room the form in which it is stored. Returns the last time that the table
    /// has for it, or `None` if it is new.
    pub fn fit(&self, sighting: &mut Sighting) -> Option<Timestamp> {
        if !self.has_room_for(&sighting.service) {
            sighting.counterpart = None;
            return self.overflowed_at;
        }
        let record = self.services.get(&sighting.service);
        let Some(counterpart) = &mut sighting.counterpart else {
            return Some(record?.reports?.last);
        };

        let kind = counterpart.kind();
        let none = BTreeMap::new();
        let edges = record.map_or(&none, |record| &record.edges[kind as usize]);
        let room = if self.len(kind) < kind.total_max() { kind.of_service_max() } else { GUARANTEED_EDGES };
        if counterpart.is_too_long() || (edges.len() >= room && !edges.contains_key(counterpart)) {
            *counterpart = Counterpart::Further(kind);
            sighting.seen.called = None;
        }
        edges.get(counterpart).map(|seen| seen.span.last)
    }

    pub fn add(&mut self, mut sighting: Sighting) {
        self.fit(&mut sighting);
        let Sighting { service, counterpart, seen } = sighting;
        self.observed = Some(self.observed.unwrap_or(seen.span).with(seen.span));
        if !self.has_room_for(&service) {
            self.overflowed_at = self.overflowed_at.max(Some(seen.span.last));
            return;
        }

        let record = Arc::make_mut(self.services.entry(service).or_default());
        let Some(counterpart) = counterpart else {
            record.reports = Some(record.reports.unwrap_or(seen.span).with(seen.span));
            return;
        };

        let kind = counterpart.kind() as usize;
        if let Some(known) = record.edges[kind].get_mut(&counterpart) {
            known.add(seen);
        } else {
            record.edges[kind].insert(counterpart, seen);
            self.sizes[kind] += 1;
        }
    }

    fn has_room_for(&self, service: &ServiceName) -> bool {
        self.services.len() < SERVICES_MAX || self.services.contains_key(service)
    }

    pub(crate) fn apply(&mut self, op: &EdgesOp) {
        match op {
            EdgesOp::Seen(sightings) => {
                self.note_gap(self.observed, sightings.iter().map(|sighting| sighting.seen.span.first).min());
                for sighting in sightings {
                    self.add(sighting.clone());
                }
            }
            EdgesOp::Expire { before } => self.expire(*before),
            EdgesOp::Forget { service, kind, to } => self.shrink(service, |record| {
                let is_kept = |counterpart: &Counterpart| to.is_some() && counterpart.callee() != to.as_ref();
                record.edges[*kind as usize].retain(|counterpart, _| is_kept(counterpart));
            }),
            EdgesOp::ForgetCallers { addresses, to } => self.forget_callers(addresses, to.as_ref()),
        }
    }

    fn forget_callers(&mut self, addresses: &BTreeSet<IpAddr>, to: Option<&ServiceName>) {
        const PLAIN: usize = EdgeKind::Plain as usize;
        let is_named = |other: &Counterpart| other.caller().is_some_and(|address| addresses.contains(&address));

        for (service, record) in self.services.clone() {
            if to.is_none_or(|to| *to == service) && record.edges[PLAIN].keys().any(is_named) {
                self.shrink(&service, |record| record.edges[PLAIN].retain(|other, _| !is_named(other)));
            }
        }
    }

    /// Adds the table of the cluster that a restore replaces. A restore turns back what was written, but not what has happened.
    pub(crate) fn keep(&mut self, former: &Self) {
        let restored = std::mem::replace(self, former.clone());
        self.gaps.extend(restored.gaps());
        self.note_gap(restored.observed, former.since());
        self.overflowed_at = self.overflowed_at.max(restored.overflowed_at);
        self.observed = self.observed.into_iter().chain(restored.observed).reduce(Span::with);

        for sighting in restored.sightings() {
            self.add(sighting);
        }
    }

    fn note_gap(&mut self, earlier: Option<Span>, next_report: Option<Timestamp>) {
        if let Some((earlier, next_report)) = earlier.zip(next_report)
            && next_report.since(earlier.last) >= GAP_MIN
        {
            self.gaps.insert(Span { first: earlier.last, last: next_report });
        }

        // Joining the oldest gaps claims less observation than there was, and never more.
        while self.gaps.len() > GAPS_MAX {
            let oldest = [self.gaps.pop_first(), self.gaps.pop_first()];
            self.gaps.extend(oldest.into_iter().flatten().reduce(Span::with));
        }
    }

    fn expire(&mut self, before: Timestamp) {
        self.gaps.retain(|gap| gap.last >= before);
        self.overflowed_at = self.overflowed_at.filter(|time| *time >= before);
        // If the retention is raised later, the time before must not count as observed.
        if let Some(observed) = &mut self.observed {
            observed.first = observed.first.max(before);
        }

        for (service, record) in self.services.clone() {
            if record.oldest() >= Some(before) {
                continue;
            }
            self.shrink(&service, |record| {
                record.reports = record.reports.filter(|reports| reports.last >= before);
                for edges in &mut record.edges {
                    edges.retain(|_, seen| seen.span.last >= before);
                }
            });
        }
    }

    /// Lets `remove` take rows from the record of a service, and removes what is empty afterwards.
    fn shrink(&mut self, service: &ServiceName, remove: impl FnOnce(&mut Record)) {
        let Some(former) = self.services.remove(service) else { return };
        let mut record = Record::clone(&former);
        remove(&mut record);

        for (kind, size) in self.sizes.iter_mut().enumerate() {
            *size = size.saturating_sub(former.edges[kind].len() - record.edges[kind].len());
        }
        if record != Record::default() {
            self.services.insert(service.clone(), Arc::new(record));
        } else if self.is_empty() {
            *self = Self::default();
        }
    }
}

impl Record {
    /// The last time of the row that expires first.
    fn oldest(&self) -> Option<Timestamp> {
        let edges = self.edges.iter().flat_map(BTreeMap::values).map(|seen| seen.span);
        edges.chain(self.reports).map(|span| span.last).min()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    fn day(number: u32) -> Timestamp {
        Timestamp(0).plus(DAY * number)
    }

    fn call(from: &str, to: &str, time: u32) -> Sighting {
        Sighting::at(from.into(), Some(Counterpart::local(to.into())), day(time))
    }

    fn stranger(to: &str, number: u32) -> Sighting {
        Sighting::at(to.into(), Some(Counterpart::Plain { address: Ipv4Addr::from(number).into(), port: None }), day(2))
    }

    fn memory(sightings: impl IntoIterator<Item = Sighting>) -> EdgeMemory {
        let mut memory = EdgeMemory::default();
        memory.apply(&EdgesOp::Seen(sightings.into_iter().collect()));
        memory
    }

    #[test]
    fn floods_take_no_edge_and_no_room_from_others() {
        let early = [call("cron", "api", 1), call("hacked", "db", 1), stranger("public-0", u32::MAX)];
        let late = [call("job", "api", 3), call("public-0", "db", 3), stranger("db", 1)];
        let invented = (0..5000).map(|number| call("hacked", &format!("s{number}"), 2));
        let strangers = (0..60_000).map(|number| stranger(&format!("public-{}", number / 400), number));
        let too_long = call("verbose", &"a".repeat(600), 2);

        let all =
            memory(early.clone().into_iter().chain(invented).chain(strangers).chain(late.clone()).chain([too_long]));
        let kept = Vec::from_iter(all.sightings());
        assert!(early.iter().chain(&late).all(|sighting| kept.contains(sighting)));
        assert_eq!(EdgeKind::ALL.map(|kind| all.len(kind)), [1005, 0, 20_302]);
        for name in ["hacked", "verbose"] {
            assert!(kept.contains(&Sighting::at(name.into(), Some(Counterpart::Further(EdgeKind::Service)), day(2))));
        }
    }

    #[test]
    fn a_service_without_room_is_noted_once() {
        let mut all = memory((0..SERVICES_MAX).map(|number| Sighting::at(number.to_string().into(), None, day(1))));
        assert_eq!(all.fit(&mut call("late", "api", 2)), None);

        all.add(call("late", "api", 2));
        assert_eq!((all.services(), all.fit(&mut call("later", "db", 3))), (SERVICES_MAX, Some(day(2))));
    }

    #[test]
    fn a_restore_keeps_both_tables_and_names_the_time_between_them() {
        let mut restored = memory([call("cron", "api", 1), call("web", "api", 2)]);
        restored.keep(&memory([call("web", "api", 9)]));

        let spans = Vec::from_iter(restored.edges().map(|(_, _, seen)| (seen.span.first, seen.span.last)));
        assert_eq!(spans, [(day(1), day(1)), (day(2), day(9))]);
        assert_eq!(Vec::from_iter(restored.gaps()), [Span { first: day(2), last: day(9) }]);
    }

    proptest! {
        #[test]
        fn an_edge_lasts_for_the_retention_after_its_last_call(
            calls in prop::collection::vec(("[ab]", "[w-z]", 0..40_u32), 1..30),
        ) {
            let mut state = State { level: REMEMBERED_EDGES, ..State::default() };
            let mut last_calls = BTreeMap::new();
            let mut today = 0;

            for (from, to, pause) in calls {
                today += pause;
                let seen = Command::Edges(EdgesOp::Seen(vec![call(&from, &to, today)]));
                for command in state.expired_edges(day(today)).into_iter().chain([seen]) {
                    let applied = state.after(command, day(today));
                    prop_assert!(applied.changed.0.is_empty());
                    state = applied.state;
                }
                last_calls.insert((from, to), today);

                for ((from, to), last) in last_calls.iter().filter(|(_, last)| today - **last != 91) {
                    let expected = (today - last <= 90).then(|| day(*last));
                    prop_assert_eq!(state.edge_memory.fit(&mut call(from, to, today)), expected);
                }
                prop_assert_eq!(state.edge_memory.len(EdgeKind::Service), state.edge_memory.edges().count());
                prop_assert!(state.edge_memory.gaps.len() <= GAPS_MAX);
            }

            prop_assert_eq!(&State::decode(&state.encode()).unwrap().edge_memory, &state.edge_memory);
            let end = day(today + 92);
            prop_assert_eq!(state.after(state.expired_edges(end).unwrap(), end).state.edge_memory, EdgeMemory::default());
        }
    }
}

//! Replaces the records of heartbeats and floods by counts, so that they cannot push other records out of the log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use weft_model::Timestamp;

use super::record::{Audit, AuditResult, Record};
use crate::access::BearerName;

const MINUTE: Duration = Duration::from_secs(60);

/// How many records are written one by one.
#[derive(Clone, Copy)]
struct Budget {
    period: Duration,
    /// The records of one source in a period.
    records: u64,
    /// Further sources share one budget.
    sources: usize,
}

/// Anybody can cause these records.
const WITHOUT_EFFECT: Budget = Budget { period: MINUTE, records: 20, sources: 256 };
const WITH_EFFECT: Budget = Budget { period: MINUTE, records: 6000, sources: 16_384 };
const HEARTBEATS: Budget = Budget { period: Duration::from_secs(3600), records: 1, sources: 16_384 };

/// The counts of the current periods.
pub(super) struct Summaries {
    without_effect: Period,
    with_effect: Period,
    heartbeats: Period,
}

impl Summaries {
    pub(super) fn new(now: Instant) -> Self {
        let period = |budget| Period { budget, begun: now, tallies: HashMap::new() };
        Self {
            without_effect: period(WITHOUT_EFFECT),
            with_effect: period(WITH_EFFECT),
            heartbeats: period(HEARTBEATS),
        }
    }

    /// Whether a record gets its own line. If not, a summary counts it.
    pub(super) fn admit(&mut self, record: &Record, time: Timestamp) -> bool {
        if !record.has_effect() {
            return self.without_effect.admit(record, time);
        }
        match record.kind {
            Audit::Write | Audit::Log => true,
            Audit::Data | Audit::Login | Audit::Secret | Audit::Read => self.with_effect.admit(record, time),
            Audit::Heartbeat => self.heartbeats.admit(record, time),
        }
    }

    /// The summaries of the periods that have ended by `now`, or with `None` of all.
    pub(super) fn close(&mut self, now: Option<Instant>) -> Vec<Record> {
        let mut summaries = Vec::new();
        for period in [&mut self.without_effect, &mut self.with_effect, &mut self.heartbeats] {
            if now.is_some_and(|now| now < period.begun + period.budget.period) {
                continue;
            }
            period.begun = now.unwrap_or(period.begun);
            let tallies = std::mem::take(&mut period.tallies).into_values();
            summaries.extend(tallies.filter_map(|tally| tally.summary).map(|summary| *summary));
        }
        summaries
    }
}

struct Period {
    budget: Budget,
    begun: Instant,
    tallies: HashMap<Source, Tally>,
}

/// What the requests of one summary have in common.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Source {
    token: Option<BearerName>,
    address: Option<IpAddr>,
    origin: Option<IpAddr>,
    verb: &'static str,
    route: &'static str,
    kind: Audit,
    result: AuditResult,
}

#[derive(Default)]
struct Tally {
    seen: u64,
    summary: Option<Box<Record>>,
}

impl Period {
    fn admit(&mut self, record: &Record, time: Timestamp) -> bool {
        let Record { kind, result, verb, route, ref actor, .. } = *record;
        let origin = actor.origin.as_ref().and_then(|origin| origin.address);
        let mut source = Source { token: actor.token, address: actor.address, origin, verb, route, kind, result };
        let has_room = self.tallies.len() < self.budget.sources || self.tallies.contains_key(&source);
        if !has_room {
            source = Source { verb: "*", route: "*", kind, result, ..Source::default() };
        }

        let tally = self.tallies.entry(source).or_default();
        tally.seen += 1;
        if tally.seen <= self.budget.records {
            return true;
        }

        let summary = tally.summary.get_or_insert_with(|| {
            let actor = if has_room { actor.clone() } else { Default::default() };
            let object = source.route.to_owned();
            Box::new(Record { kind, result, actor, verb: source.verb, object, since: Some(time), ..Record::default() })
        });
        summary.count = Some(tally.seen - self.budget.records);
        false
    }
}

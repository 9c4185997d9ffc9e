//! Replaces the records of heartbeats and floods by counts, so that they cannot push other records out of the log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use weft_model::Timestamp;
use weft_model::acl::Token;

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

/// The bytes that requests without an effect may add in a period: those of one client, and those of all.
const CLIENT_BYTES_MAX: usize = 128 << 10;
const TOTAL_BYTES_MAX: usize = 1 << 20;

/// Anybody can cause these records. One client reaches its limit of bytes with half of the sources.
const WITHOUT_EFFECT: Budget = Budget { period: MINUTE, records: 20, sources: 1024 };
const WITH_EFFECT: Budget = Budget { period: MINUTE, records: 6000, sources: 16_384 };
const HEARTBEATS: Budget = Budget { period: Duration::from_secs(3600), records: 1, sources: 16_384 };

/// The counts of the current periods.
pub(super) struct Summaries {
    without_effect: Period,
    volume: Volume,
    with_effect: Period,
    heartbeats: Period,
}

impl Summaries {
    pub(super) fn new(now: Instant) -> Self {
        let period = |budget| Period { budget, begun: now, tallies: HashMap::default() };
        Self {
            without_effect: period(WITHOUT_EFFECT),
            volume: Volume::default(),
            with_effect: period(WITH_EFFECT),
            heartbeats: period(HEARTBEATS),
        }
    }

    /// Whether a record gets its own line. If not, a summary counts it.
    pub(super) fn admit(&mut self, record: &Record, time: Timestamp) -> bool {
        // Some endpoints tell anybody that the deletion of a missing object has succeeded.
        let is_anonymous = record.actor.token == Some(BearerName::Token(Token::ANONYMOUS));
        let is_empty_write = record.kind != Audit::Heartbeat && record.status.is_some() && record.index.is_none();
        if !record.has_effect() || (is_anonymous && is_empty_write) {
            return self.admit_without_effect(record, time);
        }
        match record.kind {
            Audit::Write | Audit::Log => true,
            Audit::Data | Audit::Login | Audit::Secret | Audit::Read => self.with_effect.admit(record, time),
            Audit::Heartbeat => self.heartbeats.admit(record, time),
        }
    }

    fn admit_without_effect(&mut self, record: &Record, time: Timestamp) -> bool {
        let client = Source::client(record);
        let used = self.volume.of_clients.get(&client).copied().unwrap_or_default();
        if used >= CLIENT_BYTES_MAX || self.volume.total >= TOTAL_BYTES_MAX {
            let source = Source { kind: record.kind, result: record.result, ..client };
            return self.without_effect.tally(source, 0, record, time);
        }

        let is_admitted = self.without_effect.admit(record, time);
        if is_admitted {
            let bytes = record.bytes();
            self.volume.of_clients.insert(client, used + bytes);
            self.volume.total += bytes;
        }
        is_admitted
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

        if self.without_effect.tallies.is_empty() {
            self.volume = Volume::default();
        }
        summaries
    }
}

/// The size of the lines that requests without an effect have got in the current period.
#[derive(Default)]
struct Volume {
    of_clients: HashMap<Source, usize>,
    total: usize,
}

struct Period {
    budget: Budget,
    begun: Instant,
    tallies: HashMap<Source, Tally, RandomState>,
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

impl Source {
    /// All requests of the client that has sent one.
    fn client(Record { actor, .. }: &Record) -> Self {
        let origin = actor.origin.as_ref().and_then(|origin| origin.address);
        Self { token: actor.token, address: actor.address, origin, verb: "*", route: "*", ..Self::default() }
    }
}

#[derive(Default)]
struct Tally {
    lines: u64,
    summary: Option<Box<Record>>,
}

impl Period {
    fn admit(&mut self, record: &Record, time: Timestamp) -> bool {
        let Record { kind, result, verb, route, .. } = *record;
        self.tally(Source { verb, route, kind, result, ..Source::client(record) }, self.budget.records, record, time)
    }

    /// Whether a record is among the first `lines_max` of its source. If not, the source's summary counts it.
    fn tally(&mut self, mut source: Source, lines_max: u64, record: &Record, time: Timestamp) -> bool {
        let Record { kind, result, ref actor, .. } = *record;
        let has_room = self.tallies.len() < self.budget.sources || self.tallies.contains_key(&source);
        if !has_room {
            source = Source { verb: "*", route: "*", kind, result, ..Source::default() };
        }

        let tally = self.tallies.entry(source).or_default();
        if tally.lines < lines_max {
            tally.lines += 1;
            return true;
        }

        let summary = tally.summary.get_or_insert_with(|| {
            let actor = if has_room { actor.clone() } else { Default::default() };
            let object = source.route.to_owned();
            Box::new(Record { kind, result, actor, verb: source.verb, object, since: Some(time), ..Record::default() })
        });
        *summary.count.get_or_insert(0) += 1;
        false
    }
}

//! Encodes a record as a line of JSON. Every write pays for this, so keys are constants, and nothing is allocated.

use std::io::Write as _;
use std::net::IpAddr;

use uuid::Uuid;
use weft_model::acl::Token;
use weft_model::{Timestamp, rfc3339};

use super::changes::Change;
use super::record::{Actor, Record, bounded, needs_escape};
use crate::access::BearerName;

const NANOSECONDS: i64 = 1_000_000_000;

/// Keeps what the lines of an agent have in common.
pub(super) struct Encoder {
    /// The fields `datacenter` and `agent`.
    place: Vec<u8>,
    /// The second of the previous line, and its text without the zone.
    second: Option<i64>,
    second_text: String,
}

impl Encoder {
    pub(super) fn new(datacenter: &str, agent: &str) -> Self {
        let mut place = Vec::new();
        let mut line = Line(&mut place);
        line.text(r#","datacenter":"#, datacenter);
        line.text(r#","agent":"#, agent);
        Self { place, second: None, second_text: String::new() }
    }

    /// Appends one line. Empty fields are omitted.
    pub(super) fn encode(&mut self, record: &Record, time: Timestamp, lines: &mut Vec<u8>) {
        let mut line = Line(lines);
        line.raw(r#"{"time":"#);
        self.add_time(time, &mut line);
        line.raw(&self.place);
        line.word(r#","kind":"#, record.kind.name());
        line.actor(&record.actor);
        line.word(r#","verb":"#, record.verb);
        line.text(r#","object":"#, bounded(&record.object));

        let listed = record.listed_changes();
        line.changes(listed);
        if listed.len() < record.changes.len() {
            line.raw(r#","more_changes":true"#);
        }

        line.word(r#","result":"#, record.result.name());
        line.number(r#","status":"#, record.status.map(u64::from));
        line.number(r#","index":"#, record.index);
        line.optional_text(r#","reason":"#, bounded(&record.reason));
        line.optional_text(r#","note":"#, bounded(&record.note));
        line.number(r#","count":"#, record.count);
        if let Some(since) = record.since {
            line.word(r#","since":"#, &rfc3339(since));
        }
        line.raw("}\n");
    }

    /// Writes the same text as [`rfc3339`], but computes the date only once a second.
    fn add_time(&mut self, time: Timestamp, line: &mut Line<'_>) {
        let fraction = time.0.rem_euclid(NANOSECONDS);
        let second = time.0 - fraction;
        if self.second != Some(second) {
            self.second = Some(second);
            self.second_text = rfc3339(Timestamp(second));
            self.second_text.pop();
        }

        line.raw("\"");
        line.raw(&self.second_text);
        if fraction > 0 {
            // The added digit keeps the leading zeros.
            line.raw(".");
            line.raw(itoa::Buffer::new().format(NANOSECONDS + fraction)[1..].trim_end_matches('0'));
        }
        line.raw("Z\"");
    }
}

/// The end of a line. Each `key` includes its punctuation.
struct Line<'a>(&'a mut Vec<u8>);

impl Line<'_> {
    fn actor(&mut self, actor: &Actor) {
        const ACCESSOR: &str = r#","accessor":"#;

        let label = actor.label.as_deref();
        self.optional_text(r#","person":"#, label.map_or("", |label| &label.person));
        match actor.token {
            Some(BearerName::Token(accessor)) if accessor != Token::ANONYMOUS => {
                self.word(ACCESSOR, accessor.hyphenated().encode_lower(&mut Uuid::encode_buffer()));
            }
            Some(name) => self.word(ACCESSOR, &name.accessor()),
            None => {}
        }
        self.optional_text(r#","description":"#, label.map_or("", |label| &label.description));
        self.address(actor.address);

        let Some(origin) = &actor.origin else { return };
        self.raw(r#","origin":{"#);
        if !origin.datacenter.is_empty() {
            self.text(r#""datacenter":"#, &origin.datacenter);
            self.raw(",");
        }
        self.text(r#""agent":"#, &origin.agent);
        self.address(origin.address);
        self.raw("}");
    }

    fn address(&mut self, address: Option<IpAddr>) {
        let Some(address) = address else { return };

        self.raw(r#","address":""#);
        match address {
            IpAddr::V4(address) => {
                for octet in address.octets() {
                    self.raw(itoa::Buffer::new().format(octet));
                    self.raw(".");
                }
                self.0.pop();
            }
            // Writing to memory does not fail.
            IpAddr::V6(address) => drop(write!(self.0, "{address}")),
        }
        self.raw("\"");
    }

    fn changes(&mut self, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }

        self.raw(r#","changes":["#);
        for change in changes {
            self.word(r#"{"action":"#, change.action);
            self.word(r#","type":"#, change.kind);
            self.text(r#","name":"#, &change.name);
            self.optional_text(r#","detail":"#, &change.detail);
            self.raw("},");
        }
        self.0.pop();
        self.raw("]");
    }

    fn number(&mut self, key: &str, number: Option<u64>) {
        if let Some(number) = number {
            self.raw(key);
            self.raw(itoa::Buffer::new().format(number));
        }
    }

    fn optional_text(&mut self, key: &str, text: &str) {
        if !text.is_empty() {
            self.text(key, text);
        }
    }

    fn text(&mut self, key: &str, text: &str) {
        if text.bytes().any(needs_escape) {
            self.raw(key);
            drop(serde_json::to_writer(&mut *self.0, text));
        } else {
            self.word(key, text);
        }
    }

    /// Adds a string without escaping it. Whatever a client can choose must go through [`Self::text`].
    fn word(&mut self, key: &str, word: &str) {
        self.raw(key);
        self.raw("\"");
        self.raw(word);
        self.raw("\"");
    }

    fn raw(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.extend_from_slice(bytes.as_ref());
    }
}

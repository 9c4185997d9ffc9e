//! Runs test scripts of the requests, resource sets and responses of an xDS session.
//!
//!     delta | sotw | built-in          the xDS variant, or delta for the built-in proxy; the first line
//!     offer 3 | cds/a=1>eds/a eds/a=1  the whole set at index 3
//!     offer +eds/a=2 -cds/b            the next index, with these changes to the set
//!     > cds +a +b -c                   an incremental request: subscribe and unsubscribe
//!     > cds a b                        a SotW request: the list of names
//!     > cds ack=n1 | nack=n1:reason    an ACK or NACK, alone or with names; the reason has no spaces
//!     > eds +a held:a=1                the client has this version of eds/a from an earlier stream
//!     > cds version:offered            SotW: the version of the clusters in the current set
//!     > cds ; eds +a                   two requests before the next response
//!     < n1 cds a=1 b=2 -c              a response: its nonce, its type, resources, removals
//!     settled cds eds                  the client has acknowledged the latest version of exactly these types
//!     pending 2 3                      the client does not hold the changes at exactly these indexes yet
//!     refused 2                        the client has rejected the changes at exactly these indexes
//!
//! After each input, the responses must be exactly those in the lines that follow.

use std::collections::HashMap;

use weft_xds::session::{
    Acknowledgement, Change, ErrorDetail, Limits, Offer, Protocol, Request, Response, Session, UnsettledChanges,
};
use weft_xds::set::{ResourceSet, ResourceType, Version};

use crate::support::{kind, resource, set, show};

/// Runs a test script of an xDS session. Panics with the line number if a response or state differs.
pub fn script(text: &str) {
    script_within(text, Limits::default());
}

/// Runs a test script of an xDS session with these limits.
pub fn script_within(text: &str, limits: Limits) {
    let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim()));
    let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let (_, variant) = lines.next().expect("a script is not empty");
    let protocol = match variant {
        "delta" | "built-in" => Protocol::Delta,
        "sotw" => Protocol::Sotw,
        other => panic!("unknown protocol {other:?}: use delta or sotw"),
    };
    let mut run = Run::new(protocol, limits);
    if variant == "built-in" {
        run.session = run.session.with_secrets_first();
    }
    let mut expected = Vec::new();
    let mut input: Option<(usize, &str)> = None;
    for (at, line) in lines {
        match line.strip_prefix('<') {
            Some(response) => expected.push(response.trim().to_owned()),
            None => {
                run.check(input, &mut expected);
                run.input(at, line);
                input = Some((at, line));
            }
        }
    }
    run.check(input, &mut expected);
}

struct Run {
    protocol: Protocol,
    session: Session,
    set: ResourceSet,
    index: u64,
    /// The nonces of the session's responses; `n1` in a test script is the first one.
    nonces: Vec<String>,
    responses: Vec<Response>,
}

impl Run {
    fn new(protocol: Protocol, limits: Limits) -> Self {
        Self {
            protocol,
            session: Session::new(protocol, 7, limits),
            set: ResourceSet::default(),
            index: 0,
            nonces: Vec::new(),
            responses: Vec::new(),
        }
    }

    fn input(&mut self, at: usize, line: &str) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "offer" => self.offer(rest),
            ">" => {
                for request in rest.split(';') {
                    self.request(at, request.trim());
                }
            }
            "settled" => self.settled(at, rest),
            "pending" => {
                self.changes(at, rest, |changes, index| changes.refusal(index).is_none() && changes.is_pending(index))
            }
            "refused" => self.changes(at, rest, |changes, index| changes.refusal(index).is_some()),
            other => panic!("line {at}: unknown input {other:?}: use offer, >, settled, pending or refused"),
        }
        while let Some(response) = self.session.poll_response() {
            self.nonces.push(response.nonce.clone());
            self.responses.push(response);
        }
    }

    fn offer(&mut self, rest: &str) {
        match rest.split_once('|') {
            Some((index, whole)) => {
                self.index = index.trim().parse().expect("an index");
                self.set = set(whole);
            }
            None => {
                self.index += 1;
                rest.split_whitespace().for_each(|change| self.change(change));
            }
        }
        self.session.offer(Offer { index: self.index, set: self.set.clone() });
    }

    fn change(&mut self, change: &str) {
        match change.strip_prefix('-') {
            Some(path) => {
                let (of, name) = path.split_once('/').expect("type/name");
                assert!(self.set.remove(kind(of), name), "{path} is not in the set");
            }
            None => self.set.insert(resource(change.trim_start_matches('+'))),
        }
    }

    fn request(&mut self, at: usize, text: &str) {
        let mut words = text.split_whitespace();
        let of = kind(words.next().expect("a type"));
        let mut request = Words::default();
        for word in words {
            self.word(of, word, &mut request);
        }
        let change = match self.protocol {
            Protocol::Delta => {
                Change::Delta { subscribe: request.plus, unsubscribe: request.minus, initial: request.held }
            }
            Protocol::Sotw => Change::Sotw { names: request.names, version: request.version },
        };
        let nacks = request.error_detail.is_some();
        let acknowledgement =
            self.session.receive(Request { of, nonce: request.nonce, error_detail: request.error_detail, change });
        let acknowledgement = acknowledgement.unwrap_or_else(|error| panic!("line {at}: {error}"));
        let nacked = matches!(acknowledgement, Some(Acknowledgement::Nack(_)));
        assert!(!nacked || nacks, "line {at}: an ACK was taken for a NACK");
    }

    fn word(&self, of: ResourceType, word: &str, request: &mut Words) {
        if let Some(nonce) = word.strip_prefix("ack=") {
            request.nonce = self.nonce(nonce);
        } else if let Some(rest) = word.strip_prefix("nack=") {
            let (nonce, message) = rest.split_once(':').expect("nonce:reason");
            request.nonce = self.nonce(nonce);
            request.error_detail = Some(ErrorDetail { code: 3, message: message.to_owned() });
        } else if let Some(held) = word.strip_prefix("held:") {
            let (name, content) = held.split_once('=').expect("name=content");
            let known = resource(&format!("{}/{name}={content}", of.kind().short));
            let same = self.set.get(of, name).filter(|r| show(r) == held);
            let version = same.map_or(known.version(), |r| r.version());
            request.held.insert(name.to_owned(), version.to_string());
        } else if let Some(version) = word.strip_prefix("version:") {
            request.version = match version {
                "offered" => self.set.version(of).to_string(),
                other => Version::of(other.as_bytes()).to_string(),
            };
        } else if let Some(name) = word.strip_prefix('+') {
            request.plus.push(name.to_owned());
        } else if let Some(name) = word.strip_prefix('-') {
            request.minus.push(name.to_owned());
        } else {
            request.names.push(word.to_owned());
        }
    }

    /// Replaces `n2` in a test script with the nonce of the second response; other words are nonces themselves.
    fn nonce(&self, word: &str) -> String {
        let number = word.strip_prefix('n').and_then(|n| n.parse::<usize>().ok());
        let known = number.and_then(|n| self.nonces.get(n - 1));
        known.cloned().unwrap_or_else(|| word.to_owned())
    }

    fn settled(&self, at: usize, rest: &str) {
        let settled: Vec<_> = ResourceType::all()
            .filter(|of| self.session.asks_for(*of) && self.session.is_settled(*of))
            .map(|of| of.kind().short)
            .collect();
        assert_eq!(settled.join(" "), rest, "line {at}: settled types");
    }

    fn changes(&self, at: usize, rest: &str, are_such: impl Fn(&UnsettledChanges, u64) -> bool) {
        let changes = self.session.unsettled();
        let such = (1..=self.index).filter(|index| are_such(&changes, *index));
        let such: Vec<_> = such.map(|index| index.to_string()).collect();
        assert_eq!(such.join(" "), rest, "line {at}: the indexes of these changes; all: {changes:?}");
    }

    fn check(&mut self, input: Option<(usize, &str)>, expected: &mut Vec<String>) {
        let first = self.nonces.len() - self.responses.len();
        let responses = self.responses.drain(..).enumerate();
        let shown: Vec<_> = responses.map(|(n, response)| print(first + n + 1, &response)).collect();
        if let Some((at, line)) = input {
            assert_eq!(&shown, expected, "after line {at}: {line}");
        }
        expected.clear();
    }
}

#[derive(Default)]
struct Words {
    nonce: String,
    error_detail: Option<ErrorDetail>,
    plus: Vec<String>,
    minus: Vec<String>,
    names: Vec<String>,
    held: HashMap<String, String>,
    version: String,
}

fn print(number: usize, response: &Response) -> String {
    let mut parts = vec![format!("n{number}"), response.of.kind().short.to_owned()];
    parts.extend(response.resources.iter().map(|r| show(r)));
    parts.extend(response.removed.iter().map(|name| format!("-{name}")));
    parts.join(" ")
}

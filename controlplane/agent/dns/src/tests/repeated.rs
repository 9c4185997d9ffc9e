//! Tests of the response cache: DNS requests are repeated over UDP while the state and the settings change.

use std::sync::Arc;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use weft_model::health::CheckStatus;
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_state::{State, Store, apply};

use super::{Leader, Row, Unrestricted, registration, request, row, settings, texts};
use crate::handle::{Handler, Next};
use crate::response_cache::{ResponseCache, SIZE_MAX};
use crate::settings::Ttls;
use crate::source::Source;
use crate::truncate::Transport;

/// A DNS server with one task that reads UDP datagrams.
struct Reader {
    store: Arc<Store>,
    handler: Handler,
    cache: ResponseCache,
    index: u64,
    id: u16,
}

impl Reader {
    fn start(rows: &[Row]) -> Self {
        let (store, _) = Store::new(State::default());
        let source =
            Source { store: Arc::clone(&store), freshness: Arc::new(Leader(true)), access: Arc::new(Unrestricted) };
        let handler = Handler::new(source, settings());
        let mut reader = Self { store, handler, cache: ResponseCache::default(), index: 0, id: 0 };
        rows.iter().for_each(|row| reader.register(row));
        reader
    }

    fn register(&mut self, row: &Row) {
        self.index += 1;
        let command = Command::Register(Box::new(registration(row)));
        let id = RequestId { origin: 1, sequence: self.index };
        let envelope = Envelope::new(id, self.index, Timestamp(0), command);
        let applied = apply(&self.store.current(), self.index, &envelope);
        applied.reply.unwrap();
        self.store.publish(Arc::new(applied.state), &applied.changed);
    }

    /// Sends a DNS request. Returns the response, and whether it came from the cache.
    fn ask(&mut self, name: &str, kind: RecordType) -> (Message, bool) {
        self.id += 1;
        let mut request = request(name, kind, None);
        request[..2].copy_from_slice(&self.id.to_be_bytes());
        let repeated = self.handler.cached(&mut self.cache, &request).map(<[u8]>::to_vec);
        let is_cached = repeated.is_some();
        let response = repeated.unwrap_or_else(|| match self.handler.begin(&request, Transport::Udp, None) {
            Next::Done(response) => response.unwrap(),
            Next::Cacheable(response, basis) => {
                self.cache.insert(&request, response.clone(), basis);
                response
            }
            Next::Pending(_) => panic!("{name} is not answered immediately"),
        });
        let response = Message::from_vec(&response).unwrap();
        assert_eq!((response.metadata.id, response.queries[0].name.to_string()), (self.id, name.to_owned()));
        (response, is_cached)
    }

    /// Repeats a DNS request until the response comes from the cache. Returns all responses.
    fn ask_until_cached(&mut self, name: &str, kind: RecordType) -> Vec<Message> {
        let mut all = Vec::new();
        loop {
            let (response, is_cached) = self.ask(name, kind);
            all.push(response);
            // Cached responses expire every second, so a slow machine may need several attempts to fill the cache.
            assert!(all.len() < 10_000, "{name} is never answered from the cache");
            if is_cached {
                return all;
            }
        }
    }
}

const WEB: &str = "web.service.consul.";

fn two() -> Reader {
    let web = |id, address| row(id, "web", address, CheckStatus::Passing);
    Reader::start(&[web("web1", "10.0.0.2"), web("web2", "10.0.0.3")])
}

#[test]
fn cached_responses_have_the_same_records_in_many_orders() {
    for (kind, wanted) in [
        (RecordType::A, ["10.0.0.2", "10.0.0.3"]),
        (RecordType::SRV, ["1 10 8080 0a000002.addr.dc1.consul.", "1 10 8080 0a000003.addr.dc1.consul."]),
    ] {
        let mut reader = two();
        let drawn = reader.ask_until_cached(WEB, kind);
        assert!(drawn.iter().all(|response| texts(response) == wanted), "{drawn:?}");
        // In 64 cached responses with random orders of two instances, each instance comes first at least once.
        let mut repeated = (0..1000).map(|_| reader.ask(WEB, kind)).filter(|(_, is_cached)| *is_cached).peekable();
        let first = repeated.peek().map(|(response, _)| response.answers[0].data.to_string()).unwrap();
        assert!(repeated.any(|(response, _)| response.answers[0].data.to_string() != first));
    }
}

#[test]
fn changes_apply_to_the_next_response() {
    let mut reader = two();
    reader.ask_until_cached(WEB, RecordType::A);
    reader.register(&row("web1", "web", "10.0.0.2", CheckStatus::Critical));
    assert_eq!(texts(&reader.ask(WEB, RecordType::A).0), ["10.0.0.3"]);
    reader.ask_until_cached(WEB, RecordType::A);
    reader.register(&row("web2", "web", "10.0.0.9", CheckStatus::Passing));
    assert_eq!(texts(&reader.ask(WEB, RecordType::A).0), ["10.0.0.9"]);
    let last = reader.ask_until_cached(WEB, RecordType::A).pop().unwrap();
    assert_eq!(last.answers[0].ttl, 9);
    reader.handler.configure(crate::Settings { service_ttl: Ttls([("*".to_owned(), 77)].into()), ..settings() });
    assert_eq!(reader.ask(WEB, RecordType::A).0.answers[0].ttl, 77);
}

#[test]
fn nxdomain_is_cached_until_the_service_exists() {
    let mut reader = two();
    let name = "none.service.consul.";
    let last = reader.ask_until_cached(name, RecordType::A).pop().unwrap();
    assert_eq!((last.metadata.response_code, last.authorities.len()), (ResponseCode::NXDomain, 1));
    reader.register(&row("none", "none", "10.0.0.5", CheckStatus::Passing));
    assert_eq!(texts(&reader.ask(name, RecordType::A).0), ["10.0.0.5"]);
}

#[test]
fn answers_that_depend_on_several_topics_are_not_cached() {
    let mut reader = Reader::start(&[
        row("one", "Web", "10.0.0.2", CheckStatus::Passing),
        row("alias", "alias", "web.service.consul", CheckStatus::Passing),
    ]);
    for name in ["alias.service.consul.", "web.service.consul.", "n1.node.consul."] {
        for _ in 0..200 {
            assert!(!reader.ask(name, RecordType::A).1, "{name}");
        }
    }
    // DNS requests whose names differ only in upper and lower case are cached separately.
    for name in ["Web.service.consul.", "Web.SERVICE.consul."] {
        reader.ask_until_cached(name, RecordType::A);
    }
}

#[test]
fn many_names_do_not_exceed_the_size_of_the_cache() {
    let mut reader = two();
    for number in 0..20_000 {
        reader.ask(&format!("none-{number}.service.consul."), RecordType::A);
        if number % 500 == 0 {
            assert!(reader.cache.size() <= SIZE_MAX);
        }
    }
    reader.ask_until_cached(WEB, RecordType::A);
}

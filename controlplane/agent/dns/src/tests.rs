//! Tests that send DNS requests in wire format to a handler with a small catalog.

mod families;
mod recursors;
mod repeated;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use weft_model::catalog::{Node, Service, ServicePort, Weights};
use weft_model::health::{Check, CheckStatus};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::replication::Origin;
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_state::{State, Store, apply};

use crate::handle::Handler;
use crate::question::{ParsedName, parse_name};
use crate::settings::{Settings, Staleness, Ttls};
use crate::source::{Freshness, Source};
use crate::truncate::Transport;

fn settings() -> Settings {
    let mut settings = Settings::new(Name::from_ascii("consul.").unwrap(), "dc1".to_owned());
    settings.service_ttl = Ttls([("web".to_owned(), 9), ("w*".to_owned(), 7), ("*".to_owned(), 5)].into());
    settings.soa.min_ttl = 11;
    settings
}

struct Row {
    id: &'static str,
    name: &'static str,
    address: &'static str,
    tags: &'static [&'static str],
    status: CheckStatus,
}

const fn row(id: &'static str, name: &'static str, address: &'static str, status: CheckStatus) -> Row {
    Row { id, name, address, tags: &[], status }
}

fn registration(row: &Row) -> Registration {
    let node = Node {
        name: "n1".into(),
        address: "10.0.0.1".into(),
        meta: [("rack".to_owned(), "7".to_owned())].into(),
        ..Node::default()
    };
    let service = Service {
        id: row.id.into(),
        name: row.name.into(),
        address: row.address.into(),
        port: 8080,
        tags: row.tags.iter().map(|tag| (*tag).to_owned()).collect(),
        weights: Weights { passing: 10, warning: 2 },
        ..Service::default()
    };
    let check = Check {
        node: "n1".into(),
        id: row.id.into(),
        service_id: row.id.into(),
        status: row.status,
        name: String::new(),
        notes: String::new(),
        output: String::new(),
        service_name: row.name.into(),
        service_tags: Vec::new(),
        kind: String::new(),
        definition: weft_model::health::Definition::default(),
        definition_public: false,
    };
    Registration {
        node,
        services: vec![ServiceRegistration { service, ..ServiceRegistration::default() }],
        checks: vec![check],
        ..Registration::default()
    }
}

fn handler(rows: &[Row], settings: Settings) -> Handler {
    handler_over(State::clone(&state_of(rows)), settings)
}

fn state_of(rows: &[Row]) -> Arc<State> {
    let mut state = State::default();
    for (row, index) in rows.iter().zip(1..) {
        let command = Command::Register(Box::new(registration(row)));
        let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, index, Timestamp(0), command);
        let applied = apply(&state, index, &envelope);
        applied.reply.unwrap();
        state = applied.state;
    }
    Arc::new(state)
}

fn handler_over(state: State, settings: Settings) -> Handler {
    let (store, _) = Store::new(state);
    let source = Source { store, freshness: Arc::new(Leader(true)), access: Arc::new(Unrestricted) };
    Handler::new(source, settings)
}

/// Simulates the contact with a leader: with `false`, the leader cannot be reached, and the last contact was a minute
/// ago.
struct Leader(bool);

impl Freshness for Leader {
    fn since_leader_contact(&self) -> Duration {
        if self.0 { Duration::ZERO } else { Duration::from_secs(60) }
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(self.0))
    }
}

fn catalog() -> Handler {
    let rows = [
        row("web1", "web", "10.0.0.2", CheckStatus::Passing),
        Row { tags: &["v2"], ..row("web2", "web", "", CheckStatus::Warning) },
        row("web3", "web", "10.0.0.4", CheckStatus::Critical),
        row("alias", "elsewhere", "db.example.com", CheckStatus::Passing),
        row("old", "down", "10.0.0.5", CheckStatus::Critical),
        row("server", "consul", "", CheckStatus::Passing),
    ];
    handler(&rows, settings())
}

async fn ask(handler: &Handler, name: &str, kind: RecordType) -> Message {
    Message::from_vec(&handler.respond(&request(name, kind, None), Transport::Udp, None).await.unwrap()).unwrap()
}

fn request(name: &str, kind: RecordType, payload: Option<u16>) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    if let Some(payload) = payload {
        let mut edns = Edns::new();
        edns.set_max_payload(payload);
        message.set_edns(edns);
    }
    message.to_vec().unwrap()
}

fn texts(message: &Message) -> Vec<String> {
    let mut texts: Vec<_> = message.answers.iter().map(|record| record.data.to_string()).collect();
    texts.sort();
    texts
}

#[test]
fn names_are_parsed_as_in_consul() {
    let service =
        |name: &str, tag: Option<&str>| ParsedName::Service { name: name.into(), tag: tag.map(str::to_owned) };
    let protocol = |name: &str, tag: &str| ParsedName::Protocol { name: name.into(), tag: tag.into() };
    let table = [
        ("consul.", ParsedName::Apex),
        ("web.service.consul.", service("web", None)),
        ("WEB.SERVICE.DC1.CONSUL.", service("WEB", None)),
        ("v2.web.service.consul.", service("web", Some("v2"))),
        ("1.2.web.service.consul.", service("web", Some("1.2"))),
        ("service.service.consul.", service("service", None)),
        ("web.service.default.ns.default.ap.dc1.dc.consul.", service("web", None)),
        ("web.service.other.ns.consul.", service("other/web", None)),
        ("web.service.dc2.consul.", ParsedName::Unknown),
        ("_web._tcp.consul.", service("web", None)),
        ("_web._tcp.service.dc1.consul.", service("web", None)),
        ("_web._v2.service.consul.", protocol("web", "v2")),
        ("_sip._udp.web.service.consul.", service("web", Some("_sip._udp"))),
        ("_v2.web.service.consul.", service("web", Some("_v2"))),
        ("_web._v2.service.dc9.consul.", ParsedName::Unknown),
        ("web.connect.consul.", ParsedName::Connect("web".into())),
        ("web.virtual.consul.", ParsedName::Virtual("web".into())),
        (
            "web.virtual.dc2.consul.",
            ParsedName::ImportedVirtual(
                "web".into(),
                vec![Origin::Peer("dc2".into()), Origin::Datacenter("dc2".into())],
            ),
        ),
        ("web.ingress.dc1.consul.", ParsedName::Ingress("web".into())),
        ("n1.node.consul.", ParsedName::Node("n1".into())),
        ("a.b.node.dc1.consul.", ParsedName::Node("a.b".into())),
        ("0a000001.addr.dc1.consul.", ParsedName::Address(Ipv4Addr::new(10, 0, 0, 1).into())),
        ("0a000001.addr.dc9.consul.", ParsedName::Address(Ipv4Addr::new(10, 0, 0, 1).into())),
        ("0a00000g.addr.dc1.consul.", ParsedName::Unknown),
        ("_web._udp.service.consul.", protocol("web", "udp")),
        ("_q.one._tcp.query.dc1.consul.", ParsedName::Query("q.one".into())),
        ("_q.query.consul.", ParsedName::Query("_q".into())),
        ("q.one.query.dc1.consul.", ParsedName::Query("q.one".into())),
        ("web.consul.", ParsedName::Unknown),
        ("service.consul.", ParsedName::EmptyNonTerminal),
        ("service.dc1.consul.", ParsedName::EmptyNonTerminal),
        ("dc1.consul.", ParsedName::EmptyNonTerminal),
        ("_tcp.consul.", ParsedName::EmptyNonTerminal),
        ("node.dc2.consul.", ParsedName::Unknown),
        ("example.com.", ParsedName::OutsideDomain),
        ("notconsul.", ParsedName::OutsideDomain),
        ("1.0.0.10.in-addr.arpa.", ParsedName::Reverse(IpAddr::from([10, 0, 0, 1]))),
        ("0.10.in-addr.arpa.", ParsedName::OutsideDomain),
    ];
    for (name, wanted) in table {
        assert_eq!(parse_name(&Name::from_ascii(name).unwrap(), &settings()), wanted, "{name}");
    }
}

#[test]
fn each_form_with_a_namespace_stands_for_that_namespace() {
    let parse = |name: &str, prefer_namespace| {
        parse_name(&Name::from_ascii(format!("{name}.consul.")).unwrap(), &Settings { prefer_namespace, ..settings() })
    };
    let service = |tag: Option<&str>| ParsedName::Service { name: "red/shop".into(), tag: tag.map(str::to_owned) };
    let kinds = [
        ("shop.service", service(None)),
        ("v2.shop.service", service(Some("v2"))),
        ("_shop._tcp", service(None)),
        ("_shop._v2.service", ParsedName::Protocol { name: "red/shop".into(), tag: "v2".into() }),
        ("shop.connect", ParsedName::Connect("red/shop".into())),
        ("shop.virtual", ParsedName::Virtual("red/shop".into())),
        ("shop.ingress", ParsedName::Ingress("red/shop".into())),
    ];
    for (kind, wanted) in kinds {
        for place in
            ["red.dc1", "RED.DC1", "red.ns", "red.ns.dc1", "red.ns.default.ap.dc1.dc", "dc1.dc.default.ap.red.ns"]
        {
            assert_eq!(parse(&format!("{kind}.{place}"), false), wanted, "{kind}.{place}");
        }
        assert_eq!(parse(&format!("{kind}.red"), true), wanted, "{kind}");
        assert_eq!(parse(&format!("{kind}.default.dc1"), false), parse(kind, false), "{kind}");
        for place in ["red.ns.east.peer.default.ap", "east.peer.red.ns"] {
            assert_eq!(
                parse(&format!("{kind}.{place}"), false),
                ParsedName::Peer("east".into(), wanted.clone().into())
            );
        }
    }
    let origins = vec![Origin::Peer("east".into()), Origin::Datacenter("east".into())];
    assert_eq!(parse("shop.virtual.red.east", false), ParsedName::ImportedVirtual("red/shop".into(), origins));
    for name in
        ["shop.service.red", "shop.service.red.dc2", "shop.service.r_d.dc1", "n1.node.red.dc1", "q.query.red.dc1"]
    {
        assert_eq!(parse(name, false), ParsedName::Unknown, "{name}");
    }
    assert_eq!(parse("n1.node.dc1", true), ParsedName::Node("n1".into()));
}

#[tokio::test]
async fn a_named_port_selects_the_instances_that_have_it() {
    let mut several = registration(&row("api-1", "api", "10.0.0.2", CheckStatus::Passing));
    several.services[0].service.ports = vec![ServicePort { name: "grpc".into(), port: 9090, default: false }];
    let one = registration(&row("api-2", "api", "10.0.0.3", CheckStatus::Passing));
    let mut state = State::default();
    for (index, registration) in (1..).zip([several, one]) {
        let id = RequestId { origin: 1, sequence: index };
        let command = Command::Register(Box::new(registration));
        state = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command)).state;
    }
    let handler = handler_over(state, settings());
    let answer = ask(&handler, "GRPC.port.api.service.consul.", RecordType::SRV).await;
    let ports: Vec<_> = answer.answers.iter().map(|record| record.data.to_string()).collect();
    assert!(matches!(ports.as_slice(), [only] if only.contains(" 9090 ")), "{ports:?}");
    assert_eq!(ask(&handler, "api.service.consul.", RecordType::SRV).await.answers.len(), 2);
    let between = ask(&handler, "port.api.service.consul.", RecordType::A).await;
    assert_eq!(between.metadata.response_code, ResponseCode::NoError);
    let missing = ask(&handler, "raw.port.api.service.consul.", RecordType::A).await;
    assert_eq!(missing.metadata.response_code, ResponseCode::NXDomain);
}

#[tokio::test]
async fn services_in_the_mesh_have_a_virtual_ip() {
    let mut native = registration(&row("web", "Web", "10.0.0.2", CheckStatus::Critical));
    native.services[0].service.native = true;
    let plain = registration(&row("db", "db", "10.0.0.3", CheckStatus::Passing));
    let mut state = State::default();
    for (index, registration) in (1..).zip([native, plain]) {
        let id = RequestId { origin: 1, sequence: index };
        let command = Command::Register(Box::new(registration));
        state = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command)).state;
    }
    let handler = handler_over(state, settings());
    let answer = ask(&handler, "WEB.virtual.dc1.consul.", RecordType::A).await;
    let [record] = answer.answers.as_slice() else { panic!("{answer:?}") };
    let RData::A(address) = record.data else { panic!("{record:?}") };
    assert!(address.octets()[0] >= 240, "{address}");
    let other_kind = ask(&handler, "web.virtual.consul.", RecordType::AAAA).await;
    assert_eq!((other_kind.metadata.response_code, other_kind.answers.len()), (ResponseCode::NoError, 0));
    for missing in ["db.virtual.consul.", "no.virtual.consul."] {
        assert_eq!(ask(&handler, missing, RecordType::A).await.metadata.response_code, ResponseCode::NXDomain);
    }
}

/// The answers for `NAME.ingress` equal those of Consul 1.8.7, except for gateways that expose `*`: in Consul, these
/// also match services with another protocol.
#[tokio::test]
async fn ingress_names_resolve_to_the_gateways_that_expose_the_service() {
    let rows = [
        row("web1", "web", "", CheckStatus::Passing),
        row("db1", "db", "", CheckStatus::Passing),
        row("other1", "other", "", CheckStatus::Passing),
        row("g1", "gate", "10.0.0.7", CheckStatus::Passing),
        row("g2", "gate", "10.0.0.8", CheckStatus::Critical),
        row("late1", "late", "10.0.0.9", CheckStatus::Passing),
    ];
    let mut commands: Vec<_> = rows.iter().map(registration).collect();
    for registered in commands.iter_mut().flat_map(|registration| &mut registration.services) {
        if matches!(registered.service.name.as_str(), "gate" | "late") {
            registered.service.kind = weft_model::catalog::ServiceKind::IngressGateway;
        }
    }
    let entry = |document: serde_json::Value| Command::ConfigUpsert {
        entry: Box::new(weft_model::config_entry::ConfigEntry::decode(document).unwrap()),
        cas: None,
    };
    let listeners = serde_json::json!([
        {"Port": 1, "Protocol": "tcp", "Services": [{"Name": "db"}]},
        {"Port": 2, "Protocol": "http", "Services": [{"Name": "*"}]},
    ]);
    let web = serde_json::json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    let gate = serde_json::json!({"Kind": "ingress-gateway", "Name": "gate", "Listeners": listeners});
    let commands = commands.into_iter().map(|one| Command::Register(Box::new(one)));
    let mut state = State::default();
    for (command, index) in commands.chain([entry(web), entry(gate)]).zip(1..) {
        let id = RequestId { origin: 1, sequence: index };
        let applied = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command));
        applied.reply.unwrap();
        state = applied.state;
    }
    let handler = handler_over(state, settings());
    for (name, addresses) in [("web", &["10.0.0.7"][..]), ("DB", &["10.0.0.7"]), ("other", &[]), ("gate", &[])] {
        let answer = ask(&handler, &format!("{name}.ingress.consul."), RecordType::A).await;
        assert_eq!(texts(&answer), addresses, "{name}");
    }
    let found = ask(&handler, "web.ingress.consul.", RecordType::SRV).await;
    assert_eq!(texts(&found), ["1 10 8080 0a000007.addr.dc1.consul."]);
    assert_eq!(found.answers[0].ttl, 9);
}

#[tokio::test]
async fn healthy_instances_answer_with_their_ttl() {
    let answer = ask(&catalog(), "Web.service.consul.", RecordType::A).await;
    assert_eq!(texts(&answer), ["10.0.0.1", "10.0.0.2"]);
    assert!(answer.answers.iter().all(|record| record.ttl == 9 && record.name.to_ascii() == "Web.service.consul."));
    assert!(answer.metadata.authoritative && !answer.metadata.recursion_available);
    let tagged = ask(&catalog(), "v2.web.service.consul.", RecordType::A).await;
    assert_eq!(texts(&tagged), ["10.0.0.1"]);
    let strict = handler(&[row("w", "web", "", CheckStatus::Warning)], Settings { only_passing: true, ..settings() });
    assert_eq!(ask(&strict, "web.service.consul.", RecordType::A).await.metadata.response_code, ResponseCode::NXDomain);
}

#[tokio::test]
async fn targets_of_srv_records_can_be_resolved() {
    let answer = ask(&catalog(), "_web._tcp.service.consul.", RecordType::SRV).await;
    assert_eq!(texts(&answer), ["1 10 8080 0a000002.addr.dc1.consul.", "1 2 8080 n1.node.dc1.consul."]);
    let glue: Vec<_> = answer.additionals.iter().map(|record| format!("{} {}", record.name, record.data)).collect();
    assert!(glue.contains(&"0a000002.addr.dc1.consul. 10.0.0.2".to_owned()), "{glue:?}");
    assert!(glue.contains(&"n1.node.dc1.consul. rack=7".to_owned()), "{glue:?}");
    let alias = ask(&catalog(), "elsewhere.service.consul.", RecordType::SRV).await;
    assert_eq!(texts(&alias), ["1 10 8080 db.example.com."]);
    let alias = ask(&catalog(), "elsewhere.service.consul.", RecordType::A).await;
    assert!(matches!(&alias.answers[0].data, RData::CNAME(name) if name.0.to_ascii() == "db.example.com."));
}

/// `_sip._udp.NAME.service` finds the instances of `NAME` with the tag `_sip._udp` (RFC 3263). For
/// `_NAME._udp.service`, instances with the tag `udp` take precedence over those with the tag `_udp`.
#[tokio::test]
async fn tags_may_begin_with_an_underscore() {
    let rows = [
        Row { tags: &["_sip._udp"], ..row("p", "pbx", "10.0.0.2", CheckStatus::Passing) },
        row("q", "pbx", "10.0.0.3", CheckStatus::Passing),
        Row { tags: &["_udp"], ..row("s1", "sip", "10.0.0.4", CheckStatus::Passing) },
        Row { tags: &["UDP"], ..row("m1", "media", "10.0.0.5", CheckStatus::Passing) },
        Row { tags: &["_udp"], ..row("m2", "media", "10.0.0.6", CheckStatus::Passing) },
        Row { tags: &["_ldap"], ..row("d", "_dir", "10.0.0.7", CheckStatus::Passing) },
    ];
    let handler = handler(&rows, settings());
    for (name, address) in [
        ("_sip._udp.pbx.service", "10.0.0.2"),
        ("_SIP._udp.pbx.service.dc1", "10.0.0.2"),
        ("_sip._udp.service", "10.0.0.4"),
        ("_media._udp.service", "10.0.0.5"),
        ("_media._udp", "10.0.0.5"),
        ("_udp.media.service", "10.0.0.6"),
        ("_ldap._dir.service", "10.0.0.7"),
    ] {
        let answer = ask(&handler, &format!("{name}.consul."), RecordType::SRV).await;
        let hex: String = address.split('.').map(|byte| format!("{:02x}", byte.parse::<u8>().unwrap())).collect();
        assert_eq!(texts(&answer), [format!("1 10 8080 {hex}.addr.dc1.consul.")], "{name}");
        assert_eq!(texts(&ask(&handler, &format!("{name}.consul."), RecordType::A).await), [address], "{name}");
    }
    // Resolvers ask for the parent names first, and take NXDOMAIN to mean that no names exist below them, so parent
    // names of existing names must not be answered with it.
    for (name, code) in [
        ("_udp.pbx.service.consul.", ResponseCode::NoError),
        ("_tcp.pbx.service.consul.", ResponseCode::NXDomain),
        ("_sip._tls.service.consul.", ResponseCode::NXDomain),
    ] {
        let answer = ask(&handler, name, RecordType::SRV).await;
        assert_eq!((answer.metadata.response_code, answer.answers.len()), (code, 0), "{name}");
    }
}

#[tokio::test]
async fn negative_answers_have_a_soa_record() {
    for name in ["none.service.consul.", "down.service.consul.", "x.node.consul.", "web.service.dc2.consul."] {
        let answer = ask(&catalog(), name, RecordType::A).await;
        assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain, "{name}");
        assert!(matches!(&answer.authorities[0].data, RData::SOA(soa) if soa.minimum == 11), "{name}");
    }
    let other_kind = ask(&catalog(), "n1.node.consul.", RecordType::AAAA).await;
    assert_eq!((other_kind.metadata.response_code, other_kind.answers.len()), (ResponseCode::NoError, 0));
    assert_eq!(ask(&catalog(), "example.com.", RecordType::A).await.metadata.response_code, ResponseCode::Refused);
}

#[tokio::test]
async fn the_domain_has_ns_records_and_addresses_have_ptr_records() {
    assert_eq!(texts(&ask(&catalog(), "consul.", RecordType::NS).await), ["n1.node.dc1.consul."]);
    assert_eq!(texts(&ask(&catalog(), "1.0.0.10.in-addr.arpa.", RecordType::PTR).await), ["n1.node.dc1.consul."]);
    assert_eq!(texts(&ask(&catalog(), "2.0.0.10.in-addr.arpa.", RecordType::PTR).await), ["web.service.dc1.consul."]);
    assert_eq!(texts(&ask(&catalog(), "0a000009.addr.dc1.consul.", RecordType::A).await), ["10.0.0.9"]);
}

#[tokio::test]
async fn the_ptr_record_of_a_service_has_its_namespace() {
    let mut shop = registration(&row("red/shop", "red/shop", "10.0.0.2", CheckStatus::Passing));
    shop.services[0].service.namespace = "red".into();
    let handler =
        handler_over(State::default().after(Command::Register(Box::new(shop)), Timestamp(0)).state, settings());
    let name = "shop.service.red.dc1.consul.";
    assert_eq!(texts(&ask(&handler, "2.0.0.10.in-addr.arpa.", RecordType::PTR).await), [name]);
    assert_eq!(texts(&ask(&handler, name, RecordType::A).await), ["10.0.0.2"]);
}

#[tokio::test]
async fn answers_respect_the_size_limit_of_the_transport() {
    let ids: Vec<String> = (0..200).map(|number| format!("many-{number}")).collect();
    let rows: Vec<Row> = ids
        .iter()
        .enumerate()
        .map(|(number, id)| {
            let address = format!("10.1.{}.{}", number / 100, number % 100);
            row(id.clone().leak(), "many", address.leak(), CheckStatus::Passing)
        })
        .collect();
    let many = handler(&rows, Settings { enable_truncate: true, ..settings() });
    let count = async |payload, transport| {
        let bytes =
            many.respond(&request("many.service.consul.", RecordType::A, payload), transport, None).await.unwrap();
        let answer = Message::from_vec(&bytes).unwrap();
        (answer.answers.len(), answer.metadata.truncation, bytes.len())
    };
    let (plain, cut, _) = count(None, Transport::Udp).await;
    assert_eq!((plain, cut), (3, true));
    let (some, cut, length) = count(Some(1232), Transport::Udp).await;
    assert!(some > 3 && some < 200 && cut && length <= 1232);
    let (all, cut, _) = count(None, Transport::Tcp).await;
    assert_eq!((all, cut), (200, false));
}

#[tokio::test]
async fn malformed_requests_are_refused_and_responses_are_ignored() {
    let handler = catalog();
    assert_eq!(handler.respond(b"", Transport::Udp, None).await, None);
    assert_eq!(handler.respond(&[0; 11], Transport::Udp, None).await, None);
    let mut response = request("web.service.consul.", RecordType::A, None);
    response[2] |= 0x80;
    assert_eq!(handler.respond(&response, Transport::Udp, None).await, None);
    let cut = &request("web.service.consul.", RecordType::A, None)[..20];
    let answer = Message::from_vec(&handler.respond(cut, Transport::Udp, None).await.unwrap()).unwrap();
    assert_eq!((answer.metadata.id, answer.metadata.response_code), (7, ResponseCode::FormErr));
}

#[tokio::test]
async fn empty_non_terminals_exist() {
    for name in ["consul.", "service.consul.", "dc1.consul.", "_tcp.service.consul.", "node.dc1.consul."] {
        let answer = ask(&catalog(), name, RecordType::MX).await;
        assert_eq!((answer.metadata.response_code, answer.answers.len()), (ResponseCode::NoError, 0), "{name}");
        assert_eq!(answer.authorities.len(), 1, "{name}");
    }
}

#[tokio::test]
async fn names_are_case_insensitive() {
    let odd = handler(&[row("UP", "UpCase", "10.0.0.8", CheckStatus::Passing)], settings());
    for name in ["UpCase.service.consul.", "upcase.service.consul.", "uPCASE.Service.CONSUL."] {
        assert_eq!(texts(&ask(&odd, name, RecordType::A).await), ["10.0.0.8"], "{name}");
    }
    assert_eq!(texts(&ask(&odd, "N1.NODE.consul.", RecordType::A).await), ["10.0.0.1"]);
}

#[tokio::test]
async fn cname_records_are_followed_within_the_domain() {
    let rows = [
        row("web1", "web", "10.0.0.2", CheckStatus::Passing),
        row("a", "alias", "web.service.consul", CheckStatus::Passing),
        row("l", "loop", "loop.service.consul", CheckStatus::Passing),
    ];
    let handler = handler(&rows, settings());
    assert_eq!(
        texts(&ask(&handler, "alias.service.consul.", RecordType::A).await),
        ["10.0.0.2", "web.service.consul."]
    );
    let srv = ask(&handler, "alias.service.consul.", RecordType::SRV).await;
    assert_eq!(texts(&srv), ["1 10 8080 web.service.consul."]);
    assert_eq!(srv.additionals[0].data.to_string(), "10.0.0.2");
    let round = request("loop.service.consul.", RecordType::A, None);
    let answer = Message::from_vec(&handler.respond(&round, Transport::Tcp, None).await.unwrap()).unwrap();
    assert_eq!(answer.answers.len(), 4);
}

#[tokio::test]
async fn stale_answers_follow_the_settings() {
    let ask_old = async |staleness| {
        let (store, _) = Store::new(State::default());
        let source = Source { store, freshness: Arc::new(Leader(false)), access: Arc::new(Unrestricted) };
        let handler = Handler::new(source, Settings { staleness, ..settings() });
        ask(&handler, "consul.", RecordType::SOA).await.metadata.response_code
    };
    assert_eq!(ask_old(Staleness::default()).await, ResponseCode::NoError);
    assert_eq!(ask_old(Staleness::Allowed(Duration::from_secs(90))).await, ResponseCode::NoError);
    assert_eq!(ask_old(Staleness::Allowed(Duration::from_secs(30))).await, ResponseCode::ServFail);
    assert_eq!(ask_old(Staleness::Refused).await, ResponseCode::ServFail);
    let newest = handler(&[], Settings { staleness: Staleness::Refused, ..settings() });
    assert_eq!(ask(&newest, "consul.", RecordType::SOA).await.metadata.response_code, ResponseCode::NoError);
}

/// Read permission for all nodes and services.
struct Unrestricted;

impl crate::source::AccessControl for Unrestricted {
    fn authorizer(&self, _: &State) -> Option<Arc<weft_model::acl::Authorizer>> {
        None
    }

    fn token(&self) -> weft_model::secret::Secret {
        weft_model::secret::Secret::default()
    }
}

/// The permissions of a token that may read all nodes, and all services except one.
struct Restricted;

impl crate::source::AccessControl for Restricted {
    fn authorizer(&self, _: &State) -> Option<Arc<weft_model::acl::Authorizer>> {
        let rules = r#"service "down" { policy = "deny" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
        let rules = weft_model::acl::Rules::parse(rules).unwrap();
        Some(Arc::new(weft_model::acl::Authorizer::new(rules, weft_model::acl::Fallback::Deny)))
    }

    fn token(&self) -> weft_model::secret::Secret {
        weft_model::secret::Secret::default()
    }
}

#[tokio::test]
async fn services_without_read_permission_do_not_exist() {
    let state = Arc::clone(&catalog_state());
    let (store, _) = Store::new(State::clone(&state));
    let source = Source { store, freshness: Arc::new(Leader(true)), access: Arc::new(Restricted) };
    let handler = Handler::new(source, settings());
    let code = async |name| ask(&handler, name, RecordType::A).await.metadata.response_code;
    assert_eq!(code("up.service.consul.").await, ResponseCode::NoError);
    assert_eq!(code("down.service.consul.").await, ResponseCode::NXDomain);
    assert_eq!(code("n1.node.consul.").await, ResponseCode::NoError);
}

fn catalog_state() -> Arc<State> {
    let rows = [row("u", "up", "10.0.0.8", CheckStatus::Passing), row("d", "down", "10.0.0.9", CheckStatus::Passing)];
    state_of(&rows)
}

#[tokio::test]
async fn the_client_subnet_is_returned_with_scope_0() {
    use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
    let mut message = Message::from_vec(&request("web.service.consul.", RecordType::A, Some(1232))).unwrap();
    let subnet = ClientSubnet::new([192, 0, 2, 0].into(), 24, 0);
    message.edns.as_mut().unwrap().options_mut().insert(EdnsOption::Subnet(subnet));
    let answer = catalog().respond(&message.to_vec().unwrap(), Transport::Udp, None).await.unwrap();
    let answer = Message::from_vec(&answer).unwrap();
    let Some(EdnsOption::Subnet(echo)) = answer.edns.as_ref().unwrap().option(EdnsCode::Subnet) else { panic!() };
    assert_eq!((echo.addr(), echo.source_prefix(), echo.scope_prefix()), ([192, 0, 2, 0].into(), 24, 0));
}

/// Three nodes have one service instance each. A prepared query with `Near` set to `_ip` returns the instance on the
/// node with the client's address first.
#[tokio::test]
async fn the_node_with_the_clients_address_is_nearest() {
    use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
    use weft_model::prepared_query::{PreparedQuery, ServiceQuery};
    let mut commands: Vec<Command> = Vec::new();
    for number in 1..=3 {
        let mut one = registration(&row("web", "web", "", CheckStatus::Passing));
        one.node.name = format!("n{number}").into();
        one.node.address = format!("10.0.0.{number}");
        one.checks.clear();
        commands.push(Command::Register(Box::new(one)));
    }
    let service = ServiceQuery { service: "web".into(), near: "_ip".into(), ..ServiceQuery::default() };
    let id = "00000000-0000-0000-0000-000000000001".parse().unwrap();
    let query = PreparedQuery { id, name: "q".into(), service, ..PreparedQuery::default() };
    commands.push(Command::QueryCreate(Box::new(query)));
    let mut state = State::default();
    for (index, command) in (1..).zip(commands) {
        let id = RequestId { origin: 1, sequence: index };
        let applied = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command));
        applied.reply.unwrap();
        state = applied.state;
    }
    let handler = handler_over(state, settings());
    let first = |from: [u8; 4], named: Option<[u8; 4]>| {
        let mut message = Message::from_vec(&request("q.query.consul.", RecordType::A, Some(1232))).unwrap();
        if let Some(named) = named {
            let subnet = ClientSubnet::new(named.into(), 32, 0);
            message.edns.as_mut().unwrap().options_mut().insert(EdnsOption::Subnet(subnet));
        }
        let next = handler.begin(&message.to_vec().unwrap(), Transport::Udp, Some(from.into()));
        let crate::handle::Next::Done(Some(answer)) = next else { panic!() };
        let answer = Message::from_vec(&answer).unwrap();
        let scope = match answer.edns.as_ref().unwrap().option(EdnsCode::Subnet) {
            Some(EdnsOption::Subnet(subnet)) => Some(subnet.scope_prefix()),
            Some(_) | None => None,
        };
        (answer.answers[0].data.to_string(), scope)
    };
    for _ in 0..20 {
        assert_eq!(first([10, 0, 0, 2], None), ("10.0.0.2".to_owned(), None));
        assert_eq!(first([10, 0, 0, 2], Some([10, 0, 0, 3])), ("10.0.0.3".to_owned(), Some(32)));
    }
}

#[tokio::test]
async fn answers_without_compression_are_equal_but_longer() {
    let rows = [row("web1", "web", "10.0.0.2", CheckStatus::Passing)];
    let plain = handler(&rows, Settings { disable_compression: true, ..settings() });
    let short = handler(&rows, settings());
    let request = request("web.service.consul.", RecordType::A, None);
    let long = plain.respond(&request, Transport::Udp, None).await.unwrap();
    let short = short.respond(&request, Transport::Udp, None).await.unwrap();
    assert!(long.len() > short.len());
    assert_eq!(Message::from_vec(&long).unwrap(), Message::from_vec(&short).unwrap());
}

/// The test sends truncated and modified DNS requests, and random bytes.
#[tokio::test]
async fn no_input_makes_the_handler_panic() {
    let handler = catalog();
    let names = ["web.service.consul.", "_web._tcp.service.consul.", "1.0.0.10.in-addr.arpa.", "0a000001.addr.consul."];
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random
    };
    for name in names {
        let whole = request(name, RecordType::SRV, Some(1232));
        for length in 0..whole.len() {
            handler.respond(&whole[..length], Transport::Udp, None).await;
        }
        for place in 0..whole.len() {
            for value in [0, 1, 0x3f, 0x40, 0x80, 0xc0, 0xff] {
                let mut changed = whole.clone();
                changed[place] = value;
                handler.respond(&changed, Transport::Tcp, None).await;
            }
        }
        for _ in 0..5_000 {
            let mut changed = whole.clone();
            for _ in 0..next() % 8 {
                let place = next() as usize % changed.len();
                changed[place] = next() as u8;
            }
            handler.respond(&changed, Transport::Udp, None).await;
        }
    }
    for _ in 0..20_000 {
        let noise: Vec<u8> = (0..next() % 64).map(|_| next() as u8).collect();
        handler.respond(&noise, Transport::Udp, None).await;
    }
}

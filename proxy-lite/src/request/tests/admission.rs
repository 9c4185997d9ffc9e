//! The phase `admit`, without sockets: the order of its checks, their replies and their statistics.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair, SanType};
use rustls::CipherSuite;
use serde_json::json;
use tokio::task::spawn_local;
use tokio::time::timeout;
use weft_proto::any;
use weft_proto::envoy::filter::http::jwt_authn::PerRouteConfig;
use weft_proto::envoy::filter::http::jwt_authn::per_route_config::RequirementSpecifier;
use weft_proto::envoy::filter::http::rbac::{Rbac, RbacPerRoute};
use weft_proto::envoy::rbac::permission::Rule;
use weft_proto::envoy::rbac::principal::Identifier;
use weft_proto::envoy::rbac::rbac::Action::Allow;
use weft_proto::envoy::route::Route;
use weft_proto::envoy::route::route::Action;
use weft_proto::message;

use super::harness::{assemble, cluster, route, run, table, to};
use crate::address::NetAddr;
use crate::config::ClientCert;
use crate::conn::{Conn, LocalClient, Stream};
use crate::filter::tests::support::{
    ANY_REQUEST, ending_in, id, jwt, network, optional_jwts, path, provider, rate_limit, rbac, required_jwts, settings,
};
use crate::filter::{FilterSettings, RBAC, Rules};
use crate::http1::body::Source;
use crate::http1::head::value;
use crate::http1::request;
use crate::listener::{ActiveListener, Http, ListenerHandle, Service};
use crate::request::Caller;
use crate::request::serve::Next;
use crate::routes::Routes;
use crate::stats::{Server, Stats};
use crate::tls::{Identities, Leaf, Peer, Roots, Transport};

const FORWARDED: &str = "forwarded";
const DENIED: &str = "403 RBAC: access denied";

/// A listener whose settings a test can change before the first request.
struct Listener {
    live: Arc<ActiveListener>,
    stats: Stats,
}

impl Listener {
    fn new(filters: Vec<FilterSettings>) -> Self {
        Self::with_route(forwarding(), filters)
    }

    fn with_route(route: Route, filters: Vec<FilterSettings>) -> Self {
        let stats = Stats::default();
        let live = assemble(&table(vec![route]), &[cluster("up", &[([127, 0, 0, 1], 1).into()])], filters, &stats);
        Self { live, stats }
    }

    fn allowing(mut self, policies: &[(&str, Identifier, Rule)]) -> Self {
        self.http().settings.has_rbac = true;
        self.routes().rules = Some(rules(policies));
        self
    }

    fn active(&mut self) -> &mut ActiveListener {
        Arc::get_mut(&mut self.live).unwrap()
    }

    fn http(&mut self) -> &mut Http {
        let Service::Http(http) = &mut self.active().service else { panic!("expected an HTTP listener") };
        http
    }

    fn routes(&mut self) -> &mut Routes {
        Arc::make_mut(&mut self.http().routes)
    }

    fn admit(&self, caller: &Caller, headers: &[&str]) -> Next {
        let Service::Http(http) = &self.live.service else { panic!("expected an HTTP listener") };
        let head = [&["GET /a HTTP/1.1", "host: a"], headers, &["\r\n"]].concat().join("\r\n");
        let mut slots = request::slots();
        let Ok(Some(request)) = request::read(head.as_bytes(), &mut slots, &http.settings, Source::Connection) else {
            panic!("expected a valid request: {head}");
        };
        caller.admit(&self.live, http, &request)
    }

    fn decision(&self, caller: &Caller, headers: &[&str]) -> String {
        match self.admit(caller, headers) {
            Next::Forward(_) => FORWARDED.to_owned(),
            Next::Reply(local) => format!("{} {}", local.reply.status, local.reply.text),
        }
    }

    /// A header of the forwarded request, or of the local reply.
    fn header(&self, caller: &Caller, headers: &[&str], name: &str) -> Option<String> {
        let next = self.admit(caller, headers);
        let lines = match &next {
            Next::Forward(request) => &request.head,
            Next::Reply(local) => &local.reply.headers,
        };
        value(lines, name).map(|value| String::from_utf8_lossy(value).into_owned())
    }

    fn counter(&self, name: &str) -> u64 {
        let text = self.stats.metrics(&Server::default()).text();
        text.lines().find_map(|line| line.split_once(&format!("{name}: "))?.1.parse().ok()).unwrap()
    }
}

fn forwarding() -> Route {
    route(Action::Route(to("up")))
}

fn rules(policies: &[(&str, Identifier, Rule)]) -> Rules {
    Rules::read(&rbac(Allow, policies)).unwrap()
}

fn client(address: [u8; 4], peer: Option<Peer>) -> Rc<Caller> {
    let stream = Stream::Local(LocalClient { has_end: false, response: None });
    let ends = ((address, 4000).into(), ([127, 0, 0, 1], 21000).into());
    Caller::new(&Conn::of_client(stream, ends, None), peer.map(Rc::new))
}

fn anonymous() -> Rc<Caller> {
    client([127, 0, 0, 2], None)
}

fn service(name: &str) -> Rc<Caller> {
    let peer = Peer { id: name.to_owned(), description: format!("Hash=1;URI={name}"), ..Peer::default() };
    client([127, 0, 0, 2], Some(peer))
}

fn verifying_jwts() -> Listener {
    Listener::new(vec![settings(any(&optional_jwts(&[provider("a")]))).unwrap()])
}

fn token_until(expiry: u64) -> String {
    format!("x-token: {}", jwt(&json!({"iss": "a", "sub": "ann", "exp": expiry})))
}

fn valid_token() -> String {
    token_until(crate::clock::since_1970().as_secs() + 3600)
}

/// A listener with the certificate of `spiffe://t/api`.
fn secured() -> Listener {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names.push(SanType::URI("spiffe://t/api".try_into().unwrap()));
    let pem = params.self_signed(&key).unwrap().pem();

    let leaf = Leaf::from_pem(pem.as_bytes(), key.serialize_pem().as_bytes()).unwrap();
    let roots = Roots::from_pem(pem.as_bytes()).unwrap();
    let suites = vec![CipherSuite::TLS13_AES_128_GCM_SHA256];
    let identity = Identities::default().of(&leaf.into(), &roots.into(), &suites).unwrap();
    let transport = Transport {
        leaf: String::new(),
        roots: String::new(),
        peers: Vec::new(),
        alpn: Vec::new(),
        server_name: String::new(),
        suites,
    };

    let mut listener = Listener::new(Vec::new());
    listener.active().secured = Some((transport, identity));
    listener
}

#[test]
fn an_rbac_filter_without_rules_denies_everybody() {
    for (has_rbac, expected) in [(false, FORWARDED), (true, DENIED)] {
        let mut listener = Listener::new(Vec::new());
        listener.http().settings.has_rbac = has_rbac;
        assert_eq!([service("web"), anonymous()].map(|caller| listener.decision(&caller, &[])), [expected; 2]);
    }
}

#[test]
fn rbac_rules_deny_a_client_without_an_identity() {
    let listener = Listener::new(Vec::new()).allowing(&[("p", Identifier::Any(true), ANY_REQUEST)]);
    assert_eq!([service("web"), anonymous()].map(|caller| listener.decision(&caller, &[])), [FORWARDED, DENIED]);
}

#[test]
fn the_newest_rules_apply_to_the_next_request_of_a_connection() {
    let web = service("web");
    for (caller, rule, expected) in [
        ("web", ANY_REQUEST, FORWARDED),
        ("db", ANY_REQUEST, DENIED),
        ("web", path("/a"), FORWARDED),
        ("web", path("/b"), DENIED),
    ] {
        let listener = Listener::new(Vec::new()).allowing(&[("p", id(caller), rule)]);
        assert_eq!(listener.decision(&web, &[]), expected);
        assert_eq!(listener.counter("rbac.allowed"), u64::from(expected == FORWARDED));
        assert_eq!(listener.counter("rbac.denied"), u64::from(expected == DENIED));
    }
}

#[test]
fn audit_rules_only_count() {
    let mut listener = Listener::new(Vec::new());
    listener.routes().audit = Some(rules(&[("p", id("web"), ANY_REQUEST)]));

    for caller in [service("web"), service("db"), anonymous()] {
        assert_eq!(listener.decision(&caller, &[]), FORWARDED);
    }
    assert_eq!(["rbac.shadow_allowed", "rbac.shadow_denied"].map(|name| listener.counter(name)), [1, 2]);
}

#[test]
fn a_listener_that_logs_refusals_names_the_denying_rule() {
    for (has_refusals, caller, rule) in
        [(true, "web", Some("no-web")), (true, "db", Some("default")), (false, "web", None)]
    {
        let mut listener = Listener::new(Vec::new()).allowing(&[]);
        listener.routes().denials = Some(rules(&[("no-web", id("web"), ANY_REQUEST)]));
        listener.active().logs.has_refusals = has_refusals;

        assert_eq!(listener.header(&service(caller), &[], "x-weft-rule").as_deref(), rule);
    }
}

#[test]
fn jwts_are_verified_by_the_system_clock_before_rbac() {
    let listener = verifying_jwts().allowing(&[("p", id("web"), ANY_REQUEST)]);
    let expired = token_until(crate::clock::since_1970().as_secs() - 3600);

    assert_eq!(listener.header(&service("web"), &[&valid_token(), "x-user: eve"], "x-user").unwrap(), "ann");
    for caller in ["web", "db"] {
        assert_eq!(listener.decision(&service(caller), &[&expired]), "401 Jwt is expired");
    }
    assert_eq!(["rbac.allowed", "rbac.denied"].map(|name| listener.counter(name)), [1, 0]);
}

#[test]
fn a_gateway_requires_a_jwt_on_some_routes_and_removes_claim_headers_on_all() {
    let filters = || vec![settings(any(&required_jwts(&[provider("a")]))).unwrap()];
    let requirement = message!(PerRouteConfig {
        requirement_specifier: Some(RequirementSpecifier::RequirementName("route".to_owned())),
    });
    let mut route = forwarding();
    route.typed_per_filter_config.insert("envoy.filters.http.jwt_authn".to_owned(), any(&requirement));

    let guarded = Listener::with_route(route, filters());
    assert_eq!(guarded.decision(&anonymous(), &[&valid_token()]), FORWARDED);
    assert_eq!(guarded.decision(&anonymous(), &[]), "401 Jwt is missing");

    let open = Listener::new(filters());
    assert_eq!(open.decision(&anonymous(), &["x-user: eve"]), FORWARDED);
    assert_eq!(open.header(&anonymous(), &["x-user: eve"], "x-user"), None);
}

#[test]
fn address_lists_believe_only_trusted_proxies() {
    let policies = [("p", Identifier::RemoteIp(network("127.0.1.0", 24)), ANY_REQUEST)];
    let per_route = message!(RbacPerRoute { rbac: Some(message!(Rbac { rules: Some(rbac(Allow, &policies)) })) });
    let route =
        message!(Route { typed_per_filter_config: [(RBAC.to_owned(), any(&per_route))].into(), ..forwarding() });

    for (hops, address, header, expected) in [
        (0, [127, 0, 1, 1], "x-forwarded-for: 127.0.2.1", FORWARDED),
        (0, [127, 0, 2, 1], "x-forwarded-for: 127.0.1.1", DENIED),
        (1, [127, 0, 2, 1], "x-forwarded-for: 127.0.1.1", FORWARDED),
        (1, [127, 0, 1, 1], "x-forwarded-for: 127.0.2.1", DENIED),
    ] {
        let mut for_all_routes = Listener::new(Vec::new());
        for_all_routes.http().settings.sources = Some(rules(&policies).into());

        for mut listener in [for_all_routes, Listener::with_route(route.clone(), Vec::new())] {
            listener.http().settings.trusted_hops = Some(hops);
            assert_eq!(listener.decision(&client(address, None), &[header]), expected, "{hops} {header}");
        }
    }
}

#[test]
fn the_jwt_of_an_unlisted_address_is_not_verified() {
    let mut listener = verifying_jwts();
    let listed = Identifier::RemoteIp(network("127.0.1.0", 24));
    listener.http().settings.sources = Some(rules(&[("p", listed, ANY_REQUEST)]).into());

    assert_eq!(listener.decision(&client([127, 0, 1, 1], None), &["x-token: text"]), "401 Jwt is not valid");
    assert_eq!(listener.decision(&client([127, 0, 2, 1], None), &["x-token: text"]), DENIED);
}

#[test]
fn a_gateway_forwards_the_address_of_its_client() {
    let mut listener = Listener::new(Vec::new());
    listener.http().settings.trusted_hops = Some(0);
    assert_eq!(listener.header(&anonymous(), &[], "x-forwarded-for").unwrap(), "127.0.0.2");
}

#[test]
fn a_rejected_filter_refuses_the_requests_that_rbac_allows() {
    let listener = Listener::new(vec![FilterSettings::rejected()]).allowing(&[("p", id("web"), ANY_REQUEST)]);
    assert_eq!(listener.decision(&service("web"), &[]), "503 the proxy has rejected the settings of a filter");
    assert_eq!(listener.decision(&service("db"), &[]), DENIED);
}

#[test]
fn rate_limits_count_only_the_requests_that_rbac_allows() {
    let listener =
        Listener::new(vec![settings(any(&rate_limit(1))).unwrap()]).allowing(&[("p", id("web"), ANY_REQUEST)]);

    let decisions = ["db", "web", "web"].map(|name| listener.decision(&service(name), &[]));
    assert_eq!(decisions, [DENIED, FORWARDED, "429 local_rate_limited"]);
    assert_eq!(listener.header(&service("web"), &[], "retry-after").unwrap(), "1");
    assert_eq!(["rate_limit.ok", "rate_limit.rate_limited"].map(|name| listener.counter(name)), [1, 2]);
}

#[test]
fn the_application_gets_the_verified_certificate_and_never_the_clients_own_header() {
    for (mode, caller, expected) in [
        (ClientCert::Set, service("web"), Some("By=spiffe://t/api;Hash=1;URI=web")),
        (ClientCert::SetWithChain, service("web"), Some(r#"By=spiffe://t/api;Hash=1;Cert="";Chain="";URI=web"#)),
        (ClientCert::Set, anonymous(), None),
        (ClientCert::Drop, service("web"), None),
    ] {
        let mut listener = secured();
        listener.http().settings.client_cert = mode;

        let header = listener.header(&caller, &["x-forwarded-client-cert: URI=db"], "x-forwarded-client-cert");
        assert_eq!(header.as_deref(), expected, "{mode:?}");
    }
}

#[test]
fn a_log_entry_names_both_sides_of_the_connection() {
    let listener = secured();
    let caller = service("web");
    let entry = caller.entry(&listener.live, SystemTime::UNIX_EPOCH);

    assert_eq!(entry.remote, Some(&NetAddr::Ip(([127, 0, 0, 2], 4000).into())));
    assert_eq!(entry.local, Some(&NetAddr::Ip(([127, 0, 0, 1], 21000).into())));
    assert_eq!([entry.peer, entry.own].map(|side| side.unwrap().id.as_str()), ["web", "spiffe://t/api"]);
}

#[test]
fn a_client_is_denied_once_no_policy_names_it_or_the_listener_is_gone() {
    let allowing = |caller, rule| Listener::new(Vec::new()).allowing(&[("p", id(caller), rule)]).live;
    let web = service("web");
    let mut context = Context::from_waker(Waker::noop());

    for (next, is_denied) in
        [(Some(allowing("web", path("/b"))), false), (Some(allowing("db", ANY_REQUEST)), true), (None, true)]
    {
        let current = ListenerHandle::new(allowing("web", ANY_REQUEST));
        let mut denied = pin!(web.until_denied(&current));
        assert!(denied.as_mut().poll(&mut context).is_pending());

        current.set(next);
        assert_eq!(denied.poll(&mut context).is_ready(), is_denied);
    }
}

/// Policies end at whole seconds of the system clock, so this test has to wait.
#[test]
fn a_client_is_denied_when_its_policy_ends_without_a_new_configuration() {
    run(async {
        let listener = Listener::new(Vec::new()).allowing(&[(&ending_in(3), id("web"), ANY_REQUEST)]);
        let current = ListenerHandle::new(Arc::clone(&listener.live));
        let web = service("web");
        assert_eq!(listener.decision(&web, &[]), FORWARDED);

        // In a task of its own, the wait is not woken by the timer of the test.
        let waiting = Rc::clone(&web);
        let denied = spawn_local(async move { waiting.until_denied(&current).await });
        timeout(Duration::from_secs(10), denied).await.unwrap().unwrap();
        assert_eq!(listener.decision(&web, &[]), DENIED);
    });
}

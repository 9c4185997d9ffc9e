//! Requests and connections that authorization services decide about.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::TcpListener;
use tokio::task::spawn_local;
use weft_proto::envoy::authorization::{AttributeContext, CheckRequest, CheckResponse};
use weft_proto::envoy::filter::http::ext_authz::ExtAuthz;
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::envoy::route::DirectResponseAction;
use weft_proto::envoy::route::route::Action;
use weft_proto::google::rpc::Status;
use weft_proto::message;
use weft_proto::{Message as _, any};

use super::harness::{Endpoint, Proxy, address, assemble, cluster, response, route, run, table, to};
use crate::address::NetAddr;
use crate::filter::tests::support::{
    grpc_authz, grpc_service, header, header_names, http_authz, http_service, settings,
};
use crate::listener::Service;
use crate::request::Check;
use crate::stats::Stats;
use crate::tls::Peer;
use crate::upstream::Pools;

const REQUEST: &str = "GET /a HTTP/1.1\r\nhost: a\r\nx-user: eve\r\n\r\n";

/// A gRPC authorization service for one call, which it records.
struct GrpcAuthorizer {
    address: SocketAddr,
    checks: Rc<RefCell<Vec<AttributeContext>>>,
}

impl GrpcAuthorizer {
    /// The call ends with `grpc_status`, and has the decision `code`.
    async fn start(grpc_status: u16, code: i32) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let service = Self { address: socket.local_addr().unwrap(), checks: Rc::default() };
        let checks = Rc::clone(&service.checks);

        spawn_local(async move {
            let (tcp, _) = socket.accept().await.unwrap();
            tcp.set_nodelay(true).unwrap();
            let mut connection = h2::server::handshake(tcp).await.unwrap();
            let (mut request, mut respond) = connection.accept().await.unwrap().unwrap();
            spawn_local(async move { while let Some(Ok(_)) = connection.accept().await {} });

            let mut received = Vec::new();
            while let Some(data) = request.body_mut().data().await {
                received.extend(data.unwrap());
            }
            checks.borrow_mut().extend(CheckRequest::decode(&received[5..]).unwrap().attributes);

            let decision = message!(CheckResponse { status: Some(message!(Status { code })) });
            let mut body = vec![0, 0, 0, 0, u8::try_from(decision.encoded_len()).unwrap()];
            body.extend(decision.encode_to_vec());
            let mut trailers = http::HeaderMap::new();
            trailers.insert("grpc-status", grpc_status.into());

            let mut stream = respond.send_response(http::Response::new(()), false).unwrap();
            stream.send_data(body.into(), false).unwrap();
            stream.send_trailers(trailers).unwrap();
        });
        service
    }
}

fn proxy(action: Action, services: &[ExtAuthz], endpoints: &[(&str, SocketAddr)]) -> Proxy {
    let clusters: Vec<_> = endpoints.iter().map(|(name, address)| cluster(name, &[*address])).collect();
    let filters = services.iter().map(|service| settings(any(service)).unwrap()).collect();
    Proxy::with_filters(&table(vec![route(action)]), &clusters, filters)
}

fn respond() -> Action {
    Action::DirectResponse(message!(DirectResponseAction { status: 200 }))
}

#[test]
fn a_route_is_followed_after_an_approval_or_if_a_failed_service_fails_open() {
    run(async {
        for (answer, failure_mode_allow, status) in [
            (Some(200), false, "200"),
            (Some(401), false, "401"),
            (Some(401), true, "401"),
            (Some(500), false, "502"),
            (Some(500), true, "200"),
            (None, false, "502"),
            (None, true, "200"),
        ] {
            let application = Endpoint::with_body("ok").await;
            let service = Endpoint::start(move |_| answer.map(|status| response(status, ""))).await;
            let status_on_error = Some(message!(HttpStatus { code: 502 }));
            let services =
                [message!(ExtAuthz { failure_mode_allow, status_on_error, ..http_authz(http_service("authz")) })];

            for action in [Action::Route(to("up")), respond()] {
                let proxy = proxy(action, &services, &[("up", application.address), ("authz", service.address)]);
                assert_eq!(&proxy.ask(REQUEST).await[9..12], status, "{answer:?} {failure_mode_allow}");
            }
            assert_eq!(application.requests().len(), usize::from(status == "200"));
        }
    });
}

#[test]
fn each_service_has_to_allow_and_sees_the_changes_of_those_before_it() {
    run(async {
        let approval = "HTTP/1.1 200 OK\r\nx-user: ann\r\nx-quota: 5\r\ncontent-length: 0\r\n\r\n";
        let application = Endpoint::with_body("ok").await;
        let first = Endpoint::start(|_| Some(approval.to_owned())).await;
        let second = Endpoint::start(|before| Some(response(if before == 0 { 200 } else { 401 }, ""))).await;

        let mut with_key = http_service("second");
        with_key.authorization_request.get_or_insert_default().headers_to_add = vec![header("x-key", "1")];
        let services = [
            http_authz(http_service("first")),
            message!(ExtAuthz { allowed_headers: header_names(&["x-user"]), ..http_authz(with_key) }),
        ];
        let endpoints = [("up", application.address), ("first", first.address), ("second", second.address)];

        let allowed = proxy(Action::Route(to("up")), &services, &endpoints).ask(REQUEST).await;
        assert!(allowed.contains("x-quota: 5\r\n") && allowed.ends_with("ok"), "{allowed}");
        let forwarded = application.requests().remove(0);
        assert!(forwarded.contains("x-user: ann\r\n") && !forwarded.contains("eve"), "{forwarded}");

        for action in [Action::Route(to("up")), respond()] {
            assert_eq!(&proxy(action, &services, &endpoints).ask(REQUEST).await[9..12], "401");
        }
        let check = "GET /check/a HTTP/1.1\r\nhost: a\r\nx-user: ann\r\ncontent-length: 0\r\nx-key: 1\r\n\r\n";
        assert_eq!(second.requests(), [check; 3]);
    });
}

#[test]
fn a_grpc_service_decides_about_a_request() {
    run(async {
        for (code, status) in [(0, "200"), (7, "403")] {
            let service = GrpcAuthorizer::start(0, code).await;
            let proxy = proxy(respond(), &[grpc_authz(grpc_service("http2", ""))], &[("http2", service.address)]);

            assert_eq!(&proxy.ask(REQUEST).await[9..12], status);
            assert_eq!(service.checks.take().remove(0).request.unwrap().http.unwrap().path, "/a");
        }
    });
}

const REMOTE: ([u8; 4], u16) = ([127, 0, 0, 2], 4000);
const LOCAL: ([u8; 4], u16) = ([127, 0, 0, 3], 21000);

/// Asks a service about a connection from `web`, with the other settings of `filter`.
async fn allows_connection(service: &GrpcAuthorizer, filter: ExtAuthz) -> bool {
    let filter = message!(ExtAuthz { services: grpc_authz(grpc_service("http2", "")).services, ..filter });
    let clusters = [cluster("http2", &[service.address])];
    let live =
        assemble(&table(vec![route(respond())]), &clusters, vec![settings(any(&filter)).unwrap()], &Stats::default());
    let Service::Http(http) = &live.service else { panic!("expected an HTTP listener") };

    let addresses = (NetAddr::Ip(REMOTE.into()), NetAddr::Ip(LOCAL.into()));
    let peer = Peer { id: "web".to_owned(), chain: vec![vec![1, 2, 3].into()], ..Peer::default() };
    let check = Check::new(http.authorizers().next().unwrap(), &live, Some(&addresses), Some(&peer), "");
    check.allows_connection(&Pools::new(1)).await
}

#[test]
fn a_grpc_service_decides_about_a_connection() {
    run(async {
        for (grpc_status, code, failure_mode_allow, is_allowed) in
            [(0, 0, false, true), (0, 7, true, false), (14, 0, false, false), (14, 7, true, true)]
        {
            let service = GrpcAuthorizer::start(grpc_status, code).await;
            let filter = message!(ExtAuthz { failure_mode_allow });
            assert_eq!(allows_connection(&service, filter).await, is_allowed, "{grpc_status} {code}");
        }
    });
}

#[test]
fn a_check_names_both_sides_and_has_the_certificate_only_on_request() {
    run(async {
        let pem = "-----BEGIN%20CERTIFICATE-----%0AAQID%0A-----END%20CERTIFICATE-----%0A";
        for (include_peer_certificate, certificate) in [(false, ""), (true, pem)] {
            let service = GrpcAuthorizer::start(0, 0).await;
            assert!(allows_connection(&service, message!(ExtAuthz { include_peer_certificate })).await);

            let check = service.checks.take().remove(0);
            let source = check.source.unwrap();
            assert_eq!([source.principal, source.certificate], ["web", certificate]);
            assert_eq!(source.address, Some(address(REMOTE.into())));
            assert_eq!(check.destination.unwrap().address, Some(address(LOCAL.into())));
            assert_eq!(check.request, None);
        }
    });
}

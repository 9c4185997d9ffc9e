//! The settings of authorization services.

use std::time::Duration;

use weft_proto::envoy::core::{GrpcService, HttpUri};
use weft_proto::envoy::filter::http::ext_authz::{ExtAuthz, HttpService};
use weft_proto::envoy::filter::network::ext_authz::ExtAuthz as NetworkExtAuthz;
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::message;

use super::support::{changed, grpc_authz, grpc_service, header, header_names, http_authz, http_service};
use crate::filter::AuthorizationService;

#[test]
fn by_default_a_service_has_200_ms_and_fails_closed_with_403() {
    let grpc = grpc_authz(message!(GrpcService { timeout: None, ..grpc_service("authz", "") }));
    let http =
        http_authz(changed(http_service("authz"), |service| service.server_uri.as_mut().unwrap().timeout = None));

    for wire in [grpc, http] {
        let service = AuthorizationService::read(&wire).unwrap();
        assert_eq!(service.cluster, "authz");
        assert_eq!(service.timeout, Duration::from_millis(200));
        assert_eq!((service.fails_open, service.error_status, service.sends_certificate), (false, 403, false));
        assert!(service.added.is_empty());
        assert!(service.of_refusal.is_none());
        assert!(!service.sent.contains("cookie"));
    }
}

#[test]
fn a_grpc_service_keeps_its_settings() {
    let grpc =
        message!(GrpcService { initial_metadata: vec![header("x-key", "1")], ..grpc_service("authz", "authz.test") });
    let wire = message!(ExtAuthz {
        failure_mode_allow: true,
        include_peer_certificate: true,
        status_on_error: Some(message!(HttpStatus { code: 503 })),
        ..grpc_authz(grpc)
    });

    let service = AuthorizationService::read(&wire).unwrap();
    assert!(service.is_grpc);
    assert_eq!(service.authority, "authz.test");
    assert_eq!(service.timeout, Duration::from_secs(60));
    assert_eq!((service.fails_open, service.error_status, service.sends_certificate), (true, 503, true));
    assert_eq!(service.added, [("x-key".to_owned(), "1".to_owned())]);
}

#[test]
fn an_http_service_keeps_its_lists_of_headers_apart() {
    let mut http = http_service("authz");
    http.authorization_request.get_or_insert_default().headers_to_add = vec![header("x-key", "1")];
    http.authorization_response.as_mut().unwrap().allowed_client_headers = header_names(&["x-why"]);
    let wire = message!(ExtAuthz { allowed_headers: header_names(&["accept", "cookie"]), ..http_authz(http) });

    let service = AuthorizationService::read(&wire).unwrap();
    assert!(!service.is_grpc);
    assert_eq!(service.path_prefix, "/check");
    assert_eq!(service.timeout, Duration::from_secs(60));
    assert_eq!(service.added, [("x-key".to_owned(), "1".to_owned())]);

    let names = ["Cookie", "X-User", "X-Group", "X-Why", "X-Quota"];
    let lists = [service.sent, service.replacing, service.appended, service.of_refusal.unwrap(), service.of_approval];
    for (list, own) in lists.iter().zip(names) {
        assert_eq!(names.map(|name| list.contains(name)), names.map(|name| name == own), "{own}");
    }
}

#[test]
fn the_filter_for_connections_needs_a_grpc_service() {
    for (fails_open, sends_certificate) in [(true, false), (false, true)] {
        let wire = message!(NetworkExtAuthz {
            grpc_service: Some(grpc_service("authz", "")),
            failure_mode_allow: fails_open,
            include_peer_certificate: sends_certificate,
        });
        let service = AuthorizationService::of_connections(&wire).unwrap();
        assert_eq!([service.cluster, service.authority], ["authz"; 2]);
        assert_eq!((service.fails_open, service.sends_certificate), (fails_open, sends_certificate));
    }

    let fault = AuthorizationService::of_connections(&NetworkExtAuthz::default()).unwrap_err();
    assert_eq!(fault, "the filter has no authorization service");
}

#[test]
fn unsupported_settings_are_rejected() {
    let grpc = || grpc_service("authz", "");
    let adding = |value| grpc_authz(message!(GrpcService { initial_metadata: vec![header("x-key", value)], ..grpc() }));
    let at = |server_uri| http_authz(message!(HttpService { server_uri, ..http_service("authz") }));
    assert!(AuthorizationService::read(&adding("1")).is_ok());

    for (wire, fault) in [
        (ExtAuthz::default(), "the filter has no authorization service"),
        (grpc_authz(GrpcService::default()), "the authorization service needs envoy_grpc"),
        (at(None), "the authorization service has no server_uri"),
        (at(Some(HttpUri::default())), "the authorization service has no cluster"),
        (adding("%REQ(a)%"), "the header x-key has no constant value"),
        (adding("a\rb"), "the header x-key has no constant value"),
        (adding("a\nb"), "the header x-key has no constant value"),
        (
            message!(ExtAuthz { allowed_headers: header_names(&["a"]), ..grpc_authz(grpc()) }),
            "allowed_headers is not supported",
        ),
        (message!(ExtAuthz { clear_route_cache: true, ..grpc_authz(grpc()) }), "clear_route_cache is not supported"),
    ] {
        assert_eq!(AuthorizationService::read(&wire).unwrap_err(), fault);
    }
}

//! The messages to authorization services, and the meaning of their responses.

use std::time::Duration;

use weft_proto::envoy::authorization::OkHttpResponse;
use weft_proto::envoy::filter::http::ext_authz::ExtAuthz;
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::google::protobuf::BoolValue;
use weft_proto::google::rpc::Status;
use weft_proto::message;

use super::*;
use crate::filter::tests::support::{grpc_authz, grpc_service, header_names, header_option, http_authz, http_service};

const PERMISSION_DENIED: i32 = 7;

fn check(wire: &ExtAuthz) -> Check {
    let service = Arc::new(AuthorizationService::read(wire).unwrap());
    Check {
        service,
        target: None,
        caller: peer(None, "web"),
        called: peer(None, "api"),
        protocol: "HTTP/2",
        certificate: None,
    }
}

fn head(first_line: &str, headers: &[&str]) -> Vec<u8> {
    [&[first_line], headers, &["\r\n"]].concat().join("\r\n").into_bytes()
}

fn text_lines(head: &[u8]) -> Vec<String> {
    str::from_utf8(head).unwrap().trim_end().lines().map(str::to_owned).collect()
}

fn done(status: u16, headers: &[&str]) -> Done {
    Done {
        status,
        marked: None,
        head: head(&format!("HTTP/1.1 {status} X"), headers),
        trailers: None,
        status_sent: status,
        waited: Duration::ZERO,
        received: None,
        sent: None,
        begun: clock::now(),
        request_bytes: 0,
        answer_bytes: 0,
        client_stays: true,
        endpoint_stays: true,
    }
}

/// The headers of a request after the changes of an approval.
fn applied(allowed: &Allowed, headers: &[&str]) -> Vec<String> {
    let mut head = head("GET / HTTP/1.1", headers);
    allowed.apply(&mut head);
    text_lines(&head).split_off(1)
}

fn decide(code: i32, http_response: Option<HttpResponse>) -> Option<Result<Allowed, LocalReply>> {
    let status = Some(message!(Status { code }));
    let message = message!(CheckResponse { status, http_response, dynamic_metadata: None }).encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    grpc_decision(&done(200, &["grpc-status: 0"]), &[&[0][..], &length, &message].concat())
}

/// The decision with only the status of a refusal.
fn status(decision: Option<Result<Allowed, LocalReply>>) -> Option<Result<(), u16>> {
    Some(decision?.map(drop).map_err(|reply| reply.status))
}

#[test]
fn a_grpc_check_is_one_uncompressed_message() {
    let (head, body) = check(&grpc_authz(grpc_service("authz", "authz.test"))).grpc_request(None);
    assert_eq!(
        text_lines(&head),
        [
            "POST /envoy.service.auth.v3.Authorization/Check HTTP/1.1",
            "host: authz.test",
            "content-type: application/grpc",
            "te: trailers",
            &format!("content-length: {}", body.len())
        ]
    );

    let (prefix, message) = body.split_at(5);
    assert_eq!(prefix, [0, 0, 0, 0, u8::try_from(message.len()).unwrap()]);

    let attributes = CheckRequest::decode(message).unwrap().attributes.unwrap();
    assert_eq!([attributes.source, attributes.destination].map(|side| side.unwrap().principal), ["web", "api"]);
}

#[test]
fn a_grpc_service_sees_the_request_in_the_form_of_http2() {
    let check = check(&grpc_authz(grpc_service("authz", "")));
    let sent =
        ["Host: api:80", "x-forwarded-proto: https", "x-request-id: 7", "content-length: 3", "X-A: 1:2", "x-a:3"];
    let before = clock::since_1970();
    let request = check.attributes(&head("PUT /a?b=c:d HTTP/1.1", &sent));

    let headers = [
        (":method", "PUT"),
        (":path", "/a?b=c:d"),
        (":authority", "api:80"),
        (":scheme", "https"),
        ("x-forwarded-proto", "https"),
        ("x-request-id", "7"),
        ("content-length", "3"),
        ("x-a", "1:2,3"),
    ];
    let expected = message!(HttpRequest {
        id: "7".to_owned(),
        method: "PUT".to_owned(),
        path: "/a?b=c:d".to_owned(),
        host: "api:80".to_owned(),
        scheme: "https".to_owned(),
        size: 3,
        protocol: "HTTP/2".to_owned(),
        headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
    });
    assert_eq!(request.http, Some(expected));
    assert!(request.time.unwrap().seconds.unsigned_abs().abs_diff(before.as_secs()) < 60);

    let of_unknown_size = check.attributes(&head("PUT / HTTP/1.1", &["transfer-encoding: chunked"]));
    assert_eq!(of_unknown_size.http.unwrap().size, -1);
}

#[test]
fn an_http_service_gets_only_the_allowed_headers_and_no_body() {
    let allowed_headers = header_names(&["x-a", "content-length", "upgrade", "accept-encoding"]);
    let check = check(&message!(ExtAuthz { allowed_headers, ..http_authz(http_service("authz")) }));
    let sent = [
        "Host: api",
        "Authorization: a",
        "X-A: 1",
        "cookie: b",
        "content-length: 3",
        "Upgrade: c",
        "accept-encoding: br",
    ];

    assert_eq!(
        text_lines(&check.http_request(&head("PUT /a?b HTTP/1.1", &sent))),
        ["PUT /check/a?b HTTP/1.1", "Host: api", "Authorization: a", "X-A: 1", "content-length: 0"]
    );
}

#[test]
fn only_status_200_allows_and_a_server_error_is_no_decision() {
    let check = check(&http_authz(http_service("authz")));
    let decide = |code| status(check.decision(b"", &done(code, &[]), b""));

    assert_eq!(decide(200), Some(Ok(())));
    for code in [201, 204, 302, 401, 499] {
        assert_eq!(decide(code), Some(Err(code)));
    }
    assert_eq!([500, 503].map(decide), [None; 2]);
    assert_eq!(status(check.decision(b"", &done(200, &["grpc-status: 14"]), b"")), None);
}

#[test]
fn an_http_approval_changes_only_the_listed_headers() {
    let mut service = http_service("authz");
    service.authorization_response.as_mut().unwrap().allowed_upstream_headers =
        header_names(&["x-user", "content-length"]);
    let response = done(200, &["X-User: ann", "x-group: ops", "x-quota: 5", "x-other: 1", "content-length: 0"]);
    let allowed = check(&http_authz(service)).decision(b"", &response, b"").unwrap().unwrap();

    assert_eq!(applied(&allowed, &[]), ["x-user: ann", "x-group: ops"]);
    assert_eq!(
        applied(&allowed, &["x-user: eve", "X-USER: bob", "x-group: dev", "content-length: 3"]),
        ["x-group: dev", "content-length: 3", "x-user: ann", "x-group: ops"]
    );
    assert_eq!(allowed.of_response, [("x-quota".to_owned(), b"5".to_vec())]);
}

#[test]
fn an_http_refusal_reaches_the_client_with_the_listed_headers() {
    let headers = ["WWW-Authenticate: Basic", "location: /login", "x-why: 1", "x-other: 2", "content-length: 2"];
    for (names, count) in [(None, 4), (header_names(&["x-why", "content-length"]), 3)] {
        let mut service = http_service("authz");
        service.authorization_response.as_mut().unwrap().allowed_client_headers = names;

        let reply = check(&http_authz(service)).decision(b"", &done(401, &headers), b"no").unwrap().err().unwrap();
        assert_eq!(reply.text, "no");
        assert_eq!(text_lines(&reply.headers), headers[..count]);
    }
}

#[test]
fn a_failed_or_damaged_grpc_call_is_no_decision() {
    let decide = |header, body: &[u8]| status(grpc_decision(&done(200, &[header]), body));

    assert_eq!(decide("grpc-status: 0", &[0; 5]), Some(Ok(())));
    assert_eq!(decide("grpc-status: 14", &[0; 5]), None);
    assert_eq!(decide("server: web", &[0; 5]), None);
    assert_eq!(decide("grpc-status: 0", &[0; 4]), None);
    assert_eq!(decide("grpc-status: 0", &[0, 0, 0, 0, 1, 0xff]), None);
}

#[test]
fn the_status_in_a_grpc_response_decides() {
    let denied = |code| {
        Some(HttpResponse::DeniedResponse(message!(DeniedHttpResponse { status: Some(message!(HttpStatus { code })) })))
    };
    assert_eq!(status(decide(0, None)), Some(Ok(())));

    for (response, refusal) in [
        (None, Some(403)),
        (Some(HttpResponse::OkResponse(OkHttpResponse::default())), Some(403)),
        (denied(401), Some(401)),
        (denied(200), Some(200)),
        (denied(199), Some(403)),
        (denied(0), Some(403)),
        (Some(HttpResponse::ErrorResponse(DeniedHttpResponse::default())), None),
    ] {
        assert_eq!(status(decide(PERMISSION_DENIED, response)), refusal.map(Err));
    }
}

#[test]
fn a_grpc_approval_sets_appends_and_removes_headers() {
    #[allow(deprecated)]
    let appending = |name, value| {
        message!(HeaderValueOption { append: Some(message!(BoolValue { value })), ..header_option(name, "new") })
    };
    let changes = message!(OkHttpResponse {
        headers: vec![
            header_option("A", "new"),
            appending("b", false),
            appending("c", true),
            appending("absent", true),
        ],
        headers_to_remove: ["D", "Host", "content-length"].map(str::to_owned).into(),
        response_headers_to_add: vec![header_option("x-quota", "5")],
    });
    let allowed = decide(0, Some(HttpResponse::OkResponse(changes))).unwrap().unwrap();

    assert_eq!(
        applied(&allowed, &["host: api", "content-length: 3", "a: old", "b: old", "c: old", "d: old"]),
        ["host: api", "content-length: 3", "c: old", "a: new", "b: new", "c: new"]
    );
    assert_eq!(allowed.of_response, [("x-quota".to_owned(), b"5".to_vec())]);
}

#[test]
fn a_grpc_refusal_loses_the_headers_that_would_change_its_framing() {
    let mut raw = header_option("x-raw", "");
    raw.header.as_mut().unwrap().raw_value = b"2".to_vec();
    let mut headers =
        vec![header_option("X-Why", "1"), raw, header_option("a b", "1"), header_option("a", "1\r\nb: 2")];
    for name in ["Connection", "content-length", "expect", "keep-alive", "te", "transfer-encoding", "upgrade"] {
        headers.push(header_option(name, "1"));
    }

    let denied = message!(DeniedHttpResponse { status: None, headers, body: "no".to_owned() });
    let reply = decide(PERMISSION_DENIED, Some(HttpResponse::DeniedResponse(denied))).unwrap().err().unwrap();
    assert_eq!(reply.text, "no");
    assert_eq!(text_lines(&reply.headers), ["x-why: 1", "x-raw: 2"]);
}

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::*;
use crate::access_log::{Flags, Headers};
use crate::address::NetAddr;
use crate::tls::Peer;

/// Owns the values that an access log `Entry` borrows.
struct Call {
    request: Headers,
    response: Headers,
    endpoint: NetAddr,
    client: NetAddr,
    caller: Peer,
}

impl Call {
    fn new() -> Self {
        let request = [
            (":method", "POST"),
            (":path", "/orders/7?full=1"),
            (":authority", "api"),
            ("user-agent", "curl/8 \"x\"\\"),
            ("x-request-id", "4f1c"),
        ];
        let caller = Peer {
            id: "spiffe://td/ns/default/dc/dc1/svc/web".to_owned(),
            description: "Hash=ab12;Subject=\"CN=web\";URI=spiffe://td/ns/default/dc/dc1/svc/web".to_owned(),
            ..Peer::default()
        };
        Self {
            request: headers(&request),
            response: headers(&[("x-envoy-upstream-service-time", "12"), ("grpc-status", "14")]),
            endpoint: NetAddr::Ip("10.0.0.9:21000".parse().unwrap()),
            client: NetAddr::Ip("[::1]:51234".parse().unwrap()),
            caller,
        }
    }

    fn entry(&self) -> Entry<'_> {
        Entry {
            duration: Duration::from_micros(15_900),
            bytes_received: 120,
            bytes_sent: 4096,
            protocol: Some("HTTP/1.1"),
            status: Some(200),
            details: Some("via upstream"),
            request: Some(&self.request),
            response: Some(&self.response),
            cluster: Some("local_app"),
            upstream: Some(&self.endpoint),
            remote: Some(&self.client),
            peer: Some(&self.caller),
            ..Entry::begun(SystemTime::UNIX_EPOCH + Duration::from_millis(1_527_590_590_528))
        }
    }
}

fn headers(pairs: &[(&str, &'static str)]) -> Headers {
    let names: Arc<[String]> = pairs.iter().map(|(name, _)| (*name).to_owned()).collect();
    Headers::keep(&names, |wanted| pairs.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.as_bytes()))
}

fn line(format: &Format, entry: &Entry<'_>) -> String {
    let mut line = Vec::new();
    format.write(entry, &mut line);
    String::from_utf8(line).unwrap()
}

fn json(fields: &str) -> Format {
    Format::json(&serde_json::from_str(fields).unwrap())
}

#[test]
fn a_request_in_envoys_default_format() {
    let call = Call::new();
    assert_eq!(
        line(&Format::default(), &call.entry()),
        "[2018-05-29T10:43:10.528Z] \"POST /orders/7?full=1 HTTP/1.1\" 200 - 120 4096 15 12 \"-\" \"curl/8 \"x\"\\\" \
         \"4f1c\" \"api\" \"10.0.0.9:21000\"\n"
    );
}

#[test]
fn a_connection_has_no_value_where_only_requests_have_one() {
    let client = NetAddr::Path("/run/api.sock".into(), 0);
    let entry = Entry {
        flags: Flags::UPSTREAM_CONNECTION_FAILURE | Flags::UPSTREAM_RETRY_LIMIT_EXCEEDED,
        local: Some(&client),
        ..Entry::begun(SystemTime::UNIX_EPOCH)
    };
    let format = Format::text(
        "%PROTOCOL% %REQ(:PATH)% %RESPONSE_CODE% %RESPONSE_FLAGS% %UPSTREAM_HOST% %DOWNSTREAM_LOCAL_ADDRESS% \
         %DOWNSTREAM_LOCAL_PORT% %ACCESS_LOG_TYPE%\n",
    );
    assert_eq!(line(&format, &entry), "- - 0 UF,URX - /run/api.sock - TcpConnectionEnd\n");
    let format = json(r#"{"protocol": "%PROTOCOL%", "code": "%RESPONSE_CODE%", "flags": "%RESPONSE_FLAGS%"}"#);
    assert_eq!(line(&format, &entry), "{\"code\":0,\"flags\":\"UF,URX\",\"protocol\":null}\n");
}

#[test]
fn json_keeps_types_and_sorts_names() {
    let call = Call::new();
    let format = json(
        r#"{
            "t": "%START_TIME%", "n": {"code": "%RESPONSE_CODE%", "list": ["%DURATION%", 7, true, null]},
            "agent": "%REQ(USER-AGENT)%", "for": "%REQ(X-FORWARDED-FOR)%", "both": "%PROTOCOL% %REQ(X-NONE)%"
        }"#,
    );
    assert_eq!(
        line(&format, &call.entry()),
        "{\"agent\":\"curl/8 \\\"x\\\"\\\\\",\"both\":\"HTTP/1.1 -\",\"for\":null,\
         \"n\":{\"code\":200,\"list\":[15,7,true,null]},\"t\":\"2018-05-29T10:43:10.528Z\"}\n"
    );
}

#[test]
fn each_operator_has_its_value() {
    let call = Call::new();
    for (format, written) in [
        ("%REQ(X-NONE?:METHOD):2%", "PO"),
        ("%REQUEST_HEADER(:authority)%", "api"),
        ("%RESP(X-Envoy-Upstream-Service-Time)%", "12"),
        ("%REQ_WITHOUT_QUERY(X-ENVOY-ORIGINAL-PATH?:PATH)%", "/orders/7"),
        ("%PATH(NQ)% %PATH% %PATH(WQ:ORIG)%", "/orders/7 /orders/7?full=1 -"),
        ("%RESPONSE_CODE_DETAILS% %RESPONSE_CODE_DETAILS(ALLOW_WHITESPACES)%", "via_upstream via upstream"),
        ("%GRPC_STATUS% %GRPC_STATUS(SNAKE_STRING)% %GRPC_STATUS_NUMBER%", "Unavailable UNAVAILABLE 14"),
        ("%DOWNSTREAM_REMOTE_ADDRESS% %DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", "[::1]:51234 ::1"),
        ("%DOWNSTREAM_DIRECT_REMOTE_PORT% %UPSTREAM_REMOTE_PORT%", "51234 21000"),
        ("%DOWNSTREAM_PEER_URI_SAN%", "spiffe://td/ns/default/dc/dc1/svc/web"),
        ("%DOWNSTREAM_PEER_FINGERPRINT_256% %DOWNSTREAM_PEER_SUBJECT%", "ab12 CN=web"),
        ("%START_TIME(%s.%3f)% %EMIT_TIME(%S.%3f)%", "1527590590.528 10.543"),
        ("%UPSTREAM_CLUSTER% %ROUTE_NAME% %STREAM_ID%", "local_app - 4f1c"),
        ("100%% é", "100% é"),
    ] {
        let parsed = Format::text(format);
        assert_eq!(parsed.unknown().next(), None, "{format}");
        assert_eq!(line(&parsed, &call.entry()), written, "{format}");
    }
}

#[test]
fn the_name_of_the_host_is_known() {
    let format = Format::text("%HOSTNAME%");
    assert_eq!(format.unknown().next(), None);
    assert_ne!(line(&format, &Call::new().entry()), "-");
}

#[test]
fn unknown_operators_are_reported_and_the_rest_is_written() {
    let call = Call::new();
    for (format, written, unknown) in [
        ("%VIRTUAL_CLUSTER_NAME% %PROTOCOL%", "- HTTP/1.1", "%VIRTUAL_CLUSTER_NAME%"),
        ("%FILTER_STATE(a:PLAIN):9%!", "-!", "%FILTER_STATE(a:PLAIN):9%"),
        ("%REQ()%", "-", "%REQ()%"),
        ("%BYTES_SENT(x)%", "-", "%BYTES_SENT(x)%"),
        ("%REQ(:METHOD)% %req()", "POST %req()", "%req()"),
        ("50% of", "50% of", "% of"),
        ("%REQ(:PATH", "%REQ(:PATH", "%REQ(:PATH"),
        ("%", "%", "%"),
    ] {
        let parsed = Format::text(format);
        assert_eq!(line(&parsed, &call.entry()), written, "{format}");
        assert_eq!(parsed.unknown().next(), Some(unknown), "{format}");
    }
}

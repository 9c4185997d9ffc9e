//! The calls that meet a timeout, or that a timeout must not end.

use std::ops::Range;
use std::time::Duration;

use http::Version;

use super::{CONNECT_DEFAULT, CONNECT_LIMIT, DEFAULT, LIMIT, SLOW};

#[derive(Clone)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) service: &'static str,
    pub(super) call: Call,
    /// The first segment selects a route, and the last one the behaviour of the application.
    pub(super) path: &'static str,
    pub(super) header: Option<(&'static str, String)>,
    pub(super) sends: Sends,
    /// A part of the outcome, which shows that the setting has an effect at all.
    pub(super) expected: &'static str,
    /// When the call ends, for the client and for the application.
    pub(super) time: Range<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Call {
    Http(Version),
    Grpc,
    WebSocket,
    Tcp,
}

/// How the client sends its body, or the bytes of its connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Sends {
    AtOnce,
    Slowly,
    Part,
}

impl Case {
    pub(super) fn new(
        setting: &str,
        service: &'static str,
        call: Call,
        path: &'static str,
        expected: &'static str,
    ) -> Self {
        let name = setting.to_owned();
        let time = LIMIT..DEFAULT;
        Self { name, service, call, path, header: None, sends: Sends::AtOnce, expected, time }
    }

    fn sending(self, sends: Sends) -> Self {
        Self { sends, ..self }
    }

    fn after(self, earliest: Duration) -> Self {
        Self { time: earliest..self.time.end, ..self }
    }

    fn connecting(self) -> Self {
        Self { time: CONNECT_LIMIT..CONNECT_DEFAULT, ..self }
    }

    fn with(self, header: &'static str, value: String) -> Self {
        Self { header: Some((header, value)), ..self }
    }
}

const TIMED_OUT: &str = "504 \"upstream request timeout\"";
const COMPLETE: &str = "200 \"end\" complete; application: [\"complete\"]";
const CUT: &str = "application: [\"cancelled\"]";
const TWICE: &str = "application: [\"cancelled\", \"cancelled\"]";
const DEADLINE_EXCEEDED: &str = "grpc-status: 4";
const UNAVAILABLE: &str = "grpc-status: 14";
const REFUSED: &str = "client: refused; application: []";
const CLOSED: &str = "client: closed; application: [\"closed\"]";

pub(super) fn all() -> Vec<Case> {
    let all = [http(Version::HTTP_11), http(Version::HTTP_2), grpc(), connections()].concat();
    let named = |case: Case| {
        let Case { name, service, call, path, sends, .. } = &case;
        Case { name: format!("{name}: {call:?} to {service}{path}, {sends:?}"), ..case }
    };
    all.into_iter().map(named).collect()
}

fn http(version: Version) -> Vec<Case> {
    let case = |setting, service, path, expected| Case::new(setting, service, Call::Http(version), path, expected);
    let ignored = |header, unit| {
        case(header, "http", "/late", COMPLETE).with(header, format!("{}{unit}", LIMIT.as_millis())).after(SLOW)
    };
    vec![
        case("RequestTimeout", "http", "/request/hang", TIMED_OUT),
        case("RequestTimeout", "http", "/request/endless", CUT),
        case("RequestTimeout", "http", "/request/now", COMPLETE).sending(Sends::Slowly).after(SLOW),
        case("RequestTimeout", "frozen", "/request/now", TIMED_OUT),
        case("RequestTimeout of a resolver", "resolved-http", "/hang", TIMED_OUT),
        case("negative timeouts", "resolved-http", "/negative/late", COMPLETE).after(SLOW),
        case("NoTimeout", "resolved-http", "/unlimited/late", COMPLETE).after(SLOW),
        case("IdleTimeout", "http", "/idle/hang", "stream timeout"),
        case("IdleTimeout", "http", "/idle/now", "stream timeout").sending(Sends::Part),
        Case { time: LIMIT..2 * LIMIT, ..case("IdleTimeout", "http", "/idle/stall", CUT) },
        case("IdleTimeout", "http", "/idle/paced", COMPLETE),
        case("IdleTimeout", "http", "/idle/slow", COMPLETE).sending(Sends::Slowly).after(2 * SLOW),
        case("IdleTimeout", "frozen", "/idle/now", "stream timeout"),
        case("PerTryTimeout", "http", "/try/hang", TIMED_OUT),
        case("PerTryTimeout", "http", "/try/slow", COMPLETE).after(SLOW),
        case("PerTryTimeout", "http", "/retried/hang", TWICE),
        case("PerTryTimeout and RequestTimeout", "http", "/both/hang", TWICE),
        case("HedgeAfter", "http", "/hedged/hang", TWICE).after(SLOW),
        case("local_request_timeout_ms", "local-request-http", "/hang", TIMED_OUT),
        case("local_request_timeout_ms", "local-request-http", "/endless", CUT),
        case("local_request_timeout_ms", "local-request-http", "/now", COMPLETE).sending(Sends::Slowly).after(SLOW),
        case("local_idle_timeout_ms", "local-idle-http", "/hang", "stream timeout"),
        case("local_idle_timeout_ms", "local-idle-http", "/now", "stream timeout").sending(Sends::Part),
        case("local_idle_timeout_ms", "local-idle-http", "/stall", CUT),
        case("local_idle_timeout_ms", "local-idle-http", "/slow", COMPLETE).after(SLOW),
        case("ConnectTimeout", "connect-http", "/now", "503").connecting(),
        case("local_connect_timeout_ms", "local-connect-http", "/now", "503").connecting(),
        case("ExtAuthz.Timeout", "authorized", "/hang", "503"),
        ignored("grpc-timeout", "m"),
        ignored("x-envoy-upstream-rq-timeout-ms", ""),
        ignored("x-envoy-upstream-rq-per-try-timeout-ms", ""),
        ignored("x-envoy-expected-rq-timeout-ms", ""),
        ignored("x-envoy-upstream-stream-duration-ms", ""),
    ]
}

fn grpc() -> Vec<Case> {
    let case = |setting, service, path, expected| Case::new(setting, service, Call::Grpc, path, expected);
    let deadline = |service, path, expected, time: Duration| {
        case("grpc-timeout", service, path, expected).with("grpc-timeout", format!("{}m", time.as_millis()))
    };
    vec![
        case("RequestTimeout", "grpc", "/request/hang", DEADLINE_EXCEEDED),
        case("RequestTimeout", "grpc", "/request/endless", CUT),
        case("RequestTimeout", "grpc", "/request/now", DEADLINE_EXCEEDED).sending(Sends::Part),
        case("IdleTimeout", "grpc", "/idle/hang", "stream timeout"),
        case("IdleTimeout", "grpc", "/idle/now", "stream timeout").sending(Sends::Part),
        case("IdleTimeout", "grpc", "/idle/stall", CUT),
        case("PerTryTimeout", "grpc", "/try/hang", UNAVAILABLE),
        case("LocalRequestTimeoutMs", "local-request-grpc", "/hang", DEADLINE_EXCEEDED),
        case("LocalRequestTimeoutMs", "local-request-grpc", "/endless", CUT),
        case("local_idle_timeout_ms", "local-idle-grpc", "/hang", "stream timeout"),
        case("local_idle_timeout_ms", "local-idle-grpc", "/stall", CUT),
        case("ConnectTimeoutMs", "connect-grpc", "/now", UNAVAILABLE).connecting(),
        deadline("grpc", "/hang", DEADLINE_EXCEEDED, LIMIT),
        deadline("grpc", "/endless", CUT, LIMIT),
        deadline("grpc", "/request/hang", DEADLINE_EXCEEDED, 10 * DEFAULT),
        deadline("local-request-grpc", "/hang", DEADLINE_EXCEEDED, 10 * DEFAULT),
    ]
}

fn connections() -> Vec<Case> {
    let websocket = |setting, service, path| Case::new(setting, service, Call::WebSocket, path, CLOSED);
    let tcp = |setting, service, expected| Case::new(setting, service, Call::Tcp, "", expected);
    vec![
        websocket("IdleTimeout", "http", "/idle/websocket"),
        websocket("IdleTimeout", "http", "/idle/websocket").sending(Sends::Slowly).after(SLOW + LIMIT),
        websocket("local_idle_timeout_ms", "local-idle-http", "/websocket"),
        tcp("local_idle_timeout_ms", "local-idle-tcp", CLOSED),
        tcp("local_idle_timeout_ms", "local-idle-tcp", CLOSED).sending(Sends::Slowly).after(SLOW + LIMIT),
        tcp("connect_timeout_ms", "connect-tcp", REFUSED).connecting(),
        tcp("LocalConnectTimeoutMs", "local-connect-tcp", REFUSED).connecting(),
    ]
}

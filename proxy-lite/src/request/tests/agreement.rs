//! Random route tables, which this proxy and a real Envoy have to obey in the same way.

use std::path::Path;
use std::process::Command;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use weft_proto::envoy::bootstrap::Bootstrap;
use weft_proto::envoy::bootstrap::bootstrap::StaticResources;
use weft_proto::envoy::core::address::Address as AddressKind;
use weft_proto::envoy::core::{
    Address, DataSource, HeaderValue, HeaderValueOption, Pipe, data_source::Specifier as Body,
};
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    RouteSpecifier, ServerHeaderTransformation,
};
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, HttpFilter, http_filter};
use weft_proto::envoy::kind::Int64Range;
use weft_proto::envoy::listener::{Filter, FilterChain, Listener, filter};
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::matcher::{RegexMatchAndSubstitute, RegexMatcher, StringMatcher};
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::query_parameter_matcher::QueryParameterMatchSpecifier;
use weft_proto::envoy::route::redirect_action::{PathRewriteSpecifier, SchemeRewriteSpecifier};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::HostRewriteSpecifier;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::envoy::route::{
    CookieMatcher, DirectResponseAction, HeaderMatcher, QueryParameterMatcher, RedirectAction, Route, RouteAction,
    RouteConfiguration, RouteMatch,
};
use weft_proto::google::protobuf::BoolValue;
use weft_proto::message;
use weft_proto::{Message as _, any, envoy};
use weft_testkit::{Process, SMALL_ENVOY, envoy_binary};

use super::harness::{Endpoint, Proxy, cluster, message, run, table, to, until};

const TABLES: usize = 100;
const REQUESTS: usize = 60;

/// Texts from which matchers, header values and parts of paths are made.
const TEXTS: [&str; 8] = ["a", "b", "ab", "A", "a,b", "15", "1", "a/b"];
const PATHS: [&str; 12] =
    ["/", "/a", "/a/", "/a/b", "/ab", "/A/b", "/b", "//a", "/a?x=a", "/a/b?y=1&x=ab", "/?x&x=a", "/b?x=%61&y="];

struct Random(SmallRng);

impl Random {
    fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.0.random_range(0..all.len())].clone()
    }

    /// Whether an event with the probability 1/`times` happens.
    fn one_in(&mut self, times: u32) -> bool {
        self.0.random_range(0..times) == 0
    }

    fn text(&mut self) -> StringMatcher {
        let text = self.of(&TEXTS).to_owned();
        let regex = self.of(&["a|b", "[0-9]+", "a.*", ".*b"]).to_owned();
        let pattern = self.of(&[
            MatchPattern::Exact(text.clone()),
            MatchPattern::Prefix(text.clone()),
            MatchPattern::Suffix(text.clone()),
            MatchPattern::Contains(text),
            MatchPattern::SafeRegex(message!(RegexMatcher { regex })),
        ]);
        let ignore_case = !matches!(pattern, MatchPattern::SafeRegex(_)) && self.one_in(3);
        message!(StringMatcher { ignore_case, match_pattern: Some(pattern) })
    }

    fn header(&mut self) -> HeaderMatcher {
        let specifiers = [
            None,
            Some(HeaderMatchSpecifier::PresentMatch(self.one_in(2))),
            Some(HeaderMatchSpecifier::RangeMatch(message!(Int64Range { start: 2, end: 16 }))),
            Some(HeaderMatchSpecifier::StringMatch(self.text())),
            Some(HeaderMatchSpecifier::StringMatch(self.text())),
        ];
        message!(HeaderMatcher {
            name: self.of(&["x", "Y", ":method", ":path", "cookie", "host"]).to_owned(),
            invert_match: self.one_in(3),
            treat_missing_header_as_empty: self.one_in(3),
            header_match_specifier: self.of(&specifiers),
        })
    }

    fn matching(&mut self) -> RouteMatch {
        let regex = self.of(&["/a.*", "/(a|b)", "/[a-z]+/b"]).to_owned();
        let paths = [
            PathSpecifier::Prefix("/".to_owned()),
            PathSpecifier::Prefix(self.of(&["/a", "/a/", "/A", ""]).to_owned()),
            PathSpecifier::Path(self.of(&["/a", "/a/b", "/B"]).to_owned()),
            PathSpecifier::PathSeparatedPrefix(self.of(&["/a", "/a/b"]).to_owned()),
            PathSpecifier::SafeRegex(message!(RegexMatcher { regex })),
        ];
        let parameters = [
            None,
            Some(QueryParameterMatchSpecifier::PresentMatch(self.one_in(2))),
            Some(QueryParameterMatchSpecifier::StringMatch(self.text())),
        ];
        let parameter = message!(QueryParameterMatcher {
            name: self.of(&["x", "y"]).to_owned(),
            query_parameter_match_specifier: self.of(&parameters),
        });
        let cookie = message!(CookieMatcher {
            name: "c".to_owned(),
            string_match: Some(self.text()),
            invert_match: self.one_in(2),
        });
        message!(RouteMatch {
            path_specifier: Some(self.of(&paths)),
            case_sensitive: self.one_in(3).then_some(message!(BoolValue { value: false })),
            headers: if self.one_in(2) { vec![self.header()] } else { vec![] },
            query_parameters: if self.one_in(4) { vec![parameter] } else { vec![] },
            cookies: if self.one_in(5) { vec![cookie] } else { vec![] },
        })
    }

    fn rewrite(&mut self) -> RegexMatchAndSubstitute {
        let pattern = self.of(&["a", "^/(a|b)/?", "(.)(.)", "x*", "/"]).to_owned();
        message!(RegexMatchAndSubstitute {
            pattern: Some(message!(RegexMatcher { regex: pattern })),
            substitution: self.of(&["/", "/n", r"\1", r"/\2\1", r"\0\\", "/x?y="]).to_owned(),
        })
    }

    fn action(&mut self) -> Action {
        let body = message!(DataSource { specifier: Some(Body::InlineString("busy".to_owned())) });
        let forward = match self.0.random_range(0..4) {
            0 => message!(RouteAction { prefix_rewrite: self.of(&["/", "/n", "/n/"]).to_owned(), ..to("up") }),
            1 => message!(RouteAction { regex_rewrite: Some(self.rewrite()), ..to("up") }),
            2 => message!(RouteAction {
                host_rewrite_specifier: Some(HostRewriteSpecifier::HostRewriteLiteral("h:1".to_owned())),
                append_x_forwarded_host: self.one_in(2),
                ..to("up")
            }),
            _ => to("up"),
        };
        let paths = [
            None,
            Some(PathRewriteSpecifier::PathRedirect(self.of(&["/n", "/n?z", "n"]).to_owned())),
            Some(PathRewriteSpecifier::PrefixRewrite("/n".to_owned())),
            Some(PathRewriteSpecifier::RegexRewrite(self.rewrite())),
        ];
        let redirect = message!(RedirectAction {
            host_redirect: self.of(&["", "h"]).to_owned(),
            port_redirect: self.of(&[0, 0, 81]),
            response_code: self.0.random_range(0..5),
            strip_query: self.one_in(3),
            scheme_rewrite_specifier: self.one_in(2).then_some(SchemeRewriteSpecifier::HttpsRedirect(true)),
            path_rewrite_specifier: self.of(&paths),
        });
        let respond =
            message!(DirectResponseAction { status: self.of(&[200, 404, 503]), body: Some(body), body_format: None });
        self.of(&[
            Action::Route(forward.clone()),
            Action::Route(forward.clone()),
            Action::Route(forward),
            Action::Redirect(redirect),
            Action::DirectResponse(respond),
        ])
    }

    fn added(&mut self) -> Vec<HeaderValueOption> {
        const VALUES: [&str; 8] = [
            "1",
            "%REQ(x)%",
            "a%REQ(Z?Y)%b",
            "%REQ(:path)%",
            "%PROTOCOL%",
            "100%%",
            "",
            "%ROUTE_NAME%:%REQ(:method):2%",
        ];
        let count = self.0.random_range(0..3);
        let header = |random: &mut Self| {
            message!(HeaderValueOption {
                header: Some(message!(HeaderValue {
                    key: random.of(&["x", "Y", "z"]).to_owned(),
                    value: random.of(&VALUES).to_owned(),
                })),
                append_action: random.0.random_range(0..4),
                keep_empty_value: random.one_in(4),
            })
        };
        (0..count).map(|_| header(self)).collect()
    }

    fn removed(&mut self) -> Vec<String> {
        if self.one_in(3) { vec![self.of(&["x", "Y"]).to_owned()] } else { vec![] }
    }

    fn table(&mut self) -> RouteConfiguration {
        let routes = (0..self.0.random_range(1..6)).map(|index| {
            message!(Route {
                name: format!("route-{index}"),
                r#match: Some(self.matching()),
                action: Some(self.action()),
                request_headers_to_add: self.added(),
                request_headers_to_remove: self.removed(),
                response_headers_to_add: self.added(),
                response_headers_to_remove: self.removed(),
            })
        });
        let mut table = table(routes.collect());
        table.virtual_hosts[0].name = "host".to_owned();
        table.virtual_hosts[0].request_headers_to_add = self.added();
        table.virtual_hosts[0].response_headers_to_remove = self.removed();
        table.most_specific_header_mutations_wins = self.one_in(2);
        table.request_headers_to_add = self.added();
        table.response_headers_to_add = self.added();
        table
    }

    fn request(&mut self) -> String {
        let method = self.of(&["GET", "POST", "DELETE"]);
        let mut text =
            format!("{method} {} HTTP/1.1\r\nhost: {}\r\n", self.of(&PATHS), self.of(&["a", "a:80", "b:81"]));
        for _ in 0..self.0.random_range(0..4) {
            let header = if self.one_in(4) {
                format!("cookie: {}\r\n", self.of(&["c=a", "d=1; c=ab", "c=\"1\"; c=b", "c"]))
            } else {
                format!("{}: {}\r\n", self.of(&["x", "X", "y"]), self.of(&["a", "ab", "a,b", "15", "1", ""]))
            };
            text.push_str(&header);
        }
        text + "content-length: 0\r\n\r\n"
    }
}

/// Starts an Envoy with a listener for each table on the Unix socket `DIRECTORY/INDEX`.
async fn start_envoy(
    tables: &[RouteConfiguration],
    clusters: Vec<envoy::cluster::Cluster>,
    directory: &Path,
) -> Process {
    let listeners = tables.iter().enumerate().map(|(index, table)| {
        let path = directory.join(index.to_string()).display().to_string();
        listener(message!(Pipe { path, mode: 0 }), table)
    });
    let resources = message!(StaticResources { listeners: listeners.collect(), clusters });
    let bootstrap = message!(Bootstrap { static_resources: Some(resources) });
    let file = directory.join("bootstrap.pb");
    std::fs::write(&file, bootstrap.encode_to_vec()).unwrap();
    let mut envoy =
        Process::start("envoy", Command::new(envoy_binary()).args(SMALL_ENVOY).arg("-c").arg(file), directory);
    let last = directory.join((tables.len() - 1).to_string());
    until(async || {
        assert!(envoy.ended().is_none(), "Envoy has rejected the configuration");
        UnixStream::connect(&last).await.is_ok()
    })
    .await;
    envoy
}

fn listener(pipe: Pipe, table: &RouteConfiguration) -> Listener {
    let router = message!(HttpFilter {
        name: "envoy.filters.http.router".to_owned(),
        config_type: Some(http_filter::ConfigType::TypedConfig(any(&envoy::filter::http::router::Router::default()))),
    });
    let manager = message!(HttpConnectionManager {
        stat_prefix: "http".to_owned(),
        route_specifier: Some(RouteSpecifier::RouteConfig(table.clone())),
        http_filters: vec![router],
        server_header_transformation: ServerHeaderTransformation::PassThrough.into(),
    });
    let config = Some(filter::ConfigType::TypedConfig(any(&manager)));
    let filter = message!(Filter { name: "http".to_owned(), config_type: config });
    message!(Listener {
        name: pipe.path.clone(),
        address: Some(message!(Address { address: Some(AddressKind::Pipe(pipe)) })),
        filter_chains: vec![message!(FilterChain { filters: vec![filter] })],
    })
}

/// The first line, the headers sorted by name, and the body of a message, without what may differ between the proxies.
fn comparable(message: &str) -> (String, Vec<String>, String) {
    const DIFFERENT: [&str; 7] = [
        "connection",
        "content-length",
        "date",
        "x-envoy-expected-rq-timeout-ms",
        "x-envoy-upstream-service-time",
        "x-request-id",
        "transfer-encoding",
    ];
    let (head, body) = message.split_once("\r\n\r\n").unwrap_or((message, ""));
    let mut lines = head.lines().map(str::to_owned);
    let mut first = lines.next().unwrap_or_default();
    if first.starts_with("HTTP/1.1 ") {
        first.truncate("HTTP/1.1 200".len());
    }
    let lines = lines.map(|line| {
        let (name, value) = line.split_once(':').unwrap();
        (name.to_ascii_lowercase(), value.trim().to_owned())
    });
    let mut lines: Vec<_> = lines.filter(|(name, _)| !DIFFERENT.contains(&name.as_str())).collect();
    lines.sort_by(|(one, _), (other, _)| one.cmp(other));
    // The text for requests without a route is this proxy's own.
    let is_own = body == "no route matches the request";
    let lines = lines.into_iter().filter(|(name, _)| !is_own || name != "content-type");
    let lines = lines.map(|(name, value)| format!("{name}: {value}")).collect();
    (first, lines, if is_own { String::new() } else { body.to_owned() })
}

#[test]
fn random_route_tables_have_the_same_effect_as_in_envoy() {
    let mut random = Random(weft_testkit::seeded());
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let endpoint = Endpoint::with_body("ok").await;
        let tables: Vec<_> = (0..TABLES).map(|_| random.table()).collect();
        let clusters = vec![cluster("up", &[endpoint.address])];
        let _envoy = start_envoy(&tables, clusters, directory.path()).await;
        for (index, table) in tables.iter().enumerate() {
            let proxy = Proxy::new(table, &[("up", &[endpoint.address])]);
            for _ in 0..REQUESTS {
                let request = random.request();
                let ours = (proxy.ask(&request).await, endpoint.requests());
                let mut client = UnixStream::connect(directory.path().join(index.to_string())).await.unwrap();
                client.write_all(request.as_bytes()).await.unwrap();
                let envoys = (message(&mut client).await.unwrap(), endpoint.requests());
                let parts = |(response, requests): &(String, Vec<String>)| {
                    (comparable(response), requests.iter().map(|request| comparable(request)).collect::<Vec<_>>())
                };
                assert_eq!(parts(&ours), parts(&envoys), "{request}\n{table:#?}");
            }
        }
    });
}

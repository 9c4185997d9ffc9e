//! The routing of requests, compared with that of Envoy 1.40.

use std::borrow::Cow;
use std::cell::LazyCell;

use weft_proto::envoy::core::RuntimeFractionalPercent;
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::matcher::{RegexMatcher, StringMatcher};
use weft_proto::envoy::route::query_parameter_matcher::QueryParameterMatchSpecifier;
use weft_proto::envoy::route::route::Action as WireAction;
use weft_proto::envoy::route::route_action::ClusterSpecifier;
use weft_proto::envoy::route::route_match::{GrpcRouteMatchOptions, PathSpecifier};
use weft_proto::envoy::route::weighted_cluster::ClusterWeight;
use weft_proto::envoy::route::{
    CookieMatcher, QueryParameterMatcher, Route as WireRoute, RouteAction, RouteMatch, WeightedCluster,
};
use weft_proto::google::protobuf::{BoolValue, UInt32Value};
use weft_proto::message;

use super::*;

/// A `GET` request with this path and these headers.
struct Get<'a>(&'a str, &'a [(&'a str, &'a str)]);

impl RequestAttributes for Get<'_> {
    fn path(&self) -> &[u8] {
        self.0.split('?').next().unwrap().as_bytes()
    }

    fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
        let known = self.1.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        known.or((name == ":path").then_some(self.0)).map(|value| value.as_bytes().into())
    }

    fn each_value(&self, name: &str, see: &mut dyn FnMut(&[u8])) {
        self.1.iter().filter(|(known, _)| *known == name).for_each(|(_, value)| see(value.as_bytes()));
    }
}

fn read(table: &RouteConfiguration) -> Result<Routes, Fault> {
    Routes::read(&table.encode_to_vec(), None)
}

fn table(routes: Vec<WireRoute>) -> RouteConfiguration {
    let host = message!(VirtualHost { domains: vec!["*".to_owned()], routes });
    message!(RouteConfiguration { virtual_hosts: vec![host] })
}

fn route(name: &str, matching: RouteMatch, cluster: ClusterSpecifier) -> WireRoute {
    let action = message!(RouteAction { cluster_specifier: Some(cluster) });
    message!(WireRoute { name: name.to_owned(), r#match: Some(matching), action: Some(WireAction::Route(action)) })
}

fn path(path: PathSpecifier) -> RouteMatch {
    message!(RouteMatch { path_specifier: Some(path) })
}

fn any() -> RouteMatch {
    path(PathSpecifier::Prefix("/".to_owned()))
}

fn exact(text: &str) -> StringMatcher {
    message!(StringMatcher { match_pattern: Some(MatchPattern::Exact(text.to_owned())) })
}

fn to(cluster: &str) -> ClusterSpecifier {
    ClusterSpecifier::Cluster(cluster.to_owned())
}

/// Whether a route with this match takes the request.
fn fits(matching: RouteMatch, request: &Get<'_>) -> bool {
    let routes = read(&table(vec![route("", matching, to("a"))])).unwrap();
    routes.find(request, &LazyCell::new(|| 0)).is_some()
}

#[test]
fn paths_match_as_in_envoy() {
    let prefix = |text: &str| path(PathSpecifier::Prefix(text.to_owned()));
    let whole = |text: &str| path(PathSpecifier::Path(text.to_owned()));
    let segments = |text: &str| path(PathSpecifier::PathSeparatedPrefix(text.to_owned()));
    let regex = |regex: &str| path(PathSpecifier::SafeRegex(message!(RegexMatcher { regex: regex.to_owned() })));
    let any_case = |matching: RouteMatch| {
        message!(RouteMatch { case_sensitive: Some(message!(BoolValue { value: false })), ..matching })
    };
    for (matching, taken, others) in [
        (prefix("/a"), vec!["/a", "/ab", "/a?x"], vec!["/A", "/b/a"]),
        (prefix("/a?"), vec![], vec!["/a?b"]),
        (prefix(""), vec!["/a"], vec![]),
        (any_case(prefix("/A")), vec!["/ab"], vec!["/b"]),
        (whole("/a"), vec!["/a", "/a?x=1"], vec!["/a/", "/A", "/a;x"]),
        (any_case(whole("/A")), vec!["/a?x"], vec!["/a/"]),
        (segments("/a"), vec!["/a", "/a/b", "/a?x"], vec!["/ab", "/A"]),
        (any_case(segments("/A")), vec!["/a/b"], vec!["/ab"]),
        (regex("/r/[0-9]+"), vec!["/r/12?x"], vec!["/r/1a", "/x/r/1"]),
        (any_case(regex("/A.*")), vec!["/Ab"], vec!["/ab"]),
    ] {
        for (paths, wanted) in [(taken, true), (others, false)] {
            for path in paths {
                assert_eq!(fits(matching.clone(), &Get(path, &[])), wanted, "{matching:?} {path}");
            }
        }
    }
}

#[test]
fn query_parameters_match_as_in_envoy() {
    let text = |text| Some(QueryParameterMatchSpecifier::StringMatch(exact(text)));
    let present = |is_present| Some(QueryParameterMatchSpecifier::PresentMatch(is_present));
    for (condition, taken, others) in [
        (
            text("1"),
            vec!["a=1", "a=1&a=2", "x&a=1"],
            vec!["a=2&a=1", "a=%31", "%61=1", "a", "A=1", "?a=1", "a=1=2", "b=1"],
        ),
        (text(""), vec!["a", "a="], vec!["b"]),
        (present(true), vec!["a", "a=1"], vec!["b", ""]),
        (present(false), vec!["b", ""], vec!["a"]),
        (None, vec!["a"], vec!["b"]),
    ] {
        let parameter =
            message!(QueryParameterMatcher { name: "a".to_owned(), query_parameter_match_specifier: condition });
        let matching = message!(RouteMatch { query_parameters: vec![parameter], ..any() });
        for (queries, wanted) in [(taken, true), (others, false)] {
            for query in queries {
                let path = format!("/p?{query}");
                assert_eq!(fits(matching.clone(), &Get(&path, &[])), wanted, "{matching:?} {path}");
            }
        }
    }
}

#[test]
fn cookies_and_grpc_calls_match_as_in_envoy() {
    let cookie = |text: &str, invert_match| {
        let cookie = message!(CookieMatcher { name: "c".to_owned(), string_match: Some(exact(text)), invert_match });
        message!(RouteMatch { cookies: vec![cookie], ..any() })
    };
    let is_one = [
        (vec!["c=1"], true),
        (vec!["b=2;c=1 "], true),
        (vec!["c=1; c=2"], true),
        (vec!["c=\"1\""], true),
        (vec!["b=2", "c=1"], true),
        (vec!["c=2; c=1"], false),
        (vec!["c = 1"], false),
        (vec!["C=1"], false),
        (vec!["cc=1"], false),
        (vec!["c=1=2"], false),
        (vec![], false),
    ];
    for (lines, wanted) in is_one {
        let headers: Vec<_> = lines.iter().map(|line| ("cookie", *line)).collect();
        assert_eq!(fits(cookie("1", false), &Get("/", &headers)), wanted, "{lines:?}");
        assert_eq!(fits(cookie("1", true), &Get("/", &headers)), !wanted, "{lines:?}");
    }
    assert!(fits(cookie("", false), &Get("/", &[("cookie", "c=")])));
    assert!(!fits(cookie("", false), &Get("/", &[("cookie", "c")])));

    let grpc = message!(RouteMatch { grpc: Some(GrpcRouteMatchOptions::default()), ..any() });
    for (kind, wanted) in [
        ("application/grpc", true),
        ("application/grpc+proto", true),
        ("application/grpc;x", false),
        ("application/grpc-web", false),
    ] {
        assert_eq!(fits(grpc.clone(), &Get("/", &[("content-type", kind)])), wanted, "{kind}");
    }
}

#[test]
fn the_first_matching_route_decides() {
    let share = |numerator| {
        let share = Some(message!(FractionalPercent { numerator }));
        message!(RouteMatch {
            runtime_fraction: Some(message!(RuntimeFractionalPercent {
                default_value: share,
                runtime_key: String::new(),
            })),
            ..any()
        })
    };
    let admin = path(PathSpecifier::Prefix("/admin".to_owned()));
    let routes = [("first", admin), ("share", share(30)), ("last", any())];
    let routes = routes.map(|(name, matching)| route(name, matching, to(name)));
    let routes = read(&table(routes.to_vec())).unwrap();
    assert_eq!(routes.clusters, ["first", "share", "last"]);
    let name = |path: &str, random: fn() -> u64| {
        routes.find(&Get(path, &[]), &LazyCell::new(random)).map(|route| route.name.clone()).unwrap()
    };
    assert_eq!(name("/admin/x", || 0), "first");
    assert_eq!([name("/", || 129), name("/", || 130)], ["share", "last"]);
}

#[test]
fn requests_are_split_by_weight() {
    let split = |weights: &[(&str, u32)]| {
        let cluster = |(name, value): &(&str, u32)| {
            message!(ClusterWeight { name: (*name).to_owned(), weight: Some(message!(UInt32Value { value: *value })) })
        };
        let clusters = weights.iter().map(cluster).collect();
        let wire = ClusterSpecifier::WeightedClusters(message!(WeightedCluster { clusters }));
        read(&table(vec![route("", any(), wire)]))
    };
    let routes = split(&[("a", 3), ("none", 0), ("b", 1), ("a", 1)]).unwrap();
    let selected = [|| 0, || 2, || 3, || 4, || 5_u64].map(|random: fn() -> u64| {
        let Action::Forward(forward) = &routes.hosts[0].list[0].action else { panic!("not forwarded") };
        routes.clusters[forward.clusters.select(None, &LazyCell::new(random)).unwrap().index].clone()
    });
    assert_eq!(selected, ["a", "a", "b", "a", "a"]);
    assert!(split(&[("a", 0)]).is_err() && split(&[]).is_err() && split(&[("a", u32::MAX), ("b", 1)]).is_err());
}

#[test]
fn unsupported_fields_are_named() {
    let mut wire = route("checkout", any(), to("a"));
    let Some(WireAction::Route(action)) = &mut wire.action else { panic!("no action") };
    action.priority = 1;
    let fault = read(&table(vec![wire])).unwrap_err();
    assert_eq!(fault, "route 1 (\"checkout\"): priority is not supported");
}

/// A table with a virtual host for each domain, whose requests go to a cluster of the same name.
fn hosts(domains: impl IntoIterator<Item = impl AsRef<str>>) -> RouteConfiguration {
    let host = |name: &str| {
        message!(VirtualHost {
            name: name.to_owned(),
            domains: vec![name.to_owned()],
            routes: vec![route("", any(), to(name))],
        })
    };
    let virtual_hosts = domains.into_iter().map(|domain| host(domain.as_ref())).collect();
    message!(RouteConfiguration { virtual_hosts, ignore_port_in_host_matching: true })
}

fn cluster_of<'a>(routes: &'a Routes, host: &str) -> Option<&'a str> {
    let route = routes.find(&Get("/", &[(":authority", host)]), &LazyCell::new(|| 0))?;
    let Action::Forward(forward) = &route.action else { panic!("not forwarded") };
    Some(&routes.clusters[forward.clusters.weights().next()?.0])
}

#[test]
fn domains_have_the_precedence_of_envoy() {
    let routes = read(&hosts(["*", "a.*", "a.b.*", "*.test", "*.b.test", "A.b.test", "[::1]"])).unwrap();
    for (host, domain) in [
        ("a.B.test:8443", "A.b.test"),
        ("x.a.b.test", "*.b.test"),
        (".b.test", "*.test"),
        ("a.b.c.test", "*.test"),
        ("a.b.c", "a.b.*"),
        ("a.b.", "a.*"),
        ("[::1]", "[::1]"),
        ("[::1]:80", "[::1]"),
        ("\u{e9}\u{e9}\u{e9}\u{e9}", "*"),
        ("", "*"),
    ] {
        assert_eq!(cluster_of(&routes, host), Some(domain), "{host}");
    }
    let with_ports =
        read(&message!(RouteConfiguration { ignore_port_in_host_matching: false, ..hosts(["a:80"]) })).unwrap();
    assert_eq!(["a:80", "a"].map(|host| cluster_of(&with_ports, host)), [Some("a:80"), None]);
    assert_eq!(cluster_of(&read(&hosts([""; 0])).unwrap(), "a"), None);
    assert_eq!(read(&hosts(["a", "A"])).unwrap_err(), "the domain a appears twice");
}

#[test]
fn a_new_version_reads_only_its_changed_hosts() {
    for count in [10, 100] {
        let mut wire = hosts((0..count).map(|host| format!("h{host}")));
        let former = read(&wire).unwrap();
        let read_again = |wire: &RouteConfiguration| {
            let routes = Routes::read(&wire.encode_to_vec(), Some(&former)).unwrap();
            (routes.hosts.iter().filter(|host| Arc::strong_count(host) == 1).count(), routes)
        };
        wire.virtual_hosts[3].routes = vec![route("", any(), to("new"))];
        wire.virtual_hosts.remove(1);
        let (new, routes) = read_again(&wire);
        assert_eq!((new, routes.clusters.len()), (1, count));
        assert_eq!(routes.clusters[..5], ["h0", "new", "h2", "", "h4"]);
        assert_eq!(["h1", "h3", "h9"].map(|host| cluster_of(&routes, host)), [None, Some("new"), Some("h9")]);
        wire.request_headers_to_remove.push("x-secret".to_owned());
        assert_eq!(read_again(&wire).0, count - 1, "the settings of the table apply to all hosts");
    }
}

#[test]
fn the_rules_of_a_route_apply_and_those_of_one_among_several_hosts_are_rejected() {
    let allows_nothing = message!(weft_proto::envoy::filter::http::rbac::Rbac { rules: Some(Rbac::default()) });
    let filters =
        HashMap::from([(RBAC.to_owned(), weft_proto::any(&message!(RbacPerRoute { rbac: Some(allows_nothing) })))]);
    let mut wire = hosts(["a", "b"]);
    wire.virtual_hosts[0].routes[0].typed_per_filter_config.clone_from(&filters);
    let routes = read(&wire).unwrap();
    assert_eq!([0, 1].map(|host| routes.hosts[host].list[0].allows(&Get("/", &[]), || None)), [false, true]);
    wire.virtual_hosts[1].typed_per_filter_config = filters;
    assert!(read(&wire).is_err());
}

//! The changes that routes make in requests and responses.

use weft_proto::envoy::core::header_value_option::HeaderAppendAction::{
    self, AddIfAbsent, AppendIfExistsOrAdd, OverwriteIfExists, OverwriteIfExistsOrAdd,
};
use weft_proto::envoy::core::{DataSource, HeaderValue, HeaderValueOption, data_source::Specifier};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::{ClusterSpecifier, HostRewriteSpecifier};
use weft_proto::envoy::route::weighted_cluster::ClusterWeight;
use weft_proto::envoy::route::{DirectResponseAction, RedirectAction};
use weft_proto::envoy::route::{Route, RouteAction, WeightedCluster};
use weft_proto::google::protobuf::UInt32Value;
use weft_proto::message;

use super::harness::{Endpoint, Proxy, route, run, table, to};

fn add(name: &str, value: &str, action: HeaderAppendAction) -> HeaderValueOption {
    let header = message!(HeaderValue { key: name.to_owned(), value: value.to_owned() });
    message!(HeaderValueOption { header: Some(header), append_action: action.into() })
}

/// The lines of a message that do not differ from request to request.
fn lines(message: &str) -> Vec<&str> {
    let head = message.split("\r\n\r\n").next().unwrap();
    head.lines().filter(|line| !line.starts_with("x-request-id") && !line.starts_with("connection")).collect()
}

#[test]
fn each_level_changes_the_headers_in_its_turn() {
    run(async {
        let endpoint = Endpoint::with_body("").await;
        for (action, route_wins, wanted) in [
            (OverwriteIfExistsOrAdd, false, &["x: table"] as &[_]),
            (OverwriteIfExistsOrAdd, true, &["x: route"]),
            (AppendIfExistsOrAdd, false, &["x: cluster", "x: route", "x: host", "x: table"]),
            (AppendIfExistsOrAdd, true, &["x: cluster", "x: table", "x: host", "x: route"]),
            (AddIfAbsent, false, &["x: cluster"]),
            (AddIfAbsent, true, &["x: cluster"]),
        ] {
            let x = |level: &str| vec![add("x", level, action)];
            let cluster = message!(ClusterWeight {
                name: "up".to_owned(),
                weight: Some(message!(UInt32Value { value: 1 })),
                request_headers_to_add: x("cluster"),
                response_headers_to_add: x("cluster"),
            });
            let clusters = message!(WeightedCluster { clusters: vec![cluster] });
            let forward =
                message!(RouteAction { cluster_specifier: Some(ClusterSpecifier::WeightedClusters(clusters)) });
            let route = message!(Route {
                request_headers_to_add: x("route"),
                response_headers_to_add: x("route"),
                ..route(Action::Route(forward))
            });
            let mut table = table(vec![route]);
            table.most_specific_header_mutations_wins = route_wins;
            (table.request_headers_to_add, table.response_headers_to_add) = (x("table"), x("table"));
            table.virtual_hosts[0].request_headers_to_add = x("host");
            table.virtual_hosts[0].response_headers_to_add = x("host");
            let proxy = Proxy::new(&table, &[("up", &[endpoint.address])]);
            let response = proxy.ask("GET /a HTTP/1.1\r\nhost: a\r\n\r\n").await;
            for message in [&endpoint.requests()[0], &response] {
                let found: Vec<_> = lines(message).into_iter().filter(|line| line.starts_with("x:")).collect();
                assert_eq!(found, wanted, "{action:?} {route_wins}");
            }
        }
    });
}

#[test]
fn requests_and_responses_are_changed_as_in_envoy() {
    run(async {
        let endpoint = Endpoint::with_body("").await;
        let forward = message!(RouteAction {
            prefix_rewrite: "/new".to_owned(),
            host_rewrite_specifier: Some(HostRewriteSpecifier::HostRewriteLiteral("h:1".to_owned())),
            append_x_forwarded_host: true,
            ..to("up")
        });
        let route = message!(Route {
            request_headers_to_add: vec![
                add("first", "%REQ(x)%", AppendIfExistsOrAdd),
                add("removed", "a%REQ(gone)%b 50%%", AppendIfExistsOrAdd),
                add("missing", "%UPSTREAM_HOST%", AppendIfExistsOrAdd),
                add("known", "%ROUTE_NAME% %PROTOCOL% %REQ(:path)%", AppendIfExistsOrAdd),
                add("x", "new", OverwriteIfExists),
                add("y", "new", OverwriteIfExists),
            ],
            request_headers_to_remove: vec!["Gone".to_owned()],
            response_headers_to_add: vec![
                add("up", "%UPSTREAM_HOST% %RESPONSE_CODE%", AppendIfExistsOrAdd),
                add("path", "%REQ(:path)% %REQ(known)%", AppendIfExistsOrAdd),
            ],
            ..route(Action::Route(forward))
        });
        let proxy = Proxy::new(&table(vec![route]), &[("up", &[endpoint.address])]);
        let request = "GET /a/b?q HTTP/1.1\r\nhost: c\r\nx: 1\r\nX: 2\r\ngone: 3\r\nx-forwarded-host: z\r\n\r\n";
        let response = proxy.ask(request).await;
        let mut found: Vec<_> = endpoint.requests();
        let found = found.remove(0);
        let mut found = lines(&found);
        found[1..].sort_unstable();
        let wanted = [
            "GET /new/b?q HTTP/1.1",
            "first: 1",
            "host: h:1",
            "known: n HTTP/1.1 /a/b?q",
            "removed: ab 50%",
            "x-envoy-original-host: c",
            "x-envoy-original-path: /a/b?q",
            "x-forwarded-host: z,c",
            "x-forwarded-proto: http",
            "x: new",
        ];
        assert_eq!(found, wanted);
        let up = format!("up: {} 200", endpoint.address);
        assert_eq!(lines(&response), ["HTTP/1.1 200 X", "content-length: 0", &up, "path: /new/b?q n HTTP/1.1 /a/b?q"]);
    });
}

#[test]
fn local_replies_get_the_headers_of_their_route() {
    run(async {
        let changed = |action| {
            message!(Route {
                response_headers_to_add: vec![
                    add("path", "%REQ(:path)%", AppendIfExistsOrAdd),
                    add("content-type", "text/html", AppendIfExistsOrAdd),
                ],
                response_headers_to_remove: vec!["location".to_owned()],
                ..route(action)
            })
        };
        let body = message!(DataSource { specifier: Some(Specifier::InlineString("<b>100%</b>\n".to_owned())) });
        let respond = |status| message!(DirectResponseAction { status, body: Some(body.clone()), body_format: None });
        let redirect = message!(RedirectAction { host_redirect: "h".to_owned() });
        for (action, more, wanted) in [
            (
                Action::DirectResponse(respond(503)),
                "",
                "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 12\r\npath: /a\r\ncontent-type: text/html\r\n\
                 connection: keep-alive\r\n\r\n<b>100%</b>\n",
            ),
            (
                Action::DirectResponse(respond(204)),
                "",
                "HTTP/1.1 204 No Content\r\npath: /a\r\ncontent-type: text/html\r\nconnection: keep-alive\r\n\r\n",
            ),
            (
                Action::Redirect(redirect),
                "",
                "HTTP/1.1 301 Moved Permanently\r\ncontent-length: 0\r\nlocation: http://h/a\r\npath: /a\r\n\
                 content-type: text/html\r\nconnection: keep-alive\r\n\r\n",
            ),
            (
                Action::Route(to("none")),
                "",
                "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 19\r\npath: /a\r\ncontent-type: text/html\r\n\
                 connection: keep-alive\r\n\r\nno healthy upstream",
            ),
        ] {
            let proxy = Proxy::new(&table(vec![changed(action)]), &[("none", &[])]);
            let response = proxy.ask(&format!("GET /a HTTP/1.1\r\nhost: c\r\n{more}\r\n")).await;
            assert_eq!(response, wanted);
        }
        let proxy = Proxy::new(&table(vec![route(Action::DirectResponse(respond(503)))]), &[]);
        let response = proxy.ask("GET /a HTTP/1.1\r\nhost: c\r\ncontent-type: application/grpc\r\n\r\n").await;
        let wanted = "HTTP/1.1 200 OK\r\ngrpc-status: 14\r\ngrpc-message: <b>100%25</b>%0A\r\ncontent-length: 0\r\n\
                      content-type: application/grpc\r\nconnection: keep-alive\r\n\r\n";
        assert_eq!(response, wanted);
    });
}

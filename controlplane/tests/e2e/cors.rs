//! CORS policies and redirects of routers, with the same responses from Envoy and from the built-in proxy.

use serde_json::json;
use weft_testkit::{BuiltInProxy, Http1, Plan, Protocol, SECOND, until};

/// The method, the path, the origin and the announced method of requests, each with its status and CORS headers.
const CASES: &str = "\
    OPTIONS /a https://shop.test PUT => 204 origin=https://shop.test credentials=true methods=GET, PUT headers=x-a expose=x-b age=60
    OPTIONS /a https://shop.test.other.test PUT => 204
    OPTIONS /a https://shop.test DELETE => 418
    OPTIONS /a https://shop.test - => 418
    GET /a https://shop.test - => 200 origin=https://shop.test credentials=true expose=x-b
    GET /a http://a.b.dev.test:3000 - => 200 origin=http://a.b.dev.test:3000 credentials=true expose=x-b
    GET /a http://dev.test:3000 - => 200
    GET /a http://a.dev.test - => 200
    GET /a https://shopxtest - => 200
    GET /a http://shop.test - => 200
    GET /a - - => 200
    OPTIONS /moved https://any.test PATCH => 204 origin=https://any.test methods=PATCH headers=x-asked
    GET /moved https://any.test - => 307 origin=https://any.test";

const SHOWN: [(&str, &str); 6] = [
    ("origin", "allow-origin"),
    ("credentials", "allow-credentials"),
    ("methods", "allow-methods"),
    ("headers", "allow-headers"),
    ("expose", "expose-headers"),
    ("age", "max-age"),
];

async fn only_allowed_origins_get_the_headers(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let mut router = json!({ "Kind": "service-router", "Name": "api", "Routes": [
        { "Match": { "HTTP": { "PathPrefix": "/a", "Methods": ["GET", "PUT"] } }, "CORS": {
            "AllowOrigins": ["https://Shop.test:443", "http://*.dev.test:3000"], "AllowMethods": ["get", "PUT"],
            "AllowHeaders": ["x-a"], "ExposeHeaders": ["x-b"], "AllowCredentials": true, "MaxAge": "1m",
        } },
        { "Match": { "HTTP": { "PathExact": "/moved" } }, "Redirect": { "Status": 307, "Headers": { "x-why": "moved" } },
          "CORS": { "AllowOrigins": ["*"], "AllowMethods": ["*"], "AllowHeaders": ["*"] } },
        { "Respond": { "Status": 418 } },
    ] });
    mesh.agent.write_config(&router).await;
    let mut client = Http1::to(mesh.upstream);
    until("the router applies", 2 * SECOND, async || client.get("/").await.is_ok_and(|it| it.status == 418)).await;
    for (request, wanted) in CASES.lines().map(|line| line.trim().split_once(" => ").unwrap()) {
        let [method, path, origin, announced] = request.split(' ').collect::<Vec<_>>()[..] else { panic!("{request}") };
        let mut headers = vec![
            ("origin", origin),
            ("access-control-request-method", announced),
            ("access-control-request-headers", "x-asked"),
        ];
        headers.retain(|(_, value)| *value != "-");
        let reply = client.send(method, path, &headers).await.unwrap();
        let shown = |(short, name): &(&str, &str)| {
            Some(format!(" {short}={}", reply.header(&format!("access-control-{name}"))?))
        };
        assert_eq!(
            format!("{}{}", reply.status, SHOWN.iter().filter_map(shown).collect::<String>()),
            wanted,
            "{request}"
        );
        assert_eq!(reply.header("vary"), (reply.status != 418).then_some("Origin"), "{request}");
    }
    let reply = client.get("/moved?a=1").await.unwrap();
    assert!(reply.header("location").unwrap().ends_with("/moved?a=1") && reply.header("x-why") == Some("moved"));

    router["Routes"][0]["CORS"]["AllowOrigins"][1] = json!("https://shop.test/");
    let refused = mesh.agent.send("PUT", "/v1/config", router.to_string()).await.text();
    assert!(refused.contains("CORS.AllowOrigins[1]") && refused.contains("without a path"), "{refused}");
}

#[tokio::test]
async fn envoy_applies_cors_policies() {
    only_allowed_origins_get_the_headers(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_applies_cors_policies() {
    only_allowed_origins_get_the_headers(BuiltInProxy::Both).await;
}

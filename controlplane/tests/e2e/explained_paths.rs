//! `explain` treats unusual paths as the proxies do.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use weft_testkit::{BuiltInProxy, Plan, Protocol, SECOND, raw, until_ok};

const PATHS: &str =
    r"/one //one /./one /x/../one /%6fne /x\..\one /one?x=//.. /one#x /one/é /one/../two /x%2f..%2fone /old //old";

#[tokio::test]
async fn explanations_normalize_paths_like_both_proxies() {
    tokio::join!(compare(BuiltInProxy::Neither), compare(BuiltInProxy::Both));
}

async fn compare(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let plain = json!([{ "Name": "x-forwarded-proto", "Exact": "http" }]);
    let permissions = json!([
        { "Action": "allow", "HTTP": { "PathPrefix": "/one", "Header": plain } },
        { "Action": "deny", "HTTP": { "PathPrefix": "/" } },
    ]);
    mesh.agent.permit("web", "api", &permissions).await;
    let old = json!({ "HTTP": { "PathPrefix": "/old", "Header": plain } });
    let routes = json!([{ "Match": old, "Destination": { "PrefixRewrite": "/x/../one" } }]);
    mesh.agent.write_config(&json!({ "Kind": "service-router", "Name": "api", "Routes": routes })).await;
    for normalization in [
        json!(null),
        json!({ "PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD" }),
        json!({ "InsecureDisablePathNormalization": true }),
    ] {
        let http = json!({ "Incoming": { "RequestNormalization": normalization } });
        mesh.agent.put("/v1/config?enforced", &json!({ "Kind": "mesh", "HTTP": http })).await;
        for path in PATHS.split(' ') {
            let query = format!("from=web&to=api&path={}", utf8_percent_encode(path, NON_ALPHANUMERIC));
            let explanation = mesh.agent.get(&format!("/v1/weft/explain?{query}")).await;
            let status = match (explanation["Decision"]["Action"].as_str(), explanation["Fails"].is_string()) {
                (Some("allow"), _) => "HTTP/1.1 200",
                (Some(_), _) => "HTTP/1.1 403",
                (None, true) => "HTTP/1.1 400",
                (None, false) => panic!("{path}: {explanation}"),
            };
            until_ok(&format!("{path} gets {status} with {normalization}"), 3 * SECOND, async || {
                let answer = raw(mesh.upstream, format!("GET {path} HTTP/1.1\r\nhost: api\r\n\r\n").as_bytes()).await?;
                if answer.starts_with(status) { Ok(()) } else { Err(answer) }
            })
            .await;
        }
    }
}

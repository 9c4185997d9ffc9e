//! Writes that wait until the proxies enforce them, and the rotation of the root, which waits for them too.

use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use weft_testkit::{
    BackgroundCalls, BuiltInProxy, Mesh, Plan, Protocol, Reply, caller, free_port, run, until, until_ok,
};

use crate::built_in_proxy::{echo, upgraded};

const SOON: Duration = Duration::from_secs(30);

/// Runs a command, and returns its exit code and all that it has printed.
pub(crate) async fn weft(mesh: &Mesh, command: &str) -> (i32, String) {
    let address = mesh.agent.address();
    let ended = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
    (ended.code, ended.stdout + &ended.stderr)
}

async fn intend(mesh: &Mesh, action: &str, wait: &str) -> Reply {
    let path = format!("/v1/connect/intentions/exact?source=web&destination=api&enforced={wait}");
    mesh.agent.send("PUT", &path, json!({ "Action": action }).to_string()).await
}

/// The only open proxy of a report, and its standing.
fn open(report: &Value) -> (&str, &str) {
    let [open] = &report["Open"].as_array().unwrap()[..] else { panic!("expected one open proxy: {report}") };
    (open["Proxy"].as_str().unwrap(), open["Standing"].as_str().unwrap())
}

/// Expects that a write names the sidecar of `api`, and waits until no other proxy counts for its change. Each proxy counts
/// while the server has not compiled its resources for an earlier change, such as one of its endpoints.
async fn until_only_api_is_open(mesh: &Mesh, write: &Reply, standing: &str) {
    let report = write.json();
    let is_api = |open: &Value| open["Proxy"] == "api-1-sidecar-proxy";
    assert!(write.status == 202 && report["Open"].as_array().unwrap().iter().any(is_api), "{report}");
    assert_eq!(write.header("x-weft-enforced").unwrap(), format!("0/{}", report["Concerned"]));
    until_ok("only the sidecar of api is concerned", SOON, async || {
        let now = mesh.agent.get(&format!("/v1/weft/changes/{}", report["Change"])).await;
        if now["Concerned"] == 1 && open(&now) == ("api-1-sidecar-proxy", standing) {
            Ok(())
        } else {
            Err(now.to_string())
        }
    })
    .await;
}

#[tokio::test]
async fn the_first_call_after_an_enforced_write_meets_the_new_rule() {
    for (protocol, own) in [Protocol::Http, Protocol::Tcp]
        .into_iter()
        .flat_map(|of| [(of, BuiltInProxy::Neither), (of, BuiltInProxy::Both)])
    {
        let mesh = Plan::of(protocol).with_built_in(own).start().await;
        for round in 0..20 {
            let allows = round % 2 == 1;
            let reply = intend(&mesh, if allows { "allow" } else { "deny" }, "9s").await;
            let call = mesh.call().await;
            assert_eq!((reply.status, reply.text().trim()), (200, "true"));
            assert!(reply.header("x-weft-enforced").is_some_and(|counts| ["1/1", "2/2"].contains(&counts)));
            assert_eq!(call.is_ok(), allows, "{protocol:?}, {own:?}, round {round}: {call:?}");
        }
    }
}

#[tokio::test]
async fn a_proxy_that_is_stuck_or_away_is_named_and_delays_only_its_own_changes() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mut mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
        assert_eq!(intend(&mesh, "allow", "9s").await.status, 200);
        mesh.api.envoy.process.signal("STOP");
        let first = intend(&mesh, "deny", "200ms").await;
        until_only_api_is_open(&mesh, &first, "waits").await;
        let path = format!("/v1/weft/changes/{}", first.header("x-weft-change").unwrap());
        assert_eq!(first.json()["Result"], true);

        // The same write names the first one's change. The deletion changes no resource again, but is not enforced either.
        let again = intend(&mesh, "deny", "0s").await;
        assert_eq!((again.status, again.header("x-weft-change")), (202, first.header("x-weft-change")));
        let (code, text) = weft(&mesh, "intention delete web api --wait --timeout 200ms").await;
        assert!(
            code == 2 && text.contains("Enforced by 0 of 1 proxies") && text.contains("api-1-sidecar-proxy"),
            "{text}"
        );
        let (code, text) = weft(&mesh, "intention create api web --wait").await;
        assert!(code == 0 && text.contains("Enforced by 1 of 1 proxies"), "{text}");

        // A write of several entries also waits for those that it leaves unchanged.
        let entry = |name: &str| json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "a", "Action": "allow"}]});
        let dir = mesh.scratch.path().join("policies");
        std::fs::create_dir(&dir).unwrap();
        for name in ["api", "db"] {
            mesh.agent.write_config(&entry(name)).await;
            std::fs::write(dir.join(format!("{name}.json")), entry(name).to_string()).unwrap();
        }
        let (code, text) = weft(&mesh, &format!("apply -f {} --wait --timeout 200ms", dir.display())).await;
        assert!(code == 2 && text.contains("No changes.") && text.contains("api-1-sidecar-proxy"), "{text}");

        mesh.api.envoy.process.signal("CONT");
        assert_eq!(mesh.agent.get(&format!("{path}?wait=9s")).await["Complete"], true);
        assert!(mesh.call().await.unwrap_err().starts_with("403"));

        mesh.api.envoy.kill();
        until("the proxy is away", SOON, async || mesh.agent.get(&path).await["Open"][0]["Standing"] == "away").await;
        until_only_api_is_open(&mesh, &intend(&mesh, "allow", "200ms").await, "away").await;
        let (code, text) = weft(&mesh, "intention create web nobody --wait").await;
        assert!(code == 0 && text.contains("The change concerns no proxy."), "{text}");
    }
}

#[tokio::test]
async fn a_repeated_command_waits_for_all_that_its_first_run_has_written() {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(BuiltInProxy::Both).start().await;
    let dir = mesh.scratch.path().join("policies");
    std::fs::create_dir(&dir).unwrap();
    let write = |name: &str, source: &str| {
        let entry =
            json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": source, "Action": "allow"}]});
        std::fs::write(dir.join(format!("{name}.json")), entry.to_string()).unwrap();
    };
    let apply = format!("apply -f {} --mark shop --prune --wait", dir.display());
    let is_open = async |command: &str| {
        let (code, text) = weft(&mesh, &format!("{command} --timeout 200ms")).await;
        assert!(
            code == 2 && text.contains("api-1-sidecar-proxy") && text.matches("Committed as").count() == 1,
            "{text}"
        );
    };
    write("api", "web");
    write("db", "web");
    assert_eq!(weft(&mesh, &apply).await.0, 0);
    mesh.api.envoy.process.signal("STOP");
    std::fs::remove_file(dir.join("api.json")).unwrap();
    is_open(&apply).await;
    is_open(&apply).await;
    write("db", "cron");
    is_open(&apply).await;
    mesh.api.envoy.process.signal("CONT");
    assert_eq!(weft(&mesh, &apply).await.0, 0);
    assert!(mesh.call().await.unwrap_err().starts_with("403"));

    mesh.api.envoy.process.signal("STOP");
    for _ in 0..2 {
        is_open("connect expose --service api --ingress-gateway edge --port 8080 --protocol http --wait").await;
    }
    mesh.api.envoy.process.signal("CONT");
}

#[tokio::test]
async fn a_deregistered_proxy_is_open_while_it_runs() {
    let check = async |own: BuiltInProxy| {
        let mut mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        mesh.agent.deregister("api-1").await;
        let denied = intend(&mesh, "deny", "0s").await;
        assert!(denied.json()["Open"].to_string().contains(r#""Standing":"deregistered""#), "{}", denied.text());
        until_only_api_is_open(&mesh, &denied, "deregistered").await;
        // The wait is longer than the time that a proxy gets to reconnect.
        let (code, text) = weft(&mesh, "intention create --deny --replace web api --wait --timeout 6s").await;
        assert!(code == 2 && text.contains("api-1-sidecar-proxy  deregistered"), "{own:?}: {text}");
        let (code, text) = weft(&mesh, "intention create api web --wait").await;
        assert!(code == 0 && text.contains("Enforced by 1 of 1 proxies"), "{text}");
        mesh.api.envoy.kill();
        assert_eq!(intend(&mesh, "deny", "9s").await.header("x-weft-enforced"), Some("0/0"));
    };
    tokio::join!(check(BuiltInProxy::Neither), check(BuiltInProxy::Both));
}

#[tokio::test]
async fn a_refusal_is_reported_with_the_proxys_text_and_blocks_no_later_change() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mut mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        mesh.api.envoy.process.expect_complaint("Address already in use");
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let paths = json!([{ "Path": "/health", "LocalPathPort": free_port(), "ListenerPort": port }]);
        let mut entry =
            json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "Expose": { "Paths": paths } });
        let reply = mesh.agent.send("PUT", "/v1/config?enforced=9s", entry.to_string()).await;
        assert_eq!((reply.status, open(&reply.json())), (202, ("api-1-sidecar-proxy", "refused")));
        assert!(reply.json()["Open"][0]["Why"].as_str().unwrap().contains(&port.to_string()), "{}", reply.text());
        // This write changes no resource, so the proxy still lacks what the entry says.
        entry["Meta"] = json!({ "attempt": "2" });
        let again = mesh.agent.send("PUT", "/v1/config?enforced=9s", entry.to_string()).await;
        assert_eq!((again.status, open(&again.json())), (202, ("api-1-sidecar-proxy", "refused")));
        assert_eq!(intend(&mesh, "deny", "9s").await.status, 200);
    }
}

#[tokio::test]
async fn a_cut_ends_running_streams_and_allowed_callers_return() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        for is_for_all in [false, true] {
            let (mut stream, _) = until_ok("a stream begins", SOON, async || upgraded(mesh.upstream).await).await;
            assert_eq!(intend(&mesh, "allow", "9s").await.status, 200);
            echo(&mut stream).await;
            if is_for_all {
                let (code, text) = weft(&mesh, "intention create --deny --cut * *").await;
                assert!(code == 0 && text.contains("Cut as") && text.contains("Enforced by 2 of 2"), "{text}");
            } else {
                let reply = intend(&mesh, "allow", "9s&cut").await;
                assert!(reply.status == 200 && reply.header("x-weft-cut").is_some(), "{}", reply.text());
            }
            let read = timeout(SOON, stream.read(&mut [0])).await.expect("the stream ends");
            assert!(matches!(read, Ok(0) | Err(_)), "{own:?}: {read:?}");
            until_ok("a new call passes", SOON, async || mesh.call().await).await;
        }
        let entry = json!({ "Kind": "service-defaults", "Name": "db" }).to_string();
        let refused = mesh.agent.send("PUT", "/v1/config?cut", entry).await;
        assert!(refused.status == 400 && refused.text().contains("Invalid ?cut"), "{}", refused.text());
    }
}

#[tokio::test]
async fn a_new_root_signs_only_when_every_proxy_trusts_it_or_an_operator_forces_it() {
    let mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Caller).start().await;
    let active = async || mesh.agent.get("/v1/connect/ca/roots").await["ActiveRootID"].clone();
    let first = active().await;
    let background = BackgroundCalls::tcp(mesh.upstream);
    mesh.agent.register(&caller("late", free_port(), &json!([]))).await;
    let (code, text) = weft(&mesh, "connect ca rotate").await;
    assert!(code == 2 && text.contains("/late-sidecar-proxy  away"), "{text}");
    until_ok("the connected proxies trust the root", SOON, async || match weft(&mesh, "connect ca rotation").await {
        (2, text) if text.contains("Staged: 2 of 3 proxies trust the new root") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert_eq!(active().await, first);

    let mut late = BuiltInProxy::Neither.sidecar_for(&mesh.scratch, &mesh.agent, "late").await;
    until("the leader activates the root", SOON, async || weft(&mesh, "connect ca rotation").await.0 == 0).await;
    let second = active().await;
    assert_ne!(second, first);
    let (code, text) = weft(&mesh, "connect ca rotate --force").await;
    assert!(code == 1 && text.contains("No root is staged"), "{text}");

    late.kill();
    let forcing = async {
        until("a root is staged", SOON, async || mesh.agent.get("/v1/weft/rotation").await["Phase"] == "staged").await;
        weft(&mesh, "connect ca rotate --force").await
    };
    let (_, (code, text)) = tokio::join!(weft(&mesh, "connect ca rotate"), forcing);
    assert!(code == 0 && text.contains("may fail") && text.contains("late-sidecar-proxy"), "{text}");
    assert_ne!(active().await, second);
    background.end_after(50).await.assert_none_failed();
}

//! Hot restarts of the built-in proxy during calls, and `weft connect proxy --all`, which runs a proxy for each sidecar.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use weft_proxy_lite::Predecessor;
use weft_testkit::{
    Agent, Backend, BackgroundCalls, BuiltInProxy, Http1, Line, Mesh, Plan, Process, Protocol, Scratch, Sidecar,
    binary, callee, caller, free_port, state_dir, until, until_ok,
};

use crate::built_in_proxy::upgraded;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces a process of the built-in proxy with a new one by hot restart, and returns the new one.
async fn replace(mesh: &Mesh, id: &str, former: &Sidecar) -> Sidecar {
    let next = Sidecar::take_over(&mesh.scratch, &mesh.agent, id, former);
    until("another process has taken over", TIMEOUT, async || former.log().contains("another process has taken over"))
        .await;
    until("the new process is live", TIMEOUT, async || next.is_live().await).await;
    next
}

async fn wait_exited(proxy: &mut Sidecar) {
    until("the replaced process has exited", TIMEOUT, async || proxy.process.ended().is_some()).await;
}

#[tokio::test]
async fn a_new_process_takes_over_without_a_failed_call() {
    let mut http = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).start().await;
    let mut tcp = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Both).start().await;
    let background = [BackgroundCalls::http(http.upstream), BackgroundCalls::tcp(tcp.upstream)];
    let mut websocket = upgraded(http.upstream).await.unwrap();
    let mut line = Line::open(tcp.upstream).await.unwrap();
    // If the new process of a hot restart exits before it serves connections, the old process continues.
    let dir = state_dir(&http.scratch, "web");
    tokio::task::spawn_blocking(move || drop(Predecessor::ask(&dir).unwrap().unwrap())).await.unwrap();
    until("the old process logs the failed hot restart", TIMEOUT, async || {
        http.web.log().contains("hot restart failed")
    })
    .await;

    let mut next = Vec::new();
    for mesh in [&http, &tcp] {
        next.push(replace(mesh, "web", &mesh.web).await);
        next.push(replace(mesh, "api-1", &mesh.api.envoy).await);
    }
    // The replaced processes still serve the open connections.
    let mut answer = [0; 12];
    websocket.write_all(b"hello\n").await.unwrap();
    websocket.read_exact(&mut answer).await.unwrap();
    assert_eq!(line.exchange("hello").await.unwrap(), "api-1 hello");
    let seen = [&http, &tcp].map(|mesh| mesh.api.backend.seen());
    until("there are enough calls", TIMEOUT, async || {
        [&http, &tcp].iter().zip(seen).all(|(mesh, seen)| mesh.api.backend.seen() > seen + 100)
    })
    .await;
    for background in background {
        background.end_after(100).await.assert_none_failed();
    }

    // The replaced processes still apply new intentions.
    tcp.agent.intend("web", "api", "deny").await;
    until("the open connection is closed", TIMEOUT, async || line.exchange("hello").await.is_err()).await;
    drop(websocket);
    for proxy in [&mut http.web, &mut http.api.envoy, &mut tcp.web, &mut tcp.api.envoy] {
        wait_exited(proxy).await;
    }
    http.call().await.unwrap();
    tcp.call().await.unwrap_err();
}

/// Starts `weft connect proxy --all` with its state in the test's folder.
fn all(scratch: &Scratch, agent: &Agent) -> Process {
    let mut command = Command::new(binary());
    command.args(["connect", "proxy", "--all", "--concurrency", "1", "--http-addr", &agent.address()]);
    command.env("XDG_STATE_HOME", scratch.path());
    Process::start("proxies", &mut command, scratch.path())
}

#[tokio::test]
async fn connect_proxy_all_runs_the_registered_sidecars_of_an_agent() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
    let proxies = all(&scratch, &agent);
    let backend = Backend::http("api-1").await;
    let upstream = free_port();
    let public = free_port();
    agent.register(&callee("api", "api-1", backend.port, public)).await;
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": upstream }]);
    agent.register(&caller("web", free_port(), &upstreams)).await;
    let call = async || match Http1::to(upstream).get("/").await? {
        reply if reply.status == 200 => Ok(()),
        reply => Err(format!("{} {}", reply.status, reply.text())),
    };
    until_ok("a call succeeds", TIMEOUT, call).await;

    let second = all(&scratch, &agent);
    until("a second process refuses to start", TIMEOUT, async || {
        second.log().contains("another running proxy uses the directory")
    })
    .await;
    let background = BackgroundCalls::http(upstream);
    proxies.signal("USR2");
    until("new processes have taken over", TIMEOUT, async || {
        proxies.log().matches("another process has taken over").count() == 2
    })
    .await;
    call().await.unwrap();
    let seen = backend.seen();
    until("there are enough calls", TIMEOUT, async || backend.seen() > seen + 100).await;
    background.end_after(100).await.assert_none_failed();

    agent.deregister("web").await;
    until("the sidecar of the deregistered service has stopped", TIMEOUT, async || {
        Http1::to(upstream).get("/").await.is_err()
    })
    .await;
    proxies.signal("TERM");
    until("all sidecars have stopped", TIMEOUT, async || {
        tokio::net::TcpStream::connect(("127.0.0.1", public)).await.is_err()
    })
    .await;
}

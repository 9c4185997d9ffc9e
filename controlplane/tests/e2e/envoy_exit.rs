//! How `weft connect envoy` ends its Envoy after SIGTERM. A script stands in for Envoy, so that each phase is long.

use std::process::Command;

use serde_json::json;
use weft_testkit::{Agent, Process, SECOND, Scratch, binary, envoy_binary, free_port, until};

/// Like Envoy, it has no handler for SIGINT while it starts, and none while it shuts down.
const SLOW_ENVOY: &str = r#"#!/usr/bin/env python3
import os, signal, sys, time

if "--version" in sys.argv:
    os.execv(os.environ["REAL_ENVOY"], sys.argv)

def shut_down(*_):
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    time.sleep(1)
    os._exit(0)

signal.signal(signal.SIGINT, signal.SIG_IGN)
print("Envoy is starting", flush=True)
time.sleep(1)
signal.signal(signal.SIGINT, shut_down)
time.sleep(60)
sys.exit("no SIGINT has arrived")
"#;

#[tokio::test]
async fn an_envoy_that_starts_and_shuts_down_slowly_exits_successfully() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    agent.register(&json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": free_port()}}})).await;

    // A file that this process has open for writing could not be executed, so a shell writes it.
    let mut shell = Command::new("sh");
    shell.args(["-c", "printf %s \"$0\" > envoy && chmod +x envoy", SLOW_ENVOY]).current_dir(scratch.path());
    assert!(shell.status().unwrap().success());

    let mut command = Command::new(binary());
    command.args(["connect", "envoy", "--sidecar-for", "web", "--http-addr", &agent.address()]);
    command.args(["--admin-bind", &format!("127.0.0.1:{}", free_port())]);
    command.arg("--envoy-binary").arg(scratch.path().join("envoy")).env("REAL_ENVOY", envoy_binary());
    let mut envoy = Process::start("slow", &mut command, scratch.path());
    until("Envoy starts", 15 * SECOND, async || envoy.log().contains("Envoy is starting")).await;

    envoy.signal("TERM");
    let status = envoy.exit().await;
    assert!(status.success(), "{status}");
}

//! `weft connect envoy` asks Envoy for its version, and refuses to start one that is too old.

use std::process::{Command, Stdio};

use weft_testkit::{Agent, Scratch, binary, callee, free_port, run};

use crate::mock_agent::MockAgent;
use crate::script::Exchange;

/// The error output and exit code of `connect envoy`, if `envoy --version` reports this release.
fn start(release: &str) -> (String, Option<i32>) {
    let home = tempfile::tempdir().unwrap();
    // A separate process writes the program that simulates Envoy. Child processes of this test would inherit the open
    // file, and a file that is open for writing cannot be executed.
    let program = format!("#!/bin/sh\necho 'envoy  version: 1a2b/{release}/Clean/RELEASE/BoringSSL'\n");
    let mut shell = Command::new("sh");
    shell.args(["-c", "printf %s \"$0\" > envoy && chmod +x envoy", &program]).current_dir(&home);
    assert!(shell.status().unwrap().success());

    let answer = |body: &str| Exchange { answer: format!("200 {body}"), ..Exchange::default() };
    let proxy = r#"{"Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "web"}}"#;
    let agent = MockAgent::start(vec![answer("{}"), answer(proxy)]);
    let mut command = Command::new(binary());
    command.args(["connect", "envoy", "-proxy-id", "web", "-no-central-config", "-grpc-addr", "127.0.0.1:1"]);
    command.env_clear().env("WEFT_HTTP_ADDR", agent.address()).env("PATH", home.path()).stdin(Stdio::null());
    let output = command.output().unwrap();
    agent.finish();
    (String::from_utf8(output.stderr).unwrap(), output.status.code())
}

#[test]
fn an_envoy_is_started_if_its_version_is_supported_or_newer() {
    let (error, code) = start("1.18.3");
    assert!(error.contains("Envoy 1.18.3 is too old: 1.37 to 1.40 are supported"), "{error}");
    assert_eq!(code, Some(1));
    let (error, code) = start("1.38.0");
    assert!(error.starts_with("Warning: no control plane answers") && error.lines().count() == 1, "{error}");
    assert_eq!(code, Some(0));
    let (error, code) = start("2.0.0");
    assert!(error.contains("Warning: envoy: Envoy 2.0.0 is newer"), "{error}");
    assert_eq!(code, Some(0));
}

/// Without this runtime guard, Envoy 1.40 loses responses. Scripts that were written for Consul name any version.
#[tokio::test]
async fn the_flag_for_envoys_version_changes_nothing() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    agent.register(&callee("api", "api-1", free_port(), free_port())).await;

    let flags = ["--sidecar-for", "api-1", "--http-addr", &agent.address(), "--envoy-version", "1.38.0"];
    let printed = run(&[&["connect", "envoy", "--bootstrap"][..], &flags].concat()).await;
    assert!(printed.stdout.contains("enable_send_rst_on_user_space_socket"), "{}", printed.stderr);
}

//! gRPC without a sidecar: `weft connect grpc` with a scripted xDS client, and with gRPC's released libraries.

mod acknowledgements;
mod balancing;
mod libraries;
mod programs;

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use weft_testkit::{Agent, Output, Process, SECOND, Scratch, binary, run, until};

/// The management token, which an agent without ACLs ignores.
const ROOT: &str = "root";

/// Starts `weft connect grpc`, and returns it with its directory once that has the bootstrap file.
async fn connect_grpc(scratch: &Scratch, agent: &Agent, id: &str, token: &str) -> (Process, PathBuf) {
    let mut command = Command::new(binary());
    let dir = scratch.path().join(id);
    command.args(["connect", "grpc", "--service", id, "--token", token, "--http-addr", &agent.address()]);
    let process = Process::start(&format!("grpc-{id}"), command.arg("--state-dir").arg(&dir), scratch.path());
    until("the bootstrap file exists", 5 * SECOND, async || dir.join("bootstrap.json").exists()).await;
    (process, dir)
}

/// Runs a command with the management token.
async fn weft(agent: &Agent, line: &str) -> Output {
    let line = format!("{line} --token {ROOT} --http-addr {}", agent.address());
    run(&line.split(' ').collect::<Vec<_>>()).await
}

async fn assert_enforced(agent: &Agent, write: &str) {
    let Output { code, stdout, stderr } = weft(agent, &format!("{write} --wait --timeout 60s")).await;
    assert_eq!(code, 0, "{write}: {stdout}{stderr}");
}

/// Waits until all proxies are in this state.
async fn until_state(agent: &Agent, state: &str) {
    until(&format!("all proxies are {state}"), 5 * SECOND, async || {
        let all = agent.get(&format!("/v1/weft/proxies?all&token={ROOT}")).await;
        let proxies = all["Proxies"].as_array().unwrap();
        !proxies.is_empty() && proxies.iter().all(|proxy: &Value| proxy["State"] == state)
    })
    .await;
}

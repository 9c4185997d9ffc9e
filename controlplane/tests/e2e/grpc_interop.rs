//! grpc-go's interop client calls its interop server through weft's own proxies, and through one of them and an Envoy, also
//! without a declared protocol.
//! `WEFT_GRPC_INTEROP` is the folder of the programs, which `scripts/grpc-interop.sh` builds.

use std::path::Path;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;
use weft_testkit::Program::{Envoy, Own};
use weft_testkit::{Paths, Process, Protocol, SECOND, Scratch, free_port, in_own_network, until};

/// All cases of the client but those that need credentials, and `pick_first_unary`, which needs several servers.
const CASES: [&str; 18] = [
    "empty_unary",
    "large_unary",
    "client_streaming",
    "server_streaming",
    "ping_pong",
    "empty_stream",
    "timeout_on_sleeping_server",
    "cancel_after_begin",
    "cancel_after_first_response",
    "status_code_and_message",
    "special_status_message",
    "custom_metadata",
    "unimplemented_method",
    "unimplemented_service",
    "rpc_soak",
    "channel_soak",
    "orca_per_rpc",
    "orca_oob",
];

/// The default limits of the soak cases are too short for a busy machine.
const SOAK: [&str; 2] = ["--soak_per_iteration_max_acceptable_latency_ms=60000", "--soak_overall_timeout_seconds=100"];
/// The cases for ORCA read the load reports of the server with a load balancer of the client.
const ORCA: [&str; 1] =
    [r#"--service_config_json={"loadBalancingConfig":[{"test_backend_metrics_load_balancer":{}}]}"#];
const ROUND_TRIPS: &str = "10000";
const PATIENCE: Duration = Duration::from_secs(150);

/// Runs a client, and returns its output.
async fn run(program: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = timeout(PATIENCE, Command::new(program).args(arguments).kill_on_drop(true).output()).await;
    let output = output.map_err(|_| format!("no end within {PATIENCE:?}"))?.unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[tokio::test]
#[ignore = "needs grpc-go's interop programs: make nightly"]
async fn the_interop_cases_and_a_busy_stream_of_grpc_go_pass() {
    // The server listens on all addresses.
    if !in_own_network() {
        return;
    }
    let programs = weft_testkit::program_from("WEFT_GRPC_INTEROP", "scripts/grpc-interop.sh");
    let scratch = Scratch::new();
    let paths = Paths::start().await;
    let port = free_port();
    let mut server = std::process::Command::new(programs.join("server"));
    let _server = Process::start("interop-server", server.arg(format!("--port={port}")), scratch.path());
    until("the server listens", 5 * SECOND, async || TcpStream::connect(("127.0.0.1", port)).await.is_ok()).await;
    let mut failed = Vec::new();
    let declared = [[Own(2), Own(2)], [Own(2), Envoy], [Envoy, Own(2)]].map(|programs| (programs, true));
    for pair in declared.into_iter().chain([([Own(2), Envoy], false)]) {
        let path = match &pair {
            (programs, true) => paths.to(port, Protocol::Grpc, programs).await,
            (programs, false) => paths.to_undeclared(port, programs).await,
        };
        for case in CASES {
            let more: &[&str] = if case.starts_with("orca") { &ORCA } else { &SOAK };
            let port = format!("--server_port={}", path.port);
            let case = format!("--test_case={case}");
            let arguments = [&["--server_host=127.0.0.1", &port, &case], more].concat();
            if let Err(output) = run(&programs.join("client"), &arguments).await {
                failed.push(format!("{pair:?}, {case}: {output}"));
            }
        }
        match run(&programs.join("busy-stream"), &[&format!("127.0.0.1:{}", path.port), ROUND_TRIPS]).await {
            Ok(rate) => eprintln!("{pair:?}: {rate}"),
            Err(output) => failed.push(format!("{pair:?}, the busy stream: {output}")),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

//! `weft agent` accepts the flags of Consul's agent, as start scripts use them.

use std::fs;
use std::process::Command;

use weft_testkit::{Agent, SECOND, binary, until, until_ok};

#[tokio::test]
async fn an_agent_accepts_the_flags_of_consuls_agent() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(dir.path().join("settings"), "node_meta { zone = \"file\" rack = \"r1\" }").unwrap();
    let id = "5f4e1c2d-0b6a-4d4e-9c55-1f0a3b9d7e21";
    let arguments = [
        "-pid-file",
        &path("pid"),
        "-log-file",
        &path("weft.log"),
        "-log-rotate-bytes=1000000",
        "-log-rotate-max-files=2",
        "-node-id",
        id,
        "-node-meta",
        "zone:flag",
        "-node-meta=url:http://x:1",
        "-config-file",
        &path("settings"),
        "-config-format=hcl",
        "-hcl",
        "service { name = \"web\" }",
        "-disable-host-node-id",
        "-enable-local-script-checks=true",
        "-protocol=3",
        "-raft-protocol=3",
        "-serf-lan-port=8301",
        "-retry-interval=5s",
        "-join",
        "127.0.0.1:1",
    ];
    let agent = Agent::standalone(&arguments).await;
    assert_eq!(fs::read_to_string(path("pid")).unwrap(), agent.id().to_string());
    // The agent first tries to join the unreachable server of `-join`, so the node may appear late.
    let nodes = until_seen(
        || weft(&agent, &["catalog", "nodes", "-node-meta", "zone=flag", "-detailed"]),
        |out| out.contains(id),
    )
    .await;
    for part in ["rack=r1", "url=http://x:1"] {
        assert!(nodes.contains(part), "{nodes}");
    }
    until_seen(|| weft(&agent, &["catalog", "services"]), |out| out == "consul\nweb\n").await;
    let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let logs: Vec<_> = names.filter(|name| name.starts_with("weft-")).collect();
    assert_eq!(logs.len(), 1, "{logs:?}");
    let log = fs::read_to_string(dir.path().join(&logs[0])).unwrap();
    assert!(log.contains("INFO") && !log.contains('\u{1b}'), "{log}");
    let told = Command::new("kill").arg(agent.id().to_string()).status().unwrap();
    assert!(told.success());
    until("the PID file is removed", SECOND, async || !dir.path().join("pid").exists()).await;
}

fn weft(agent: &Agent, args: &[&str]) -> String {
    let asked = Command::new(binary()).args(args).env("WEFT_HTTP_ADDR", agent.address()).output();
    String::from_utf8(asked.unwrap().stdout).unwrap()
}

/// Repeats `look` until its result satisfies `expected`.
async fn until_seen(look: impl Fn() -> String, expected: impl Fn(&String) -> bool) -> String {
    let seen = async || match look() {
        seen if expected(&seen) => Ok(seen),
        seen => Err(seen),
    };
    until_ok("the output is as expected", SECOND, seen).await.0
}

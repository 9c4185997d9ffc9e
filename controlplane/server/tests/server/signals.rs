//! SIGTERM shuts the agent down in order. The test has a process of its own, because the signal affects the whole process.

use crate::support;

use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::sleep;
use weft_server::{Agent, agent};
use weft_testkit::{SECOND, in_own_process, until};

#[tokio::test]
async fn sigterm_ends_an_agent_in_order_and_sighup_does_not() {
    if !in_own_process() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let config = support::kept(dir.path());
    let running = tokio::task::spawn_blocking(move || agent::run(config));
    until("the agent has started", SECOND, async || dir.path().join("node-id").exists()).await;
    sleep(Duration::from_millis(300)).await;
    signal("-HUP");
    sleep(Duration::from_millis(300)).await;
    assert!(!running.is_finished());
    signal("-TERM");
    running.await.unwrap().unwrap();
    // After the shutdown, the data directory is no longer locked, so another agent can start with it.
    Agent::start(support::kept(dir.path())).await.unwrap().shutdown().await;
}

fn signal(name: &str) {
    let sent = Command::new("kill").args([name, &std::process::id().to_string()]).status().unwrap();
    assert!(sent.success());
}

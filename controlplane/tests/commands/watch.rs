//! `weft watch` with a handler command and a real agent.

use std::fs;
use std::process::{Command, Stdio};

use weft_testkit::{Agent, SECOND, binary, until};

#[tokio::test]
async fn a_handler_runs_for_each_change_until_it_fails() {
    let agent = Agent::standalone(&[]).await;
    let home = tempfile::tempdir().unwrap();
    let seen = home.path().join("seen");
    let put = |value: &str| {
        let mut command = Command::new(binary());
        command.env("WEFT_HTTP_ADDR", agent.address()).args(["kv", "put", "k", value]).stdout(Stdio::null());
        assert!(command.status().unwrap().success());
    };
    // The handler saves its input, and fails if the key has the value `two`.
    let handler = format!("tee -a {} | grep -qv dHdv", seen.display());
    let mut watching = Command::new(binary())
        .env("WEFT_HTTP_ADDR", agent.address())
        .args(["watch", "-type", "key", "-key", "k", &handler])
        .spawn()
        .unwrap();
    let wait_for = async |lines: usize| {
        let has_run = async || fs::read_to_string(&seen).unwrap_or_default().lines().count() >= lines;
        until(&format!("the handler has run {lines} times"), SECOND, has_run).await;
    };
    // The handler also runs while the key is missing, with `null` as its input.
    wait_for(1).await;
    put("one");
    wait_for(2).await;
    put("two");
    let ended = watching.wait().unwrap();
    assert_eq!(ended.code(), Some(1));
    let seen = fs::read_to_string(&seen).unwrap();
    let lines: Vec<_> = seen.lines().collect();
    assert_eq!((lines.len(), lines[0]), (3, "null"), "{lines:?}");
    assert!(lines[1].contains("\"Value\":\"b25l\"") && lines[2].contains("\"Value\":\"dHdv\""), "{lines:?}");
}

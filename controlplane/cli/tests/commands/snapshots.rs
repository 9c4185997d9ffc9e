//! Snapshots: save, inspect, restore, damaged files, and the snapshot agent.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use weft_testkit::{Agent, binary};

fn run(agent: &Agent, folder: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.env("WEFT_HTTP_ADDR", agent.address()).args(args).current_dir(folder).stdin(Stdio::null());
    command.output().unwrap()
}

fn done(agent: &Agent, folder: &Path, args: &[&str]) -> String {
    let output = run(agent, folder, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn a_snapshot_is_saved_verified_and_restored() {
    let agent = Agent::standalone(&[]).await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    done(&agent, home, &["kv", "put", "k", "saved"]);
    assert!(done(&agent, home, &["snapshot", "save", "good.snap"]).starts_with("Saved and verified snapshot to index"));
    assert!(done(&agent, home, &["snapshot", "inspect", "good.snap"]).contains("\nVersion      1\n"));
    done(&agent, home, &["kv", "put", "k", "newer"]);

    let mut damaged = fs::read(home.join("good.snap")).unwrap();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0x40;
    fs::write(home.join("bad.snap"), damaged).unwrap();
    for command in ["inspect", "restore"] {
        assert_eq!(run(&agent, home, &["snapshot", command, "bad.snap"]).status.code(), Some(1), "{command}");
    }
    assert_eq!(done(&agent, home, &["kv", "get", "k"]), "newer\n", "a damaged snapshot must change nothing");

    assert_eq!(done(&agent, home, &["snapshot", "restore", "good.snap"]), "Restored snapshot\n");
    assert_eq!(done(&agent, home, &["kv", "get", "k"]), "saved\n");
    let files: Vec<_> = fs::read_dir(home).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(files.len(), 2, "expected no temporary files: {files:?}");
}

#[tokio::test]
async fn the_snapshot_agent_keeps_the_newest_snapshots() {
    let agent = Agent::standalone(&[]).await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("weft-other.snap"), "somebody else's").unwrap();
    let once = ["snapshot", "agent", "-interval", "0", "-retain", "2", "-local-path", "."];
    for _ in 0..4 {
        done(&agent, home, &once);
    }
    let mut files: Vec<_> =
        fs::read_dir(home).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    files.sort();
    assert_eq!(files.len(), 3, "{files:?}");
    assert!(files.contains(&"weft-other.snap".to_owned()));
    assert!(done(&agent, home, &["snapshot", "inspect", &files[1]]).contains("Index"));
}

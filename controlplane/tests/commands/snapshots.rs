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

#[tokio::test]
async fn a_snapshot_of_consul_is_restored_only_if_its_losses_are_accepted() {
    let agent = Agent::standalone(&[]).await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // The header, a key, a token, and a record of an unknown type.
    let state = b"\x81\xa9LastIndex\x09\x02\x82\xa3Key\xa1k\xa5Value\xa6consul\x11\x81\xa8SecretID\xa1s\x3f\x80";
    let mut archive = Vec::new();
    let meta = weft_snapshot::archive::Meta { version: 1, ..Default::default() };
    weft_snapshot::archive::pack(&mut archive, meta, state.as_slice(), None).unwrap();
    fs::write(home.join("consul.snap"), &archive).unwrap();
    done(&agent, home, &["snapshot", "save", "weft.snap"]);
    done(&agent, home, &["kv", "put", "k", "weft"]);

    assert!(done(&agent, home, &["snapshot", "inspect", "consul.snap"]).contains("Lost:\n      1  record of type 63"));
    assert_eq!(run(&agent, home, &["snapshot", "restore", "consul.snap"]).status.code(), Some(1));
    for query in ["", "?accept-loss&dry-run", "?accept-loss&trial=1h", "?accept-loss&default-intention-policy=maybe"] {
        assert_eq!(agent.send("PUT", &format!("/v1/snapshot{query}"), archive.clone()).await.status, 400, "{query}");
    }
    let report = done(&agent, home, &["snapshot", "restore", "--dry-run", "--accept-loss", "consul.snap"]);
    assert!(report.contains("Lost:\n      1  ACL enforcement"), "{report}");
    done(&agent, home, &["snapshot", "restore", "--dry-run", "weft.snap"]);
    assert_eq!(done(&agent, home, &["kv", "get", "k"]), "weft\n");

    done(&agent, home, &["snapshot", "restore", "--accept-loss", "--default-intention-policy=deny", "consul.snap"]);
    assert_eq!(done(&agent, home, &["kv", "get", "k"]), "consul\n");
    assert!(!agent.check("web", "db").await);
}

#[tokio::test]
async fn a_restore_names_its_own_losses_and_not_those_of_the_previous_one() {
    let agent = Agent::standalone(&[]).await;
    let other = Agent::standalone(&[]).await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    done(&agent, home, &["snapshot", "save", "own.snap"]);
    done(&other, home, &["snapshot", "save", "other.snap"]);
    let write_and_restore = |name: &str, snapshot: &str| {
        fs::write(home.join("entry.json"), format!(r#"{{"Kind":"service-defaults","Name":"{name}"}}"#)).unwrap();
        done(&agent, home, &["config", "write", "entry.json"]);
        String::from_utf8(run(&agent, home, &["snapshot", "restore", snapshot]).stderr).unwrap()
    };

    let said = write_and_restore("first", "own.snap");
    assert!(said.contains("are undone: service-defaults first"), "{said}");
    assert!(!said.contains("replaced or removed"), "{said}");

    let said = write_and_restore("second", "other.snap");
    assert!(said.contains("service-defaults second (now missing)"), "{said}");
    assert!(!said.contains("are undone"), "{said}");
}

#[tokio::test]
async fn the_restore_of_another_clusters_snapshot_names_the_lost_acl_objects() {
    let acl =
        r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;
    let agent = Agent::standalone(&["--hcl", acl]).await;
    let other = Agent::standalone(&["--hcl", acl]).await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    done(&other, home, &["snapshot", "save", "other.snap"]);
    done(&agent, home, &["acl", "policy", "create", "--name", "readers", "--rules", r#"operator = "read""#]);

    let preview = done(&agent, home, &["snapshot", "restore", "--dry-run", "other.snap"]);
    let report = String::from_utf8(run(&agent, home, &["snapshot", "restore", "other.snap"]).stderr).unwrap();
    for said in [preview, report] {
        assert!(said.contains("ACL objects are replaced or removed") && said.contains("(readers)"), "{said}");
        assert!(!said.contains("global-management"), "{said}");
    }
}

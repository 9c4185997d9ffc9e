//! Reloads of changed configuration files of an agent, by SIGHUP and by `weft reload`.

use std::fs;
use std::process::{Command, Output};

use weft_testkit::{Agent, SECOND, binary, until};

fn weft(agent: &Agent, args: &[&str]) -> Output {
    Command::new(binary()).env("WEFT_HTTP_ADDR", agent.address()).args(args).output().unwrap()
}

fn services(agent: &Agent) -> String {
    String::from_utf8(weft(agent, &["catalog", "services"]).stdout).unwrap()
}

#[tokio::test]
async fn sighup_and_the_reload_command_apply_changed_files() {
    let dir = tempfile::tempdir().unwrap();
    let write = |text: &str| fs::write(dir.path().join("weft.hcl"), text).unwrap();
    write("service { name = \"first\" }");
    let agent = Agent::standalone(&["--config-dir", dir.path().to_str().unwrap()]).await;
    assert_eq!(services(&agent), "consul\nfirst\n");

    write("service { name = \"second\" }");
    let sent = Command::new("kill").args(["-HUP", &agent.id().to_string()]).status().unwrap();
    assert!(sent.success());
    until("the changed file is applied", SECOND, async || services(&agent) == "consul\nsecond\n").await;

    write("service { name = \"third\" }");
    let reloaded = weft(&agent, &["reload"]);
    assert_eq!(String::from_utf8_lossy(&reloaded.stdout), "Configuration reload triggered\n");
    assert_eq!(services(&agent), "consul\nthird\n");

    write("service { name = \"fourth\" } nodename = \"x\" ports { http = 70000 }");
    let refused = weft(&agent, &["reload"]);
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1));
    for fault in
        ["Error reloading: Unexpected response code: 500", "did you mean \"node_name\"?", "70000 is not a port"]
    {
        assert!(errors.contains(fault), "{errors}");
    }
    assert_eq!(services(&agent), "consul\nthird\n", "an invalid configuration must change nothing");
}

//! Several `weft lock` commands that compete for the same lock.

use std::process::{Child, Command, Output, Stdio};

use weft_testkit::{Agent, SECOND, binary, until, until_ok};

fn weft(agent: &Agent, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.env("WEFT_HTTP_ADDR", agent.address()).args(args).stdin(Stdio::null());
    command
}

fn run(agent: &Agent, args: &[&str]) -> Output {
    weft(agent, args).output().unwrap()
}

fn start(agent: &Agent, args: &[&str]) -> Child {
    weft(agent, args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Waits until a session holds the lock on a key, and returns the session's id.
async fn holder(agent: &Agent, key: &str) -> String {
    let session = async || {
        let shown = text(&run(agent, &["kv", "get", "-detailed", key]).stdout);
        let session = shown.lines().find_map(|line| line.strip_prefix("Session")).map(str::trim);
        session.filter(|session| *session != "-").map(str::to_owned).ok_or(shown)
    };
    until_ok(&format!("a session holds {key}"), SECOND, session).await.0
}

#[tokio::test]
async fn a_lock_has_one_holder_at_a_time() {
    let agent = Agent::standalone(&[]).await;
    let scratch = tempfile::tempdir().unwrap();
    let go = scratch.path().join("go");
    let held = format!("while [ ! -e {} ]; do sleep 0.05; done; echo first", go.display());
    let first = start(&agent, &["lock", "one", &held]);
    holder(&agent, "one/.lock").await;
    let impatient = run(&agent, &["lock", "-timeout=300ms", "one", "echo impatient"]);
    assert_eq!((impatient.status.code(), text(&impatient.stdout)), (Some(1), String::new()));
    std::fs::write(go, "").unwrap();
    let second = run(&agent, &["lock", "one", "echo second"]);
    assert_eq!((second.status.code(), text(&second.stdout).as_str()), (Some(0), "second\n"));
    assert_eq!(text(&first.wait_with_output().unwrap().stdout), "first\n");
}

#[tokio::test]
async fn a_lost_lock_kills_the_command_and_its_child_processes() {
    let agent = Agent::standalone(&[]).await;
    let scratch = tempfile::tempdir().unwrap();
    let started = scratch.path().join("started");
    let child = format!("sleep 600 & echo $! > {0}.new; mv {0}.new {0}; wait", started.display());
    let locked = start(&agent, &["lock", "lost", &child]);
    let session = holder(&agent, "lost/.lock").await;
    until("the command has started a child process", SECOND, async || started.exists()).await;
    let pid = std::fs::read_to_string(&started).unwrap();
    assert!(run(&agent, &["session", "destroy", &session]).status.success());
    let ended = locked.wait_with_output().unwrap();
    assert_eq!((ended.status.code(), text(&ended.stderr).as_str()), (Some(1), "Lock lost, killing child\n"));
    let stat = format!("/proc/{}/stat", pid.trim());
    let ended = async || std::fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z "));
    until("the child process is killed", SECOND, ended).await;
}

#[tokio::test]
async fn a_semaphore_has_at_most_n_holders() {
    let agent = Agent::standalone(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    // Each command that holds the semaphore waits for a second holder, then 0.5 s for a third, and prints the highest
    // number of holders seen.
    let child = format!(
        "touch {0}/$$; for i in $(seq 200); do n=$(ls {0} | wc -l); [ $n -gt 1 ] && break; sleep 0.1; done; \
         sleep 0.5; m=$(ls {0} | wc -l); rm {0}/$$; [ $m -gt $n ] && n=$m; echo $n",
        folder.path().display()
    );
    let running: Vec<_> = (0..4).map(|_| start(&agent, &["lock", "-n", "2", "some", &child])).collect();
    let counts: Vec<u32> = running
        .into_iter()
        .map(|child| text(&child.wait_with_output().unwrap().stdout).trim().parse().unwrap())
        .collect();
    assert!(counts.iter().all(|count| *count <= 2) && counts.contains(&2), "{counts:?}");
}

//! Supervises real child processes. Each runs `cat`, which exits at the latest when the test closes its input.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);
const POLICY: Policy = Policy { restart_pause: Duration::MAX, hot_restart: true, max_generations: None };
const GRACEFUL: Shutdown =
    Shutdown { grace_period: PATIENCE, on_timeout: OnTimeout::LeaveRunning, poll_interval: Duration::from_millis(1) };

/// Spawns a child, and waits until it has run the shell command `setup`.
async fn spawn(setup: &str) -> Child {
    let script = format!("{setup}\necho\nexec cat");
    let mut child =
        Command::new("sh").args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_u8().await.unwrap();
    child
}

fn pid(child: &Child) -> i32 {
    child.id().unwrap().cast_signed()
}

fn supervise(child: Child) -> Supervisor<Children> {
    let mut supervisor = Supervisor::<Children>::default();
    supervisor.record_start();
    supervisor.processes.set_current(child);
    supervisor
}

fn step(supervisor: &Supervisor<Children>, policy: &Policy) -> Step {
    supervisor.next_step(policy, supervisor.processes.latest())
}

#[tokio::test]
async fn a_crash_is_reported_once_and_restarted_after_the_pause() {
    let mut supervisor = supervise(spawn("echo; exit 3").await);
    let status = loop {
        match supervisor.processes.reap_with_status() {
            Some(status) => break status.unwrap(),
            None => sleep(GRACEFUL.poll_interval).await,
        }
    };
    assert_eq!(status.code(), Some(3));
    assert!(supervisor.processes.reap_with_status().is_none());

    assert_eq!(step(&supervisor, &POLICY), Step::Wait);
    assert!(!supervisor.is_idle(&POLICY));

    let without_pause = Policy { restart_pause: Duration::ZERO, ..POLICY };
    assert_eq!(step(&supervisor, &without_pause), Step::Start);
    assert!(supervisor.is_idle(&without_pause));
}

#[tokio::test]
async fn an_inherited_process_is_replaced_and_drains_until_there_are_too_many() {
    let mut old = spawn("").await;
    let mut supervisor = Supervisor::new(Children::inherit(vec![pid(&old)]));
    assert_eq!(step(&supervisor, &POLICY), Step::Replace);

    let new = spawn("").await;
    let generations = [pid(&old), pid(&new)];
    supervisor.processes.set_current(new);
    assert_eq!(step(&supervisor, &POLICY), Step::Keep);
    supervisor.processes.reap();
    assert_eq!(supervisor.processes.pids(), generations);

    assert_eq!(step(&supervisor, &Policy { max_generations: Some(1), ..POLICY }), Step::Keep);
    assert_eq!(old.wait().await.unwrap().signal(), Some(Signal::TERM.as_raw()));
    supervisor.processes.reap();
    assert_eq!(supervisor.processes.pids(), generations[1..]);
}

#[tokio::test]
async fn stopping_ends_current_and_inherited_processes() {
    let old = spawn("").await;
    let mut supervisors = [Supervisor::new(Children::inherit(vec![pid(&old)])), supervise(spawn("").await)];

    assert!(stop_all(&mut supervisors, GRACEFUL).await);
    assert!(supervisors.iter().all(|supervisor| supervisor.processes.pids().is_empty()));
}

#[tokio::test]
async fn a_process_that_ignores_sigterm_is_left_or_killed_after_the_grace_period() {
    let mut supervisor = supervise(spawn("trap '' TERM").await);
    let leave = Shutdown { grace_period: Duration::from_millis(20), ..GRACEFUL };
    assert!(!supervisor.stop(leave).await);

    let start = Instant::now();
    let kill = Shutdown { on_timeout: OnTimeout::Kill, ..leave };
    assert!(timeout(PATIENCE, supervisor.stop(kill)).await.unwrap());
    assert!(start.elapsed() >= kill.grace_period);
}

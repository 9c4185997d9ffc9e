//! Agent files as Consul's users write them: `weft validate` agrees with the start, and no port is open by surprise.

mod draw;
mod setups;
mod stranger;

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use weft_testkit::{Host, Process, SECOND, Scratch, binary, in_own_network, seeded, until};

use draw::AgentFile;

/// An address of the test's network namespace that is no loopback address.
const ADDRESS: &str = "192.0.2.1";
const SECRET: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";

/// The keys of the block `ports`, with their labels in the agent's banner.
const PORTS: [(&str, &str); 5] =
    [("http", "HTTP"), ("https", "HTTPS"), ("grpc", "gRPC"), ("grpc_tls", "gRPC-TLS"), ("dns", "DNS")];

#[tokio::test]
async fn random_files_start_as_validated_and_open_no_port_silently() {
    if in_own_network() {
        check_random_files(30, None).await;
    }
}

#[tokio::test]
#[ignore = "takes minutes, and needs Consul in WEFT_CONSUL"]
async fn many_random_files_open_no_port_silently_that_a_real_consul_closes() {
    if in_own_network() {
        let consul = weft_testkit::program_from("WEFT_CONSUL", "scripts/consul.sh");
        check_random_files(300, Some(&consul)).await;
    }
}

async fn check_random_files(count: usize, consul: Option<&Path>) {
    let scratch = prepare_machine();
    let mut random = seeded();
    let mut started = 0;
    let mut compared = 0;
    for _ in 0..count {
        let file = AgentFile::draw(&mut random);
        if check_weft(&file, scratch.path()).await {
            started += 1;
            if let Some(consul) = consul {
                compared += usize::from(check_consul(&file, consul, scratch.path()).await);
            }
        }
    }
    eprintln!("weft has started with {started} of {count} files, and Consul with {compared} of those");
    assert!(started > count / 10 && (consul.is_none() || compared > started / 2));
}

/// Compares the validation, the start and the open ports. Returns whether the agent starts.
async fn check_weft(file: &AgentFile, parent: &Path) -> bool {
    let text = file.for_weft();
    let home = home_with(&text, parent);
    let validated = weft("validate agent.json", home.path());
    let dry_run = weft("agent --config-file agent.json --dry-run", home.path());
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 2, "{text}");
    assert_eq!(fs::read_dir(home.path().join("data")).unwrap().count(), 0, "{text}");

    let mut agent = start(&binary(), home.path()).await;
    let starts = agent.ended().is_none();
    let notes = String::from_utf8_lossy(&validated.stderr);
    let is_confirmed = validated.status.success() && !notes.contains("the agent does not start");
    assert_eq!(is_confirmed, starts, "{text}\n{notes}");
    assert_eq!(dry_run.status.success(), starts, "{text}\n{dry_run:?}");
    if !starts {
        return false;
    }

    let log = agent.log();
    for port in stranger::open_ports().await.difference(&file.open_in_consul()) {
        let key = key_of(*port, &log).unwrap_or_else(|| panic!("port {port} is open: {text}"));
        let note = format!("ports.{key} ");
        assert!(log.contains(&note) && notes.contains(&note), "ports.{key} is open without a note: {text}");

        let is_named = file.settings["ports"][key] == *port;
        assert!(is_named || key == "https" || !file.requires_client_certificates(), "ports.{key} is open: {text}");
    }
    true
}

/// Checks that a real Consul opens the ports with which weft's were compared. Returns whether Consul starts.
async fn check_consul(file: &AgentFile, consul: &Path, parent: &Path) -> bool {
    let text = file.for_consul();
    let home = home_with(&text, parent);
    let mut agent = start(consul, home.path()).await;
    if agent.ended().is_some() {
        return false;
    }
    assert_eq!(stranger::open_ports().await, file.open_in_consul(), "{text}");
    true
}

/// Adds [`ADDRESS`] to the network namespace, and returns a directory with certificates for two domains.
fn prepare_machine() -> Scratch {
    Host::OWN.sh(&format!("ip address add {ADDRESS} dev lo"));
    let scratch = Scratch::new();
    for domain in ["consul", "lab"] {
        for command in ["ca create", "cert create --server", "cert create --client"] {
            succeed(&format!("tls {command} --domain {domain}"), scratch.path());
        }
    }
    scratch
}

/// The working directory of an agent, with its file and an empty data directory.
fn home_with(text: &str, parent: &Path) -> tempfile::TempDir {
    let home = tempfile::tempdir_in(parent).unwrap();
    fs::write(home.path().join("agent.json"), text).unwrap();
    fs::create_dir(home.path().join("data")).unwrap();
    home
}

/// Starts an agent, and waits until it runs or has ended.
async fn start(program: &Path, home: &Path) -> Process {
    let mut command = Command::new(program);
    command.args(["agent", "-config-file", "agent.json"]).current_dir(home);
    let mut agent = Process::start("agent", &mut command, home);
    until("the agent runs or ends", 20 * SECOND, async || {
        let log = agent.log();
        agent.ended().is_some() || (log.contains("agent running!") && log.contains("Log data will now stream"))
    })
    .await;
    agent
}

fn key_of(port: u16, banner: &str) -> Option<&'static str> {
    let is_listed = |label: &str| [',', ')'].iter().any(|end| banner.contains(&format!("{label}: {port}{end}")));
    PORTS.into_iter().find(|(_, label)| is_listed(label)).map(|(key, _)| key)
}

fn weft(arguments: &str, dir: &Path) -> Output {
    Command::new(binary()).args(arguments.split(' ')).current_dir(dir).output().unwrap()
}

fn succeed(arguments: &str, dir: &Path) {
    let output = weft(arguments, dir);
    assert!(output.status.success(), "{arguments}: {output:?}");
}

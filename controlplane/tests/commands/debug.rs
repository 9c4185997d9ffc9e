//! The files that `weft debug`, `weft completion` and `weft man` write.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use flate2::read::GzDecoder;
use serde_json::Value;
use weft_testkit::{Agent, SECOND, binary, until};

fn weft(agent: &Agent, dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.env("WEFT_HTTP_ADDR", agent.address()).args(args).current_dir(dir).stdin(Stdio::null());
    command
}

fn run(agent: &Agent, dir: &Path, args: &[&str]) -> Output {
    weft(agent, dir, args).output().unwrap()
}

/// The files of a `weft debug` archive by name, where `AT` replaces the timestamps in folder names.
fn files(archive: &Path) -> BTreeMap<String, Vec<String>> {
    let mut files = BTreeMap::<String, Vec<String>>::new();
    for entry in tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().display().to_string();
        let at = name.split('/').map(|part| if part.parse::<u64>().is_ok() { "AT" } else { part });
        let name = at.collect::<Vec<_>>().join("/");
        if entry.header().entry_type().is_file() {
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            files.entry(name).or_default().push(text);
        }
    }
    files
}

#[tokio::test]
async fn a_debug_archive_has_all_files_and_is_private() {
    let agent = Agent::standalone(&[]).await;
    let dir = tempfile::tempdir().unwrap();
    let done = run(&agent, dir.path(), &["debug", "-interval=1s", "-duration=2s", "-output", "one"]);
    assert!(done.status.success(), "{done:?}");
    assert!(String::from_utf8_lossy(&done.stdout).ends_with("Saved debug archive: one.tar.gz\n"), "{done:?}");
    let archive = dir.path().join("one.tar.gz");
    assert_eq!(archive.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!dir.path().join("one").exists());
    let files = files(&archive);
    let names: Vec<_> = files.keys().map(String::as_str).collect();
    let expected = ["agent.json", "AT/metrics.json", "cluster.json", "host.json", "index.json", "weft.log"];
    let mut expected = expected.map(|name| format!("one/{name}"));
    expected.sort();
    assert_eq!(names, expected);
    let json = |name: &str| serde_json::from_str::<Value>(&files[&format!("one/{name}")][0]).unwrap();
    assert_eq!(json("agent.json")["Config"]["NodeName"], "n1");
    assert_eq!(json("cluster.json")[0]["Name"], "n1");
    assert!(json("AT/metrics.json")["Gauges"].is_array() && json("host.json")["Memory"].is_object());
    assert_eq!(json("index.json")["Interval"], "1s");
    // Metrics are captured once per second, and one capture may be missing on a busy machine.
    assert!((1..=2).contains(&files["one/AT/metrics.json"].len()));
}

#[tokio::test]
async fn an_interrupt_keeps_the_captured_files_and_an_existing_directory_is_refused() {
    let agent = Agent::standalone(&[]).await;
    let dir = tempfile::tempdir().unwrap();
    let args = ["debug", "-capture", "agent", "-archive=false", "-output", "two"];
    let mut running = weft(&agent, dir.path(), &args).stdout(Stdio::null()).spawn().unwrap();
    until("a file is captured", SECOND, async || dir.path().join("two/agent.json").exists()).await;
    assert!(Command::new("kill").args(["-INT", &running.id().to_string()]).status().unwrap().success());
    assert!(running.wait().unwrap().success());
    assert!(dir.path().join("two/index.json").exists() && !dir.path().join("two/host.json").exists());
    let again = run(&agent, dir.path(), &args);
    assert_eq!(
        String::from_utf8_lossy(&again.stderr),
        "Capture validation failed: output directory already exists: two\n"
    );
    assert_eq!(again.status.code(), Some(1));
}

#[test]
fn completion_scripts_work() {
    let script = Command::new(binary()).args(["completion", "bash"]).output().unwrap().stdout;
    let script = String::from_utf8(script).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("weft.bash"), &script).unwrap();
    // Let bash compute the completions.
    let ask = "source weft.bash; COMP_WORDS=(weft kv ex); COMP_CWORD=2; _weft weft ex kv; echo ${COMPREPLY[@]}";
    let offered = Command::new("bash").args(["-c", ask]).current_dir(dir.path()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&offered.stdout), "export\n", "{offered:?}");
    for shell in ["zsh", "fish"] {
        let made = Command::new(binary()).args(["completion", shell]).output().unwrap();
        assert!(made.status.success() && String::from_utf8_lossy(&made.stdout).contains("keygen"), "{shell}");
    }
}

#[test]
fn each_command_has_a_manual_page() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let made = Command::new(binary()).arg("man").arg(&pages).output().unwrap();
    assert!(made.status.success() && made.stdout.is_empty(), "{made:?}");
    for (page, text) in [("weft.1", "First steps"), ("weft-agent.1", "bootstrap"), ("weft-kv-get.1", "recurse")] {
        let found = std::fs::read_to_string(pages.join(page)).unwrap();
        assert!(found.contains(".TH") && found.contains(text), "{page}: {found}");
    }
    let taken = Command::new(binary()).arg("man").arg(pages.join("weft.1")).output().unwrap();
    assert!(!taken.status.success() && String::from_utf8_lossy(&taken.stderr).contains("weft.1: "), "{taken:?}");
}

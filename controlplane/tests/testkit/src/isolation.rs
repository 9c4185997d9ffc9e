//! Tests that need a process or a network namespace of their own, and tests that lack the privileges to run.

use std::io::Write as _;
use std::process::Command;

use super::Host;

/// Set for the process in which a test runs again.
const ISOLATED: &str = "WEFT_TEST_ISOLATED";
/// Also set if that process has its own network and mounts.
const OWN_NETWORK: &str = "WEFT_TEST_OWN_NETWORK";

/// Prints why a test does not run here, or fails the test if `WEFT_NO_SKIP` is set.
pub fn skip(why: &str) {
    let is_forbidden = std::env::var_os("WEFT_NO_SKIP").is_some_and(|value| !value.is_empty());
    assert!(!is_forbidden, "WEFT_NO_SKIP is set, but this test cannot run: {why}");

    // `cargo test` hides what a passing test prints with `eprintln!`, but not what it writes to the stream itself.
    let line = format!("skipped {}: {why}\n", test_name());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// The name of the running test with its modules, which the test harness has given to the test's thread.
pub fn test_name() -> String {
    std::thread::current().name().expect("the thread of a test").to_owned()
}

/// Whether the running test has a process of its own. If not, this function has run the test in one, and the caller
/// returns.
#[must_use]
pub fn in_own_process() -> bool {
    let is_isolated = std::env::var_os(ISOLATED).is_some();
    if !is_isolated {
        run_again(Command::new(std::env::current_exe().unwrap()));
    }
    is_isolated
}

/// Like [`in_own_process`], with a network namespace in which the test may use nftables and [hosts](Host), and with
/// mounts of its own. The test is [skipped](skip) without the privileges for that.
#[must_use]
pub fn in_own_network() -> bool {
    if has_own_network() {
        Host::OWN.sh("ip link set lo up");
        return true;
    }

    let probe = Command::new("unshare").args(["--net", "nft", "list", "ruleset"]).output();
    if probe.is_ok_and(|ended| ended.status.success()) {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]).arg(std::env::current_exe().unwrap()).env(OWN_NETWORK, "1");
        run_again(command);
    } else {
        skip(&format!("this test needs root and nftables: run `make test ONLY={}` as root", test_name()));
    }
    false
}

pub(crate) fn has_own_network() -> bool {
    std::env::var_os(OWN_NETWORK).is_some()
}

pub(crate) fn run_again(mut tests: Command) {
    tests.args(["--exact", "--nocapture", "--include-ignored", &test_name()]).env(ISOLATED, "1");
    let ended = tests.output().unwrap();
    let stdout = String::from_utf8_lossy(&ended.stdout);
    eprint!("{}", String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success() && stdout.contains("1 passed"), "{stdout}");
}

//! Processes with a wrong clock, which the preloaded library of the jepsen tests simulates.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use super::Scratch;
use super::isolation::run_again;

/// The variable with the path of the clock file.
const FILE: &str = "WEFTJ_SHIM";

/// The wall clock of a test and of all processes that it starts. Their monotonic clock is not changed.
pub struct Clock(File);

impl Clock {
    /// The clock, if the running test has a process of its own. If not, this function has run the test in one, and the
    /// caller returns.
    #[must_use]
    pub fn in_own_process() -> Option<Self> {
        if let Some(file) = std::env::var_os(FILE) {
            return Some(Self(File::options().write(true).open(file).unwrap()));
        }
        let scratch = Scratch::new();
        let mut tests = Command::new(std::env::current_exe().unwrap());
        tests.envs(clock_offset(scratch.path(), 0));
        run_again(tests);
        None
    }

    /// Lets the clock jump to this many seconds after the real time.
    pub fn set_offset(&self, seconds: i64) {
        // The second 8 bytes of the file are the offset of the wall clock in nanoseconds.
        self.0.write_all_at(&(seconds * 1_000_000_000).to_ne_bytes(), 8).unwrap();
    }
}

/// The environment variables for a process whose wall clock is this many seconds ahead.
pub fn clock_offset(dir: &Path, seconds: i64) -> Vec<(String, String)> {
    let source = super::repository().join("jepsen/native/shim.c");
    let library = dir.join("clock.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-fPIC", "-shared", "-pthread", "-o"]).arg(&library).arg(source).arg("-ldl");
    assert!(compiler.status().unwrap().success());
    let file = dir.join("clock");
    let clock = Clock(File::create(&file).unwrap());
    // The preloaded library maps a whole page of the file.
    clock.0.set_len(4096).unwrap();
    clock.set_offset(seconds);
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    vec![("LD_PRELOAD".to_owned(), text(&library)), (FILE.to_owned(), text(&file))]
}

//! Processes with a wrong clock, which the preloaded library of the jepsen tests simulates.

use std::path::Path;
use std::process::Command;

/// The environment variables for a process whose wall clock is this many seconds ahead.
pub fn clock_offset(dir: &Path, seconds: i64) -> Vec<(String, String)> {
    let source = super::repository().join("jepsen/native/shim.c");
    let library = dir.join("clock.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-fPIC", "-shared", "-pthread", "-o"]).arg(&library).arg(source).arg("-ldl");
    assert!(compiler.status().unwrap().success());
    // The preloaded library maps a whole page of the clock file; the file's second 8 bytes are the offset of the wall
    // clock in nanoseconds.
    let mut control = vec![0; 4096];
    control[8..16].copy_from_slice(&(seconds * 1_000_000_000).to_ne_bytes());
    let file = dir.join("clock");
    std::fs::write(&file, control).unwrap();
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    vec![("LD_PRELOAD".to_owned(), text(&library)), ("WEFTJ_SHIM".to_owned(), text(&file))]
}

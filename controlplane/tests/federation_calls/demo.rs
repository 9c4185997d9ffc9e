//! Runs the script of `make demo-federation ONCE=1` with the current build.

use std::path::Path;

use weft_testkit::{Scratch, binary};

#[tokio::test]
async fn the_demo_succeeds_and_cleans_up() {
    let scratch = Scratch::new();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/demo/federation.sh");
    let mut demo = tokio::process::Command::new(script);
    demo.arg("--once").env("WEFT_BIN", binary()).env("TMPDIR", scratch.path());
    let run = demo.output().await.unwrap();
    let [stdout, stderr] = [run.stdout, run.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(run.status.success(), "{}\n{stdout}\n{stderr}", run.status);
    let left: Vec<_> = std::fs::read_dir(scratch.path()).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

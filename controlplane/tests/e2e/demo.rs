//! Runs the script of `make demo ONCE=1` with the current build.

use std::path::Path;

use weft_testkit::{Scratch, binary, envoy_binary};

#[tokio::test]
async fn the_demo_succeeds_and_cleans_up() {
    for proxy in ["", "envoy"] {
        run(proxy).await;
    }
}

async fn run(proxy: &str) {
    let scratch = Scratch::new();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/demo/demo.sh");
    let run = tokio::process::Command::new(script)
        .arg("--once")
        .env("WEFT_BIN", binary())
        .env("WEFT_ENVOY", envoy_binary())
        .env("PROXY", proxy)
        .env("TMPDIR", scratch.path())
        .output()
        .await
        .unwrap();
    let [stdout, stderr] = [run.stdout, run.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(run.status.success(), "{}\n{stdout}\n{stderr}", run.status);
    let left: Vec<_> = std::fs::read_dir(scratch.path()).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

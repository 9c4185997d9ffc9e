//! Validates all recorded Envoy bootstrap configurations with Envoy.

use std::path::Path;
use std::process::Command;

use weft_testkit::envoy_binary;

#[test]
fn envoy_accepts_every_recorded_bootstrap() {
    let cases =
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../launcher/testdata/bootstrap")).unwrap();
    let files = cases.map(|case| case.unwrap().path().join("bootstrap.json")).filter(|file| file.exists());
    let refused: Vec<_> = files.filter_map(|file| refusal(&file)).collect();
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

/// Returns Envoy's error message if it rejects a bootstrap configuration.
fn refusal(file: &Path) -> Option<String> {
    let mut command = Command::new(envoy_binary());
    command.args(["--mode", "validate", "--disable-hot-restart", "--log-level", "error", "--config-path"]).arg(file);
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    (!output.status.success()).then(|| format!("{}: {errors}", file.display()))
}

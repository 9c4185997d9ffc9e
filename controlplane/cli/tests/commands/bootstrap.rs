//! Validates all recorded Envoy bootstrap configurations with Envoy: the binary `WEFT_ENVOY` (set by `make test`), else
//! `envoy` on PATH.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

#[test]
fn envoy_accepts_every_recorded_bootstrap() {
    let envoy = std::env::var_os("WEFT_ENVOY").unwrap_or_else(|| OsString::from("envoy"));
    let cases = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/bootstrap")).unwrap();
    let files = cases.map(|case| case.unwrap().path().join("bootstrap.json")).filter(|file| file.exists());
    let refused: Vec<_> = files.filter_map(|file| refusal(&envoy, &file)).collect();
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

/// Returns Envoy's error message if it rejects a bootstrap configuration.
fn refusal(envoy: &OsString, file: &Path) -> Option<String> {
    let mut command = Command::new(envoy);
    command.args(["--mode", "validate", "--disable-hot-restart", "--log-level", "error", "--config-path"]).arg(file);
    let output = command.output().expect("cannot run Envoy: set WEFT_ENVOY, or put envoy on PATH");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    (!output.status.success()).then(|| format!("{}: {errors}", file.display()))
}

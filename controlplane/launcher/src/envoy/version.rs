//! Checks with `envoy --version` that weft supports an Envoy binary.

use std::process::{Command, Stdio};

use weft_client::failure::Failure;
use weft_model::envoy::{EnvoyVersion, NEWEST, OLDEST};

/// Refuses an Envoy version that is too old, and warns of one that is newer than the tested versions.
///
/// # Errors
/// The version is too old. An unknown version causes only a warning.
pub fn check(binary: &str) -> Result<(), Failure> {
    // If the Envoy binary cannot run, the later attempt to start it reports the error.
    let Ok(output) = Command::new(binary).arg("--version").stdin(Stdio::null()).output() else { return Ok(()) };

    match check_release(&String::from_utf8_lossy(&output.stdout)) {
        VersionSupport::Supported => Ok(()),
        VersionSupport::Unverified(why) => {
            eprintln!("Warning: {binary}: {why}");
            Ok(())
        }
        VersionSupport::TooOld(why) => {
            Err(Failure::new(format!("==> {binary}: {why}. Install one of these, or name it with --envoy-binary")))
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum VersionSupport {
    Supported,
    Unverified(String),
    TooOld(String),
}

/// Checks the version in the output of `envoy --version`: `envoy  version: COMMIT/1.40.0/Clean/RELEASE/BoringSSL`.
fn check_release(output: &str) -> VersionSupport {
    let release = output.split_once("version:").and_then(|(_, version)| version.split('/').nth(1)).unwrap_or_default();
    let range = format!("{OLDEST} to {NEWEST} are supported");

    match EnvoyVersion::parse(release) {
        Some(version) if version < OLDEST => VersionSupport::TooOld(format!("Envoy {release} is too old: {range}")),
        Some(version) if version > NEWEST => {
            VersionSupport::Unverified(format!("Envoy {release} is newer than the tested versions: {range}"))
        }
        Some(_) => VersionSupport::Supported,
        None => VersionSupport::Unverified(format!("cannot determine its version: Envoy {range}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(release: &str) -> VersionSupport {
        check_release(&format!("\nenvoy  version: 7b8baff1758f/{release}/Clean/RELEASE/BoringSSL\n\n"))
    }

    #[test]
    fn versions_are_judged_by_the_supported_range() {
        let old = "Envoy 1.18.3 is too old: 1.37 to 1.40 are supported";
        assert_eq!(of("1.18.3"), VersionSupport::TooOld(old.to_owned()));
        assert_eq!(of("1.37.0"), VersionSupport::Supported);
        assert_eq!(of("1.40.7"), VersionSupport::Supported);
        let new = "Envoy 1.41.0-dev is newer than the tested versions: 1.37 to 1.40 are supported";
        assert_eq!(of("1.41.0-dev"), VersionSupport::Unverified(new.to_owned()));
        assert!(matches!(check_release("usage: envoy"), VersionSupport::Unverified(_)));
    }
}

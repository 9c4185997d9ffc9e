//! Finds out the version of Envoy, and checks that weft supports it.

use std::process::{Command, Stdio};

use weft_client::failure::Failure;
use weft_model::envoy::{EnvoyVersion, NEWEST, OLDEST};

/// The release that an Envoy binary reports, which is empty if its output names none. `None` if the binary cannot run;
/// the later attempt to start it reports that error.
pub fn release_of(binary: &str) -> Option<String> {
    let output = Command::new(binary).arg("--version").stdin(Stdio::null()).output().ok()?;
    Some(release_in(&String::from_utf8_lossy(&output.stdout)).to_owned())
}

/// The release in the output of `envoy --version`: `envoy  version: COMMIT/1.40.0/Clean/RELEASE/BoringSSL`.
fn release_in(output: &str) -> &str {
    output.split_once("version:").and_then(|(_, version)| version.split('/').nth(1)).unwrap_or_default()
}

/// The version for which the bootstrap is written: the release that the binary has reported, else the newest. An older
/// Envoy only logs errors about the newest bootstrap, whereas the newest Envoy loses responses with an older one.
pub fn for_bootstrap(reported: Option<&str>) -> EnvoyVersion {
    reported.and_then(EnvoyVersion::parse).unwrap_or(NEWEST)
}

/// Refuses an Envoy version that is too old, and warns of one that is newer than the tested versions.
///
/// # Errors
/// The version is too old. An unknown version causes only a warning.
pub fn check(binary: &str, release: &str) -> Result<(), Failure> {
    match check_release(release) {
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

fn check_release(release: &str) -> VersionSupport {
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
        check_release(release_in(&format!("\nenvoy  version: 7b8baff1758f/{release}/Clean/RELEASE/BoringSSL\n\n")))
    }

    #[test]
    fn versions_are_judged_by_the_supported_range() {
        let old = "Envoy 1.18.3 is too old: 1.37 to 1.40 are supported";
        assert_eq!(of("1.18.3"), VersionSupport::TooOld(old.to_owned()));
        assert_eq!(of("1.37.0"), VersionSupport::Supported);
        assert_eq!(of("1.40.7"), VersionSupport::Supported);
        let new = "Envoy 1.41.0-dev is newer than the tested versions: 1.37 to 1.40 are supported";
        assert_eq!(of("1.41.0-dev"), VersionSupport::Unverified(new.to_owned()));
        assert!(matches!(check_release(release_in("usage: envoy")), VersionSupport::Unverified(_)));
    }

    #[test]
    fn the_bootstrap_is_for_the_reported_version_or_the_newest() {
        assert_eq!(for_bootstrap(Some("1.37.2")), OLDEST);
        assert_eq!(for_bootstrap(Some("")), NEWEST);
        assert_eq!(for_bootstrap(None), NEWEST);
    }
}

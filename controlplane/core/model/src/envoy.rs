//! The versions of Envoy that weft supports. Scripts read them from this file, and a test compares weft's manual with
//! them.

use std::fmt;

/// A minor version of Envoy. Minor versions may contain incompatible changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvoyVersion {
    pub major: u32,
    pub minor: u32,
}

// The oldest and the newest supported version of Envoy, which releases four minor versions a year and maintains each
// for one year.
pub const OLDEST: EnvoyVersion = EnvoyVersion { major: 1, minor: 37 };
pub const NEWEST: EnvoyVersion = EnvoyVersion { major: 1, minor: 40 };

/// The key in the xDS node metadata for the form of the listeners that a proxy gets, a number. Envoy has the form that
/// was current when its bootstrap configuration was written.
pub const LISTENER_FORM: &str = "listener_form";

/// The first release of each supported minor version, newest first, as Consul's API lists them.
#[must_use]
pub fn releases() -> Vec<String> {
    (OLDEST.minor..=NEWEST.minor).rev().map(|minor| format!("{}.{minor}.0", NEWEST.major)).collect()
}

impl EnvoyVersion {
    /// Parses an Envoy version such as `1.40`, `1.40.2` or `1.40.2-dev`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.').map(str::parse);
        Some(Self { major: parts.next()?.ok()?, minor: parts.next()?.ok()? })
    }
}

impl fmt::Display for EnvoyVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_and_compared_by_their_numbers() {
        assert!(EnvoyVersion::parse("1.9.1") < EnvoyVersion::parse("1.18.3"));
        assert_eq!(EnvoyVersion::parse("1.40.0-dev"), Some(NEWEST));
        assert_eq!(EnvoyVersion::parse("devel"), None);
        assert_eq!(EnvoyVersion::parse("1"), None);
    }

    #[test]
    fn every_supported_minor_is_listed() {
        assert_eq!(releases(), ["1.40.0", "1.39.0", "1.38.0", "1.37.0"]);
    }
}

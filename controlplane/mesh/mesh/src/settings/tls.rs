//! TLS versions and cipher suites for the connections that proxies accept, or for those that they open.

use weft_model::config_entry::TlsDirection;

use crate::Notice;

/// A supported TLS version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TlsVersion {
    V1_2,
    #[default]
    V1_3,
}

/// The TLS versions and cipher suites that proxies may negotiate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TlsRules {
    pub min: TlsVersion,
    pub max: TlsVersion,
    /// Cipher suites for TLS 1.2, by their OpenSSL names. If empty, the proxy uses its defaults.
    pub ciphers: Vec<&'static str>,
}

impl Default for TlsRules {
    /// By default, proxies use only TLS 1.3.
    fn default() -> Self {
        Self { min: TlsVersion::V1_3, max: TlsVersion::V1_3, ciphers: Vec::new() }
    }
}

/// The supported TLS 1.2 cipher suites, by IANA name (used in config entries) and OpenSSL name.
pub const CIPHERS: [(&str, &str); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305"),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ECDHE-RSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
];

impl TlsRules {
    /// Reads the TLS settings for the connections that proxies accept, or for those that they open. Versions before TLS
    /// 1.2 and weak cipher suites are replaced or ignored, with a notice.
    #[must_use]
    pub fn read(direction: Option<&TlsDirection>, about: &str, notices: &mut Vec<Notice>) -> Self {
        let Some(direction) = direction else { return Self::default() };
        let min = version(&direction.tls_min_version, about, notices);
        let max = version(&direction.tls_max_version, about, notices).unwrap_or_default();
        let ciphers = ciphers(&direction.cipher_suites, about, notices);
        if ciphers.is_empty() && !direction.cipher_suites.is_empty() {
            // An empty list would allow all suites. No handshake of TLS 1.2 can have one of the listed ones.
            return Self::default();
        }
        let min = min.unwrap_or(max);
        Self { min, max: max.max(min), ciphers }
    }

    /// The rules for handshakes that satisfy both. If these contradict each other, only TLS 1.3 is allowed.
    pub(crate) fn and(self, other: Self) -> Self {
        let min = self.min.max(other.min);
        let max = self.max.min(other.max);
        if self.ciphers.is_empty() || other.ciphers.is_empty() {
            return Self { min, max: max.max(min), ciphers: [self.ciphers, other.ciphers].concat() };
        }
        let ciphers: Vec<_> = self.ciphers.into_iter().filter(|name| other.ciphers.contains(name)).collect();
        if ciphers.is_empty() { Self::default() } else { Self { min, max: max.max(min), ciphers } }
    }

    pub(super) fn shares_version(&self, other: &Self) -> bool {
        self.min.max(other.min) <= self.max.min(other.max)
    }

    /// Checks that proxies can restrict handshakes to these cipher suites.
    pub(crate) fn check_ciphers(names: &[String]) -> Result<(), String> {
        if let Some(name) = names.iter().find(|name| name.starts_with("TLS_AES_") || name.starts_with("TLS_CHACHA20_"))
        {
            return Err(format!("cannot contain {name}: the cipher suites of TLS 1.3 cannot be restricted"));
        }
        if !names.is_empty() && ciphers(names, "", &mut Vec::new()).is_empty() {
            return Err(format!("must contain one of {}", CIPHERS.map(|(iana, _)| iana).join(", ")));
        }
        Ok(())
    }
}

fn version(name: &str, about: &str, notices: &mut Vec<Notice>) -> Option<TlsVersion> {
    match name {
        "TLSv1_3" => Some(TlsVersion::V1_3),
        "TLSv1_2" => Some(TlsVersion::V1_2),
        "TLSv1_0" | "TLSv1_1" => {
            notices.push(Notice::new(about, format!("{name} is not supported; TLSv1_2 is used instead")));
            Some(TlsVersion::V1_2)
        }
        _ => None,
    }
}

fn ciphers(names: &[String], about: &str, notices: &mut Vec<Notice>) -> Vec<&'static str> {
    let mut known = Vec::new();
    for name in names {
        match CIPHERS.iter().find(|(iana, openssl)| name == iana || name == openssl) {
            Some((_, openssl)) => known.push(*openssl),
            None => notices.push(Notice::new(about, format!("cipher suite {name:?} is not supported and is ignored"))),
        }
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(min: &str, max: &str, ciphers: &[&str]) -> (TlsRules, usize) {
        let direction = TlsDirection {
            tls_min_version: min.into(),
            tls_max_version: max.into(),
            cipher_suites: ciphers.iter().map(|name| (*name).to_owned()).collect(),
        };
        let mut notices = Vec::new();
        let rules = TlsRules::read(Some(&direction), "mesh", &mut notices);
        (rules, notices.len())
    }

    #[test]
    fn the_default_is_the_newest_version_alone() {
        assert_eq!(TlsRules::read(None, "mesh", &mut Vec::new()), TlsRules::default());
        assert_eq!(read("", "", &[]).0, TlsRules::default());
        assert_eq!(read("TLS_AUTO", "TLS_AUTO", &[]).0, TlsRules::default());
    }

    #[test]
    fn versions_can_be_lowered_to_1_2_and_no_further() {
        let (rules, notices) = read("TLSv1_2", "", &[]);
        assert_eq!((rules.min, rules.max, notices), (TlsVersion::V1_2, TlsVersion::V1_3, 0));
        let (rules, notices) = read("", "TLSv1_2", &[]);
        assert_eq!((rules.min, rules.max, notices), (TlsVersion::V1_2, TlsVersion::V1_2, 0));
        let (rules, notices) = read("TLSv1_0", "TLSv1_1", &[]);
        assert_eq!((rules.min, rules.max, notices), (TlsVersion::V1_2, TlsVersion::V1_2, 2));
    }

    #[test]
    fn rules_that_no_handshake_of_tls_1_2_satisfies_allow_only_tls_1_3() {
        assert_eq!(read("TLSv1_2", "", &["TLS_ECDHE_ECDSA_WITH_AES_256_GCM"]).0, TlsRules::default());
        assert_eq!(read("TLSv1_3", "TLSv1_2", &[]).0, TlsRules::default());
        let with = |position: usize| read("TLSv1_2", "", &[CIPHERS[position].0]).0;
        assert_eq!(with(0).and(with(1)), TlsRules::default());
        assert_eq!(read("TLSv1_2", "", &[]).0.and(with(1)), with(1));
    }

    #[test]
    fn a_lower_maximum_shares_no_version_with_the_default() {
        let old = read("", "TLSv1_2", &[]).0;
        let both = read("TLSv1_2", "", &[]).0;
        assert!(!old.shares_version(&TlsRules::default()) && !TlsRules::default().shares_version(&old));
        assert!(old.shares_version(&both) && both.shares_version(&TlsRules::default()));
    }

    #[test]
    fn unknown_ciphers_are_left_out_with_a_notice() {
        let suites = ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_RSA_WITH_3DES_EDE_CBC_SHA"];
        let (rules, notices) = read("TLSv1_2", "TLSv1_2", &suites);
        assert_eq!((rules.ciphers, notices), (vec!["ECDHE-ECDSA-AES128-GCM-SHA256"], 1));
    }
}

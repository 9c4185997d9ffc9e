//! The host names in the config entries of gateways.

use std::net::Ipv6Addr;

/// The pattern that matches every host.
pub(crate) const ANY: &str = "*";

/// A text that is neither a host nor a pattern of hosts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a host name")]
pub struct InvalidHost {
    text: String,
}

/// The host in lower case and without a port: a name, a name after `*.`, an IP address, or `*`.
///
/// # Errors
/// The text is none of these. The message is shown to users.
pub fn parse(text: &str) -> Result<String, InvalidHost> {
    let host = match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => text,
    };

    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_ipv6 = bracketed.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
    if host == ANY || is_ipv6 || is_name(host.strip_prefix("*.").unwrap_or(host)) {
        Ok(host.to_ascii_lowercase())
    } else {
        Err(InvalidHost { text: text.to_owned() })
    }
}

/// Whether the text is a DNS name or an IPv4 address.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    text.len() <= 253 && text.split('.').all(|label| !label.is_empty() && label.bytes().all(is_plain))
}

/// Whether a parsed pattern matches a parsed host. `*.` stands for one or more labels.
pub(crate) fn matches(pattern: &str, host: &str) -> bool {
    pattern.strip_prefix('*').map_or(pattern == host, |suffix| host.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_case_are_not_part_of_a_host() {
        for (text, host) in
            [("Shop.test:8443", "shop.test"), ("*.a.test", "*.a.test"), ("[::1]:80", "[::1]"), ("*", "*")]
        {
            assert_eq!(parse(text).as_deref(), Ok(host));
        }
        for text in ["", "a..test", "a b", "a.test:http", "a.*.test", "::1", "a.test\n"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_wildcard_matches_whole_labels() {
        assert!(matches("*.a.test", "x.a.test") && matches("*.a.test", "x.y.a.test") && matches("*", "a.test"));
        assert!(!matches("*.a.test", "a.test") && !matches("*.a.test", "xa.test") && !matches("a.test", "x.a.test"));
    }
}

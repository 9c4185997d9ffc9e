//! The addresses at which clouds serve the credentials of a machine. Nobody else may lead a connection there.

use std::net::IpAddr;

/// Whether a metadata service may have this address. Most use a link-local IPv4 address, but not all.
#[must_use]
pub const fn contains(address: IpAddr) -> bool {
    match address.to_canonical() {
        // Alibaba Cloud, and Azure's WireServer.
        IpAddr::V4(ip) => ip.is_link_local() || matches!(ip.octets(), [100, 100, 100, 200] | [168, 63, 129, 16]),
        // AWS with the pod identities of EKS, Google Cloud, Oracle Cloud and Linode.
        IpAddr::V6(ip) => matches!(
            ip.segments(),
            [0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254 | 0x23]
                | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254]
                | [0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe]
                | [0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1]
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_private_addresses_are_not_included() {
        for text in ["169.254.0.9", "::ffff:169.254.0.9", "fd00:ec2::254", "fd20:ce::254", "100.100.100.200"] {
            assert!(contains(text.parse().unwrap()), "{text}");
        }
        for text in ["10.0.0.1", "fd00::254", "100.100.100.100"] {
            assert!(!contains(text.parse().unwrap()), "{text}");
        }
    }
}

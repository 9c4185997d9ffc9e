//! The server name with which a caller chooses an instance behind mesh gateways, and the gateway in front of it:
//!
//! ```text
//! <instance's selector>-<gateway's selector>.<labels>._via.<datacenter>.internal.<trust domain>
//! <instance's selector>-<gateway's selector>.<labels>.<partition>.<peer>._via.external.<trust domain>
//! ```
//!
//! A gateway has its endpoints on a hash ring, and a [`Selector`] is a number whose hash lies just before one of them.
//! Without its first label, the name is that of the cluster with the ring.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::LazyLock;

use twox_hash::XxHash64;

use crate::server_name::for_tls;

/// The client feature of a built-in proxy that can call and forward these names.
pub const FEATURE: &str = "weft.gateway_paths";

/// The namespace and the key in an endpoint's metadata that replace its address in hash tables.
pub const HASH_METADATA: &str = "envoy.lb";
pub const HASH_KEY: &str = "hash_key";

/// The text that is hashed is this address with the selector as its port, because Envoy 1.37 can hash no other filter state.
pub const HASHED_HOST: &str = "0.0.0.0:";

/// A regular expression whose groups are the two selectors and the cluster. The fourth group is any other server name.
pub const PATTERN: &str = "^([0-9]+)-([0-9]+)[.](.*_via[.].*)|^(.*)";

const MARKER: &str = "_via.";
const LONGEST_SELECTORS: &str = "65535-65535.";

/// All selectors, in the order of their hashes.
static BY_HASH: LazyLock<Vec<Selector>> = LazyLock::new(|| {
    let mut selectors = Vec::from_iter((1..=u16::MAX).map(Selector));
    selectors.sort_by_cached_key(|selector| selector.ring_hash());
    selectors
});

/// Identifies an instance or a gateway on the ring. Clusters of all versions must derive it in the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingKey(pub u64);

/// Selects the endpoint that follows its hash on a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector(u16);

/// The parts of such a server name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathName<'a> {
    pub instance: Selector,
    pub gateway: Selector,
    pub cluster: &'a str,
}

impl RingKey {
    #[must_use]
    pub fn of(node: &str, id: &str) -> Self {
        Self(XxHash64::oneshot(0, format!("{node} {id}").as_bytes()))
    }

    /// A key that depends on both, and looks unrelated to either.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self(XxHash64::oneshot(self.0, &other.0.to_le_bytes()))
    }

    /// The place of the endpoint on the ring.
    #[must_use]
    pub fn point(self) -> u64 {
        XxHash64::oneshot(0, format!("{self}_0").as_bytes())
    }

    /// The selector of this endpoint. If several endpoints have the same one, it selects the first on the ring.
    #[must_use]
    pub fn selector(self) -> Selector {
        let point = self.point();
        let following = BY_HASH.partition_point(|selector| selector.ring_hash() <= point);
        BY_HASH[(following + BY_HASH.len() - 1) % BY_HASH.len()]
    }
}

impl fmt::Display for RingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl FromStr for RingKey {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl Selector {
    #[must_use]
    pub fn ring_hash(self) -> u64 {
        XxHash64::oneshot(0, format!("{HASHED_HOST}{}", self.0).as_bytes())
    }
}

impl<'a> PathName<'a> {
    #[must_use]
    pub fn parse(server_name: &'a str) -> Option<Self> {
        let (selectors, cluster) = server_name.split_once('.')?;
        let (instance, gateway) = selectors.split_once('-')?;
        plain_cluster(cluster)?;
        Some(Self { instance: Selector(instance.parse().ok()?), gateway: Selector(gateway.parse().ok()?), cluster })
    }
}

impl fmt::Display for PathName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.{}", self.instance.0, self.gateway.0, self.cluster)
    }
}

/// The name of the cluster that has the endpoints of a server name, or of a whole domain, on a ring. `None` if a TLS
/// handshake could not carry it unchanged.
#[must_use]
pub fn ring_cluster(name: &str) -> Option<String> {
    let (labels, domain) = split_domain(name)?;
    let cluster = format!("{labels}{MARKER}{domain}").to_ascii_lowercase();
    let longest = format!("{LONGEST_SELECTORS}{cluster}");
    (for_tls(&longest) == longest).then_some(cluster)
}

/// The reverse of [`ring_cluster`].
#[must_use]
pub fn plain_cluster(ring_cluster: &str) -> Option<String> {
    let (labels, domain) = split_domain(ring_cluster)?;
    let labels = labels.strip_suffix(MARKER)?;
    (labels.is_empty() || labels.ends_with('.')).then(|| format!("{labels}{domain}"))
}

/// Splits a name before `<datacenter>.internal.<trust domain>` or `external.<trust domain>`.
fn split_domain(name: &str) -> Option<(&str, &str)> {
    let labels = match name.rsplit('.').nth(2)? {
        "internal" => 4,
        "external" => 3,
        _ => return None,
    };
    let dot = name.rmatch_indices('.').nth(labels - 1);
    Some(name.split_at(dot.map_or(0, |(position, _)| position + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_precedes_the_domain_by_which_older_gateways_forward() {
        for (plain, ring) in [
            ("v1.api.default.dc2.internal.x.consul", "v1.api.default._via.dc2.internal.x.consul"),
            ("api.default.default.east.external.x.consul", "api.default.default.east._via.external.x.consul"),
            ("dc2.internal.x.consul", "_via.dc2.internal.x.consul"),
            ("external.x.consul", "_via.external.x.consul"),
        ] {
            assert_eq!(ring_cluster(plain).as_deref(), Some(ring));
            assert_eq!(plain_cluster(ring).as_deref(), Some(plain));

            let name = PathName { instance: Selector(7), gateway: Selector(65535), cluster: ring };
            assert_eq!(PathName::parse(&name.to_string()), Some(name));
            assert_eq!(PathName::parse(&format!("7-8.{plain}")), None);
        }

        assert_eq!(ring_cluster("server.dc2.consul"), None);
        assert_eq!(ring_cluster("my api.default.dc2.internal.x.consul"), None);
    }

    #[test]
    fn a_selector_finds_its_endpoint_unless_another_has_the_same() {
        let keys = Vec::from_iter((0..1000).map(|number| RingKey::of("node", &number.to_string())));
        let points = Vec::from_iter(keys.iter().map(|key| (key.point(), *key)));

        let mut missed = 0;
        for key in keys {
            let hash = key.selector().ring_hash();
            let (_, found) = points.iter().min_by_key(|(point, _)| point.wrapping_sub(hash)).expect("there are keys");
            assert_eq!(found.selector(), key.selector());
            missed += usize::from(*found != key);
        }
        assert!(missed < 30, "{missed}");
    }
}

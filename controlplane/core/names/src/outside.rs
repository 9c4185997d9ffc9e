//! The rules for a transparent proxy's connections to hosts outside the mesh. The proxy enforces them, and the servers judge
//! reported connections with the same code.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::Network;

/// The key in the metadata of a filter chain, and of the text of its [`Rules`] there. The built-in proxy then connects through
/// [`CLUSTER`]. Earlier versions take the cluster of the chain, which closes connections unless the rules allow all.
pub const METADATA: &str = "weft.outside";
pub const CLUSTER: &str = "original-destination";

/// The key of further [`Rules`] beside [`METADATA`]: those for exact host names behind a terminating gateway. They have their
/// own key because version 0.3.0 would send these hosts a header of the PROXY protocol.
pub const GATEWAY_HOSTS: &str = "gateway_hosts";

/// The access log of these connections, and the tag of an entry with the name of the host.
pub const LOG: &str = "outside";
pub const HOST_TAG: &str = "host";

/// An address of a `Destination`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pattern {
    /// A network, or a single address.
    Network(Network),
    Host(String),
    /// The names with this end, which begins with a dot.
    Suffix(String),
}

/// What a connection says about its other end.
#[derive(Clone, Copy, Debug)]
pub struct Called<'a> {
    pub name: Option<&'a str>,
    pub address: Option<IpAddr>,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    pub pattern: Pattern,
    pub port: u16,
    pub is_allowed: bool,
    /// The end of the grant that allows it, in milliseconds since 1970.
    pub until: Option<u64>,
    /// The connections pass a terminating gateway. The proxy gets the name of its cluster. For a wildcard or a network, it
    /// sends a header of the PROXY protocol with the called address first.
    pub via: Option<String>,
}

/// The rules of one caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rules {
    pub list: Vec<Rule>,
    pub denies_others: bool,
}

/// A host name in lower case and without a last dot; `None` for any other text, also for an IP address.
#[must_use]
pub fn host_name(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // A resolver reads `2130706433` and `0x7f.1` as addresses.
    let is_number = |label: &str| label.starts_with("0x") || label.bytes().all(|byte| byte.is_ascii_digit());
    (name.len() <= 253 && name.split('.').all(is_label) && !name.rsplit('.').take(1).all(is_number)).then_some(name)
}

impl FromStr for Pattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self::Network(Network::around(address.to_canonical(), 128)));
        }

        // The written address differs from that of the network if it has host bits.
        if let Some(network) = Network::parse(text) {
            let written_address = text.split('/').next().and_then(|address| address.parse().ok());
            if written_address == Some(network.address()) {
                return Ok(Self::Network(network));
            }
        }

        let pattern = match text.strip_prefix("*.") {
            Some(parent) => host_name(parent).map(|parent| Self::Suffix(format!(".{parent}"))),
            None => host_name(text).map(Self::Host),
        };
        pattern.ok_or(
            "must be an IP address, a network without host bits, a host name, or a wildcard such as *.example.com",
        )
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(network) => network.fmt(f),
            Self::Host(name) => name.fmt(f),
            Self::Suffix(end) => write!(f, "*{end}"),
        }
    }
}

impl Pattern {
    /// How closely it matches, if it does: a host goes before the longest wildcard, and that before the longest prefix.
    #[must_use]
    pub fn closeness(&self, called: Called<'_>) -> Option<(u8, usize)> {
        match self {
            Self::Network(network) => {
                network.contains(called.address?.to_canonical()).then_some((0, network.bits() as usize))
            }
            Self::Suffix(end) => called.name?.ends_with(end).then_some((1, end.len())),
            Self::Host(name) => (called.name? == name).then_some((2, 0)),
        }
    }

    /// Whether it has all that another one of its kind has.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Network(outer), Self::Network(inner)) => {
                outer.bits() <= inner.bits() && outer.contains(inner.address())
            }
            (Self::Suffix(end), Self::Host(name) | Self::Suffix(name)) => name.ends_with(end),
            (Self::Network(_) | Self::Suffix(_) | Self::Host(_), _) => self == other,
        }
    }

    /// Whether it has more than one host.
    #[must_use]
    pub fn is_range(&self) -> bool {
        match self {
            Self::Network(network) => *network != Network::around(network.address(), 128),
            Self::Host(_) => false,
            Self::Suffix(_) => true,
        }
    }

    #[must_use]
    pub const fn is_name(&self) -> bool {
        !matches!(self, Self::Network(_))
    }
}

impl Rules {
    /// The rule that decides. Of equal ones, a deny does.
    #[must_use]
    pub fn deciding(&self, called: Called<'_>) -> Option<&Rule> {
        let matching = self.at(called.port).filter_map(|rule| Some((rule.pattern.closeness(called)?, rule)));
        matching.max_by_key(|(closeness, rule)| (*closeness, !rule.is_allowed)).map(|(_, rule)| rule)
    }

    #[must_use]
    pub fn allows(&self, called: Called<'_>) -> bool {
        self.deciding(called).map_or(!self.denies_others, |rule| rule.is_allowed)
    }

    /// Whether a connection without a name passes each proxy, whatever the names of the rules resolve to.
    #[must_use]
    pub fn allows_address(&self, address: IpAddr, port: u16) -> bool {
        let by_network = self.deciding(Called { name: None, address: Some(address), port });
        by_network.map_or_else(|| !self.denies_others && !self.denies_name(port), |rule| rule.is_allowed)
    }

    #[must_use]
    pub fn denies_name(&self, port: u16) -> bool {
        self.at(port).any(|rule| rule.pattern.is_name() && !rule.is_allowed)
    }

    #[must_use]
    pub fn allows_all(&self) -> bool {
        !self.denies_others
            && self.list.iter().all(|rule| rule.is_allowed && rule.until.is_none() && rule.via.is_none())
    }

    /// The rules of a proxy that cannot tell a terminating gateway the host.
    #[must_use]
    pub fn without_gateways(mut self) -> Self {
        self.list.iter_mut().for_each(|rule| rule.is_allowed &= rule.via.take().is_none());
        self
    }

    pub fn at(&self, port: u16) -> impl Iterator<Item = &Rule> {
        self.list.iter().filter(move |rule| rule.port == port)
    }

    /// The first end of a grant.
    #[must_use]
    pub fn next_end(&self) -> Option<u64> {
        self.list.iter().filter_map(|rule| rule.until).min()
    }

    /// The rules after the grants that have ended by this time.
    #[must_use]
    pub fn at_time(&self, now: u64) -> Self {
        let mut rules = self.clone();
        for rule in rules.list.iter_mut().filter(|rule| rule.until.is_some_and(|until| until <= now)) {
            rule.is_allowed = false;
            rule.until = None;
        }
        rules
    }

    /// The rules without the denies that change nothing, so that a caller does not get the destinations of all others.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        if self.denies_others {
            let allowed = Vec::from_iter(self.list.iter().filter(|rule| rule.is_allowed).cloned());
            let covers =
                |outer: &Pattern, inner: &Pattern| outer.contains(inner) || (!outer.is_name() && inner.is_name());
            let is_exception = |rule: &Rule| {
                allowed.iter().any(|other| other.port == rule.port && covers(&other.pattern, &rule.pattern))
            };
            self.list.retain(is_exception);
        }
        self
    }
}

/// `deny +*.example.com,443 -192.0.2.0/24,22`. The end of a grant follows its port, and a gateway follows `>`.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.denies_others { "deny" } else { "allow" })?;
        let sign = |rule: &Rule| if rule.is_allowed { '+' } else { '-' };
        self.list.iter().try_for_each(|rule| {
            write!(f, " {}{},{}", sign(rule), rule.pattern, rule.port)?;
            rule.until.map_or(Ok(()), |until| write!(f, ",{until}"))?;
            rule.via.as_ref().map_or(Ok(()), |via| write!(f, ">{via}"))
        })
    }
}

impl Rules {
    /// Parses the default action and the rules after it, separated by spaces. A rule is `+PATTERN,PORT[,UNTIL][>VIA]`, with
    /// `-` instead of `+` if it denies.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let rule = |word: &str| {
            let (word, via) = match word.split_once('>') {
                Some((word, via)) => (word, Some(via.to_owned())),
                None => (word, None),
            };
            let (pattern, rest) = word.strip_prefix(['+', '-'])?.split_once(',')?;
            let (port, until) = match rest.split_once(',') {
                Some((port, until)) => (port, Some(until.parse().ok()?)),
                None => (rest, None),
            };
            Some(Rule {
                pattern: pattern.parse().ok()?,
                port: port.parse().ok()?,
                is_allowed: word.starts_with('+'),
                until,
                via,
            })
        };

        let mut words = text.split(' ');
        let denies_others = words.next()? != "allow";
        let list = words.map(rule).collect::<Option<_>>()?;
        Some(Self { denies_others, list })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const RULES: [&str; 9] = [
        "+*.a.test,443",
        "-*.b.a.test,443",
        "+c.b.a.test,443",
        "-c.b.a.test,443",
        "+10.0.0.0/8,443",
        "-10.1.0.0/16,443",
        "-d.test,443",
        "+fd00::/8,443",
        "-e.test,22",
    ];

    fn called<'a>(name: &'a str, address: &str) -> Called<'a> {
        Called { name: Some(name).filter(|name| !name.is_empty()), address: address.parse().ok(), port: 443 }
    }

    #[test]
    fn the_closest_rule_decides() {
        let text = format!("deny {}", RULES.join(" "));
        let rules = Rules::parse(&text).unwrap();
        assert_eq!(rules.to_string(), text);
        for (name, address, is_allowed) in [
            ("x.y.a.test", "10.1.0.1", true),
            ("a.test", "192.0.2.1", false),
            ("xa.test", "192.0.2.1", false),
            ("x.b.a.test", "10.0.0.1", false),
            ("c.b.a.test", "10.0.0.1", false),
            ("other.test", "10.0.0.1", true),
            ("", "::ffff:10.1.0.1", false),
            ("", "fd00::1", true),
        ] {
            assert_eq!(rules.allows(called(name, address)), is_allowed, "{name} {address}");
        }
        assert!(!rules.allows(Called { port: 80, ..called("x.a.test", "10.0.0.1") }));
    }

    #[test]
    fn a_grant_ends() {
        let rules = Rules::parse("allow +a.test,443,9 +b.test,443,7").unwrap();
        assert_eq!((rules.next_end(), rules.allows_all()), (Some(7), false));
        assert_eq!(rules.at_time(7).to_string(), "allow +a.test,443,9 -b.test,443");
    }

    #[test]
    fn a_proxy_without_gateways_refuses_their_hosts() {
        let rules = Rules::parse("allow +*.a.test,443,9>a.b +b.test,443").unwrap();
        assert_eq!(rules.to_string(), "allow +*.a.test,443,9>a.b +b.test,443");
        assert_eq!(rules.without_gateways().to_string(), "allow -*.a.test,443,9 +b.test,443");
    }

    #[test]
    fn shortened_rules_decide_the_same() {
        for (chosen, default) in (0..1 << RULES.len()).flat_map(|bits| [(bits, "allow"), (bits, "deny")]) {
            let words = RULES.iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1).map(|(_, word)| *word);
            let rules = Rules::parse(&Vec::from_iter([default].into_iter().chain(words)).join(" ")).unwrap();
            let short = rules.clone().shortened();
            for name in ["", "x.a.test", "x.b.a.test", "c.b.a.test", "d.test"] {
                for address in ["10.0.0.1", "10.1.0.1", "192.0.2.1"] {
                    assert_eq!(short.allows(called(name, address)), rules.allows(called(name, address)), "{rules}");
                }
            }
        }
    }

    #[test]
    fn other_texts_are_no_patterns() {
        for text in [
            "",
            "*",
            "*.",
            "a.*.test",
            "*a.test",
            "a..test",
            "a b",
            "10.0.0.0/33",
            "0x7f.1",
            "2130706433",
            "a,b",
            "10.0.0.5/24",
            "10.0.0.1-10.0.0.9",
        ] {
            assert!(text.parse::<Pattern>().is_err(), "{text}");
        }
        assert_eq!("API.Test.".parse(), Ok(Pattern::Host("api.test".to_owned())));
    }
}

//! `ConsulVersion` and `EnvoyVersion` of an extension: constraints such as `>= 1.20, < 1.30`.

use crate::{CONSUL_VERSION, envoy};

type Version = [u32; 3];

/// More patch releases than any version of Envoy has had.
const PATCHES: u32 = 32;

/// Whether the constraints exclude the version of Consul that weft reports, or each supported version of Envoy. A constraint
/// that cannot be read excludes nothing.
pub(super) fn exclude_all(of_consul: &str, of_envoy: &str) -> bool {
    let minors = envoy::OLDEST.minor..=envoy::NEWEST.minor;
    let mut envoys = minors.flat_map(|minor| (0..PATCHES).map(move |patch| [envoy::NEWEST.major, minor, patch]));
    parse(CONSUL_VERSION).is_some_and(|(consul, _)| excludes(of_consul, consul))
        || envoys.all(|envoy| excludes(of_envoy, envoy))
}

fn excludes(constraints: &str, version: Version) -> bool {
    constraints.split(',').any(|constraint| allows(constraint, version) == Some(false))
}

fn allows(constraint: &str, version: Version) -> Option<bool> {
    let (operator, number) = constraint.split_at(constraint.find(|char: char| char.is_ascii_digit())?);
    let (bound, parts) = parse(number.trim())?;
    Some(match operator.trim_end_matches('v').trim() {
        "" | "=" => version == bound,
        "!=" => version != bound,
        "<" => version < bound,
        "<=" => version <= bound,
        ">" => version > bound,
        ">=" => version >= bound,
        "~>" => version >= bound && version[..parts - 1] == bound[..parts - 1],
        _ => return None,
    })
}

/// A version, and the number of its parts that the text has.
fn parse(text: &str) -> Option<(Version, usize)> {
    let mut version = [0; 3];
    for (position, part) in text.split('.').enumerate() {
        *version.get_mut(position)? = part.parse().ok()?;
    }
    Some((version, text.split('.').count()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_constraints_without_any_supported_version_exclude() {
        for (consul, envoy) in
            [("", "< 1.20"), ("< 1.16.0", ""), ("", ">= 1.20, <v1.30"), ("", "~> 1.25.0"), ("1.2", "> 1")]
        {
            assert!(exclude_all(consul, envoy), "{consul} {envoy}");
        }
        for (consul, envoy) in
            [("", ""), (">= 1.16", "~> 1.25"), ("", ">= 1.40.3"), ("new", "< 1.2.3.4"), ("", "!= 1.40")]
        {
            assert!(!exclude_all(consul, envoy), "{consul} {envoy}");
        }
    }
}

//! Tells a sick gateway from a sick instance, by which of a caller's paths are sick.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use weft_names::gateway_path::RingKey;

use super::Path;

/// A part of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    Instance,
    NearGateway,
    FarGateway,
}

impl Culprit {
    const fn on(self, path: &Path) -> Option<RingKey> {
        match self {
            Self::Instance => Some(path.instance),
            Self::NearGateway => path.near,
            Self::FarGateway => Some(path.far),
        }
    }
}

/// Judges one of the `sick` ones among `all` paths. Returns several parts if the paths do not tell which of them is sick.
#[must_use]
pub fn blame(path: &Path, all: &[Path], sick: &BTreeSet<SocketAddr>) -> Vec<Culprit> {
    let is_sick = |other: &&Path| sick.contains(&other.address);
    let shares = |other: &Path, part: Culprit| part.on(other) == part.on(path);

    // For a part that most of its paths find sick: by how many percent they are sick more often than the others.
    let suspicion = |part: Culprit| {
        let sick_percent = |passes: bool| {
            let paths = Vec::from_iter(all.iter().filter(|other| shares(other, part) == passes));
            (100 * paths.iter().copied().filter(is_sick).count()).checked_div(paths.len())
        };
        sick_percent(true).filter(|percent| *percent > 50)?.checked_sub(sick_percent(false)?)
    };

    let gateways = [Culprit::NearGateway, Culprit::FarGateway];
    let strongest = gateways.map(suspicion).into_iter().max().flatten();
    if strongest > suspicion(Culprit::Instance).max(Some(50)) {
        return gateways.into_iter().filter(|gateway| suspicion(*gateway) == strongest).collect();
    }

    // A caller with few calls notices only some paths of a sick gateway.
    let is_only_instance = all.iter().all(|other| is_sick(&other) == shares(other, Culprit::Instance));
    let explains_all = |gateway: &Culprit| {
        all.iter().filter(is_sick).all(|other| shares(other, *gateway))
            && !all.iter().all(|other| shares(other, *gateway))
    };

    let mut culprits = vec![Culprit::Instance];
    if !is_only_instance {
        culprits.extend(gateways.into_iter().filter(explains_all));
    }
    culprits
}

#[cfg(test)]
mod tests {
    use super::Culprit::{FarGateway, Instance, NearGateway};
    use super::*;

    /// Each path has the numbers of its instance, its near gateway and its far gateway.
    fn culprit(paths: &[[u64; 3]], sick: &[usize]) -> Vec<Culprit> {
        let path = |(&[instance, near, far], number): (&[u64; 3], u16)| Path {
            address: ([239, 0, 0, 1], number).into(),
            instance: RingKey(instance),
            near: Some(RingKey(near)),
            far: RingKey(far),
            gateway: ([127, 0, 0, 1], 1).into(),
            locality: None,
            server_name: String::new(),
            weight: 1,
            session_key: RingKey::default(),
        };
        let all = Vec::from_iter(paths.iter().zip(0..).map(path));
        blame(&all[sick[0]], &all, &sick.iter().map(|position| all[*position].address).collect())
    }

    #[test]
    fn the_part_that_the_sick_paths_share_is_blamed() {
        let crossed = [[1, 1, 1], [1, 2, 2], [2, 1, 2], [2, 2, 1], [3, 1, 1], [3, 2, 2]];
        assert_eq!(culprit(&crossed, &[0, 1]), [Instance]);
        assert_eq!(culprit(&crossed, &[0, 1, 2, 3]), [Instance]);
        assert_eq!(culprit(&crossed, &[0, 1, 2, 3, 4, 5]), [Instance]);
        assert_eq!(culprit(&crossed, &[0, 2, 4]), [NearGateway]);
        assert_eq!(culprit(&crossed, &[0, 3, 4]), [FarGateway]);

        assert_eq!(culprit(&crossed[..2], &[0]), [NearGateway, FarGateway]);
        assert_eq!(culprit(&[[1, 1, 1], [2, 1, 1]], &[0]), [Instance]);
    }

    #[test]
    fn an_instance_is_not_blamed_alone_for_what_a_gateway_explains_too() {
        let one_near = [[1, 1, 1], [1, 1, 2], [2, 1, 1], [2, 1, 2], [3, 1, 1], [3, 1, 2]];
        assert_eq!(culprit(&one_near, &[0]), [Instance, FarGateway]);

        let single_paths = [[1, 1, 1], [2, 1, 1], [3, 1, 1], [4, 1, 2], [5, 1, 2]];
        assert_eq!(culprit(&single_paths, &[0]), [Instance]);
        assert_eq!(culprit(&single_paths, &[0, 1]), [Instance, FarGateway]);
        assert_eq!(culprit(&single_paths, &[0, 3]), [Instance]);
    }
}

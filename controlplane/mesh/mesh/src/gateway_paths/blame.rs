//! Tells a sick gateway from a sick instance, by which of a caller's paths are sick.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use weft_names::gateway_path::RingKey;

use super::Path;

/// The part of a path that best explains its symptom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    Instance,
    NearGateway,
    FarGateway,
    /// All paths that pass one of the two gateways also pass the other.
    EitherGateway,
}

/// Judges one of the `sick` ones among `all` paths.
#[must_use]
pub fn blame(path: &Path, all: &[Path], sick: &BTreeSet<SocketAddr>) -> Culprit {
    // For a part that most of its paths find sick: by how many percent they are sick more often than the others.
    let suspicion = |part: fn(&Path) -> Option<RingKey>| {
        let sick_percent = |passes: bool| {
            let paths = Vec::from_iter(all.iter().filter(|other| (part(other) == part(path)) == passes));
            (100 * paths.iter().filter(|other| sick.contains(&other.address)).count()).checked_div(paths.len())
        };
        sick_percent(true).filter(|percent| *percent > 50)?.checked_sub(sick_percent(false)?)
    };

    let instance = suspicion(|path| Some(path.instance)).unwrap_or_default();
    let near = suspicion(|path| path.near).unwrap_or_default();
    let far = suspicion(|path| Some(path.far)).unwrap_or_default();

    if near.max(far) <= instance.max(50) {
        Culprit::Instance
    } else if near == far {
        Culprit::EitherGateway
    } else if near > far {
        Culprit::NearGateway
    } else {
        Culprit::FarGateway
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each path has the numbers of its instance, its near gateway and its far gateway.
    fn culprit(paths: &[[u64; 3]], sick: &[usize]) -> Culprit {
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
        assert_eq!(culprit(&crossed, &[0]), Culprit::Instance);
        assert_eq!(culprit(&crossed, &[0, 1]), Culprit::Instance);
        assert_eq!(culprit(&crossed, &[0, 1, 2, 3]), Culprit::Instance);
        assert_eq!(culprit(&crossed, &[0, 1, 2, 3, 4, 5]), Culprit::Instance);
        assert_eq!(culprit(&crossed, &[0, 2, 4]), Culprit::NearGateway);
        assert_eq!(culprit(&crossed, &[0, 3, 4]), Culprit::FarGateway);

        assert_eq!(culprit(&crossed[..2], &[0]), Culprit::EitherGateway);
        assert_eq!(culprit(&[[1, 1, 1], [2, 1, 1]], &[0]), Culprit::Instance);
    }
}

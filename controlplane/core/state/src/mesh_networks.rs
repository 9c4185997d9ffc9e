//! Short lists of networks with all addresses of the mesh. A transparent proxy forwards a call to any other address
//! without asking a server. Each change of a list goes to all proxies that have it.

use std::net::IpAddr;

use imbl::OrdMap;
use weft_model::TransparentTopic;
use weft_names::Network;

/// The number of networks above which the next wider ones are listed.
const LISTED_MAX: usize = 256;

/// The lengths of the prefixes of IPv4 and IPv6, from narrow to wide.
const WIDTHS: [[u32; 2]; 4] = [[32, 128], [24, 64], [16, 48], [8, 0]];

/// An address of the mesh.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Member {
    /// That of a machine, which seldom joins or leaves.
    Machine(IpAddr),
    /// That of a pod or a container. It stands for the range of its node.
    Pod(IpAddr),
    /// An assigned virtual IP. Kubernetes draws these at random from a wide range.
    Assigned(IpAddr),
}

impl Member {
    pub(crate) const fn address(self) -> IpAddr {
        let (Self::Machine(address) | Self::Pod(address) | Self::Assigned(address)) = self;
        address
    }

    fn network(self, width: usize) -> Network {
        let width = width.max(match self {
            Self::Machine(_) => 0,
            Self::Pod(_) => 1,
            Self::Assigned(_) => 2,
        });
        Network::around(self.address(), WIDTHS[width][usize::from(self.address().is_ipv6())])
    }
}

/// The number of members in each network, for each of the [`WIDTHS`].
#[derive(Clone, Debug, Default)]
pub(crate) struct MeshNetworks([OrdMap<Network, usize>; WIDTHS.len()]);

impl MeshNetworks {
    /// The widest networks, or the narrowest ones that are few enough.
    pub(crate) fn listed(&self, is_narrow: bool) -> &OrdMap<Network, usize> {
        let narrow = self.0.iter().find(|counts| is_narrow && counts.len() <= LISTED_MAX);
        narrow.unwrap_or(&self.0[WIDTHS.len() - 1])
    }

    pub(crate) const fn topic(is_narrow: bool) -> TransparentTopic {
        if is_narrow { TransparentTopic::NarrowNetworks } else { TransparentTopic::Networks }
    }

    /// Returns the topics of the lists that have changed.
    pub(crate) fn update(&mut self, removed: &[Member], added: &[Member]) -> Vec<TransparentTopic> {
        if removed.is_empty() && added.is_empty() {
            return Vec::new();
        }
        let before = self.clone();
        for (width, counts) in self.0.iter_mut().enumerate() {
            added.iter().for_each(|member| *counts.entry(member.network(width)).or_default() += 1);
            for network in removed.iter().map(|member| member.network(width)) {
                if let Some(count @ 2..) = counts.remove(&network) {
                    counts.insert(network, count - 1);
                }
            }
        }
        let differs = |is_narrow: &bool| !before.listed(*is_narrow).keys().eq(self.listed(*is_narrow).keys());
        [false, true].into_iter().filter(differs).map(Self::topic).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_names_machines_until_there_are_too_many() {
        let text = |all: &MeshNetworks| Vec::from_iter(all.listed(true).keys().map(Network::to_string)).join(" ");
        let mut all = MeshNetworks::default();
        let ip = |text: &str| text.parse().unwrap();
        let few = [Member::Machine(ip("10.0.0.7")), Member::Pod(ip("10.244.1.9")), Member::Machine(ip("fd00::7"))];
        assert_eq!(all.update(&[], &few), [false, true].map(MeshNetworks::topic));
        assert_eq!(all.update(&few[1..2], &[Member::Pod(ip("10.244.1.10"))]), []);
        assert_eq!(text(&all), "10.0.0.7/32 10.244.1.0/24 fd00::7/128");
        let many = Vec::from_iter((0..=255).map(|last| Member::Machine([10, 0, 1, last].into())));
        assert_eq!(all.update(&[], &many), [TransparentTopic::NarrowNetworks]);
        assert_eq!(text(&all), "10.0.0.0/24 10.0.1.0/24 10.244.1.0/24 fd00::/64");
        assert_eq!(all.update(&[], &[Member::Machine(ip("10.0.0.8"))]), []);
        assert_eq!(all.update(&many, &[]), [TransparentTopic::NarrowNetworks]);
        assert_eq!(text(&all), "10.0.0.7/32 10.0.0.8/32 10.244.1.0/24 fd00::7/128");
    }
}

//! Finds out which features of nftables a machine lacks. `nft --check` lets the kernel test a rule without applying it.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::OnceLock;

use weft_client::failure::Failure;
use weft_nftables::Statement::{
    Accept, CopyToLoopback, DnatToPort, DnatToSource, RedirectToPort, RejectWithReset, SaveMark, SetConntrackZone,
    SetLabel, Tproxy,
};
use weft_nftables::{
    Cgroup, Chain, Conntrack, Family, Hook, IpVersion, Label, Priority, Script, Table, TableId, packets,
};

/// Something that rules need of the kernel or of `nft`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Conntrack,
    Nat,
    DualStackNat,
    Redirect,
    Reject,
    Fib,
    Zones,
    Labels,
    Socket,
    Dup(IpVersion),
    Cgroups,
    Tproxy,
    Bridge,
}

impl Feature {
    const fn description(self) -> &'static str {
        match self {
            Self::Conntrack => "connection tracking (the kernel module nft_ct)",
            Self::Nat => "address translation (the kernel modules nft_nat and nft_chain_nat)",
            Self::DualStackNat => "port translation in inet tables (Linux 5.2 and nft 1.0)",
            Self::Redirect => "redirection (the kernel module nft_redir)",
            Self::Reject => "the statement reject (the kernel module nft_reject_inet)",
            Self::Fib => "the expression fib (the kernel module nft_fib_inet)",
            Self::Zones => "conntrack zones (CONFIG_NF_CONNTRACK_ZONES)",
            Self::Labels => "conntrack labels and marks (CONFIG_NF_CONNTRACK_LABELS and CONFIG_NF_CONNTRACK_MARK)",
            Self::Socket => "the expression socket (the kernel module nft_socket)",
            Self::Dup(IpVersion::V4) => "the statement dup (the kernel module nft_dup_ipv4)",
            Self::Dup(IpVersion::V6) => "the statement dup for IPv6 (the kernel module nft_dup_ipv6)",
            Self::Cgroups => {
                "matching of cgroups, for a slice as an owner (Linux 5.13 and the kernel module nft_socket)"
            }
            Self::Tproxy => "TPROXY (the kernel module nft_tproxy)",
            Self::Bridge => "tables for bridges, for containers as owners (CONFIG_NF_TABLES_BRIDGE)",
        }
    }

    /// Tests one rule that uses the feature.
    fn is_available(self) -> bool {
        let filter = Chain::filter("test", Hook::Prerouting, Priority::Raw);
        let nat = Chain::nat("test", Hook::Output, Priority::DNAT);
        let tcp = packets().tcp();

        let (family, mut chain, rule) = match self {
            Self::Conntrack => (Family::Ip, filter, tcp.conntrack(Conntrack::Reply).then(Accept)),
            Self::Nat => (Family::Ip, nat, tcp.then(DnatToSource(IpVersion::V4))),
            Self::DualStackNat => (Family::Inet, nat, tcp.then(DnatToPort(1))),
            Self::Redirect => (Family::Ip, nat, tcp.then(RedirectToPort(1))),
            Self::Reject => (Family::Inet, Chain::regular("test"), tcp.then(RejectWithReset)),
            Self::Fib => (Family::Inet, filter, tcp.local_daddr().then(Accept)),
            Self::Zones => (Family::Ip, filter, tcp.then(SetConntrackZone(1))),
            Self::Labels => (Family::Ip, filter, tcp.then(SetLabel(Label(1))).then(SaveMark)),
            Self::Socket => (Family::Ip, filter, tcp.with_socket().then(Accept)),
            Self::Dup(IpVersion::V4) => (Family::Ip, filter, tcp.then(CopyToLoopback(IpVersion::V4))),
            Self::Dup(IpVersion::V6) => (Family::Ip6, filter, tcp.then(CopyToLoopback(IpVersion::V6))),
            Self::Cgroups => {
                let Some(root) = Cgroup::new(1, ".".to_owned()) else { return false };
                (Family::Ip, filter, tcp.cgroup(root).then(Accept))
            }
            Self::Bridge => {
                (Family::Bridge, Chain::filter("test", Hook::Prerouting, Priority::FILTER), tcp.then(Accept))
            }
            Self::Tproxy => (Family::Ip, filter, tcp.then(Tproxy((Ipv4Addr::LOCALHOST, 1).into()))),
        };
        chain.add(rule);
        check(family, vec![chain]).is_ok()
    }
}

/// Fails with the names of the features that this machine lacks.
pub fn require(features: &[Feature]) -> Result<(), Failure> {
    if let Err(error) = check(Family::Ip, Vec::new()) {
        return Err(Failure::new(format!("this needs root, the program nft and the kernel module nf_tables: {error}")));
    }

    let missing = features.iter().filter(|feature| !feature.is_available());
    let missing: Vec<_> = missing.map(|feature| feature.description()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("this machine's kernel or nft lacks {}", missing.join("; "))))
}

/// Adds the missing features to an error of `nft`, which says only "No such file or directory" about them.
pub fn explain(error: Failure, features: &[Feature]) -> Failure {
    match require(features) {
        Ok(()) => error,
        Err(missing) => Failure::new(format!("{missing}\n{error}")),
    }
}

/// Whether nftables works, but without [`Feature::Fib`]. A process asks the kernel only once.
pub fn lacks_fib() -> bool {
    static LACKS_FIB: OnceLock<bool> = OnceLock::new();
    *LACKS_FIB.get_or_init(|| !Feature::Fib.is_available() && Feature::Conntrack.is_available())
}

fn check(family: Family, chains: Vec<Chain>) -> Result<String, Failure> {
    let mut script = Script::default();
    script.add_table(Table::new(TableId { family, name: "weft_features" }, chains));
    super::run(Command::new("nft").args(["--check", "-f", "-"]), &script.to_string())
}

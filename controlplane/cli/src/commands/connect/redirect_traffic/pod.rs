//! The rules that the agent of the CNI plugin writes for a pod.

use std::net::Ipv4Addr;

use clap::{Args as _, FromArgMatches as _};
use weft_client::failure::Failure;
use weft_launcher::nftables::TABLE;

use super::RedirectTraffic;

impl RedirectTraffic {
    /// Parses the flags in a pod. Its author has fewer rights than the agent, so they may only describe rules.
    pub(crate) fn of_pod(flags: &[String]) -> Result<Self, Failure> {
        let matches =
            Self::augment_args(clap::Command::new("redirect-traffic").no_binary_name(true)).try_get_matches_from(flags);
        let command = matches.and_then(|matches| Self::from_arg_matches(&matches)).map_err(Failure::new)?;
        if command.netns.is_some() || command.proxy_id.is_some() || command.remove {
            return Err(Failure::new("a pod cannot use --netns, --proxy-id and --remove"));
        }
        command.with_flags(None).map(|_| command)
    }

    /// Writes the rules, and one that redirects `test_address` to 127.0.0.1. Existing rules stay: otherwise an application
    /// could get those of another pod by pretending to be that pod.
    pub(crate) fn write_once(&self, test_address: Ipv4Addr) -> Result<(), Failure> {
        if self.run_with("nft", &["list", "table", "ip", TABLE], None).is_ok() {
            return Ok(());
        }
        self.run_with("nft", &["-f", "-"], Some(&self.script(test_address)?))
    }

    /// The script for these rules.
    pub(crate) fn script(&self, test_address: Ipv4Addr) -> Result<String, Failure> {
        Ok(self.with_flags(None)?.script()
            + &format!("insert rule ip {TABLE} outbound ip daddr {test_address} redirect\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::RedirectTraffic;

    #[test]
    fn the_flags_of_a_pod_only_describe_rules() {
        let is_valid = |flag| {
            RedirectTraffic::of_pod(&["--proxy-uid=1", "--proxy-inbound-port=2", flag].map(str::to_owned)).is_ok()
        };
        assert!(is_valid("--exclude-outbound-cidr=10.0.0.0/8"));
        for flag in ["--netns=other", "--proxy-id=web", "--remove", "--exclude-outbound-cidr=10.0.0.0/8 }"] {
            assert!(!is_valid(flag), "{flag}");
        }
    }
}

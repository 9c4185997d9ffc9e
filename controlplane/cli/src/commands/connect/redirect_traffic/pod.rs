//! The rules that the agent of the CNI plugin writes for a pod.

use std::net::Ipv4Addr;

use clap::{Args as _, FromArgMatches as _};
use weft_client::failure::Failure;
use weft_launcher::nftables::features;
use weft_nftables::{Script, TableId};

use super::RedirectTraffic;

impl RedirectTraffic {
    /// Parses and validates the flags in a pod. Its author has fewer rights than the agent, so they may only describe rules.
    pub(crate) fn of_pod(flags: &[String]) -> Result<Self, Failure> {
        let parser = Self::augment_args(clap::Command::new("redirect-traffic").no_binary_name(true));
        let matches = parser.try_get_matches_from(flags).map_err(Failure::new)?;
        let command = Self::from_arg_matches(&matches).map_err(Failure::new)?;

        if command.netns.is_some() || command.proxy_id.is_some() || command.remove {
            return Err(Failure::new("a pod cannot use --netns, --proxy-id and --remove"));
        }
        command.redirection_from_flags()?;
        Ok(command)
    }

    /// Applies [`Self::script`] unless the pod already has rules. If they could be replaced, an application could get the
    /// rules of another pod by pretending to be that pod.
    pub(crate) fn write_once(&self, test_address: Ipv4Addr) -> Result<(), Failure> {
        let has_rules = self.execute("nft", &["list", "table", "ip", TableId::REDIRECT_IPV4.name]).is_ok();
        if has_rules {
            return Ok(());
        }

        let redirection = self.redirection_from_flags()?;
        self.apply(&redirection.pod_script(test_address))
            .map_err(|error| features::explain(error, &redirection.features()))
    }

    /// The pod's rules, including one that redirects `test_address` to 127.0.0.1.
    pub(crate) fn script(&self, test_address: Ipv4Addr) -> Result<Script, Failure> {
        Ok(self.redirection_from_flags()?.pod_script(test_address))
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

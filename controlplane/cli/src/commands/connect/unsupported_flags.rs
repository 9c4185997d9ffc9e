//! The flags of Consul's `connect` that weft does not support, and the reasons.

use weft_client::failure::Failure;

use super::gateway::GatewayFlags;

const UNREGISTERED: &str =
    "a proxy is configured by its registration: register the service with a sidecar, and give --sidecar-for ID";

/// Flags with which Consul's built-in proxy runs without a registration.
#[derive(Debug, clap::Args)]
pub(super) struct UnregisteredFlags {
    #[arg(long, hide = true)]
    service_addr: Option<String>,
    #[arg(long, hide = true)]
    listen: Option<String>,
    #[arg(long, hide = true)]
    upstream: Vec<String>,
    #[arg(long, hide = true)]
    register_id: Option<String>,
}

impl UnregisteredFlags {
    /// Returns an error if a flag for a proxy without a registration is given.
    pub(super) fn refuse(&self, gateway: &GatewayFlags) -> Result<(), Failure> {
        let given = [
            ("--service-addr", self.service_addr.is_some()),
            ("--listen", self.listen.is_some()),
            ("--upstream", !self.upstream.is_empty()),
            ("--register-id", self.register_id.is_some()),
        ];
        let given = given.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag));
        match gateway.flag_of_builtin_proxy().or(given) {
            Some(flag) => Err(Failure::new(format!("{flag}: {UNREGISTERED}"))),
            None => Ok(()),
        }
    }
}

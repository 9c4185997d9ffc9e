//! The flags of Consul's `connect` that weft does not support, and the reasons.

use crate::failure::Failure;

const UNREGISTERED: &str =
    "a proxy is configured by its registration: register the service with a sidecar, and give --sidecar-for ID";

/// Flags with which Consul's built-in proxy runs without a registration.
#[derive(Debug, clap::Args)]
pub(super) struct UnregisteredFlags {
    #[arg(long, hide = true)]
    service: Option<String>,
    #[arg(long, hide = true)]
    service_addr: Option<String>,
    #[arg(long, hide = true)]
    listen: Option<String>,
    #[arg(long, hide = true)]
    upstream: Vec<String>,
    #[arg(long, hide = true)]
    register: bool,
    #[arg(long, hide = true)]
    register_id: Option<String>,
}

impl UnregisteredFlags {
    /// Returns an error if a flag for a proxy without a registration is given.
    pub(super) fn refuse(&self) -> Result<(), Failure> {
        let given = [
            ("--service", self.service.is_some()),
            ("--service-addr", self.service_addr.is_some()),
            ("--listen", self.listen.is_some()),
            ("--upstream", !self.upstream.is_empty()),
            ("--register", self.register),
            ("--register-id", self.register_id.is_some()),
        ];
        match given.iter().find(|(_, is_given)| *is_given) {
            Some((flag, _)) => Err(Failure::new(format!("{flag}: {UNREGISTERED}"))),
            None => Ok(()),
        }
    }
}

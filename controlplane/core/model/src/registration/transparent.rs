//! The agent's setting `transparent_sidecars`: what each sidecar needs on a machine that `weft transparent` manages.

use crate::ServiceId;
use crate::catalog::{ConfigKey, ProxyMode, Service, ServiceKind, TransparentProxy, is_same_setting};
use crate::discovery_chain::digest;
use crate::settings::{
    CALLER_ADDRESS, CallerAddress, DIRECT_CALLS, DirectCalls, Networks, SettingValue as _, TRANSPARENT_NETWORKS,
};

/// The key in the metadata of a sidecar that lists the settings which it has from the agent, separated by commas.
pub const DEFAULTS_META: &str = "weft-transparent-defaults";

/// The key in the metadata of a sidecar whose machine reports a [`MachineFault`].
pub const RULES_META: &str = "weft-transparent-rules";

/// The key in the metadata of a sidecar that lists the ports on which its application does not listen, separated by commas.
pub const CLOSED_PORTS_META: &str = "weft-closed-ports";

pub const BIND_ADDRESS: &str = ConfigKey::BindAddress.as_str();
const MODE: &str = "mode";
const PORT: &str = "outbound_listener_port";

/// The number of ports from 15001 on among which each sidecar gets one for redirected connections.
pub const PORTS: u16 = 999;

/// The node has none of the [`PORTS`] left for the sidecar with this ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the transparent sidecar {0} gets no outbound listener port, because ports 15001 to 15999 are all in use on its \
     node: set proxy.transparent_proxy.outbound_listener_port to a free port"
)]
pub struct NoFreePort(pub ServiceId);

/// Makes a sidecar transparent, unless its mode is `direct`, and gives it the settings that it lacks for that.
/// `is_used` tells whether another service of the node has a port.
///
/// # Errors
/// The sidecar needs a port, and all are in use. It is then incomplete, and must not be registered.
pub fn add_defaults(sidecar: &mut Service, has_ipv6: bool, is_used: &dyn Fn(u16) -> bool) -> Result<(), NoFreePort> {
    let is_new = sidecar.kind == ServiceKind::ConnectProxy && !sidecar.meta.contains_key(DEFAULTS_META);
    let Some(proxy) = sidecar.proxy.as_mut() else { return Ok(()) };
    if !is_new || proxy.mode == ProxyMode::Direct {
        return Ok(());
    }

    let mut added = Vec::new();
    if !proxy.is_transparent() {
        proxy.mode = ProxyMode::Transparent;
        added.push(MODE);
    }

    let settings = proxy.transparent_proxy.get_or_insert_default();
    if settings.outbound_listener_port == 0 {
        // The ID chooses the port, so that it stays the same, and concurrent registrations get different ones.
        let first = u16::from_str_radix(&digest(sidecar.id.as_str())[4..], 16).unwrap_or_default() % PORTS;
        let mut ports = (first..first + PORTS).map(|offset| TransparentProxy::PORT + offset % PORTS);
        settings.outbound_listener_port =
            ports.find(|port| !is_used(*port)).ok_or_else(|| NoFreePort(sidecar.id.clone()))?;
        added.push(PORT);
    }

    let defaults = [
        (CALLER_ADDRESS.about.key, CallerAddress::Original.to_json()),
        (DIRECT_CALLS.about.key, DirectCalls::On.to_json()),
        (ConfigKey::ListenIpv6.as_str(), has_ipv6.into()),
        (TRANSPARENT_NETWORKS.about.key, Networks::Narrow.to_json()),
        (BIND_ADDRESS, "0.0.0.0".into()),
    ];
    for (key, value) in defaults {
        if !proxy.config.keys().any(|written| is_same_setting(written, key)) {
            proxy.config.insert(key.to_owned(), value);
            added.push(key);
        }
    }

    // Record what was added, so that `remove_defaults` leaves the user's own settings alone.
    sidecar.meta.insert(DEFAULTS_META.to_owned(), added.join(","));
    Ok(())
}

/// Whether a sidecar has a setting from [`add_defaults`].
#[must_use]
pub fn has_default(sidecar: &Service, key: &str) -> bool {
    sidecar.meta.get(DEFAULTS_META).is_some_and(|added| added.split(',').any(|added_key| added_key == key))
}

/// Takes the settings of [`add_defaults`] back.
pub fn remove_defaults(sidecar: &mut Service) {
    let Some(added) = sidecar.meta.remove(DEFAULTS_META) else { return };
    let Some(proxy) = &mut sidecar.proxy else { return };
    sidecar.meta.remove(RULES_META);
    sidecar.meta.remove(CLOSED_PORTS_META);

    for key in added.split(',') {
        match key {
            MODE => proxy.mode = ProxyMode::Default,
            PORT => {
                if let Some(settings) = &mut proxy.transparent_proxy {
                    settings.outbound_listener_port = 0;
                }
            }
            key => drop(proxy.config.shift_remove(key)),
        }
    }
    proxy.transparent_proxy.take_if(|settings| *settings == TransparentProxy::default());
}

/// Why a service of a transparent machine is not in the mesh, or recently was not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineFault {
    Restored,
    Missing,
    Bypassed,
    ProxyDown,
    NoIdentity,
    Unverified,
    FirewallBypassed,
    SourceLost,
}

impl MachineFault {
    /// The fault in a sidecar's metadata. One of a later version counts as [`Self::Missing`].
    #[must_use]
    pub fn of(sidecar: &Service) -> Option<Self> {
        sidecar.proxy.as_ref().filter(|proxy| proxy.is_transparent())?;
        let value = sidecar.meta.get(RULES_META)?;
        let others = [
            Self::Restored,
            Self::Bypassed,
            Self::ProxyDown,
            Self::NoIdentity,
            Self::Unverified,
            Self::SourceLost,
            Self::FirewallBypassed,
        ];
        Some(others.into_iter().find(|fault| fault.as_str() == value.as_str()).unwrap_or(Self::Missing))
    }

    /// The value in the metadata.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restored => "restored",
            Self::Missing => "missing",
            Self::Bypassed => "bypassed",
            Self::ProxyDown => "proxy-down",
            Self::NoIdentity => "no-identity",
            Self::Unverified => "unverified",
            Self::FirewallBypassed => "firewall-bypassed",
            Self::SourceLost => "source-lost",
        }
    }

    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Restored => {
                "somebody has removed the rules of nftables in the last 15 minutes, and weft has written them again"
            }
            Self::Missing => {
                "the rules of nftables are not in force for it, so the application may be reachable without mutual TLS"
            }
            Self::Bypassed => "a probe without a certificate has bypassed its proxy",
            Self::ProxyDown => "its proxy does not listen, so the service is either unreachable or unprotected",
            Self::NoIdentity => "the calls of its processes are not redirected to its proxy",
            Self::Unverified => "the machine cannot verify that the service is protected",
            Self::SourceLost => "its application binds a source address, which Envoy does not keep",
            Self::FirewallBypassed => {
                "its redirected connections bypass a rule of the firewall, which `weft transparent status` names"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Proxy;

    fn sidecar(proxy: Proxy) -> Service {
        Service { id: "a".into(), kind: ServiceKind::ConnectProxy, proxy: Some(proxy.into()), ..Service::default() }
    }

    #[test]
    fn the_defaults_keep_own_settings_and_can_be_taken_back() {
        let config = [CALLER_ADDRESS.entry(CallerAddress::Proxy)].into_iter().collect();
        let own = sidecar(Proxy { config, ..Proxy::default() });
        let port = |sidecar: &Service| sidecar.proxy.as_ref().unwrap().transparent_proxy.as_ref().unwrap().port();
        let mut first = own.clone();
        let mut second = own.clone();
        add_defaults(&mut first, true, &|_| false).unwrap();
        add_defaults(&mut second, true, &|other| other == port(&first)).unwrap();
        assert!((15001..16000).contains(&port(&first)) && port(&first) != port(&second));
        let proxy = first.proxy.clone().unwrap();
        assert!(
            proxy.is_transparent()
                && proxy.config[CALLER_ADDRESS.about.key] == "proxy"
                && proxy.config[DIRECT_CALLS.about.key] == true
        );
        remove_defaults(&mut first);
        assert_eq!(first, own);
    }

    #[test]
    fn a_sidecar_gets_the_last_free_port_and_then_needs_its_own() {
        for free in [15001, 15999] {
            let mut last = sidecar(Proxy::default());
            add_defaults(&mut last, true, &|port| port != free).unwrap();
            assert_eq!(last.proxy.as_ref().unwrap().transparent_proxy.as_ref().unwrap().outbound_listener_port, free);
        }
        assert_eq!(add_defaults(&mut sidecar(Proxy::default()), true, &|_| true), Err(NoFreePort("a".into())));

        let mut explicit = Proxy::default();
        explicit.transparent_proxy.get_or_insert_default().outbound_listener_port = 16000;
        assert_eq!(add_defaults(&mut sidecar(explicit), true, &|_| true), Ok(()));
    }

    #[test]
    fn a_direct_sidecar_stays_direct() {
        let own = sidecar(Proxy { mode: ProxyMode::Direct, ..Proxy::default() });
        let mut same = own.clone();
        add_defaults(&mut same, true, &|_| false).unwrap();
        assert_eq!(same, own);
    }
}

//! The sidecars that are registered with the agent, as far as the rules of the machine need them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use weft_client::failure::{Context, Failure};
use weft_client::{Client, encode_segment};
use weft_model::ServiceName;
use weft_model::catalog::ConfigKey;
use weft_model::catalog::TransparentProxy;
use weft_model::registration::transparent::RULES_META;
use weft_state::wire::service::MachineAddresses;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Registered {
    pub sidecars: Vec<Sidecar>,
    pub agent: MachineAddresses,
    /// The agent's ports for xDS.
    pub xds_ports: Vec<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sidecar {
    pub id: String,
    pub service: ServiceName,
    /// The address in the registration, if it has one.
    pub address: Option<IpAddr>,
    /// The port for redirected connections; `None` if the sidecar is not transparent.
    pub outbound_port: Option<u16>,
    pub public_port: u16,
    /// The port of the public listener for each port of the application.
    pub ports: BTreeMap<u16, u16>,
    /// Whether the proxy connects to its application at an address of loopback.
    pub is_on_loopback: bool,
    /// The listeners of the declared upstreams.
    pub upstreams: Vec<SocketAddr>,
    /// The ports of exposed paths and of metrics.
    pub exposed_ports: Vec<u16>,
    /// What the metadata says about the rules.
    pub reported: Option<String>,
}

impl Registered {
    /// Asks the agent. A `former` sidecar stays until the agent says that it is gone: a list lacks what its token may not read.
    pub async fn read(client: &Client, former: &Self) -> Result<Self, Failure> {
        let mut services = Map::new();
        for client in client.for_each_namespace()? {
            services.append(
                &mut client.get("/v1/agent/services").read().await.context("cannot list the agent's services")?,
            );
        }
        let services = Value::Object(services);
        let mut sidecars =
            Vec::from_iter(services.as_object().into_iter().flatten().filter_map(|(id, _)| Sidecar::of(id, &services)));
        for missing in former.sidecars.iter().filter(|sidecar| services[&sidecar.id].is_null()) {
            let answer = client.get(format!("/v1/agent/service/{}", encode_segment(&missing.id))).send_optional().await;
            sidecars.extend((!matches!(answer, Ok(None))).then(|| missing.clone()));
        }
        sidecars.sort_by(|one, other| one.id.cmp(&other.id));
        let agent = match client.get("/v1/agent/xds").fetch().await {
            // Without a service, the token of a machine may not ask for this.
            Err(_) if sidecars.is_empty() => return Ok(Self { sidecars, ..former.clone() }),
            agent => agent.context("cannot query the agent")?,
        };
        Ok(Self {
            sidecars,
            agent: weft_codec::json::from_value(&agent["Machine"]).unwrap_or_default(),
            xds_ports: ["Plaintext", "TLS"].iter().filter_map(|kind| port(&agent["xDS"]["Ports"][kind])).collect(),
        })
    }
}

impl Sidecar {
    /// The sidecar with this ID among the services of `/v1/agent/services`.
    pub fn of(id: &str, services: &Value) -> Option<Self> {
        let own = Some(&services[id]).filter(|own| own["Kind"] == "connect-proxy")?;
        let proxy = &own["Proxy"];
        let config = &own["Proxy"]["Config"];
        let application = &services[proxy["DestinationServiceID"].as_str().unwrap_or_default()];
        let bind_port = config.as_object().and_then(|config| ConfigKey::BindPort.port(config));
        let public_port = bind_port.filter(|port| *port != 0).or_else(|| port(&own["Port"])).unwrap_or_default();
        let named = list(&application["Ports"]).filter(|named| named["Default"] != true).filter_map(|named| {
            let listener = list(&own["Ports"]).find(|listener| listener["Name"] == named["Name"])?;
            port(&named["Port"]).zip(port(&listener["Port"]))
        });
        let default = port(&proxy["LocalServicePort"]).zip(Some(public_port).filter(|port| *port != 0));
        let of_metrics = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr"];
        let of_metrics = of_metrics.iter().filter_map(|key| config[key].as_str()?.rsplit(':').next()?.parse().ok());
        let upstream =
            |it: &Value| Some(SocketAddr::new(local_address(&it["LocalBindAddress"]), port(&it["LocalBindPort"])?));
        let is_transparent = proxy["Mode"] == "transparent" && proxy["TransparentProxy"]["TPROXY"] != true;
        let outbound_port = port(&proxy["TransparentProxy"]["OutboundListenerPort"]).unwrap_or(TransparentProxy::PORT);
        Some(Self {
            id: id.to_owned(),
            service: proxy["DestinationServiceName"].as_str()?.into(),
            address: own["Address"].as_str().and_then(|address| address.parse().ok()),
            outbound_port: is_transparent.then_some(outbound_port),
            public_port,
            ports: named.chain(default).collect(),
            is_on_loopback: local_address(&proxy["LocalServiceAddress"]).is_loopback(),
            upstreams: list(&proxy["Upstreams"]).filter_map(upstream).collect(),
            exposed_ports: list(&proxy["Expose"]["Paths"])
                .filter_map(|path| port(&path["ListenerPort"]))
                .chain(of_metrics)
                .collect(),
            reported: own["Meta"][RULES_META].as_str().map(str::to_owned),
        })
    }

    /// The ports on which the proxy listens once it has its configuration.
    pub fn listeners(&self) -> impl Iterator<Item = u16> {
        self.ports.values().copied().chain(self.outbound_port)
    }

    /// Whether a listener at this place could be that of the application.
    pub(super) fn is_at(&self, place: SocketAddr) -> bool {
        let is_localhost = place.ip() == Ipv4Addr::LOCALHOST || place.ip() == Ipv6Addr::LOCALHOST;
        self.ports.contains_key(&place.port()) && (!place.ip().is_loopback() || (is_localhost && self.is_on_loopback))
    }

    /// The ports of the application and of the proxy.
    pub fn all_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.keys().copied().chain(self.listeners()).chain(self.upstreams.iter().map(SocketAddr::port))
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// An address that is 127.0.0.1 by default. A host name may stand for any address.
fn local_address(value: &Value) -> IpAddr {
    match value.as_str().unwrap_or_default() {
        "" | "localhost" => Ipv4Addr::LOCALHOST.into(),
        text => text.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
    }
}

fn port(value: &Value) -> Option<u16> {
    u16::try_from(weft_model::catalog::as_whole_number(value)?).ok().filter(|port| *port != 0)
}

/// The ports on which a proxy with this configuration serves its metrics, statistics and readiness.
pub fn monitoring_ports(config: &Map<String, Value>) -> impl Iterator<Item = u16> {
    const KEYS: [&str; 3] = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr"];
    KEYS.into_iter().filter_map(|key| {
        let address = config.get(key)?.as_str()?;
        address.rsplit(':').next()?.parse().ok()
    })
}

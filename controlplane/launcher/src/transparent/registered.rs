//! The sidecars that are registered with the agent, as far as the rules of the machine need them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_client::Client;
use weft_client::failure::{Context, Failure};
use weft_model::ServiceName;
use weft_model::catalog::TransparentProxy;
use weft_model::registration::transparent::RULES_META;
use weft_ordered::CollectOrdered as _;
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
    pub upstream_ports: Vec<u16>,
    /// The ports of exposed paths and of metrics.
    pub exposed_ports: Vec<u16>,
    /// What the metadata says about the rules.
    pub reported: Option<String>,
}

impl Registered {
    /// Asks the agent. The client must have a token that may read all its services.
    pub async fn read(client: &Client) -> Result<Self, Failure> {
        let services = client.get("/v1/agent/services").fetch().await.context("cannot list the agent's services")?;
        let agent = client.get("/v1/agent/xds").fetch().await;
        let all = services.as_object().into_iter().flatten();
        let sidecars = Vec::from_iter(all.filter_map(|(id, _)| Sidecar::of(id, &services)));
        // Without a service, the token of a machine may not ask for this.
        let agent =
            if sidecars.is_empty() { agent.unwrap_or_default() } else { agent.context("cannot query the agent")? };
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
        let (proxy, config) = (&own["Proxy"], &own["Proxy"]["Config"]);
        let application = &services[proxy["DestinationServiceID"].as_str().unwrap_or_default()];
        let public_port = port(&config["bind_port"]).or_else(|| port(&own["Port"])).unwrap_or_default();
        let named = list(&application["Ports"]).filter(|named| named["Default"] != true).filter_map(|named| {
            let listener = list(&own["Ports"]).find(|listener| listener["Name"] == named["Name"])?;
            port(&named["Port"]).zip(port(&listener["Port"]))
        });
        let default = port(&proxy["LocalServicePort"]).zip(Some(public_port).filter(|port| *port != 0));
        let of_metrics = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr"];
        let of_metrics = of_metrics.iter().filter_map(|key| config[key].as_str()?.rsplit(':').next()?.parse().ok());
        let is_transparent = proxy["Mode"] == "transparent" && proxy["TransparentProxy"]["TPROXY"] != true;
        let outbound_port = port(&proxy["TransparentProxy"]["OutboundListenerPort"]).unwrap_or(TransparentProxy::PORT);
        Some(Self {
            id: id.to_owned(),
            service: proxy["DestinationServiceName"].as_str()?.into(),
            address: own["Address"].as_str().and_then(|address| address.parse().ok()),
            outbound_port: is_transparent.then_some(outbound_port),
            public_port,
            ports: named.chain(default).collect_ordered(),
            upstream_ports: list(&proxy["Upstreams"]).filter_map(|upstream| port(&upstream["LocalBindPort"])).collect(),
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
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn port(value: &Value) -> Option<u16> {
    u16::try_from(weft_model::catalog::as_whole_number(value)?).ok().filter(|port| *port != 0)
}

//! The filter chains of a transparent proxy's listener, by the address that the application has called.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use weft_names::Network;
use weft_names::on_demand::{FIRST_BYTES, IDLE_TIMEOUT_MS, NETWORKS};
use weft_proto::envoy::extension::network_inputs::{DestinationIpInput, DestinationPortInput, ServerNameInput};
use weft_proto::envoy::listener::{ListenerFilter, listener_filter};
use weft_proto::google::protobuf::{StringValue, Struct, value};
use weft_proto::xds::r#type::matcher::v3::Matcher;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_tree::TreeType;
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherType, OnMatch, on_match};
use weft_proto::{Any, Name};

use crate::decode::{Fault, unpack};

/// The names of filter chains.
#[derive(Clone, Debug, Default)]
pub(crate) struct CalledAddresses {
    /// By IP address, and then by port.
    addresses: BTreeMap<IpAddr, Chains<u16>>,
    /// For other addresses: by port, and then by the server name of TLS.
    hosts: BTreeMap<u16, Chains<String>>,
    /// `None`: the listener has all destinations.
    on_demand: Option<OnDemand>,
    /// The addresses about which the control plane has answered, and whether this proxy has accepted the answer.
    answers: BTreeMap<IpAddr, bool>,
}

#[derive(Clone, Debug)]
struct OnDemand {
    /// The addresses that need an answer.
    networks: Vec<Network>,
    idle_timeout: Duration,
}

impl OnDemand {
    fn read(filter: &ListenerFilter) -> Option<Self> {
        let listener_filter::ConfigType::TypedConfig(config) = filter.config_type.as_ref()? else { return None };
        let fields = unpack::<Struct>(config).ok()?.fields;
        let text = |key: &str| {
            if let value::Kind::StringValue(text) = fields.get(key)?.kind.as_ref()? { Some(text) } else { None }
        };
        let networks = match text(NETWORKS) {
            Some(list) => list.split(',').map(Network::parse).collect::<Option<_>>()?,
            None => {
                let wide = text(FIRST_BYTES)?.split(',').map(|first| Network::parse(&format!("{first}.0.0.0/8")));
                wide.chain([Network::parse("::/0")]).collect::<Option<_>>()?
            }
        };
        Some(Self { networks, idle_timeout: Duration::from_millis(text(IDLE_TIMEOUT_MS)?.parse().ok()?) })
    }
}

/// The names of the filter chains for the values of one input.
#[derive(Clone, Debug)]
struct Chains<K> {
    by_value: BTreeMap<K, String>,
    others: Option<String>,
}

impl CalledAddresses {
    pub(crate) fn read(wire: Option<&Matcher>) -> Result<Self, Fault> {
        let Some(wire) = wire else { return Ok(Self::default()) };
        let hosts = match wire.on_no_match.as_ref().map(|others| &others.on_match) {
            None => BTreeMap::new(),
            Some(Some(on_match::OnMatch::Matcher(ports))) if ports.on_no_match.is_none() => {
                parsed(exact::<DestinationPortInput>(ports)?, Chains::read::<ServerNameInput>)?
            }
            Some(_) => return Err("on_no_match of the filter chains can only match ports".to_owned()),
        };
        Ok(Self {
            addresses: parsed(exact::<DestinationIpInput>(wire)?, Chains::read::<DestinationPortInput>)?,
            hosts,
            ..Self::default()
        })
    }

    /// These chains for a listener with the filter that makes the proxy ask for its destinations.
    pub(crate) fn asking(self, filter: Option<&ListenerFilter>) -> Result<Self, Fault> {
        let read =
            |filter: &ListenerFilter| OnDemand::read(filter).ok_or_else(|| format!("{} is invalid", filter.name));
        Ok(Self { on_demand: filter.map(read).transpose()?, ..self })
    }

    /// The time after which an address without connections is forgotten; `None`: the proxy does not ask.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        self.on_demand.as_ref().map(|on_demand| on_demand.idle_timeout)
    }

    /// Adds the chains of an address; `None`: this proxy has rejected them.
    pub(crate) fn add_answer(&mut self, address: IpAddr, answer: Option<&Self>) {
        self.answers.insert(address, answer.is_some());
        self.addresses.extend(answer.and_then(|answer| Some((address, answer.addresses.get(&address)?.clone()))));
    }

    /// Whether the proxy tells the control plane that it uses this address. A proxy with all destinations does so too,
    /// in order to keep them when it begins to ask.
    pub(crate) fn is_asked_for(&self, address: IpAddr) -> bool {
        match &self.on_demand {
            Some(on_demand) => on_demand.networks.iter().any(|network| network.contains(address.to_canonical())),
            None => self.addresses.contains_key(&address),
        }
    }

    /// Whether connections to this address can be served; `None`: that is not known yet.
    pub(crate) fn serves(&self, called: SocketAddr) -> Option<bool> {
        let is_known = self.on_demand.is_none() || !self.is_asked_for(called.ip()) || self.of_address(called).is_some();
        self.answers.get(&called.ip()).copied().or(is_known.then_some(true))
    }

    /// Whether the filter chain for this address depends on the server name.
    pub(crate) fn needs_server_name(&self, called: SocketAddr) -> bool {
        self.hosts.get(&called.port()).is_some_and(|hosts| !hosts.by_value.is_empty())
            && self.of_address(called).is_none()
    }

    /// The name of the filter chain for this address and server name; `None`: the default one.
    pub(crate) fn chain(&self, called: SocketAddr, server_name: &str) -> Option<&str> {
        self.of_address(called).or_else(|| self.hosts.get(&called.port())?.get(&server_name.to_ascii_lowercase()))
    }

    fn of_address(&self, called: SocketAddr) -> Option<&str> {
        self.addresses.get(&called.ip().to_canonical())?.get(&called.port())
    }
}

impl<K: FromStr + Ord> Chains<K> {
    fn read<Input: Name>(wire: &OnMatch) -> Result<Self, Fault> {
        let Some(on_match::OnMatch::Matcher(matcher)) = &wire.on_match else {
            return Ok(Self { by_value: BTreeMap::new(), others: Some(chain(wire)?) });
        };
        let others = matcher.on_no_match.as_deref().map(chain).transpose()?;
        Ok(Self { by_value: parsed(exact::<Input>(matcher)?, chain)?, others })
    }

    fn get(&self, value: &K) -> Option<&str> {
        self.by_value.get(value).or(self.others.as_ref()).map(String::as_str)
    }
}

fn parsed<K: FromStr + Ord, V>(
    map: &HashMap<String, OnMatch>,
    read: fn(&OnMatch) -> Result<V, Fault>,
) -> Result<BTreeMap<K, V>, Fault> {
    let key =
        |text: &String| text.parse().map_err(|_| format!("the matcher of the filter chains has the value {text:?}"));
    map.iter().map(|(text, matched)| Ok((key(text)?, read(matched)?))).collect()
}

/// The map of a matcher that compares this part of the called address.
fn exact<Input: Name>(wire: &Matcher) -> Result<&HashMap<String, OnMatch>, Fault> {
    let Some(MatcherType::MatcherTree(tree)) = &wire.matcher_type else {
        return Err("the filter chains can only be matched by a tree".to_owned());
    };
    let input = tree.input.as_ref().and_then(|input| input.typed_config.as_ref());
    match &tree.tree_type {
        Some(TreeType::ExactMatchMap(map)) if input.is_some_and(is::<Input>) => Ok(&map.map),
        _ => Err("the filter chains can only be matched by the exact address, port and server name".to_owned()),
    }
}

fn is<M: Name>(config: &Any) -> bool {
    config.type_url == M::type_url()
}

fn chain(wire: &OnMatch) -> Result<String, Fault> {
    let Some(on_match::OnMatch::Action(action)) = &wire.on_match else {
        return Err("the matcher of the filter chains names no chain".to_owned());
    };
    let name = action.typed_config.as_ref().ok_or("the matcher of the filter chains names no chain")?;
    Ok(unpack::<StringValue>(name)?.value)
}

//! The filter chains of a transparent proxy's listener, by the address that the application has called.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};

use weft_proto::envoy::extension::network_inputs::{DestinationIpInput, DestinationPortInput};
use weft_proto::google::protobuf::StringValue;
use weft_proto::xds::r#type::matcher::v3::Matcher;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_tree::TreeType;
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherType, OnMatch, on_match};
use weft_proto::{Any, Name};

use crate::decode::{Fault, unpack};

/// The names of filter chains by IP address.
#[derive(Clone, Debug, Default)]
pub(crate) struct CalledAddresses(BTreeMap<IpAddr, Ports>);

/// The names of the filter chains for the ports of an address.
#[derive(Clone, Debug, Default)]
struct Ports {
    by_number: BTreeMap<u16, String>,
    others: Option<String>,
}

impl CalledAddresses {
    pub(crate) fn read(wire: Option<&Matcher>) -> Result<Self, Fault> {
        let Some(wire) = wire else { return Ok(Self::default()) };
        if wire.on_no_match.is_some() {
            return Err("the matcher of the filter chains has on_no_match".to_owned());
        }
        let by_address = exact::<DestinationIpInput>(wire)?.iter().map(|(ip, called)| {
            let ip = ip.parse().map_err(|_| format!("the matcher of the filter chains has the address {ip:?}"))?;
            Ok::<_, Fault>((ip, Ports::read(called)?))
        });
        by_address.collect::<Result<_, _>>().map(Self)
    }

    /// The name of the filter chain for this address; `None`: the default one.
    pub(crate) fn chain(&self, called: SocketAddr) -> Option<&str> {
        let ports = self.0.get(&called.ip().to_canonical())?;
        ports.by_number.get(&called.port()).or(ports.others.as_ref()).map(String::as_str)
    }
}

impl Ports {
    fn read(wire: &OnMatch) -> Result<Self, Fault> {
        let Some(on_match::OnMatch::Matcher(matcher)) = &wire.on_match else {
            return Ok(Self { by_number: BTreeMap::new(), others: Some(chain(wire)?) });
        };
        let by_number = exact::<DestinationPortInput>(matcher)?.iter().map(|(port, called)| {
            let port = port.parse().map_err(|_| format!("the matcher of the filter chains has the port {port:?}"))?;
            Ok::<_, Fault>((port, chain(called)?))
        });
        let others = matcher.on_no_match.as_deref().map(chain).transpose()?;
        Ok(Self { by_number: by_number.collect::<Result<_, _>>()?, others })
    }
}

/// The map of a matcher that compares this part of the called address.
fn exact<Input: Name>(wire: &Matcher) -> Result<&HashMap<String, OnMatch>, Fault> {
    let Some(MatcherType::MatcherTree(tree)) = &wire.matcher_type else {
        return Err("the filter chains can only be matched by a tree".to_owned());
    };
    let input = tree.input.as_ref().and_then(|input| input.typed_config.as_ref());
    match &tree.tree_type {
        Some(TreeType::ExactMatchMap(map)) if input.is_some_and(is::<Input>) => Ok(&map.map),
        _ => Err("the filter chains can only be matched by the exact address, and then by the exact port".to_owned()),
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

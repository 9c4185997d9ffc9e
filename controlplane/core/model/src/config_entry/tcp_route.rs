//! `tcp-route`: routes TCP connections from API gateways to a service.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::api_gateway::ResourceReference;
use super::shared::{is_default, validate_name};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::GATEWAY_FIELDS;

const SERVICES_MAX: usize = 128;
const WEIGHT_MAX: u32 = 1_000_000;

/// The `tcp-route` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TcpRoute {
    /// The name of the route.
    pub name: String,
    /// The gateways and listeners to which the route attaches.
    pub parents: Vec<ResourceReference>,
    pub services: Vec<TcpRouteService>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A service that receives the TCP connections of a `tcp-route`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TcpRouteService {
    /// The name of the service.
    pub name: String,
    /// The share of the connections, if there are several services. Not part of Consul.
    #[serde(skip_serializing_if = "is_default")]
    pub weight: u32,
}

impl Entry for TcpRoute {
    fn normalize(&mut self) {
        name_parents(&mut self.parents);
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        validate_parents(&self.parents, faults);
        validate_services("Services", &self.services, faults);
    }

    fn level(&self) -> u32 {
        if self.services.iter().any(|service| service.weight > 0) { GATEWAY_FIELDS } else { 0 }
    }
}

pub(super) fn validate_services(place: &str, services: &[TcpRouteService], faults: &mut Faults) {
    if services.len() > 1 && services.iter().any(|service| service.weight == 0) {
        faults.say_at("Services", "tcp-route currently only supports one service, unless each has a Weight");
    }
    if services.iter().any(|service| service.name.is_empty()) {
        faults.say_at("Services", "Service name is required");
    }
    if services.len() > SERVICES_MAX || services.iter().any(|service| service.weight > WEIGHT_MAX) {
        faults.add(place, format!("must be at most {SERVICES_MAX}, each with a Weight of at most {WEIGHT_MAX}"));
    }
}

/// Sets the kind of a route's parents to `api-gateway` if it is missing.
pub(super) fn name_parents(parents: &mut [ResourceReference]) {
    for parent in parents.iter_mut().filter(|parent| parent.kind.is_empty()) {
        "api-gateway".clone_into(&mut parent.kind);
    }
}

pub(super) fn validate_parents(parents: &[ResourceReference], faults: &mut Faults) {
    for (position, parent) in parents.iter().enumerate() {
        if parent.kind != "api-gateway" {
            faults.say_at("Parents", format!("unsupported parent kind: {:?}, must be 'api-gateway'", parent.kind));
        }
        if parent.name.is_empty() {
            faults.say_at("Parents", "route parents must have a name");
        }
        if parents[..position].contains(parent) {
            faults.say_at("Parents", "route parents must be unique");
        }
    }
}

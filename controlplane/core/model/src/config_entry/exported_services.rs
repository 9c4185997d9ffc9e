//! `exported-services`: the services that cluster peers can call. The entry's name is the partition, which is always
//! `default`.

use serde::{Deserialize, Serialize};

use super::Entry;
use crate::catalog::Meta;
use crate::faults::Faults;

/// The `exported-services` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ExportedServices {
    /// Always `default`.
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ExportedService>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A service, or `*` for all services, with the peers that can call it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ExportedService {
    /// The name of the service, or `*` for all.
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<Consumer>,
}

/// A cluster peer that can call an exported service. Partitions and sameness groups are not supported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Consumer {
    /// The name of the cluster peer.
    #[serde(alias = "PeerName", skip_serializing_if = "String::is_empty")]
    pub peer: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub partition: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sameness_group: String,
}

impl Entry for ExportedServices {
    fn validate(&self, faults: &mut Faults) {
        if self.name != "default" {
            faults.add("Name", format!("must be \"default\", the only partition, not {:?}", self.name));
        }
        for (position, service) in self.services.iter().enumerate() {
            let place = format!("Services[{position}]");
            if service.name.is_empty() {
                faults.say_at("Services", format!("{place}: service name cannot be empty"));
            }
            if service.name == "consul" {
                faults.say_at("Services", format!("{place}: exporting the \"consul\" service is not allowed"));
            }
            for (at, consumer) in service.consumers.iter().enumerate() {
                consumer.validate(&format!("{place}.Consumers[{at}]"), faults);
            }
        }
    }
}

impl Consumer {
    fn validate(&self, place: &str, faults: &mut Faults) {
        if self.peer == "*" {
            faults.say_at("Services", format!("{place}: exporting to all peers (wildcard) is not supported"));
        }
        if self.peer.is_empty() {
            faults.say_at("Services", format!("{place}: Peer is required"));
        }
        for (field, value) in [("Partition", &self.partition), ("SamenessGroup", &self.sameness_group)] {
            if !value.is_empty() {
                faults.add(format!("{place}.{field}"), "is not supported");
            }
        }
    }
}

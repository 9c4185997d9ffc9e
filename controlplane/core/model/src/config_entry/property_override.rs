//! The extension `builtin/property-override`, which changes single fields of the resources that Envoys get.

use serde::Deserialize;
use serde_json::Value;

use super::envoy_extension::Direction;
use crate::faults::Faults;
use crate::string_enum::string_enum;

/// The fields on which identities and intentions depend, and those that name a resource.
const PROTECTED: [&str; 6] =
    ["name", "cluster_name", "transport_socket", "default_filter_chain", "filter_chains", "typed_per_filter_config"];

/// The maximum number of names in a path. Some messages of Envoy contain messages of the same type, without a limit.
const PATH_MAX: usize = 16;

/// A change of one field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PropertyPatch {
    pub resource: PatchedResource,
    /// Whether the patch is for the resources of upstreams, and not for those of the service itself.
    pub is_outbound: bool,
    /// The services whose upstreams are changed; empty: all.
    pub services: Vec<String>,
    /// The names of the field and of the messages around it, beginning with the outermost one.
    pub path: Vec<String>,
    /// The new value in JSON; `None`: the field is removed.
    pub value: Option<String>,
    /// Whether the resource serves no calls if the change is not possible.
    pub is_required: bool,
}

/// The type of a resource that can be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PatchedResource {
    Cluster,
    Listener,
    Route,
}

string_enum! {
    /// Whether a patch sets a field or clears it.
    enum PatchOp {
        Add = "add",
        Remove = "remove",
    }
}

/// An item of `Patches` as users write it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Patch {
    resource_filter: ResourceFilter,
    op: PatchOp,
    path: String,
    value: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ResourceFilter {
    resource_type: String,
    traffic_direction: Direction,
    services: Vec<ServiceFilter>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceFilter {
    name: String,
}

impl Patch {
    /// Checks the patch at `place`; `None`: it has errors, which are added to `faults`.
    pub(super) fn read(self, place: &str, is_required: bool, faults: &mut Faults) -> Option<PropertyPatch> {
        let faults_before = faults.0.len();
        let mut require = |field: &str, is_valid: bool, message: &str| {
            if !is_valid {
                faults.add(format!("{place}.{field}"), message);
            }
        };

        // The Envoy resources that the patch selects.
        let ResourceFilter { resource_type, traffic_direction, services } = self.resource_filter;
        let resource = match resource_type.as_str() {
            "cluster" => Some(PatchedResource::Cluster),
            "listener" => Some(PatchedResource::Listener),
            "route" => Some(PatchedResource::Route),
            _ => None,
        };
        require("ResourceFilter.ResourceType", resource.is_some(), "must be \"cluster\", \"listener\" or \"route\"");
        let is_outbound = traffic_direction == Direction::Outbound;
        let is_known = is_outbound || traffic_direction == Direction::Inbound;
        require("ResourceFilter.TrafficDirection", is_known, "must be \"inbound\" or \"outbound\"");
        let is_for_upstreams = is_outbound || services.is_empty();
        require("ResourceFilter.Services", is_for_upstreams, "is only for the traffic direction \"outbound\"");

        require("Op", matches!(self.op, PatchOp::Add | PatchOp::Remove), "must be \"add\" or \"remove\"");
        let has_value = self.op != PatchOp::Add || !self.value.is_null();
        require("Value", has_value, "is required");

        // The field that it changes.
        let path: Vec<String> = self.path.split('/').skip(1).map(str::to_owned).collect();
        let is_path = self.path.starts_with('/') && path.len() <= PATH_MAX && path.iter().all(|name| !name.is_empty());
        require(
            "Path",
            is_path,
            "must be the path of a field with at most 16 names, such as \"/outlier_detection/interval\"",
        );
        let is_protected = path.first().is_some_and(|first| PROTECTED.contains(&first.as_str()));
        require("Path", !is_protected, "cannot be changed: identities or intentions depend on this field");

        let patch = PropertyPatch {
            resource: resource?,
            is_outbound,
            services: services.into_iter().map(|service| service.name).collect(),
            path,
            value: (self.op == PatchOp::Add).then(|| self.value.to_string()),
            is_required,
        };
        (faults.0.len() == faults_before).then_some(patch)
    }
}

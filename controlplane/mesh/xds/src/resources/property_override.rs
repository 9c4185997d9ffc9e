//! Changes single fields of finished resources, as users ask with the extension `builtin/property-override`.

use std::sync::{Arc, LazyLock};

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _, Value,
};
use serde::Deserialize as _;
use weft_mesh::Notice;
use weft_mesh::plan::{Part, PatchedPart};
use weft_model::config_entry::{PatchedResource, PropertyPatch};
use weft_model::decode::spelling_hint;
use weft_proto::Decode as _;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::listener::Listener;
use weft_proto::envoy::route::RouteConfiguration;
use weft_proto::message;

use super::{Built, custom_json};
use crate::set::{Body, Resource, ResourceType};

/// The types of the resources and of their fields. `None` cannot happen: a test reads them.
pub(super) static TYPES: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(weft_proto::envoy::DESCRIPTORS).ok());

const CLOSED: &str = "all calls through this resource are refused";

/// Applies the user's replacement JSON and property overrides to the resources of a part. A change that fails adds a
/// notice. If it is `Required`, or a replacement, which may contain any restriction, the part also fails closed: its
/// clusters lose their endpoints, its route tables their routes, and its other resources are dropped.
pub(super) fn apply(built: &Built, part: &PatchedPart) -> Built {
    let mut built = built.clone();
    if let Some(json) = &part.replacement
        && let Err(reason) = custom_json::replace(&mut built, json)
    {
        let names: Vec<_> = built.resources.iter().map(|resource| resource.name().to_string()).collect();
        let about = format!("{} for {}", replacing_setting(&part.part), names.join(", "));
        built.notices.push(Notice::new(about, format!("{reason}; {CLOSED}")));
        return closed(built);
    }

    // Apply each patch to all resources of its type.
    let mut is_closed = false;
    for patch in &part.patches {
        for resource in &mut built.resources {
            let changed = match (patch.resource, resource.resource_type()) {
                (PatchedResource::Cluster, ResourceType::Cluster) => changed::<Cluster>(resource, patch),
                (PatchedResource::Listener, ResourceType::Listener) => changed::<Listener>(resource, patch),
                (PatchedResource::Route, ResourceType::RouteConfiguration) => {
                    changed::<RouteConfiguration>(resource, patch)
                }
                _ => continue,
            };
            match changed {
                Ok(changed) => *resource = Arc::new(changed),
                Err(reason) => {
                    let about = format!("builtin/property-override of /{}", patch.path.join("/"));
                    let effect = if patch.is_required { CLOSED } else { "the field keeps its value" };
                    built.notices.push(Notice::new(about, format!("{reason}; {effect}")));
                    is_closed |= patch.is_required;
                }
            }
        }
    }

    if is_closed { closed(built) } else { built }
}

/// The name of the setting with which users replace the listener or cluster of this part.
fn replacing_setting(part: &Part) -> &'static str {
    if matches!(part, Part::Inbound(_)) {
        "envoy_public_listener_json"
    } else if matches!(part, Part::LocalApp(_)) {
        "envoy_local_cluster_json"
    } else if matches!(part, Part::Outbound(_)) {
        "envoy_listener_json"
    } else {
        "envoy_cluster_json"
    }
}

/// The resources of a part that serves no calls. Its clusters and route tables stay, because other resources name them.
fn closed(built: Built) -> Built {
    let close = |resource: &Arc<Resource>| {
        let kind = resource.resource_type();
        let body = resource.body();
        if kind == ResourceType::Cluster {
            let Cluster { name, connect_timeout, transport_socket, typed_extension_protocol_options, .. } =
                Cluster::from_slice(body).ok()?;
            let load_assignment = Some(message!(ClusterLoadAssignment { cluster_name: name.clone() }));
            let empty = message!(Cluster { name, connect_timeout, load_assignment });
            Some(Resource::of(&message!(Cluster { transport_socket, typed_extension_protocol_options, ..empty })))
        } else if kind == ResourceType::RouteConfiguration {
            let mut table = RouteConfiguration::from_slice(body).ok()?;
            for host in &mut table.virtual_hosts {
                host.routes.clear();
            }
            Some(Resource::of(&table))
        } else {
            None
        }
    };
    Built { resources: built.resources.iter().filter_map(close).map(Arc::new).collect(), ..built }
}

/// Applies a patch to a resource of type `M`, using protobuf reflection to follow the patch's path.
fn changed<M: Body>(resource: &Resource, patch: &PropertyPatch) -> Result<Resource, String> {
    let name = M::full_name();
    let descriptor = TYPES.as_ref().and_then(|types| types.get_message_by_name(&name));
    let descriptor = descriptor.ok_or_else(|| format!("the type {name} is unknown"))?;
    let mut message = DynamicMessage::decode(descriptor, resource.body().clone()).map_err(|error| error.to_string())?;

    let value = patch.value.as_ref().map(|value| serde_json::from_str(value)).transpose();
    change(&mut message, &patch.path, value.map_err(|error| error.to_string())?.as_ref())?;

    let message = M::from_slice(&message.encode_to_vec()).map_err(|error| error.to_string())?;
    Ok(Resource::of(&message))
}

/// Sets the field at a path, or clears it if there is no value. An object sets only the nested fields that it has.
fn change(message: &mut DynamicMessage, path: &[String], value: Option<&serde_json::Value>) -> Result<(), String> {
    let Some((name, rest)) = path.split_first() else { return Ok(()) };
    let of = message.descriptor();
    let field = of.get_field_by_name(name).ok_or_else(|| unknown(&of, name))?;
    let inner = if let Kind::Message(inner) = field.kind() { Some(inner) } else { None };
    if field.is_list() || field.is_map() || inner.is_some_and(|inner| inner.full_name() == "google.protobuf.Any") {
        return Err(format!("{name} is a list, a map or an extension, which cannot be changed"));
    }

    // At the end of the path, anything but an object completes the change.
    let mut fields = None;
    if rest.is_empty() {
        let Some(value) = value else {
            message.clear_field(&field);
            return Ok(());
        };
        fields = value.as_object();
        if fields.is_none() {
            let value = read(&field, value).map_err(|error| format!("{name} cannot have this value: {error}"))?;
            message.set_field(&field, value);
            return Ok(());
        }
    }

    // Change a copy of the nested message. Otherwise an absent message would appear even if the change fails.
    let Value::Message(mut inner) = message.get_field(&field).into_owned() else {
        return Err(format!("{name} has no fields"));
    };
    match fields {
        Some(fields) => {
            for (name, value) in fields {
                change(&mut inner, std::slice::from_ref(name), Some(value))?;
            }
        }
        None => change(&mut inner, rest, value)?,
    }
    message.set_field(&field, Value::Message(inner));
    Ok(())
}

/// Reads the value of a field.
fn read(field: &FieldDescriptor, value: &serde_json::Value) -> Result<Value, serde_json::Error> {
    let of = field.parent_message();
    if of.full_name() == "google.protobuf.Duration" {
        // The JSON form of a duration is a text, and has no fields.
        let is_long = field.kind() == Kind::Int64;
        return if is_long { i64::deserialize(value).map(Value::I64) } else { i32::deserialize(value).map(Value::I32) };
    }
    // The JSON form of the whole message knows how to read a duration or a number that may be missing.
    let whole = DynamicMessage::deserialize(of.clone(), serde_json::json!({ field.name(): value }))?;
    Ok(whole.get_field(field).into_owned())
}

fn unknown(of: &MessageDescriptor, name: &str) -> String {
    let fields: Vec<_> = of.fields().map(|field| field.name().to_owned()).collect();
    let hint = spelling_hint(name, fields.iter().map(String::as_str));
    let hint = hint.map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
    format!("{} has no field {name}{hint}", of.name())
}

//! Shows xDS resources in the JSON form of Envoy's types, without secrets.

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage as _, SerializeOptions, Value as Field};
use serde_json::{Value, json};
use weft_proto::Decode as _;
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf::StringValue;
use weft_proto::message;

use super::property_override::TYPES;
use crate::set::{Resource, ResourceType};

/// Envoy's own placeholder in `/config_dump`.
const REDACTED: &str = "[redacted]";

/// The fields that can contain credentials: keys, passwords, inline files, and headers with values of the user.
/// The `domain` of the rate limit filter entitles its holder to use up a shared limit.
const SENSITIVE: [&str; 16] = [
    "access_token",
    "api_key",
    "client_secret",
    "configuration",
    "domain",
    "environment_variables",
    "headers_to_add",
    "initial_metadata",
    "inline_bytes",
    "inline_code",
    "inline_string",
    "password",
    "private_key",
    "request_headers_to_add",
    "secret_key",
    "session_ticket_keys",
];

/// The body of a resource as JSON. `None` for SDS secrets, and for a body that cannot be decoded.
#[must_use]
pub fn to_json(resource: &Resource) -> Option<Value> {
    let types = TYPES.as_ref()?;
    if resource.resource_type() == ResourceType::Secret {
        return None;
    }
    if resource.resource_type() == ResourceType::Runtime {
        // The descriptors do not contain the messages of services.
        let Runtime { name, layer, .. } = Runtime::from_slice(resource.body()).ok()?;
        let layer = shown(types, "google.protobuf.Struct", &layer.unwrap_or_default().encode_to_vec())?;
        return Some(json!({"name": name, "layer": layer}));
    }
    shown(types, resource.resource_type().kind().type_url, resource.body())
}

fn shown(types: &DescriptorPool, type_url: &str, body: &[u8]) -> Option<Value> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut json =
        decode(types, type_url, body)?.serialize_with_options(serde_json::value::Serializer, &options).ok()?;
    redact(&mut json);
    Some(json)
}

fn decode(types: &DescriptorPool, type_url: &str, body: &[u8]) -> Option<DynamicMessage> {
    let of = types.get_message_by_name(type_url.rsplit('/').next()?)?;
    let mut message = DynamicMessage::decode(of, body).ok()?;
    for (_, field) in message.fields_mut() {
        replace_unknown(types, field);
    }
    Some(message)
}

/// Replaces each embedded message (`Any`) of an unknown type by the name of this type, because one such message would
/// make the whole resource fail to serialize.
fn replace_unknown(types: &DescriptorPool, field: &mut Field) {
    if let Field::List(items) = field {
        for item in items.iter_mut() {
            replace_unknown(types, item);
        }
    } else if let Field::Map(items) = field {
        for item in items.values_mut() {
            replace_unknown(types, item);
        }
    } else if let Field::Message(message) = field {
        if message.descriptor().full_name() != "google.protobuf.Any" {
            return message.fields_mut().for_each(|(_, field)| replace_unknown(types, field));
        }
        let mut any = message.transcode_to::<weft_proto::Any>().unwrap_or_default();
        match decode(types, &any.type_url, &any.value) {
            Some(inner) => any.value = inner.encode_to_vec(),
            None => any = weft_proto::any(&message!(StringValue { value: any.type_url })),
        }
        message.set_field_by_name("type_url", Field::String(any.type_url));
        message.set_field_by_name("value", Field::Bytes(any.value.into()));
    }
}

/// Replaces the values of sensitive fields, and sorts all keys: protobuf's maps have no order.
fn redact(json: &mut Value) {
    if let Value::Array(items) = json {
        items.iter_mut().for_each(redact);
    } else if let Value::Object(fields) = json {
        fields.sort_keys();
        for (name, value) in fields {
            if SENSITIVE.contains(&name.as_str()) { *value = REDACTED.into() } else { redact(value) }
        }
    }
}

#[cfg(test)]
mod tests {
    use weft_proto::envoy::core::{DataSource, TypedExtensionConfig, data_source::Specifier};
    use weft_proto::envoy::extension::tls::{CommonTlsContext, Secret, TlsCertificate, UpstreamTlsContext};

    use super::*;

    fn settings(typed_config: weft_proto::Any) -> Value {
        let resource =
            Resource::of(&message!(TypedExtensionConfig { name: "x".into(), typed_config: Some(typed_config) }));
        to_json(&resource).unwrap()["typed_config"].take()
    }

    #[test]
    fn a_private_key_is_shown_nowhere() {
        let key = message!(DataSource { specifier: Some(Specifier::InlineString("KEY".into())) });
        let tls_certificates = vec![message!(TlsCertificate { private_key: Some(key) })];
        let common = message!(CommonTlsContext { tls_certificates });
        let tls = message!(UpstreamTlsContext { common_tls_context: Some(common), sni: "api".into() });
        let shown = settings(weft_proto::any(&tls));
        assert_eq!(shown["common_tls_context"]["tls_certificates"], json!([{"private_key": REDACTED}]));
        assert_eq!(shown["sni"], "api");
        assert_eq!(to_json(&Resource::of(&Secret::default())), None);
    }

    #[test]
    fn an_embedded_message_of_an_unknown_type_is_shown_by_its_type() {
        let shown =
            settings(message!(weft_proto::Any { type_url: "type.googleapis.com/a.B".into(), value: b"KEY".to_vec() }));
        assert_eq!(shown["value"], "type.googleapis.com/a.B");
    }
}

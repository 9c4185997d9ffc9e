//! The field `Namespace` of ACL objects, which have namespaces only in Consul Enterprise.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use weft_model::names::namespace;

/// A field that may only name the namespace `default`. If another name were ignored, the ACL object would grant access to
/// the services of `default`.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefaultNamespace;

impl<'de> Deserialize<'de> for DefaultNamespace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        if namespace::is_default(&name) {
            return Ok(Self);
        }
        Err(D::Error::custom(format!(
            "an ACL object cannot be in the namespace {name:?}: remove the field, and name services as NAMESPACE/NAME"
        )))
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};
    use weft_model::decode::{self, Flavor};

    use crate::documents::acl::{CloneBody, PolicyBody, RoleBody, TokenBody};

    fn refusal<T: DeserializeOwned>(name: &Value) -> Option<String> {
        let decoded: Result<T, _> = decode::from_value(json!({"Namespace": name}), Flavor::Body);
        decoded.err().map(|error| error.faults().to_string())
    }

    #[test]
    fn acl_objects_accept_only_the_default_namespace() {
        for refusal_of in [refusal::<TokenBody>, refusal::<CloneBody>, refusal::<RoleBody>, refusal::<PolicyBody>] {
            for name in [Value::Null, json!(""), json!("default")] {
                assert_eq!(refusal_of(&name), None, "{name}");
            }
            for name in [json!("team"), json!("*")] {
                let text = refusal_of(&name).unwrap();
                assert!(text.contains(&format!("cannot be in the namespace {name}")), "{text}");
            }
        }
    }
}

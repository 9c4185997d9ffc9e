//! What lets a client read the JSON of other versions, and of Consul, into the types that serialize it.
//!
//! A row that the command line reads has a default for each missing field. Its public fields are read; the others have
//! `skip_deserializing`.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

/// Reads `null`, which is Go's empty list or map, as the default value.
///
/// # Errors
/// The value is neither `null` nor a `T`.
pub fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// A variant of the enum `E`, or one that only a later version knows. A missing value equals no variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenEnum<E> {
    Known(E),
    Unknown(String),
}

impl<E> Default for OpenEnum<E> {
    fn default() -> Self {
        Self::Unknown(String::new())
    }
}

impl<E> From<E> for OpenEnum<E> {
    fn from(known: E) -> Self {
        Self::Known(known)
    }
}

impl<E: PartialEq> OpenEnum<E> {
    /// Whether the value is this variant.
    pub fn is(&self, variant: E) -> bool {
        *self == Self::Known(variant)
    }
}

/// The name of the variant in JSON.
impl<E: Serialize> fmt::Display for OpenEnum<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A server sends only the values that it knows.
#[cfg(feature = "schema")]
impl<E: schemars::JsonSchema> schemars::JsonSchema for OpenEnum<E> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        E::schema_name()
    }

    fn schema_id() -> std::borrow::Cow<'static, str> {
        E::schema_id()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        E::json_schema(generator)
    }
}

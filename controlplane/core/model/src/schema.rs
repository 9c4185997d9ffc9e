//! The JSON Schemas of the types whose JSON is not derived.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::config_entry::TLS_VERSIONS;
use crate::decode::DefaultPartition;
use crate::health::Unset;
use crate::secret::Secret;
use crate::{CheckId, Datacenter, GoDuration, NodeName, ServiceId, ServiceName, SessionId, Timeout};

/// Gives types a schema. Without a name, it is written in place wherever the type occurs.
macro_rules! schema {
    ($($type:ty),+ => $name:literal, $schema:tt) => {$(
        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                $name.into()
            }

            fn inline_schema() -> bool {
                Self::schema_name().is_empty()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    )+};
}

/// Stands for the string fields that name a version of TLS.
pub(crate) enum TlsVersion {}

schema!(ServiceName, ServiceId, NodeName, CheckId, Datacenter, SessionId, Secret => "", {"type": "string"});
schema!(Unset => "", {"type": "string", "maxLength": 0});
schema!(DefaultPartition => "Partition", {"description": "The only partition is `default`.", "type": "string"});
schema!(TlsVersion => "TlsVersion", {"description": "A version of TLS.", "type": "string", "enum": TLS_VERSIONS});
schema!(GoDuration, Timeout => "Duration", {
    "description": "A duration such as `10s` or `1m30s`, or a number of nanoseconds.",
    "anyOf": [
        {"type": "string", "pattern": r"^[-+]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))*)$"},
        {"type": "integer", "format": "int64"},
    ],
});

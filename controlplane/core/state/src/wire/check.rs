//! Health checks in Consul's JSON. Only checks that were registered through the catalog show their definition.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use weft_model::NodeName;
use weft_model::catalog::Indexed;
use weft_model::health::{Check, CheckDefinition, CheckStatus};

use super::{Nothing, OpenEnum};
use crate::row_list;

/// A health check in Consul's JSON, with the fields that all endpoints return.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckRow<'a> {
    /// The name of the node.
    pub node: Cow<'a, NodeName>,
    #[serde(rename = "CheckID", skip_deserializing)]
    check_id: &'a str,
    /// The name of the check.
    #[serde(skip_deserializing)]
    name: &'a str,
    /// `passing`, `warning` or `critical`.
    #[serde(skip_deserializing)]
    status: OpenEnum<CheckStatus>,
    /// A note for people.
    pub notes: Cow<'a, str>,
    /// The text of the check's last result.
    #[serde(skip_deserializing)]
    output: &'a str,
    #[serde(rename = "ServiceID", skip_deserializing)]
    service_id: &'a str,
    /// The name of the service.
    #[serde(skip_deserializing)]
    service_name: &'a str,
    /// The tags of the service instance.
    #[serde(skip_deserializing)]
    service_tags: Option<&'a [String]>,
    /// The kind of check, such as `http` or `ttl`.
    #[serde(rename = "Type", skip_deserializing)]
    kind: &'a str,
    /// How the check is run.
    #[serde(skip_deserializing)]
    #[cfg_attr(feature = "schema", schemars(with = "CheckDefinition"))]
    definition: Definition<'a>,
    #[serde(skip_deserializing)]
    create_index: u64,
    #[serde(skip_deserializing)]
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Definition<'a> {
    Public(&'a CheckDefinition),
    Hidden(Nothing),
}

impl Default for Definition<'_> {
    fn default() -> Self {
        Self::Hidden(Nothing {})
    }
}

impl<'a> From<&'a Check> for CheckRow<'a> {
    /// Converts a health check as `/v1/agent/checks` returns it: with create and modify indexes of 0.
    fn from(check: &'a Check) -> Self {
        Self {
            node: Cow::Borrowed(&check.node),
            check_id: check.id.as_str(),
            name: &check.name,
            status: check.status.into(),
            notes: Cow::Borrowed(&check.notes),
            output: &check.output,
            service_id: check.service_id.as_str(),
            service_name: check.service_name.as_str(),
            service_tags: Some(&check.service_tags),
            kind: &check.kind,
            definition: if check.definition_public {
                Definition::Public(&check.definition)
            } else {
                Definition::Hidden(Nothing {})
            },
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl<'a> From<&'a Indexed<Check>> for CheckRow<'a> {
    fn from(check: &'a Indexed<Check>) -> Self {
        let create_index = check.create_index;
        let modify_index = check.modify_index;
        Self { create_index, modify_index, ..Self::from(&*check.value) }
    }
}

impl CheckRow<'_> {
    /// Serializes an empty list of service tags as null, as Consul does where it returns stored values.
    #[must_use]
    pub fn with_nulls(self) -> Self {
        Self { service_tags: self.service_tags.filter(|tags| !tags.is_empty()), ..self }
    }
}

row_list!(pub CheckRows of Indexed<Check> as CheckRow);

/// The health checks of one service instance, in Consul's JSON.
pub struct Checks<'a> {
    checks: &'a [Indexed<Check>],
    with_nulls: bool,
}

impl<'a> Checks<'a> {
    pub fn new(checks: &'a [Indexed<Check>]) -> Self {
        Self { checks, with_nulls: false }
    }

    /// Serializes empty lists of checks and tags as null, as Consul does where it returns stored values.
    #[must_use]
    pub fn with_nulls(self) -> Self {
        Self { with_nulls: true, ..self }
    }
}

impl Serialize for Checks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = self.checks.iter().map(CheckRow::from);
        match self.with_nulls {
            true if self.checks.is_empty() => serializer.serialize_none(),
            true => serializer.collect_seq(rows.map(CheckRow::with_nulls)),
            false => serializer.collect_seq(rows),
        }
    }
}

/// The health checks of an agent by check ID, as `/v1/agent/checks` returns them.
pub struct AgentChecks(pub Vec<Indexed<Check>>);

impl Serialize for AgentChecks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|check| (&check.value.id, CheckRow::from(&*check.value))))
    }
}

/// A health check in Consul's JSON, as the input of filter expressions.
pub fn check_value(check: &Indexed<Check>) -> Result<Value, weft_codec::Error> {
    weft_codec::json::to_value(&CheckRow::from(check))
}

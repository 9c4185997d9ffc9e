//! Service instances with their node and checks: the rows of `/v1/health/service`. They are serialized directly from
//! the stored values, because this endpoint is read most often.

use crate::Instance;
use serde::Serialize;
use serde_json::Value;

use super::check::Checks;
use super::node::NodeRow;
use super::service::ServiceRow;
use crate::row_list;

/// A service instance with its node and its health checks.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "HealthService"))]
#[serde(rename_all = "PascalCase")]
pub struct HealthRow<'a> {
    node: NodeRow<'a>,
    service: ServiceRow<'a>,
    /// The checks of the instance and of its node.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<super::check::CheckRow<'static>>>"))]
    checks: Checks<'a>,
}

impl<'a> From<&'a Instance> for HealthRow<'a> {
    fn from(instance: &'a Instance) -> Self {
        Self {
            node: (&instance.node).into(),
            service: (&instance.service).into(),
            checks: Checks::new(&instance.checks),
        }
    }
}

impl HealthRow<'_> {
    /// Serializes empty lists as null, as Consul does where it returns stored values.
    #[must_use]
    pub fn with_nulls(self) -> Self {
        Self { service: self.service.with_nulls(), checks: self.checks.with_nulls(), ..self }
    }
}

row_list!(pub HealthRows of Instance as HealthRow);

/// A service instance with its node and checks in Consul's JSON, as the input of filter expressions.
pub fn health_value(instance: &Instance) -> Result<Value, weft_codec::Error> {
    weft_codec::json::to_value(&HealthRow::from(instance))
}

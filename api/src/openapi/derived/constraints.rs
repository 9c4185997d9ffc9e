//! The constraints that a field's Rust type does not tell, because it is a plain string or its handler checks it. Generators
//! choose types by them, so losing one breaks the programs that use a generated client.

use serde_json::{Value, json};

use super::Schemas;

const TIMES: &str = "\
    AgentIdentity.BuildDate AgentVersion.BuildDate Edges.Since EdgePoint.Time FederationState.UpdatedAt Intention.CreatedAt \
    Intention.UpdatedAt Leaf.ValidAfter Leaf.ValidBefore Refusal.Time RefusalCount.Last Root.NotAfter Root.NotBefore \
    Root.RotatedOutAt RootDistribution.AbsentCountUntil RotationRoot.NotAfter RotationRoot.TrustedUntil \
    ServerHealth.StableSince ServerState.StableSince Unused.ReportingSince CalledService.ReportingSince Edge.LastCall \
    Edge.LastHeard";

const UUIDS: &str = "\
    AclBindingRule.ID AclBootstrapRequest.BootstrapSecret AclLink.ID AclPolicy.ID AclRole.ID AclToken.AccessorID \
    AclTokenRequest.AccessorID Event.ID Identified.ID Intention.ID Session.ID";

/// Fields that decode to an empty value if they are missing, which the handler then refuses.
const REQUIRED: &str = "\
    AclQuestion.Resource AclQuestion.Access CanarySettings.From CanarySettings.To CatalogServiceRequest.Service \
    MachineTokenRequest.Node RevocationRequest.AccessorID ServiceQuery.Service";

pub(super) fn add(schemas: &mut Schemas) {
    for (fields, keyword, value) in [
        (TIMES, "format", json!("date-time")),
        (UUIDS, "format", json!("uuid")),
        ("AgentService.ContentHash", "pattern", json!("^[0-9a-f]{16}$")),
        ("CatalogCheckRequest.ExposedPort", "maximum", json!(u16::MAX)),
        ("CatalogServiceRequest.Partition ServiceDefinition.Partition", "enum", json!(["", "default"])),
        ("ExplainedLeg.Percent ExplainedRoute.Percent", "minimum", json!(0)),
        ("ExplainedLeg.Percent ExplainedRoute.Percent", "maximum", json!(100)),
        ("ExplainedTarget.MeshGatewayMode", "enum", json!(["none", "local", "remote"])),
        ("Intention.SourceType", "enum", json!(["consul"])),
        ("Metrics.Points", "maxItems", json!(0)),
        ("ServerHealth.Disk ServerState.Disk", "enum", json!(["low", "full"])),
        ("UsageAnswer.ConsistencyLevel", "enum", json!(["leader", "consistent", "stale"])),
    ] {
        for path in fields.split(' ') {
            let (schema, key) = owner(schemas, path);
            schema["properties"][key][keyword] = value.clone();
        }
    }

    for path in REQUIRED.split(' ') {
        let (schema, key) = owner(schemas, path);
        let others = schema["required"].as_array().into_iter().flatten().cloned();
        schema["required"] = others.chain([json!(key)]).collect();
    }
}

/// The schema and the key that `SCHEMA.KEY` names.
fn owner<'a>(schemas: &'a mut Schemas, path: &'a str) -> (&'a mut Value, &'a str) {
    let (name, key) = path.split_once('.').unwrap();
    let schema = schemas.get_mut(name).filter(|schema| schema["properties"][key].is_object());
    (schema.unwrap_or_else(|| panic!("there is no field {path}")), key)
}

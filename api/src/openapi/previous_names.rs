//! The names that schemas had in released versions. Programs use them as the types of their generated clients.

use serde_json::{Value, json};

/// Each previous name, with the schema or the field that has replaced it.
const REPLACED: &[(&str, &str)] = &[
    ("AgentServiceWithHash", "AgentService"),
    ("CatalogVerb", "TxnNodeOperation.Verb"),
    ("CheckOfService", "CheckDefinition"),
    ("ConfigEntryShown", "ConfigEntry"),
    ("ExplainedDecision", "Explanation.Decision"),
    ("Figures", "TrafficStats"),
    ("Header", "HeaderPermission"),
    ("IntentionSourceShown", "IntentionSource"),
    ("Kind", "ServiceKind"),
    ("MemberWord", "ServerHealth.SerfStatus"),
    ("Meta", "Pairs"),
    ("MetricLabels", "Pairs"),
    ("NamedEntry", "ConfigEntry"),
    ("PolicyChanges", "PolicyDiff.Changes"),
    ("RefusedPair", "RefusalCount"),
    ("ServiceAddresses", "Service.TaggedAddresses"),
    ("ServiceIntentionsShown", "ServiceIntentions"),
    ("SessionRequest", "CreateRequest"),
    ("SidecarDefinition", "ServiceDefinition"),
    ("SilentDatacenters", "Pairs"),
    ("Status", "CheckStatus"),
    ("StoredCheck", "Check"),
    ("Time", "Refusal.Time"),
    ("Verdicts", "RatedTraffic"),
];

/// Adds the previous names as deprecated copies. For a mere reference, Python's generator would make no class.
pub(super) fn add(mut schemas: Value) -> Value {
    for (previous, current) in REPLACED {
        let mut copy = if let Some((name, field)) = current.split_once('.') {
            schemas[name]["properties"][field].clone()
        } else {
            // In Go, only an alias can be assigned to the current type.
            let mut copy = schemas[*current].clone();
            copy["x-go-type"] = json!(current);
            copy
        };

        copy["description"] = format!("The previous name of the schema of `{current}`.").into();
        copy["deprecated"] = true.into();
        schemas[*previous] = copy;
    }

    schemas["Anything"] =
        json!({"description": "Any value. Each operation now has its own schema.", "deprecated": true});
    schemas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_previous_name_hides_no_schema_and_its_replacement_exists() {
        let schemas = super::super::schemas();
        for (previous, current) in REPLACED {
            assert!(schemas.get(*previous).is_none(), "{previous}");
            assert!(schemas.pointer(&format!("/{}", current.replace('.', "/properties/"))).is_some(), "{current}");
        }
    }
}

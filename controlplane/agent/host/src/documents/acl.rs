//! The request bodies of the ACL endpoints. They accept all fields of a response, so that clients can send an object back.
//! Links and identities have the same form in responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_model::acl::{Identities, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use weft_model::decode::DefaultPartition;
use weft_model::secret::Secret;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LinkBody {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIdentityBody {
    pub service_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeIdentityBody {
    pub node_name: String,
    pub datacenter: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicyBody {
    pub template_name: String,
    #[serde(rename = "TemplateID", skip_serializing)]
    pub _template_id: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<VariablesBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariablesBody {
    pub name: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenBody {
    #[serde(rename = "AccessorID", skip_serializing_if = "String::is_empty")]
    pub accessor_id: String,
    #[serde(rename = "SecretID", skip_serializing_if = "String::is_empty")]
    pub secret_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<LinkBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<LinkBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templated_policies: Vec<TemplatedPolicyBody>,
    pub local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "Value::is_null")]
    pub expiration_ttl: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<String>,
    #[serde(rename = "ID", skip_serializing)]
    pub _id: Value,
    #[serde(skip_serializing)]
    pub _rules: Value,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    #[serde(skip_serializing)]
    pub _auth_method_namespace: Value,
    #[serde(skip_serializing)]
    pub _create_time: Value,
    #[serde(skip_serializing)]
    pub _hash: Value,
    #[serde(skip_serializing)]
    pub _create_index: Value,
    #[serde(skip_serializing)]
    pub _modify_index: Value,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CloneBody {
    pub description: String,
    #[serde(skip_serializing)]
    pub _namespace: Value,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleBody {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<LinkBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templated_policies: Vec<TemplatedPolicyBody>,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    #[serde(skip_serializing)]
    pub _hash: Value,
    #[serde(skip_serializing)]
    pub _create_index: Value,
    #[serde(skip_serializing)]
    pub _modify_index: Value,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyBody {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rules: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    #[serde(skip_serializing)]
    pub _hash: Value,
    #[serde(skip_serializing)]
    pub _create_index: Value,
    #[serde(skip_serializing)]
    pub _modify_index: Value,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BootstrapRequest {
    pub bootstrap_secret: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoginRequest {
    pub auth_method: String,
    pub bearer_token: Secret,
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentTokenRequest {
    pub token: Secret,
}

/// The identities in the body of a token or role.
#[must_use]
pub fn identities(
    services: Vec<ServiceIdentityBody>,
    nodes: Vec<NodeIdentityBody>,
    templates: Vec<TemplatedPolicyBody>,
) -> Identities {
    let service =
        |body: ServiceIdentityBody| ServiceIdentity { service: body.service_name, datacenters: body.datacenters };
    let node = |body: NodeIdentityBody| NodeIdentity { node: body.node_name, datacenter: body.datacenter };
    let template = |body: TemplatedPolicyBody| TemplatedPolicy {
        template: body.template_name,
        name: body.template_variables.unwrap_or_default().name,
        datacenters: body.datacenters,
    };
    Identities {
        services: services.into_iter().map(service).collect(),
        nodes: nodes.into_iter().map(node).collect(),
        templates: templates.into_iter().map(template).collect(),
    }
}

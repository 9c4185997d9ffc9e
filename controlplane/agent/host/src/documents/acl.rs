//! The request bodies of the ACL endpoints. They accept all fields of a response, so that clients can send an object back.
//! Links and identities have the same form in responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_model::acl::{Identities, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use weft_model::decode::DefaultPartition;
use weft_model::secret::Secret;

use super::namespace::DefaultNamespace;

/// A policy or a role, by ID or by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AclLink"))]
#[serde(rename_all = "PascalCase", default)]
pub struct LinkBody {
    /// The UUID of the policy or role.
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// The permissions that a service and its sidecar need.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AclServiceIdentity"))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIdentityBody {
    /// The name of the service.
    pub service_name: String,
    /// The datacenters in which the permissions apply; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

/// The permissions that the agent of a node needs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AclNodeIdentity"))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeIdentityBody {
    /// The name of the node.
    pub node_name: String,
    /// The datacenter in which the permissions apply.
    pub datacenter: String,
}

/// A built-in template of a policy, with its variables.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AclTemplatedPolicy"))]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicyBody {
    /// The name of the template, such as `builtin/service`.
    pub template_name: String,
    /// Ignored.
    #[serde(rename = "TemplateID", skip_serializing)]
    pub _template_id: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<VariablesBody>,
    /// The datacenters in which the permissions apply; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

/// The variables of a templated policy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AclVariables"))]
#[serde(rename_all = "PascalCase", default)]
pub struct VariablesBody {
    /// The name of the service, node or gateway for which the template is filled in.
    pub name: String,
}

/// An ACL token to create or replace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenBody {
    /// The public ID of the token; a random UUID by default.
    #[serde(rename = "AccessorID", skip_serializing_if = "String::is_empty")]
    pub accessor_id: String,
    /// The secret that requests send; a random UUID by default.
    #[serde(rename = "SecretID", skip_serializing_if = "String::is_empty")]
    pub secret_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The linked policies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<LinkBody>,
    /// The linked roles.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<LinkBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templated_policies: Vec<TemplatedPolicyBody>,
    /// Makes the token valid in this datacenter only.
    pub local: bool,
    /// The auth method whose login has created the token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// The lifetime of a new token.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "Value::is_null")]
    #[cfg_attr(feature = "schema", schemars(with = "weft_model::GoDuration"))]
    pub expiration_ttl: Value,
    /// When the token expires, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<String>,
    /// Ignored.
    #[serde(rename = "ID", skip_serializing)]
    pub _id: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _rules: Value,
    #[serde(skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(with = "Value"))]
    pub _namespace: DefaultNamespace,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _auth_method_namespace: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _create_time: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _hash: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _create_index: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _modify_index: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _person: Value,
}

/// What differs in the clone of a token.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CloneBody {
    pub description: String,
    #[serde(skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(with = "Value"))]
    pub _namespace: DefaultNamespace,
}

/// An ACL role to create or replace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(extend("required" = ["Name"])))]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleBody {
    /// The UUID of the role, which the servers choose.
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The unique name of the role.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The linked policies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<LinkBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentityBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templated_policies: Vec<TemplatedPolicyBody>,
    #[serde(skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(with = "Value"))]
    pub _namespace: DefaultNamespace,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _hash: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _create_index: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _modify_index: Value,
}

/// An ACL policy to create or replace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(extend("required" = ["Name"])))]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyBody {
    /// The UUID of the policy, which the servers choose.
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The unique name of the policy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The rules, in HCL or JSON.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rules: String,
    /// The datacenters in which the permissions apply; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
    #[serde(skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(with = "Value"))]
    pub _namespace: DefaultNamespace,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _hash: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _create_index: Value,
    /// Ignored.
    #[serde(skip_serializing)]
    pub _modify_index: Value,
}

/// The secret of the first management token; a random one if it is omitted.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BootstrapRequest {
    /// The secret, which must be a UUID.
    pub bootstrap_secret: String,
}

/// A credential to exchange for an ACL token.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["AuthMethod", "BearerToken"])))]
pub struct LoginRequest {
    /// The name of the auth method.
    pub auth_method: String,
    /// The JWT that the auth method verifies.
    pub bearer_token: Secret,
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
}

/// Begins a login with a browser.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct OidcAuthUrlRequest {
    /// The name of an auth method of the type `oidc`.
    pub auth_method: String,
    /// Where the provider sends the browser afterwards; one of the method's `AllowedRedirectURIs`.
    #[serde(rename = "RedirectURI")]
    pub redirect_uri: String,
    /// A random value, such as a UUID, that the client keeps secret. Only a client that has it can finish the login.
    pub client_nonce: Secret,
    /// Metadata for the description of the token.
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
}

/// Finishes a login with a browser.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct OidcCallbackRequest {
    /// The auth method with which the login began.
    pub auth_method: String,
    /// The parameter `state` of the provider's redirect.
    pub state: String,
    /// The parameter `code` of the provider's redirect.
    pub code: Secret,
    /// The parameter `iss` of the provider's redirect, if it has one. Not part of Consul.
    pub issuer: String,
    /// The value with which the login began.
    pub client_nonce: Secret,
    #[serde(skip_serializing)]
    pub _namespace: Value,
    #[serde(skip_serializing)]
    pub _partition: DefaultPartition,
}

/// A new token for the agent's own use.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentTokenRequest {
    /// The secret of the token.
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
